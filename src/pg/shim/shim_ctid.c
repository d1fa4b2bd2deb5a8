/*
 * Finds out whether a query searches a replicated table by places of rows that
 * come from outside of it.  Each member stores its rows in other places.
 */
#include "shim.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"

#include "shim_queries.h"

/* Rust */
extern void pgr_plans_ctid_search(Oid table, bool is_range);

typedef struct Walk
{
	List	   *queries;		/* the innermost comes first */
	Oid			table;			/* whose ctid was found last */
} Walk;

/* Has this query, or one within it, a table? */
static bool
reads_table(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, RangeTblEntry))
		return ((RangeTblEntry *) node)->rtekind == RTE_RELATION ||
			((RangeTblEntry *) node)->rtekind == RTE_CTE;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, reads_table, NULL, QTW_EXAMINE_RTES_BEFORE);
	return IsA(node, Var) ? ((Var *) node)->varlevelsup > 0 :
		expression_tree_walker(node, reads_table, NULL);
}

/*
 * The expressions that make the column of a Var, if its entry of the range
 * table has any.  Their Vars belong to the first of "within".
 */
static Node *
definition(Var *var, List *queries, List **within)
{
	RangeTblEntry *entry;
	Query	   *source = NULL;
	List	   *columns;

	*within = list_copy_tail(queries, var->varlevelsup);
	entry = rt_fetch(var->varno, linitial_node(Query, *within)->rtable);
	if (entry->rtekind == RTE_VALUES)
		return (Node *) entry->values_lists;
	if (entry->rtekind == RTE_FUNCTION)
		return (Node *) entry->functions;
	if (var->varattno <= 0)
		return NULL;
	if (entry->rtekind == RTE_JOIN || entry->rtekind == RTE_GROUP)
		return list_nth(entry->rtekind == RTE_JOIN ? entry->joinaliasvars : entry->groupexprs,
						var->varattno - 1);
	if (entry->rtekind == RTE_SUBQUERY)
		source = entry->subquery;
	else if (entry->rtekind == RTE_CTE && !entry->self_reference)
	{
		*within = list_copy_tail(*within, entry->ctelevelsup);
		foreach_node(CommonTableExpr, cte, linitial_node(Query, *within)->cteList)
			if (strcmp(cte->ctename, entry->ctename) == 0)
				source = (Query *) cte->ctequery;
	}
	if (source == NULL)
		return NULL;
	*within = lcons(source, *within);
	columns = source->commandType == CMD_SELECT ? source->targetList : source->returningList;
	return (Node *) get_tle_by_resno(columns, var->varattno);
}

/* Does the query find this value in a table, so that it is no value from outside? */
static bool
depends_on_rows(Node *node, List *queries)
{
	List	   *within;

	if (node == NULL)
		return false;
	if (IsA(node, Param))
		return ((Param *) node)->paramkind == PARAM_SUBLINK;
	if (IsA(node, Query))
		return reads_table(node, NULL);
	if (!IsA(node, Var))
		return expression_tree_walker(node, depends_on_rows, queries);
	check_stack_depth();
	node = definition((Var *) node, queries, &within);
	return node == NULL || depends_on_rows(node, within);
}

static bool
has_ctid(Node *node, Walk *walk)
{
	Var		   *var = (Var *) node;
	Walk		inner;

	/* The least ctid of a table is no place of the row at hand. */
	if (node == NULL || IsA(node, Query) || IsA(node, Aggref) || IsA(node, WindowFunc))
		return false;
	if (!IsA(node, Var))
		return expression_tree_walker(node, has_ctid, walk);
	if (var->varattno == SelfItemPointerAttributeNumber)
	{
		Query	   *query = list_nth_node(Query, walk->queries, var->varlevelsup);
		RangeTblEntry *entry = rt_fetch(var->varno, query->rtable);

		walk->table = entry->relid;
		return pgr_is_shared_table(entry);
	}
	if (var->vartype != TIDOID)
		return false;
	check_stack_depth();
	if (!has_ctid(definition(var, walk->queries, &inner.queries), &inner))
		return false;
	walk->table = inner.table;
	return true;
}

static void
report(Oid operator, Walk *walk)
{
	const char *name = get_opname(operator);

	pgr_plans_ctid_search(walk->table, strcmp(name, "=") != 0 && strcmp(name, "<>") != 0);
}

static void
check_comparison(Oid operator, List *args, Walk *walk)
{
	Node	   *left = linitial(args);
	Node	   *right = llast(args);

	if ((has_ctid(left, walk) && !depends_on_rows(right, walk->queries)) ||
		(has_ctid(right, walk) && !depends_on_rows(left, walk->queries)))
		report(operator, walk);
}

/* Looks at one node of the first of these queries, which lies within the others. */
void
pgr_check_ctid_search(Node *node, List *queries)
{
	Walk		walk = {.queries = queries};

	if (IsA(node, OpExpr) && ((OpExpr *) node)->opresulttype == BOOLOID)
		check_comparison(((OpExpr *) node)->opno, ((OpExpr *) node)->args, &walk);
	else if (IsA(node, ScalarArrayOpExpr))
		check_comparison(((ScalarArrayOpExpr *) node)->opno, ((ScalarArrayOpExpr *) node)->args, &walk);
	else if (IsA(node, SubLink))
	{
		SubLink    *link = (SubLink *) node;

		if (link->testexpr != NULL && IsA(link->testexpr, OpExpr) &&
			has_ctid(link->testexpr, &walk) && !reads_table(link->subselect, NULL))
			report(((OpExpr *) link->testexpr)->opno, &walk);
	}
}

/* Has all prepared statements planned again.  Raises nothing. */
void
pgr_shim_forget_plans(void)
{
	ResetPlanCache();
}
