/*
 * Finds out whether a query searches a replicated table by places of rows that
 * come from outside of it.  Each member stores its rows in other places.
 */
#include "shim.h"

#include "access/sysattr.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"

#include "shim_queries.h"

/* Rust */
extern void pgr_plans_ctid_search(Oid table, bool is_range);

static bool
depends_on_rows(Node *node, void *unused)
{
	if (node == NULL)
		return false;
	if (IsA(node, Param))
		return ((Param *) node)->paramkind == PARAM_SUBLINK;
	return IsA(node, Var) || IsA(node, SubLink) ||
		expression_tree_walker(node, depends_on_rows, NULL);
}

typedef struct Walk
{
	List	   *queries;		/* the innermost comes first */
	Oid			table;			/* whose ctid was found last */
} Walk;

static bool
has_ctid(Node *node, Walk *walk)
{
	Var		   *var = (Var *) node;
	RangeTblEntry *entry;

	if (node == NULL || IsA(node, Query))
		return false;
	if (!IsA(node, Var))
		return expression_tree_walker(node, has_ctid, walk);
	if (var->varattno != SelfItemPointerAttributeNumber)
		return false;
	entry = rt_fetch(var->varno, list_nth_node(Query, walk->queries, var->varlevelsup)->rtable);
	walk->table = entry->relid;
	return pgr_is_shared_table(entry);
}

static void
check_comparison(Oid operator, List *args, Walk *walk)
{
	Node	   *left = linitial(args);
	Node	   *right = llast(args);

	if ((has_ctid(left, walk) && !depends_on_rows(right, NULL)) ||
		(has_ctid(right, walk) && !depends_on_rows(left, NULL)))
	{
		const char *name = get_opname(operator);

		pgr_plans_ctid_search(walk->table, strcmp(name, "=") != 0 && strcmp(name, "<>") != 0);
	}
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
}

/* Has all prepared statements planned again.  Raises nothing. */
void
pgr_shim_forget_plans(void)
{
	ResetPlanCache();
}
