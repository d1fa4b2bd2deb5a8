/* What the files that guess the locks of a statement share. */
#ifndef PGR_SHIM_GUESS_H
#define PGR_SHIM_GUESS_H

#include "shim.h"

/* shim_guess.c */
extern void pgr_limit_guess(void);
extern void pgr_hide_scans(Relation rel);
extern bool pgr_is_in_c(Oid function);
extern bool pgr_is_inert_family(Oid family);
extern bool pgr_is_inert_operator(Oid operator);
extern bool pgr_is_inert_type(Oid type);
extern bool pgr_is_inert_index(Relation index);

/* shim_plan_nodes.c */
extern LockTupleMode pgr_update_lock_mode(EState *estate, ResultRelInfo *target);

/* shim_plain_plan.c */
extern Plan *pgr_plain_copy(PlanState *state, List *initplans, List **relations);
extern bool pgr_make_plain(List **expressions);

/* shim_timer.c */
extern void pgr_set_guess_timer(void (*handler) (void), int milliseconds);

#endif
