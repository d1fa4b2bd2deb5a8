/*
 * PIDs as clients of a replication group know them.  Two members can have the
 * same PID, so a "group PID" also has the number of the member.  Only the calls
 * that ask other members raise errors.
 */
#ifndef POSTGRES_R_PIDS_H
#define POSTGRES_R_PIDS_H

#include "replication/postgres_r.h"

/* In a helper: the session whose notifications it queues, or 0. */
extern PGDLLIMPORT int pgr_notifier;

extern int	pgr_do_shown_pid(int pid);
extern int	pgr_do_local_pid(int pid);
extern bool pgr_do_is_group_pid(int pid);
extern bool pgr_do_has_signalled_member(int pid);
extern void pgr_do_find_slot_consumers(void);
extern int	pgr_do_slot_consumer(const char *slot, int pid);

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

/*
 * The database in which statistics show this process.  Those of the library are
 * in none, because tools end or await all processes there before they drop it.
 */
static inline Oid
pgr_shown_database(Oid database)
{
	return MyBgworkerEntry != NULL && pgr_owns_worker(MyBgworkerEntry) ? InvalidOid : database;
}

/* Does a PID have the number of a member in it? */
static inline bool
pgr_is_group_pid(int pid)
{
	return pgr_helper_slots() != 0 && pgr_do_is_group_pid(pid);
}

/* Has the signal for this PID just gone through the group? */
static inline bool
pgr_has_signalled_member(int pid)
{
	return pgr_helper_slots() != 0 && pgr_do_has_signalled_member(pid);
}

/* Waits for the end of that session, and returns the result of pg_terminate_backend(). */
extern bool pgr_await_termination(int pid, int timeout);

/* Asks the members on which slots of the group are in use, for pgr_slot_consumer(). */
static inline void
pgr_find_slot_consumers(void)
{
	if (pgr_helper_slots() != 0)
		pgr_do_find_slot_consumers();
}

/* The process that uses a slot on any member, or 0.  "pid" has acquired it here. */
static inline int
pgr_slot_consumer(const char *slot, int pid)
{
	return pgr_helper_slots() != 0 ? pgr_do_slot_consumer(slot, pid) : pid;
}

#endif							/* POSTGRES_R_PIDS_H */
