/*
 * Relation locks: those of the current transaction and their release, locks
 * without waiting, and who waits for them.
 */
#include "shim.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/lwlock.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/resowner.h"

/*
 * Copies this process's relation locks from the lock table, as far as there is
 * room.  Returns how many there are.  Other processes may add some, because
 * they move fast-path locks to the table.
 */
static int
locks_in_table(PgrRelationLock *out, int room)
{
	int			n = 0;

	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
		dlist_iter	iter;

		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		dlist_foreach(iter, &MyProc->myProcLocks[i])
		{
			PROCLOCK   *held = dlist_container(PROCLOCK, procLink, iter.cur);
			LOCKTAG    *tag = &held->tag.myLock->tag;

			if (tag->locktag_type != LOCKTAG_RELATION)
				continue;
			if (n < room)
			{
				out[n].database = tag->locktag_field1;
				out[n].relation = tag->locktag_field2;
			}
			n++;
		}
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	return n;
}

static void
relation_locks(PgrRelationLock **out, int *n)
{
	/* A lock can move from the fast path to the table, but not back. */
	int			fast = FastPathLockSlotsPerBackend();
	int			room = locks_in_table(NULL, 0) + 2 * fast;
	PgrRelationLock *locks = palloc(room * sizeof(PgrRelationLock));
	int			found = 0;

	/*
	 * Only this process writes these OIDs.  The loop below finds out which of
	 * them are still locked.
	 */
	for (int i = 0; i < fast; i++)
	{
		if (!OidIsValid(MyProc->fpRelId[i]))
			continue;
		locks[found].database = MyDatabaseId;
		locks[found++].relation = MyProc->fpRelId[i];
	}
	found += locks_in_table(locks + found, room - found);
	Assert(found <= room);
	for (int i = 0; i < found; i++)
	{
		LOCKTAG		tag;

		SET_LOCKTAG_RELATION(tag, locks[i].database, locks[i].relation);
		locks[i].modes = 0;
		for (LOCKMODE mode = 1; mode <= MaxLockMode; mode++)
			if (LockHeldByMe(&tag, mode, false))
				locks[i].modes |= LOCKBIT_ON(mode);
	}
	*out = locks;
	*n = found;
}

/* A relation may appear twice, or without any mode. */
int
pgr_shim_relation_locks(PgrRelationLock **out, int *n, ErrorData **edata)
{
	PGR_GUARD(edata, relation_locks(out, n));
}

/*
 * A resource owner that has taken the lock in the transaction.  NULL if only
 * the session has taken it.
 */
static ResourceOwner
holder(const LOCALLOCK *lock)
{
	for (int i = 0; i < lock->numLockOwners; i++)
		if (lock->lockOwners[i].owner != NULL)
			return lock->lockOwners[i].owner;
	return NULL;
}

static void
release_relation(Oid database, Oid relation, LOCKMODE mode)
{
	ResourceOwner saved = CurrentResourceOwner;
	LOCALLOCK  *lock;
	LOCKTAG		tag;
	bool		more = true;

	SET_LOCKTAG_RELATION(tag, database, relation);
	if (!LockHeldByMe(&tag, mode, false))
		return;
	/* Taking the lock once more finds its LOCALLOCK. */
	CurrentResourceOwner = TopTransactionResourceOwner;
	(void) LockAcquireExtended(&tag, mode, false, true, true, &lock, false);
	/*
	 * Cursors that were open keep their locks until the end of the
	 * transaction.
	 */
	while (more && (CurrentResourceOwner = holder(lock)) != NULL)
	{
		/* The last release frees the LOCALLOCK. */
		more = lock->nLocks > 1;
		LockRelease(&tag, mode, false);
	}
	CurrentResourceOwner = saved;
}

/*
 * Releases a lock of the transaction, however often and by whichever resource
 * owner it was taken.
 */
int
pgr_shim_release_relation(Oid database, Oid relation, LOCKMODE mode, ErrorData **edata)
{
	PGR_GUARD(edata, release_relation(database, relation, mode));
}

static void
lock_if_free(Oid relation, LOCKMODE mode, bool *held, bool *got)
{
	LOCKTAG		tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relation);
	*held = LockHeldByMe(&tag, mode, false);
	*got = !*held && ConditionalLockRelationOid(relation, mode);
}

/*
 * Locks a relation of this database, unless another transaction is in the way.
 * *held says that the transaction held this lock before.  Never waits.
 */
int
pgr_shim_lock_if_free(Oid relation, LOCKMODE mode, bool *held, bool *got,
					  ErrorData **edata)
{
	PGR_GUARD(edata, lock_if_free(relation, mode, held, got));
}

void
pgr_shim_relation_tag(Oid database, Oid relation, LOCKTAG *out)
{
	SET_LOCKTAG_RELATION(*out, database, relation);
}

static bool
is_lock_free(Oid relation, LOCKMODE mode)
{
	LOCKTAG		tag;
	int			count;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relation);
	pfree(GetLockConflicts(&tag, mode, &count));
	return count == 0;
}

/*
 * Does no other transaction hold a lock on the relation that conflicts with
 * this mode?
 */
int
pgr_shim_is_lock_free(Oid relation, LOCKMODE mode, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_lock_free(relation, mode));
}

/* Does one of the held modes conflict with one of the awaited modes? */
static bool
is_in_the_way(LOCKMASK held, LOCKMASK awaited)
{
	for (LOCKMODE have = 1; have <= MaxLockMode; have++)
		for (LOCKMODE want = 1; want <= MaxLockMode; want++)
			if ((held & LOCKBIT_ON(have)) && (awaited & LOCKBIT_ON(want)) &&
				DoLockModesConflict(have, want))
				return true;
	return false;
}

/* With "exclusive", only relation locks in ACCESS EXCLUSIVE mode count. */
static bool
is_awaited(bool exclusive)
{
	bool		awaited = false;

	for (int i = 0; i < NUM_LOCK_PARTITIONS && !awaited; i++)
	{
		dlist_iter	iter;

		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		dlist_foreach(iter, &MyProc->myProcLocks[i])
		{
			PROCLOCK   *held = dlist_container(PROCLOCK, procLink, iter.cur);
			LOCK	   *lock = held->tag.myLock;

			if (exclusive)
				awaited |= lock->tag.locktag_type == LOCKTAG_RELATION &&
					(held->holdMask & LOCKBIT_ON(AccessExclusiveLock)) != 0 &&
					lock->waitMask != 0;
			else
				awaited |= is_in_the_way(held->holdMask, lock->waitMask);
		}
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	return awaited;
}

/*
 * Does anybody wait for a relation that the transaction has locked in ACCESS
 * EXCLUSIVE mode?
 */
int
pgr_shim_is_exclusive_awaited(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_awaited(true));
}

/* Does anybody wait for a lock that the transaction holds? */
int
pgr_shim_is_any_awaited(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_awaited(false));
}

