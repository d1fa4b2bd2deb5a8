/*
 * The settings of a session, for the work that other members do for it.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim_guess.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_index.h"
#include "catalog/pg_ts_dict.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "nodes/pg_list.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/lwlock.h"
#include "tsearch/ts_cache.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* Begins an assignment that only a superuser may make. */
#define PRIVILEGED '!'

/* These stay with their member, because they concern its machine, its log or its connections. */
static const enum config_group own_groups[] = {
	UNGROUPED, CONN_AUTH_SETTINGS, CONN_AUTH_TCP, CONN_AUTH_AUTH, RESOURCES_IO, WAL_SETTINGS,
	REPLICATION_SENDING, REPLICATION_GROUP, LOGGING_WHEN, LOGGING_WHAT, PROCESS_TITLE,
	STATS_MONITORING, STATS_CUMULATIVE, CLIENT_CONN_PRELOAD, CLIENT_CONN_OTHER,
	ERROR_HANDLING_OPTIONS, DEVELOPER_OPTIONS,
};

/* So do these, and those by which the process that does the work runs its own transactions. */
static const char *const own_settings[] = {
	"client_encoding", "client_min_messages", "deadlock_timeout", "default_tablespace",
	"default_transaction_deferrable", "default_transaction_isolation",
	"default_transaction_read_only", "file_copy_method", "idle_in_transaction_session_timeout",
	"idle_session_timeout", "lc_messages", "lock_timeout", "max_stack_depth", "search_path",
	"session_replication_role", "statement_timeout", "temp_buffers", "temp_tablespaces",
	"transaction_deferrable", "transaction_isolation", "transaction_read_only",
	"transaction_timeout",
};

/* Does the index have expressions or a predicate? */
bool
pgr_shim_is_computed(Relation index)
{
	return !heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, NULL) ||
		!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL);
}

/* Does the access method of the index come from an extension? */
bool
pgr_shim_has_own_method(Relation index)
{
	return index->rd_rel->relam >= FirstUnpinnedObjectId;
}

static bool
is_foreign_function(Oid function, void *unused)
{
	return function >= FirstGenbkiObjectId;
}

static bool
is_own_dictionary(Oid dictionary)
{
	return GetSysCacheOid1(TSDICTOID, Anum_pg_ts_dict_dicttemplate, ObjectIdGetDatum(dictionary)) < FirstNormalObjectId;
}

/* Is it a configuration of text search whose parser and dictionaries are PostgreSQL's own? */
static bool
is_own_search(Node *node)
{
	TSConfigCacheEntry *search;

	if (!IsA(node, Const) || castNode(Const, node)->constisnull)
		return false;
	search = lookup_ts_config_cache(DatumGetObjectId(castNode(Const, node)->constvalue));
	for (int token = 0; token < search->lenmap; token++)
		for (int i = 0; i < search->map[token].len; i++)
			if (!is_own_dictionary(search->map[token].dictIds[i]))
				return false;
	return search->prsId < FirstNormalObjectId;
}

/* False only of what is known to run nothing but PostgreSQL's own code. */
static bool
calls_foreign_code(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	switch (nodeTag(node))
	{
		case T_List:
			break;
		case T_ArrayExpr:
		case T_BoolExpr:
		case T_BooleanTest:
		case T_CoalesceExpr:
		case T_CollateExpr:
		case T_Const:
		case T_DistinctExpr:
		case T_FuncExpr:
		case T_NullTest:
		case T_OpExpr:
		case T_RelabelType:
		case T_ScalarArrayOpExpr:
		case T_Var:
			/* Text search calls the parsers and dictionaries of extensions. */
			if (exprType(node) == REGCONFIGOID)
				return !is_own_search(node);
			if (exprType(node) == REGDICTIONARYOID ||
				!pgr_is_inert_type(exprType(node)) ||
				check_functions_in_node(node, is_foreign_function, NULL))
				return true;
			break;
		default:
			return true;
	}
	return expression_tree_walker(node, calls_foreign_code, NULL);
}

/* Reads the stored form, because the relation cache would evaluate constant calls. */
static bool
computes_by_foreign_code(Relation index, AttrNumber column)
{
	bool		is_null;
	Datum		tree = SysCacheGetAttr(INDEXRELID, index->rd_indextuple, column, &is_null);

	return !is_null && calls_foreign_code(stringToNode(TextDatumGetCString(tree)), NULL);
}

static bool
runs_foreign_code(Oid relid, bool computes)
{
	Relation	rel = OidIsValid(relid) ? try_relation_open(relid, AccessShareLock) : NULL;
	bool		runs;

	if (rel == NULL)
		return false;
	runs = pgr_shim_has_own_method(rel);
	if (rel->rd_rel->relkind == RELKIND_INDEX)
	{
		/* VACUUM summarizes the new pages of a BRIN index. */
		if (computes || rel->rd_rel->relam == BRIN_AM_OID)
			runs |= computes_by_foreign_code(rel, Anum_pg_index_indexprs) ||
				computes_by_foreign_code(rel, Anum_pg_index_indpred) || !pgr_is_inert_index(rel);
	}
	else if (rel->rd_rel->relkind != RELKIND_PARTITIONED_INDEX)
	{
		runs |= computes && RelationGetStatExtList(rel) != NIL;
		foreach_oid(index, RelationGetIndexList(rel))
			runs |= runs_foreign_code(index, computes);
	}
	relation_close(rel, AccessShareLock);
	return runs;
}

/*
 * May maintenance of a table or an index run code of a user or an extension?
 * Unless it computes, it only removes what is dead.
 */
int
pgr_shim_runs_foreign_code(Oid relation, bool computes, bool *out, ErrorData **edata)
{
	GUARD(*out = runs_foreign_code(relation, computes));
}

static bool
travels(const struct config_generic *setting)
{
	if ((setting->context != PGC_USERSET && setting->context != PGC_SUSET) ||
		(setting->flags & GUC_SUPERUSER_ONLY) != 0)
		return false;
	for (int i = 0; i < lengthof(own_groups); i++)
		if (setting->group == own_groups[i])
			return false;
	for (int i = 0; i < lengthof(own_settings); i++)
		if (pg_strcasecmp(setting->name, own_settings[i]) == 0)
			return false;
	return true;
}

static List *
settings(bool with_custom)
{
	int			n;
	struct config_generic **all = get_guc_variables(&n);
	List	   *list = NIL;

	for (int i = 0; i < n; i++)
	{
		/* A library that is not loaded here may need a superuser for its parameter. */
		bool		is_privileged = all[i]->context == PGC_SUSET ||
			((all[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 &&
			 (all[i]->scontext == PGC_SUSET || all[i]->scontext == PGC_SU_BACKEND));
		const char	mark[] = {is_privileged ? PRIVILEGED : '\0', '\0'};

		if (travels(all[i]) &&
			(with_custom || strchr(all[i]->name, GUC_QUALIFIER_SEPARATOR) == NULL))
			list = lappend(list, psprintf("%s%s=%s", mark, all[i]->name,
										  GetConfigOption(all[i]->name, false, false)));
	}
	pfree(all);
	return list;
}

/* The settings of this session, each as "name=value". */
int
pgr_shim_settings(bool with_custom, List **out, ErrorData **edata)
{
	GUARD(*out = settings(with_custom));
}

/*
 * A custom parameter stays defined when its value is gone, and then reads as ''.
 * A session that has never set it reads NULL.  Nor may a value stay that this
 * process has from its database or role: a session sends all that it has.
 */
static void
forget_placeholders(void)
{
	int			n;
	struct config_generic **all = get_guc_variables(&n);

	for (int i = 0; i < n; i++)
		if ((all[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 && all[i]->stack == NULL &&
			(all[i]->source == PGC_S_DEFAULT || all[i]->source >= PGC_S_GLOBAL))
			RemoveGUCPlaceholder(all[i]);
	pfree(all);
}

/*
 * Any user can set the parameter of a library that its session has not loaded,
 * but this process may have.  So only a marked assignment is made with rights.
 * A value that this server refuses is reported, and not used.
 */
static void
assign(const char *const *assignments, int n, GucAction action)
{
	/* A function's plans have its literals as earlier settings have read them. */
	ResetPlanCache();
	forget_placeholders();
	for (int i = 0; i < n; i++)
	{
		bool		is_privileged = assignments[i][0] == PRIVILEGED;
		char	   *name = pstrdup(assignments[i] + is_privileged);
		char	   *value = strchr(name, '=');
		const char *current;

		if (value == NULL)
			elog(ERROR, "a setting has no value: %s", name);
		*value++ = '\0';
		current = GetConfigOption(name, true, false);
		if (current == NULL || strcmp(current, value) != 0)
			(void) set_config_option_ext(name, value, is_privileged ? PGC_SUSET : PGC_USERSET,
										 PGC_S_SESSION,
										 is_privileged ? BOOTSTRAP_SUPERUSERID : ROLE_PG_USE_RESERVED_CONNECTIONS,
										 action, true, WARNING, false);
		pfree(name);
	}
}

/* Uses a session's settings until pgr_shim_end_settings(*level). */
int
pgr_shim_begin_settings(const char *const *assignments, int n, int *level, ErrorData **edata)
{
	GUARD(*level = NewGUCNestLevel(); assign(assignments, n, GUC_ACTION_SAVE));
}

static void
keep_settings(const char *const *assignments, int n)
{
	StartTransactionCommand();
	ResetAllOptions();
	/* Until then, the old values are saved for a rollback. */
	CommitTransactionCommand();
	StartTransactionCommand();
	assign(assignments, n, GUC_ACTION_SET);
	CommitTransactionCommand();
}

/* Uses them until the next call.  Must be called outside of a transaction. */
int
pgr_shim_keep_settings(const char *const *assignments, int n, ErrorData **edata)
{
	GUARD(keep_settings(assignments, n));
}

int
pgr_shim_end_settings(int level, ErrorData **edata)
{
	GUARD(AtEOXact_GUC(false, level); ResetPlanCache());
}

bool
pgr_shim_is_set(const char *name)
{
	return find_option(name, false, true, DEBUG1)->source != PGC_S_DEFAULT;
}

bool
pgr_shim_allows_alter_system(void)
{
	return AllowAlterSystem;
}

/* Whether a setting has a value that no configuration file can replace. */
bool
pgr_shim_is_above_files(const char *name)
{
	return find_option(name, false, true, DEBUG1)->source > PGC_S_FILE;
}

/* Whether no session, role or database has changed a setting. */
bool
pgr_shim_is_of_server(const char *name)
{
	return find_option(name, false, true, DEBUG1)->source <= PGC_S_ARGV;
}

const char *
pgr_shim_setting(const char *name)
{
	return GetConfigOption(name, false, false);
}

bool
pgr_shim_awaits_standby(void)
{
	return SyncRepStandbyNames[0] != '\0' && SyncRepRequested();
}

void
pgr_shim_alter_system_begin(void)
{
	LWLockAcquire(AutoFileLock, LW_EXCLUSIVE);
}

void
pgr_shim_alter_system_end(bool reload)
{
	LWLockRelease(AutoFileLock);
	if (reload)
		(void) kill(PostmasterPid, SIGHUP);
}
