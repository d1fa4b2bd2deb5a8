/*
 * Transaction IDs that mean the same on all members of a replication group.
 * SQL sees these "group IDs".  Storage keeps the member's own XIDs, and a log
 * leads from those to the group's.
 */
#ifndef POSTGRES_R_XIDS_H
#define POSTGRES_R_XIDS_H

#include "access/heapam_xlog.h"
#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xloginsert.h"
#include "replication/postgres_r.h"
#include "storage/buf.h"

struct ExprEvalStep;
struct ExprState;
struct FileTag;
struct HeapTupleFreeze;
struct TupleTableSlot;

extern bool pgr_do_has_group_xids(void);

/* Does this session see group IDs?  The calls down to pgr_xid_age() require that. */
static inline bool
pgr_has_group_xids(void)
{
	return unlikely(pgr_takes_part) && pgr_do_has_group_xids();
}

/* The group ID of the current transaction.  The first call waits for the group. */
extern uint64 pgr_current_xid(void);

/* What the columns xmin and xmax show for a row. */
extern TransactionId pgr_do_shown_xmin(HeapTupleHeader tuple);
extern TransactionId pgr_do_shown_xmax(HeapTupleHeader tuple);

/* The result of a step that has got this value of a system column from a slot. */
extern Datum pgr_shown_sysvar(struct ExprState *state, struct ExprEvalStep *op,
							  struct TupleTableSlot *slot, Datum stored);

/* The active snapshot: xmin, xmax, and *nxip more IDs in ascending order.  Valid until the next call. */
extern const uint64 *pgr_current_snapshot(uint32 *nxip);

/* The XID whose commit is that of a value of xmin, or FrozenTransactionId if there is none. */
extern TransactionId pgr_committing_xid(TransactionId shown);

/* The result of age(), given the one for an XID of this member. */
extern int32 pgr_xid_age(TransactionId shown, int32 own_age);

/* Returns false unless the ID is a group ID.  Otherwise sets the result of pg_xact_status(). */
extern bool pgr_group_xid_status(uint64 xid, const char **status);

/* What the column xmin shows in this session. */
static inline TransactionId
pgr_shown_xmin(HeapTupleHeader tuple)
{
	return pgr_has_group_xids() ? pgr_do_shown_xmin(tuple) : HeapTupleHeaderGetRawXmin(tuple);
}

/* Likewise xmax. */
static inline TransactionId
pgr_shown_xmax(HeapTupleHeader tuple)
{
	return pgr_has_group_xids() ? pgr_do_shown_xmax(tuple) : HeapTupleHeaderGetRawXmax(tuple);
}

/* The group ID of the current transaction, if it has asked for one. */
extern TransactionId pgr_opened_xid(void);

/* What a view shows for the XID of a running transaction.  Raises nothing. */
static inline TransactionId
pgr_shown_running_xid(TransactionId xid)
{
	if (unlikely(pgr_takes_part) && xid == GetTopTransactionIdIfAny() && TransactionIdIsValid(pgr_opened_xid()))
		return pgr_opened_xid();
	return xid;
}

/* Has the current transaction inserted a row frozen, with its group ID for an xmin? */
static inline bool
pgr_is_own_frozen(HeapTupleHeader tuple)
{
	return unlikely(pgr_takes_part) && HeapTupleHeaderXminFrozen(tuple) &&
		HeapTupleHeaderGetRawXmin(tuple) == pgr_opened_xid();
}

/* Like heap_getsysattr(), for callers that look the XID up. */
static inline Datum
pgr_stored_sysattr(HeapTuple tuple, int attnum, TupleDesc desc, bool *isnull)
{
	*isnull = false;
	if (attnum == MinTransactionIdAttributeNumber)
		return TransactionIdGetDatum(HeapTupleHeaderGetRawXmin(tuple->t_data));
	if (attnum == MaxTransactionIdAttributeNumber)
		return TransactionIdGetDatum(HeapTupleHeaderGetRawXmax(tuple->t_data));
	return heap_getsysattr(tuple, attnum, desc, isnull);
}

/*
 * The xmin of a row that the transaction with this XID inserts frozen.  VACUUM
 * won't freeze it again, so it needs its group ID now.  May wait for the group.
 */
extern TransactionId pgr_frozen_xmin(Relation rel, TransactionId xid);

/* Ends the main data of a WAL record of inserts with that xmin, unless it is the record's XID. */
static inline void
pgr_register_xmin(uint8 *flags, HeapTupleHeader tuple)
{
	if (unlikely(HeapTupleHeaderXminFrozen(tuple)) &&
		HeapTupleHeaderGetRawXmin(tuple) != GetCurrentTransactionIdIfAny())
	{
		*flags |= XLH_INSERT_HAS_XMIN;
		XLogRegisterData(&tuple->t_choice.t_heap.t_xmin, sizeof(TransactionId));
	}
}

/* The xmin of the rows of such a record. */
static inline TransactionId
pgr_inserted_xmin(XLogReaderState *record, uint8 flags)
{
	TransactionId xmin = XLogRecGetXid(record);

	if (unlikely(flags & XLH_INSERT_HAS_XMIN))
		memcpy(&xmin, XLogRecGetData(record) + XLogRecGetDataLen(record) - sizeof(xmin), sizeof(xmin));
	return xmin;
}

/*
 * Freezing puts the group ID in place of a row's XID.
 * For a page, the first call looks them up, and the second one stores them in
 * the critical section.  If pgr_freezes_xmins, WAL needs an image of the page.
 */
extern PGDLLIMPORT bool pgr_freezes_xmins;
extern void pgr_prepare_frozen_xmins(Buffer buffer, const struct HeapTupleFreeze *plans, int count);
extern void pgr_store_frozen_xmins(void);

/* The same for a row that is not in a buffer, before its plan is executed. */
extern void pgr_freeze_xmin(HeapTupleHeader tuple, const struct HeapTupleFreeze *plan);

/* No row has an XID before this one any more. */
extern void pgr_truncate_xact_log(TransactionId oldest);

extern void pgr_xact_log_redo(XLogReaderState *record);
extern int	pgr_xact_log_sync(const struct FileTag *tag, char *path);

#endif							/* POSTGRES_R_XIDS_H */
