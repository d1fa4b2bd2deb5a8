/*
 * Running queries: their ModifyTable and LockRows nodes, the volatile functions
 * that they call, and what EXPLAIN shows of their round trips.
 */
#include "shim_guess.h"

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/copy.h"
#include "commands/explain_format.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "replication/postgres_r_ahead.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

void
pgr_do_explain_trips(struct ExplainState *es, PgrTrips before)
{
	ExplainPropertyUInteger("Round Trips", NULL, pgr_trips.count - before.count, es);
	ExplainPropertyFloat("Round Trip Time", "ms",
						 (pgr_trips.microseconds - before.microseconds) / 1000.0, 3, es);
}

static void
on_query_end(EState *estate, MemoryContextCallbackFunction function)
{
	MemoryContextCallback *callback =
		MemoryContextAlloc(estate->es_query_cxt, sizeof(MemoryContextCallback));

	callback->func = function;
	callback->arg = estate;
	MemoryContextRegisterResetCallback(estate->es_query_cxt, callback);
}

/* Has a function called with the state of a query when that is freed, also after an error. */
int
pgr_shim_on_query_end(EState *estate, MemoryContextCallbackFunction function, ErrorData **edata)
{
	PGR_GUARD(edata, on_query_end(estate, function));
}

/* ---------------- what a plan calls ---------------- */

/* The sequence that a call names by a constant, if it does. */
static Oid
named_sequence(Node *node)
{
	Const	   *first;

	if (IsA(node, NextValueExpr))
		return ((NextValueExpr *) node)->seqid;
	if (!IsA(node, FuncExpr) || list_length(((FuncExpr *) node)->args) != 1)
		return InvalidOid;
	first = linitial(((FuncExpr *) node)->args);
	if (!IsA(first, Const) || first->consttype != REGCLASSOID || first->constisnull)
		return InvalidOid;
	return DatumGetObjectId(first->constvalue);
}

static bool
note_function(Oid function, void *context)
{
	PgrCalls   *calls = context;
	HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for function %u", function);
	form = (Form_pg_proc) GETSTRUCT(row);
	if (form->provolatile == PROVOLATILE_VOLATILE)
	{
		if (form->prolang == INTERNALlanguageId || form->prolang == ClanguageId)
		{
			Datum		symbol = SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc);

			calls->symbols = lappend(calls->symbols, TextDatumGetCString(symbol));
		}
		else
			calls->is_opaque = true;
	}
	ReleaseSysCache(row);
	return false;
}

static bool
note_calls(Node *node, PgrCalls *calls)
{
	if (node == NULL)
		return false;
	check_functions_in_node(node, note_function, calls);
	if (IsA(node, NextValueExpr) || (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid == F_NEXTVAL))
		calls->sequences = lappend_oid(calls->sequences, named_sequence(node));
	return expression_tree_walker(node, note_calls, calls);
}

/* The planner puts no volatile function into the keys of indexes, sorts and joins. */
static void
note_plan(Plan *plan, PgrCalls *calls)
{
	List	   *expressions = NIL;
	List	   *children = NIL;

	if (plan == NULL)
		return;
	check_stack_depth();
	switch (nodeTag(plan))
	{
		case T_ModifyTable:
			{
				ModifyTable *modify = (ModifyTable *) plan;

				expressions = list_make5(modify->withCheckOptionLists, modify->returningLists,
										 modify->onConflictSet, modify->onConflictWhere,
										 list_make2(modify->mergeActionLists,
													modify->mergeJoinConditions));
			}
			break;
		case T_Result:
			expressions = list_make1(((Result *) plan)->resconstantqual);
			break;
		case T_FunctionScan:
			expressions = ((FunctionScan *) plan)->functions;
			break;
		case T_ValuesScan:
			expressions = ((ValuesScan *) plan)->values_lists;
			break;
		case T_NestLoop:
		case T_MergeJoin:
		case T_HashJoin:
			expressions = ((Join *) plan)->joinqual;
			break;
		case T_Limit:
			expressions = list_make2(((Limit *) plan)->limitOffset, ((Limit *) plan)->limitCount);
			break;
		case T_Append:
			children = ((Append *) plan)->appendplans;
			break;
		case T_MergeAppend:
			children = ((MergeAppend *) plan)->mergeplans;
			break;
		case T_SubqueryScan:
			children = list_make1(((SubqueryScan *) plan)->subplan);
			break;
		case T_Agg:
		case T_BitmapAnd:
		case T_BitmapHeapScan:
		case T_BitmapIndexScan:
		case T_BitmapOr:
		case T_CteScan:
		case T_Group:
		case T_Hash:
		case T_IncrementalSort:
		case T_IndexOnlyScan:
		case T_IndexScan:
		case T_LockRows:
		case T_Material:
		case T_Memoize:
		case T_NamedTuplestoreScan:
		case T_ProjectSet:
		case T_RecursiveUnion:
		case T_SeqScan:
		case T_SetOp:
		case T_Sort:
		case T_TidRangeScan:
		case T_TidScan:
		case T_Unique:
		case T_WindowAgg:
		case T_WorkTableScan:
			break;
		default:
			calls->is_opaque = true;
			return;
	}
	note_calls((Node *) list_make3(plan->targetlist, plan->qual, expressions), calls);
	note_plan(plan->lefttree, calls);
	note_plan(plan->righttree, calls);
	foreach_ptr(Plan, child, children)
		note_plan(child, calls);
}

static void
volatile_calls(PlannedStmt *statement, PgrCalls *calls)
{
	note_plan(statement->planTree, calls);
	foreach_ptr(Plan, subplan, statement->subplans)
		note_plan(subplan, calls);
}

/* *out must be zeroed. */
int
pgr_shim_volatile_calls(PlannedStmt *statement, PgrCalls *out, ErrorData **edata)
{
	PGR_GUARD(edata, volatile_calls(statement, out));
}

/* ---------------- the nodes that lock rows ---------------- */

/* The call of nextval() that an entry of a target list consists of, if it does. */
static Node *
serial_call(TargetEntry *entry)
{
	Node	   *node = (Node *) entry->expr;
	Oid			type = exprType(node);

	if (entry->resjunk || (type != INT2OID && type != INT4OID && type != INT8OID))
		return NULL;
	if (IsA(node, FuncExpr) &&
		(((FuncExpr *) node)->funcid == F_INT4_INT8 || ((FuncExpr *) node)->funcid == F_INT2_INT8))
		node = linitial(((FuncExpr *) node)->args);
	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid != F_NEXTVAL)
		return NULL;
	return OidIsValid(named_sequence(node)) ? node : NULL;
}

/* Does a node return its rows in the order of a unique index? */
static bool
scans_unique_index(PlanState *state)
{
	return IsA(state, IndexScanState) && ((IndexScanState *) state)->iss_RelationDesc->rd_index->indisunique;
}

/* Is that order the same on all members?  Equal keys with nulls come in the order of the heap. */
static bool
has_common_order(PlanState *state)
{
	IndexScanState *scan = (IndexScanState *) state;
	Form_pg_index index;

	if (!scans_unique_index(state))
		return false;
	index = scan->iss_RelationDesc->rd_index;
	for (int i = 0; i < index->indnkeyatts && !index->indnullsnotdistinct; i++)
		if (index->indkey.values[i] <= 0 ||
			!TupleDescAttr(RelationGetDescr(scan->ss.ss_currentRelation), index->indkey.values[i] - 1)->attnotnull)
			return false;
	return true;
}

/* Can a node return more than one row? */
static bool
has_many_rows(PlanState *state)
{
	IndexScanState *scan = (IndexScanState *) state;

	if (IsA(state, ResultState))
		return outerPlanState(state) != NULL;
	if (!scans_unique_index(state) ||
		scan->iss_NumScanKeys != IndexRelationGetNumberOfKeyAttributes(scan->iss_RelationDesc))
		return true;
	for (int i = 0; i < scan->iss_NumScanKeys; i++)
	{
		ScanKey		key = &scan->iss_ScanKeys[i];

		if (key->sk_attno != i + 1 || key->sk_strategy != BTEqualStrategyNumber ||
			(key->sk_flags & (SK_SEARCHARRAY | SK_SEARCHNULL | SK_ROW_HEADER)) != 0)
			return true;
	}
	return false;
}

/* As ExecUpdateLockMode(), which would prepare the expressions of generated columns. */
LockTupleMode
pgr_update_lock_mode(EState *estate, ResultRelInfo *target)
{
	Bitmapset  *keys = RelationGetIndexAttrBitmap(target->ri_RelationDesc, INDEX_ATTR_BITMAP_KEY);
	bool		sets_key = bms_overlap(keys, ExecGetUpdatedCols(target, estate));

	bms_free(keys);
	return sets_key ? LockTupleExclusive : LockTupleNoKeyExclusive;
}

/* Returns whether the node may take its locks in more than one request. */
static bool
describe_lock_rows(LockRowsState *state, PgrNode *node)
{
	node->command = CMD_SELECT;
	node->locks_only = node->skips = true;
	foreach_ptr(ExecAuxRowMark, mark, state->lr_arowMarks)
	{
		node->skips &= mark->rowmark->waitPolicy == LockWaitSkip;
		node->tables = lappend_oid(node->tables, mark->rowmark->relid);
	}
	return list_length(node->tables) > 1 || has_many_rows(outerPlanState(state));
}

/* May a second run of this plan yield other rows, as with LIMIT or SKIP LOCKED? */
static bool
may_vary(PlanState *state, void *unused)
{
	switch (nodeTag(state))
	{
		case T_AggState:
			if (((AggState *) state)->numaggs > 0)
				return true;
			break;
		case T_UniqueState:
			/* DISTINCT ON takes the other columns from any of the equal rows */
			if (((Unique *) state->plan)->numCols < list_length(state->plan->targetlist))
				return true;
			break;
		case T_AppendState:
		case T_BitmapAndState:
		case T_BitmapHeapScanState:
		case T_BitmapIndexScanState:
		case T_BitmapOrState:
		case T_FunctionScanState:
		case T_HashJoinState:
		case T_HashState:
		case T_IncrementalSortState:
		case T_IndexOnlyScanState:
		case T_IndexScanState:
		case T_MaterialState:
		case T_MemoizeState:
		case T_MergeAppendState:
		case T_MergeJoinState:
		case T_NestLoopState:
		case T_ProjectSetState:
		case T_ResultState:
		case T_SeqScanState:
		case T_SortState:
		case T_SubqueryScanState:
		case T_ValuesScanState:
			break;
		default:
			return true;
	}
	return planstate_tree_walker(state, may_vary, NULL);
}

static bool
is_of_user(Oid function, void *unused)
{
	return function >= FirstNormalObjectId &&
		!(pgr_is_in_c(function) && func_volatile(function) == PROVOLATILE_IMMUTABLE);
}

static bool
calls_user_code(Node *node, void *unused)
{
	return node != NULL &&
		(IsA(node, CoerceToDomain) || check_functions_in_node(node, is_of_user, NULL) ||
		 expression_tree_walker(node, calls_user_code, NULL));
}

static bool
plan_calls_user_code(PlanState *state, void *unused)
{
	return calls_user_code((Node *) state->plan->targetlist, NULL) ||
		calls_user_code((Node *) state->plan->qual, NULL) ||
		planstate_tree_walker(state, plan_calls_user_code, NULL);
}

/* AFTER triggers fire when the statement has all its rows. */
static bool
table_runs_user_code(Relation table, bool deletes)
{
	TupleDesc	columns = RelationGetDescr(table);
	TupleConstr *rules = columns->constr;

	if (deletes)
		return table->trigdesc != NULL && table->trigdesc->trig_delete_before_row;
	for (int i = 0; rules != NULL && i < rules->num_check; i++)
		if (calls_user_code(stringToNode(rules->check[i].ccbin), NULL))
			return true;
	for (int i = 0; rules != NULL && i < rules->num_defval; i++)
		if (TupleDescAttr(columns, rules->defval[i].adnum - 1)->attgenerated &&
			calls_user_code(stringToNode(rules->defval[i].adbin), NULL))
			return true;
	return table->trigdesc != NULL && table->trigdesc->trig_update_before_row;
}

static bool
runs_user_code(const PgrNode *node)
{
	ModifyTableState *state = castNode(ModifyTableState, node->state);

	for (int i = 0; i < state->mt_nrels; i++)
		if (table_runs_user_code(state->resultRelInfo[i].ri_RelationDesc, node->command == CMD_DELETE) ||
			calls_user_code((Node *) state->resultRelInfo[i].ri_WithCheckOptions, NULL))
			return true;
	return plan_calls_user_code(&state->ps, NULL);
}

int
pgr_shim_runs_user_code(const PgrNode *node, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = runs_user_code(node));
}

/*
 * Describes a ModifyTable node.  Returns whether it may take its locks in more than
 * one request.
 */
static bool
describe_modify_table(ModifyTableState *state, PgrNode *node)
{
	PlanState  *child = outerPlanState(state);

	for (int i = 0; i < state->mt_nrels; i++)
	{
		Relation	table = state->resultRelInfo[i].ri_RelationDesc;

		node->tables = lappend_oid(node->tables, RelationGetRelid(table));
		node->has_triggers |= table->trigdesc != NULL;
	}
	node->command = state->operation;
	node->takes_all = (state->operation == CMD_DELETE || state->operation == CMD_UPDATE) &&
		state->ps.plan == state->ps.state->es_plannedstmt->planTree && !has_common_order(child) &&
		!planstate_tree_walker(&state->ps, may_vary, NULL);
	/* An upsert may wait for a row, whose new version could then be above a value drawn ahead. */
	if (state->operation == CMD_INSERT &&
		(((ModifyTable *) state->ps.plan)->onConflictAction != ONCONFLICT_UPDATE || !has_many_rows(child)))
		foreach_node(TargetEntry, entry, child->plan->targetlist)
		{
			Node	   *call = serial_call(entry);

			if (call != NULL && node->nserials < lengthof(node->serials))
				node->serials[node->nserials++] = (PgrSerial)
				{
					.column = entry->resno,
					.sequence = named_sequence(call),
					.is_identity = IsA(call, NextValueExpr),
				};
		}
	return node->has_triggers || node->nserials > 0 || has_many_rows(child) ||
		(state->operation == CMD_UPDATE &&
		 pgr_update_lock_mode(state->ps.state, state->resultRelInfo) == LockTupleExclusive);
}

/* What the ancestors of a node do with its rows. */
typedef struct Ancestors
{
	PlanState  *parent;
	List	   *initplans;
	LimitState *limit;			/* counts exactly the node's rows */
	bool		may_stop;		/* before the node's last row */
	bool		may_stop_limit; /* before the last row of that limit */
	Bitmapset **brief_ctes;		/* the plans of WITH queries whose rows may not all be read */
	List	  **found;
} Ancestors;

/* Does a node that runs read all of its input, however few of its own rows are read? */
static bool
reads_input_first(const PlanState *state)
{
	if (IsA(state, AggState))
		return ((Agg *) state->plan)->aggstrategy == AGG_PLAIN ||
			((Agg *) state->plan)->aggstrategy == AGG_HASHED;
	return IsA(state, ModifyTableState) || IsA(state, SortState) || IsA(state, HashState);
}

/* If all rows of a node are read, is it sure to read all rows of this child? */
static bool
exhausts(const PlanState *parent, const PlanState *child, const Bitmapset *brief_ctes)
{
	foreach_node(SubPlanState, subplan, list_concat_copy(parent->initPlan, parent->subPlan))
	{
		if (subplan->planstate != child)
			continue;
		if (subplan->subplan->subLinkType == CTE_SUBLINK)
			return !bms_is_member(subplan->subplan->plan_id, brief_ctes);
		return subplan->subplan->subLinkType == ARRAY_SUBLINK || subplan->subplan->useHashTable;
	}
	switch (nodeTag(parent))
	{
		case T_NestLoopState:
			return child == outerPlanState(parent) ||
				!(((JoinState *) parent)->single_match || ((JoinState *) parent)->jointype == JOIN_ANTI);
		case T_HashJoinState:
			/* An empty hash table may end the join. */
			return child == innerPlanState(parent);
		case T_AggState:
		case T_AppendState:
		case T_GroupState:
		case T_IncrementalSortState:
		case T_LockRowsState:
		case T_MaterialState:
		case T_MemoizeState:
		case T_MergeAppendState:
		case T_ProjectSetState:
		case T_ResultState:
		case T_SubqueryScanState:
		case T_UniqueState:
			return true;
		default:
			return reads_input_first(parent);
	}
}

static bool
find_nodes(PlanState *state, Ancestors *above)
{
	PlanState  *parent = above->parent;
	Ancestors	below = *above;
	PgrNode		node = {.state = state};

	if (parent != NULL)
	{
		if (state != outerPlanState(parent) || !(IsA(parent, LimitState) || IsA(parent, ResultState)))
			below.limit = NULL;
		else if (IsA(parent, LimitState))
		{
			below.limit = (LimitState *) parent;
			below.may_stop_limit = above->may_stop;
		}
		below.may_stop |= !exhausts(parent, state, *above->brief_ctes);
	}
	if (IsA(state, CteScanState) && below.may_stop)
		*above->brief_ctes = bms_add_member(*above->brief_ctes, ((CteScan *) state->plan)->ctePlanId);
	below.parent = state;
	below.initplans = list_concat_copy(above->initplans, state->initPlan);

	if (reads_input_first(state))
	{
		below.limit = NULL;
		below.may_stop = false;
	}
	planstate_tree_walker(state, find_nodes, &below);

	if (IsA(state, ModifyTableState) ? describe_modify_table((ModifyTableState *) state, &node) :
		IsA(state, LockRowsState) && (below.limit != NULL || !below.may_stop) &&
		describe_lock_rows((LockRowsState *) state, &node))
	{
		Plan	   *child = outerPlanState(state)->plan;

		node.initplans = below.initplans;
		node.limit = below.limit;
		node.may_stop = below.may_stop_limit;
		node.startup_cost = child->startup_cost;
		node.total_cost = child->total_cost;
		node.rows = child->plan_rows;
		*above->found = lappend(*above->found, memcpy(palloc(sizeof(node)), &node, sizeof(node)));
	}
	return false;
}

static List *
locking_nodes(PlanState *root)
{
	MemoryContext old = MemoryContextSwitchTo(root->state->es_query_cxt);
	List	   *found;
	Bitmapset  *brief_ctes = NULL;
	int			known;

	/* The plan of a WITH query comes before its readers. */
	do
	{
		found = NIL;
		known = bms_num_members(brief_ctes);
		find_nodes(root, &(Ancestors) {.brief_ctes = &brief_ctes, .found = &found});
	} while (bms_num_members(brief_ctes) > known);
	MemoryContextSwitchTo(old);
	return found;
}

/*
 * The nodes of a query whose locks are worth a guess, as a list of PgrNode.  A
 * node comes after those that give it rows.
 */
int
pgr_shim_locking_nodes(PlanState *root, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = locking_nodes(root));
}

/*
 * The table of a query that is expected to change one row, and has no other node
 * that locks rows; else InvalidOid.  Raises nothing.
 */
Oid
pgr_shim_table_of_one_row(PlanState *root)
{
	PlannedStmt *planned = root->state->es_plannedstmt;
	ModifyTableState *state = (ModifyTableState *) root;

	if (!IsA(root, ModifyTableState) || state->mt_nrels != 1 || outerPlan(root->plan)->plan_rows > 1 ||
		planned->hasModifyingCTE || planned->rowMarks != NIL)
		return InvalidOid;
	return RelationGetRelid(state->resultRelInfo->ri_RelationDesc);
}

/* What runs now.  A function or a trigger that a statement calls changes it. */
PgrCaller
pgr_shim_caller(void)
{
	LOCAL_FCINFO(call, 0);
	const ErrorContextCallback *context = error_context_stack;

	if (context != NULL && context->callback == CopyFromErrorCallback)
		context = context->previous;
	return (PgrCaller)
	{
		.context = (uintptr_t) context,
		.trigger_depth = DatumGetInt32(pg_trigger_depth(call)),
	};
}

/* How many more rows the LIMIT of a node is sure to take; -1 if it has none.  Raises nothing. */
int64
pgr_shim_rows_needed(const PgrNode *node)
{
	const LimitState *limit = node->limit;

	if (limit != NULL && node->may_stop)
		return Max(limit->offset + 1 - limit->position, 1);
	if (limit == NULL || limit->noCount || limit->count > PG_INT64_MAX - limit->offset)
		return -1;
	return Max(limit->offset + limit->count - limit->position, 1);
}
