/*
 * Calls by which a statement of a replication group finds out that it is about
 * to do what a rollback can't take back.  Until then it may be run again.
 */
#ifndef POSTGRES_R_RIDE_H
#define POSTGRES_R_RIDE_H

/* The current statement may be run again without a word to its client. */
extern PGDLLIMPORT bool pgr_rides;

/* The session has chosen a seed, so it can tell how often random() has run. */
extern PGDLLIMPORT bool pgr_has_seed;

/* It is about to use a sequence, or code of which the library knows nothing. */
extern void pgr_do_before_effect(void);

static inline void
pgr_before_effect(void)
{
	if (unlikely(pgr_rides))
		pgr_do_before_effect();
}

/* It is about to set up calls of a function. */
extern void pgr_do_before_function(Oid function);

static inline void
pgr_before_function(Oid function)
{
	if (unlikely(pgr_rides))
		pgr_do_before_function(function);
}

/* Output is about to reach the client.  Must it be dropped?  Raises nothing. */
extern bool pgr_do_withholds_output(void);

static inline bool
pgr_withholds_output(void)
{
	return unlikely(pgr_rides) && pgr_do_withholds_output();
}

/*
 * The same for a message that may not fit into the buffer.  An error gets here
 * only if the statement is not run again.
 */
static inline bool
pgr_withholds_message(bool is_error, bool fits)
{
	if (unlikely(pgr_rides) && is_error)
		pgr_rides = false;
	return !fits && pgr_withholds_output();
}

#endif							/* POSTGRES_R_RIDE_H */
