/*
 * Transactions that all members prepare, and their locks.
 */
#include "shim.h"
#include "shim_two_phase.h"

#include "access/twophase.h"
#include "access/xact.h"
#include "commands/async.h"
#include "miscadmin.h"
#include "replication/postgres_r.h"
#include "storage/proc.h"
#include "utils/relmapper.h"
#include "utils/snapmgr.h"

/* The XID is 0 if no prepared transaction has this name. */
PgrPrepared
pgr_shim_find_prepared(const char *name)
{
	PgrPrepared found = {0};

	found.xid = TwoPhaseFindGid(name, &found.owner, &found.database);
	return found;
}

int
pgr_shim_max_prepared(void)
{
	return max_prepared_xacts;
}

bool
pgr_shim_has_prepared(void)
{
	return TwoPhaseHasPrepared();
}

/* Raises the errors that PrepareTransaction() has after it has reserved the name. */
int
pgr_shim_check_prepare(ErrorData **edata)
{
	PGR_GUARD(edata,
			  AtPrepare_Notify();
			  CheckForSessionAndXactLocks();
			  AtPrepare_RelationMap());
}

/*
 * A transaction that all members prepare holds an advisory lock of its own kind
 * on its XID.  That survives a crash and a base backup.
 */
static LOCKTAG
mark_of(TransactionId xid)
{
	LOCKTAG		tag;

	SET_LOCKTAG_ADVISORY(tag, InvalidOid, 0, xid, PGR_MARK_XID);
	return tag;
}

/* Has this prepared transaction that lock?  Must be called in a transaction. */
bool
pgr_is_prepared_by_group(TransactionId xid)
{
	LOCKTAG		tag = mark_of(xid);

	if (LockAcquire(&tag, ShareLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
		return true;
	LockRelease(&tag, ShareLock, false);
	return false;
}

int
pgr_shim_is_prepared_by_group(TransactionId xid, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = pgr_is_prepared_by_group(xid));
}

static int
reserve(const char *name, TimestampTz at, Oid owner, void **out, ErrorData **edata)
{
	TransactionId xid = GetTopTransactionId();
	LOCKTAG		mark = mark_of(xid);

	PGR_GUARD(edata,
			  LockAcquire(&mark, ExclusiveLock, false, false);
			  *out = MarkAsPreparing(xid, name, at, owner, MyDatabaseId));
}

/* Reserves the name for the current transaction.  After an error it may go on. */
int
pgr_shim_reserve_prepared(const char *name, int64 at, Oid owner, void **out, ErrorData **edata)
{
	uint32		held = InterruptHoldoffCount;
	int			failed = reserve(name, at, owner, out, edata);

	if (failed)
	{
		LWLockReleaseAll();
		InterruptHoldoffCount = held;
	}
	return failed;
}

static void
prepare(const char *name)
{
	/* A trigger may have used temporary tables, whose rows matter to nobody. */
	MyXactFlags &= ~XACT_FLAGS_ACCESSEDTEMPNAMESPACE;
	PopActiveSnapshot();
	/* PREPARE, unlike COMMIT, does not clear such flags of the process. */
	pgr_shim_hide_snapshots(false);
	BeginTransactionBlock();
	CommitTransactionCommand();
	if (!PrepareTransactionBlock(name))
		elog(ERROR, "could not prepare transaction \"%s\"", name);
	CommitTransactionCommand();
}

/* Prepares a helper's transaction. */
int
pgr_shim_prepare(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, prepare(name));
}

int
pgr_shim_finish_prepared(const char *name, bool commits, ErrorData **edata)
{
	PGR_GUARD(edata, FinishPreparedTransaction(name, commits));
}

static void
release_object_locks(void)
{
	List	   *tags = NIL;

	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
		dlist_iter	iter;

		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		dlist_foreach(iter, &MyProc->myProcLocks[i])
		{
			LOCKTAG    *tag = &dlist_container(PROCLOCK, procLink, iter.cur)->tag.myLock->tag;

			if (tag->locktag_type == LOCKTAG_OBJECT)
				tags = lappend(tags, memcpy(palloc_object(LOCKTAG), tag, sizeof(LOCKTAG)));
		}
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	foreach_ptr(LOCKTAG, tag, tags)
		for (LOCKMODE mode = AccessShareLock; mode <= AccessExclusiveLock; mode++)
			while (LockHeldByMe(tag, mode, false) && LockRelease(tag, mode, false))
				continue;
	list_free_deep(tags);
}

/* Releases the transaction's locks on objects other than relations. */
int
pgr_shim_release_object_locks(ErrorData **edata)
{
	PGR_GUARD(edata, release_object_locks());
}

/* Takes a lock for the transaction.  *taken is false if it would have to wait, and must not. */
int
pgr_shim_take_lock(const LOCKTAG *tag, LOCKMODE mode, bool waits, bool *taken, ErrorData **edata)
{
	PGR_GUARD(edata, *taken = LockAcquire(tag, mode, false, !waits) != LOCKACQUIRE_NOT_AVAIL);
}

int
pgr_shim_release_tag(const LOCKTAG *tag, LOCKMODE mode, ErrorData **edata)
{
	PGR_GUARD(edata, LockRelease(tag, mode, false));
}

Oid
pgr_shim_user(void)
{
	return GetUserId();
}
