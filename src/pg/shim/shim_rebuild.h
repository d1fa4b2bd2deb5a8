#ifndef PGR_SHIM_REBUILD_H
#define PGR_SHIM_REBUILD_H

#include "postgres.h"

#include "access/htup.h"
#include "catalog/pg_index.h"

extern PgrIndexState pgr_index_state(Form_pg_index form);
extern PgrIndexState pgr_next_unfinished(Oid after, Oid *found);
extern HeapTuple pgr_index_row(Oid indexid);
extern bool pgr_is_leftover(Oid indexid);

#endif
