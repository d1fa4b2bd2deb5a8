/*-------------------------------------------------------------------------
 *
 * postgres_r_failover.h
 *	  What replication slots and logical decoding call in the Postgres-R
 *	  library.  See postgres_r.h.
 *
 * All members of a group have its failover slots.  Their consumers get
 * positions in place of LSNs, which mean the same on every member.  For any
 * other slot these calls return the LSN that they are given.
 *
 * src/include/replication/postgres_r_failover.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_FAILOVER_H
#define POSTGRES_R_FAILOVER_H

#include "access/xlog.h"
#include "access/xlogreader.h"
#include "fmgr.h"
#include "replication/postgres_r.h"

struct LogicalDecodingContext;

/* This process uses a failover slot for a consumer. */
extern PGDLLIMPORT bool pgr_translates;

extern bool pgr_do_slot_is_shared(const char *name);
extern XLogRecPtr pgr_do_reads_lsn(XLogRecPtr lsn);
extern XLogRecPtr pgr_do_emitted_message(XLogRecPtr lsn, bool transactional);
extern XLogRecPtr pgr_do_own_lsn(XLogRecPtr value, bool is_needed);
extern void pgr_do_relates_lsns(XLogRecPtr *a, XLogRecPtr *b);
extern bool pgr_do_slot_creates(const char *name, bool is_lasting, bool failover);
extern void pgr_do_slot_announce(void);
extern XLogRecPtr pgr_do_slot_created(XLogRecPtr lsn);
extern void pgr_do_slot_alters(const bool *failover, const bool *two_phase);
extern bool pgr_do_slot_drops(const char *name, bool nowait);
extern void pgr_do_slot_wanted(const char *name);
extern bool pgr_do_slot_awaits(int pid);
extern void pgr_do_slot_released(void);
extern void pgr_do_slot_decodes(struct LogicalDecodingContext *ctx);
extern void pgr_do_slot_record(XLogReaderState *record);
extern XLogRecPtr pgr_do_slot_position(XLogRecPtr lsn);
extern void pgr_do_slot_replied(XLogRecPtr *write, XLogRecPtr *flush, XLogRecPtr *apply,
								XLogRecPtr sent);
extern XLogRecPtr pgr_do_slot_confirms(void);
extern void pgr_do_slot_consumed(XLogRecPtr lsn);

/* ---------------- the life of a slot ---------------- */

/*
 * Does a client's new logical slot fail over although it has not asked for
 * that?  Copies of slots and those of extensions never do.
 */
static inline bool
pgr_slot_is_shared(const char *name, bool temporary)
{
	return !temporary && pgr_helper_slots() != 0 && pgr_do_slot_is_shared(name);
}

/*
 * Before a slot is created; "is_lasting" if it is logical and not temporary.
 * Returns whether it fails over.
 */
static inline bool
pgr_slot_creates(const char *name, bool is_lasting, bool failover)
{
	return pgr_helper_slots() != 0 ? pgr_do_slot_creates(name, is_lasting, failover) : failover;
}

/* Before a new logical slot reserves WAL: lets the other members make their copies. */
static inline void
pgr_slot_announce(void)
{
	if (pgr_helper_slots() != 0)
		pgr_do_slot_announce();
}

/* The new logical slot begins at this LSN.  Returns what its creator is told. */
static inline XLogRecPtr
pgr_slot_created(XLogRecPtr lsn)
{
	return pgr_helper_slots() != 0 ? pgr_do_slot_created(lsn) : lsn;
}

/* Before the acquired slot is altered.  NULL stands for no change. */
static inline void
pgr_slot_alters(const bool *failover, const bool *two_phase)
{
	if (pgr_helper_slots() != 0)
		pgr_do_slot_alters(failover, two_phase);
}

/* Drops a failover slot on all members.  Returns false for any other name. */
static inline bool
pgr_slot_drops(const char *name, bool nowait)
{
	return pgr_helper_slots() != 0 && pgr_do_slot_drops(name, nowait);
}

/*
 * Before a slot is acquired for a consumer: waits until this member knows what
 * the group knows of it, and has flushed what the group has committed.
 */
static inline void
pgr_slot_wanted(const char *name)
{
	if (pgr_helper_slots() != 0)
		pgr_do_slot_wanted(name);
}

/* If this process has the slot only to keep it up to date, sleeps and returns true. */
static inline bool
pgr_slot_awaits(int pid)
{
	return pgr_helper_slots() != 0 && pgr_do_slot_awaits(pid);
}

/* Raises nothing. */
static inline void
pgr_slot_released(void)
{
	if (pgr_helper_slots() != 0)
		pgr_do_slot_released();
}

/* ---------------- consumers ---------------- */

/*
 * A session reads the current LSN, and may give it to a slot, or compare it
 * with what a consumer has reached.  Returns what it gets, which may be a
 * position.
 */
static inline XLogRecPtr
pgr_reads_lsn(XLogRecPtr lsn)
{
	return pgr_helper_slots() != 0 ? pgr_do_reads_lsn(lsn) : lsn;
}

/* The same for the LSN of a logical decoding message. */
static inline XLogRecPtr
pgr_emitted_message(XLogRecPtr lsn, bool transactional)
{
	return pgr_helper_slots() != 0 ? pgr_do_emitted_message(lsn, transactional) : lsn;
}

/* No LSN of WAL has this bit, and all positions have. */
#define PGR_POSITION_BIT (UINT64CONST(1) << 62)

/* The place in this server's WAL of a value that a session has got by these two. */
static inline XLogRecPtr
pgr_own_lsn(XLogRecPtr value)
{
	return unlikely(value & PGR_POSITION_BIT) && pgr_helper_slots() != 0 ?
		pgr_do_own_lsn(value, true) : value;
}

/* The same before bytes are subtracted.  Any other position stays as it is. */
static inline XLogRecPtr
pgr_goes_back_from(XLogRecPtr value)
{
	return unlikely(value & PGR_POSITION_BIT) && pgr_helper_slots() != 0 ?
		pgr_do_own_lsn(value, false) : value;
}

/*
 * Lets an expression compare such a value with an LSN.  An index calls the
 * operator without an expression, and keeps the order of the numbers.
 */
static inline void
pgr_compares_lsns(FunctionCallInfo fcinfo, XLogRecPtr *a, XLogRecPtr *b)
{
	if (unlikely((*a ^ *b) & PGR_POSITION_BIT) && pgr_helper_slots() != 0 &&
		fcinfo->flinfo != NULL && fcinfo->flinfo->fn_expr != NULL)
		pgr_do_relates_lsns(a, b);
}

/* Lets the difference of such values count bytes. */
static inline void
pgr_subtracts_lsns(XLogRecPtr *a, XLogRecPtr *b)
{
	if (unlikely((*a | *b) & PGR_POSITION_BIT) && pgr_helper_slots() != 0)
		pgr_do_relates_lsns(a, b);
}

extern void pgr_flush_commits(void);

/* How far a WAL sender can go.  That includes all commits of the group that this member shows. */
static inline XLogRecPtr
pgr_reads_flush_lsn(void)
{
	if (pgr_helper_slots() != 0)
		pgr_flush_commits();
	return GetFlushRecPtr(NULL);
}

/*
 * The next three follow the acquisition of a slot, and take a consumer's value.
 * Every server calls them, because one that has left its group must refuse a
 * position, too.
 */

/* START_REPLICATION.  Returns the LSN at which the output starts. */
extern XLogRecPtr pgr_slot_streams(XLogRecPtr start);

/*
 * The same for the SQL functions.  Turns "upto" into an LSN, and may raise the
 * end of WAL.
 */
extern XLogRecPtr pgr_slot_reads(XLogRecPtr *upto, XLogRecPtr *end, bool consumes);

/* pg_replication_slot_advance(), which has made "lsn" of "wanted".  Returns the LSN. */
extern XLogRecPtr pgr_slot_advances(XLogRecPtr wanted, XLogRecPtr lsn);

/* The group's ID of a transaction that has had its turn, or else its XID. */
extern TransactionId pgr_decoded_xid(TransactionId xid);

/* Lets the output plugin see positions, and the IDs of the group. */
static inline void
pgr_slot_decodes(struct LogicalDecodingContext *ctx)
{
	if (pgr_helper_slots() != 0)
		pgr_do_slot_decodes(ctx);
}

/* Before a record is decoded. */
static inline void
pgr_slot_record(XLogReaderState *record)
{
	if (unlikely(pgr_translates))
		pgr_do_slot_record(record);
}

/* What the consumer is told when everything before this LSN is decoded. */
static inline XLogRecPtr
pgr_slot_position(XLogRecPtr lsn)
{
	return unlikely(pgr_translates) ? pgr_do_slot_position(lsn) : lsn;
}

/* Turns the values of a consumer's reply into LSNs, or makes them invalid. */
static inline void
pgr_slot_replied(XLogRecPtr *write, XLogRecPtr *flush, XLogRecPtr *apply, XLogRecPtr sent)
{
	if (unlikely(pgr_translates))
		pgr_do_slot_replied(write, flush, apply, sent);
}

/* How far the slot moves for that reply, if its "flush" is valid. */
static inline XLogRecPtr
pgr_slot_confirms(XLogRecPtr flush)
{
	return unlikely(pgr_translates) ? pgr_do_slot_confirms() : flush;
}

/* An SQL function has consumed everything before this LSN. */
static inline void
pgr_slot_consumed(XLogRecPtr lsn)
{
	if (unlikely(pgr_translates))
		pgr_do_slot_consumed(lsn);
}

#endif							/* POSTGRES_R_FAILOVER_H */
