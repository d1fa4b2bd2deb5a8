/*
 * Calls by which VACUUM, ANALYZE, REINDEX and CLUSTER reach all members of a
 * replication group.  The relation is locked, and privileges are checked.
 */
#ifndef POSTGRES_R_MAINTENANCE_H
#define POSTGRES_R_MAINTENANCE_H

#include "commands/vacuum.h"
#include "replication/postgres_r.h"

/* Plain VACUUM begins with a table.  NULL: it has updated the horizons of the database. */
extern void pgr_do_vacuums(Relation table, const VacuumParams *params);

static inline void
pgr_vacuums(Relation table, const VacuumParams *params)
{
	if (unlikely(pgr_enabled))
		pgr_do_vacuums(table, params);
}

/* REINDEX CONCURRENTLY begins to build the copy of an index.  It has no snapshot. */
extern void pgr_do_rebuilds(Oid index);

static inline void
pgr_rebuilds(Oid index)
{
	if (unlikely(pgr_enabled))
		pgr_do_rebuilds(index);
}

/* The functions of an index have run for all rows. */
extern void pgr_do_index_build_ends(Oid index);

static inline void
pgr_index_build_ends(Oid index)
{
	if (unlikely(pgr_withheld_settings != NULL))
		pgr_do_index_build_ends(index);
}

/* A concurrent build begins to add the rows that have come meanwhile. */
extern void pgr_do_validates_index(Oid index);

static inline void
pgr_validates_index(Oid index)
{
	if (unlikely(pgr_enabled))
		pgr_do_validates_index(index);
}

/* Waits until the other members have done what the last of these has begun. */
extern void pgr_do_await_maintenance_workers(void);

static inline void
pgr_await_maintenance_workers(void)
{
	if (unlikely(pgr_enabled))
		pgr_do_await_maintenance_workers();
}

/* ANALYZE has written the statistics of a table. */
extern void pgr_do_analyzed(Relation table);

static inline void
pgr_analyzed(Relation table)
{
	if (unlikely(pgr_enabled))
		pgr_do_analyzed(table);
}

/* VACUUM FULL, or CLUSTER with its index, is about to write a table anew. */
extern void pgr_do_rewrites(Relation table, Oid index);

static inline void
pgr_rewrites(Relation table, Oid index)
{
	if (unlikely(pgr_enabled))
		pgr_do_rewrites(table, index);
}

/* An index is about to be built again: by REINDEX, or else after a rewrite. */
extern void pgr_do_reindexes(Relation table, Relation index, bool by_reindex);

static inline void
pgr_reindexes(Relation table, Relation index, bool by_reindex)
{
	if (unlikely(pgr_enabled))
		pgr_do_reindexes(table, index, by_reindex);
}

#endif							/* POSTGRES_R_MAINTENANCE_H */
