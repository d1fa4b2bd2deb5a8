/*
 * What other files of the shim use of shim_two_phase.c.
 */
#ifndef PGR_SHIM_TWO_PHASE_H
#define PGR_SHIM_TWO_PHASE_H

extern bool pgr_is_prepared_by_group(TransactionId xid);

#endif
