/*
 * Snapshots that a transaction exports.
 */
#include "shim.h"

#include "access/transam.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "storage/procarray.h"
#include "tcop/pquery.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"

/* The last result of pgr_shim_take_snapshot(). */
static SnapshotData latest = {SNAPSHOT_MVCC};

/* Unlike GetLatestSnapshot(), this never waits for the group.  The process has an xmin. */
int
pgr_shim_take_snapshot(Snapshot *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = GetSnapshotData(&latest));
}

static const char *
export_as(Snapshot snapshot, int isolation, bool is_read_only)
{
	int			own_isolation = XactIsoLevel;
	bool		own_is_read_only = XactReadOnly;
	const char *volatile name = NULL;

	XactIsoLevel = isolation;
	XactReadOnly = is_read_only;
	PG_TRY();
	{
		name = ExportSnapshot(snapshot);
	}
	PG_FINALLY();
	{
		XactIsoLevel = own_isolation;
		XactReadOnly = own_is_read_only;
	}
	PG_END_TRY();
	return name;
}

/* Importers take the snapshot for that of a transaction with these properties. */
int
pgr_shim_export_as(Snapshot snapshot, int isolation, bool is_read_only, const char **out,
				   ErrorData **edata)
{
	PGR_GUARD(edata, *out = export_as(snapshot, isolation, is_read_only));
}

/* Is a client's query without tables the only one that uses the active snapshot? */
bool
pgr_shim_is_bare_query(void)
{
	QueryDesc  *query = ActivePortal != NULL ? ActivePortal->queryDesc : NULL;

	return MyBackendType == B_BACKEND && query != NULL &&
		query->snapshot == GetActiveSnapshot() && query->plannedstmt->relationOids == NIL &&
		(!IsolationUsesXactSnapshot() || (ThereAreNoReadyPortals() && !XactHasExportedSnapshots()));
}

/* Does that query do nothing but call pg_export_snapshot()? */
bool
pgr_shim_only_exports(void)
{
	PlannedStmt *statement = ActivePortal->queryDesc->plannedstmt;
	Plan	   *plan = statement->planTree;
	Expr	   *value;

	if (!IsA(plan, Result) || plan->lefttree != NULL || ((Result *) plan)->resconstantqual != NULL ||
		statement->subplans != NIL || list_length(plan->targetlist) != 1)
		return false;
	value = linitial_node(TargetEntry, plan->targetlist)->expr;
	return IsA(value, FuncExpr) && ((FuncExpr *) value)->funcid == F_PG_EXPORT_SNAPSHOT;
}

void
pgr_shim_forget_catalog_snapshot(void)
{
	InvalidateCatalogSnapshot();
}

static TransactionId *
copy_xids(const TransactionId *xids, int count)
{
	Size		size = count * sizeof(TransactionId);

	return count > 0 ? memcpy(MemoryContextAlloc(TopTransactionContext, size), xids, size) : NULL;
}

/* The old xmin stays.  It is still a lower bound, and orders the registered snapshots. */
static void
overwrite(Snapshot old, Snapshot new)
{
	TransactionId *xip = copy_xids(new->xip, new->xcnt);
	TransactionId *subxip = copy_xids(new->subxip, new->subxcnt);

	Assert(old->copied);
	old->xmax = new->xmax;
	old->xip = xip;
	old->xcnt = new->xcnt;
	old->subxip = subxip;
	old->subxcnt = new->subxcnt;
	old->suboverflowed = new->suboverflowed;
}

static void
adopt(Snapshot new)
{
	overwrite(GetActiveSnapshot(), new);
	if (IsolationUsesXactSnapshot())
		overwrite(GetTransactionSnapshot(), new);
}

/* Lets the running query and its transaction see what a newer snapshot does. */
int
pgr_shim_adopt_snapshot(Snapshot new, ErrorData **edata)
{
	PGR_GUARD(edata, adopt(new));
}

static bool
shows(Snapshot snapshot, TransactionId xid)
{
	return !XidInMVCCSnapshot(xid, snapshot) && TransactionIdDidCommit(xid);
}

static bool
shows_more(Snapshot new, Snapshot old)
{
	TransactionId xid = old->xmax;

	for (int i = 0; i < old->xcnt; i++)
		if (shows(new, old->xip[i]))
			return true;
	while (TransactionIdPrecedes(xid, new->xmax))
	{
		if (shows(new, xid))
			return true;
		TransactionIdAdvance(xid);
	}
	return false;
}

/* Has any transaction committed between the active snapshot and a newer one? */
int
pgr_shim_shows_more(Snapshot new, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = shows_more(new, GetActiveSnapshot()));
}

XLogRecPtr
pgr_shim_end_of_records(void)
{
	return GetXLogInsertEndRecPtr();
}

static void
start_slot_at(XLogRecPtr lsn)
{
	ReplicationSlot *slot = MyReplicationSlot;

	XLogFlush(lsn);
	SpinLockAcquire(&slot->mutex);
	slot->data.confirmed_flush = lsn;
	if (slot->data.two_phase)
		slot->data.two_phase_at = lsn;
	SpinLockRelease(&slot->mutex);
	ReplicationSlotMarkDirty();
}

/* As the end of DecodingContextFindStartpoint(), for a later point. */
int
pgr_shim_start_slot_at(XLogRecPtr lsn, ErrorData **edata)
{
	PGR_GUARD(edata, start_slot_at(lsn));
}

int
pgr_shim_pstrdup(const char *text, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = pstrdup(text));
}

/* Never raises. */
Snapshot
pgr_shim_active_snapshot(void)
{
	return GetActiveSnapshot();
}
