/* The commits that a session meets in row versions and in decoded WAL. */
#include "shim.h"

#include "access/htup_details.h"
#include "port/atomics.h"
#include "replication/postgres_r_answers.h"
#include "utils/snapmgr.h"

/* Rust */
extern bool pgr_is_unmet(TransactionId xid, Oid table);
extern void pgr_meets_writer(TransactionId xid, Oid table);
extern void pgr_meets_decoded(uint64 group_id, uint64 gid);

static inline void
look_at_writer(TransactionId xid, TransactionId oldest, HeapTuple tuple, Snapshot mvcc)
{
	if (TransactionIdIsNormal(xid) && !NormalTransactionIdPrecedes(xid, oldest) &&
		pgr_is_unmet(xid, tuple->t_tableOid) &&
		(mvcc == NULL || !XidInMVCCSnapshot(xid, mvcc)))
		pgr_meets_writer(xid, tuple->t_tableOid);
}

void
pgr_do_looked_at(HeapTuple tuple, Snapshot snapshot)
{
	HeapTupleHeader header = tuple->t_data;
	Snapshot	mvcc = snapshot != NULL && snapshot->snapshot_type == SNAPSHOT_MVCC ? snapshot : NULL;
	TransactionId oldest;

	/* A commit is published before anything can show it. */
	pg_read_barrier();
	oldest = *pgr_oldest_recent;
	if (!TransactionIdIsNormal(oldest) || HeapTupleHeaderXminInvalid(header))
		return;
	look_at_writer(HeapTupleHeaderGetXmin(header), oldest, tuple, mvcc);
	if (!(header->t_infomask & HEAP_XMAX_INVALID) && !HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask))
		look_at_writer(HeapTupleHeaderGetUpdateXid(header), oldest, tuple, mvcc);
}

void
pgr_do_decodes(XLogReaderState *record)
{
	uint8		kind = XLogRecGetInfo(record) & XLOG_XACT_OPMASK;
	xl_xact_repl_gid place;

	if (XLogRecGetRmid(record) == RM_XACT_ID &&
		(kind == XLOG_XACT_COMMIT || kind == XLOG_XACT_COMMIT_PREPARED) &&
		ParseCommitReplGid(record, &place))
		pgr_meets_decoded(place.group_id, place.gid);
}
