/*
 * Rows of catalogs that belong to the whole server, and references to roles and
 * tablespaces in the rows of all catalogs.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_parameter_acl.h"
#include "catalog/pg_replication_origin.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_shdescription.h"
#include "catalog/pg_shseclabel.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_tablespace.h"
#include "catalog/pg_type.h"
#include "catalog/system_fk_info.h"
#include "commands/tablespace.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"

#include "shim_server_objects.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ---------------- references to roles and tablespaces ---------------- */

/* Objects that changesets name. */
static bool
is_of_server(Oid class_id)
{
	return class_id == AuthIdRelationId || class_id == TableSpaceRelationId;
}

/*
 * Visits a reference to an object of the server, and returns the OID that takes
 * its place.  Not all grantees are "needed": others can be left out.
 */
typedef Oid (*Visitor) (PgrObject object, bool is_needed, void *arg);

static Oid
visit_role(Oid role, bool is_needed, Visitor visit, void *arg)
{
	return visit((PgrObject) {AuthIdRelationId, role}, is_needed, arg);
}

static Datum
visit_acl(Datum value, Visitor visit, void *arg)
{
	Acl		   *acl = DatumGetAclPCopy(value);
	int			n = 0;

	for (int i = 0; i < ACL_NUM(acl); i++)
	{
		AclItem		item = ACL_DAT(acl)[i];
		bool		is_public = item.ai_grantee == ACL_ID_PUBLIC;

		if (!is_public)
			item.ai_grantee = visit_role(item.ai_grantee, false, visit, arg);
		item.ai_grantor = visit_role(item.ai_grantor, true, visit, arg);
		if (is_public || OidIsValid(item.ai_grantee))
			ACL_DAT(acl)[n++] = item;
	}
	ARR_DIMS(acl)[0] = n;
	SET_VARSIZE(acl, ARR_DATA_OFFSET(acl) + n * sizeof(AclItem));
	return PointerGetDatum(acl);
}

/* Only roles are in arrays of OIDs; 0 stands for all. */
static Datum
visit_array(Datum value, Visitor visit, void *arg)
{
	ArrayType  *array = DatumGetArrayTypePCopy(value);
	Oid		   *roles = (Oid *) ARR_DATA_PTR(array);

	for (int i = 0; i < ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array)); i++)
		if (OidIsValid(roles[i]))
			roles[i] = visit_role(roles[i], true, visit, arg);
	return PointerGetDatum(array);
}

/* Visits a reference of which one column tells the catalog. */
static void
visit_object(AttrNumber class_number, AttrNumber number, Datum *values, bool *nulls,
			 Visitor visit, void *arg)
{
	int			class_column = class_number - 1;
	int			column = number - 1;
	PgrObject	object;

	if (nulls[column] || nulls[class_column])
		return;
	object.class_id = DatumGetObjectId(values[class_column]);
	object.object_id = DatumGetObjectId(values[column]);
	values[column] = visit(object, true, arg);
}

/* Visits a reference to a database; 0 stands for none. */
static void
visit_database(AttrNumber number, Datum *values, Visitor visit, void *arg)
{
	PgrObject	database = {DatabaseRelationId, DatumGetObjectId(values[number - 1])};

	if (OidIsValid(database.object_id))
		values[number - 1] = visit(database, true, arg);
}

/* Visits all references in a row of a catalog.  "values" get what is returned. */
static void
visit_row(Relation catalog, Datum *values, bool *nulls, Visitor visit, void *arg)
{
	TupleDesc	desc = RelationGetDescr(catalog);

	switch (RelationGetRelid(catalog))
	{
		case DatabaseRelationId:
			visit_database(Anum_pg_database_oid, values, visit, arg);
			break;
		case DbRoleSettingRelationId:
			visit_database(Anum_pg_db_role_setting_setdatabase, values, visit, arg);
			break;
		case SubscriptionRelationId:
			visit_database(Anum_pg_subscription_subdbid, values, visit, arg);
			break;
		case SharedDependRelationId:
			visit_database(Anum_pg_shdepend_dbid, values, visit, arg);
			visit_object(Anum_pg_shdepend_classid, Anum_pg_shdepend_objid,
						 values, nulls, visit, arg);
			visit_object(Anum_pg_shdepend_refclassid, Anum_pg_shdepend_refobjid,
						 values, nulls, visit, arg);
			return;
		case SharedDescriptionRelationId:
			visit_object(Anum_pg_shdescription_classoid, Anum_pg_shdescription_objoid,
						 values, nulls, visit, arg);
			return;
		case SharedSecLabelRelationId:
			visit_object(Anum_pg_shseclabel_classoid, Anum_pg_shseclabel_objoid,
						 values, nulls, visit, arg);
			return;
	}
	for (int i = 0; i < desc->natts; i++)
		if (TupleDescAttr(desc, i)->atttypid == ACLITEMARRAYOID && !nulls[i])
			values[i] = visit_acl(values[i], visit, arg);
	for (int i = 0; i < lengthof(sys_fk_relationships); i++)
	{
		const SysFKRelationship *reference = &sys_fk_relationships[i];
		int			column;

		if (reference->fk_table != RelationGetRelid(catalog) ||
			!is_of_server(reference->pk_table))
			continue;
		column = pgr_reference_column(reference, desc) - 1;
		if (column < 0 || nulls[column])
			continue;
		if (reference->is_array)
			values[column] = visit_array(values[column], visit, arg);
		else if (OidIsValid(DatumGetObjectId(values[column])))
			values[column] =
				visit((PgrObject) {reference->pk_table, DatumGetObjectId(values[column])},
					  true, arg);
	}
}

/* ---------------- rows of the server ---------------- */

/*
 * The index that identifies rows of these catalogs, instead of their OIDs; 0 for
 * other catalogs.
 */
Oid
pgr_name_index(Oid catalogid)
{
	switch (catalogid)
	{
		case AuthIdRelationId:
			return AuthIdRolnameIndexId;
		case AuthMemRelationId:
			return AuthMemRoleMemIndexId;
		case ParameterAclRelationId:
			return ParameterAclParnameIndexId;
		default:
			return InvalidOid;
	}
}

/* Is this an object that members do not have in common? */
static bool
is_apart(Datum class_id, Datum object_id)
{
	if (DatumGetObjectId(class_id) == DatabaseRelationId)
		return DatumGetObjectId(object_id) != pgr_group_database();
	return DatumGetObjectId(class_id) == TableSpaceRelationId;
}

static bool
is_replicated_row(Relation catalog, HeapTuple tuple)
{
	int			natts = RelationGetDescr(catalog)->natts;
	Datum	   *values = palloc(natts * sizeof(Datum));
	bool	   *nulls = palloc(natts * sizeof(bool));
	Oid			database;

	if (!catalog->rd_rel->relisshared)
		return true;
	heap_deform_tuple(tuple, RelationGetDescr(catalog), values, nulls);
	switch (RelationGetRelid(catalog))
	{
		case DatabaseRelationId:
			return DatumGetObjectId(values[Anum_pg_database_oid - 1]) == pgr_group_database();
		case TableSpaceRelationId:
		case ReplicationOriginRelationId:
			return false;
		case DbRoleSettingRelationId:
			database = DatumGetObjectId(values[Anum_pg_db_role_setting_setdatabase - 1]);
			return !OidIsValid(database) || database == pgr_group_database();
		case SubscriptionRelationId:
			return DatumGetObjectId(values[Anum_pg_subscription_subdbid - 1]) == pgr_group_database();
		case SharedDependRelationId:
			database = DatumGetObjectId(values[Anum_pg_shdepend_dbid - 1]);
			return (!OidIsValid(database) || database == pgr_group_database()) &&
				!is_apart(values[Anum_pg_shdepend_classid - 1],
						  values[Anum_pg_shdepend_objid - 1]);
		case SharedDescriptionRelationId:
			return !is_apart(values[Anum_pg_shdescription_classoid - 1],
							 values[Anum_pg_shdescription_objoid - 1]);
		case SharedSecLabelRelationId:
			return !is_apart(values[Anum_pg_shseclabel_classoid - 1],
							 values[Anum_pg_shseclabel_objoid - 1]);
		default:
			return true;
	}
}

/* Do all members have this row of a catalog, or does it belong to this server? */
int
pgr_shim_is_replicated_row(Relation catalog, HeapTuple tuple, bool *out, ErrorData **edata)
{
	GUARD(*out = is_replicated_row(catalog, tuple));
}

/*
 * "tuple" comes from the origin, and "old" is the row of the same name that this
 * server has already.  A role keeps its OID, to which other databases refer: then
 * this returns true.  Other rows make room, with what depends on them.
 */
bool
pgr_replace_named(Relation catalog, HeapTuple tuple, HeapTuple old)
{
	ItemPointerData tid = old->t_self;
	Form_pg_authid form = (Form_pg_authid) GETSTRUCT(tuple);

	if (RelationGetRelid(catalog) == AuthIdRelationId)
	{
		form->oid = ((Form_pg_authid) GETSTRUCT(old))->oid;
		CatalogTupleUpdate(catalog, &tid, tuple);
		return true;
	}
	if (RelationGetRelid(catalog) == AuthMemRelationId)
		deleteSharedDependencyRecordsFor(AuthMemRelationId,
										 ((Form_pg_auth_members) GETSTRUCT(old))->oid, 0);
	else if (RelationGetRelid(catalog) == ParameterAclRelationId)
		deleteSharedDependencyRecordsFor(ParameterAclRelationId,
										 ((Form_pg_parameter_acl) GETSTRUCT(old))->oid, 0);
	CatalogTupleDelete(catalog, &tid);
	CommandCounterIncrement();
	return false;
}

/* ---------------- names ---------------- */

typedef struct
{
	PgrObject  *objects;
	int			n;
} Objects;

static Oid
collect(PgrObject object, bool is_needed, void *arg)
{
	Objects    *all = arg;

	if (!is_of_server(object.class_id) || object.object_id < FirstNormalObjectId)
		return object.object_id;
	for (int i = 0; i < all->n; i++)
		if (all->objects[i].class_id == object.class_id &&
			all->objects[i].object_id == object.object_id)
			return object.object_id;
	all->objects = all->objects == NULL ? palloc(sizeof(PgrObject)) :
		repalloc(all->objects, (all->n + 1) * sizeof(PgrObject));
	all->objects[all->n++] = object;
	return object.object_id;
}

static void
server_objects(Relation catalog, HeapTuple tuple, PgrObject **out, int *nout)
{
	int			natts = RelationGetDescr(catalog)->natts;
	Datum	   *values = palloc(natts * sizeof(Datum));
	bool	   *nulls = palloc(natts * sizeof(bool));
	Objects		all = {NULL, 0};

	heap_deform_tuple(tuple, RelationGetDescr(catalog), values, nulls);
	visit_row(catalog, values, nulls, collect, &all);
	*out = all.objects;
	*nout = all.n;
}

/* The objects, other than those that initdb made, that a row refers to. */
int
pgr_shim_server_objects(Relation catalog, HeapTuple tuple, PgrObject **out,
						int *nout, ErrorData **edata)
{
	GUARD(server_objects(catalog, tuple, out, nout));
}

/* NULL if there is no such object. */
int
pgr_shim_server_object_name(PgrObject object, char **out, ErrorData **edata)
{
	GUARD(*out = object.class_id == TableSpaceRelationId ?
		  get_tablespace_name(object.object_id) :
		  GetUserNameFromId(object.object_id, true));
}

/* 0 if there is no such object. */
int
pgr_shim_server_object_oid(Oid class_id, const char *name, Oid *out,
						   ErrorData **edata)
{
	GUARD(*out = class_id == TableSpaceRelationId ? get_tablespace_oid(name, true) :
		  get_role_oid(name, true));
}

typedef struct
{
	const PgrServerObject *known;
	int			n;
} Known;

/*
 * A role that owns nothing, and may do no more than any other.  Functions run with
 * the rights of their owner, so it takes the place of one that this server lacks.
 */
#define POWERLESS_ROLE ROLE_PG_USE_RESERVED_CONNECTIONS

/*
 * Privileges for a role that this server lacks are left out.  A tablespace that it
 * lacks becomes that of the database.  Rows of the origin are about one database
 * at most: the one that is replicated, which may have another OID here.
 */
static Oid
localize(PgrObject object, bool is_needed, void *arg)
{
	const Known *all = arg;

	if (object.class_id == DatabaseRelationId)
		return MyDatabaseId;
	for (int i = 0; i < all->n; i++)
	{
		const PgrServerObject *known = &all->known[i];

		if (known->origin.class_id != object.class_id ||
			known->origin.object_id != object.object_id)
			continue;
		if (OidIsValid(known->local) || object.class_id != AuthIdRelationId || !is_needed)
			return known->local;
		return POWERLESS_ROLE;
	}
	return object.object_id;
}

/* Replaces the references in a row of the origin. */
HeapTuple
pgr_with_local_objects(Relation catalog, HeapTuple tuple,
					   const PgrServerObject *known, int nknown)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	Datum	   *values;
	bool	   *nulls;
	HeapTuple	result;
	Known		all = {known, nknown};

	if (nknown == 0 && !catalog->rd_rel->relisshared)
		return tuple;
	values = palloc(desc->natts * sizeof(Datum));
	nulls = palloc(desc->natts * sizeof(bool));
	heap_deform_tuple(tuple, desc, values, nulls);
	visit_row(catalog, values, nulls, localize, &all);
	result = heap_form_tuple(desc, values, nulls);
	result->t_tableOid = RelationGetRelid(catalog);
	return result;
}
