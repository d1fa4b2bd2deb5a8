/*
 * The rows that a ModifyTable or LockRows node gets from its child: copies of
 * them, and what the node will do with each.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/explain_format.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "replication/postgres_r_ahead.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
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

typedef struct Facts
{
	PgrPlanFacts *out;
	Node	   *node;
} Facts;

static void
add_call(Facts *facts, const char *symbol)
{
	PgrCall    *call = palloc0(sizeof(PgrCall));

	strlcpy(call->symbol, symbol, sizeof(call->symbol));
	call->sequence = named_sequence(facts->node);
	facts->out->calls = lappend(facts->out->calls, call);
}

/* The name of a volatile function in C; empty in other languages.  NULL if it is not volatile. */
static const char *
volatile_symbol(Oid function)
{
	HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	const char *symbol;

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for function %u", function);
	form = (Form_pg_proc) GETSTRUCT(row);
	if (form->provolatile != PROVOLATILE_VOLATILE)
		symbol = NULL;
	else if (form->prolang == INTERNALlanguageId || form->prolang == ClanguageId)
		symbol = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
	else
		symbol = "";
	ReleaseSysCache(row);
	return symbol;
}

int
pgr_shim_volatile_symbol(Oid function, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = volatile_symbol(function));
}

static bool
note_function(Oid function, void *facts)
{
	const char *symbol = volatile_symbol(function);

	if (symbol != NULL)
		add_call(facts, symbol);
	return false;
}

static bool
note_calls(Node *node, Facts *facts)
{
	if (node == NULL)
		return false;
	facts->node = node;
	if (IsA(node, NextValueExpr))
		add_call(facts, "nextval_oid");
	check_functions_in_node(node, note_function, facts);
	return expression_tree_walker(node, note_calls, facts);
}

/* The planner puts no volatile function into the keys of indexes, sorts and joins. */
static void
note_plan(Plan *plan, Facts *facts)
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
			facts->out->may_stop = true;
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
			facts->out->is_opaque = true;
			return;
	}
	note_calls((Node *) list_make3(plan->targetlist, plan->qual, expressions), facts);
	note_plan(plan->lefttree, facts);
	note_plan(plan->righttree, facts);
	foreach_ptr(Plan, child, children)
		note_plan(child, facts);
}

static void
plan_facts(PlannedStmt *statement, PgrPlanFacts *out)
{
	Facts		facts = {.out = out};

	note_plan(statement->planTree, &facts);
	foreach_ptr(Plan, subplan, statement->subplans)
		note_plan(subplan, &facts);
	out->may_stop |= statement->subplans != NIL && statement->commandType == CMD_SELECT;
}

/* *out must be zeroed. */
int
pgr_shim_plan_facts(PlannedStmt *statement, PgrPlanFacts *out, ErrorData **edata)
{
	PGR_GUARD(edata, plan_facts(statement, out));
}

/* ---------------- the rows of a node ---------------- */

struct PgrRows
{
	PlanState  *node;
	TupleDesc	layout;
	/* For the copies, and for what is computed from one. */
	MemoryContext memory;
	MemoryContext scratch;
	/* Of the child's kind, for which the node's expressions are compiled. */
	TupleTableSlot *slot;
	Datum	   *values;
	bool	   *nulls;
	/* The open columns, and their expressions. */
	List	   *columns;
	List	   *expressions;
};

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

static void
node_facts(PlanState *node, PgrNodeFacts *out)
{
	PlanState  *child = outerPlanState(node);
	ModifyTableState *modify = (ModifyTableState *) node;

	out->rows = child->plan->plan_rows;
	if (IsA(node, LockRowsState))
	{
		List	   *marks = ((LockRowsState *) node)->lr_arowMarks;

		out->locks_only = true;
		out->skips = marks != NIL;
		foreach_ptr(ExecAuxRowMark, mark, marks)
		{
			out->skips &= mark->rowmark->waitPolicy == LockWaitSkip;
			out->table = OidIsValid(out->table) ? out->table : mark->rowmark->relid;
			out->has_tables |= mark->rowmark->relation->rd_rel->relkind == RELKIND_RELATION;
		}
		return;
	}
	out->has_tables = true;
	out->table = RelationGetRelid(modify->resultRelInfo->ri_RelationDesc);
	for (int i = 0; i < modify->mt_nrels; i++)
	{
		ResultRelInfo *target = &modify->resultRelInfo[i];
		Form_pg_class form = target->ri_RelationDesc->rd_rel;
		TriggerDesc *triggers = target->ri_TrigDesc;

		out->has_tables &= form->relpersistence == RELPERSISTENCE_PERMANENT &&
			(form->relkind == RELKIND_RELATION || form->relkind == RELKIND_PARTITIONED_TABLE);
		out->may_have_triggers |= form->relkind == RELKIND_PARTITIONED_TABLE ||
			(triggers != NULL && (triggers->trig_insert_before_row ||
								  triggers->trig_update_before_row ||
								  triggers->trig_delete_before_row));
	}
	if (modify->operation != CMD_INSERT || child->ps_ProjInfo == NULL ||
		contain_subplans((Node *) child->plan->targetlist))
		return;
	foreach_node(TargetEntry, entry, child->plan->targetlist)
	{
		Node	   *call = serial_call(entry);

		if (call != NULL && out->nserials < lengthof(out->serials))
			out->serials[out->nserials++] = (PgrSerial)
			{
				.column = entry->resno,
				.sequence = named_sequence(call),
				.is_identity = IsA(call, NextValueExpr),
			};
	}
}

/* *out must be zeroed. */
int
pgr_shim_node_facts(PlanState *node, PgrNodeFacts *out, ErrorData **edata)
{
	PGR_GUARD(edata, node_facts(node, out));
}

static PgrRows *
rows_begin(PlanState *node, const PgrSerial *open, int nopen)
{
	MemoryContext old = MemoryContextSwitchTo(node->state->es_query_cxt);
	PlanState  *child = outerPlanState(node);
	PgrRows    *rows = palloc0(sizeof(PgrRows));
	List	   *entries = list_copy(child->plan->targetlist);

	rows->node = node;
	rows->layout = ExecGetResultType(child);
	rows->memory = GenerationContextCreate(CurrentMemoryContext, "pgr rows ahead", ALLOCSET_SMALL_SIZES);
	rows->scratch = AllocSetContextCreate(CurrentMemoryContext, "pgr row ahead", ALLOCSET_SMALL_SIZES);
	rows->values = palloc(rows->layout->natts * sizeof(Datum));
	rows->nulls = palloc(rows->layout->natts * sizeof(bool));
	for (int i = 0; i < nopen; i++)
	{
		ListCell   *cell = list_nth_cell(entries, open[i].column - 1);
		TargetEntry *entry = flatCopyTargetEntry(lfirst(cell));

		rows->columns = lappend_int(rows->columns, open[i].column - 1);
		rows->expressions = lappend(rows->expressions, ExecInitExpr(entry->expr, NULL));
		entry->expr = (Expr *) makeNullConst(exprType((Node *) entry->expr), -1, InvalidOid);
		lfirst(cell) = entry;
	}
	if (nopen > 0)
		child->ps_ProjInfo = ExecBuildProjectionInfo(entries, child->ps_ExprContext,
													 child->ps_ResultTupleSlot, child, NULL);
	MemoryContextSwitchTo(old);
	return rows;
}

/*
 * Prepares for copies of a node's rows.  From now on the child leaves the open
 * columns null, so all rows must go through pgr_shim_rows_hand_out().
 */
int
pgr_shim_rows_ahead(PlanState *node, const PgrSerial *open, int nopen, PgrRows **out,
					ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_begin(node, open, nopen));
}

static HeapTuple
rows_read(PgrRows *rows)
{
	TupleTableSlot *slot = ExecProcNode(outerPlanState(rows->node));
	MemoryContext old;
	HeapTuple	copy;

	if (TupIsNull(slot))
		return NULL;
	slot_getallattrs(slot);
	old = MemoryContextSwitchTo(rows->node->state->es_query_cxt);
	if (rows->slot == NULL)
		rows->slot = ExecInitExtraTupleSlot(rows->node->state, rows->layout, slot->tts_ops);
	MemoryContextSwitchTo(rows->memory);
	copy = heap_form_tuple(rows->layout, slot->tts_values, slot->tts_isnull);
	MemoryContextSwitchTo(old);
	return copy;
}

/* A copy of the child's next row; NULL at its end. */
int
pgr_shim_rows_read(PgrRows *rows, HeapTuple *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_read(rows));
}

/* Frees all copies. */
void
pgr_shim_rows_reset(PgrRows *rows)
{
	if (rows->slot != NULL)
		ExecClearTuple(rows->slot);
	MemoryContextReset(rows->memory);
}

static TupleTableSlot *
rows_hand_out(PgrRows *rows, HeapTuple row)
{
	ExprContext *context = outerPlanState(rows->node)->ps_ExprContext;
	ListCell   *column;
	ListCell   *expression;

	ExecForceStoreHeapTuple(row, rows->slot, false);
	/* A child with open columns projects, so the slot is virtual. */
	forboth(column, rows->columns, expression, rows->expressions)
		rows->slot->tts_values[lfirst_int(column)] =
		ExecEvalExprSwitchContext(lfirst(expression), context,
								  &rows->slot->tts_isnull[lfirst_int(column)]);
	return rows->slot;
}

/* A copy as the child would have returned it.  Its open columns are computed now. */
int
pgr_shim_rows_hand_out(PgrRows *rows, HeapTuple row, TupleTableSlot **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_hand_out(rows, row));
}

static Oid
junk_oid(PgrRows *rows, AttrNumber column)
{
	return rows->nulls[column - 1] ? InvalidOid : DatumGetObjectId(rows->values[column - 1]);
}

static bool
junk_tid(PgrRows *rows, AttrNumber column, PgrTarget *target)
{
	if (!AttributeNumberIsValid(column) || rows->nulls[column - 1])
		return false;
	target->tid = *(ItemPointer) DatumGetPointer(rows->values[column - 1]);
	return true;
}

static LockTupleMode
mode_of_mark(RowMarkType type)
{
	return type == ROW_MARK_EXCLUSIVE ? LockTupleExclusive :
		type == ROW_MARK_NOKEYEXCLUSIVE ? LockTupleNoKeyExclusive :
		type == ROW_MARK_SHARE ? LockTupleShare : LockTupleKeyShare;
}

static int
locked_rows(PgrRows *rows, PgrTarget *out, int room)
{
	int			n = 0;

	foreach_ptr(ExecAuxRowMark, mark, ((LockRowsState *) rows->node)->lr_arowMarks)
	{
		ExecRowMark *of = mark->rowmark;

		if (n == room || of->relation->rd_rel->relkind != RELKIND_RELATION ||
			(of->rti != of->prti && junk_oid(rows, mark->toidAttNo) != of->relid))
			continue;
		out[n] = (PgrTarget)
		{
			.rel = of->relation,
			.command = CMD_SELECT,
			.mode = mode_of_mark(of->markType),
		};
		n += junk_tid(rows, mark->ctidAttNo, &out[n]);
	}
	return n;
}

/* The first action of MERGE for rows that match; CMD_NOTHING if it has a condition. */
static CmdType
merge_command(ResultRelInfo *target)
{
	List	   *actions = target->ri_MergeActions[MERGE_WHEN_MATCHED];
	MergeActionState *first = actions != NIL ? linitial(actions) : NULL;

	return first != NULL && first->mas_whenqual == NULL ?
		first->mas_action->commandType : CMD_NOTHING;
}

static bool
modified_row(PgrRows *rows, PgrTarget *out)
{
	ModifyTableState *modify = (ModifyTableState *) rows->node;
	ModifyTable *plan = (ModifyTable *) modify->ps.plan;
	ResultRelInfo *target = modify->resultRelInfo;

	if (AttributeNumberIsValid(modify->mt_resultOidAttno))
		target = ExecLookupResultRelByOid(modify, junk_oid(rows, modify->mt_resultOidAttno),
										  true, false);
	if (target == NULL || target->ri_RelationDesc->rd_rel->relkind != RELKIND_RELATION)
		return false;
	*out = (PgrTarget)
	{
		.rel = target->ri_RelationDesc,
		.command = modify->operation,
		.nth = target - modify->resultRelInfo,
		.on_conflict = plan->onConflictAction,
		.arbiter = plan->arbiterIndexes != NIL ? linitial_oid(plan->arbiterIndexes) : InvalidOid,
	};
	if (modify->operation == CMD_MERGE)
		out->command = merge_command(target);
	/* The values of these updates are computed later. */
	if (plan->onConflictAction == ONCONFLICT_UPDATE ||
		(modify->operation == CMD_MERGE && out->command == CMD_UPDATE))
	{
		out->mode = ExecUpdateLockMode(modify->ps.state, target);
		out->command = modify->operation == CMD_MERGE ? CMD_SELECT : CMD_INSERT;
	}
	return out->command == CMD_INSERT ||
		(out->command != CMD_NOTHING && junk_tid(rows, target->ri_RowIdAttNo, out));
}

static int
rows_targets(PgrRows *rows, HeapTuple row, PgrTarget *out, int room)
{
	MemoryContextReset(rows->scratch);
	heap_deform_tuple(row, rows->layout, rows->values, rows->nulls);
	return IsA(rows->node, LockRowsState) ? locked_rows(rows, out, room) : modified_row(rows, out);
}

/* What the node will do with a row.  Frees what was computed from the last one. */
int
pgr_shim_rows_targets(PgrRows *rows, HeapTuple row, PgrTarget *out, int room, int *n,
					  ErrorData **edata)
{
	PGR_GUARD(edata, *n = rows_targets(rows, row, out, room));
}

static HeapTuple
new_version(PgrRows *rows, const PgrTarget *target, HeapTuple old, const int64 *serials, int n)
{
	MemoryContext outer = MemoryContextSwitchTo(rows->scratch);
	TupleDesc	layout = RelationGetDescr(target->rel);
	HeapTuple	tuple;

	if (old != NULL)
	{
		List	   *set = list_nth(((ModifyTableState *) rows->node)->mt_updateColnosLists, target->nth);
		int		   *columns = palloc(list_length(set) * sizeof(int));

		foreach_int(column, set)
			columns[foreach_current_index(column)] = column;
		tuple = heap_modify_tuple_by_cols(old, layout, list_length(set), columns,
										  rows->values, rows->nulls);
	}
	else
	{
		for (int i = 0; i < n; i++)
		{
			/* heap_form_tuple() takes as many bytes as the column has. */
			rows->values[list_nth_int(rows->columns, i)] = Int64GetDatum(serials[i]);
			rows->nulls[list_nth_int(rows->columns, i)] = false;
		}
		tuple = heap_form_tuple(layout, rows->values, rows->nulls);
	}
	MemoryContextSwitchTo(outer);
	return tuple;
}

/*
 * The row that the last target of an UPDATE gets in place of "old", or that of
 * an INSERT with these values in its first open columns.  BEFORE triggers and
 * generated columns may still change it.
 */
int
pgr_shim_rows_new_version(PgrRows *rows, const PgrTarget *target, HeapTuple old,
						  const int64 *serials, int n, HeapTuple *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = new_version(rows, target, old, serials, n));
}
