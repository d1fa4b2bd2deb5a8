/*
 * What a query does with ctid.  The planner gets it with its views, rules and
 * defaults filled in.
 */
#include "shim.h"

#include "nodes/nodeFuncs.h"
#include "optimizer/paths.h"
#include "optimizer/planner.h"
#include "replication/postgres_r_snapshots.h"
#include "replication/postgres_r_xids.h"
#include "utils/lsyscache.h"

#include "shim_queries.h"

/* Rust */
extern bool pgr_knows_of_ctids;
extern void pgr_plans_repeatable_sample(void);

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

/* In "queries", the innermost comes first. */
static bool
visit(Node *node, List *queries)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, visit, lcons(node, list_copy(queries)),
								 QTW_IGNORE_JOINALIASES);
	pgr_check_ctid_search(node, queries);
	return expression_tree_walker(node, visit, queries);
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
	if (minds_ctids() && pgr_names_ctid((Node *) query, NULL))
		visit((Node *) query, NIL);
	return standard_planner(query, text, options, parameters);
}

/* In the postmaster, before any library can set the hooks. */
void
pgr_shim_watch_xids(void)
{
	planner_hook = plan;
	set_rel_pathlist_hook = plan_scan;
}
