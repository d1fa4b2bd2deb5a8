/*
 * The values that an index scan searches for.  src/core/writeset/narrowing.rs
 * decides what they say.
 */
#include "shim.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/gin.h"
#include "access/skey.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_index.h"
#include "lib/stringinfo.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

static void
index_column(Relation index, int column, PgrIndexColumn *out)
{
	Oid			collation = index->rd_indcollation[column];
	pg_locale_t locale = OidIsValid(collation) ? pg_newlocale_from_collation(collation) : NULL;

	out->method = index->rd_rel->relam;
	out->family = index->rd_opfamily[column];
	out->input_type = index->rd_opcintype[column];
	out->stored_type = TupleDescAttr(RelationGetDescr(index), column)->atttypid;
	out->equal = IndexAmTranslateCompareType(COMPARE_EQ, out->method, out->family, true);
	out->is_bytewise = locale == NULL || locale->collate_is_c;
	out->is_deterministic = locale == NULL || locale->deterministic;
}

int
pgr_shim_index_column(Relation index, int column, PgrIndexColumn *out, ErrorData **edata)
{
	GUARD(index_column(index, column, out));
}

/* The extended hash function of a type that has one. */
int
pgr_shim_type_hash(Oid type, FmgrInfo **out, ErrorData **edata)
{
	GUARD(*out = &lookup_type_cache(type, TYPECACHE_HASH_EXTENDED_PROC_FINFO)->hash_extended_proc_finfo);
}

static void
array_values(ArrayType *array, PgrSearched *out)
{
	int16		len;
	bool		by_value;
	char		align;
	bool	   *nulls;
	int			n;

	get_typlenbyvalalign(ARR_ELEMTYPE(array), &len, &by_value, &align);
	deconstruct_array(array, ARR_ELEMTYPE(array), len, by_value, align, &out->values, &nulls, &n);
	out->n = 0;
	for (int i = 0; i < n; i++)
	{
		if (!nulls[i])
			out->values[out->n++] = out->values[i];
	}
}

/* The elements of an array that are not null. */
int
pgr_shim_array_values(Datum array, PgrSearched *out, ErrorData **edata)
{
	GUARD(array_values(DatumGetArrayTypeP(array), out));
}

/*
 * Is the row to which an index points with "tid" newer than the transaction's
 * snapshot?  Rows that the transaction itself has written are not, whichever
 * command wrote them.
 */
static bool
is_newer(Relation rel, ItemPointerData tid)
{
	SnapshotData snapshot = *GetTransactionSnapshot();

	snapshot.curcid = InvalidCommandId;
	return !table_index_fetch_tuple_check(rel, &tid, &snapshot, NULL);
}

int
pgr_shim_is_newer(Relation rel, const ItemPointerData *tid, bool *out,
				  ErrorData **edata)
{
	GUARD(*out = is_newer(rel, *tid));
}

/* Where the rows about a table lie in a catalog, as a snapshot shows them. */
static StringInfoData
places_of_rows(Oid catalog, Oid index, AttrNumber column, Oid table, Snapshot snapshot)
{
	Relation	rel = table_open(catalog, AccessShareLock);
	StringInfoData places;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	row;

	initStringInfo(&places);
	ScanKeyInit(&key, column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(table));
	scan = systable_beginscan(rel, index, true, snapshot, 1, &key);
	while ((row = systable_getnext(scan)) != NULL)
		appendBinaryStringInfo(&places, &row->t_self, sizeof(ItemPointerData));
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return places;
}

static bool
has_other_rows(Oid catalog, Oid index, AttrNumber column, Oid table, Snapshot snapshot)
{
	StringInfoData then = places_of_rows(catalog, index, column, table, snapshot);
	StringInfoData now = places_of_rows(catalog, index, column, table, NULL);
	bool		differ = then.len != now.len || memcmp(then.data, now.data, now.len) != 0;

	pfree(then.data);
	pfree(now.data);
	return differ;
}

/*
 * Have the indexes or constraints of a table changed since the transaction
 * took its snapshot?  Its own changes count.
 */
static bool
is_reshaped(Oid table)
{
	SnapshotData first = *GetTransactionSnapshot();
	Snapshot	snapshot;
	bool		differ;

	first.curcid = FirstCommandId;
	first.copied = false;		/* so that it is copied, not counted in place */
	snapshot = RegisterSnapshot(&first);
	differ = has_other_rows(IndexRelationId, IndexIndrelidIndexId,
							Anum_pg_index_indrelid, table, snapshot) ||
		has_other_rows(ConstraintRelationId, ConstraintRelidTypidNameIndexId,
					   Anum_pg_constraint_conrelid, table, snapshot);
	UnregisterSnapshot(snapshot);
	return differ;
}

int
pgr_shim_is_reshaped(Oid table, bool *out, ErrorData **edata)
{
	GUARD(*out = is_reshaped(table));
}

/* ---------------- values that are sorted like bytes ---------------- */

static void
text_bytes(text *flat, const void **bytes, Size *length)
{
	*bytes = VARDATA_ANY(flat);
	*length = VARSIZE_ANY_EXHDR(flat);
}

int
pgr_shim_text_bytes(Datum value, const void **bytes, Size *length, ErrorData **edata)
{
	GUARD(text_bytes(DatumGetTextPP(value), bytes, length));
}

int
pgr_shim_numeric_float(Datum value, double *out, ErrorData **edata)
{
	GUARD(*out = DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, value)));
}

/* ---------------- GIN ---------------- */

static void
gin_column(Relation index, int column, PgrGinColumn *out)
{
	Oid			type = TupleDescAttr(RelationGetDescr(index), column)->atttypid;

	out->extract = index_getprocid(index, column + 1, GIN_EXTRACTVALUE_PROC);
	out->hash = lookup_type_cache(type, TYPECACHE_HASH_EXTENDED_PROC)->hash_extended_proc;
	out->collation = index->rd_indcollation[column];
	if (!OidIsValid(out->collation))
		out->collation = C_COLLATION_OID;
}

int
pgr_shim_gin_column(Relation index, int column, PgrGinColumn *out, ErrorData **edata)
{
	GUARD(gin_column(index, column, out));
}

/* Replaces entries by their hashes. */
static void
hash_entries(const PgrGinColumn *column, Datum *entries, const bool *nulls, int32 n,
			 PgrSearched *out)
{
	FmgrInfo	hash;

	fmgr_info(column->hash, &hash);
	out->values = palloc_array(Datum, n);
	out->n = n;
	for (int i = 0; i < n; i++)
		out->values[i] = (nulls != NULL && nulls[i]) ? 0 :
			FunctionCall2Coll(&hash, column->collation, entries[i], UInt64GetDatum(0));
}

static void
gin_value(const PgrGinColumn *column, Datum value, PgrSearched *out)
{
	int32		n = 0;
	bool	   *nulls = NULL;
	Datum		entries = OidFunctionCall3Coll(column->extract, column->collation, value,
											   PointerGetDatum(&n), PointerGetDatum(&nulls));

	hash_entries(column, (Datum *) DatumGetPointer(entries), nulls, n, out);
}

/* The hashes of a value's entries. */
int
pgr_shim_gin_value(const PgrGinColumn *column, Datum value, PgrSearched *out, ErrorData **edata)
{
	GUARD(gin_value(column, value, out));
}

static bool
gin_query(Relation index, const PgrGinColumn *column, const ScanKeyData *key, PgrSearched *out)
{
	int32		n = 0;
	int32		mode = GIN_SEARCH_MODE_DEFAULT;
	bool	   *partial = NULL;
	bool	   *nulls = NULL;
	Pointer    *extra = NULL;
	Datum	   *entries;

	entries = (Datum *)
		DatumGetPointer(FunctionCall7Coll(index_getprocinfo(index, key->sk_attno, GIN_EXTRACTQUERY_PROC),
										  column->collation, key->sk_argument, PointerGetDatum(&n),
										  UInt16GetDatum(key->sk_strategy), PointerGetDatum(&partial),
										  PointerGetDatum(&extra), PointerGetDatum(&nulls),
										  PointerGetDatum(&mode)));
	/* In the default mode, "only items that match at least one of the returned keys" are found. */
	if (mode != GIN_SEARCH_MODE_DEFAULT || entries == NULL)
		return false;
	for (int i = 0; partial != NULL && i < n; i++)
		if (partial[i])
			return false;
	hash_entries(column, entries, nulls, n, out);
	return true;
}

/*
 * The hashes of entries of which each row that a scan key finds has one.
 * *is_known is false if there are no such entries.
 */
int
pgr_shim_gin_query(Relation index, const PgrGinColumn *column, const ScanKeyData *key,
				   PgrSearched *out, bool *is_known, ErrorData **edata)
{
	GUARD(*is_known = gin_query(index, column, key, out));
}
