/*-------------------------------------------------------------------------
 *
 * postgres_r.h
 *	  What the server calls in the Postgres-R library, and what the library
 *	  needs of the server.
 *
 * The library is written in Rust (see its README) and linked into the server.
 * The server contains calls and no logic: every function below whose body is
 * not shown here is implemented there.  While a server takes no part in
 * replication, a call costs one test of a variable of the process.
 *
 * Unless said otherwise a call may raise an error, as any other function of
 * the server.
 *
 * The build copies this file from the sources of Postgres-R into the tree.
 *
 * src/include/replication/postgres_r.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_H
#define POSTGRES_R_H

#include <signal.h>

#include "access/htup.h"
#include "access/skey.h"
#include "access/genam.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlogdefs.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database_d.h"
#include "executor/tuptable.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "libpq/protocol.h"
#include "nodes/lockoptions.h"
#include "postmaster/bgworker.h"
#include "replication/postgres_r_settings.h"
#include "storage/lock.h"
#include "storage/relfilelocator.h"
#include "utils/errcodes.h"
#include "utils/guc.h"
#include "utils/relcache.h"
#include "utils/snapshot.h"
#include "utils/wait_classes.h"
#include "utils/wait_event.h"

/*
 * This process is connected to a replicated database and its changes are
 * captured.  Changes only where the current transaction has no XID yet.
 */
extern PGDLLIMPORT bool pgr_enabled;

/* This process applies the changes of other members. */
extern PGDLLIMPORT bool pgr_is_helper;

/*
 * Counts what happens to the server's membership.  pgr_epoch points into
 * shared memory (or to a constant, when there is none); pgr_epoch_seen is what
 * pgr_enabled was derived from.
 */
extern PGDLLIMPORT volatile const uint32 *pgr_epoch;
extern PGDLLIMPORT uint32 pgr_epoch_seen;

/* Derives pgr_enabled anew; leaves it alone in a transaction that has an XID. */
extern void pgr_refresh(void);

/* Does this process work in a replicated database? */
static inline bool
pgr_replicated(void)
{
	if (unlikely(*pgr_epoch != pgr_epoch_seen))
		pgr_refresh();
	return unlikely(pgr_enabled);
}

/*
 * The current transaction was just given its XID, and is in the ProcArray with
 * it: from here on it is either captured as a whole or not at all.
 */
extern void pgr_do_xid_assigned(void);

static inline void
pgr_xid_assigned(void)
{
	if (unlikely(*pgr_epoch != pgr_epoch_seen))
		pgr_do_xid_assigned();
}

/* ---------------- configuration ---------------- */

/* Values of replication_consistency: bits. */
#define PGR_CONSISTENCY_EVENTUAL	0
#define PGR_CONSISTENCY_BEFORE		1
#define PGR_CONSISTENCY_AFTER		2
#define PGR_CONSISTENCY_FRESH		4

/* Values of replication_resync. */
#define PGR_RESYNC_OFF			0
#define PGR_RESYNC_ON			1
#define PGR_RESYNC_OVERWRITE	2

/* Values of replication_row_locks. */
#define PGR_ROW_LOCKS_WAIT		0
#define PGR_ROW_LOCKS_COMMIT	1

/* Values of replication_compression. */
#define PGR_COMPRESSION_OFF		0
#define PGR_COMPRESSION_LZ4		1

/* Values of replication_unlogged_tables. */
#define PGR_UNLOGGED_AUTO	0
#define PGR_UNLOGGED_SHARED	1
#define PGR_UNLOGGED_LOCAL	2

/* Values of replication_omitted_guess. */
typedef enum PgrGuessForm
{
	PGR_GUESS_NONE,
	PGR_GUESS_DELETE,
	PGR_GUESS_MERGE,
	PGR_GUESS_INSERT,
	PGR_GUESS_SERIAL,
	PGR_GUESS_LOCK,
	PGR_GUESS_SKIP_LOCKED,
	PGR_GUESS_COPY,
	PGR_GUESS_COPY_SERIAL,
	PGR_GUESS_PARENTS,
	PGR_GUESS_DEFERRED,
	PGR_GUESS_CASCADES,
	PGR_GUESS_SCHEMA,
} PgrGuessForm;

/* Processes that do maintenance for sessions of other members at the same time. */
#define PGR_MAINTENANCE_WORKERS_MAX 16

/* Exported snapshots that the members can share at a time. */
#define PGR_EXPORTS_MAX 16

/* Templates that are copied at a time, ahead of their CREATE DATABASE. */
#define PGR_TEMPLATE_COPIES_MAX 8

/* Values of replication_maintenance. */
#define PGR_MAINTENANCE_AUTO	0
#define PGR_MAINTENANCE_MEMBER	1

/* Values of replication_logical_slots. */
#define PGR_SLOTS_AUTO		0
#define PGR_SLOTS_MEMBER	1

/* Values of replication_pids. */
#define PGR_PIDS_AUTO	0
#define PGR_PIDS_MEMBER	1

/* Values of replication_activity. */
#define PGR_ACTIVITY_AUTO	0
#define PGR_ACTIVITY_GROUP	1
#define PGR_ACTIVITY_MEMBER	2

/* Values of replication_read_lease. */
#define PGR_READ_LEASE_AUTO	0
#define PGR_READ_LEASE_ON	1
#define PGR_READ_LEASE_OFF	2

/* Values of replication_member_role. */
#define PGR_ROLE_VOTER		0
#define PGR_ROLE_NON_VOTER	1
#define PGR_ROLE_WITNESS	2

extern bool pgr_check_gcs(char **newval, void **extra, GucSource source);
extern void pgr_assign_gcs(const char *newval, void *extra);

/* Was replication_gcs set when the server started? */
extern PGDLLIMPORT bool pgr_takes_part;
extern bool pgr_check_names(char **newval, void **extra, GucSource source);
extern bool pgr_check_gid(char **newval, void **extra, GucSource source);
extern bool pgr_check_log_keep_size(int *newval, void **extra, GucSource source);
extern void pgr_assign_read_after(const char *newval, void *extra);
extern const char *pgr_show_last_gid(void);
extern const char *pgr_show_resync(void);
extern const char *pgr_show_keeps_data(void);

/* Checks the value of a setting that only earlier releases have. */
extern bool pgr_check_retired(const char *name, const char *value, GucSource source);

/* The value of such a setting that this release behaves as. */
extern const char *pgr_show_retired(const char *name);

/* The client does not know the latest value of replication_last_gid. */
extern PGDLLIMPORT bool pgr_gid_unreported;

/* ---------------- server start ---------------- */

/*
 * In the postmaster, before it reads the control file, while no other process
 * runs: replaces the data by a new copy, if this server has taken one.
 */
extern void pgr_adopt_copy(void);

/* In the postmaster, before shared_preload_libraries: registers the coordinator. */
extern void pgr_postmaster_start(void);

extern Size pgr_shmem_size(void);
extern void pgr_shmem_init(void);

/*
 * Worker slots that are kept for the helpers of the first database and for those
 * of all others, each one more than their setting, for maintenance, and for the processes that
 * keep snapshots, copy templates, rebuild indexes, compare rows, visit databases, and keep
 * and copy slots.
 */
static inline int
pgr_helper_slots(void)
{
	return pgr_takes_part ?
		replication_helpers + replication_max_helpers + PGR_MAINTENANCE_WORKERS_MAX + PGR_EXPORTS_MAX +
		PGR_TEMPLATE_COPIES_MAX + 8 : 0;
}

/* Worker slots beside max_worker_processes: helpers and the coordinator. */
static inline int
pgr_worker_slots(void)
{
	return pgr_helper_slots() > 0 ? pgr_helper_slots() + 1 : 0;
}

/* Is this a helper or the coordinator? */
static inline bool
pgr_owns_worker(const BackgroundWorker *worker)
{
	return pgr_helper_slots() > 0 &&
		strcmp(worker->bgw_library_name, "postgres") == 0 &&
		strncmp(worker->bgw_function_name, "Pgr", 3) == 0;
}

/* Main functions of background workers. */
extern void PgrCoordinatorMain(Datum main_arg);
extern void PgrHelperMain(Datum main_arg);

/*
 * Before a client is authenticated: waits for the roles and databases that the
 * group has acknowledged.
 */
extern void pgr_before_login(void);

/*
 * In every backend once it knows its database and user.  Raises FATAL when
 * clients can't be let into the database now.
 */
extern void pgr_backend_gate(void);

/* Likewise, in a sender of physical replication. */
extern void pgr_sender_gate(void);

/* Refuses to start a subscription on a restored server that holds them back. */
extern void pgr_wakes_subscriptions(void);

/*
 * Likewise, before the client is authenticated, as far as this can be told by the
 * name of the database.  Clients then go on to the next of their hosts.  This
 * process can't use locks yet.
 */
extern void pgr_do_client_gate(const char *database);

static inline void
pgr_client_gate(const char *database)
{
	if (pgr_helper_slots() != 0)
		pgr_do_client_gate(database);
}

/*
 * default_transaction_read_only is on for the session, because its database took
 * no writes when it began.  A transaction begins: turns it off if it does now.
 */
extern PGDLLIMPORT bool pgr_is_read_only;
extern void pgr_do_lift_read_only(void);

static inline void
pgr_lift_read_only(void)
{
	if (unlikely(pgr_is_read_only))
		pgr_do_lift_read_only();
}

/* Show hooks.  A new session of a draining member reports itself as read-only. */
extern const char *pgr_show_read_only(void);
extern const char *pgr_show_default_read_only(void);

/*
 * Is a parameter left out of the first reports?  A pooler keeps those for all
 * its later clients, so a passing state of the member must not be among them.
 * libpq then asks with SHOW.
 */
extern bool pgr_is_unreported(const char *name);

/*
 * Refuses to read a custom parameter for work that other members do without
 * it.  pgr_withheld_settings has the names of those, and is NULL otherwise.
 */
extern PGDLLIMPORT struct List *pgr_withheld_settings;
extern void pgr_do_reads_setting(const char *name);

static inline void
pgr_reads_setting(const char *name)
{
	if (unlikely(pgr_withheld_settings != NULL))
		pgr_do_reads_setting(name);
}

/* Refuses to read a large object that may be old. */
extern void pgr_do_opens_large_object(void);

static inline void
pgr_opens_large_object(void)
{
	if (pgr_helper_slots() != 0)
		pgr_do_opens_large_object();
}

/*
 * The number of sessions that have asked all others to end.  It points into
 * shared memory (or to a constant, when there is none).
 */
extern PGDLLIMPORT volatile const uint32 *pgr_session_enders;
extern void pgr_end_if_idle(void);

/* The session reads its next command, or waits for it. */
static inline void
pgr_awaits_command(void)
{
	if (unlikely(*pgr_session_enders != 0))
		pgr_end_if_idle();
}

/* The place of a tablespace that redo creates, given the one in its record. */
extern const char *pgr_redo_location(const char *location);

/* ---------------- state over checkpoints ---------------- */

/* Before redo starts, beside StartupReplicationOrigin(). */
extern void pgr_startup(void);

/* In CheckPointGuts(). */
extern void pgr_checkpoint(void);

/* At the end of archive recovery, while its signal files still exist. */
extern void pgr_archive_recovery_ends(void);

/* Redo of a commit record that carries a GID and ends at "end". */
extern void pgr_redo_commit(uint64 group_id, uint64 gid, XLogRecPtr end);

/* ---------------- capture ---------------- */

/*
 * Each is called where the change has just reached the heap: outside critical
 * sections, with no buffer lock held.  Old tuples lie in a pinned buffer; new
 * ones come as they went to the heap ("stored") and as the caller passed them,
 * not yet TOASTed ("original").  A finished speculative insertion has only the
 * first, in a pinned buffer.  Any may hold out-of-line datums.
 */
extern void pgr_do_capture_insert(Relation rel, HeapTuple stored,
								  HeapTuple original);
extern void pgr_do_capture_multi_insert(Relation rel, TupleTableSlot **slots,
										HeapTuple *tuples, int ntuples);
extern void pgr_do_capture_update(Relation rel, HeapTuple oldtup,
								  HeapTuple stored, HeapTuple original,
								  bool key_intact);
extern void pgr_do_capture_delete(Relation rel, HeapTuple oldtup, bool moved);
extern void pgr_do_capture_lock(Relation rel, HeapTuple tup, LockTupleMode mode);

static inline void
pgr_capture_insert(Relation rel, HeapTuple stored, HeapTuple original)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_insert(rel, stored, original);
}

/* "tuples" are the slots' tuples as they went to the heap (TOASTed). */
static inline void
pgr_capture_multi_insert(Relation rel, TupleTableSlot **slots,
						 HeapTuple *tuples, int ntuples)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_multi_insert(rel, slots, tuples, ntuples);
}

/* "key_intact": no column that a foreign key could refer to has changed. */
static inline void
pgr_capture_update(Relation rel, HeapTuple oldtup, HeapTuple stored,
				   HeapTuple original, bool key_intact)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_update(rel, oldtup, stored, original, key_intact);
}

/* A helper's update takes the lock of a changed key, because its origin had that lock. */
extern PGDLLIMPORT bool pgr_updates_exclusively;

/* "moved": the row goes to another partition. */
static inline void
pgr_capture_delete(Relation rel, HeapTuple oldtup, bool moved)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_delete(rel, oldtup, moved);
}

/*
 * The transaction has locked later versions of a row that was updated.  So it may
 * have a lock that is not captured yet.
 */
extern PGDLLIMPORT bool pgr_locks_later_versions;

/* The transaction has a row lock, which the heap has just set if it "is_new". */
static inline void
pgr_capture_lock(Relation rel, HeapTuple tup, LockTupleMode mode, bool is_new)
{
	if (unlikely(pgr_enabled) && (is_new || pgr_locks_later_versions))
		pgr_do_capture_lock(rel, tup, mode);
}

/* A message for logical decoding that counts if its transaction commits. */
extern void pgr_do_capture_message(const char *prefix, const char *message,
								   Size size);

static inline void
pgr_capture_message(const char *prefix, const char *message, Size size)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_message(prefix, message, size);
}

/*
 * One that belongs to no transaction.  Returns true if the group has ordered
 * it, and this server's WAL has it before "lsn".
 */
extern bool pgr_do_orders_message(const char *prefix, const char *message,
								  Size size, bool flush, uint64 *lsn);

static inline bool
pgr_orders_message(const char *prefix, const char *message, Size size, bool flush,
				   uint64 *lsn)
{
	return unlikely(pgr_enabled) && pgr_do_orders_message(prefix, message, size, flush, lsn);
}

/* LOCK TABLE has just locked this table or view; "children": and will those below it. */
extern void pgr_do_table_locked(Oid relid, LOCKMODE mode, bool children);

static inline void
pgr_table_locked(Oid relid, LOCKMODE mode, bool children)
{
	if (pgr_replicated())
		pgr_do_table_locked(relid, mode, children);
}

/* The transaction was just given a lock that it did not have. */
extern void pgr_do_relation_locked(Oid relid, LOCKMODE mode);

static inline void
pgr_relation_locked(Oid relid, LOCKMODE mode)
{
	/* What changes or locks rows takes one of these first, TRUNCATE the last. */
	if ((mode == RowExclusiveLock || mode == RowShareLock ||
		 mode == AccessExclusiveLock) && pgr_replicated())
		pgr_do_relation_locked(relid, mode);
}

/* ---------------- reads of SERIALIZABLE transactions ---------------- */

/* What the current transaction reads is taken down. */
extern PGDLLIMPORT bool pgr_reads;

/* It may write, so all of that must be known to this process at its commit. */
extern PGDLLIMPORT bool pgr_reads_alone;

/*
 * A foreign key is being checked by a query of this table, whose reads don't
 * count: locks on rows of the parent certify what it finds.  Unless it ends in
 * an error, see pgr_read_violation().
 */
extern PGDLLIMPORT Oid pgr_unread;

extern bool pgr_do_serializable(bool imported);
extern bool pgr_do_keeps_snapshot(uint32 retakes);
extern void pgr_do_read_table(Relation rel);
extern void pgr_do_read_row(Relation rel, HeapTuple tup, IndexScanDesc scan);
extern bool pgr_do_reads_rows(Relation rel);
extern void pgr_do_read_index(IndexScanDesc scan, ScanKey keys, int nkeys);
extern void pgr_do_read_step(IndexScanDesc scan, bool forward, bool found);
extern void pgr_do_read_end(IndexScanDesc scan);
extern void pgr_do_read_duplicate(Relation rel, Relation index,
								  const ItemPointerData *tid,
								  const Datum *values, const bool *isnull);

/*
 * A SERIALIZABLE transaction is about to take its snapshot, or to use another
 * transaction's.  Is it the group that makes it serializable?
 */
static inline bool
pgr_serializable(bool imported)
{
	return pgr_replicated() && pgr_do_serializable(imported);
}

/* It is.  Takes the snapshot. */
static inline Snapshot
pgr_serializable_snapshot(Snapshot (*take) (Snapshot), Snapshot snapshot)
{
	uint32		retakes = 0;

	do
		snapshot = take(snapshot);
	while (!pgr_do_keeps_snapshot(retakes++));
	return snapshot;
}

/* Like PredicateLock...(): not with special snapshots. */
static inline bool
pgr_reads_with(Snapshot snapshot)
{
	return unlikely(pgr_reads) && snapshot != NULL &&
		snapshot->snapshot_type == SNAPSHOT_MVCC;
}

/* A table, or a part of it that its places in the heap tell, is to be read. */
static inline void
pgr_read_table(Relation rel, Snapshot snapshot)
{
	if (pgr_reads_with(snapshot))
		pgr_do_read_table(rel);
}

/* A visible row was fetched; it lies in a pinned, unlocked buffer. */
static inline void
pgr_read_row(Relation rel, HeapTuple tup, Snapshot snapshot)
{
	if (pgr_reads_with(snapshot))
		pgr_do_read_row(rel, tup, NULL);
}

/* The same by a scan of an index, in a slot. */
static inline void
pgr_read_slot(IndexScanDesc scan, TupleTableSlot *slot)
{
	if (pgr_reads_with(scan->xs_snapshot))
		pgr_do_read_row(scan->heapRelation, ExecFetchSlotHeapTuple(slot, false, NULL), scan);
}

/* Must rows be fetched that an index alone could answer for? */
static inline bool
pgr_reads_rows(Relation rel, Snapshot snapshot)
{
	return pgr_reads_with(snapshot) && pgr_do_reads_rows(rel);
}

/* An index is to be searched for what matches these keys. */
static inline void
pgr_read_index(IndexScanDesc scan, ScanKey keys, int nkeys)
{
	if (pgr_reads_with(scan->xs_snapshot))
		pgr_do_read_index(scan, keys, nkeys);
}

/* The scan has looked for its next entry. */
static inline void
pgr_read_step(IndexScanDesc scan, bool forward, bool found)
{
	if (pgr_reads_with(scan->xs_snapshot))
		pgr_do_read_step(scan, forward, found);
}

/* The scan ends, perhaps before its last entry. */
static inline void
pgr_read_end(IndexScanDesc scan)
{
	if (unlikely(pgr_reads))
		pgr_do_read_end(scan);
}

/* A foreign key between these tables was found to be violated. */
static inline void
pgr_read_violation(Relation pk_rel, Relation fk_rel)
{
	if (unlikely(pgr_reads))
	{
		pgr_do_read_table(pk_rel);
		pgr_do_read_table(fk_rel);
	}
}

/*
 * A row was found that conflicts with a new entry of an index; no buffer is
 * locked.  "tid" is where the index has it, NULL where that is not known.
 */
static inline void
pgr_read_duplicate(Relation rel, Relation index, const ItemPointerData *tid,
				   const Datum *values, const bool *isnull)
{
	if (unlikely(pgr_reads))
		pgr_do_read_duplicate(rel, index, tid, values, isnull);
}

/* ---------------- commit ---------------- */

/*
 * Place of the current transaction in a group's total order, for its commit
 * record; gid 0 if it has none.
 */
extern PGDLLIMPORT xl_xact_repl_gid pgr_commit_gid;

/*
 * Last step that may fail: multicasts the changeset, waits for the verdict and
 * for the transaction's turn to write its commit record, and sets
 * pgr_commit_gid.  Returns false if the local work has to be rolled back
 * although the transaction is committed, because a helper applies its
 * changeset; the caller then calls pgr_replay_wait() after the rollback.
 */
extern bool pgr_do_pre_commit(void);
extern void pgr_replay_wait(void);

/*
 * What pg_xact_status() says of a transaction of this server that was rolled back
 * here; a static string.
 */
extern const char *pgr_aborted_status(uint64 xid);

/* What is rolled back is committed all the same, between these two calls. */
extern PGDLLIMPORT bool pgr_replayed;

static inline bool
pgr_pre_commit(void)
{
	if (unlikely(pgr_enabled || pgr_is_helper || pgr_reads))
		return pgr_do_pre_commit();
	return true;
}

/* The commit record of these XIDs was inserted and ends at "end".  Critical section. */
extern void pgr_do_commit_logged(XLogRecPtr end, TransactionId xid,
								 const TransactionId *children, int nchildren);

static inline void
pgr_commit_logged(XLogRecPtr end, TransactionId xid, const TransactionId *children,
				  int nchildren)
{
	if (unlikely(pgr_commit_gid.gid != 0))
		pgr_do_commit_logged(end, xid, children, nchildren);
}

/*
 * Around the moment at which the commit becomes visible.  Must not fail;
 * interrupts are held.  pgr_commit_visible_done() resets pgr_commit_gid.
 */
extern void pgr_do_commit_visible_wait(void);
extern void pgr_do_commit_visible_done(void);

static inline void
pgr_commit_visible_wait(void)
{
	if (unlikely(pgr_commit_gid.gid != 0))
		pgr_do_commit_visible_wait();
}

static inline void
pgr_commit_visible_done(void)
{
	if (unlikely(pgr_commit_gid.gid != 0))
		pgr_do_commit_visible_done();
}

/* ---------------- victims ---------------- */

/* The current, failed transaction lost against one of another member. */
extern PGDLLIMPORT bool pgr_victim;

/* An abort was asked for by PROCSIG_PGR_ABORT. */
extern PGDLLIMPORT volatile sig_atomic_t pgr_abort_pending;

/* Signal handler. */
extern void pgr_handle_abort_interrupt(void);

/* In ProcessInterrupts(). */
extern void pgr_process_abort_interrupt(void);

/*
 * COPY FROM STDIN awaits its client's next message, and nothing of that has
 * been read.
 */
extern PGDLLIMPORT bool pgr_between_messages;

extern void pgr_do_copy_read_interrupt(bool blocked);

/* In ProcessClientReadInterrupt(), outside of the main loop. */
static inline void
pgr_copy_read_interrupt(bool blocked)
{
	if (unlikely(pgr_abort_pending) && pgr_between_messages)
		pgr_do_copy_read_interrupt(blocked);
}

/*
 * The error for each command of a transaction that was aborted behind its
 * session's back.  It may take the place of one that is being built.
 */
pg_noreturn extern void pgr_victim_raise(void);

/*
 * The message that is awaited goes on with a batch: the client has sent others
 * since the last ReadyForQuery, and none of them was answered with an error.
 */
extern PGDLLIMPORT bool pgr_in_batch;

/*
 * The transaction lost against one of another member while a message was
 * awaited, and that message is the first that can be answered with the error.
 */
extern PGDLLIMPORT bool pgr_victim_untold;

/*
 * What is at work ends the transaction (COMMIT, ROLLBACK), or it is not known yet
 * whether it does: an abort has to wait, for after either there is no transaction.
 */
extern PGDLLIMPORT bool pgr_ending;

/* Since a Parse message with a name, the batch has only prepared statements. */
extern PGDLLIMPORT bool pgr_preparing;

extern void pgr_do_before_message(int type, const char *body, int length);
extern void pgr_do_after_preparing(void);

/* The session counts the round trips that its client's request has cost. */
extern PGDLLIMPORT bool pgr_counts_trips;

extern void pgr_do_request_done(void);

/* A message is about to be read. */
static inline void
pgr_await_message(bool in_batch)
{
	pgr_in_batch = in_batch;
	if (unlikely(pgr_preparing))
		pgr_do_after_preparing();
	if (!in_batch)
	{
		pgr_ending = false;
		/* The client was told of another error. */
		pgr_victim_untold = false;
		if (unlikely(pgr_counts_trips))
			pgr_do_request_done();
	}
}

/* A message of this type was read: raises, unless it takes no answer. */
extern void pgr_tell_victim(int type);

static inline void
pgr_got_message(int type, const StringInfoData *body)
{
	if (unlikely(pgr_preparing) || (type == PqMsg_Parse && pgr_replicated()))
		pgr_do_before_message(type, body->data, body->len);
	if (unlikely(pgr_victim_untold))
		pgr_tell_victim(type);
	if (unlikely(pgr_enabled))
		pgr_ending = type == PqMsg_Query || type == PqMsg_Parse ||
			type == PqMsg_Bind || type == PqMsg_Execute ||
			(pgr_ending && type != PqMsg_FunctionCall);
}

/* The same for who has said nothing that needs an answer yet. */
extern void pgr_tell_statement(bool ends);

/* The statement that a message is about is known by now; does it end the transaction? */
static inline void
pgr_statement_known(bool ends)
{
	if (unlikely(pgr_victim_untold))
		pgr_tell_statement(ends);
	if (unlikely(pgr_enabled))
		pgr_ending = ends;
}

/*
 * The process is about to sleep until a heavyweight lock is free (again after each
 * wake-up).  A helper tells those in its way to abort.  A session looks for a
 * deadlock across members.
 */
extern void pgr_do_blocked(const LOCKTAG *tag, LOCKMODE mode);

static inline void
pgr_blocked(const LOCKTAG *tag, LOCKMODE mode)
{
	if (unlikely(pgr_is_helper || pgr_enabled))
		pgr_do_blocked(tag, mode);
}

/* postgres.c */
extern PGDLLIMPORT bool DoingCommandRead;

/* ---------------- large objects ---------------- */

extern bool pgr_do_may_choose(Oid oid);

/* Is this OID one that only this member takes for a large object by itself? */
static inline bool
pgr_may_choose(Oid oid)
{
	return !pgr_replicated() || pgr_do_may_choose(oid);
}

/* ---------------- notifications ---------------- */

/*
 * Are the transaction's notifications queued at its place in the order of a
 * group?  It has an XID.  pgr_pre_commit() then calls AsyncQueuePendingNotifies().
 */
static inline bool
pgr_orders_notifies(void)
{
	return unlikely(pgr_enabled || pgr_is_helper);
}

/* One of them; in their order, when there will be no more. */
extern void pgr_do_capture_notify(const char *channel, const char *payload);

static inline void
pgr_capture_notify(const char *channel, const char *payload)
{
	if (pgr_enabled)
		pgr_do_capture_notify(channel, payload);
}

/*
 * The queue is full because of the session with this PID (InvalidPid: of none),
 * and what is queued now can't be refused.  Raises nothing.
 */
extern void pgr_notify_queue_full(int32 pid);

/*
 * A listener is about to get a notification: its output waits until statements
 * on all members see as much as this one shows.  Raises nothing.
 */
extern void pgr_do_before_notifying(void);

static inline void
pgr_before_notifying(void)
{
	if (pgr_replicated())
		pgr_do_before_notifying();
}

/* ---------------- consistency ---------------- */

/* The transaction waits until all members show it. */
extern PGDLLIMPORT bool pgr_awaits_shown;

/* Transactions are to see the GID in replication_read_after. */
extern PGDLLIMPORT bool pgr_reads_after;

#define PGR_CONSISTENCY_READS	(PGR_CONSISTENCY_BEFORE | PGR_CONSISTENCY_FRESH)

extern void pgr_do_before_snapshot(void);
extern void pgr_do_committed(void);

/*
 * A transaction is about to take its first snapshot: waits until it contains
 * what the group has acknowledged or a certain GID, if the session asks for
 * that.
 */
static inline void
pgr_before_snapshot(void)
{
	if (pgr_replicated() &&
		((replication_consistency & PGR_CONSISTENCY_READS) || pgr_reads_after))
		pgr_do_before_snapshot();
}

/* The client's current statement has waited for the group already. */
extern PGDLLIMPORT bool pgr_statement_waited;

extern void pgr_do_before_later_snapshot(void);

/* Counts the occasions on which this process may have learnt what others have done. */
extern PGDLLIMPORT uint64 pgr_news;

/* Counts those of them that are only the end of a statement. */
extern PGDLLIMPORT uint64 pgr_statement_ends;

extern PGDLLIMPORT uint64 pgr_client_reads;

/* The process is about to read from its client's socket, or has done so. */
static inline void
pgr_reads_client(void)
{
	pgr_client_reads++;
}

/* The process is about to wait for this event. */
static inline void
pgr_waits(uint32 event)
{
	uint32		class = event & 0xFF000000U;

	/* Disks, parallel workers and a client's full socket tell it nothing. */
	if (class != PG_WAIT_IO && class != PG_WAIT_IPC && event != WAIT_EVENT_CLIENT_WRITE)
		pgr_news++;
}

/* A statement has ended, or more of the client's commands have been read. */
static inline void
pgr_next_statement(void)
{
	pgr_statement_waited = false;
	pgr_statement_ends++;
	pgr_news++;
}

/* A transaction that has a snapshot asks for one again. */
static inline void
pgr_before_later_snapshot(void)
{
	if (pgr_replicated() &&
		((replication_consistency & PGR_CONSISTENCY_READS) || pgr_reads_after))
		pgr_do_before_later_snapshot();
}

/*
 * A transaction is committed, and nothing of it is left here: waits until all
 * members show it, if the session asks for that.  Raises nothing.
 */
static inline void
pgr_committed(void)
{
	if (unlikely(pgr_awaits_shown))
		pgr_do_committed();
}

/* ---------------- locks across members ---------------- */

/* The session has asked for a lock that the group may have to know of. */
extern PGDLLIMPORT bool pgr_takes_locks;

/* The transaction has row locks of the group that it may have to give back. */
extern PGDLLIMPORT bool pgr_tries_row;

extern bool pgr_do_lock(const LOCKTAG *tag, LOCKMODE mode, bool sessionLock,
						bool dontWait);
extern void pgr_do_unlocked(const LOCKTAG *tag, LOCKMODE mode);
extern void pgr_do_unlocked_all(void);
extern void pgr_do_unlocks_session(bool begins);
extern void pgr_do_wait_for_lockers(const LOCKTAG *tag, LOCKMODE mode);
extern bool pgr_do_lock_row(Relation rel, const ItemPointerData *tid, CommandId cid,
							LockTupleMode mode, LockWaitPolicy policy);
extern void pgr_do_lock_old_row(Relation rel, const ItemPointerData *tid, CommandId cid,
								HeapTuple newtup);
extern void pgr_do_lock_catalog_row(Oid catalog, const ItemPointerData *tid);
extern bool pgr_do_lock_new_row(Relation rel, HeapTuple tup);
extern bool pgr_do_await_duplicate(Relation rel, const ItemPointerData *tid);
extern bool pgr_do_await_conflict(Relation rel, const ItemPointerData *tid, LockTupleMode mode);
extern void pgr_do_row_done(bool is_locked);
extern void pgr_do_add_locks(LockData *data);
extern void pgr_do_add_blockers(int pid, Datum **pids, int *count);
extern void pgr_do_add_activity(FunctionCallInfo fcinfo, int pid);
extern bool pgr_do_signal_member(int pid, bool terminates);
extern bool pgr_do_meets_only_streams(const LOCKTAG *tag, LOCKMODE mode);
extern void pgr_do_lock_statement(bool begins);
extern bool pgr_do_passes_lock(int process, int pid, LOCK *lock, LOCKMODE mode);
extern bool pgr_do_forward_cancel(int pid, const uint8 *key, int length);

/* May this lock concern other members?  That of a catalog's reader never does. */
static inline bool
pgr_is_shared_lock(const LOCKTAG *tag, LOCKMODE mode)
{
	if (tag->locktag_type == LOCKTAG_RELATION)
		return tag->locktag_field2 >= FirstNormalObjectId || mode != AccessShareLock;
	return tag->locktag_type == LOCKTAG_ADVISORY || tag->locktag_type == LOCKTAG_OBJECT;
}

/*
 * A row of a catalog is about to be replaced or deleted.  This must come before
 * InplaceUpdateTupleLock, which a helper needs to apply a change of the row.
 */
static inline void
pgr_lock_catalog_row(Oid catalog, const ItemPointerData *tid)
{
	if (pgr_replicated())
		pgr_do_lock_catalog_row(catalog, tid);
}

extern void pgr_do_try_transaction(const LOCKTAG *tag, LOCKMODE mode);

/*
 * A lock is about to be taken: waits for the sessions of other members that are
 * in its way.  Returns false if "dontWait", and one is.
 */
static inline bool
pgr_lock(const LOCKTAG *tag, LOCKMODE mode, bool sessionLock, bool dontWait)
{
	if (!pgr_replicated())
		return true;
	/* ALTER DATABASE finds its row without SearchSysCacheLocked1() */
	if (tag->locktag_type == LOCKTAG_TUPLE && tag->locktag_field2 == DatabaseRelationId)
	{
		ItemPointerData tid;

		ItemPointerSet(&tid, tag->locktag_field3, tag->locktag_field4);
		pgr_do_lock_catalog_row(DatabaseRelationId, &tid);
	}
	if (dontWait && tag->locktag_type == LOCKTAG_TRANSACTION)
		pgr_do_try_transaction(tag, mode);
	return !pgr_is_shared_lock(tag, mode) || pgr_do_lock(tag, mode, sessionLock, dontWait);
}

/* Around the work of LOCK TABLE.  The second call is left out after an error. */
static inline void
pgr_lock_statement(bool begins)
{
	if (pgr_replicated())
		pgr_do_lock_statement(begins);
}

/*
 * May a process have a lock in spite of a conflict?  The caller holds the
 * lock's partition.  Raises nothing.
 */
#define pgr_passes_lock(proc, lock, mode) \
	(!(proc)->isRegularBackend && pgr_helper_slots() != 0 && \
	 pgr_do_passes_lock(GetNumberFromPGProc(proc), (proc)->pid, (lock), (mode)))

/* Another member may have a new value of a deferrable unique index, so all are checked again. */
extern PGDLLIMPORT bool pgr_rechecks_unique;
extern bool pgr_do_rechecks_entry(Relation index, const bool *isnull);

static inline bool
pgr_rechecks_entry(Relation index, const bool *isnull)
{
	return unlikely(pgr_rechecks_unique) && pgr_do_rechecks_entry(index, isnull);
}

extern void pgr_do_check_unique(Relation table, Oid index, HeapTuple tuple);

/* Such a check of a row is next: waits for those who add or remove its value elsewhere. */
static inline void
pgr_check_unique(Relation table, Oid index, TupleTableSlot *slot)
{
	if (pgr_replicated())
		pgr_do_check_unique(table, index, ExecFetchSlotHeapTuple(slot, false, NULL));
}

extern bool pgr_do_checks_again(Relation table, Oid index, HeapTuple tuple);

/* That check has passed.  Must it look again, for what has committed while it waited? */
static inline bool
pgr_checks_again(Relation table, Oid index, TupleTableSlot *slot)
{
	return pgr_replicated() &&
		pgr_do_checks_again(table, index, ExecFetchSlotHeapTuple(slot, false, NULL));
}

/* The process no longer has a lock in this mode.  Raises nothing. */
static inline void
pgr_unlocked(const LOCKTAG *tag, LOCKMODE mode)
{
	if (unlikely(pgr_takes_locks) && pgr_is_shared_lock(tag, mode))
		pgr_do_unlocked(tag, mode);
}

/*
 * Likewise for many locks.  At the end of a transaction, the advisory ones are
 * the last.
 */
static inline void
pgr_unlocked_all(LOCKMETHODID method)
{
	if (unlikely(pgr_takes_locks) && method == USER_LOCKMETHOD)
		pgr_do_unlocked_all();
}

/* The transaction is about to be rolled back at all levels.  Raises nothing. */
extern void pgr_do_aborts(void);

static inline void
pgr_aborts(void)
{
	if (unlikely(pgr_takes_locks))
		pgr_do_aborts();
}

/* A subtransaction is about to be rolled back.  Raises nothing. */
extern void pgr_do_aborts_subtransaction(SubTransactionId id);

static inline void
pgr_aborts_subtransaction(SubTransactionId id)
{
	if (unlikely(pgr_takes_locks))
		pgr_do_aborts_subtransaction(id);
}

/* Subtransactions have released their locks, and their parent goes on.  Raises nothing. */
extern void pgr_do_goes_on(void);

static inline void
pgr_goes_on(void)
{
	if (unlikely(pgr_takes_locks))
		pgr_do_goes_on();
}

/* Around the release of all locks of the session, one by one.  Raises nothing. */
static inline void
pgr_unlocks_session(bool begins)
{
	if (unlikely(pgr_takes_locks))
		pgr_do_unlocks_session(begins);
}

/* Waits for the transactions of other members whose locks conflict with this one. */
static inline void
pgr_wait_for_lockers(const LOCKTAG *tag, LOCKMODE mode)
{
	if (pgr_replicated() && pgr_is_shared_lock(tag, mode))
		pgr_do_wait_for_lockers(tag, mode);
}

/*
 * A row is about to be locked; no buffer is.  Returns false if it is to be
 * skipped.  pgr_row_done() follows, as it does the next two.
 */
static inline bool
pgr_lock_row(Relation rel, const ItemPointerData *tid, CommandId cid,
			 LockTupleMode mode, LockWaitPolicy policy)
{
	return !pgr_replicated() || pgr_do_lock_row(rel, tid, cid, mode, policy);
}

extern bool pgr_do_locks_ahead(Relation rel, bool keys_updated);

/*
 * An update has ended for which a row lock has waited.  May the heap lock the
 * later versions before pgr_lock_row() was called for them?
 */
static inline bool
pgr_locks_ahead(Relation rel, bool keys_updated)
{
	return !pgr_replicated() || pgr_do_locks_ahead(rel, keys_updated);
}

/* A row is about to be replaced by "newtup", or deleted if that is NULL. */
static inline void
pgr_lock_old_row(Relation rel, const ItemPointerData *tid, CommandId cid,
				 HeapTuple newtup)
{
	if (pgr_replicated())
		pgr_do_lock_old_row(rel, tid, cid, newtup);
}

/*
 * A row is about to be inserted speculatively.  Returns false if another member
 * may have used one of its keys since the search for a conflict.
 */
static inline bool
pgr_lock_new_row(Relation rel, TupleTableSlot *slot)
{
	bool		result = true;

	if (pgr_replicated())
	{
		bool		shouldFree;
		HeapTuple	tup = ExecFetchSlotHeapTuple(slot, true, &shouldFree);

		result = pgr_do_lock_new_row(rel, tup);
		if (shouldFree)
			pfree(tup);
	}
	return result;
}

/* What came of it.  After TM_Updated, the next version needs the same lock. */
static inline TM_Result
pgr_row_done(TM_Result result)
{
	if (unlikely(pgr_tries_row) && result != TM_Updated)
		pgr_do_row_done(result == TM_Ok);
	return result;
}

/*
 * ON CONFLICT DO NOTHING has found this row: waits for its writers on other
 * members.  Returns true if one has changed it.
 */
static inline bool
pgr_await_duplicate(Relation rel, const ItemPointerData *tid)
{
	return pgr_replicated() && pgr_do_await_duplicate(rel, tid);
}

/*
 * The same for DO UPDATE, which is going to lock the row in this mode.  At READ
 * COMMITTED the executor looks again by itself.  "mode" may not be evaluated.
 */
#define pgr_await_conflict(rel, tid, mode) \
	(IsolationUsesXactSnapshot() && pgr_replicated() && pgr_do_await_conflict(rel, tid, mode))

/* Adds the locks that only the group knows of, for pg_locks. */
static inline void
pgr_add_locks(LockData *data)
{
	if (pgr_helper_slots() != 0)
		pgr_do_add_locks(data);
}

/* Likewise for pg_blocking_pids(); the array is palloc'd. */
static inline void
pgr_add_blockers(int pid, Datum **pids, int *count)
{
	if (pgr_helper_slots() != 0)
		pgr_do_add_blockers(pid, pids, count);
}

/* Likewise for pg_stat_get_activity(), whose result is begun; -1 stands for all PIDs. */
static inline void
pgr_add_activity(FunctionCallInfo fcinfo, int pid)
{
	if (pgr_helper_slots() != 0)
		pgr_do_add_activity(fcinfo, pid);
}

/*
 * Is the lock taken, and only by helpers that apply transactions ahead of their
 * commits?  The group has granted it, so their origins have let go of it.
 */
static inline bool
pgr_meets_only_streams(const LOCKTAG *tag, LOCKMODE mode)
{
	return pgr_replicated() && pgr_do_meets_only_streams(tag, mode);
}

/* Signals a session of any member by its group PID.  Returns false if there is none. */
static inline bool
pgr_signal_member(int pid, bool terminates)
{
	return pgr_helper_slots() != 0 && pgr_do_signal_member(pid, terminates);
}

/*
 * Serves a client's cancel request on whichever member has its session.
 * Returns false if it has done nothing.
 */
static inline bool
pgr_forward_cancel(int pid, const uint8 *key, int length)
{
	return pgr_helper_slots() != 0 && pgr_do_forward_cancel(pid, key, length);
}

/* ---------------- sequences ---------------- */

/*
 * Do the values of sequences of this persistence come from the group?  A helper
 * has none to give.
 */
static inline bool
pgr_from_group(char relpersistence)
{
	return relpersistence == RELPERSISTENCE_PERMANENT &&
		(pgr_replicated() || unlikely(pgr_is_helper));
}

/* The next value of such a sequence. */
extern int64 pgr_do_nextval(Relation seqrel);

/* Takes the values that nobody has got yet out of a copy of its state.  nextval is locked out. */
extern void pgr_do_sequence_position(Relation seqrel, int64 *last_value, bool *is_called);

/* Sets such a sequence, to a value within its limits. */
extern void pgr_do_setval(Relation seqrel, int64 last_value, bool is_called);

/* The transaction gave a sequence new storage, with what it is to go on from. */
extern void pgr_do_sequence_replaced(Relation seqrel);

static inline void
pgr_sequence_replaced(Relation seqrel)
{
	if (pgr_replicated())
		pgr_do_sequence_replaced(seqrel);
}

/* ---------------- SQL ---------------- */

/* ALTER DATABASE ... START REPLICATION IN GROUP group [USING gcs] */
extern void pgr_start_replication(const char *dbname, const char *group,
								  const char *gcs, bool isTopLevel);

/* ALTER DATABASE ... STOP REPLICATION */
extern void pgr_stop_replication(const char *dbname, bool isTopLevel);

/* DROP DATABASE: refused for the first database of a group. */
extern void pgr_refuse_database(Oid dbid, const char *dbname);

/* What cannot be replicated is refused before it changes anything. */
extern void pgr_do_refuse_catalog(Relation rel);

/* A statement is about to modify rows of this relation: no catalog. */
static inline void
pgr_refuse_catalog(Relation rel)
{
	if (pgr_replicated())
		pgr_do_refuse_catalog(rel);
}

/* ---------------- two-phase commit ---------------- */

struct GlobalTransactionData;

/*
 * Like pgr_pre_commit(), for PREPARE TRANSACTION.  If the transaction has its
 * place in the order of a group, *gxact is its entry, and pgr_prepared() must
 * follow.  That raises nothing.
 */
extern bool pgr_do_pre_prepare(const char *gid, struct GlobalTransactionData **gxact);
extern void pgr_do_prepared(void);

/* Between these two calls. */
extern PGDLLIMPORT bool pgr_prepares;

static inline bool
pgr_pre_prepare(const char *gid, struct GlobalTransactionData **gxact)
{
	if (unlikely(pgr_enabled || pgr_is_helper || pgr_reads))
		return pgr_do_pre_prepare(gid, gxact);
	return true;
}

static inline void
pgr_prepared(void)
{
	if (unlikely(pgr_prepares))
		pgr_do_prepared();
}

/* Do later transactions of a group wait for what this process does now? */
static inline bool
pgr_holds_order(void)
{
	return unlikely(pgr_prepares || pgr_is_helper);
}

/* twophase.c and lock.c */
extern TransactionId TwoPhaseFindGid(const char *gid, Oid *owner, Oid *database);
extern bool TwoPhaseHasPrepared(void);
extern void CheckForSessionAndXactLocks(void);

/* A foreign table is about to be modified. */
extern void pgr_do_foreign_write(Relation rel);

static inline void
pgr_foreign_write(Relation rel)
{
	if (pgr_replicated())
		pgr_do_foreign_write(rel);
}

/* The transaction has done so. */
extern PGDLLIMPORT bool pgr_writes_foreign;

/* Makes sure that the transaction won't lose against another one any more. */
extern void pgr_do_before_foreign_commit(void);

static inline void
pgr_before_foreign_commit(void)
{
	if (unlikely(pgr_writes_foreign))
		pgr_do_before_foreign_commit();
}

/* ---------------- all databases ---------------- */

/*
 * ALTER SYSTEM START REPLICATION: the group, and the value of USING or NULL.
 * ALTER SYSTEM UPDATE REPLICATION has no arguments.
 */
extern void pgr_start_server_replication(List *args);

/* A statement about a database is run only for its checks, and rolled back. */
extern PGDLLIMPORT bool pgr_checks_database;
extern void pgr_do_database_checked(Oid dbid, Oid template_id, Oid owner);

/* Such a statement has found other sessions in the database. */
extern PGDLLIMPORT bool pgr_met_backends;

/* Returns true if the library waits for them, without the lock that helpers need to start. */
static inline bool
pgr_waits_for_backends_itself(void)
{
	pgr_met_backends = pgr_checks_database;
	return pgr_met_backends;
}

/* Such a statement has passed them.  Returns true if it must return now. */
static inline bool
pgr_only_checks_database(Oid dbid, Oid template_id, Oid owner)
{
	if (unlikely(pgr_checks_database))
		pgr_do_database_checked(dbid, template_id, owner);
	return pgr_checks_database;
}

/*
 * Is this process not in the way of such a statement, or not to be ended by
 * it?  Raises nothing.
 */
extern bool pgr_overlooks_backend(const PGPROC *proc, bool terminates);

/* The files of the database that this process creates were copied ahead. */
extern PGDLLIMPORT bool pgr_has_copied_template;

/* A process has the lock to enter a database.  Waits while that is copied as a template. */
extern void pgr_do_await_template_copies(Oid dbid);

static inline void
pgr_await_template_copies(Oid dbid)
{
	if (pgr_takes_part)
		pgr_do_await_template_copies(dbid);
}

/* dbcommands.c */
extern void CreateDatabaseUsingWalLog(Oid src_dboid, Oid dst_dboid, Oid src_tsid, Oid dst_tsid);
extern void remove_dbtablespaces(Oid db_id);

/* Is a relation logged after all, so that all members have its content? */
static inline bool
pgr_shares_unlogged(void)
{
	return pgr_replicated() && replication_unlogged_tables != PGR_UNLOGGED_LOCAL;
}

/*
 * A background worker has connected to its database.  If it is to run on one
 * member only, waits until this is that member.
 */
extern void pgr_do_worker_connected(void);

static inline void
pgr_worker_connected(void)
{
	if (pgr_helper_slots() != 0)
		pgr_do_worker_connected();
}

/* ---------------- schema changes ---------------- */

/*
 * The schema is being changed, so locks are captured.  Invalidations, and changes
 * of catalogs and files, are always reported.
 */
extern PGDLLIMPORT bool pgr_captures_schema;

/*
 * May this member take this OID for a new row of a catalog?  Rows that come from
 * other members have OIDs that only those take.
 */
extern bool pgr_do_may_take_oid(Relation rel, Oid oid);

static inline bool
pgr_may_take_oid(Relation rel, Oid oid)
{
	return pgr_helper_slots() == 0 || pgr_do_may_take_oid(rel, oid);
}

/* A lock is held on a relation (class pg_class), or on another object. */
extern void pgr_do_object_locked(Oid classid, Oid objid, LOCKMODE mode);

static inline void
pgr_object_locked(Oid classid, Oid objid, LOCKMODE mode)
{
	if (unlikely(pgr_captures_schema))
		pgr_do_object_locked(classid, objid, mode);
}

/* A file was created; it goes if the transaction is rolled back. */
extern void pgr_do_storage_created(const RelFileLocator *locator,
								   char relpersistence);

static inline void
pgr_storage_created(const RelFileLocator *locator, char relpersistence)
{
	if (unlikely(pgr_enabled))
		pgr_do_storage_created(locator, relpersistence);
}

/* The file of a relation goes when the transaction commits. */
extern void pgr_do_storage_dropped(Relation rel);

static inline void
pgr_storage_dropped(Relation rel)
{
	if (unlikely(pgr_enabled))
		pgr_do_storage_dropped(rel);
}

/* This file stays after all when the transaction commits. */
extern void pgr_do_storage_preserved(const RelFileLocator *locator);

static inline void
pgr_storage_preserved(const RelFileLocator *locator)
{
	if (unlikely(pgr_enabled))
		pgr_do_storage_preserved(locator);
}

/* The new file of a relation has got the content of the old one. */
extern void pgr_do_storage_copied(Relation rel, const RelFileLocator *locator);

static inline void
pgr_storage_copied(Relation rel, const RelFileLocator *locator)
{
	if (unlikely(pgr_enabled))
		pgr_do_storage_copied(rel, locator);
}

/* What happens to catalogs and files between two calls belongs to this server. */
extern void pgr_do_local_work(bool begins);

static inline void
pgr_local_work(bool begins)
{
	if (pgr_helper_slots() != 0)
		pgr_do_local_work(begins);
}

/* The rows of a table are about to change, and no call will report them. */
extern void pgr_do_raw_write(Relation rel);

static inline void
pgr_raw_write(Relation rel)
{
	if (unlikely(pgr_enabled))
		pgr_do_raw_write(rel);
}

/* The rows of a table are about to be checked against a new constraint. */
extern void pgr_do_check_rows(Relation rel, bool is_foreign_key);

static inline void
pgr_check_rows(Relation rel, bool is_foreign_key)
{
	if (unlikely(pgr_enabled))
		pgr_do_check_rows(rel, is_foreign_key);
}

/*
 * ALTER TABLE is about to read the rows of a table, which have the layout
 * "olddesc": to write them into a new heap, or without one to check them.
 */
extern void pgr_do_begin_rewrite(Relation oldrel, TupleDesc olddesc, Relation newrel);

static inline void
pgr_begin_rewrite(Relation oldrel, TupleDesc olddesc, Relation newrel)
{
	if (newrel == NULL)
		pgr_check_rows(oldrel, false);
	else if (unlikely(pgr_enabled))
		pgr_do_begin_rewrite(oldrel, olddesc, newrel);
}

extern void pgr_do_end_rewrite(Relation oldrel, Relation newrel);

static inline void
pgr_end_rewrite(Relation oldrel, Relation newrel)
{
	if (newrel != NULL && unlikely(pgr_enabled))
		pgr_do_end_rewrite(oldrel, newrel);
}

/* Must an index stay invalid when it is rebuilt, because only this member has it? */
extern bool pgr_do_stays_invalid(Oid indexid);

static inline bool
pgr_stays_invalid(Oid indexid)
{
	return unlikely(pgr_enabled || pgr_is_helper) && pgr_do_stays_invalid(indexid);
}

/* An index is about to be built. */
extern void pgr_do_index_built(Relation table, Relation index, bool isreindex);

static inline void
pgr_index_built(Relation table, Relation index, bool isreindex)
{
	if (unlikely(pgr_enabled))
		pgr_do_index_built(table, index, isreindex);
}

/* The empty file of a sequence is about to get this tuple. */
extern void pgr_do_sequence_filled(Relation seqrel, HeapTuple tuple);

static inline void
pgr_sequence_filled(Relation seqrel, HeapTuple tuple)
{
	if (unlikely(pgr_enabled))
		pgr_do_sequence_filled(seqrel, tuple);
}

/* sequence.c */
extern void fill_seq_with_data(Relation rel, HeapTuple tuple);

/*
 * All rows of a table are about to have all columns, so the values for columns
 * that a row lacks go.
 */
extern void pgr_do_missing_cleared(Oid relid);

static inline void
pgr_missing_cleared(Oid relid)
{
	if (unlikely(pgr_enabled))
		pgr_do_missing_cleared(relid);
}

/* What sessions know of a relation (0: of any) is void from this command on. */
extern void pgr_do_relcache_invalidated(Oid relid, char persistence);

static inline void
pgr_relcache_invalidated(Oid relid, char persistence)
{
	if (unlikely(pgr_enabled))
		pgr_do_relcache_invalidated(relid, persistence);
}

/* Likewise what logical decoding knows of it. */
extern void pgr_do_relsync_invalidated(Oid relid);

static inline void
pgr_relsync_invalidated(Oid relid)
{
	if (unlikely(pgr_enabled))
		pgr_do_relsync_invalidated(relid);
}

/* Likewise all cached rows of a catalog. */
extern void pgr_do_catalog_invalidated(Oid catalog);

static inline void
pgr_catalog_invalidated(Oid catalog)
{
	if (unlikely(pgr_enabled))
		pgr_do_catalog_invalidated(catalog);
}

/* Likewise one row, which may not have changed. */
extern void pgr_do_tuple_invalidated(Relation rel, HeapTuple tuple);

static inline void
pgr_tuple_invalidated(Relation rel, HeapTuple tuple)
{
	if (unlikely(pgr_enabled))
		pgr_do_tuple_invalidated(rel, tuple);
}

/* inval.c */
extern void CacheInvalidateChangedTuple(Relation relation, HeapTuple tuple, HeapTuple newtuple);

/* ---------------- maintenance ---------------- */

/*
 * REINDEX CONCURRENTLY has built the index *newid, which is to take the place of
 * *oldid.  All members know an index by the same OID.  So in a replicated
 * database the two swap their files instead, and these variables their values.
 */
extern bool pgr_do_swap_index_files(Oid *newid, Oid *oldid);

static inline bool
pgr_swap_index_files(Oid *newid, Oid *oldid)
{
	return pgr_helper_slots() != 0 && pgr_do_swap_index_files(newid, oldid);
}

/*
 * Does a table that VACUUM FULL or CLUSTER writes anew keep this TOAST table
 * although it no longer needs one?  Other members have it as well.
 */
extern bool pgr_do_keeps_toast_table(void);

static inline bool
pgr_keeps_toast_table(Oid toastid)
{
	return OidIsValid(toastid) && !pgr_captures_schema &&
		pgr_helper_slots() != 0 && pgr_do_keeps_toast_table();
}

/*
 * CREATE INDEX CONCURRENTLY is about to build the index, or to mark it valid
 * ("built").  The other members build it from their own rows.
 */
extern void pgr_do_await_index(Oid indexid, bool built);

static inline void
pgr_await_index(Oid indexid, bool built)
{
	if (pgr_helper_slots() != 0)
		pgr_do_await_index(indexid, built);
}

/* ---------------- TRUNCATE ---------------- */

/* This relation is locked, and is about to be truncated. */
extern void pgr_do_truncates(Relation rel);

static inline void
pgr_truncates(Relation rel)
{
	if (pgr_replicated())
		pgr_do_truncates(rel);
}

/* These relations have just been truncated; AFTER triggers have not run yet. */
extern void pgr_do_capture_truncate(List *rels, bool cascade, bool restart_seqs);

static inline void
pgr_capture_truncate(List *rels, bool cascade, bool restart_seqs)
{
	if (unlikely(pgr_enabled))
		pgr_do_capture_truncate(rels, cascade, restart_seqs);
}

/* ---------------- triggers ---------------- */

struct TriggerData;

/*
 * Around the function of a trigger.  pgr_end_trigger() also after an error; it
 * gets what pgr_begin_trigger() returned, and raises nothing.
 */
extern bool pgr_do_begin_trigger(const struct TriggerData *data);
extern void pgr_do_end_trigger(bool outer);

static inline bool
pgr_begin_trigger(const struct TriggerData *data)
{
	return unlikely(pgr_enabled) && pgr_do_begin_trigger(data);
}

static inline void
pgr_end_trigger(bool outer)
{
	if (unlikely(pgr_enabled))
		pgr_do_end_trigger(outer);
}

/*
 * Does this process fire triggers now?  A helper calls those of replicated
 * tables by itself; meanwhile pgr_enabled is set there, and what they do fires
 * others.
 */
static inline bool
pgr_fires_triggers(void)
{
	return likely(!pgr_is_helper) || pgr_enabled;
}

/* NOTIFY in a helper: in a trigger it is refused. */
extern void pgr_do_refuse_notify(void);

static inline void
pgr_refuse_notify(void)
{
	if (unlikely(pgr_is_helper && pgr_enabled))
		pgr_do_refuse_notify();
}

/* ---------------- subscriptions ---------------- */

/*
 * Does this server run the subscriptions of this database now?  Of a database
 * that is replicated one member of its group does.  Raises nothing.
 */
extern bool pgr_runs_subscriptions(Oid dbid);

/*
 * The apply worker of a subscription begins: drops the slots with which tables
 * have caught up.  The member that had copied them was lost before it did so.
 */
struct WalReceiverConn;
extern void pgr_drop_left_slots(struct WalReceiverConn *publisher, Oid subscription);

/*
 * Is the error that a worker of a subscription has caught about the group?  Then
 * the worker is started again, and the subscription is not disabled.
 */
static inline bool
pgr_subscription_recovers(void)
{
	int			code = geterrcode();

	return pgr_replicated() &&
		(code == ERRCODE_T_R_SERIALIZATION_FAILURE ||
		 code == ERRCODE_READ_ONLY_SQL_TRANSACTION ||
		 ERRCODE_TO_CATEGORY(code) == MAKE_SQLSTATE('P', 'R', '0', '0', '0'));
}

extern void pgr_do_subscription_begins(XLogRecPtr start);

/*
 * The apply worker of a subscription begins: waits until this member has all
 * that another one may have told the publisher of.  If that is beyond "start",
 * where the publisher was asked to begin, it is an error.
 */
static inline void
pgr_subscription_begins(XLogRecPtr start)
{
	if (pgr_replicated())
		pgr_do_subscription_begins(start);
}

/* ---------------- base backups ---------------- */

extern bool pgr_do_leaves_out(const char *path);

/* Is a base backup made without this file of the data directory? */
static inline bool
pgr_leaves_out(const char *path)
{
	return pgr_helper_slots() != 0 && pgr_do_leaves_out(path);
}

#endif							/* POSTGRES_R_H */
