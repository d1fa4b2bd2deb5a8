/*
 * Foreign keys, and the rows that they or a unique index lead to.  Nothing here
 * waits, locks a row, or counts as a read of the transaction.
 */
#include "shim_guess.h"

#include "access/htup_details.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_am.h"
#include "catalog/pg_constraint.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "parser/parse_coerce.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

static List *
references(Relation rel)
{
	List	   *found = NIL;

	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
	{
		Trigger    *trigger = &rel->trigdesc->triggers[i];
		CmdType		command = trigger->tgfoid == F_RI_FKEY_CHECK_INS ? CMD_INSERT :
			trigger->tgfoid == F_RI_FKEY_CHECK_UPD ? CMD_UPDATE :
			trigger->tgfoid == F_RI_FKEY_CASCADE_DEL ? CMD_DELETE : CMD_NOTHING;
		PgrReference *key;
		HeapTuple	row;

		if (command == CMD_NOTHING || trigger->tgenabled == TRIGGER_DISABLED)
			continue;
		row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(trigger->tgconstraint));
		if (!HeapTupleIsValid(row))
			continue;
		key = palloc0(sizeof(PgrReference));
		key->command = command;
		key->is_deferred = trigger->tginitdeferred;
		key->table = trigger->tgconstrrelid;
		DeconstructFkConstraintRow(row, &key->ncolumns,
								   command == CMD_DELETE ? key->columns : key->own,
								   command == CMD_DELETE ? key->own : key->columns,
								   NULL, NULL, NULL, NULL, NULL);
		ReleaseSysCache(row);
		found = lappend(found, key);
	}
	return found;
}

/* The checks and cascading deletes that follow changes of this table, as a list of PgrReference. */
int
pgr_shim_references(Relation rel, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = references(rel));
}

static void
newest_version(Relation table, ItemPointerData *tid)
{
	TableScanDesc scan = table_beginscan_tid(table, SnapshotSelf);

	table_tuple_get_latest_tid(scan, tid);
	table_endscan(scan);
}

/* Moves *tid along the committed updates of a row. */
int
pgr_shim_newest_version(Relation table, ItemPointerData *tid, ErrorData **edata)
{
	PGR_GUARD(edata, newest_version(table, tid));
}

static int
position_of(const PgrReference *key, AttrNumber column)
{
	for (int i = 0; i < key->ncolumns; i++)
		if (key->columns[i] == column)
			return i;
	return -1;
}

static Oid
index_for(Relation table, const PgrReference *key)
{
	Oid			found = InvalidOid;

	foreach_oid(index, RelationGetIndexList(table))
	{
		HeapTuple	row = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
		Form_pg_index form;
		bool		fits;
		bool		is_key;

		if (!HeapTupleIsValid(row))
			continue;
		form = (Form_pg_index) GETSTRUCT(row);
		fits = form->indisvalid && form->indnkeyatts >= key->ncolumns &&
			heap_attisnull(row, Anum_pg_index_indpred, NULL);
		for (int i = 0; fits && i < key->ncolumns; i++)
			fits = position_of(key, form->indkey.values[i]) >= 0;
		is_key = form->indisunique && form->indimmediate && form->indnkeyatts == key->ncolumns;
		ReleaseSysCache(row);
		if (!fits || get_rel_relam(index) != BTREE_AM_OID)
			continue;
		if (is_key)
			return index;
		if (!OidIsValid(found))
			found = index;
	}
	return found;
}

/*
 * A B-tree of the other table that begins with the key's columns, in any order.
 * One that makes them unique is preferred, because only it proves a duplicate.
 */
int
pgr_shim_index_for(Relation table, const PgrReference *key, Oid *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = index_for(table, key));
}

static int
find_rows(Relation table, Relation index, const PgrReference *key, Relation from, HeapTuple row,
		  ItemPointerData *out, int room)
{
	ScanKeyData keys[INDEX_MAX_KEYS];
	TupleTableSlot *slot;
	IndexScanDesc scan;
	int			n = 0;

	for (int i = 0; i < key->ncolumns; i++)
	{
		AttrNumber	own = key->own[position_of(key, index->rd_index->indkey.values[i])];
		Oid			type = getBaseType(TupleDescAttr(RelationGetDescr(from), own - 1)->atttypid);
		Oid			input = index->rd_opcintype[i];
		bool		is_null;
		Datum		value = heap_getattr(row, own, RelationGetDescr(from), &is_null);
		Oid			equals;

		if (IsBinaryCoercible(type, input))
			type = input;
		equals = get_opfamily_member(index->rd_opfamily[i], input, type, BTEqualStrategyNumber);
		if (is_null || !OidIsValid(equals) || !pgr_is_in_c(get_opcode(equals)))
			return 0;
		ScanKeyEntryInitialize(&keys[i], 0, i + 1, BTEqualStrategyNumber, type,
							   index->rd_indcollation[i], get_opcode(equals), value);
	}
	pgr_hide_scans(table);
	pgr_hide_scans(index);
	slot = table_slot_create(table, NULL);
	scan = index_beginscan(table, index, SnapshotSelf, NULL, key->ncolumns, 0);
	index_rescan(scan, keys, key->ncolumns, NULL, 0);
	while (n < room && index_getnext_slot(scan, ForwardScanDirection, slot))
		out[n++] = slot->tts_tid;
	index_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	return n;
}

/* The current rows of the other table that have the values of a row.  Only within a guess. */
int
pgr_shim_find_rows(Relation table, Relation index, const PgrReference *key, Relation from,
				   HeapTuple row, ItemPointerData *out, int room, int *n, ErrorData **edata)
{
	PGR_GUARD(edata, *n = find_rows(table, index, key, from, row, out, room));
}

static bool
keeps_values(Relation rel, const PgrReference *key, HeapTuple old, HeapTuple new)
{
	for (int i = 0; i < key->ncolumns; i++)
	{
		CompactAttribute *column = TupleDescCompactAttr(RelationGetDescr(rel), key->own[i] - 1);
		bool		was_null;
		bool		is_null;
		Datum		was = heap_getattr(old, key->own[i], RelationGetDescr(rel), &was_null);
		Datum		is = heap_getattr(new, key->own[i], RelationGetDescr(rel), &is_null);

		if (was_null != is_null ||
			(!is_null && !datum_image_eq(was, is, column->attbyval, column->attlen)))
			return false;
	}
	return true;
}

/* Do two versions of a row have the same bytes in the key's columns? */
int
pgr_shim_keeps_values(Relation rel, const PgrReference *key, HeapTuple old, HeapTuple new,
					  bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = keeps_values(rel, key, old, new));
}

static ItemPointerData
object_row(Relation catalog, Oid object)
{
	Oid			class = RelationGetRelid(catalog);
	HeapTuple	row = NULL;
	ItemPointerData tid;

	ItemPointerSetInvalid(&tid);
	if (is_objectclass_supported(class))
		row = get_catalog_object_by_oid(catalog, get_object_attnum_oid(class), object);
	if (row != NULL)
	{
		tid = row->t_self;
		heap_freetuple(row);
	}
	return tid;
}

/* Where a catalog has the row of an object; an invalid position if it has none. */
int
pgr_shim_object_row(Relation catalog, Oid object, ItemPointerData *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = object_row(catalog, object));
}

static void
object_name(const char *first, const char *second, const char *label, NameData *out)
{
	char	   *name = makeObjectName(first, second, label);

	namestrcpy(out, name);
	pfree(name);
}

/* The first name that PostgreSQL tries for an index, a sequence or an array type. */
int
pgr_shim_object_name(const char *first, const char *second, const char *label, NameData *out,
					 ErrorData **edata)
{
	PGR_GUARD(edata, object_name(first, second, label, out));
}

/* Has the current user any of these privileges on a relation?  Not if that is gone. */
int
pgr_shim_has_privilege(Oid relation, AclMode any, bool *out, ErrorData **edata)
{
	bool		is_missing = false;

	PGR_GUARD(edata, *out = pg_class_aclcheck_ext(relation, GetUserId(), any, &is_missing) == ACLCHECK_OK);
}

/* Equal integers of all three sizes have the same hash.  Raises nothing. */
uint64
pgr_shim_hash_integer(int64 value, uint64 seed)
{
	return DatumGetUInt64(DirectFunctionCall2(hashint8extended, Int64GetDatum(value),
											  UInt64GetDatum(seed)));
}
