/*
 * Roles that values and statements name, and rows of shared catalogs that the
 * current transaction has written.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"
#include "utils/multirangetypes.h"
#include "utils/rangetypes.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/*
 * Every composite type counts.  It can get another attribute without an
 * invalidation of the tables that store it.
 */
static bool
may_name_roles(Oid type)
{
	type = getBaseType(type);
	if (type == REGROLEOID || type == ACLITEMOID || type == ANYARRAYOID)
		return true;
	if (type_is_array(type))
		return may_name_roles(get_element_type(type));
	if (type_is_multirange(type))
		return may_name_roles(get_multirange_range(type));
	if (type_is_range(type))
		return may_name_roles(get_range_subtype(type));
	return type_is_rowtype(type);
}

int
pgr_shim_may_name_roles(Oid type, bool *out, ErrorData **edata)
{
	GUARD(*out = may_name_roles(type));
}

static void value_roles(Oid type, Datum value, List **roles);

static void
array_roles(ArrayType *array, List **roles)
{
	ArrayIterator elements = array_create_iterator(array, 0, NULL);
	Datum		element;
	bool		is_null;

	while (array_iterate(elements, &element, &is_null))
		if (!is_null)
			value_roles(ARR_ELEMTYPE(array), element, roles);
}

static void
range_roles(RangeType *range, List **roles)
{
	TypeCacheEntry *type = lookup_type_cache(RangeTypeGetOid(range), TYPECACHE_RANGE_INFO);
	RangeBound	bounds[2];
	bool		is_empty;

	range_deserialize(type, range, &bounds[0], &bounds[1], &is_empty);
	for (int i = 0; !is_empty && i < lengthof(bounds); i++)
		if (!bounds[i].infinite)
			value_roles(type->rngelemtype->type_id, bounds[i].val, roles);
}

static void
multirange_roles(MultirangeType *ranges, List **roles)
{
	TypeCacheEntry *type = lookup_type_cache(MultirangeTypeGetOid(ranges), TYPECACHE_MULTIRANGE_INFO);

	for (int i = 0; i < ranges->rangeCount; i++)
		range_roles(multirange_get_range(type->rngtype, ranges, i), roles);
}

static void
row_roles(Oid type, Datum value, List **roles)
{
	TupleDesc	desc = lookup_rowtype_tupdesc(type, -1);
	HeapTupleHeader row = NULL;

	for (int i = 0; i < desc->natts; i++)
	{
		Form_pg_attribute attribute = TupleDescAttr(desc, i);
		Datum		field;
		bool		is_null;

		if (attribute->attisdropped || !may_name_roles(attribute->atttypid))
			continue;
		if (row == NULL)
			row = DatumGetHeapTupleHeader(value);
		field = GetAttributeByNum(row, i + 1, &is_null);
		if (!is_null)
			value_roles(attribute->atttypid, field, roles);
	}
	ReleaseTupleDesc(desc);
}

static void
value_roles(Oid type, Datum value, List **roles)
{
	check_stack_depth();
	type = getBaseType(type);
	if (type == REGROLEOID)
		*roles = lappend_oid(*roles, DatumGetObjectId(value));
	else if (type == ACLITEMOID)
	{
		*roles = lappend_oid(*roles, DatumGetAclItemP(value)->ai_grantee);
		*roles = lappend_oid(*roles, DatumGetAclItemP(value)->ai_grantor);
	}
	else if (type == ANYARRAYOID || type_is_array(type))
		array_roles(DatumGetArrayTypeP(value), roles);
	else if (type_is_multirange(type))
		multirange_roles(DatumGetMultirangeTypeP(value), roles);
	else if (type_is_range(type))
		range_roles(DatumGetRangeTypeP(value), roles);
	else if (type_is_rowtype(type))
		row_roles(type, value, roles);
}

/* Appends the OIDs in all parts of a value that are of type regrole or aclitem. */
int
pgr_shim_value_roles(Oid type, Datum value, List **roles, ErrorData **edata)
{
	GUARD(value_roles(type, value, roles));
}

int
pgr_shim_specified_role(const RoleSpec *role, Oid *out, ErrorData **edata)
{
	GUARD(*out = get_rolespec_oid(role, false));
}

static bool
is_written(int cache, Oid oid)
{
	HeapTuple	row = SearchSysCache1(cache, ObjectIdGetDatum(oid));
	bool		result;

	if (!HeapTupleIsValid(row))
		return false;
	result = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
	ReleaseSysCache(row);
	return result;
}

/* Has an earlier command of this transaction created or changed the role? */
int
pgr_shim_is_role_written(Oid role, bool *out, ErrorData **edata)
{
	GUARD(*out = is_written(AUTHOID, role));
}

/* Has this transaction created or changed the database?  Called at its end. */
int
pgr_shim_is_database_written(Oid database, bool *out, ErrorData **edata)
{
	GUARD(CommandCounterIncrement(); *out = is_written(DATABASEOID, database));
}

int
pgr_shim_forget_cached_roles(ErrorData **edata)
{
	PGR_GUARD(edata, InvalidateCatalogSnapshot(); CatalogCacheFlushCatalog(AuthIdRelationId));
}
