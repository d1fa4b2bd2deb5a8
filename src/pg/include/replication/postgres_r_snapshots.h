/*
 * Calls by which all members of a replication group can import a snapshot that
 * one of them has exported.
 */
#ifndef POSTGRES_R_SNAPSHOTS_H
#define POSTGRES_R_SNAPSHOTS_H

#include "replication/postgres_r.h"

/*
 * The transaction has imported its snapshot, or may have shown it to its client.
 * So no newer one can take its place.
 */
extern PGDLLIMPORT bool pgr_snapshot_is_fixed;

/* Does the snapshot that it has imported come from another member?  Also for parallel workers. */
extern bool pgr_has_remote_snapshot(void);

/* Does the work of pg_export_snapshot(), and returns the name. */
extern const char *pgr_export_snapshot(void);

/*
 * The acquired slot is new, and has exported a snapshot under this name.  May move
 * the slot to a later snapshot.  Returns the name for the client.
 */
extern const char *pgr_export_slot_snapshot(const char *name);

extern const char *pgr_do_snapshot_file(const char *name);

/* This server's file of the snapshot that a client wants to import. */
static inline const char *
pgr_snapshot_file(const char *name)
{
	return pgr_takes_part ? pgr_do_snapshot_file(name) : name;
}

#endif							/* POSTGRES_R_SNAPSHOTS_H */
