/*-------------------------------------------------------------------------
 *
 * postgres_r_timeline.h
 *	  Calls into the Postgres-R library that give each member of a
 *	  replication group a timeline of its own.
 *
 * src/include/replication/postgres_r_timeline.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_TIMELINE_H
#define POSTGRES_R_TIMELINE_H

#include "access/timeline.h"

/*
 * Before redo, unless archive recovery was requested: must recovery end with a
 * new timeline?  The arguments are those of the control file.
 */
extern bool pgr_needs_timeline(TimeLineID checkpoint, TimeLineID min_recovery_point);

/* After redo: that timeline.  "segment" is the parent's file in which it begins. */
extern TimeLineID pgr_choose_timeline(TimeLineID parent, const char *segment);

/* After the checkpoint that has put it into the control file. */
extern void pgr_timeline_begun(TimeLineID timeline);

/* So many numbers after a timeline are left to restores and promotions. */
#define PGR_TIMELINE_GAP 1024

/* Is there the gap between these that pgr_choose_timeline() leaves? */
static inline bool
pgr_timelines_are_apart(TimeLineID earlier, TimeLineID later)
{
	return later > earlier && later - earlier >= PGR_TIMELINE_GAP;
}

/* The data of a member has this file, and so has each copy of it. */
#define PGR_STATE_FILE "pg_group.state"

/*
 * For pg_rewind: has the server with this history become another member of its
 * group after entry "common"?
 */
static inline bool
pgr_is_other_member(const TimeLineHistoryEntry *history, int entries, int common)
{
	for (int i = common + 1; i < entries; i++)
		if (pgr_timelines_are_apart(history[i - 1].tli, history[i].tli))
			return true;
	return false;
}

#endif							/* POSTGRES_R_TIMELINE_H */
