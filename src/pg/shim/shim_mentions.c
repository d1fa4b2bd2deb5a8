/*
 * The texts in which src/pg/withheld.rs looks for the names of parameters.  Of
 * a stored expression they are its strings, and the names of what it uses.  So
 * no other table is opened.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "catalog/pg_aggregate.h"
#include "catalog/pg_cast.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_language.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* "texts" is a List **.  Returns false, to go on with a walk. */
static bool
add_call(Oid function, void *texts)
{
	char	   *name = function >= FirstNormalObjectId ? get_func_name(function) : NULL;

	if (name != NULL)
		*(List **) texts = lappend(*(List **) texts, psprintf("\"%s\"(", name));
	return false;
}

static void
add_type(Oid type, List **texts)
{
	if (type >= FirstNormalObjectId)
		*texts = lappend(*texts, format_type_extended(type, -1, FORMAT_TYPE_ALLOW_INVALID));
}

static bool
add_tree(Node *node, List **texts)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, add_tree, texts, QTW_EXAMINE_RTES_BEFORE);
	if (IsA(node, RangeTblEntry))
	{
		char	   *name = get_rel_name(((RangeTblEntry *) node)->relid);

		if (name != NULL)
			*texts = lappend(*texts, psprintf("FROM \"%s\"", name));
		return false;
	}
	if (IsA(node, Const) && !((Const *) node)->constisnull &&
		(exprType(node) == TEXTOID || exprType(node) == VARCHAROID))
		*texts = lappend(*texts, TextDatumGetCString(((Const *) node)->constvalue));
	/* These make values of a type, which may run its code. */
	if (IsA(node, Const) || IsA(node, CoerceToDomain) || IsA(node, CoerceViaIO) || IsA(node, JsonExpr))
		add_type(exprType(node), texts);
	check_functions_in_node(node, add_call, texts);
	return expression_tree_walker(node, add_tree, texts);
}

/* The expression in a column of the row with this key, as a list of at most one. */
static List *
cached_tree(int cache, Oid key, AttrNumber column)
{
	HeapTuple	tuple = SearchSysCacheCopy1(cache, ObjectIdGetDatum(key));
	bool		is_null = true;
	Datum		tree = HeapTupleIsValid(tuple) ? SysCacheGetAttr(cache, tuple, column, &is_null) : 0;

	return is_null ? NIL : list_make1(stringToNode(TextDatumGetCString(tree)));
}

/* Adds the expressions in a column of the rows that belong to an object. */
static void
add_stored(Oid catalog, Oid index, AttrNumber owner, Oid object, AttrNumber column, List **texts)
{
	Relation	rel = table_open(catalog, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&key, owner, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
	scan = systable_beginscan(rel, index, true, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool		is_null;
		Datum		tree = heap_getattr(tuple, column, RelationGetDescr(rel), &is_null);

		if (!is_null)
			add_tree(stringToNode(TextDatumGetCString(tree)), texts);
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
}

/* The expressions of an index, or those of the indexes and statistics of a table. */
static List *
computed_trees(Relation rel)
{
	bool		is_index = rel->rd_rel->relkind == RELKIND_INDEX;
	List	   *indexes = is_index ? list_make1_oid(RelationGetRelid(rel)) : RelationGetIndexList(rel);
	List	   *statistics = is_index ? NIL : RelationGetStatExtList(rel);
	List	   *trees = NIL;

	foreach_oid(index, indexes)
	{
		trees = list_concat(trees, cached_tree(INDEXRELID, index, Anum_pg_index_indexprs));
		trees = list_concat(trees, cached_tree(INDEXRELID, index, Anum_pg_index_indpred));
	}
	foreach_oid(object, statistics)
		trees = list_concat(trees, cached_tree(STATEXTOID, object, Anum_pg_statistic_ext_stxexprs));
	return trees;
}

static void
add_support(Oid relid, List **texts)
{
	Relation	rel = try_relation_open(relid, AccessShareLock);

	if (rel == NULL)
		return;
	if (rel->rd_rel->relkind == RELKIND_INDEX)
	{
		for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(rel) * rel->rd_indam->amsupport; i++)
			add_call(rel->rd_support[i], texts);
	}
	else
	{
		foreach_oid(index, RelationGetIndexList(rel))
			add_support(index, texts);
	}
	relation_close(rel, AccessShareLock);
}

static List *
computed_definitions(Oid relid)
{
	Relation	rel = try_relation_open(relid, AccessShareLock);
	List	   *texts = NIL;

	if (rel == NULL)
		return NIL;
	add_tree((Node *) computed_trees(rel), &texts);
	add_support(relid, &texts);
	relation_close(rel, AccessShareLock);
	return texts;
}

/* The texts of an index and its support functions, or those of the indexes and statistics of a table. */
int
pgr_shim_computed_definitions(Oid relation, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = computed_definitions(relation));
}

static void
fold_constants(Oid relid)
{
	Relation	rel = try_relation_open(relid, AccessShareLock);
	List	   *trees = rel != NULL ? computed_trees(rel) : NIL;
	Oid			user;
	int			context;
	int			level;

	if (trees != NIL)
	{
		GetUserIdAndSecContext(&user, &context);
		SetUserIdAndSecContext(rel->rd_rel->relowner, context | SECURITY_RESTRICTED_OPERATION);
		level = NewGUCNestLevel();
		RestrictSearchPath();
		PushActiveSnapshot(ActiveSnapshotSet() ? GetActiveSnapshot() : GetTransactionSnapshot());
		(void) eval_const_expressions(NULL, (Node *) trees);
		PopActiveSnapshot();
		AtEOXact_GUC(false, level);
		SetUserIdAndSecContext(user, context);
	}
	if (rel != NULL)
		relation_close(rel, AccessShareLock);
}

/*
 * Evaluates the calls with constant arguments in those expressions, as their
 * owner.  The relation cache may have done that before a parameter was withheld.
 */
int
pgr_shim_fold_constants(Oid relation, ErrorData **edata)
{
	PGR_GUARD(edata, fold_constants(relation));
}

static List *
aggregate_definition(Oid function)
{
	HeapTuple	tuple = SearchSysCacheCopy1(AGGFNOID, ObjectIdGetDatum(function));
	List	   *texts = NIL;

	if (HeapTupleIsValid(tuple))
	{
		Form_pg_aggregate form = (Form_pg_aggregate) GETSTRUCT(tuple);

		add_call(form->aggtransfn, &texts);
		add_call(form->aggfinalfn, &texts);
		add_type(form->aggtranstype, &texts);
	}
	return texts;
}

/*
 * A library reads its parameters without asking for them by name.  Once it is
 * loaded, they are known to be its own.
 */
static List *
function_definition(Oid function)
{
	HeapTuple	tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	FmgrInfo	handler;

	if (function < FirstNormalObjectId || !HeapTupleIsValid(tuple))
		return NIL;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	if (form->prokind == PROKIND_AGGREGATE)
		return aggregate_definition(function);
	if (form->prolang == ClanguageId)
		load_file(TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, tuple, Anum_pg_proc_probin)), false);
	else if (form->prolang != INTERNALlanguageId && form->prolang != SQLlanguageId)
		fmgr_info(GetSysCacheOid1(LANGOID, Anum_pg_language_lanplcallfoid, ObjectIdGetDatum(form->prolang)), &handler);
	return list_make1(TextDatumGetCString(DirectFunctionCall1(pg_get_functiondef, ObjectIdGetDatum(function))));
}

static List *
function_definitions(const char *name)
{
	CatCList   *functions = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	CatCList   *operators = SearchSysCacheList1(OPERNAMENSP, CStringGetDatum(name));
	List	   *texts = NIL;

	for (int i = 0; i < functions->n_members; i++)
		texts = list_concat(texts, function_definition(((Form_pg_proc) GETSTRUCT(&functions->members[i]->tuple))->oid));
	for (int i = 0; i < operators->n_members; i++)
		add_call(((Form_pg_operator) GETSTRUCT(&operators->members[i]->tuple))->oprcode, &texts);
	ReleaseSysCacheList(operators);
	ReleaseSysCacheList(functions);
	return texts;
}

/* The definitions of the functions with this name or operator, in all schemas, that initdb has not made. */
int
pgr_shim_function_definitions(const char *name, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = strlen(name) < NAMEDATALEN ? function_definitions(name) : NIL);
}

static void
add_casts(Oid type, List **texts)
{
	Relation	rel = table_open(CastRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(rel, InvalidOid, false, NULL, 0, NULL);
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_cast cast = (Form_pg_cast) GETSTRUCT(tuple);

		if (cast->castsource == type || cast->casttarget == type)
			add_call(cast->castfunc, texts);
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
}

static void
add_columns(Oid relid, List **texts)
{
	CatCList   *columns = SearchSysCacheList1(ATTNUM, ObjectIdGetDatum(relid));

	for (int i = 0; i < columns->n_members; i++)
		add_type(((Form_pg_attribute) GETSTRUCT(&columns->members[i]->tuple))->atttypid, texts);
	ReleaseSysCacheList(columns);
}

static List *
type_definitions(const char *name)
{
	CatCList   *types = SearchSysCacheList1(TYPENAMENSP, CStringGetDatum(name));
	List	   *texts = NIL;

	for (int i = 0; i < types->n_members; i++)
	{
		Form_pg_type type = (Form_pg_type) GETSTRUCT(&types->members[i]->tuple);

		if (type->oid < FirstNormalObjectId)
			continue;
		add_type(type->typbasetype, &texts);
		add_type(type->typelem, &texts);
		add_type(get_range_subtype(type->oid), &texts);
		add_call(type->typinput, &texts);
		add_casts(type->oid, &texts);
		add_stored(ConstraintRelationId, ConstraintTypidIndexId, Anum_pg_constraint_contypid, type->oid,
				   Anum_pg_constraint_conbin, &texts);
		if (OidIsValid(type->typrelid))
			add_columns(type->typrelid, &texts);
	}
	ReleaseSysCacheList(types);
	return texts;
}

/* Likewise, the texts of the types with this name. */
int
pgr_shim_type_definitions(const char *name, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = strlen(name) < NAMEDATALEN ? type_definitions(name) : NIL);
}

static List *
relation_definitions(const char *name)
{
	CatCList   *relations = SearchSysCacheList1(RELNAMENSP, CStringGetDatum(name));
	List	   *texts = NIL;

	for (int i = 0; i < relations->n_members; i++)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(&relations->members[i]->tuple);

		if (form->oid >= FirstNormalObjectId && form->relkind == RELKIND_VIEW)
			add_stored(RewriteRelationId, RewriteRelRulenameIndexId, Anum_pg_rewrite_ev_class, form->oid,
					   Anum_pg_rewrite_ev_action, &texts);
		if (form->relrowsecurity)
			add_stored(PolicyRelationId, PolicyPolrelidPolnameIndexId, Anum_pg_policy_polrelid, form->oid,
					   Anum_pg_policy_polqual, &texts);
	}
	ReleaseSysCacheList(relations);
	return texts;
}

/* Likewise, the texts of the views with this name, and of the policies of such tables. */
int
pgr_shim_relation_definitions(const char *name, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = strlen(name) < NAMEDATALEN ? relation_definitions(name) : NIL);
}
