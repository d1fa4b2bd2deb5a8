/*
 * The results of ANALYZE, on their way from one member to the others.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/heaptoast.h"
#include "access/multixact.h"
#include "access/visibilitymap.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_statistic_ext_data.h"
#include "commands/vacuum.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

/* Both catalogs begin with the OID of what they describe. */
static List *
add_written(List *tuples, Oid catalogid, Oid indexid, Oid described)
{
	Relation	catalog = table_open(catalogid, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(described));
	scan = systable_beginscan(catalog, indexid, true, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (pgr_shim_is_own_row(tuple))
			tuples = lappend(tuples, toast_flatten_tuple(tuple, RelationGetDescr(catalog)));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return tuples;
}

static List *
written_statistics(Relation rel)
{
	List	   *tuples = add_written(NIL, StatisticRelationId, StatisticRelidAttnumInhIndexId,
									 RelationGetRelid(rel));

	foreach_oid(extended, RelationGetStatExtList(rel))
		tuples = add_written(tuples, StatisticExtDataRelationId,
							 StatisticExtDataStxoidInhIndexId, extended);
	return tuples;
}

/* The rows of statistics that this transaction has written for a table or an index. */
int
pgr_shim_written_statistics(Relation rel, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = written_statistics(rel));
}

static void
store_statistic(bool is_extended, const uint8 *bytes, uint32 length)
{
	HeapTupleData new = {.t_len = length, .t_data = memcpy(palloc(length), bytes, length)};
	Form_pg_statistic plain = GETSTRUCT(&new);
	Form_pg_statistic_ext_data extended = GETSTRUCT(&new);
	Relation	catalog;
	HeapTuple	old;

	/* A statistics object may be temporary. */
	if (is_extended && !SearchSysCacheExists1(STATEXTOID, ObjectIdGetDatum(extended->stxoid)))
		return;
	catalog = table_open(is_extended ? StatisticExtDataRelationId : StatisticRelationId,
						 RowExclusiveLock);
	old = is_extended ?
		SearchSysCacheCopy2(STATEXTDATASTXOID, ObjectIdGetDatum(extended->stxoid),
							BoolGetDatum(extended->stxdinherit)) :
		SearchSysCacheCopy3(STATRELATTINH, ObjectIdGetDatum(plain->starelid),
							Int16GetDatum(plain->staattnum), BoolGetDatum(plain->stainherit));
	if (HeapTupleIsValid(old))
		CatalogTupleUpdate(catalog, &old->t_self, &new);
	else
		CatalogTupleInsert(catalog, &new);
	table_close(catalog, RowExclusiveLock);
}

/* Stores such a row of another member, in place of this member's. */
int
pgr_shim_store_statistic(bool is_extended, const uint8 *bytes, uint32 length, ErrorData **edata)
{
	PGR_GUARD(edata, store_statistic(is_extended, bytes, length));
}

/*
 * Would heap_inplace_lock() pass all who have locked this row?  A helper locks
 * a row before it updates it, and the new version inherits that lock.
 */
static bool
has_harmless_lockers(HeapTupleHeader row)
{
	TransactionId xmax = HeapTupleHeaderGetRawXmax(row);
	MultiXactMember *members;
	int			n;

	if (!HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask))
		return false;
	if ((row->t_infomask & HEAP_XMAX_IS_MULTI) == 0)
		return TransactionIdIsCurrentTransactionId(xmax) ||
			HEAP_XMAX_IS_KEYSHR_LOCKED(row->t_infomask);
	n = GetMultiXactIdMembers(xmax, &members, false, true);
	for (int i = 0; i < n; i++)
		if (members[i].status != MultiXactStatusForKeyShare &&
			!TransactionIdIsCurrentTransactionId(members[i].xid))
			return false;
	return true;
}

/* Can this row of pg_class be overwritten without a wait?  Its tuple lock keeps it so. */
static bool
is_quiet(Relation catalog, ItemPointerData tid)
{
	HeapTupleData tuple = {.t_self = tid};
	Buffer		buffer;
	TM_Result	state;
	bool		quiet;

	if (!heap_fetch(catalog, SnapshotAny, &tuple, &buffer, false))
		return false;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	state = HeapTupleSatisfiesUpdate(&tuple, GetCurrentCommandId(false), buffer);
	quiet = state == TM_Ok || (state == TM_BeingModified && has_harmless_lockers(tuple.t_data));
	UnlockReleaseBuffer(buffer);
	return quiet;
}

static void
store_size(Relation rel, float4 rows, BlockNumber pages)
{
	Relation	catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple	row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(RelationGetRelid(rel)));
	BlockNumber visible = 0;
	BlockNumber frozen = 0;

	if (RELKIND_HAS_STORAGE(rel->rd_rel->relkind))
		pages = RelationGetNumberOfBlocks(rel);
	if (RELKIND_HAS_TABLE_AM(rel->rd_rel->relkind))
		visibilitymap_count(rel, &visible, &frozen);
	if (ConditionalLockTuple(catalog, &row->t_self, InplaceUpdateTupleLock, false))
	{
		if (is_quiet(catalog, row->t_self))
			vac_update_relstats(rel, pages, rows, visible, frozen, rel->rd_rel->relhasindex,
								InvalidTransactionId, InvalidMultiXactId, NULL, NULL, true);
		UnlockTuple(catalog, &row->t_self, InplaceUpdateTupleLock);
	}
	table_close(catalog, RowExclusiveLock);
	if (rel->rd_index == NULL)
	{
		PgStat_StatTabEntry *known = pgstat_fetch_stat_tabentry(RelationGetRelid(rel));

		pgstat_report_analyze(rel, RELKIND_HAS_PARTITIONS(rel->rd_rel->relkind) ? 0 : Max(rows, 0),
							  known != NULL ? known->dead_tuples : 0, true, GetCurrentTimestamp());
	}
}

/*
 * Stores the number of rows, unless an open GRANT is in the way.  "pages" counts
 * only for a relation without a file.
 */
int
pgr_shim_store_size(Relation rel, float4 rows, BlockNumber pages, ErrorData **edata)
{
	PGR_GUARD(edata, store_size(rel, rows, pages));
}
