/*
 * What schema changes need from PostgreSQL.  See shim_schema.c.
 */
#ifndef PGR_SHIM_SCHEMA_H
#define PGR_SHIM_SCHEMA_H

#include "access/htup.h"
#include "utils/elog.h"
#include "utils/rel.h"

#include "shim_server_objects.h"

/* A file of a relation.  Tablespace 0 is that of the database. */
typedef struct
{
	Oid			tablespace;
	RelFileNumber number;
	/* The horizons of the rows in it, if it has rows */
	TransactionId frozen_xid;
	MultiXactId min_multi;
} PgrFile;

extern int	pgr_shim_catalog_insert(Relation catalog, HeapTuple tuple,
									PgrFile file, const PgrServerObject *known,
									int nknown, ErrorData **edata);
extern int	pgr_shim_catalog_update(Relation catalog, HeapTuple identity,
									HeapTuple values, const bool *changed,
									PgrFile file, const PgrServerObject *known,
									int nknown, bool *found, ErrorData **edata);
extern int	pgr_shim_catalog_delete(Relation catalog, HeapTuple identity,
									const PgrServerObject *known, int nknown, bool *found,
									ErrorData **edata);
extern int	pgr_shim_file_create(Oid tablespace, char persistence,
								 PgrFile *out, ErrorData **edata);
extern int	pgr_shim_file_drop(Relation rel, ErrorData **edata);
extern int	pgr_shim_file_copy(Relation rel, PgrFile file, ErrorData **edata);
extern int	pgr_shim_file_unlink(PgrFile file, ErrorData **edata);
extern int	pgr_shim_file_keep(PgrFile file, ErrorData **edata);
extern int	pgr_shim_index_build(Relation table, Relation index, IndexInfo *info,
								 bool again, ErrorData **edata);
extern int	pgr_shim_sequence_fill(Relation rel, int64 last_value, bool is_called,
								   ErrorData **edata);
extern int	pgr_shim_forget_relation(Oid relid, ErrorData **edata);
extern int	pgr_shim_clear_missing(Relation table, ErrorData **edata);
extern int	pgr_shim_relcache_invalidate(Oid relid, ErrorData **edata);
extern int	pgr_shim_lock_object(PgrObject object, int mode, ErrorData **edata);

#endif
