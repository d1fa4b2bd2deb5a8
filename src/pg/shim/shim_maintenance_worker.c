/*
 * Maintenance that this member does for a statement of another one.  PostgreSQL
 * runs the functions of indexes as the owner of their table.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/cluster.h"
#include "commands/defrem.h"
#include "commands/progress.h"
#include "commands/vacuum.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

int
pgr_shim_override_setting(const char *name, const char *value, ErrorData **edata)
{
	PGR_GUARD(edata, SetConfigOption(name, value, PGC_SUSET, PGC_S_OVERRIDE));
}

static void
vacuum_table(Oid table, VacuumParams params)
{
	MemoryContext context = CurrentMemoryContext;
	List	   *tables = OidIsValid(table) ? list_make1(makeVacuumRelation(NULL, table, NIL)) : NIL;
	BufferAccessStrategy ring = GetAccessStrategyWithSize(BAS_VACUUM, VacuumBufferUsageLimit);

	params.max_eager_freeze_failure_rate = vacuum_max_eager_freeze_failure_rate;
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	vacuum(tables, &params, ring, context, true);
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
}

/* Must be called outside of a transaction.  After an error, one may be open. */
int
pgr_shim_vacuum(Oid table, const struct VacuumParams *params, ErrorData **edata)
{
	PGR_GUARD(edata, vacuum_table(table, *params));
}

/* Concurrent builds of indexes need not wait for the snapshots of this transaction. */
void
pgr_shim_hide_snapshots(bool hides)
{
	LWLockAcquire(ProcArrayLock, LW_EXCLUSIVE);
	if (hides)
		MyProc->statusFlags |= PROC_IN_SAFE_IC;
	else
		MyProc->statusFlags &= ~PROC_IN_SAFE_IC;
	ProcGlobal->statusFlags[MyProc->pgxactoff] = MyProc->statusFlags;
	LWLockRelease(ProcArrayLock);
}

static void
next_phase(int phase, bool is_safe)
{
	CommitTransactionCommand();
	StartTransactionCommand();
	if (is_safe)
		pgr_shim_hide_snapshots(true);
	pgstat_progress_update_param(PROGRESS_CREATEIDX_PHASE, phase);
}

/* The phases of DefineIndex() between the first commit and the last change. */
static bool
build_concurrently(Oid tableid, Oid indexid)
{
	LockRelId	table = {tableid, MyDatabaseId};
	LOCKTAG		tag;
	Relation	index;
	bool		is_empty;
	bool		is_safe;
	Snapshot	snapshot;
	TransactionId limit;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, tableid);
	StartTransactionCommand();
	LockRelationOid(tableid, ShareUpdateExclusiveLock);
	index = index_open(indexid, AccessShareLock);
	is_empty = !index->rd_index->indisready && RelationGetNumberOfBlocks(index) == 0;
	/* RelationGetIndexExpressions() would evaluate the owner's functions. */
	is_safe = heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, NULL) &&
		heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL);
	index_close(index, NoLock);
	if (!is_empty)
	{
		CommitTransactionCommand();
		return false;
	}
	LockRelationIdForSession(&table, ShareUpdateExclusiveLock);
	pgstat_progress_start_command(PROGRESS_COMMAND_CREATE_INDEX, tableid);
	pgstat_progress_update_param(PROGRESS_CREATEIDX_COMMAND,
								 PROGRESS_CREATEIDX_COMMAND_CREATE_CONCURRENTLY);
	pgstat_progress_update_param(PROGRESS_CREATEIDX_INDEX_OID, indexid);

	next_phase(PROGRESS_CREATEIDX_PHASE_WAIT_1, is_safe);
	WaitForLockers(tag, ShareLock, true);
	PushActiveSnapshot(GetTransactionSnapshot());
	index_concurrently_build(tableid, indexid);
	CacheInvalidateRelcacheByRelid(tableid);
	PopActiveSnapshot();

	next_phase(PROGRESS_CREATEIDX_PHASE_WAIT_2, is_safe);
	WaitForLockers(tag, ShareLock, true);
	snapshot = RegisterSnapshot(GetTransactionSnapshot());
	PushActiveSnapshot(snapshot);
	validate_index(tableid, indexid, snapshot);
	limit = snapshot->xmin;
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);

	next_phase(PROGRESS_CREATEIDX_PHASE_WAIT_3, is_safe);
	WaitForOlderSnapshots(limit, true);
	UnlockRelationIdForSession(&table, ShareUpdateExclusiveLock);
	pgstat_progress_end_command();
	CommitTransactionCommand();
	return true;
}

/* Fills a new index, outside of a transaction.  *done is false if it was not empty. */
int
pgr_shim_build_concurrently(Oid table, Oid index, bool *done, ErrorData **edata)
{
	PGR_GUARD(edata, *done = build_concurrently(table, index));
}

static int
write_anew(Oid table, Oid index, ErrorData **edata)
{
	ClusterParams cluster = {0};
	ReindexParams reindex = {0};

	PGR_GUARD(edata,
			  if (OidIsValid(table))
				  cluster_rel(table_open(table, AccessExclusiveLock), index, &cluster);
			  else
				  reindex_index(NULL, index, false, get_rel_persistence(index), &reindex));
}

static void
try_write_anew(Oid table, Oid index, ErrorData **failure)
{
	PGR_IN_SUBTRANSACTION(write_anew(table, index, failure));
}

/*
 * Writes a table anew, in the order of an index if one is given; without a table,
 * only the index.  After *failure the transaction can go on.
 */
int
pgr_shim_write_anew(Oid table, Oid index, ErrorData **failure, ErrorData **edata)
{
	PGR_GUARD(edata, try_write_anew(table, index, failure));
}

int
pgr_shim_mark_index_clustered(Relation table, Oid index, ErrorData **edata)
{
	PGR_GUARD(edata, mark_index_clustered(table, index, true); CommandCounterIncrement());
}
