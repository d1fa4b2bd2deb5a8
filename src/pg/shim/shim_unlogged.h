/*
 * Rows of unlogged tables.  See shim_unlogged.c.
 */
#ifndef PGR_SHIM_UNLOGGED_H
#define PGR_SHIM_UNLOGGED_H

#include "utils/elog.h"
#include "utils/rel.h"

typedef struct PgrHashScan PgrHashScan;

typedef struct PgrHashedRow
{
	uint64		hash;
	TransactionId xmin;
	bool		found;
} PgrHashedRow;

extern int	pgr_shim_unlogged_scan_begin(Relation table, TupleDesc desc, PgrHashScan **out,
										 ErrorData **edata);
extern int	pgr_shim_unlogged_scan_next(PgrHashScan *scan, PgrHashedRow *out, ErrorData **edata);
extern int	pgr_shim_unlogged_scan_end(PgrHashScan *scan, ErrorData **edata);
extern int	pgr_shim_unlogged_note(Oid table, char **out, ErrorData **edata);
extern int	pgr_shim_unlogged_set_note(Oid table, const char *note, ErrorData **edata);

#endif
