/*
 * Shows an output plugin the IDs of the group in place of XIDs, and for a
 * failover slot positions in place of LSNs.
 *
 * These functions stand between the reorder buffer and its callbacks, which
 * take the location of each write from the same fields as plugins do.  The
 * reorder buffer needs its LSNs back even after an error, to remove its files.
 */
#include "shim.h"

#include "replication/logical.h"
#include "replication/postgres_r_failover.h"
#include "replication/reorderbuffer.h"

/* A process decodes one slot at a time. */
static bool is_two_phase;

/* The last XID that was translated, and the result. */
static TransactionId known_xid;
static TransactionId known_id;

/* What these functions stand in for. */
static ReorderBuffer inner;
static LogicalDecodeFilterPrepareCB inner_filter_prepare;
static LogicalOutputPluginWriterUpdateProgress inner_update_progress;

/* For the record that is being decoded. */
static PgrOutput shown;
static XLogRecPtr shown_change;

void
pgr_shim_set_output(PgrOutput positions)
{
	shown = positions;
	shown_change = positions.begin;
}

static XLogRecPtr
next_change(void)
{
	if (shown_change < shown.last_change)
		shown_change++;
	return shown_change;
}

/*
 * A transaction that is sent in several parts must keep one ID.  Before its
 * turn it has none of the group, and a slot of one member does not know which
 * release has sent its PREPARE.
 */
static TransactionId
shown_xid(ReorderBufferTXN *txn, bool is_streamed)
{
	if (is_two_phase && TransactionIdIsValid(shown.xid))
		return shown.xid;
	if (is_streamed || rbtxn_is_prepared(txn))
		return txn->xid;
	if (known_xid != txn->xid)
	{
		known_id = pgr_decoded_xid(txn->xid);
		known_xid = txn->xid;
	}
	return known_id;
}

#define POSITION(position, lsn) (pgr_translates ? (position) : (lsn))

/* Makes a call while the transaction seems to end at "end", and a change to be the next one. */
#define SHOW(txn, is_streamed, final, end, change_lsn, call) \
	do { \
		TransactionId xid = (txn)->xid; \
		XLogRecPtr	first_lsn = (txn)->first_lsn; \
		XLogRecPtr	final_lsn = (txn)->final_lsn; \
		XLogRecPtr	end_lsn = (txn)->end_lsn; \
		XLogRecPtr *changed = (change_lsn); \
		XLogRecPtr	changed_lsn = changed != NULL ? *changed : InvalidXLogRecPtr; \
		(txn)->xid = shown_xid(txn, is_streamed); \
		(txn)->first_lsn = POSITION(shown.begin, first_lsn); \
		(txn)->final_lsn = POSITION(final, final_lsn); \
		(txn)->end_lsn = POSITION(end, end_lsn); \
		if (changed != NULL) \
			*changed = POSITION(next_change(), changed_lsn); \
		PG_TRY(); \
		{ \
			call; \
		} \
		PG_FINALLY(); \
		{ \
			(txn)->xid = xid; \
			(txn)->first_lsn = first_lsn; \
			(txn)->final_lsn = final_lsn; \
			(txn)->end_lsn = end_lsn; \
			if (changed != NULL) \
				*changed = changed_lsn; \
		} \
		PG_END_TRY(); \
	} while (0)

#define COMMITTED(txn, change_lsn, call) SHOW(txn, false, shown.commit, shown.end, change_lsn, call)
#define STREAMED(txn, change_lsn, call) SHOW(txn, true, shown.commit, shown.end, change_lsn, call)
#define PREPARED(txn, change_lsn, call) \
	SHOW(txn, false, shown.prepared - 1, shown.prepared, change_lsn, call)

static void
begin(ReorderBuffer *rb, ReorderBufferTXN *txn)
{
	COMMITTED(txn, NULL, inner.begin(rb, txn));
}

static void
begin_prepare(ReorderBuffer *rb, ReorderBufferTXN *txn)
{
	PREPARED(txn, NULL, inner.begin_prepare(rb, txn));
}

static void
rollback_prepared(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr prepare_end_lsn,
				  TimestampTz prepare_time)
{
	COMMITTED(txn, NULL, inner.rollback_prepared(rb, txn, shown.prepared, prepare_time));
}

/* Callbacks that come in several kinds with the same arguments. */
#define AT_POSITION(callback, AS, position) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr lsn) \
	{ \
		AS(txn, NULL, inner.callback(rb, txn, POSITION(position, lsn))); \
	}
#define OF_CHANGE(callback, AS) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, Relation relation, \
			 ReorderBufferChange *change) \
	{ \
		AS(txn, &change->lsn, inner.callback(rb, txn, relation, change)); \
	}
#define OF_TRUNCATE(callback, AS) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, int count, Relation relations[], \
			 ReorderBufferChange *change) \
	{ \
		AS(txn, &change->lsn, inner.callback(rb, txn, count, relations, change)); \
	}
#define OF_MESSAGE(callback, AS) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr lsn, bool transactional, \
			 const char *prefix, Size size, const char *text) \
	{ \
		lsn = POSITION(next_change(), lsn); \
		if (!transactional) \
			inner.callback(rb, NULL, lsn, transactional, prefix, size, text); \
		else \
			AS(txn, NULL, inner.callback(rb, txn, lsn, transactional, prefix, size, text)); \
	}

AT_POSITION(commit, COMMITTED, shown.commit)
AT_POSITION(commit_prepared, COMMITTED, shown.commit)
AT_POSITION(stream_commit, STREAMED, shown.commit)
AT_POSITION(prepare, PREPARED, shown.prepared - 1)
AT_POSITION(stream_start, STREAMED, shown_change)
AT_POSITION(stream_stop, STREAMED, shown_change)
AT_POSITION(stream_abort, STREAMED, shown_change)
OF_CHANGE(apply_change, COMMITTED)
OF_CHANGE(stream_change, STREAMED)
OF_TRUNCATE(apply_truncate, COMMITTED)
OF_TRUNCATE(stream_truncate, STREAMED)
OF_MESSAGE(message, COMMITTED)
OF_MESSAGE(stream_message, STREAMED)

/* What only this member has prepared is decoded at its commit: no other member could finish it. */
static bool
filter_prepare(LogicalDecodingContext *ctx, TransactionId xid, const char *gid)
{
	return !TransactionIdIsValid(shown.xid) ||
		(inner_filter_prepare != NULL && inner_filter_prepare(ctx, xid, gid));
}

/* The WAL sender measures lag by LSNs. */
static void
update_progress(LogicalDecodingContext *ctx, XLogRecPtr lsn, TransactionId xid, bool is_skipped)
{
	inner_update_progress(ctx, ctx->reader->EndRecPtr, xid, is_skipped);
}

void
pgr_shim_wrap_output(LogicalDecodingContext *ctx)
{
	ReorderBuffer *rb = ctx->reorder;

	is_two_phase = pgr_translates && ctx->twophase;
	known_xid = InvalidTransactionId;

	inner = *rb;
	rb->begin = begin;
	rb->apply_change = apply_change;
	rb->apply_truncate = apply_truncate;
	rb->commit = commit;
	rb->message = message;
	if (!pgr_translates)
		return;

	/* What is sent before its PREPARE would have this member's XID. */
	ctx->streaming &= !is_two_phase;

	rb->begin_prepare = begin_prepare;
	rb->prepare = prepare;
	rb->commit_prepared = commit_prepared;
	rb->rollback_prepared = rollback_prepared;
	rb->stream_start = stream_start;
	rb->stream_stop = stream_stop;
	rb->stream_abort = stream_abort;
	rb->stream_commit = stream_commit;
	rb->stream_change = stream_change;
	rb->stream_message = stream_message;
	rb->stream_truncate = stream_truncate;

	inner_filter_prepare = ctx->callbacks.filter_prepare_cb;
	ctx->callbacks.filter_prepare_cb = filter_prepare;
	inner_update_progress = ctx->update_progress;
	if (inner_update_progress != NULL)
		ctx->update_progress = update_progress;
}
