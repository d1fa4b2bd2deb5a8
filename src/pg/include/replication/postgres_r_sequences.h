/*
 * The tuple of a replicated sequence counts the values that its home has in
 * stock.  SQL sees the sequence without them, as it would on one server.
 */
#ifndef POSTGRES_R_SEQUENCES_H
#define POSTGRES_R_SEQUENCES_H

#include "catalog/pg_class.h"
#include "nodes/execnodes.h"
#include "replication/postgres_r.h"
#include "utils/rel.h"

extern void pgr_do_show_sequence(Relation seqrel, int64 *last_value, bool *is_called);

/* Must a reader ask the group?  Parallel workers don't know what their leader has drawn. */
static inline bool
pgr_reads_sequence(char relkind)
{
	return unlikely(relkind == RELKIND_SEQUENCE) && pgr_replicated();
}

/* Corrects a copy of the state of a sequence, or refuses one that may be old.  May wait for the group. */
static inline void
pgr_show_sequence(Relation seqrel, int64 *last_value, bool *is_called)
{
	if (pgr_helper_slots() != 0 && RelationIsPermanent(seqrel))
		pgr_do_show_sequence(seqrel, last_value, is_called);
}

/* Stands in for ExecSeqScan() on a sequence. */
extern TupleTableSlot *pgr_scan_sequence(PlanState *node);

#endif							/* POSTGRES_R_SEQUENCES_H */
