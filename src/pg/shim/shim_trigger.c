/*
 * Triggers that a helper fires for the rows that it changes.  Only those with
 * ENABLE ALWAYS or ENABLE REPLICA fire.  Each runs in a subtransaction, as the
 * table's owner.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/pg_attribute.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "replication/postgres_r.h"
#include "utils/rel.h"
#include "utils/resowner.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "shim_heap.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

struct PgrTriggers
{
	EState	   *estate;
	ResultRelInfo *info;
	TupleTableSlot *old;
	TupleTableSlot *new;
};

/*
 * Constraint triggers are internal.  They don't fire, because the origin has
 * checked the constraints.  Nor does the trigger of pg_repack, whose log comes
 * with the changeset.
 */
static bool
fires_here(const Trigger *trigger)
{
	return !trigger->tgisinternal &&
		(trigger->tgenabled == TRIGGER_FIRES_ALWAYS ||
		 trigger->tgenabled == TRIGGER_FIRES_ON_REPLICA) &&
		strcmp(trigger->tgname, "repack_trigger") != 0;
}

/*
 * Does the relation have row triggers, or with "truncate" TRUNCATE triggers,
 * that fire here?
 */
bool
pgr_shim_has_triggers(Relation rel, bool truncate)
{
	TriggerDesc *all = rel->trigdesc;

	for (int i = 0; all != NULL && i < all->numtriggers; i++)
	{
		Trigger    *trigger = &all->triggers[i];

		if (fires_here(trigger) &&
			(truncate ? TRIGGER_FOR_TRUNCATE(trigger->tgtype) :
			 TRIGGER_FOR_ROW(trigger->tgtype)))
			return true;
	}
	return false;
}

/*
 * The result lives until the end of the transaction, unless it is closed
 * earlier.
 */
static PgrTriggers *
triggers_open(Relation rel)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	PgrTriggers *triggers = palloc(sizeof(PgrTriggers));

	triggers->estate = CreateExecutorState();
	MemoryContextSwitchTo(triggers->estate->es_query_cxt);
	triggers->info = makeNode(ResultRelInfo);
	InitResultRelInfo(triggers->info, rel, 0, NULL, 0);
	triggers->old = ExecInitExtraTupleSlot(triggers->estate, RelationGetDescr(rel),
										   &TTSOpsHeapTuple);
	triggers->new = ExecInitExtraTupleSlot(triggers->estate, RelationGetDescr(rel),
										   &TTSOpsHeapTuple);
	MemoryContextSwitchTo(old);
	return triggers;
}

int
pgr_shim_triggers_open(Relation rel, PgrTriggers **out, ErrorData **edata)
{
	GUARD(*out = triggers_open(rel));
}

static void
triggers_close(PgrTriggers *triggers)
{
	ExecResetTupleTable(triggers->estate->es_tupleTable, false);
	FreeExecutorState(triggers->estate);
	pfree(triggers);
}

int
pgr_shim_triggers_close(PgrTriggers *triggers, ErrorData **edata)
{
	GUARD(triggers_close(triggers));
}

int
pgr_shim_triggers_count(const PgrTriggers *triggers)
{
	return triggers->info->ri_TrigDesc ? triggers->info->ri_TrigDesc->numtriggers : 0;
}

static const Trigger *
nth_trigger(const PgrTriggers *triggers, int n)
{
	return &triggers->info->ri_TrigDesc->triggers[n];
}

Oid
pgr_shim_trigger_oid(const PgrTriggers *triggers, int n)
{
	return nth_trigger(triggers, n)->tgoid;
}

const char *
pgr_shim_trigger_name(const PgrTriggers *triggers, int n)
{
	return nth_trigger(triggers, n)->tgname;
}

/* With "replay", the transaction has run on this server before. */
bool
pgr_shim_trigger_is_for(const PgrTriggers *triggers, int n, TriggerEvent event,
						bool replay)
{
	const Trigger *trigger = nth_trigger(triggers, n);
	int16		operation;

	if (!fires_here(trigger) ||
		(replay && trigger->tgenabled == TRIGGER_FIRES_ON_REPLICA))
		return false;
	if (TRIGGER_FIRED_BY_INSERT(event))
		operation = TRIGGER_TYPE_INSERT;
	else if (TRIGGER_FIRED_BY_DELETE(event))
		operation = TRIGGER_TYPE_DELETE;
	else if (TRIGGER_FIRED_BY_UPDATE(event))
		operation = TRIGGER_TYPE_UPDATE;
	else
		operation = TRIGGER_TYPE_TRUNCATE;
	return TRIGGER_TYPE_MATCHES(trigger->tgtype,
								TRIGGER_FIRED_FOR_ROW(event) ? TRIGGER_TYPE_ROW : TRIGGER_TYPE_STATEMENT,
								TRIGGER_FIRED_BEFORE(event) ? TRIGGER_TYPE_BEFORE : TRIGGER_TYPE_AFTER,
								operation);
}

/*
 * BEFORE triggers see a new row without stored generated columns, which are
 * computed later.
 */
static HeapTuple
without_generated(TupleDesc desc, HeapTuple tuple)
{
	Datum	   *values = palloc0_array(Datum, desc->natts);
	bool	   *nulls = palloc0_array(bool, desc->natts);
	bool	   *replace = palloc0_array(bool, desc->natts);

	for (int i = 0; i < desc->natts; i++)
		nulls[i] = replace[i] =
			TupleDescAttr(desc, i)->attgenerated == ATTRIBUTE_GENERATED_STORED;
	return heap_modify_tuple(tuple, desc, values, nulls, replace);
}

/*
 * Calls a trigger function.  Its return value is ignored, because the row is
 * decided.  Deferred constraint triggers of its statements fire before this
 * returns: an error at the end of the transaction could not be undone
 * separately.
 */
static void
call(PgrTriggers *triggers, int n, TriggerEvent event, HeapTuple old,
	 HeapTuple new, const bool *changed)
{
	EState	   *estate = triggers->estate;
	Relation	rel = triggers->info->ri_RelationDesc;
	FmgrInfo   *function = &triggers->info->ri_TrigFunctions[n];
	TriggerData data = {.type = T_TriggerData};
	TupleDesc	desc = RelationGetDescr(rel);
	Bitmapset  *columns = NULL;
	PgrUser		saved;

	if (TRIGGER_FIRED_BY_INSERT(event) && TRIGGER_FIRED_BEFORE(event) &&
		desc->constr != NULL && desc->constr->has_generated_stored)
		new = without_generated(desc, new);
	pgr_become_owner(rel, &saved);
	data.tg_event = event;
	data.tg_relation = rel;
	data.tg_trigger = &triggers->info->ri_TrigDesc->triggers[n];
	if (old != NULL)
		data.tg_trigslot = ExecStoreHeapTuple(old, triggers->old, false);
	if (new != NULL)
		ExecStoreHeapTuple(new, triggers->new, false);
	if (TRIGGER_FIRED_BY_INSERT(event))
	{
		data.tg_trigtuple = new;
		data.tg_trigslot = triggers->new;
	}
	else
		data.tg_trigtuple = old;
	if (TRIGGER_FIRED_BY_UPDATE(event))
	{
		data.tg_newtuple = new;
		data.tg_newslot = triggers->new;
		for (int i = 0; i < desc->natts; i++)
		{
			if (changed[i])
				columns = bms_add_member(columns, i + 1 - FirstLowInvalidHeapAttributeNumber);
		}
		data.tg_updatedcols = columns;
	}
	if (TriggerEnabled(estate, triggers->info, data.tg_trigger, event, columns,
					   old ? triggers->old : NULL, new ? triggers->new : NULL))
	{
		/* the function keeps what it looks up in this context */
		if (function->fn_oid == InvalidOid)
			fmgr_info_cxt(data.tg_trigger->tgfoid, function, estate->es_query_cxt);
		ExecCallTriggerFunc(&data, n, triggers->info->ri_TrigFunctions, NULL,
							GetPerTupleMemoryContext(estate));
		AfterTriggerSetState(makeNode(ConstraintsSetStmt));
	}
	pgr_become_self(&saved);
}

/* How often the time limit of the current trigger has passed. */
static volatile sig_atomic_t overdue = 0;

/*
 * Cancels the trigger.  If it still runs after another period, the process
 * ends.
 */
static void
time_is_over(void)
{
	overdue++;
	if (overdue > 1)
		ProcDiePending = true;
	QueryCancelPending = true;
	InterruptPending = true;
	/* the timeout's own handler has set the latch */
}

static TimeoutId
trigger_timeout(void)
{
	static TimeoutId timeout = MAX_TIMEOUTS;

	if (timeout == MAX_TIMEOUTS)
		timeout = RegisterTimeout(USER_TIMEOUT, time_is_over);
	return timeout;
}

/* "limit" is in milliseconds; 0 means no limit. */
static void
begin_time(int limit)
{
	overdue = 0;
	if (limit > 0)
		enable_timeout_every(trigger_timeout(),
							 TimestampTzPlusMilliseconds(GetCurrentTimestamp(), limit), limit);
}

static void
end_time(void)
{
	disable_timeout(trigger_timeout(), false);
	/* a cancel that came too late must not hit what follows */
	if (overdue > 0)
		QueryCancelPending = false;
	/*
	 * The trigger went on after it was cancelled.  The process must end now,
	 * while the trigger is recorded as the cause.
	 */
	if (overdue > 1)
		CHECK_FOR_INTERRUPTS();
}

/*
 * Fires one trigger.  If it fails, its effects are undone, and *failure has
 * the error, in the memory context that was current.
 */
static void
fire(PgrTriggers *triggers, int n, TriggerEvent event, HeapTuple old,
	 HeapTuple new, const bool *changed, int limit, ErrorData **failure)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(GetPerTupleMemoryContext(triggers->estate));
	pgr_enabled = true;
	begin_time(limit);
	PG_TRY();
	{
		call(triggers, n, event, old, new, changed);
		end_time();
		pgr_enabled = false;
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		pgr_enabled = false;
		MemoryContextSwitchTo(context);
		*failure = CopyErrorData();
		if (overdue > 0 && (*failure)->sqlerrcode == ERRCODE_QUERY_CANCELED)
			(*failure)->message = pstrdup("it took longer than \"replication_trigger_timeout\"");
		end_time();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	ExecClearTuple(triggers->old);
	ExecClearTuple(triggers->new);
	ResetPerTupleExprContext(triggers->estate);
}

int
pgr_shim_trigger_fire(PgrTriggers *triggers, int n, TriggerEvent event,
					  HeapTuple old, HeapTuple new, const bool *changed, int limit,
					  ErrorData **failure, ErrorData **edata)
{
	GUARD(fire(triggers, n, event, old, new, changed, limit, failure));
}

int
pgr_shim_copy_tuple(HeapTuple tuple, HeapTuple *out, ErrorData **edata)
{
	GUARD(*out = heap_copytuple(tuple));
}

/* ---------------- where a transaction runs ---------------- */

/*
 * Will this trigger surely fire again if a helper applies the transaction in
 * its session's place?  "outer" says so of the trigger in which it is called,
 * if any.  BEFORE triggers don't count, because the row may still remain
 * unchanged.  UPDATE OF triggers don't count either, because a helper goes by
 * the columns that really changed.  Never raises.
 */
bool
pgr_shim_is_redone(const TriggerData *data, bool outer)
{
	return fires_here(data->tg_trigger) &&
		data->tg_trigger->tgenabled == TRIGGER_FIRES_ALWAYS &&
		data->tg_trigger->tgnattr == 0 &&
		TRIGGER_FIRED_AFTER(data->tg_event) &&
		(TRIGGER_FIRED_FOR_ROW(data->tg_event) ||
		 TRIGGER_FIRED_BY_TRUNCATE(data->tg_event)) &&
		(outer || RelationIsPermanent(data->tg_relation));
}
