/*-------------------------------------------------------------------------
 *
 * postgres_r_client.h
 *	  What client programs must know of Postgres-R.
 *
 * src/include/replication/postgres_r_client.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_CLIENT_H
#define POSTGRES_R_CLIENT_H

#include "access/xlogdefs.h"
#include "common/logging.h"

/* Positions of the group begin here (src/core/failover/position.rs).  No WAL gets so far. */
#define PGR_FIRST_POSITION (UINT64CONST(1) << 62)

/* Every position lies beyond the LSN of a member, so a stream would end there at once. */
static inline void
pgr_check_endpos(XLogRecPtr endpos, XLogRecPtr reached)
{
	if (endpos != InvalidXLogRecPtr && endpos < PGR_FIRST_POSITION && reached >= PGR_FIRST_POSITION)
	{
		pg_log_error("end position %X/%X is the LSN of one member, but the slot belongs to the replication group",
					 LSN_FORMAT_ARGS(endpos));
		pg_log_error_hint("Use current_position of pg_stat_replication_failover_slots.");
		exit(1);
	}
}

#endif							/* POSTGRES_R_CLIENT_H */
