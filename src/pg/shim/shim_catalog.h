/*
 * Rows of catalogs in plain form, and objects that only this server has.  See
 * shim_catalog.c.
 */
#ifndef PGR_SHIM_CATALOG_H
#define PGR_SHIM_CATALOG_H

#include "access/htup.h"
#include "nodes/pg_list.h"
#include "utils/elog.h"
#include "utils/rel.h"

/* More than any catalog of PostgreSQL has. */
#define PGR_ROW_COLUMNS_MAX 40
#define PGR_ROW_OWNERS_MAX 8

typedef struct PgrRow
{
	Oid			catalog;
	/* 0 if rows of this catalog have none */
	Oid			oid;
	/* 0 for a null, 1 for a value that is passed by reference */
	uint32		values[PGR_ROW_COLUMNS_MAX];
	/* The first column of type "name" */
	uint8		name[NAMEDATALEN];
	/* Catalog and OID of the objects to which the row belongs */
	int			nowners;
	Oid			owners[PGR_ROW_OWNERS_MAX][2];
} PgrRow;

extern List *pgr_append_row(List *rows, Relation catalog, HeapTuple tuple);

extern int	pgr_shim_catalog_row(Relation catalog, HeapTuple tuple, PgrRow *out,
								 ErrorData **edata);
extern int	pgr_shim_catalog_scan(Oid catalog, Oid index, const Oid *keys, int nkeys,
								  List **out, ErrorData **edata);
extern int	pgr_shim_catalog_duplicates(Relation catalog, HeapTuple identity, HeapTuple values,
										const bool *changed, List **out, ErrorData **edata);
extern int	pgr_shim_relation_of_file(Oid tablespace, RelFileNumber file, Oid *out,
									  ErrorData **edata);
extern int	pgr_shim_local_is_leftover(Oid index, bool *out, ErrorData **edata);
extern int	pgr_shim_local_drop_index(Oid index, ErrorData **edata);
extern int	pgr_shim_local_drop_temporary(Oid schema, ErrorData **edata);
extern int	pgr_shim_local_drop_temporary_schemas(Oid schema, ErrorData **edata);
extern int	pgr_shim_local_slot_process(Oid schema, int *pid, ErrorData **edata);
extern int	pgr_shim_local_session(Oid schema, int *pid, ErrorData **edata);
extern int	pgr_shim_local_drop_statistics(Oid relation, AttrNumber column, ErrorData **edata);
extern int	pgr_shim_local_drop_extended_statistics(Oid statistics, ErrorData **edata);
extern int	pgr_shim_local_unpin(Oid relation, ErrorData **edata);

#endif
