/*
 * What a query does with transaction IDs and with ctid.  The planner gets it
 * with its views, rules and defaults filled in.
 */
#include "shim.h"

#include "access/sysattr.h"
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
extern void pgr_plans_horizon(void);
extern void pgr_plans_repeatable_sample(void);

typedef struct Walk
{
	List	   *queries;		/* the innermost comes first */
	bool		minds_ctids;
	bool		reads_xmin;		/* of a shared table */
} Walk;

static bool
is_snapshot_function(Oid function)
{
	return function == F_PG_CURRENT_SNAPSHOT || function == F_TXID_CURRENT_SNAPSHOT;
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
	if (node == NULL)
		return false;
	if (IsA(node, Var))
	{
		Var		   *var = (Var *) node;
		Query	   *query;

		if (var->varattno != MinTransactionIdAttributeNumber)
			return false;
		query = list_nth(walk->queries, var->varlevelsup);
		walk->reads_xmin |= pgr_is_shared_table(rt_fetch(var->varno, query->rtable));
	}
	else if (IsA(node, Query))
	{
		Query	   *query = (Query *) node;

		walk->queries = lcons(query, walk->queries);
		query_tree_walker(query, visit, walk, QTW_IGNORE_JOINALIASES);
		walk->queries = list_delete_first(walk->queries);
	}
	else
	{
		if (walk->minds_ctids)
			pgr_check_ctid_search(node, walk->queries);
		expression_tree_walker(node, visit, walk);
	}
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
	bool		minds_horizon = !pgr_knows_of_xids && !replication_early_xids && warns() &&
		pgr_has_group_xids() && calls_snapshot_function((Node *) query, NULL);
	Walk		walk = {.minds_ctids = minds_ctids() && pgr_names_ctid((Node *) query, NULL)};

	if (minds_horizon || walk.minds_ctids)
		visit((Node *) query, &walk);
	if (minds_horizon && walk.reads_xmin)
		pgr_plans_horizon();
	return standard_planner(query, text, options, parameters);
}

/* In the postmaster, before any library can set the hooks. */
void
pgr_shim_watch_xids(void)
{
	planner_hook = plan;
	set_rel_pathlist_hook = plan_scan;
}
