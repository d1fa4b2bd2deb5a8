/*
 * The custom parameters that other members don't get for their work, and the
 * texts by which src/pg/settings.rs chooses them.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "catalog/pg_language.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "replication/postgres_r.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

List	   *pgr_withheld_settings;

/* One of these that the work has tried to read.  A function may have caught the error. */
static const char *wanted;

static List *
users_settings(void)
{
	int			n;
	struct config_generic **all = get_guc_variables(&n);
	List	   *names = NIL;

	for (int i = 0; i < n; i++)
		if ((all[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 &&
			GetConfigOption(all[i]->name, false, false)[0] != '\0' && strncmp(all[i]->name, "pgr.", 4) != 0)
			names = lappend(names, pstrdup(all[i]->name));
	pfree(all);
	return names;
}

/* The names of this session's parameters that have a value, and belong neither to a loaded library nor to pgr. */
int
pgr_shim_users_settings(List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = users_settings());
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
	if (form->prokind != PROKIND_FUNCTION && form->prokind != PROKIND_PROCEDURE)
		return NIL;
	if (form->prolang == ClanguageId)
		load_file(TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, tuple, Anum_pg_proc_probin)), false);
	else if (form->prolang != INTERNALlanguageId && form->prolang != SQLlanguageId)
		fmgr_info(GetSysCacheOid1(LANGOID, Anum_pg_language_lanplcallfoid, ObjectIdGetDatum(form->prolang)), &handler);
	return list_make1(TextDatumGetCString(DirectFunctionCall1(pg_get_functiondef, ObjectIdGetDatum(function))));
}

static List *
computed_definitions(Oid relid)
{
	Relation	rel = try_relation_open(relid, AccessShareLock);
	List	   *texts = NIL;

	if (rel == NULL)
		return NIL;
	if (rel->rd_rel->relkind == RELKIND_INDEX)
	{
		texts = list_make1(pg_get_indexdef_string(relid));
		for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(rel) * rel->rd_indam->amsupport; i++)
			texts = list_concat(texts, function_definition(rel->rd_support[i]));
	}
	else
	{
		foreach_oid(index, RelationGetIndexList(rel))
			texts = list_concat(texts, computed_definitions(index));
		foreach_oid(statistics, RelationGetStatExtList(rel))
			texts = lappend(texts, pg_get_statisticsobjdef_string(statistics));
	}
	relation_close(rel, AccessShareLock);
	return texts;
}

/* The definitions of an index and its support functions, or those of the indexes and statistics of a table. */
int
pgr_shim_computed_definitions(Oid relation, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = computed_definitions(relation));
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
		texts = list_concat(texts, function_definition(((Form_pg_operator) GETSTRUCT(&operators->members[i]->tuple))->oprcode));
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
withhold(const char *name)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	/* A plan may have the result of a call that has read it. */
	if (pgr_withheld_settings == NIL)
		ResetPlanCache();
	pgr_withheld_settings = lappend(pgr_withheld_settings, pstrdup(name));
	MemoryContextSwitchTo(caller);
}

/* Keeps the functions of indexes from reading a parameter, until pgr_shim_forget_withheld(). */
int
pgr_shim_withhold(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, withhold(name));
}

void
pgr_shim_forget_withheld(void)
{
	list_free_deep(pgr_withheld_settings);
	pgr_withheld_settings = NIL;
	wanted = NULL;
}

static void
refuse(const char *name)
{
	ereport(ERROR,
			errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("cannot read parameter \"%s\" for an index whose functions don't name it", name),
			errdetail("The other members of the replication group get only the custom parameters that these functions name, because the group log stores them."),
			errhint("Write the name into a function that the index calls, for example in a comment."));
}

/* PostgreSQL builds and maintains indexes in security-restricted operations. */
void
pgr_do_reads_setting(const char *name)
{
	foreach_ptr(char, withheld, pgr_withheld_settings)
		if (InSecurityRestrictedOperation() && strcmp(withheld, name) == 0)
			refuse(wanted = withheld);
}

static void
check_withheld(void)
{
	if (wanted != NULL)
		refuse(wanted);
	foreach_ptr(char, withheld, pgr_withheld_settings)
	{
		struct config_generic *setting = find_option(withheld, false, true, DEBUG1);

		if (setting != NULL && (setting->flags & GUC_CUSTOM_PLACEHOLDER) == 0)
			refuse(withheld);
	}
}

/* Fails if the work has tried to read one of them, or has loaded the library to which one belongs. */
int
pgr_shim_check_withheld(ErrorData **edata)
{
	PGR_GUARD(edata, check_withheld());
}
