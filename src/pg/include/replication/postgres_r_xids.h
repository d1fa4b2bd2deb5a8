/*
 * Transaction IDs that mean the same on all members of a replication group.
 * SQL sees these "group IDs" if replication_group_xids is on.  Storage keeps
 * the member's own XIDs, and a log leads from those to the group's.
 */
#ifndef POSTGRES_R_XIDS_H
#define POSTGRES_R_XIDS_H

#include "access/transam.h"
#include "replication/postgres_r.h"
#include "storage/buf.h"

struct FileTag;
struct HeapTupleFreeze;
struct HeapTupleHeaderData;
struct TupleTableSlot;
struct XLogReaderState;

extern bool pgr_do_has_group_xids(void);

/* Does this session see group IDs?  The calls down to pgr_xid_age() require that. */
static inline bool
pgr_has_group_xids(void)
{
	return unlikely(replication_group_xids) && pgr_do_has_group_xids();
}

/* The group ID of the current transaction.  The first call waits for the group. */
extern uint64 pgr_current_xid(void);

/* What the column xmin shows for a row that has this XID. */
extern TransactionId pgr_shown_xmin(struct TupleTableSlot *slot, TransactionId xid);

/* The active snapshot: xmin, xmax, and *nxip more IDs in ascending order.  Valid until the next call. */
extern const uint64 *pgr_current_snapshot(uint32 *nxip);

/* The XID whose commit is that of a value of xmin, or FrozenTransactionId if there is none. */
extern TransactionId pgr_committing_xid(TransactionId shown);

/* The result of age(), given the one for an XID of this member. */
extern int32 pgr_xid_age(TransactionId shown, int32 own_age);

/* Returns false unless the ID is a group ID.  Otherwise sets the result of pg_xact_status(). */
extern bool pgr_group_xid_status(uint64 xid, const char **status);

/*
 * Freezing puts the group ID in place of a row's XID, whatever the setting is.
 * For a page, the first call looks them up, and the second one stores them in
 * the critical section.  If pgr_freezes_xmins, WAL needs an image of the page.
 */
extern PGDLLIMPORT bool pgr_freezes_xmins;
extern void pgr_prepare_frozen_xmins(Buffer buffer, const struct HeapTupleFreeze *plans, int count);
extern void pgr_store_frozen_xmins(void);

/* The same for a row that is not in a buffer, before its plan is executed. */
extern void pgr_freeze_xmin(struct HeapTupleHeaderData *tuple, const struct HeapTupleFreeze *plan);

/* No row has an XID before this one any more. */
extern void pgr_truncate_xact_log(TransactionId oldest);

extern void pgr_xact_log_redo(struct XLogReaderState *record);
extern int	pgr_xact_log_sync(const struct FileTag *tag, char *path);

#endif							/* POSTGRES_R_XIDS_H */
