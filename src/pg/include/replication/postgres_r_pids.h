/*
 * PIDs as clients of a replication group know them.  Two members can have the
 * same PID, so a "group PID" also has the number of the member.  None of these
 * calls raises an error.
 */
#ifndef POSTGRES_R_PIDS_H
#define POSTGRES_R_PIDS_H

#include "replication/postgres_r.h"

/* In a helper: the session whose notifications it queues, or 0. */
extern PGDLLIMPORT int pgr_notifier;

extern int	pgr_do_shown_pid(int pid);
extern int	pgr_do_local_pid(int pid);

/* What a client is told of a process.  A group PID, 0 and -1 stay as they are. */
static inline int
pgr_shown_pid(int pid)
{
	return pgr_helper_slots() != 0 ? pgr_do_shown_pid(pid) : pid;
}

/* The reverse.  The group PID of another member stays, and no process has it. */
static inline int
pgr_local_pid(int pid)
{
	return pgr_helper_slots() != 0 ? pgr_do_local_pid(pid) : pid;
}

#endif							/* POSTGRES_R_PIDS_H */
