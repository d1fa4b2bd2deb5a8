/*
 * What a query does with transaction IDs and with ctid.  The planner gets it
 * with its views, rules and defaults filled in.
 */
#include "shim.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/paths.h"
#include "optimizer/planner.h"
#include "parser/parsetree.h"
#include "replication/postgres_r_snapshots.h"
#include "replication/postgres_r_xids.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

#include "shim_queries.h"

/* Rust */
extern bool pgr_knows_of_xids;
extern bool pgr_knows_of_ctids;
extern void pgr_plans_xids(PgrXidUses uses);
extern void pgr_plans_horizon(void);
extern void pgr_plans_repeatable_sample(void);

typedef struct Walk
{
	List	   *queries;		/* the innermost comes first */
	bool		is_stored;		/* may the value go into a shared table? */
	bool		minds_ctids;
	bool		minds_all;		/* also what an expression uses up */
	PgrXidUses	uses;
} Walk;

static bool
is_xid_function(Oid function)
{
	return function == F_PG_CURRENT_XACT_ID || function == F_PG_CURRENT_XACT_ID_IF_ASSIGNED ||
		function == F_TXID_CURRENT || function == F_TXID_CURRENT_IF_ASSIGNED;
}

static bool
is_snapshot_function(Oid function)
{
	return function == F_PG_CURRENT_SNAPSHOT || function == F_TXID_CURRENT_SNAPSHOT;
}

/* Is the value made of nothing but an ID or a snapshot that this server supplies now? */
static bool
is_own(Node *node)
{
	for (;;)
	{
		if (IsA(node, Var))
			return ((Var *) node)->varattno == MinTransactionIdAttributeNumber ||
				((Var *) node)->varattno == MaxTransactionIdAttributeNumber;
		if (IsA(node, RelabelType))
			node = (Node *) ((RelabelType *) node)->arg;
		else if (IsA(node, CoerceViaIO))
			node = (Node *) ((CoerceViaIO *) node)->arg;
		else if (!IsA(node, FuncExpr))
			return false;
		else if (list_length(((FuncExpr *) node)->args) == 1)
			node = linitial(((FuncExpr *) node)->args);
		else
			return is_xid_function(((FuncExpr *) node)->funcid) ||
				is_snapshot_function(((FuncExpr *) node)->funcid);
	}
}

/* Does an expression use such values up, so that no ID leaves it or enters it? */
static bool
is_closed(Node *node)
{
	List	   *args;

	if (IsA(node, OpExpr))
		args = ((OpExpr *) node)->args;
	else if (IsA(node, FuncExpr))
		args = ((FuncExpr *) node)->args;
	else
		return false;
	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid == F_PG_XACT_COMMIT_TIMESTAMP)
		return is_own(linitial(args));
	return list_length(args) == 2 && exprType(node) == BOOLOID &&
		is_own(linitial(args)) && is_own(lsecond(args));
}

static bool
is_table(const RangeTblEntry *entry)
{
	return entry->rtekind == RTE_RELATION && entry->relkind != RELKIND_VIEW;
}

bool
pgr_is_shared_table(const RangeTblEntry *entry)
{
	return is_table(entry) && entry->relid >= FirstNormalObjectId &&
		entry->relkind != RELKIND_FOREIGN_TABLE &&
		get_rel_persistence(entry->relid) == RELPERSISTENCE_PERMANENT;
}

static bool
visit(Node *node, Walk *walk)
{
	bool		was_stored = walk->is_stored;

	if (node == NULL || (!walk->minds_all && is_closed(node)))
		return false;
	if (IsA(node, Var))
	{
		Var		   *var = (Var *) node;
		Query	   *query;

		if (var->varattno != MinTransactionIdAttributeNumber)
			return false;
		query = list_nth(walk->queries, var->varlevelsup);
		walk->uses.reads_xmin |= pgr_is_shared_table(rt_fetch(var->varno, query->rtable));
	}
	else if (IsA(node, RangeTblEntry))
	{
		walk->uses.has_tables |= is_table((RangeTblEntry *) node);
		walk->uses.has_shared_tables |= pgr_is_shared_table((RangeTblEntry *) node);
	}
	else if (IsA(node, Query))
	{
		Query	   *query = (Query *) node;

		if (query->resultRelation > 0)
			walk->is_stored = pgr_is_shared_table(rt_fetch(query->resultRelation, query->rtable));
		walk->queries = lcons(query, walk->queries);
		query_tree_walker(query, visit, walk, QTW_EXAMINE_RTES_BEFORE | QTW_IGNORE_JOINALIASES);
		walk->queries = list_delete_first(walk->queries);
	}
	else
	{
		if (walk->minds_ctids)
			pgr_check_ctid_search(node, walk->queries);
		if (IsA(node, FuncExpr))
		{
			Oid			function = ((FuncExpr *) node)->funcid;

			walk->uses.takes_snapshot |= is_snapshot_function(function);
			walk->uses.stores_xid |= is_xid_function(function) && walk->is_stored;
		}
		if (node == (Node *) linitial_node(Query, walk->queries)->returningList)
			walk->is_stored = false;
		expression_tree_walker(node, visit, walk);
	}
	walk->is_stored = was_stored;
	return false;
}

static bool
calls_snapshot_function(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, calls_snapshot_function, NULL, QTW_IGNORE_JOINALIASES);
	return (IsA(node, FuncExpr) && is_snapshot_function(((FuncExpr *) node)->funcid)) ||
		expression_tree_walker(node, calls_snapshot_function, NULL);
}

static bool
warns(void)
{
	return replication_xid_warning && pgr_replicated() && pgr_shim_runs_sql();
}

static bool
minds_ctids(void)
{
	return (!pgr_knows_of_ctids && warns()) || pgr_has_remote_snapshot();
}

static void
plan_scan(PlannerInfo *root, RelOptInfo *rel, Index index, RangeTblEntry *entry)
{
	if (entry->rtekind != RTE_RELATION)
		return;
	if (rel->baserestrictinfo != NIL && minds_ctids())
		pgr_check_ctid_filters(root, rel);
	if (entry->tablesample != NULL && entry->tablesample->repeatable != NULL && warns() &&
		pgr_is_shared_table(entry))
		pgr_plans_repeatable_sample();
}

static PlannedStmt *
plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	bool		may_warn = !pgr_knows_of_xids && warns();
	bool		minds_xids = may_warn && !pgr_has_group_xids();
	Walk		walk = {.minds_ctids = minds_ctids() && pgr_names_ctid((Node *) query, NULL)};

	/* A trigger assigns to its row without a statement that names the table. */
	walk.is_stored = minds_xids && DatumGetInt32(OidFunctionCall0(F_PG_TRIGGER_DEPTH)) > 0;
	if (minds_xids || walk.minds_ctids)
		visit((Node *) query, &walk);
	if (minds_xids)
		pgr_plans_xids(walk.uses);
	else if (may_warn && !replication_early_xids && calls_snapshot_function((Node *) query, NULL))
	{
		walk = (Walk) {.minds_all = true};
		visit((Node *) query, &walk);
		if (walk.uses.reads_xmin)
			pgr_plans_horizon();
	}
	return standard_planner(query, text, options, parameters);
}

/* In the postmaster, before any library can set the hooks. */
void
pgr_shim_watch_xids(void)
{
	planner_hook = plan;
	set_rel_pathlist_hook = plan_scan;
}
