/*
 * Roles, tablespaces and what else belongs to the whole server.  It can have
 * another OID on each member, so schema changes name it.  See
 * shim_server_objects.c.
 */
#ifndef PGR_SHIM_SERVER_OBJECTS_H
#define PGR_SHIM_SERVER_OBJECTS_H

#include "access/htup.h"
#include "access/tupdesc.h"
#include "catalog/system_fk_info.h"
#include "utils/elog.h"
#include "utils/rel.h"

/* An object: OID of its catalog, and its own. */
typedef struct PgrObject
{
	Oid			class_id;
	Oid			object_id;
} PgrObject;

/* An object of the origin, and the one of that name on this server. */
typedef struct PgrServerObject
{
	PgrObject	origin;
	Oid			local;			/* 0 if there is none */
} PgrServerObject;

/* shim_schema.c */
extern AttrNumber pgr_reference_column(const SysFKRelationship *reference,
									   TupleDesc desc);

extern HeapTuple pgr_with_local_objects(Relation catalog, HeapTuple tuple,
										const PgrServerObject *known, int nknown);

extern Oid	pgr_name_index(Oid catalogid);
extern bool pgr_replace_named(Relation catalog, HeapTuple tuple, HeapTuple old);

extern int	pgr_shim_is_replicated_row(Relation catalog, HeapTuple tuple, bool *out,
									   ErrorData **edata);
extern int	pgr_shim_server_objects(Relation catalog, HeapTuple tuple,
									PgrObject **out, int *nout, ErrorData **edata);
extern int	pgr_shim_server_object_name(PgrObject object, char **out,
										ErrorData **edata);
extern int	pgr_shim_server_object_oid(Oid class_id, const char *name, Oid *out,
									   ErrorData **edata);

#endif
