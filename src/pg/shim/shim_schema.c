/*
 * Schema changes: repeats what another member's transaction did to rows of
 * catalogs, files, indexes and locks.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlogutils.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_database.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_event_trigger.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_parameter_acl.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_sequence.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "catalog/storage.h"
#include "catalog/storage_xlog.h"
#include "storage/bufmgr.h"
#include "commands/sequence.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/postgres_r.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "shim_catalog.h"
#include "shim_rebuild.h"
#include "shim_subscription.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ---------------- rows of catalogs ---------------- */

static RelFileLocator
locate(PgrFile file)
{
	RelFileLocator locator;

	locator.spcOid = OidIsValid(file.tablespace) ? file.tablespace : MyDatabaseTableSpace;
	locator.dbOid = MyDatabaseId;
	locator.relNumber = file.number;
	return locator;
}

/*
 * Gives a row of pg_class a file of this server.  Its tablespace need not be that
 * of the origin.
 */
static void
use_file(HeapTuple tuple, PgrFile file)
{
	Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);
	RelFileLocator locator;
	SMgrRelation smgr;

	form->relfilenode = file.number;
	if (RelFileNumberIsValid(file.number))
		form->reltablespace = file.tablespace == MyDatabaseTableSpace ? InvalidOid : file.tablespace;
	if (TransactionIdIsValid(form->relfrozenxid))
	{
		form->relfrozenxid = file.frozen_xid;
		form->relminmxid = file.min_multi;
	}
	/* Indexes and sequences make the copy for a crash by themselves. */
	if (form->relpersistence != RELPERSISTENCE_UNLOGGED || !RelFileNumberIsValid(file.number) ||
		!RELKIND_HAS_TABLE_AM(form->relkind))
		return;
	locator = locate(file);
	smgr = smgropen(locator, INVALID_PROC_NUMBER);
	if (!smgrexists(smgr, INIT_FORKNUM))
	{
		smgrcreate(smgr, INIT_FORKNUM, false);
		log_smgrcreate(&locator, INIT_FORKNUM);
	}
}

/*
 * A relation without a file depends on its tablespace.  The origin may have it in
 * another one, so each member records this by itself.
 */
static void
depend_on_tablespace(Form_pg_class form)
{
	Relation	catalog;
	ScanKeyData keys[3];
	SysScanDesc scan;
	HeapTuple	tuple;

	if (RELKIND_HAS_STORAGE(form->relkind))
		return;
	/* changeDependencyOnTablespace() can remove the dependencies on roles as well */
	catalog = table_open(SharedDependRelationId, RowExclusiveLock);
	ScanKeyInit(&keys[0], Anum_pg_shdepend_dbid, BTEqualStrategyNumber, F_OIDEQ, MyDatabaseId);
	ScanKeyInit(&keys[1], Anum_pg_shdepend_classid, BTEqualStrategyNumber, F_OIDEQ, RelationRelationId);
	ScanKeyInit(&keys[2], Anum_pg_shdepend_objid, BTEqualStrategyNumber, F_OIDEQ, form->oid);
	scan = systable_beginscan(catalog, SharedDependDependerIndexId, true, NULL, lengthof(keys), keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (((Form_pg_shdepend) GETSTRUCT(tuple))->deptype == SHARED_DEPENDENCY_TABLESPACE)
			CatalogTupleDelete(catalog, &tuple->t_self);
	systable_endscan(scan);
	table_close(catalog, RowExclusiveLock);
	if (OidIsValid(form->reltablespace))
		recordDependencyOnTablespace(RelationRelationId, form->oid, form->reltablespace);
}

/*
 * The index that identifies rows of these catalogs, instead of their OIDs; 0 for
 * other catalogs.
 */
Oid
pgr_shim_name_index(Oid catalogid)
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

static bool
is_same_row(Relation catalog, HeapTuple a, HeapTuple b)
{
	TupleDesc	desc = RelationGetDescr(catalog);

	for (int i = 1; i <= desc->natts; i++)
	{
		bool		a_null,
					b_null;
		Datum		a_value = heap_getattr(a, i, desc, &a_null);
		Datum		b_value = heap_getattr(b, i, desc, &b_null);

		/* The catalogs without a primary key have only OIDs, numbers and letters. */
		if (a_null != b_null || (!a_null && a_value != b_value))
			return false;
	}
	return true;
}

/* Finds a row by the columns of an index.  If that is not unique, all columns must be equal. */
static HeapTuple
find_by(Relation catalog, Oid indexid, HeapTuple identity)
{
	Oid			catalogid = RelationGetRelid(catalog);
	Relation	index = index_open(indexid, AccessShareLock);
	ScanKeyData keys[INDEX_MAX_KEYS];
	int			nkeys;
	SysScanDesc scan;
	HeapTuple	tuple;

	nkeys = IndexRelationGetNumberOfKeyAttributes(index);
	for (int i = 0; i < nkeys; i++)
	{
		AttrNumber	column = index->rd_index->indkey.values[i];
		Oid			type = index->rd_opcintype[i];
		Oid			equal = get_opfamily_member(index->rd_opfamily[i], type, type,
												BTEqualStrategyNumber);
		bool		is_null;
		Datum		value = heap_getattr(identity, column, RelationGetDescr(catalog), &is_null);

		if (is_null)
			elog(ERROR, "a row of catalog %u is named by a null", catalogid);
		ScanKeyEntryInitialize(&keys[i], 0, column, BTEqualStrategyNumber, InvalidOid,
							   index->rd_indcollation[i], get_opcode(equal), value);
	}
	scan = systable_beginscan(catalog, RelationGetRelid(index), true, NULL, nkeys, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (index->rd_index->indisunique || is_same_row(catalog, tuple, identity))
			break;
	if (HeapTupleIsValid(tuple))
		tuple = heap_copytuple(tuple);
	systable_endscan(scan);
	index_close(index, AccessShareLock);
	return tuple;
}

/*
 * Finds a row by its name, or by the primary key of its catalog.  pg_depend and
 * pg_shdepend have none: there the identity has all columns, and one of several
 * equal rows is found.
 */
static HeapTuple
find(Relation catalog, HeapTuple identity)
{
	Oid			catalogid = RelationGetRelid(catalog);
	Oid			index = pgr_shim_name_index(catalogid);

	if (catalogid == DependRelationId)
		index = DependDependerIndexId;
	else if (catalogid == SharedDependRelationId)
		index = SharedDependDependerIndexId;
	else if (!OidIsValid(index))
		index = RelationGetPrimaryKeyIndex(catalog, false);
	if (!OidIsValid(index))
		elog(ERROR, "rows of catalog %u have no identity", catalogid);
	return find_by(catalog, index, identity);
}

static HeapTuple
modified(Relation catalog, HeapTuple old, HeapTuple values, const bool *changed)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	Datum	   *new_values = palloc(desc->natts * sizeof(Datum));
	bool	   *new_nulls = palloc(desc->natts * sizeof(bool));

	heap_deform_tuple(values, desc, new_values, new_nulls);
	return heap_modify_tuple(old, desc, new_values, new_nulls, changed);
}

static List *
duplicates(Relation catalog, HeapTuple identity, HeapTuple values, const bool *changed)
{
	HeapTuple	old = identity == NULL ? NULL : find(catalog, identity);
	List	   *rows = NIL;

	if (old != NULL)
		values = modified(catalog, old, values, changed);
	else if (identity != NULL)
		return NIL;
	foreach_oid(index, RelationGetIndexList(catalog))
	{
		bool		is_unique = ((Form_pg_index) GETSTRUCT(pgr_index_row(index)))->indisunique;
		HeapTuple	other = is_unique ? find_by(catalog, index, values) : NULL;

		if (other != NULL && (old == NULL || !ItemPointerEquals(&other->t_self, &old->t_self)))
			rows = pgr_append_row(rows, catalog, other);
	}
	return rows;
}

int
pgr_shim_catalog_duplicates(Relation catalog, HeapTuple identity, HeapTuple values,
							const bool *changed, List **out, ErrorData **edata)
{
	GUARD(*out = duplicates(catalog, identity, values, changed));
}

static void
unlock_inplace(Relation catalog, ItemPointer tid)
{
	if (IsInplaceUpdateRelation(catalog))
		UnlockTuple(catalog, tid, InplaceUpdateTupleLock);
}

/*
 * Finds a row and locks it, so that nobody else changes it before this
 * transaction has ended.  Locks of relations don't suffice: GRANT takes none, and
 * ANALYZE changes rows of catalogs meanwhile.
 *
 * heap_inplace_lock() takes the tuple lock and then waits for xmax.  So this takes
 * them in the same order, and keeps the tuple lock until the row is changed.
 */
static HeapTuple
find_locked(Relation catalog, HeapTuple identity)
{
	for (;;)
	{
		HeapTuple	row = find(catalog, identity);
		HeapTuple	locked = NULL;
		TM_FailureData failure;
		TM_Result	result;
		Buffer		buffer;

		if (!HeapTupleIsValid(row))
			return NULL;
		if (IsInplaceUpdateRelation(catalog))
			LockTuple(catalog, &row->t_self, InplaceUpdateTupleLock);
		/* As on the origin, FOR KEY SHARE keeps out only a change of a key or a deletion */
		result = heap_lock_tuple(catalog, row, GetCurrentCommandId(true), LockTupleNoKeyExclusive,
								 LockWaitBlock, false, &buffer, &failure);
		/* It may have been changed in place since it was found */
		if (result == TM_Ok)
			locked = heap_copytuple(row);
		ReleaseBuffer(buffer);
		if (HeapTupleIsValid(locked))
			return locked;
		unlock_inplace(catalog, &row->t_self);
		if (result != TM_Updated && result != TM_Deleted)
			elog(ERROR, "a row of catalog %u can't be locked (%d)",
				 RelationGetRelid(catalog), (int) result);
		/* There may be a newer version, which this snapshot doesn't show */
		InvalidateCatalogSnapshot();
	}
}

/* Finds and locks the row with this OID, in a catalog whose primary key is its first column. */
static HeapTuple
find_locked_oid(Relation catalog, Oid oid)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	Datum	   *values = palloc0(desc->natts * sizeof(Datum));
	bool	   *nulls = palloc(desc->natts * sizeof(bool));

	memset(nulls, true, desc->natts * sizeof(bool));
	values[0] = ObjectIdGetDatum(oid);
	nulls[0] = false;
	return find_locked(catalog, heap_form_tuple(desc, values, nulls));
}

static void
update_locked(Relation catalog, ItemPointer tid, HeapTuple new)
{
	CatalogTupleUpdate(catalog, tid, new);
	unlock_inplace(catalog, tid);
}

/*
 * Sets a flag of a table.  The origin leaves pg_class alone if its flag is set
 * already; here VACUUM may have cleared it.
 */
static void
set_flag(Oid relid, size_t offset)
{
	Relation	catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple	tuple;

	CommandCounterIncrement();
	tuple = find_locked_oid(catalog, relid);
	if (HeapTupleIsValid(tuple))
	{
		ItemPointerData tid = tuple->t_self;
		bool	   *flag = (bool *) ((char *) GETSTRUCT(tuple) + offset);

		if (!*flag)
		{
			*flag = true;
			update_locked(catalog, &tid, tuple);
		}
		else
			unlock_inplace(catalog, &tid);
	}
	table_close(catalog, RowExclusiveLock);
}

/*
 * Sets dathasloginevt for an enabled login trigger.  A local login may have cleared
 * it while the origin kept it.
 */
static void
set_login_flag(HeapTuple event_trigger)
{
	Form_pg_event_trigger form = (Form_pg_event_trigger) GETSTRUCT(event_trigger);
	Relation	catalog;
	HeapTuple	tuple;
	ItemPointerData tid;

	if (namestrcmp(&form->evtevent, "login") != 0 || form->evtenabled == TRIGGER_DISABLED)
		return;
	catalog = table_open(DatabaseRelationId, RowExclusiveLock);
	tuple = find_locked_oid(catalog, MyDatabaseId);
	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "database %u has no row", MyDatabaseId);
	tid = tuple->t_self;
	if (!((Form_pg_database) GETSTRUCT(tuple))->dathasloginevt)
	{
		((Form_pg_database) GETSTRUCT(tuple))->dathasloginevt = true;
		update_locked(catalog, &tid, tuple);
	}
	else
		unlock_inplace(catalog, &tid);
	table_close(catalog, RowExclusiveLock);
}

static void
inserted(Relation catalog, HeapTuple tuple)
{
	Form_pg_class class;

	switch (RelationGetRelid(catalog))
	{
		case RelationRelationId:
			class = (Form_pg_class) GETSTRUCT(tuple);
			if (RELKIND_HAS_STORAGE(class->relkind))
				pgstat_create_transactional(PGSTAT_KIND_RELATION, MyDatabaseId, class->oid);
			if (OidIsValid(class->reltablespace))
				depend_on_tablespace(class);
			break;
		case ProcedureRelationId:
			pgstat_create_function(((Form_pg_proc) GETSTRUCT(tuple))->oid);
			break;
		case EventTriggerRelationId:
			set_login_flag(tuple);
			break;
		case SubscriptionRelationId:
			pgstat_create_subscription(((Form_pg_subscription) GETSTRUCT(tuple))->oid);
			break;
		case TriggerRelationId:
			set_flag(((Form_pg_trigger) GETSTRUCT(tuple))->tgrelid,
					 offsetof(FormData_pg_class, relhastriggers));
			break;
		case RewriteRelationId:
			set_flag(((Form_pg_rewrite) GETSTRUCT(tuple))->ev_class,
					 offsetof(FormData_pg_class, relhasrules));
			break;
		case InheritsRelationId:
			set_flag(((Form_pg_inherits) GETSTRUCT(tuple))->inhparent,
					 offsetof(FormData_pg_class, relhassubclass));
			break;
		case IndexRelationId:
			set_flag(((Form_pg_index) GETSTRUCT(tuple))->indrelid,
					 offsetof(FormData_pg_class, relhasindex));
			break;
	}
}

/*
 * Memberships and privileges on parameters may have other OIDs here than on the
 * origin.  So this server keeps their rows of pg_shdepend by itself.
 */
static void
renew_role_dependencies(Relation catalog, HeapTuple tuple, bool exists)
{
	Oid			class = RelationGetRelid(catalog);
	Oid			object = *(Oid *) GETSTRUCT(tuple);
	Oid		   *roles = NULL;
	int			count = 0;

	if (class != AuthMemRelationId && class != ParameterAclRelationId)
		return;
	deleteSharedDependencyRecordsFor(class, object, 0);
	CommandCounterIncrement();
	if (exists && class == AuthMemRelationId)
	{
		roles = palloc_object(Oid);
		roles[count++] = ((Form_pg_auth_members) GETSTRUCT(tuple))->grantor;
	}
	else if (exists)
	{
		bool		is_null;
		Datum		acl = heap_getattr(tuple, Anum_pg_parameter_acl_paracl, RelationGetDescr(catalog), &is_null);

		count = is_null ? 0 : aclmembers(DatumGetAclP(acl), &roles);
	}
	updateAclDependencies(class, object, 0, InvalidOid, 0, NULL, count, roles);
}

/*
 * A new role, or membership of one, has the OID of the origin, unless this server
 * has something else with it.
 */
static void
avoid_taken_oid(Relation catalog, HeapTuple tuple)
{
	Oid			index = RelationGetPrimaryKeyIndex(catalog, false);
	Oid		   *oid = (Oid *) GETSTRUCT(tuple);
	ScanKeyData key;
	SysScanDesc scan;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(*oid));
	scan = systable_beginscan(catalog, index, true, NULL, 1, &key);
	if (HeapTupleIsValid(systable_getnext(scan)))
		*oid = GetNewOidWithIndex(catalog, index, 1);
	systable_endscan(scan);
}

/*
 * "tuple" comes from the origin, and "old" is the row of the same name that this
 * server has already.  A role keeps its OID, to which other databases refer: then
 * this returns true.  Other rows make room, with what depends on them.
 */
static bool
replace_named(Relation catalog, HeapTuple tuple, HeapTuple old)
{
	ItemPointerData tid = old->t_self;
	Form_pg_authid form = (Form_pg_authid) GETSTRUCT(tuple);

	if (RelationGetRelid(catalog) == AuthIdRelationId)
	{
		form->oid = ((Form_pg_authid) GETSTRUCT(old))->oid;
		CatalogTupleUpdate(catalog, &tid, tuple);
		return true;
	}
	renew_role_dependencies(catalog, old, false);
	CatalogTupleDelete(catalog, &tid);
	CommandCounterIncrement();
	return false;
}

static void
catalog_insert(Relation catalog, HeapTuple tuple, PgrFile file)
{
	if (RelationGetRelid(catalog) == RelationRelationId)
		use_file(tuple, file);
	/* Other databases of this server may have changed what belongs to all */
	if (catalog->rd_rel->relisshared && RelationGetRelid(catalog) != SharedDependRelationId)
	{
		HeapTuple	old = find_locked(catalog, tuple);

		if (HeapTupleIsValid(old) && replace_named(catalog, tuple, old))
			return;
		if (OidIsValid(pgr_shim_name_index(RelationGetRelid(catalog))))
			avoid_taken_oid(catalog, tuple);
	}
	CatalogTupleInsert(catalog, tuple);
	inserted(catalog, tuple);
	renew_role_dependencies(catalog, tuple, true);
	pgr_wake_subscription(catalog, tuple);
}

/* "file" is the file of a relation, for rows of pg_class. */
int
pgr_shim_catalog_insert(Relation catalog, HeapTuple tuple, PgrFile file, ErrorData **edata)
{
	GUARD(catalog_insert(catalog, tuple, file));
}

/*
 * An index becomes valid where it is built.  Elsewhere it is set aside.  One that
 * all members have made invalid gets the mark of a new one.
 */
static void
set_validity(Form_pg_index form)
{
	form->indcheckxmin = !form->indisvalid;
	form->indisvalid = form->indisvalid && form->indisready;
}

/*
 * VACUUM FULL removes the value for rows that lack a column, on its member only.  So
 * the origin's change of a type may or may not cover this member's value.  Without a
 * rewrite, the types are binary compatible.
 */
static HeapTuple
retype_missing_value(Relation catalog, HeapTuple tuple)
{
	Form_pg_attribute form = (Form_pg_attribute) GETSTRUCT(tuple);
	int			column = Anum_pg_attribute_attmissingval;
	bool		is_null;
	Datum		value = heap_getattr(tuple, column, RelationGetDescr(catalog), &is_null);

	is_null |= form->attisdropped || !form->atthasmissing;
	form->atthasmissing = !is_null;
	if (!is_null)
	{
		ArrayType  *array = DatumGetArrayTypePCopy(value);

		ARR_ELEMTYPE(array) = form->atttypid;
		value = PointerGetDatum(array);
	}
	return heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), 1, &column, &value, &is_null);
}

static bool
catalog_update(Relation catalog, HeapTuple identity, HeapTuple values,
			   const bool *changed, PgrFile file)
{
	HeapTuple	old;
	HeapTuple	new;
	ItemPointerData tid;

	if (RelationGetRelid(catalog) == DatabaseRelationId)
		old = find_locked_oid(catalog, ((Form_pg_database) GETSTRUCT(identity))->oid);
	else
		old = find_locked(catalog, identity);
	if (!HeapTupleIsValid(old))
		return false;
	tid = old->t_self;
	new = modified(catalog, old, values, changed);
	if (RelationGetRelid(catalog) == AttributeRelationId && changed[Anum_pg_attribute_atttypid - 1])
		new = retype_missing_value(catalog, new);
	if (RelationGetRelid(catalog) == RelationRelationId && changed[Anum_pg_class_relfilenode - 1])
		use_file(new, file);
	if (RelationGetRelid(catalog) == IndexRelationId && changed[Anum_pg_index_indisvalid - 1])
		set_validity((Form_pg_index) GETSTRUCT(new));
	update_locked(catalog, &tid, new);
	if (RelationGetRelid(catalog) == RelationRelationId && changed[Anum_pg_class_reltablespace - 1])
		depend_on_tablespace((Form_pg_class) GETSTRUCT(new));
	if (RelationGetRelid(catalog) == EventTriggerRelationId)
		set_login_flag(new);
	renew_role_dependencies(catalog, new, true);
	pgr_wake_subscription(catalog, new);
	return true;
}

/*
 * Gives the columns marked in "changed" the values of the tuple "values".  *found
 * is false if there is no such row.
 */
int
pgr_shim_catalog_update(Relation catalog, HeapTuple identity, HeapTuple values,
						const bool *changed, PgrFile file, bool *found, ErrorData **edata)
{
	GUARD(*found = catalog_update(catalog, identity, values, changed, file));
}

static bool
catalog_delete(Relation catalog, HeapTuple identity)
{
	HeapTuple	old = find_locked(catalog, identity);

	if (!HeapTupleIsValid(old))
		return false;
	if (RelationGetRelid(catalog) == RelationRelationId &&
		RELKIND_HAS_STORAGE(((Form_pg_class) GETSTRUCT(old))->relkind))
		pgstat_drop_transactional(PGSTAT_KIND_RELATION, MyDatabaseId,
								  ((Form_pg_class) GETSTRUCT(old))->oid);
	else if (RelationGetRelid(catalog) == ProcedureRelationId)
		pgstat_drop_function(((Form_pg_proc) GETSTRUCT(old))->oid);
	else if (RelationGetRelid(catalog) == SubscriptionRelationId)
		pgstat_drop_subscription(((Form_pg_subscription) GETSTRUCT(old))->oid);
	CatalogTupleDelete(catalog, &old->t_self);
	unlock_inplace(catalog, &old->t_self);
	renew_role_dependencies(catalog, old, false);
	return true;
}

/* *found is false if there is no such row. */
int
pgr_shim_catalog_delete(Relation catalog, HeapTuple identity, bool *found, ErrorData **edata)
{
	GUARD(*found = catalog_delete(catalog, identity));
}

int
pgr_shim_drop_role_dependencies(PgrObject object, int32 column, ErrorData **edata)
{
	GUARD(deleteSharedDependencyRecordsFor(object.class_id, object.object_id, column));
}

static void
drop_acl_dependency(PgrObject object, int32 column, Oid role)
{
	/* updateAclDependencies() frees it */
	Oid		   *roles = palloc_object(Oid);

	*roles = role;
	updateAclDependencies(object.class_id, object.object_id, column, InvalidOid, 1, roles, 0, NULL);
}

int
pgr_shim_drop_acl_dependency(PgrObject object, int32 column, Oid role, ErrorData **edata)
{
	GUARD(drop_acl_dependency(object, column, role));
}

/* ---------------- files, indexes, sequences, locks ---------------- */

static PgrFile
file_create(Oid tablespace, char persistence)
{
	PgrFile		file = {tablespace, GetNewRelFileNumber(tablespace, NULL, persistence)};

	RelationCreateStorage(locate(file), persistence, true);
	file.frozen_xid = RecentXmin;
	file.min_multi = GetOldestMultiXactId();
	return file;
}

int
pgr_shim_file_create(Oid tablespace, char persistence, PgrFile *out,
					 ErrorData **edata)
{
	GUARD(*out = file_create(tablespace, persistence));
}

int
pgr_shim_file_drop(Relation rel, ErrorData **edata)
{
	GUARD(RelationDropStorage(rel));
}

static void
file_unlink(PgrFile file)
{
	Relation	rel = CreateFakeRelcacheEntry(locate(file));

	/* A fake entry has no pin that RelationCloseSmgr() could release */
	rel->rd_smgr = NULL;
	RelationDropStorage(rel);
	FreeFakeRelcacheEntry(rel);
}

int
pgr_shim_file_unlink(PgrFile file, ErrorData **edata)
{
	GUARD(file_unlink(file));
}

/* Copies the file of a relation, as ALTER TABLE ... SET TABLESPACE does. */
static void
file_copy(Relation rel, PgrFile file)
{
	RelFileLocator locator = locate(file);
	SMgrRelation copy = smgropen(locator, INVALID_PROC_NUMBER);
	char		persistence = rel->rd_rel->relpersistence;

	FlushRelationBuffers(rel);
	for (ForkNumber fork = MAIN_FORKNUM; fork <= MAX_FORKNUM; fork++)
	{
		if (!smgrexists(RelationGetSmgr(rel), fork))
			continue;
		if (fork != MAIN_FORKNUM)
		{
			smgrcreate(copy, fork, false);
			if (persistence == RELPERSISTENCE_PERMANENT || fork == INIT_FORKNUM)
				log_smgrcreate(&locator, fork);
		}
		RelationCopyStorage(RelationGetSmgr(rel), copy, fork, persistence);
	}
	smgrclose(copy);
}

int
pgr_shim_file_copy(Relation rel, PgrFile file, ErrorData **edata)
{
	GUARD(file_copy(rel, file));
}

int
pgr_shim_file_keep(PgrFile file, ErrorData **edata)
{
	GUARD(RelationPreserveStorage(locate(file), true));
}

int
pgr_shim_index_build(Relation table, Relation index, IndexInfo *info, bool again,
					 ErrorData **edata)
{
	GUARD(index_build(table, index, info, again, false));
}

static void
sequence_fill(Relation rel, int64 last_value, bool is_called)
{
	Datum		values[SEQ_COL_LASTCOL];
	bool		nulls[SEQ_COL_LASTCOL] = {0};

	if (rel->rd_rel->relkind != RELKIND_SEQUENCE)
		elog(ERROR, "relation %u is not a sequence", RelationGetRelid(rel));
	values[SEQ_COL_LASTVAL - 1] = Int64GetDatum(last_value);
	values[SEQ_COL_LOG - 1] = Int64GetDatum(0);
	values[SEQ_COL_CALLED - 1] = BoolGetDatum(is_called);
	fill_seq_with_data(rel, heap_form_tuple(RelationGetDescr(rel), values, nulls));
}

int
pgr_shim_sequence_fill(Relation rel, int64 last_value, bool is_called,
					   ErrorData **edata)
{
	GUARD(sequence_fill(rel, last_value, is_called));
}

int
pgr_shim_forget_relation(Oid relid, ErrorData **edata)
{
	GUARD(RelationForgetRelation(relid));
}

int
pgr_shim_clear_missing(Relation table, ErrorData **edata)
{
	GUARD(RelationClearMissing(table));
}

static void
relcache_invalidate(Oid relid)
{
	if (!OidIsValid(relid))
		CacheInvalidateRelcacheAll();
	else if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(relid)))
		CacheInvalidateRelcacheByRelid(relid);
}

/* 0 stands for all relations. */
int
pgr_shim_relcache_invalidate(Oid relid, ErrorData **edata)
{
	GUARD(relcache_invalidate(relid));
}

/* Only a command that has used its id ends with invalidations. */
int
pgr_shim_relsync_invalidate(Oid relid, ErrorData **edata)
{
	GUARD(CacheInvalidateRelSync(relid); GetCurrentCommandId(true));
}

int
pgr_shim_catalog_invalidate(Oid catalog, ErrorData **edata)
{
	GUARD(CacheInvalidateCatalog(catalog); GetCurrentCommandId(true));
}

CommandId
pgr_shim_current_command(void)
{
	return GetCurrentCommandId(false);
}

static void
lock_object(PgrObject object, int mode)
{
	if (object.class_id == RelationRelationId)
		LockRelationOid(object.object_id, mode);
	else if (IsSharedRelation(object.class_id))
		LockSharedObject(object.class_id, object.object_id, 0, mode);
	else
		LockDatabaseObject(object.class_id, object.object_id, 0, mode);
}

int
pgr_shim_lock_object(PgrObject object, int mode, ErrorData **edata)
{
	GUARD(lock_object(object, mode));
}
