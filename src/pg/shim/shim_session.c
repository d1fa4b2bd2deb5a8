/*
 * Facts about a transaction that its changeset doesn't carry: messages in WAL,
 * its XID, its effects on the session, and its timeouts.
 */
#include "shim.h"

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlogutils.h"
#include "miscadmin.h"
#include "replication/message.h"
#include "storage/lock.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/resowner.h"
#include "utils/timeout.h"

int
pgr_shim_emit_message(const char *prefix, const char *content, Size size,
					  bool transactional, uint64 *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = LogLogicalMessage(prefix, content, size, transactional, false));
}

/* Does the transaction hold this advisory lock, and not only its session? */
static bool
is_of_transaction(const LOCKTAG *tag, LOCKMODE mode)
{
	LOCALLOCK  *lock;
	bool		found = false;

	/* Taking the lock once more, for the session, finds its LOCALLOCK. */
	(void) LockAcquireExtended(tag, mode, true, true, true, &lock, false);
	for (int i = 0; i < lock->numLockOwners; i++)
		found |= lock->lockOwners[i].owner != NULL;
	LockRelease(tag, mode, true);
	return found;
}

static bool
holds_advisory_lock(void)
{
	List	   *tags = NIL;
	ListCell   *cell;

	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
		dlist_iter	iter;

		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		dlist_foreach(iter, &MyProc->myProcLocks[i])
		{
			PROCLOCK   *held = dlist_container(PROCLOCK, procLink, iter.cur);

			if (held->tag.myLock->tag.locktag_type == LOCKTAG_ADVISORY)
			{
				LOCKTAG    *tag = palloc_object(LOCKTAG);

				*tag = held->tag.myLock->tag;
				tags = lappend(tags, tag);
			}
		}
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	foreach(cell, tags)
	{
		const LOCKTAG *tag = lfirst(cell);

		for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
			if (LockHeldByMe(tag, mode, false) && is_of_transaction(tag, mode))
				return true;
	}
	return false;
}

int
pgr_shim_keeps_session_state(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = GUCIsSetByXact() || holds_advisory_lock());
}

static void
pass_xids(int count)
{
	StartTransactionCommand();
	(void) GetCurrentTransactionId();
	for (int i = 0; i < count; i++)
		(void) GetNewTransactionId(true);
	/*
	 * An XID that was assigned before the crash can't have been committed
	 * without the group.
	 */
	AbortCurrentTransaction();
	/* The end of a transaction makes all earlier XIDs old. */
	StartTransactionCommand();
	(void) GetCurrentTransactionId();
	CommitTransactionCommand();
}

/* Skips this many XIDs, so that no transaction gets them. */
int
pgr_shim_pass_xids(int count, ErrorData **edata)
{
	PGR_GUARD(edata, pass_xids(count));
}

bool
pgr_shim_in_crash_recovery(void)
{
	return InRecovery;
}

/*
 * Drops a cancel request or a timeout.  It came too late, because the
 * transaction is committed.
 */
void
pgr_shim_forget_cancel(void)
{
	QueryCancelPending = false;
	(void) get_timeout_indicator(LOCK_TIMEOUT, true);
	(void) get_timeout_indicator(STATEMENT_TIMEOUT, true);
}

/*
 * Stops transaction_timeout, because the transaction will be committed,
 * however long that takes.
 */
void
pgr_shim_end_transaction_timeout(void)
{
	if (get_timeout_active(TRANSACTION_TIMEOUT))
		disable_timeout(TRANSACTION_TIMEOUT, false);
	TransactionTimeoutPending = false;
}

static void
begin_stand_in(void)
{
	/* A cancel must not find the session outside of a block. */
	HOLD_INTERRUPTS();
	RestartTransactionBlock();
	/* So it waits for no safe snapshot. */
	XactReadOnly = true;
	XactIsoLevel = XACT_READ_COMMITTED;
	RESUME_INTERRUPTS();
}

int
pgr_shim_begin_stand_in(ErrorData **edata)
{
	PGR_GUARD(edata, begin_stand_in());
}

bool
pgr_shim_changed_environment(void)
{
	return GUCIsChangedByXact() || XactHasInvalidations();
}
