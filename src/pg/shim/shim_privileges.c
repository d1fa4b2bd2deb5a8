/*
 * Privileges of roles that only this server has.
 *
 * When an object is gone or has other privileges, the origin removes the references
 * to roles that it knows.  This server removes the others, whose roles could never
 * be dropped otherwise.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attribute.h"
#include "catalog/pg_class.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"

#include "shim_server_objects.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

extern int	pgr_shim_object_deleted(Relation catalog, HeapTuple identity, ErrorData **edata);
extern int	pgr_shim_privileges_changed(Relation catalog, HeapTuple identity, HeapTuple values,
										const bool *changed, const PgrServerObject *known,
										int nknown, ErrorData **edata);

/* The object that a row of a catalog describes; false if it can have no privileges. */
static bool
object_of(Relation catalog, HeapTuple identity, ObjectAddress *object)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	bool		is_null;

	ObjectAddressSet(*object, RelationGetRelid(catalog),
					 DatumGetObjectId(heap_getattr(identity, 1, desc, &is_null)));
	if (object->classId == AttributeRelationId)
	{
		object->classId = RelationRelationId;
		object->objectSubId =
			DatumGetInt16(heap_getattr(identity, Anum_pg_attribute_attnum, desc, &is_null));
		return true;
	}
	return strcmp(NameStr(TupleDescAttr(desc, 0)->attname), "oid") == 0;
}

static void
object_deleted(Relation catalog, HeapTuple identity)
{
	ObjectAddress object;

	if (!catalog->rd_rel->relisshared && object_of(catalog, identity, &object))
		deleteSharedDependencyRecordsFor(object.classId, object.objectId, object.objectSubId);
}

/* To be called when a row of a catalog has been deleted. */
int
pgr_shim_object_deleted(Relation catalog, HeapTuple identity, ErrorData **edata)
{
	GUARD(object_deleted(catalog, identity));
}

static bool
is_among(Oid role, const Oid *roles, int nroles)
{
	for (int i = 0; i < nroles; i++)
		if (roles[i] == role)
			return true;
	return false;
}

/* Removes references to roles that have no privileges for the object. */
static void
keep_grantees(const ObjectAddress *object, const Oid *roles, int nroles)
{
	Relation	references = table_open(SharedDependRelationId, RowExclusiveLock);
	Oid			database = IsSharedRelation(object->classId) ? InvalidOid : MyDatabaseId;
	ScanKeyData keys[4];
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&keys[0], Anum_pg_shdepend_dbid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(database));
	ScanKeyInit(&keys[1], Anum_pg_shdepend_classid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(object->classId));
	ScanKeyInit(&keys[2], Anum_pg_shdepend_objid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(object->objectId));
	ScanKeyInit(&keys[3], Anum_pg_shdepend_objsubid, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(object->objectSubId));
	scan = systable_beginscan(references, SharedDependDependerIndexId, true, NULL, 4, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(tuple);

		if (form->deptype == SHARED_DEPENDENCY_ACL && !is_among(form->refobjid, roles, nroles))
			CatalogTupleDelete(references, &tuple->t_self);
	}
	systable_endscan(scan);
	table_close(references, RowExclusiveLock);
}

static void
privileges_changed(Relation catalog, HeapTuple identity, HeapTuple values,
				   const bool *changed, const PgrServerObject *known, int nknown)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	ObjectAddress object;

	for (int i = 0; i < desc->natts; i++)
	{
		bool		is_null;
		Datum		value;
		Oid		   *roles = NULL;
		int			nroles = 0;

		if (!changed[i] || TupleDescAttr(desc, i)->atttypid != ACLITEMARRAYOID ||
			!object_of(catalog, pgr_with_local_objects(catalog, identity, known, nknown), &object))
			continue;
		values = pgr_with_local_objects(catalog, values, known, nknown);
		value = heap_getattr(values, i + 1, desc, &is_null);
		if (!is_null)
			nroles = aclmembers(DatumGetAclP(value), &roles);
		keep_grantees(&object, roles, nroles);
		return;
	}
}

/*
 * To be called when a row of a catalog has got the values of the columns marked in
 * "changed".  Privileges of roles that the origin lacks have gone with that.
 */
int
pgr_shim_privileges_changed(Relation catalog, HeapTuple identity, HeapTuple values,
							const bool *changed, const PgrServerObject *known, int nknown,
							ErrorData **edata)
{
	GUARD(privileges_changed(catalog, identity, values, changed, known, nknown));
}
