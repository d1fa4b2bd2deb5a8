/*
 * The rows that a ModifyTable or LockRows node is going to get, and what it
 * will do with each.  They come from a private copy of its child, which runs
 * only within guesses.  The node itself never sees one of them.
 */
#include "shim_guess.h"

#include "access/htup_details.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "utils/guc.h"

/*
 * SKIP LOCKED offers more candidates than the statement needs.  The search for
 * those may test so many rows, and so many more for each candidate.
 */
#define SPARE_TESTS 20000
#define SPARE_TESTS_EACH 16

struct PgrRows
{
	PlanState  *node;
	TupleDesc	layout;
	/* For the rows, and for what is computed from one. */
	MemoryContext memory;
	MemoryContext scratch;
	Datum	   *values;
	bool	   *nulls;

	/*
	 * The copy outlasts the subtransaction of each guess, as a cursor does.  So
	 * it has a resource owner of its own, below that of the query.
	 */
	EState	   *estate;
	ResourceOwner owner;
	PlanState  *copy;
	List	   *relations;
	/* It is at work, or an error has left it in the middle of that. */
	bool		is_busy;
	/* How many more rows its conditions may test; negative when that is exceeded. */
	int64		tests_left;
	/* It has a function that may return any number of rows which no condition tests. */
	bool		has_sets;
};

/* A condition of the copy that counts its calls. */
typedef struct CountedQual
{
	ExprState	state;
	ExprState  *original;
	PgrRows    *rows;
} CountedQual;

/*
 * A node returns only when it has a row.  So when the search takes too long,
 * all rows pass, and the next one ends the copy.  If none comes, an error does.
 */
static Datum
test_counted(ExprState *state, ExprContext *context, bool *is_null)
{
	CountedQual *qual = (CountedQual *) state;

	if (--qual->rows->tests_left >= 0)
		return ExecEvalExpr(qual->original, context, is_null);
	if (qual->rows->tests_left < -SPARE_TESTS)
		elog(ERROR, "the search for more candidates takes too long");
	*is_null = false;
	return BoolGetDatum(true);
}

static ExprState *
counted(ExprState *original, PgrRows *rows)
{
	CountedQual *qual;

	if (original == NULL)
		return NULL;
	qual = palloc0(sizeof(CountedQual));
	qual->state.type = T_ExprState;
	qual->state.flags = EEO_FLAG_IS_QUAL;
	qual->state.evalfunc = test_counted;
	qual->original = original;
	qual->rows = rows;
	return &qual->state;
}

static bool
count_tests(PlanState *state, PgrRows *rows)
{
	/* A function with parameters makes a whole set for each outer row. */
	rows->has_sets |= IsA(state, ProjectSetState) ||
		(IsA(state, FunctionScanState) && state->plan->extParam != NULL);
	state->qual = counted(state->qual, rows);
	if (IsA(state, NestLoopState) || IsA(state, MergeJoinState) || IsA(state, HashJoinState))
		((JoinState *) state)->joinqual = counted(((JoinState *) state)->joinqual, rows);
	return planstate_tree_walker(state, count_tests, rows);
}

static PgrRows *
rows_new(PlanState *node, ResourceOwner owner)
{
	EState	   *original = node->state;
	MemoryContext old = MemoryContextSwitchTo(original->es_query_cxt);
	EState	   *estate = CreateExecutorState();
	PgrRows    *rows;

	MemoryContextSwitchTo(estate->es_query_cxt);
	ExecInitRangeTable(estate, original->es_range_table, original->es_rteperminfos,
					   original->es_unpruned_relids);
	estate->es_plannedstmt = original->es_plannedstmt;
	estate->es_snapshot = original->es_snapshot;
	estate->es_param_exec_vals =
		palloc0(list_length(original->es_plannedstmt->paramExecTypes) * sizeof(ParamExecData));

	rows = palloc0(sizeof(PgrRows));
	rows->node = node;
	rows->layout = ExecGetResultType(outerPlanState(node));
	rows->memory = GenerationContextCreate(CurrentMemoryContext, "pgr rows ahead", ALLOCSET_SMALL_SIZES);
	rows->scratch = AllocSetContextCreate(CurrentMemoryContext, "pgr row ahead", ALLOCSET_SMALL_SIZES);
	rows->values = palloc(rows->layout->natts * sizeof(Datum));
	rows->nulls = palloc(rows->layout->natts * sizeof(bool));
	rows->estate = estate;
	rows->owner = ResourceOwnerCreate(owner, "pgr rows ahead");
	MemoryContextSwitchTo(old);
	return rows;
}

/* "owner" is that of the query.  pgr_shim_rows_end() must follow, unless the query fails. */
int
pgr_shim_rows_new(const PgrNode *node, ResourceOwner owner, PgrRows **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_new(node->state, owner));
}

/* What a call of the copy must put back.  After an error, the end of the guess does that. */
typedef struct Caller
{
	MemoryContext memory;
	ResourceOwner owner;
} Caller;

static Caller
enter(PgrRows *rows)
{
	Caller		caller = {MemoryContextSwitchTo(rows->estate->es_query_cxt), CurrentResourceOwner};

	CurrentResourceOwner = rows->owner;
	rows->is_busy = true;
	return caller;
}

static void
leave(PgrRows *rows, Caller caller)
{
	rows->is_busy = false;
	CurrentResourceOwner = caller.owner;
	MemoryContextSwitchTo(caller.memory);
}

static bool
rows_start(PgrRows *rows, List *initplans)
{
	Caller		caller = enter(rows);
	Plan	   *plan = pgr_plain_copy(outerPlanState(rows->node), initplans, &rows->relations);

	rows->copy = ExecInitNode(plan, rows->estate, 0);
	if (plan != NULL)
		count_tests(rows->copy, rows);
	leave(rows, caller);
	return plan != NULL;
}

/* Makes the copy, within a guess.  *out is false if the plan is not plain. */
int
pgr_shim_rows_start(PgrRows *rows, const PgrNode *node, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_start(rows, node->initplans));
}

static int
rows_read(PgrRows *rows, HeapTuple *out, int count, int needed, Size room, bool *is_drained)
{
	Caller		caller;
	Size		used = 0;
	int			n = 0;

	pgr_limit_guess();
	foreach_ptr(RelationData, rel, rows->relations)
		pgr_hide_scans(rel);
	caller = enter(rows);
	rows->tests_left = PG_INT64_MAX;
	while (n < count && used < room)
	{
		TupleTableSlot *slot;

		if (n == needed)
		{
			if (rows->has_sets)
				break;
			rows->tests_left = SPARE_TESTS + SPARE_TESTS_EACH * (int64) count;
		}
		slot = ExecProcNode(rows->copy);
		*is_drained = TupIsNull(slot) || rows->tests_left < 0;
		if (*is_drained)
			break;
		slot_getallattrs(slot);
		MemoryContextSwitchTo(rows->memory);
		out[n] = heap_form_tuple(rows->layout, slot->tts_values, slot->tts_isnull);
		MemoryContextSwitchTo(rows->estate->es_query_cxt);
		used += out[n++]->t_len;
	}
	leave(rows, caller);
	return n;
}

/* Runs the copy, within a guess, until it has yielded "count" rows or "room" bytes. */
int
pgr_shim_rows_read(PgrRows *rows, HeapTuple *out, int count, int needed, Size room,
				   bool *is_drained, int *n, ErrorData **edata)
{
	PGR_GUARD(edata, *n = rows_read(rows, out, count, needed, room, is_drained));
}

static void
rows_end(PgrRows *rows)
{
	EState	   *estate = rows->estate;
	ResourceOwner owner = rows->owner;

	if (rows->is_busy)
		MemoryContextDelete(estate->es_query_cxt);
	else
	{
		Caller		caller = enter(rows);

		ExecEndNode(rows->copy);
		ExecResetTupleTable(estate->es_tupleTable, false);
		ExecCloseRangeTableRelations(estate);
		MemoryContextSwitchTo(caller.memory);
		FreeExecutorState(estate);
		CurrentResourceOwner = caller.owner;
	}
	/* As after an error.  The query has each of its locks once more. */
	ResourceOwnerRelease(owner, RESOURCE_RELEASE_BEFORE_LOCKS, false, false);
	ResourceOwnerRelease(owner, RESOURCE_RELEASE_LOCKS, false, false);
	ResourceOwnerRelease(owner, RESOURCE_RELEASE_AFTER_LOCKS, false, false);
	ResourceOwnerDelete(owner);
}

static int
guarded_end(PgrRows *rows, ErrorData **edata)
{
	PGR_GUARD(edata, rows_end(rows));
}

/* Frees the copy and all its rows, outside of a guess. */
int
pgr_shim_rows_end(PgrRows *rows, ErrorData **edata)
{
	int			logged = log_temp_files;
	int			failed;

	/* Temporary files are logged when they are closed. */
	log_temp_files = -1;
	failed = guarded_end(rows, edata);
	log_temp_files = logged;
	return failed;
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
		out->mode = pgr_update_lock_mode(modify->ps.state, target);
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
new_version(PgrRows *rows, const PgrTarget *target, HeapTuple old, const PgrSerial *open,
			const int64 *serials, int n)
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
			rows->values[open[i].column - 1] = Int64GetDatum(serials[i]);
			rows->nulls[open[i].column - 1] = false;
		}
		tuple = heap_form_tuple(layout, rows->values, rows->nulls);
	}
	MemoryContextSwitchTo(outer);
	return tuple;
}

/*
 * The row that the last target of an UPDATE gets in place of "old", or that of
 * an INSERT with these values in its first "open" columns.  BEFORE triggers and
 * generated columns may still change it.
 */
int
pgr_shim_rows_new_version(PgrRows *rows, const PgrTarget *target, HeapTuple old,
						  const PgrSerial *open, const int64 *serials, int n, HeapTuple *out,
						  ErrorData **edata)
{
	PGR_GUARD(edata, *out = new_version(rows, target, old, open, serials, n));
}
