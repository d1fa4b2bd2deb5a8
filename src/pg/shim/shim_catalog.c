/*
 * Rows of catalogs in plain form, and objects that only this server has.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/reloptions.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_description.h"
#include "catalog/pg_init_privs.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_seclabel.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "catalog/system_fk_info.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/relfilenumbermap.h"

#include "shim_catalog.h"
#include "shim_rebuild.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/*
 * The column of a reference, which sys_fk_relationships writes as "{name}".  0
 * if it has several columns.
 */
AttrNumber
pgr_reference_column(const SysFKRelationship *reference, TupleDesc desc)
{
	size_t		length = strlen(reference->fk_columns) - 2;

	for (int i = 0; i < desc->natts; i++)
	{
		const char *name = NameStr(TupleDescAttr(desc, i)->attname);

		if (strlen(name) == length &&
			strncmp(reference->fk_columns + 1, name, length) == 0)
			return i + 1;
	}
	return 0;
}

static void
add_owner(PgrRow *row, Oid catalog, AttrNumber column)
{
	Assert(row->nowners < PGR_ROW_OWNERS_MAX);
	row->owners[row->nowners][0] = catalog;
	row->owners[row->nowners++][1] = row->values[column - 1];
}

/*
 * A row belongs to the schemas and relations that it names, and to what its first
 * other reference names.
 */
static void
add_owners(PgrRow *row, TupleDesc desc)
{
	AttrNumber	first = 0;
	Oid			first_catalog = InvalidOid;

	switch (row->catalog)
	{
		case DependRelationId:
			add_owner(row, row->values[Anum_pg_depend_classid - 1], Anum_pg_depend_objid);
			return;
		case SharedDependRelationId:
			add_owner(row, row->values[Anum_pg_shdepend_classid - 1], Anum_pg_shdepend_objid);
			return;
		case DescriptionRelationId:
			add_owner(row, row->values[Anum_pg_description_classoid - 1], Anum_pg_description_objoid);
			return;
		case SecLabelRelationId:
			add_owner(row, row->values[Anum_pg_seclabel_classoid - 1], Anum_pg_seclabel_objoid);
			return;
		case InitPrivsRelationId:
			add_owner(row, row->values[Anum_pg_init_privs_classoid - 1], Anum_pg_init_privs_objoid);
			return;
		case RelationRelationId:
			add_owner(row, NamespaceRelationId, Anum_pg_class_relnamespace);
			return;
	}
	for (int i = 0; i < lengthof(sys_fk_relationships); i++)
	{
		const SysFKRelationship *reference = &sys_fk_relationships[i];
		AttrNumber	column;

		if (reference->fk_table != row->catalog || reference->is_array ||
			reference->pk_table == AuthIdRelationId)
			continue;
		column = pgr_reference_column(reference, desc);
		if (column == 0 || !OidIsValid(row->values[column - 1]))
			continue;
		if (reference->pk_table == NamespaceRelationId || reference->pk_table == RelationRelationId)
			add_owner(row, reference->pk_table, column);
		else if (first == 0 || column < first)
		{
			first = column;
			first_catalog = reference->pk_table;
		}
	}
	if (first != 0)
		add_owner(row, first_catalog, first);
}

static void
read_row(Relation catalog, HeapTuple tuple, PgrRow *row)
{
	TupleDesc	desc = RelationGetDescr(catalog);
	Datum		values[MaxHeapAttributeNumber];
	bool		nulls[MaxHeapAttributeNumber];

	memset(row, 0, sizeof(*row));
	row->catalog = RelationGetRelid(catalog);
	heap_deform_tuple(tuple, desc, values, nulls);
	for (int i = 0; i < Min(desc->natts, PGR_ROW_COLUMNS_MAX); i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, i);

		if (nulls[i])
			continue;
		row->values[i] = column->attbyval ? DatumGetUInt32(values[i]) : 1;
		if (column->atttypid == NAMEOID && row->name[0] == 0)
			memcpy(row->name, DatumGetName(values[i]), NAMEDATALEN);
	}
	if (strcmp(NameStr(TupleDescAttr(desc, 0)->attname), "oid") == 0)
		row->oid = row->values[0];
	add_owners(row, desc);
}

int
pgr_shim_catalog_row(Relation catalog, HeapTuple tuple, PgrRow *out, ErrorData **edata)
{
	GUARD(read_row(catalog, tuple, out));
}

static bool
has_other_version(Relation catalog, HeapTuple identity, HeapTuple values)
{
#if PG_VERSION_NUM >= 180007
	Form_pg_attribute column = (Form_pg_attribute) GETSTRUCT(identity);
	TupleDesc	desc = RelationGetDescr(catalog);
	bool		is_null;
	AttrNumber	number = DatumGetInt16(heap_getattr(identity, Anum_pg_attribute_attnum, desc, &is_null));
	Datum		old = get_attoptions(column->attrelid, number);
	Datum		new = heap_getattr(values, Anum_pg_attribute_attoptions, desc, &is_null);

	return attoptions_get_version(old, false) != attoptions_get_version(new, is_null);
#else
	return false;
#endif
}

/* Do the options in "values" give the row of pg_attribute with this identity another version? */
int
pgr_shim_has_other_version(Relation catalog, HeapTuple identity, HeapTuple values, bool *out,
						   ErrorData **edata)
{
	GUARD(*out = has_other_version(catalog, identity, values));
}

List *
pgr_append_row(List *rows, Relation catalog, HeapTuple tuple)
{
	PgrRow	   *row = palloc(sizeof(PgrRow));

	read_row(catalog, tuple, row);
	return lappend(rows, row);
}

static List *
catalog_rows(Oid catalogid, Oid indexid, const Oid *values, int nkeys)
{
	/* Rows that a superuser wrote by hand may name anything as their catalog */
	Relation	catalog = IsCatalogRelationOid(catalogid) ?
		try_table_open(catalogid, AccessShareLock) : NULL;
	Relation	index;
	ScanKeyData keys[INDEX_MAX_KEYS];
	SysScanDesc scan;
	HeapTuple	tuple;
	List	   *rows = NIL;

	if (catalog == NULL)
		return NIL;
	if (!OidIsValid(indexid))
		indexid = RelationGetPrimaryKeyIndex(catalog, false);
	index = index_open(indexid, AccessShareLock);
	if (nkeys > IndexRelationGetNumberOfKeyAttributes(index))
		elog(ERROR, "index %u has fewer than %d columns", indexid, nkeys);
	for (int i = 0; i < nkeys; i++)
		ScanKeyInit(&keys[i], index->rd_index->indkey.values[i], BTEqualStrategyNumber,
					index->rd_opcintype[i] == INT4OID ? F_INT4EQ : F_OIDEQ, UInt32GetDatum(values[i]));
	scan = systable_beginscan(catalog, indexid, true, NULL, nkeys, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		rows = pgr_append_row(rows, catalog, tuple);
	systable_endscan(scan);
	index_close(index, AccessShareLock);
	table_close(catalog, AccessShareLock);
	return rows;
}

/*
 * The rows with these OIDs or integers in the first columns of an index; 0 is the
 * primary key.
 */
int
pgr_shim_catalog_scan(Oid catalog, Oid index, const Oid *keys, int nkeys, List **out,
					  ErrorData **edata)
{
	GUARD(*out = catalog_rows(catalog, index, keys, nkeys));
}

int
pgr_shim_relation_of_file(Oid tablespace, RelFileNumber file, Oid *out, ErrorData **edata)
{
	GUARD(*out = RelidByRelfilenumber(tablespace, file));
}

/* ---------------- objects of this server ---------------- */

int
pgr_shim_local_is_leftover(Oid index, bool *out, ErrorData **edata)
{
	GUARD(*out = pgr_is_leftover(index));
}

int
pgr_shim_local_drop_index(Oid index, ErrorData **edata)
{
	ObjectAddress address = {RelationRelationId, index, 0};

	GUARD(performDeletion(&address, DROP_RESTRICT, PERFORM_DELETION_INTERNAL));
}

/* A session has a second temporary schema, for TOAST tables. */
static Oid
main_temporary_schema(Oid schema)
{
	return get_namespace_oid(psprintf("pg_temp_%d", GetTempNamespaceProcNumber(schema)), false);
}

/* As RemoveTempRelations(), which is static. */
static void
drop_temporary(Oid schema)
{
	ObjectAddress address = {NamespaceRelationId, main_temporary_schema(schema), 0};

	performDeletion(&address, DROP_CASCADE,
					PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY |
					PERFORM_DELETION_SKIP_ORIGINAL | PERFORM_DELETION_SKIP_EXTENSIONS);
}

int
pgr_shim_local_drop_temporary(Oid schema, ErrorData **edata)
{
	GUARD(drop_temporary(schema));
}

static void
drop_temporary_schemas(Oid schema)
{
	ProcNumber	slot = GetTempNamespaceProcNumber(schema);
	char	   *names[] = {psprintf("pg_temp_%d", slot), psprintf("pg_toast_temp_%d", slot)};

	for (int i = 0; i < lengthof(names); i++)
	{
		ObjectAddress address = {NamespaceRelationId, get_namespace_oid(names[i], true), 0};

		if (OidIsValid(address.objectId))
			performDeletion(&address, DROP_CASCADE,
							PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY |
							PERFORM_DELETION_SKIP_EXTENSIONS);
	}
}

int
pgr_shim_local_drop_temporary_schemas(Oid schema, ErrorData **edata)
{
	GUARD(drop_temporary_schemas(schema));
}

static int
slot_process(Oid schema)
{
	PGPROC	   *process = ProcNumberGetProc(GetTempNamespaceProcNumber(schema));

	return process != NULL && process != MyProc && process->databaseId == MyDatabaseId ? process->pid : 0;
}

int
pgr_shim_local_slot_process(Oid schema, int *pid, ErrorData **edata)
{
	GUARD(*pid = slot_process(schema));
}

int
pgr_shim_local_session(Oid schema, int *pid, ErrorData **edata)
{
	GUARD(*pid = checkTempNamespaceStatus(main_temporary_schema(schema)) == TEMP_NAMESPACE_IN_USE ?
		  GetPGProcByNumber(GetTempNamespaceProcNumber(schema))->pid : 0);
}

int
pgr_shim_local_drop_statistics(Oid relation, AttrNumber column, ErrorData **edata)
{
	GUARD(RemoveStatistics(relation, column));
}

int
pgr_shim_local_drop_extended_statistics(Oid statistics, ErrorData **edata)
{
	GUARD(RemoveStatisticsDataById(statistics, true); RemoveStatisticsDataById(statistics, false));
}

static void
unpin(Oid relid)
{
	Relation	rel = RelationIdGetRelation(relid);

	if (rel == NULL)
		return;
	rel->rd_newRelfilelocatorSubid = InvalidSubTransactionId;
	rel->rd_firstRelfilelocatorSubid = InvalidSubTransactionId;
	RelationClose(rel);
}

int
pgr_shim_local_unpin(Oid relation, ErrorData **edata)
{
	GUARD(unpin(relation));
}
