/*
 * Finds out whether a query searches a replicated table by places of rows that
 * come from outside of it.  Each member stores its rows in other places.
 */
#include "shim.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"

#include "shim_queries.h"

/* Rust */
extern void pgr_plans_ctid_search(Oid table, bool is_range);

/*
 * One search through the definitions of columns.  It follows each only once, so
 * CTEs that build on each other cannot make its time exponential.
 */
typedef struct Walk
{
	List	   *queries;		/* the innermost comes first */
	HTAB	   *seen;			/* the columns that it has followed, or NULL */
	Oid			table;			/* whose ctid was found */
} Walk;

/* A key of Walk.seen.  It has no padding. */
typedef struct Column
{
	RangeTblEntry *entry;
	intptr_t	number;
} Column;

typedef bool (*Walker) (Node *node, Walk *walk);

static bool
is_first_visit(RangeTblEntry *entry, int column, Walk *walk)
{
	Column		key = {entry, column};
	bool		is_seen;

	CHECK_FOR_INTERRUPTS();
	if (walk->seen == NULL)
	{
		HASHCTL		control = {.keysize = sizeof(Column), .entrysize = sizeof(Column), .hcxt = CurrentMemoryContext};

		walk->seen = hash_create("columns of a search for ctids", 16, &control,
								 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	hash_search(walk->seen, &key, HASH_ENTER, &is_seen);
	return !is_seen;
}

/* Walks a node that belongs to the query so many levels up, or to "inner" within that one. */
static bool
walk_at(int levels, Query *inner, Walker walker, Node *node, Walk *walk)
{
	List	   *queries = walk->queries;
	bool		is_found;

	check_stack_depth();
	walk->queries = list_copy_tail(queries, levels);
	if (inner != NULL)
		walk->queries = lcons(inner, walk->queries);
	is_found = walker(node, walk);
	list_free(walk->queries);
	walk->queries = queries;
	return is_found;
}

/* The entry of a Var of the innermost query. */
static RangeTblEntry *
entry_of(Var *var, Walk *walk)
{
	return rt_fetch(var->varno, linitial_node(Query, walk->queries)->rtable);
}

/* Walks a Var of an outer query as a Var of that one. */
static bool
walk_outer(Walker walker, Var *var, Walk *walk)
{
	Var			own = *var;

	own.varlevelsup = 0;
	return walk_at(var->varlevelsup, NULL, walker, (Node *) &own, walk);
}

/* The query of a CTE that the innermost query refers to. */
static Query *
query_of_cte(RangeTblEntry *entry, Walk *walk)
{
	foreach_node(CommonTableExpr, cte, list_nth_node(Query, walk->queries, entry->ctelevelsup)->cteList)
		if (strcmp(cte->ctename, entry->ctename) == 0)
			return (Query *) cte->ctequery;
	return NULL;
}

/* What a column of a join or of GROUP BY stands for; NULL for any other column. */
static Node *
alias_of(RangeTblEntry *entry, int column)
{
	List	   *aliases = entry->rtekind == RTE_JOIN ? entry->joinaliasvars : entry->groupexprs;

	return column > 0 && column <= list_length(aliases) ? list_nth(aliases, column - 1) : NULL;
}

static bool depends_on_rows(Node *node, Walk *walk);

static bool
entry_depends_on_rows(RangeTblEntry *entry, Walk *walk)
{
	/* What a catalog says of a table's size holds for one member. */
	if (entry->rtekind == RTE_RELATION)
		return entry->relid >= FirstNormalObjectId;
	if (entry->rtekind == RTE_NAMEDTUPLESTORE)
		return true;
	if (!is_first_visit(entry, 0, walk))
		return false;
	if (entry->rtekind == RTE_CTE)
		return walk_at(entry->ctelevelsup, NULL, depends_on_rows, (Node *) query_of_cte(entry, walk), walk);
	return range_table_entry_walker(entry, depends_on_rows, walk, 0);
}

/* Does the query get this value with rows of a table, so that it is no value from outside? */
static bool
depends_on_rows(Node *node, Walk *walk)
{
	Var		   *var = (Var *) node;

	if (node == NULL)
		return false;
	/* The test of a SubLink is looked at together with its subquery. */
	if (IsA(node, Param))
		return ((Param *) node)->paramkind != PARAM_EXTERN;
	if (IsA(node, SubPlan) || IsA(node, PlaceHolderVar) || IsA(node, WindowFunc) ||
		(IsA(node, Aggref) && ((Aggref *) node)->args == NIL))
		return true;
	if (IsA(node, Query))
	{
		bool		is_found = false;

		walk->queries = lcons(node, walk->queries);
		foreach_node(RangeTblEntry, entry, ((Query *) node)->rtable)
			is_found = is_found || entry_depends_on_rows(entry, walk);
		is_found = is_found || depends_on_rows((Node *) ((Query *) node)->targetList, walk);
		walk->queries = list_delete_first(walk->queries);
		return is_found;
	}
	if (!IsA(node, Var))
		return expression_tree_walker(node, depends_on_rows, walk);
	if (var->varlevelsup > 0)
		return walk_outer(depends_on_rows, var, walk);
	return entry_depends_on_rows(entry_of(var, walk), walk);
}

/* Does this call only measure a text?  The length of a ctid names no place. */
static bool
is_length(Node *node)
{
	if (!IsA(node, FuncExpr))
		return false;
	switch (((FuncExpr *) node)->funcid)
	{
		case F_LENGTH_TEXT:
		case F_CHAR_LENGTH_TEXT:
		case F_CHARACTER_LENGTH_TEXT:
		case F_OCTET_LENGTH_TEXT:
		case F_BIT_LENGTH_TEXT:
		case F_PG_COLUMN_SIZE:
			return true;
		default:
			return false;
	}
}

/* Is this the result of a test?  The test is looked at by itself. */
static bool
is_truth_value(Node *node)
{
	switch (nodeTag(node))
	{
		case T_Var:
		case T_FuncExpr:
		case T_OpExpr:
		case T_DistinctExpr:
		case T_ScalarArrayOpExpr:
		case T_RowCompareExpr:
		case T_NullTest:
			return exprType(node) == BOOLOID;
		default:
			return false;
	}
}

/* Is this value made of the ctid of a row of a replicated table? */
static bool
has_ctid(Node *node, Walk *walk)
{
	Var		   *var = (Var *) node;
	RangeTblEntry *entry;
	Query	   *source;
	List	   *columns = NIL;

	/* The least ctid of a table is no place of the row at hand. */
	if (node == NULL || IsA(node, Query) || IsA(node, SubPlan) || IsA(node, PlaceHolderVar) ||
		IsA(node, Aggref) || IsA(node, GroupingFunc) || IsA(node, WindowFunc) ||
		is_length(node) || is_truth_value(node))
		return false;
	if (!IsA(node, Var))
		return expression_tree_walker(node, has_ctid, walk);
	if (var->varlevelsup > 0)
		return walk_outer(has_ctid, var, walk);
	entry = entry_of(var, walk);
	if (var->varattno == SelfItemPointerAttributeNumber)
	{
		walk->table = entry->relid;
		return pgr_is_shared_table(entry);
	}
	if (entry->rtekind == RTE_RELATION || !is_first_visit(entry, var->varattno, walk))
		return false;
	source = entry->rtekind == RTE_CTE ? query_of_cte(entry, walk) : entry->subquery;
	if (source == NULL)
		return has_ctid(alias_of(entry, var->varattno), walk);
	/* The target list of a set operation names only its first arm. */
	for (int arm = 1; source->setOperations != NULL && arm <= list_length(source->rtable); arm++)
		columns = lappend(columns, makeVar(arm, var->varattno, TIDOID, -1, InvalidOid, 0));
	columns = lappend(columns, get_tle_by_resno(source->commandType == CMD_SELECT ?
												source->targetList : source->returningList,
												var->varattno));
	return walk_at(entry->rtekind == RTE_CTE ? entry->ctelevelsup : 0, source, has_ctid,
				   (Node *) columns, walk);
}

/* Is this a whole ctid, or its text?  Many rows share a part of one, or a hash. */
static bool
is_whole(Node *place)
{
	while (IsA(place, RelabelType) || IsA(place, CoerceViaIO))
		place = (Node *) (IsA(place, RelabelType) ? ((RelabelType *) place)->arg : ((CoerceViaIO *) place)->arg);
	return IsA(place, Var) && (exprType(place) == TIDOID || exprType(place) == TEXTOID);
}

/* Reports a comparison of the ctid in "place" with a "value" from outside.  The operator may be 0. */
static void
check_sides(Oid operator, Node *place, Node *value, List *queries)
{
	Walk		of_place = {.queries = queries};
	Walk		of_value = {0};
	bool		is_search = has_ctid(place, &of_place);
	const char *name;

	if (is_search)
	{
		of_value.queries = list_copy(queries);
		is_search = !depends_on_rows(value, &of_value);
	}
	hash_destroy(of_place.seen);
	hash_destroy(of_value.seen);
	if (!is_search)
		return;
	name = OidIsValid(operator) ? get_opname(operator) : "";
	pgr_plans_ctid_search(of_place.table,
						  !is_whole(place) || (strcmp(name, "=") != 0 && strcmp(name, "<>") != 0));
}

/* Looks at one node.  Within the test of a SubLink, "subquery" makes the right sides. */
static void
check_comparison(Node *node, Node *subquery, List *queries)
{
	Oid			operator;
	Node	   *left;
	Node	   *right;

	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcresulttype == BOOLOID &&
		list_length(((FuncExpr *) node)->args) > 1)
	{
		List	   *arguments = ((FuncExpr *) node)->args;

		foreach_ptr(Node, place, arguments)
			check_sides(InvalidOid, place,
						(Node *) list_delete_nth_cell(list_copy(arguments), foreach_current_index(place)),
						queries);
		return;
	}
	if (IsA(node, CaseExpr) && ((CaseExpr *) node)->arg != NULL)
	{
		foreach_node(CaseWhen, when, ((CaseExpr *) node)->args)
			check_sides(IsA(when->expr, OpExpr) ? ((OpExpr *) when->expr)->opno : InvalidOid,
						(Node *) ((CaseExpr *) node)->arg, (Node *) when->expr, queries);
		return;
	}
	if (IsA(node, RowCompareExpr))
	{
		operator = linitial_oid(((RowCompareExpr *) node)->opnos);
		left = linitial(((RowCompareExpr *) node)->largs);
		right = linitial(((RowCompareExpr *) node)->rargs);
	}
	else if (IsA(node, ScalarArrayOpExpr))
	{
		operator = ((ScalarArrayOpExpr *) node)->opno;
		left = linitial(((ScalarArrayOpExpr *) node)->args);
		right = llast(((ScalarArrayOpExpr *) node)->args);
	}
	else if ((IsA(node, OpExpr) || IsA(node, DistinctExpr)) && ((OpExpr *) node)->opresulttype == BOOLOID)
	{
		operator = ((OpExpr *) node)->opno;
		left = linitial(((OpExpr *) node)->args);
		right = llast(((OpExpr *) node)->args);
	}
	else
		return;
	if (subquery != NULL)
		check_sides(operator, left, subquery, queries);
	else
	{
		check_sides(operator, left, right, queries);
		check_sides(operator, right, left, queries);
	}
}

/* Most queries name no ctid, and need no closer look. */
bool
pgr_names_ctid(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Var))
		return ((Var *) node)->varattno == SelfItemPointerAttributeNumber;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, pgr_names_ctid, NULL, 0);
	return expression_tree_walker(node, pgr_names_ctid, NULL);
}

/* Looks at one node of the first of these queries, which lies within the others. */
void
pgr_check_ctid_search(Node *node, List *queries)
{
	SubLink    *link = (SubLink *) node;

	if (!IsA(node, SubLink))
		check_comparison(node, NULL, queries);
	else if (is_andclause(link->testexpr) || is_orclause(link->testexpr))
	{
		foreach_ptr(Node, test, ((BoolExpr *) link->testexpr)->args)
			check_comparison(test, link->subselect, queries);
	}
	else if (link->testexpr != NULL)
		check_comparison(link->testexpr, link->subselect, queries);
}

static bool
check_filter(Node *node, List *queries)
{
	if (node == NULL || IsA(node, SubPlan))
		return false;
	check_comparison(node, NULL, queries);
	return expression_tree_walker(node, check_filter, queries);
}

/* Looks at the filters of a scan.  Only the planner has those of the functions that it inlines. */
void
pgr_check_ctid_filters(PlannerInfo *root, RelOptInfo *rel)
{
	List	   *queries = list_make1(root->parse);

	foreach_node(RestrictInfo, filter, rel->baserestrictinfo)
		if (pgr_names_ctid((Node *) filter->clause, NULL))
			check_filter((Node *) filter->clause, queries);
	list_free(queries);
}

/* Has all prepared statements planned again.  Raises nothing. */
void
pgr_shim_forget_plans(void)
{
	ResetPlanCache();
}
