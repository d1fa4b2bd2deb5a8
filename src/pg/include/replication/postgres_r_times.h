/*
 * A commit of a replication group has the same time on all members.  So a
 * recovery to a time, or to a GID, gives the same rows from any member's WAL.
 */
#ifndef POSTGRES_R_TIMES_H
#define POSTGRES_R_TIMES_H

#include "access/xlogreader.h"
#include "replication/postgres_r.h"

/*
 * The time of pgr_commit_gid.  If its record commits several GIDs, the time of
 * the first of them; otherwise 0.
 */
extern PGDLLIMPORT TimestampTz pgr_last_commit_time;
extern PGDLLIMPORT TimestampTz pgr_first_commit_time;

/* The time of the current commit, given the one of this server's clock. */
static inline TimestampTz
pgr_commit_time(TimestampTz own)
{
	return unlikely(pgr_commit_gid.gid != 0) ? pgr_last_commit_time : own;
}

/*
 * The group's time of the ROLLBACK PREPARED that this process carries out;
 * otherwise 0.  XACT_XINFO_IN_ORDER marks its record, and the GID follows in a
 * commit record of its own.
 */
extern PGDLLIMPORT TimestampTz pgr_rollback_time;

/* The time of the current ROLLBACK PREPARED, given the one of this server's clock. */
static inline TimestampTz
pgr_abort_time(TimestampTz own)
{
	return unlikely(pgr_rollback_time != 0) ? pgr_rollback_time : own;
}

/* Does this process change nothing that a user could want to recover, unless with a GID? */
extern bool pgr_is_beside_order(void);

/* May this member lack a commit that its group has acknowledged? */
extern bool pgr_may_lag(void);

/* More flags for the record of the current commit or abort.  Critical section. */
static inline uint32
pgr_time_xinfo(void)
{
	if (unlikely(pgr_commit_gid.gid != 0))
		return pgr_first_commit_time != 0 ? XACT_XINFO_HAS_FIRST_TIME : 0;
	if (unlikely(pgr_rollback_time != 0))
		return XACT_XINFO_IN_ORDER;
	if (likely(!pgr_takes_part))
		return 0;
	if (pgr_is_beside_order())
		return XACT_XINFO_BESIDE_ORDER;
	return pgr_may_lag() ? XACT_XINFO_MAY_LAG : 0;
}

/* Makes recovery_target_gid the target of archive recovery, if it is set. */
extern void pgr_set_recovery_target(void);

/* Does recovery stop before this commit or abort?  "stops" is the answer by its XID and time. */
extern bool pgr_stops_before(XLogReaderState *record, bool stops);

/* Does it stop before this record, as the mark of a later commit?  Then sets its time. */
extern bool pgr_stops_before_mark(XLogReaderState *record, TimestampTz *time);

/*
 * Has it stopped at a local transaction that may have overtaken a replicated
 * one from before the target?  Then the records that follow are read, and not
 * applied.  pgr_check_later() gets each, or NULL at the end of WAL, and fails
 * unless the next replicated commit is after the target.
 */
extern bool pgr_doubts_stop(void);
extern void pgr_check_later(XLogReaderState *record);

/* Does it stop after a commit, because it has reached recovery_target_gid? */
extern bool pgr_stops_after(XLogReaderState *record);

#endif							/* POSTGRES_R_TIMES_H */
