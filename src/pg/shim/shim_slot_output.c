/*
 * Shows an output plugin positions in place of LSNs.
 *
 * These functions stand between the reorder buffer and its callbacks, which
 * take the location of each write from the same fields as plugins do.  The
 * reorder buffer needs its LSNs back even after an error, to remove its files.
 */
#include "shim.h"

#include "replication/logical.h"
#include "replication/reorderbuffer.h"

/* A process decodes one slot at a time. */
static bool is_two_phase;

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

/* Makes a call while the transaction seems to end at "end", and a change to be the next one. */
#define SHOW(txn, final, end, change_lsn, call) \
	do { \
		TransactionId xid = (txn)->xid; \
		XLogRecPtr	first_lsn = (txn)->first_lsn; \
		XLogRecPtr	final_lsn = (txn)->final_lsn; \
		XLogRecPtr	end_lsn = (txn)->end_lsn; \
		XLogRecPtr *changed = (change_lsn); \
		XLogRecPtr	changed_lsn = changed != NULL ? *changed : InvalidXLogRecPtr; \
		if (is_two_phase && TransactionIdIsValid(shown.xid)) \
			(txn)->xid = shown.xid; \
		(txn)->first_lsn = shown.begin; \
		(txn)->final_lsn = (final); \
		(txn)->end_lsn = (end); \
		if (changed != NULL) \
			*changed = next_change(); \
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

#define COMMITTED(txn, call) SHOW(txn, shown.commit, shown.end, NULL, call)
#define PREPARED(txn, call) SHOW(txn, shown.prepared - 1, shown.prepared, NULL, call)
#define CHANGED(txn, change, call) SHOW(txn, shown.commit, shown.end, &(change)->lsn, call)

static void
begin(ReorderBuffer *rb, ReorderBufferTXN *txn)
{
	COMMITTED(txn, inner.begin(rb, txn));
}

static void
begin_prepare(ReorderBuffer *rb, ReorderBufferTXN *txn)
{
	PREPARED(txn, inner.begin_prepare(rb, txn));
}

static void
rollback_prepared(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr prepare_end_lsn,
				  TimestampTz prepare_time)
{
	COMMITTED(txn, inner.rollback_prepared(rb, txn, shown.prepared, prepare_time));
}

/* Callbacks that come in several kinds with the same arguments. */
#define AT_POSITION(callback, AS, position) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr lsn) \
	{ \
		AS(txn, inner.callback(rb, txn, position)); \
	}
#define OF_CHANGE(callback) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, Relation relation, \
			 ReorderBufferChange *change) \
	{ \
		CHANGED(txn, change, inner.callback(rb, txn, relation, change)); \
	}
#define OF_TRUNCATE(callback) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, int count, Relation relations[], \
			 ReorderBufferChange *change) \
	{ \
		CHANGED(txn, change, inner.callback(rb, txn, count, relations, change)); \
	}
#define OF_MESSAGE(callback) \
	static void \
	callback(ReorderBuffer *rb, ReorderBufferTXN *txn, XLogRecPtr lsn, bool transactional, \
			 const char *prefix, Size size, const char *text) \
	{ \
		lsn = next_change(); \
		if (txn == NULL) \
			inner.callback(rb, txn, lsn, transactional, prefix, size, text); \
		else \
			COMMITTED(txn, inner.callback(rb, txn, lsn, transactional, prefix, size, text)); \
	}

AT_POSITION(commit, COMMITTED, shown.commit)
AT_POSITION(commit_prepared, COMMITTED, shown.commit)
AT_POSITION(stream_commit, COMMITTED, shown.commit)
AT_POSITION(prepare, PREPARED, shown.prepared - 1)
AT_POSITION(stream_start, COMMITTED, shown_change)
AT_POSITION(stream_stop, COMMITTED, shown_change)
AT_POSITION(stream_abort, COMMITTED, shown_change)
OF_CHANGE(apply_change)
OF_CHANGE(stream_change)
OF_TRUNCATE(apply_truncate)
OF_TRUNCATE(stream_truncate)
OF_MESSAGE(message)
OF_MESSAGE(stream_message)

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
pgr_shim_show_positions(LogicalDecodingContext *ctx)
{
	ReorderBuffer *rb = ctx->reorder;

	/* What is sent before its PREPARE would have this member's XID. */
	is_two_phase = ctx->twophase;
	ctx->streaming &= !is_two_phase;

	inner = *rb;
	rb->begin = begin;
	rb->apply_change = apply_change;
	rb->apply_truncate = apply_truncate;
	rb->commit = commit;
	rb->message = message;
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
