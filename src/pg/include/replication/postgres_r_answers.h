/*-------------------------------------------------------------------------
 *
 * postgres_r_answers.h
 *	  A session tells nobody of a commit that another member might not show
 *	  yet.  See postgres_r.h.
 *
 * src/include/replication/postgres_r_answers.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_ANSWERS_H
#define POSTGRES_R_ANSWERS_H

#include "access/htup.h"
#include "access/xlogreader.h"
#include "replication/postgres_r.h"
#include "utils/snapshot.h"

/*
 * No older XID is of a recent commit.  It points into shared memory if what this
 * process reads may reach a client, and is NULL otherwise.
 */
extern PGDLLIMPORT volatile const TransactionId *pgr_oldest_recent;

/* The session's output may have to wait. */
extern PGDLLIMPORT bool pgr_holds_answers;

/* These two are in the shim. */
extern void pgr_do_looked_at(HeapTuple tuple, Snapshot snapshot);
extern void pgr_do_decodes(XLogReaderState *record);

extern void pgr_do_meets_shown(void);
extern bool pgr_do_may_answer(void);
extern void pgr_do_before_sending(void);
extern void pgr_do_reports_error(int sqlerrcode, bool follows_output);
extern TransactionId pgr_do_recent_horizon(void);

/*
 * A row version was just judged, as live or dead: by a snapshot, or for a change
 * if that is NULL.  Returns the verdict.
 */
static inline int
pgr_looked_at(int verdict, HeapTuple tuple, Snapshot snapshot)
{
	if (unlikely(pgr_oldest_recent != NULL))
		pgr_do_looked_at(tuple, snapshot);
	return verdict;
}

/* The session may learn of any commit that this server shows.  Raises nothing. */
static inline void
pgr_meets_shown(void)
{
	if (unlikely(pgr_oldest_recent != NULL))
		pgr_do_meets_shown();
}

/* Before a record is decoded. */
static inline void
pgr_decodes(XLogReaderState *record)
{
	if (unlikely(pgr_oldest_recent != NULL))
		pgr_do_decodes(record);
}

/*
 * Before bytes go to the client: waits until all members have promised what the
 * session has met.  If it returns false, they must be dropped with the
 * connection.  Raises nothing.
 */
static inline bool
pgr_may_answer(void)
{
	return likely(!pgr_holds_answers) || pgr_do_may_answer();
}

/* Likewise before a command goes to another server, but with an error. */
static inline void
pgr_before_sending(void)
{
	if (unlikely(pgr_holds_answers))
		pgr_do_before_sending();
}

/* An error is about to be sent to the client.  Raises nothing. */
#define pgr_reports_error(edata) \
	do { \
		if (unlikely(pgr_holds_answers) && (edata)->elevel >= ERROR) \
			pgr_do_reports_error((edata)->sqlerrcode, pq_is_send_pending()); \
	} while (0)

/*
 * What this XID and later ones have written or deleted must stay as it is, so
 * that readers meet it.  InvalidTransactionId for none.  Raises nothing.
 */
static inline TransactionId
pgr_recent_horizon(void)
{
	return pgr_takes_part ? pgr_do_recent_horizon() : InvalidTransactionId;
}

#endif							/* POSTGRES_R_ANSWERS_H */
