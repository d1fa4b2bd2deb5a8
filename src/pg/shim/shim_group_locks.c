/*
 * What locks across members need of the lock manager, of sessions, and of
 * rows that are about to be locked.
 */
#include "shim.h"

#include "access/heapam.h"
#include "access/subtrans.h"
#include "access/twophase.h"
#include "catalog/catalog.h"
#include "catalog/pg_authid.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/pg_bitutils.h"
#include "replication/postgres_r.h"
#include "replication/postgres_r_pids.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/procsignal.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

void
pgr_shim_lock_table_lock(void)
{
	LWLockAcquire(ReplicationLockTableLock, LW_EXCLUSIVE);
}

void
pgr_shim_lock_table_unlock(void)
{
	LWLockRelease(ReplicationLockTableLock);
}

static HeapTuple
live_row(Relation rel, const ItemPointerData *tid, CommandId cid, bool key_share)
{
	Buffer		buffer = ReadBuffer(rel, ItemPointerGetBlockNumber(tid));
	Page		page = BufferGetPage(buffer);
	HeapTuple	copy = NULL;
	ItemId		item;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	item = PageGetItemId(page, ItemPointerGetOffsetNumber(tid));
	if (ItemIdIsNormal(item))
	{
		HeapTupleData tuple = {
			.t_len = ItemIdGetLength(item),
			.t_self = *tid,
			.t_tableOid = RelationGetRelid(rel),
			.t_data = (HeapTupleHeader) PageGetItem(page, item),
		};
		TM_Result	state = HeapTupleSatisfiesUpdate(&tuple, cid, buffer);

		/* FOR KEY SHARE also locks a version whose successor has its keys */
		if (state == TM_Ok || state == TM_BeingModified ||
			(state == TM_Updated && key_share &&
			 (tuple.t_data->t_infomask2 & HEAP_KEYS_UPDATED) == 0))
			copy = heap_copytuple(&tuple);
	}
	UnlockReleaseBuffer(buffer);
	return copy;
}

/* A copy of a row; NULL if the heap would refuse to lock this version. */
int
pgr_shim_live_row(Relation rel, const ItemPointerData *tid, CommandId cid, bool key_share,
				  HeapTuple *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = live_row(rel, tid, cid, key_share));
}

static bool
row_writer(HeapTupleHeader row, bool passes_update, LOCKTAG *tag)
{
	TransactionId writer;

	if ((row->t_infomask & HEAP_XMAX_INVALID) || HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask) ||
		(passes_update && (row->t_infomask2 & HEAP_KEYS_UPDATED) == 0))
		return false;
	writer = HeapTupleHeaderGetUpdateXid(row);
	if (!TransactionIdIsInProgress(writer))
		return false;
	SET_LOCKTAG_TRANSACTION(*tag, SubTransGetTopmostTransaction(writer));
	return true;
}

/* The lock of the open transaction that has updated or deleted a row. */
int
pgr_shim_row_writer(HeapTuple tuple, bool passes_update, LOCKTAG *tag, bool *found,
					ErrorData **edata)
{
	PGR_GUARD(edata, *found = row_writer(tuple->t_data, passes_update, tag));
}

/* A B-tree can't be asked about an entry with a null, unless nulls are equal there. */
bool
pgr_do_rechecks_entry(Relation index, const bool *isnull)
{
	Form_pg_index form = index->rd_index;

	for (int i = 0; i < form->indnkeyatts && !form->indnullsnotdistinct; i++)
		if (isnull[i])
			return false;
	return !form->indimmediate;
}

/*
 * Does a chosen process hold or await this lock, while no other holds it against
 * this mode?  The caller holds the lock's partition.
 */
bool
pgr_shim_meets_only(LOCK *lock, LOCKMODE mode, bool (*is_chosen) (int process))
{
	LOCKMASK	conflicts = GetLocksMethodTable(lock)->conflictTab[mode];
	bool		found = false;
	dlist_iter	iter;

	dlist_foreach(iter, &lock->procLocks)
	{
		PROCLOCK   *other = dlist_container(PROCLOCK, lockLink, iter.cur);

		if (is_chosen(GetNumberFromPGProc(other->tag.myProc)))
			found = true;
		else if (other->holdMask & conflicts)
			return false;
	}
	return found;
}

int
pgr_shim_await_lockers(const LOCKTAG *tag, LOCKMODE mode, ErrorData **edata)
{
	PGR_GUARD(edata, WaitForLockers(*tag, mode, false));
}

static void
keep_lock(Oid catalog, Oid object, LOCKMODE mode)
{
	Oid			database = IsSharedRelation(catalog) ? InvalidOid : MyDatabaseId;
	LOCKTAG		tag;

	if (catalog == RelationRelationId)
		SET_LOCKTAG_RELATION(tag, database, object);
	else
		SET_LOCKTAG_OBJECT(tag, database, catalog, object, 0);
	if (LockHeldByMe(&tag, mode, false))
		LockAcquire(&tag, mode, false, false);
}

/* Takes a lock that the process has once more, so that it outlasts its release. */
int
pgr_shim_keep_lock(Oid catalog, Oid object, LOCKMODE mode, ErrorData **edata)
{
	PGR_GUARD(edata, keep_lock(catalog, object, mode));
}

static ItemPointerData
class_row(Oid relation)
{
	HeapTuple	row = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	ItemPointerData tid;

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for relation %u", relation);
	tid = row->t_self;
	ReleaseSysCache(row);
	return tid;
}

/* Where pg_class has the row of a relation. */
int
pgr_shim_class_row(Oid relation, ItemPointerData *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = class_row(relation));
}

/* Has the current transaction made this version of a row? */
bool
pgr_shim_is_own_row(HeapTuple tuple)
{
	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple->t_data));
}

/* Is this a process whose locks the group is told of? */
bool
pgr_shim_is_session(void)
{
	return MyBackendType == B_BACKEND || am_db_walsender ||
		(MyBackendType == B_BG_WORKER && !pgr_owns_worker(MyBgworkerEntry) &&
		 (MyBgworkerEntry->bgw_flags & BGWORKER_CLASS_PARALLEL) == 0);
}

/* Does it run a client's SQL?  A WAL sender with a database does, between its own commands. */
bool
pgr_shim_runs_sql(void)
{
	return MyBackendType == B_BACKEND || (am_db_walsender && MyReplicationSlot == NULL);
}

/* The role with which the client has logged in; NULL without a client. */
const char *
pgr_shim_login_name(void)
{
	return MyProcPort != NULL ? MyProcPort->user_name : NULL;
}

Oid
pgr_shim_role_of(int process)
{
	return GetPGProcByNumber(process)->roleId;
}

/* The process for which a parallel worker works; any other process itself. */
int
pgr_shim_leader_of(int process)
{
	PGPROC	   *leader = GetPGProcByNumber(process)->lockGroupLeader;

	return leader != NULL ? GetNumberFromPGProc(leader) : process;
}

/* Since when this process waits in the lock manager. */
uint64
pgr_shim_wait_start(void)
{
	return pg_atomic_read_u64(&MyProc->waitStart);
}

/* The local id of the transaction of a process; it may have ended. */
uint32
pgr_shim_transaction_of(int process)
{
	return GetPGProcByNumber(process)->vxid.lxid;
}

/* So many of the nearest rivals in a queue are named in any case. */
#define NEAREST_RIVALS 8

/*
 * The processes that pg_blocking_pids() names, without most of a long queue.
 * That function takes quadratic time for each waiter.  Of those ahead who want
 * the same mode, the nearest waits for all that the others wait for, so no
 * cycle is lost.  The caller has the lock of the partition.
 */
static void
add_blockers(PGPROC *proc, int32 *pids, int *n)
{
	LOCK	   *lock = proc->waitLock;
	LOCKMASK	conflicts = GetLocksMethodTable(lock)->conflictTab[proc->waitLockMode];
	LOCKMASK	unnamed = conflicts & lock->waitMask;
	PGPROC	   *leader = proc->lockGroupLeader ? proc->lockGroupLeader : proc;
	dlist_node *place = &proc->links;
	dlist_iter	iter;
	int			rivals = 0;

	dlist_foreach(iter, &lock->procLocks)
	{
		PROCLOCK   *held = dlist_container(PROCLOCK, lockLink, iter.cur);

		if ((held->holdMask & conflicts) != 0 && held->groupLeader != leader)
			pids[(*n)++] = held->groupLeader->pid;
	}
	while ((unnamed != 0 || rivals < NEAREST_RIVALS) && dclist_has_prev(&lock->waitProcs, place))
	{
		PGPROC	   *ahead;
		LOCKMASK	mode;

		place = dclist_prev_node(&lock->waitProcs, place);
		ahead = dlist_container(PGPROC, links, place);
		mode = LOCKBIT_ON(ahead->waitLockMode);
		if (ahead->lockGroupLeader != NULL)
			ahead = ahead->lockGroupLeader;
		if (ahead != leader && (mode & (rivals < NEAREST_RIVALS ? conflicts : unnamed)) != 0)
		{
			pids[(*n)++] = ahead->pid;
			unnamed &= ~mode;
			rivals++;
		}
	}
}

static void
blocking_pids(int process, uint64 *since, int32 **pids, int *n)
{
	static int32 *found;
	PGPROC	   *proc = GetPGProcByNumber(process);

	*since = pg_atomic_read_u64(&proc->waitStart);
	if (*since == 0)
		return;
	if (found == NULL)
	{
		Size		most = ProcGlobal->allProcCount + max_prepared_xacts + NEAREST_RIVALS + MAX_LOCKMODES;

		found = MemoryContextAlloc(TopMemoryContext, most * sizeof(int32));
	}
	*pids = found;
	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
	if (proc->waitLock != NULL && pg_atomic_read_u64(&proc->waitStart) == *since)
		add_blockers(proc, found, n);
	for (int i = NUM_LOCK_PARTITIONS; --i >= 0;)
		LWLockRelease(LockHashPartitionLockByIndex(i));
}

/* Since when a process waits in the lock manager, and for whom.  *n stays if it does not. */
int
pgr_shim_blocking_pids(int process, uint64 *since, int32 **pids, int *n, ErrorData **edata)
{
	PGR_GUARD(edata, blocking_pids(process, since, pids, n));
}

static void
held_locks(PgrHeldLock **list, int *n)
{
	LockData   *data = GetLockStatusData();

	*list = palloc_array(PgrHeldLock, data->nelements + 1);
	for (int i = 0; i < data->nelements; i++)
	{
		const LockInstanceData *held = &data->locks[i];
		const LOCKTAG *tag = &held->locktag;

		/* A prepared transaction has no PID. */
		if (tag->locktag_type == LOCKTAG_RELATION && tag->locktag_field2 >= FirstNormalObjectId &&
			held->pid != 0)
			(*list)[(*n)++] = (PgrHeldLock) {held->vxid.procNumber,
			{tag->locktag_field1, tag->locktag_field2, held->holdMask}};
	}
}

/* The locks of all processes on relations that users have made.  *n must be 0. */
int
pgr_shim_held_locks(PgrHeldLock **list, int *n, ErrorData **edata)
{
	PGR_GUARD(edata, held_locks(list, n));
}

/*
 * Takes a lock until the end of the transaction that stands for the right to
 * commit changes of a relation.  No object of PostgreSQL has its class.
 */
int
pgr_shim_lock_commits(Oid relation, int mode, ErrorData **edata)
{
	PGR_GUARD(edata, LockSharedObject(InvalidOid, relation, 0, mode));
}

int
pgr_shim_unlock_commits(Oid relation, int mode, ErrorData **edata)
{
	PGR_GUARD(edata, UnlockSharedObject(InvalidOid, relation, 0, mode));
}

static int
may_signal(Oid role)
{
	if (!OidIsValid(role) || superuser_arg(role))
		return superuser() ? 0 : 1;
	return has_privs_of_role(GetUserId(), role) ||
		has_privs_of_role(GetUserId(), ROLE_PG_SIGNAL_BACKEND) ? 0 : 2;
}

/*
 * The rules of pg_signal_backend() for a session of this role: 0 if the user
 * may signal it, 1 if that takes a superuser, 2 if other privileges.
 */
int
pgr_shim_may_signal(Oid role, int *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = may_signal(role));
}

/* Cancels the query of a process, or ends it, with what it has started. */
void
pgr_shim_signal(int pid, bool terminates)
{
	(void) kill(-pid, terminates ? SIGTERM : SIGINT);
}

/* Serves a client's cancel request. */
int
pgr_shim_cancel_request(int pid, const uint8 *key, int length, ErrorData **edata)
{
	PGR_GUARD(edata, SendCancelRequest(pid, key, length));
}

/* Has a process of this server this PID?  It takes no lock, so any process may ask. */
bool
pgr_shim_has_process(int pid)
{
	for (uint32 i = 0; pid != 0 && i < ProcGlobal->allProcCount; i++)
		if (GetPGProcByNumber(i)->pid == pid)
			return true;
	return false;
}

/* Ends the session, as a failure of the server would. */
void
pgr_shim_end_session(const char *message, const char *detail)
{
	ereport(FATAL,
			errcode(ERRCODE_CRASH_SHUTDOWN),
			errmsg_internal("%s", message),
			errdetail_internal("%s", detail));
}

static void
add_lock(LockData *data, const LockInstanceData *lock)
{
	data->locks = repalloc_array(data->locks, LockInstanceData,
								 pg_nextpower2_32(data->nelements + 1));
	data->locks[data->nelements++] = *lock;
}

/* Appends a row for pg_locks. */
int
pgr_shim_add_lock(LockData *data, const LOCKTAG *tag, LOCKMODE mode, bool granted, int pid,
				  ErrorData **edata)
{
	LockInstanceData lock = {
		.locktag = *tag,
		.holdMask = granted ? LOCKBIT_ON(mode) : 0,
		.waitLockMode = granted ? NoLock : mode,
		.vxid = {INVALID_PROC_NUMBER, InvalidLocalTransactionId},
		.pid = pid,
		.leaderPid = pid,
	};

	PGR_GUARD(edata, add_lock(data, &lock));
}

/* Appends a PID to a palloc'd array. */
int
pgr_shim_add_pid(Datum **pids, int *n, int pid, ErrorData **edata)
{
	PGR_GUARD(edata,
			  *pids = repalloc_array(*pids, Datum, pg_nextpower2_32(*n + 1));
			  (*pids)[(*n)++] = Int32GetDatum(pid));
}

void
pgr_shim_count_deadlock(void)
{
	pgstat_report_deadlock();
}
