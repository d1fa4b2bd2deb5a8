/*
 * Calls by which a statement asks other members of a replication group for all
 * its locks at once, and by which EXPLAIN shows what that took.
 */
#ifndef POSTGRES_R_AHEAD_H
#define POSTGRES_R_AHEAD_H

#include <signal.h>

#include "executor/executor.h"
#include "replication/postgres_r.h"

/* The library knows of a query or a COPY that has not ended. */
extern PGDLLIMPORT bool pgr_looks_ahead;

/* A query is about to run, until it has "count" rows unless that is 0. */
extern void pgr_do_query_runs(QueryDesc *query, uint64 count);

static inline void
pgr_query_runs(QueryDesc *query, uint64 count)
{
	if (unlikely(pgr_enabled) &&
		(query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE ||
		 query->plannedstmt->rowMarks != NIL))
		pgr_do_query_runs(query, count);
}

/* COPY FROM is about to read its rows. */
extern void pgr_do_copy_runs(EState *estate);

static inline void
pgr_copy_runs(EState *estate)
{
	if (unlikely(pgr_enabled))
		pgr_do_copy_runs(estate);
}

/* Either has fired its AFTER triggers, or locks nothing more in this run. */
extern void pgr_do_query_done(EState *estate);

static inline void
pgr_query_done(EState *estate)
{
	if (unlikely(pgr_looks_ahead))
		pgr_do_query_done(estate);
}

/* A guess is running or being rolled back.  It has fired no trigger. */
extern PGDLLIMPORT bool pgr_is_guessing;

/* It has used up its time.  A signal handler sets this. */
extern PGDLLIMPORT volatile sig_atomic_t pgr_guess_is_late;

static inline void
pgr_check_guess(void)
{
	if (unlikely(pgr_guess_is_late))
		elog(ERROR, "the guess takes too long");
}

/* Round trips to other members, and the time in them. */
typedef struct PgrTrips
{
	uint64		count;
	uint64		microseconds;
} PgrTrips;

/* Those of this process so far. */
extern PGDLLIMPORT PgrTrips pgr_trips;

/* Adds the round trips since "before" to the output of EXPLAIN, if there were any. */
struct ExplainState;
extern void pgr_do_explain_trips(struct ExplainState *es, PgrTrips before);

static inline void
pgr_explain_trips(struct ExplainState *es, PgrTrips before)
{
	if (unlikely(pgr_trips.count != before.count))
		pgr_do_explain_trips(es, before);
}

#endif							/* POSTGRES_R_AHEAD_H */
