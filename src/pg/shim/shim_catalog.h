/*
 * Rows of catalogs in plain form, and objects that only this server has.  See
 * shim_catalog.c.
 */
#ifndef PGR_SHIM_CATALOG_H
#define PGR_SHIM_CATALOG_H

#include "access/htup.h"
#include "catalog/system_fk_info.h"
#include "nodes/pg_list.h"
#include "utils/elog.h"
#include "utils/rel.h"

extern List *pgr_append_row(List *rows, Relation catalog, HeapTuple tuple);

extern AttrNumber pgr_reference_column(const SysFKRelationship *reference, TupleDesc desc);

/* shim_schema.c */

#endif
