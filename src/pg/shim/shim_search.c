/*
 * The values that an index scan searches for.
 */
#include "shim.h"

#include <math.h>

#include "access/genam.h"
#include "access/gin.h"
#include "access/hash.h"
#include "access/skey.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_index.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_type.h"
#include "lib/stringinfo.h"
#include "port/pg_bswap.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"
#include "utils/uuid.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/*
 * The extended hash function for values of another type, if it agrees with the
 * column's own: values that are equal must have equal hashes.  NULL if there
 * is none.
 */
static FmgrInfo *
cross_type_hash(Relation index, int column, Oid subtype, StrategyNumber equal)
{
	Oid			family = index->rd_opfamily[column];
	Oid			own = index->rd_opcintype[column];
	Oid			operator = get_opfamily_member(family, own, subtype, equal);
	TypeCacheEntry *mine = lookup_type_cache(own, TYPECACHE_HASH_EXTENDED_PROC);
	TypeCacheEntry *other = lookup_type_cache(subtype,
											  TYPECACHE_HASH_EXTENDED_PROC_FINFO);

	if (!OidIsValid(operator) || !OidIsValid(mine->hash_opf) ||
		mine->hash_opf != other->hash_opf ||
		get_opfamily_member(mine->hash_opf, own, subtype,
							HTEqualStrategyNumber) != operator ||
		!OidIsValid(other->hash_extended_proc))
		return NULL;
	return &other->hash_extended_proc_finfo;
}

/*
 * Finds the values that an equality with "key" allows in a column.  Returns
 * false if "key" is no equality.
 */
static bool
searched_values(Relation index, int column, ScanKey key, PgrSearched *out,
				bool *nothing)
{
	StrategyNumber equal = IndexAmTranslateCompareType(COMPARE_EQ,
													   index->rd_rel->relam,
													   index->rd_opfamily[column],
													   true);
	Oid			subtype = key->sk_subtype;

	if (key->sk_attno != column + 1 || key->sk_strategy != equal ||
		equal == InvalidStrategy ||
		(key->sk_flags & (SK_ROW_HEADER | SK_ROW_MEMBER | SK_ORDER_BY |
						  SK_SEARCHNULL | SK_SEARCHNOTNULL)) != 0)
		return false;
	if (key->sk_flags & SK_ISNULL)
	{
		/* operators of indexes are strict */
		*nothing = true;
		return true;
	}
	out->hash = NULL;
	if (OidIsValid(subtype) && subtype != index->rd_opcintype[column])
	{
		out->hash = cross_type_hash(index, column, subtype, equal);
		if (out->hash == NULL)
			return false;
	}
	if (key->sk_flags & SK_SEARCHARRAY)
	{
		ArrayType  *array = DatumGetArrayTypeP(key->sk_argument);
		int16		len;
		bool		by_value;
		char		align;
		Datum	   *elements;
		bool	   *nulls;
		int			n;

		get_typlenbyvalalign(ARR_ELEMTYPE(array), &len, &by_value, &align);
		deconstruct_array(array, ARR_ELEMTYPE(array), len, by_value, align,
						  &elements, &nulls, &n);
		out->values = elements;
		out->n = 0;
		for (int i = 0; i < n; i++)
		{
			if (!nulls[i])
				elements[out->n++] = elements[i];
		}
		if (out->n == 0)
			*nothing = true;
	}
	else
	{
		out->values = palloc_object(Datum);
		out->values[0] = key->sk_argument;
		out->n = 1;
	}
	return true;
}

/*
 * The common type of integers that can be compared with values of this type.
 * InvalidOid if its values are no integers.
 */
static Oid
integers(Oid type)
{
	switch (type)
	{
		case INT2OID:
		case INT4OID:
		case INT8OID:
			return INT8OID;
		case DATEOID:
		case TIMESTAMPOID:
		case TIMESTAMPTZOID:
		case OIDOID:
			return type;
		default:
			return InvalidOid;
	}
}

/* The value of such a type as an integer. */
static int64
integer(Oid type, Datum value)
{
	switch (type)
	{
		case INT2OID:
			return DatumGetInt16(value);
		case INT4OID:
		case DATEOID:
			return DatumGetInt32(value);
		case OIDOID:
			return DatumGetObjectId(value);
		default:
			return DatumGetInt64(value);
	}
}

/*
 * Size in bytes of the integers by which an index column is sorted, negative
 * if they are unsigned.  0 if it is sorted by something else.
 */
int
pgr_shim_index_integer(Relation index, int column)
{
	/* PostgreSQL's own operator families sort them only as integers */
	if (index->rd_rel->relam != BTREE_AM_OID ||
		index->rd_opfamily[column] >= FirstNormalObjectId)
		return 0;
	switch (index->rd_opcintype[column])
	{
		case INT2OID:
			return 2;
		case INT4OID:
		case DATEOID:
			return 4;
		case INT8OID:
		case TIMESTAMPOID:
		case TIMESTAMPTZOID:
			return 8;
		case OIDOID:
			return -4;
		default:
			return 0;
	}
}

/* Removes the values that "key" excludes from the range of a column. */
static void
narrow(Relation index, int column, ScanKey key, PgrRange *range, bool *nothing)
{
	Oid			type = key->sk_subtype;
	int64		value;

	if (!OidIsValid(type))
		type = index->rd_opcintype[column];
	if (key->sk_attno != column + 1 ||
		integers(type) != integers(index->rd_opcintype[column]) ||
		(key->sk_flags & (SK_ROW_HEADER | SK_ROW_MEMBER | SK_ORDER_BY | SK_SEARCHARRAY |
						  SK_SEARCHNULL | SK_SEARCHNOTNULL)) != 0)
		return;
	if (key->sk_flags & SK_ISNULL)
	{
		*nothing = true;
		return;
	}
	value = integer(type, key->sk_argument);
	switch (key->sk_strategy)
	{
		case BTLessStrategyNumber:
			if (value == PG_INT64_MIN)
				*nothing = true;
			else
				range->high = Min(range->high, value - 1);
			break;
		case BTLessEqualStrategyNumber:
			range->high = Min(range->high, value);
			break;
		case BTGreaterEqualStrategyNumber:
			range->low = Max(range->low, value);
			break;
		case BTGreaterStrategyNumber:
			if (value == PG_INT64_MAX)
				*nothing = true;
			else
				range->low = Max(range->low, value + 1);
			break;
		default:
			return;
	}
	range->bounded = true;
}

/*
 * Finds the range that a scan allows in a column of integers, if it restricts
 * it.
 */
static void
index_search_range(Relation index, int column, ScanKey keys, int nkeys,
				   PgrRange *range, bool *nothing)
{
	switch (pgr_shim_index_integer(index, column))
	{
		case 2:
			range->low = PG_INT16_MIN;
			range->high = PG_INT16_MAX;
			break;
		case 4:
			range->low = PG_INT32_MIN;
			range->high = PG_INT32_MAX;
			break;
		case 8:
			range->low = PG_INT64_MIN;
			range->high = PG_INT64_MAX;
			break;
		case -4:
			range->low = 0;
			range->high = PG_UINT32_MAX;
			break;
		default:
			return;
	}
	for (int i = 0; i < nkeys; i++)
		narrow(index, column, &keys[i], range, nothing);
	if (range->low > range->high)
		*nothing = true;
}

/*
 * Finds the allowed values of the leading columns that a scan compares for
 * equality, and the allowed range of the next column.  Returns how many
 * leading columns there are.  Allocates in the current memory context.
 */
static int
index_search_values(Relation index, ScanKey keys, int nkeys, PgrSearched *out,
					PgrRange *range, bool *nothing)
{
	int			columns = IndexRelationGetNumberOfKeyAttributes(index);
	int			column;

	*nothing = false;
	for (column = 0; column < columns; column++)
	{
		bool		found = false;

		for (int i = 0; !found && i < nkeys; i++)
			found = searched_values(index, column, &keys[i], &out[column], nothing);
		if (!found || *nothing)
			break;
	}
	range->bounded = false;
	if (column < columns && !*nothing)
		index_search_range(index, column, keys, nkeys, range, nothing);
	return column;
}

int
pgr_shim_index_search_values(Relation index, ScanKey keys, int nkeys,
							 PgrSearched *out, int *count, PgrRange *range,
							 bool *nothing, ErrorData **edata)
{
	GUARD(*count = index_search_values(index, keys, nkeys, out, range, nothing));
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

/*
 * The type of a B-tree's column, if it is sorted like what sort_bytes() makes
 * of its values.  Otherwise InvalidOid.
 */
static Oid
index_bytes_type(Relation index, int column)
{
	Oid			family = index->rd_opfamily[column];
	Oid			type = index->rd_opcintype[column];

	if (index->rd_rel->relam != BTREE_AM_OID || family >= FirstNormalObjectId)
		return InvalidOid;
	if (type == UUIDOID || type == NUMERICOID)
		return type;
	if (type == TEXTOID &&
		(family == TEXT_PATTERN_BTREE_FAM_OID ||
		 (family == TEXT_BTREE_FAM_OID &&
		  pg_newlocale_from_collation(index->rd_indcollation[column])->collate_is_c)))
		return type;
	return InvalidOid;
}

int
pgr_shim_index_bytes_type(Relation index, int column, Oid *out, ErrorData **edata)
{
	GUARD(*out = index_bytes_type(index, column));
}

/*
 * A number as a float with 7 bits of exponent, whose bits are sorted like the
 * numbers.  Rounding never reverses that order.  The first byte tells powers
 * of two apart, which keeps ranges with an open end narrow.  NaN is the highest.
 */
static uint64
numeric_order(Datum value)
{
	float8		number = DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, value));
	uint64		sign = UINT64CONST(1) << 63;
	uint64		least = (uint64) (1023 - 40) << 52;
	uint64		bits;
	uint64		size;

	if (isnan(number))
		return PG_UINT64_MAX;
	memcpy(&bits, &number, sizeof(bits));
	size = Min(Max(bits & ~sign, least) - least, ~sign >> 4) << 4;
	return (bits & sign) ? ~sign - size : size | sign;
}

static void
sort_bytes(Oid type, Datum value, const void **bytes, Size *length)
{
	if (type == TEXTOID)
	{
		text	   *flat = DatumGetTextPP(value);

		*bytes = VARDATA_ANY(flat);
		*length = VARSIZE_ANY_EXHDR(flat);
	}
	else if (type == UUIDOID)
	{
		*bytes = DatumGetUUIDP(value)->data;
		*length = UUID_LEN;
	}
	else
	{
		uint64	   *order = palloc_object(uint64);

		*order = pg_hton64(numeric_order(value));
		*bytes = order;
		*length = sizeof(*order);
	}
}

int
pgr_shim_sort_bytes(Oid type, Datum value, const void **bytes, Size *length, ErrorData **edata)
{
	GUARD(sort_bytes(type, value, bytes, length));
}

/*
 * The strategy by which a scan key bounds a B-tree's column with one value of
 * the column's own type.  InvalidStrategy if it does not.
 */
int
pgr_shim_bound_strategy(Relation index, int column, const ScanKeyData *key)
{
	if (key->sk_attno != column + 1 ||
		(OidIsValid(key->sk_subtype) && key->sk_subtype != index->rd_opcintype[column]) ||
		(key->sk_flags & (SK_ISNULL | SK_ROW_HEADER | SK_ROW_MEMBER | SK_ORDER_BY |
						  SK_SEARCHARRAY | SK_SEARCHNULL | SK_SEARCHNOTNULL)) != 0)
		return InvalidStrategy;
	return key->sk_strategy;
}

/* ---------------- GIN ---------------- */

/*
 * Describes a column of a GIN index.  Returns false unless it has one of
 * PostgreSQL's own operator classes, and equal entries have equal hashes.
 */
static bool
gin_column(Relation index, int column, PgrGinColumn *out)
{
	Oid			type = TupleDescAttr(RelationGetDescr(index), column)->atttypid;
	Oid			indexed = index->rd_opcintype[column];

	if (index->rd_rel->relam != GIN_AM_OID || index->rd_opfamily[column] >= FirstNormalObjectId ||
		(indexed != JSONBOID && indexed != TSVECTOROID && indexed != ANYARRAYOID) ||
		(type != INT2OID && type != INT4OID && type != INT8OID && type != UUIDOID &&
		 type != TEXTOID && type != VARCHAROID))
		return false;
	out->extract = index_getprocid(index, column + 1, GIN_EXTRACTVALUE_PROC);
	out->hash = lookup_type_cache(type, TYPECACHE_HASH_EXTENDED_PROC)->hash_extended_proc;
	out->collation = index->rd_indcollation[column];
	if (!OidIsValid(out->collation))
		out->collation = C_COLLATION_OID;
	return true;
}

int
pgr_shim_gin_column(Relation index, int column, PgrGinColumn *out, bool *is_known,
					ErrorData **edata)
{
	GUARD(*is_known = gin_column(index, column, out));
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
	Oid			indexed = index->rd_opcintype[key->sk_attno - 1];
	int32		n = 0;
	int32		mode = GIN_SEARCH_MODE_DEFAULT;
	int32		first = 0;
	bool	   *partial = NULL;
	bool	   *nulls = NULL;
	Pointer    *extra = NULL;
	Datum	   *entries;

	if (key->sk_flags != 0)
		return false;
	entries = (Datum *)
		DatumGetPointer(FunctionCall7Coll(index_getprocinfo(index, key->sk_attno, GIN_EXTRACTQUERY_PROC),
										  column->collation, key->sk_argument, PointerGetDatum(&n),
										  UInt16GetDatum(key->sk_strategy), PointerGetDatum(&partial),
										  PointerGetDatum(&extra), PointerGetDatum(&nulls),
										  PointerGetDatum(&mode)));
	/* In the default mode, "only items that match at least one of the returned keys" are found. */
	if (mode != GIN_SEARCH_MODE_DEFAULT || entries == NULL || n <= 0)
		return false;
	for (int i = 0; partial != NULL && i < n; i++)
		if (partial[i])
			return false;
	/* A document that contains another has all its entries.  Keys come first, and are common. */
	if (indexed == JSONBOID && key->sk_strategy == JsonbContainsStrategyNumber)
		first = n - 1;
	hash_entries(column, entries + first, nulls ? nulls + first : NULL, n - first, out);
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
