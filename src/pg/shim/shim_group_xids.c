/*
 * This member's XIDs, as group IDs need them: in rows, in snapshots, and of the
 * current transaction.
 */
#include "shim.h"

#include "access/heapam.h"
#include "access/parallel.h"
#include "catalog/storage.h"
#include "executor/execExpr.h"
#include "replication/postgres_r_xids.h"
#include "storage/bufmgr.h"
#include "storage/lwlock.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Rust.  Returns the XID itself if it has no group ID. */
extern TransactionId pgr_group_xmin(TransactionId xid, bool is_own);

bool		pgr_freezes_xmins = false;

/* The rows of a page that get a group ID. */
static struct
{
	HeapTupleHeader tuple;
	TransactionId xmin;
}			freezing[MaxHeapTuplesPerPage];
static int	nfreezing;

/* Set while rows are inserted frozen with the xmin that they have on another member. */
static TransactionId given_xmin = InvalidTransactionId;

static bool
has_shown_xmin(HeapTupleHeader tuple)
{
	return !TransactionIdIsNormal(HeapTupleHeaderGetRawXmin(tuple)) || HeapTupleHeaderXminFrozen(tuple);
}

TransactionId
pgr_do_shown_xmin(HeapTupleHeader tuple)
{
	TransactionId xid = HeapTupleHeaderGetRawXmin(tuple);

	return has_shown_xmin(tuple) ? xid : pgr_group_xmin(xid, TransactionIdIsCurrentTransactionId(xid));
}

/* A row shows the locks and deletions that this member has seen, but by their group IDs. */
TransactionId
pgr_do_shown_xmax(HeapTupleHeader tuple)
{
	TransactionId xid = HeapTupleHeaderGetRawXmax(tuple);

	if (!TransactionIdIsNormal(xid) || (tuple->t_infomask & HEAP_XMAX_IS_MULTI))
		return xid;
	return pgr_group_xmin(xid, TransactionIdIsCurrentTransactionId(xid));
}

/*
 * Does the next step compare the result of this one with 0?  Upserts tell new
 * rows from old ones that way, and need no round trip for their group ID.
 */
static bool
is_compared_with_zero(ExprState *state, ExprEvalStep *op)
{
	ExprEvalStep *next = op + 1;
	FunctionCallInfo call;
	Oid			function;

	if (ExecEvalStepOp(state, next) != EEOP_FUNCEXPR_STRICT_2)
		return false;
	call = next->d.func.fcinfo_data;
	function = call->flinfo->fn_oid;
	return (function == F_XIDEQ || function == F_XIDNEQ || function == F_XIDEQINT4 || function == F_XIDNEQINT4) &&
		op->resvalue == &call->args[0].value &&
		DatumGetTransactionId(call->args[1].value) == InvalidTransactionId;
}

Datum
pgr_shown_sysvar(ExprState *state, ExprEvalStep *op, TupleTableSlot *slot, Datum stored)
{
	HeapTupleTableSlot *heap = (HeapTupleTableSlot *) slot;
	bool		is_in_heap = TTS_IS_BUFFERTUPLE(slot) || TTS_IS_HEAPTUPLE(slot);

	if (is_in_heap && op->d.var.attnum == MinTransactionIdAttributeNumber)
		return TransactionIdGetDatum(pgr_do_shown_xmin(heap->tuple->t_data));
	if (is_in_heap && op->d.var.attnum == MaxTransactionIdAttributeNumber && !is_compared_with_zero(state, op))
		return TransactionIdGetDatum(pgr_do_shown_xmax(heap->tuple->t_data));
	return stored;
}

/* What sessions with group IDs see of a committed row. */
int
pgr_shim_shown_xmin(HeapTuple tuple, TransactionId *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = pgr_do_shown_xmin(tuple->t_data));
}

TransactionId
pgr_frozen_xmin(Relation rel, TransactionId xid)
{
	if (TransactionIdIsValid(given_xmin))
		return given_xmin;
	return RelationIsPermanent(rel) && pgr_has_group_xids() ? (TransactionId) pgr_current_xid() : xid;
}

static void
insert_frozen(Relation rel, TupleTableSlot **slots, int n, CommandId cid, TransactionId xmin)
{
	given_xmin = xmin;
	PG_TRY();
	{
		heap_multi_insert(rel, slots, n, cid, HEAP_INSERT_FROZEN, NULL);
	}
	PG_FINALLY();
	{
		given_xmin = InvalidTransactionId;
	}
	PG_END_TRY();
}

/* No rollback removes these rows, unless it removes their file. */
int
pgr_shim_insert_frozen(Relation rel, TupleTableSlot **slots, int n, CommandId cid, TransactionId xmin,
					   ErrorData **edata)
{
	PGR_GUARD(edata, insert_frozen(rel, slots, n, cid, xmin));
}

static bool
has_new_file(Relation rel)
{
	RelFileLocator *files;
	int			count = smgrGetPendingDeletes(false, &files);
	bool		found = false;

	for (int i = 0; i < count; i++)
		found |= RelFileLocatorEquals(files[i], rel->rd_locator);
	if (files != NULL)
		pfree(files);
	return found;
}

/* Would a rollback of the current transaction remove the file of this relation? */
int
pgr_shim_has_new_file(Relation rel, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = has_new_file(rel));
}

static FullTransactionId
switch_xid(void)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;

	if (IsSubTransaction())
		ReleaseCurrentSubTransaction();
	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return GetCurrentFullTransactionId();
}

/*
 * What is written from now on gets another XID, in a subtransaction that serves
 * nothing else.  Locks, pins and memory go on to belong to the top transaction.
 */
int
pgr_shim_switch_xid(uint64 *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = U64FromFullTransactionId(switch_xid()));
}

static void
end_xids(void)
{
	MemoryContext context = CurrentMemoryContext;

	if (IsSubTransaction())
		ReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(context);
}

/* Returns to the top transaction, which can then commit. */
int
pgr_shim_end_xids(ErrorData **edata)
{
	PGR_GUARD(edata, end_xids());
}

/* What a row has in its field xmin after a plan. */
static TransactionId
frozen_xmin(HeapTupleHeader tuple, const HeapTupleFreeze *plan)
{
	TransactionId xid = HeapTupleHeaderGetRawXmin(tuple);

	if ((plan->t_infomask & HEAP_XMIN_FROZEN) != HEAP_XMIN_FROZEN ||
		HeapTupleHeaderXminFrozen(tuple) || !TransactionIdIsNormal(xid))
		return xid;
	return pgr_group_xmin(xid, false);
}

void
pgr_prepare_frozen_xmins(Buffer buffer, const HeapTupleFreeze *plans, int count)
{
	Page		page = BufferGetPage(buffer);

	nfreezing = 0;
	if (!pgr_shim_has_xact_log())
		count = 0;
	for (int i = 0; i < count; i++)
	{
		HeapTupleHeader tuple = (HeapTupleHeader) PageGetItem(page, PageGetItemId(page, plans[i].offset));

		freezing[nfreezing].tuple = tuple;
		freezing[nfreezing].xmin = frozen_xmin(tuple, &plans[i]);
		nfreezing += freezing[nfreezing].xmin != HeapTupleHeaderGetRawXmin(tuple);
	}
	pgr_freezes_xmins = nfreezing > 0;
}

/* Comes before pruning moves the rows. */
void
pgr_store_frozen_xmins(void)
{
	for (int i = 0; i < nfreezing; i++)
		HeapTupleHeaderSetXmin(freezing[i].tuple, freezing[i].xmin);
	nfreezing = 0;
}

void
pgr_freeze_xmin(HeapTupleHeader tuple, const HeapTupleFreeze *plan)
{
	if (pgr_shim_has_xact_log())
		HeapTupleHeaderSetXmin(tuple, frozen_xmin(tuple, plan));
}

/* The last full XID that was assigned with this low half, or that comes next.  0 if there is none. */
uint64
pgr_shim_full_xid(TransactionId xid)
{
	uint64		next = U64FromFullTransactionId(ReadNextFullTransactionId());
	uint32		age = (uint32) next - xid;

	return age <= next ? next - age : 0;
}

/* Can a row, a table or a session of this member have the XID? */
bool
pgr_shim_is_live_xid(TransactionId xid)
{
	bool		is_live;

	LWLockAcquire(XidGenLock, LW_SHARED);
	is_live = (uint32) (xid - TransamVariables->oldestXid) <=
		(uint32) (XidFromFullTransactionId(TransamVariables->nextXid) - TransamVariables->oldestXid);
	LWLockRelease(XidGenLock);
	return is_live;
}

/* The XIDs of the current transaction's released subtransactions, in ascending order. */
int
pgr_shim_subxids(TransactionId **xids)
{
	return xactGetCommittedChildren(xids);
}

/* The slot of the process whose transaction this one works in. */
int
pgr_shim_leader_slot(void)
{
	return IsParallelWorker() ? ParallelLeaderProcNumber : MyProcNumber;
}

/* The XID must be that of a top transaction. */
bool
pgr_shim_had_ended(TransactionId xid, Snapshot snapshot)
{
	return !XidInMVCCSnapshot(xid, snapshot);
}

static bool
did_commit(TransactionId xid)
{
	bool		result;

	LWLockAcquire(XactTruncationLock, LW_SHARED);
	result = TransactionIdPrecedes(xid, TransamVariables->oldestClogXid) || TransactionIdDidCommit(xid);
	LWLockRelease(XactTruncationLock);
	return result;
}

/* An XID that is older than pg_xact counts as committed. */
int
pgr_shim_did_commit(TransactionId xid, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = did_commit(xid));
}
