/* The guard that every C file of the shim uses around calls that can raise. */
#ifndef PGR_SHIM_H
#define PGR_SHIM_H

#include "postgres.h"

#include "utils/elog.h"
#include "utils/memutils.h"

#include "shim_api.h"

/*
 * Body of a shim function: runs a statement that may raise an error.  Returns
 * 0 if it did not.  Otherwise returns 1, with a copy of the error in *edata,
 * in the memory context that was current.  No Rust frame lies between PG_TRY
 * and the error.
 */
#define PGR_GUARD(edata, statement) \
	do { \
		MemoryContext pgr_guard_context = CurrentMemoryContext; \
		volatile int pgr_guard_failed = 0; \
		PG_TRY(); \
		{ \
			statement; \
		} \
		PG_CATCH(); \
		{ \
			MemoryContextSwitchTo(pgr_guard_context); \
			*(edata) = CopyErrorData(); \
			FlushErrorState(); \
			pgr_guard_failed = 1; \
		} \
		PG_END_TRY(); \
		return pgr_guard_failed; \
	} while (0)

/*
 * Calls a function whose body is a PGR_GUARD in a subtransaction, which is
 * rolled back if the function fails.  So the transaction can go on after the
 * error.  Needs access/xact.h and utils/resowner.h.
 */
#define PGR_IN_SUBTRANSACTION(guarded_call) \
	do { \
		MemoryContext pgr_outer_context = CurrentMemoryContext; \
		ResourceOwner pgr_outer_owner = CurrentResourceOwner; \
		BeginInternalSubTransaction(NULL); \
		MemoryContextSwitchTo(pgr_outer_context); \
		if (guarded_call) \
			RollbackAndReleaseCurrentSubTransaction(); \
		else \
			ReleaseCurrentSubTransaction(); \
		MemoryContextSwitchTo(pgr_outer_context); \
		CurrentResourceOwner = pgr_outer_owner; \
	} while (0)

#endif
