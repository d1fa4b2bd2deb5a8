/*
 * Commits the transaction of another backend of the same database, which
 * sleeps meanwhile.  These are the steps of RecordTransactionCommit() and
 * ProcArrayEndTransaction() for a commit record that has nothing but its GID.
 *
 * Portions Copyright (c) 1996-2026, PostgreSQL Global Development Group
 * Portions Copyright (c) 1994, Regents of the University of California
 */
#include "shim.h"

#include "access/commit_ts.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/storage.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/origin.h"
#include "replication/postgres_r.h"
#include "storage/proc.h"
#include "storage/sinval.h"
#include "utils/timestamp.h"

static bool
is_plain(void)
{
	TransactionId *children;
	RelFileLocator *files;
	xl_xact_stats_item *statistics;
	SharedInvalidationMessage *messages;
	bool		init_file;

	return !forceSyncCommit &&
		(MyXactFlags & XACT_FLAGS_ACQUIREDACCESSEXCLUSIVELOCK) == 0 &&
		replorigin_session_origin == InvalidRepOriginId &&
		xactGetCommittedChildren(&children) == 0 &&
		smgrGetPendingDeletes(true, &files) == 0 &&
		pgstat_get_transactional_drops(true, &statistics) == 0 &&
		xactGetCommittedInvalidationMessages(&messages, &init_file) == 0 &&
		!init_file;
}

/* Would the commit record of the current transaction have nothing but its GID? */
int
pgr_shim_proxy_is_plain(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_plain());
}

/*
 * Writes the commit record with pgr_commit_gid, and returns its end.  The
 * caller is past its own commit record and has left the procarray.  So the
 * checkpoint is delayed in the name of the other backend, until
 * ProcArrayEndTransactionsOf().  An error is a PANIC.
 */
XLogRecPtr
pgr_shim_proxy_record(uint32 slot, uint64 full_xid)
{
	FullTransactionId xid = FullTransactionIdFromU64(full_xid);
	PGPROC	   *proc = GetPGProcByNumber(slot);
	TimestampTz now = GetCurrentTimestamp();
	RepOriginId own_origin = replorigin_session_origin;
	bool		own_force = forceSyncCommit;
	Oid			own_database = MyDatabaseId;
	FullTransactionId own_xid;
	XLogRecPtr	end;

	START_CRIT_SECTION();
	if (proc->xid != XidFromFullTransactionId(xid))
		elog(PANIC, "process %d has offered a transaction that it does not run", proc->pid);
	proc->delayChkptFlags |= DELAY_CHKPT_START;

	replorigin_session_origin = InvalidRepOriginId;
	forceSyncCommit = false;
	/* Logical decoding goes by the database in the record */
	MyDatabaseId = proc->databaseId;
	own_xid = SwapCurrentFullTransactionId(xid);
	end = XactLogCommitRecord(now, 0, NULL, 0, NULL, 0, NULL, 0, NULL, false, 0,
							  InvalidTransactionId, NULL);
	SwapCurrentFullTransactionId(own_xid);
	MyDatabaseId = own_database;
	forceSyncCommit = own_force;
	replorigin_session_origin = own_origin;
	XactLastRecEnd = InvalidXLogRecPtr;

	TransactionTreeSetCommitTsData(proc->xid, 0, NULL, now, InvalidRepOriginId);
	TransactionIdAsyncCommitTree(proc->xid, 0, NULL, end);
	END_CRIT_SECTION();
	return end;
}

/* Makes the commits of these backends visible.  The last record ends at "end". */
void
pgr_shim_proxy_publish(const ProcNumber *slots, int n, XLogRecPtr end)
{
	START_CRIT_SECTION();
	XLogSetAsyncXactLSN(end);
	ProcArrayEndTransactionsOf(slots, n);
	END_CRIT_SECTION();
}

/* Another backend has committed the current transaction. */
void
pgr_shim_proxy_committed(XLogRecPtr end)
{
	XactLastCommitEnd = end;
	XactLastRecEnd = InvalidXLogRecPtr;
	xactCommittedByProxy = true;
}
