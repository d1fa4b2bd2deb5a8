/*
 * Rows of unlogged tables: their hashes, and a note about them in the catalogs.
 *
 * Functions return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/indexing.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

struct PgrHashScan
{
	TableScanDesc scan;
	TupleTableSlot *slot;
	MemoryContext per_row;
};

static PgrHashScan *
scan_begin(Relation table, TupleDesc desc)
{
	PgrHashScan *scan = palloc(sizeof(PgrHashScan));

	scan->slot = MakeSingleTupleTableSlot(desc ? desc : RelationGetDescr(table),
										  table_slot_callbacks(table));
	scan->scan = table_beginscan_strat(table, SnapshotSelf, 0, NULL, true, false);
	scan->per_row = AllocSetContextCreate(CurrentMemoryContext, "pgr row hash",
										  ALLOCSET_DEFAULT_SIZES);
	return scan;
}

int
pgr_shim_unlogged_scan_begin(Relation table, TupleDesc desc, PgrHashScan **out, ErrorData **edata)
{
	GUARD(*out = scan_begin(table, desc));
}

static uint64
hash_value(Datum value, const CompactAttribute *column, uint64 seed)
{
	struct varlena *plain;

	if (column->attbyval)
		return hash_bytes_extended((unsigned char *) &value, sizeof(value), seed);
	if (column->attlen != -1)
		return hash_bytes_extended((unsigned char *) DatumGetPointer(value),
								   datumGetSize(value, false, column->attlen), seed);
	plain = PG_DETOAST_DATUM_PACKED(value);
	return hash_bytes_extended((unsigned char *) VARDATA_ANY(plain), VARSIZE_ANY_EXHDR(plain), seed);
}

/* Exactly the stored values count, so ADD COLUMN and DROP COLUMN change no hash. */
static void
scan_next(PgrHashScan *scan, PgrHashedRow *row)
{
	TupleTableSlot *slot = scan->slot;
	TupleDesc	desc = slot->tts_tupleDescriptor;
	MemoryContext caller;
	HeapTupleHeader header;

	CHECK_FOR_INTERRUPTS();
	row->found = table_scan_getnextslot(scan->scan, ForwardScanDirection, slot);
	if (!row->found)
		return;
	caller = MemoryContextSwitchTo(scan->per_row);
	header = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;
	slot_getallattrs(slot);
	row->xmin = HeapTupleHeaderGetRawXmin(header);
	row->hash = 1;
	for (int i = 0; i < Min(HeapTupleHeaderGetNatts(header), desc->natts); i++)
		if (!slot->tts_isnull[i])
			row->hash = hash_value(slot->tts_values[i], TupleDescCompactAttr(desc, i), row->hash + i);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(scan->per_row);
}

int
pgr_shim_unlogged_scan_next(PgrHashScan *scan, PgrHashedRow *out, ErrorData **edata)
{
	GUARD(scan_next(scan, out));
}

static void
scan_end(PgrHashScan *scan)
{
	ExecDropSingleTupleTableSlot(scan->slot);
	table_endscan(scan->scan);
	MemoryContextDelete(scan->per_row);
	pfree(scan);
}

int
pgr_shim_unlogged_scan_end(PgrHashScan *scan, ErrorData **edata)
{
	GUARD(scan_end(scan));
}

/*
 * The note is in attoptions of the column "ctid".  There it is transactional, goes
 * with its table, and is in no dump; and no statement can set it.
 */
static char *
get_note(Oid table)
{
	Datum		options = get_attoptions(table, SelfItemPointerAttributeNumber);
	Datum	   *texts;
	int			n = 0;

	if (options != (Datum) 0)
		deconstruct_array_builtin(DatumGetArrayTypeP(options), TEXTOID, &texts, NULL, &n);
	return n > 0 ? TextDatumGetCString(texts[0]) : NULL;
}

int
pgr_shim_unlogged_note(Oid table, char **out, ErrorData **edata)
{
	GUARD(*out = get_note(table));
}

static void
set_note(Oid table, const char *note)
{
	Relation	catalog = table_open(AttributeRelationId, RowExclusiveLock);
	HeapTuple	tuple = SearchSysCacheCopyAttNum(table, SelfItemPointerAttributeNumber);
	int			column = Anum_pg_attribute_attoptions;
	bool		is_null = note == NULL;
	Datum		value = CStringGetTextDatum(is_null ? "" : note);

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "relation %u has no column \"ctid\"", table);
	value = PointerGetDatum(construct_array_builtin(&value, 1, TEXTOID));
	tuple = heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), 1, &column, &value, &is_null);
	CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
	table_close(catalog, RowExclusiveLock);
}

int
pgr_shim_unlogged_set_note(Oid table, const char *note, ErrorData **edata)
{
	GUARD(set_note(table, note));
}
