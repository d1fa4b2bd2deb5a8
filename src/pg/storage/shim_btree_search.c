/*
 * Finds the place of a key in a B-tree with few calls of its operator class.
 *
 * Most comparisons are decided by the first column.  Integers, dates,
 * timestamps and UUIDs are compared in line.  Text is compared by its bytes,
 * which is only a guess at the collation's order: the collation then checks
 * the two neighbours of the place that was found.
 *
 * Portions Copyright (c) 1996-2026, PostgreSQL Global Development Group
 * Portions Copyright (c) 1994, Regents of the University of California
 */
#include "shim.h"

#include "common/int.h"
#include "port/pg_bswap.h"
#include "storage/bufmgr.h"
#include "utils/fmgroids.h"
#include "utils/uuid.h"

#include "shim_buffer.h"
#include "shim_index.h"

/* How the first column can be compared without the operator class. */
typedef enum Shortcut
{
	SHORTCUT_NONE,
	SHORTCUT_INT32,
	SHORTCUT_INT64,
	SHORTCUT_UUID,
	SHORTCUT_TEXT,
} Shortcut;

static inline Shortcut
shortcut_of(Oid comparison)
{
	switch (comparison)
	{
		case F_BTINT4CMP:
		case F_DATE_CMP:
			return SHORTCUT_INT32;
		case F_BTINT8CMP:
		case F_TIMESTAMP_CMP:
		case F_TIMESTAMPTZ_CMP:
			return SHORTCUT_INT64;
		case F_UUID_CMP:
			return SHORTCUT_UUID;
		case F_BTTEXTCMP:
			return SHORTCUT_TEXT;
		default:
			return SHORTCUT_NONE;
	}
}

static inline bool
is_plain(const char *value)
{
	return !VARATT_IS_EXTERNAL(value) && !VARATT_IS_COMPRESSED(value);
}

/*
 * Compares "value" with the first column of "entry".  Returns 0 if they are
 * equal, or if only the operator class can tell.
 */
static pg_attribute_always_inline int
compare_first(Shortcut shortcut, Datum value, IndexTuple entry)
{
	const char *stored = (const char *) entry + MAXALIGN(sizeof(IndexTupleData));
	const char *bytes = DatumGetPointer(value);

	if (IndexTupleHasNulls(entry))
		return 0;
	switch (shortcut)
	{
		case SHORTCUT_INT32:
			return pg_cmp_s32(DatumGetInt32(value), *(const int32 *) stored);
		case SHORTCUT_INT64:
			return pg_cmp_s64(DatumGetInt64(value), *(const int64 *) stored);
		case SHORTCUT_UUID:
			return memcmp(bytes, stored, UUID_LEN);
		case SHORTCUT_TEXT:
			if (!is_plain(bytes) || !is_plain(stored))
				return 0;
			return memcmp(VARDATA_ANY(bytes), VARDATA_ANY(stored),
						  Min(VARSIZE_ANY_EXHDR(bytes), VARSIZE_ANY_EXHDR(stored)));
		case SHORTCUT_NONE:
			break;
	}
	return 0;
}

static pg_attribute_always_inline OffsetNumber
bisect(Shortcut shortcut, Relation index, BTScanInsert key, Page page, int low, int high, bool *equal)
{
	Datum		value = key->scankeys[0].sk_argument;

	*equal = false;
	while (low < high)
	{
		int			item = (low + high) / 2;
		int			order;

		/* One of these is next, and leaves are seldom in the processor's cache. */
		__builtin_prefetch(pgr_btree_entry(page, (low + item) / 2));
		__builtin_prefetch(pgr_btree_entry(page, Min((item + 1 + high) / 2, high - 1)));
		order = compare_first(shortcut, value, pgr_btree_entry(page, item));
		if (order == 0)
			order = _bt_compare(index, key, page, item);
		*equal |= order == 0;
		if (order > 0)
			low = item + 1;
		else
			high = item;
	}
	return low;
}

static OffsetNumber
bisect_text(Relation index, BTScanInsert key, Page page, int low, int high, bool *equal)
{
	int			guess = bisect(SHORTCUT_TEXT, index, key, page, low, high, equal);
	int			order = guess < high ? _bt_compare(index, key, page, guess) : -1;

	if (order > 0)
		return bisect(SHORTCUT_NONE, index, key, page, guess + 1, high, equal);
	if (guess > low && _bt_compare(index, key, page, guess - 1) <= 0)
		return bisect(SHORTCUT_NONE, index, key, page, low, guess, equal);
	*equal = order == 0;
	return guess;
}

OffsetNumber
pgr_btree_lower_bound(Relation index, BTScanInsert key, Page page, OffsetNumber low, bool *equal)
{
	ScanKey		first = &key->scankeys[0];
	int			high = PageGetMaxOffsetNumber(page) + 1;

	switch (first->sk_flags & (SK_ISNULL | SK_BT_DESC) ? SHORTCUT_NONE : shortcut_of(first->sk_func.fn_oid))
	{
		case SHORTCUT_INT32:
			return bisect(SHORTCUT_INT32, index, key, page, low, high, equal);
		case SHORTCUT_INT64:
			return bisect(SHORTCUT_INT64, index, key, page, low, high, equal);
		case SHORTCUT_UUID:
			return bisect(SHORTCUT_UUID, index, key, page, low, high, equal);
		case SHORTCUT_TEXT:
			return bisect_text(index, key, page, low, high, equal);
		case SHORTCUT_NONE:
			break;
	}
	return bisect(SHORTCUT_NONE, index, key, page, low, high, equal);
}

bool
pgr_btree_has_prefix(Relation index)
{
	return shortcut_of(index_getprocid(index, 1, BTORDER_PROC)) != SHORTCUT_NONE;
}

static uint64
prefix_of(Shortcut shortcut, Datum value)
{
	const char *bytes = DatumGetPointer(value);
	uint64		prefix = 0;

	switch (shortcut)
	{
		case SHORTCUT_INT32:
			return (uint64) DatumGetInt32(value) - PG_INT64_MIN;
		case SHORTCUT_INT64:
			return (uint64) DatumGetInt64(value) - PG_INT64_MIN;
		case SHORTCUT_UUID:
			memcpy(&prefix, bytes, sizeof(prefix));
			break;
		case SHORTCUT_TEXT:
			if (is_plain(bytes))
				memcpy(&prefix, VARDATA_ANY(bytes), Min(VARSIZE_ANY_EXHDR(bytes), sizeof(prefix)));
			break;
		case SHORTCUT_NONE:
			break;
	}
	return pg_ntoh64(prefix);
}

void
pgr_btree_prefix(Relation index, PgrSortEntry *entries, int n)
{
	Shortcut	shortcut = shortcut_of(index_getprocid(index, 1, BTORDER_PROC));
	uint64		inverted = index->rd_indoption[0] & INDOPTION_DESC ? PG_UINT64_MAX : 0;

	for (int i = 0; i < n; i++)
	{
		bool		null;
		Datum		value = index_getattr(entries[i].tuple, 1, RelationGetDescr(index), &null);

		/* Nulls are neighbours, at whichever end they are. */
		entries[i].prefix = null ? PG_UINT64_MAX : prefix_of(shortcut, value) ^ inverted;
	}
}

Buffer
pgr_btree_getbuf(Relation index, BlockNumber block, int access)
{
	Buffer		buf = pgr_read_index_page(index, block);

	_bt_lockbuf(index, buf, access);
	_bt_checkpage(index, buf);
	return buf;
}

/* Like _bt_getroot() for reading, with its checks of the cached root. */
static Buffer
get_root(Relation index)
{
	const BTMetaPageData *meta = index->rd_amcache;

	if (meta != NULL)
	{
		uint32		level = meta->btm_fastlevel;
		Buffer		buf = pgr_btree_getbuf(index, meta->btm_fastroot, BT_READ);
		BTPageOpaque opaque = BTPageGetOpaque(BufferGetPage(buf));

		if (!P_IGNORE(opaque) && opaque->btpo_level == level && P_LEFTMOST(opaque) && P_RIGHTMOST(opaque))
			return buf;
		_bt_relbuf(index, buf);
	}
	return _bt_getroot(index, NULL, BT_READ);
}

/* The child of an inner page in which a search for the key goes on. */
static BlockNumber
child_for(Relation index, BTScanInsert key, Page page)
{
	bool		equal;

	/* The first pivot has no columns, and is below all keys. */
	OffsetNumber low = P_FIRSTDATAKEY(BTPageGetOpaque(page)) + 1;
	OffsetNumber next = pgr_btree_lower_bound(index, key, page, low, &equal);

	return BTreeTupleGetDownLink(pgr_btree_entry(page, next - 1));
}

void
pgr_btree_prefetch_leaf(Relation index, BTScanInsert key)
{
	Buffer		buf = get_root(index);

	while (BufferIsValid(buf))
	{
		Page		page = BufferGetPage(buf);
		BTPageOpaque opaque = BTPageGetOpaque(page);
		uint32		level = P_IGNORE(opaque) || P_ISLEAF(opaque) ? 0 : opaque->btpo_level;
		BlockNumber child = level > 0 ? child_for(index, key, page) : InvalidBlockNumber;

		_bt_relbuf(index, buf);
		if (level == 1)
			PrefetchBuffer(index, MAIN_FORKNUM, child);
		buf = level > 1 ? pgr_btree_getbuf(index, child, BT_READ) : InvalidBuffer;
	}
}

Buffer
pgr_btree_descend(Relation index, BTScanInsert key, int access)
{
	Buffer		buf = get_root(index);

	Assert(key->heapkeyspace && !key->nextkey && !key->backward);
	if (!BufferIsValid(buf))
		return InvalidBuffer;
	if (access == BT_WRITE && P_ISLEAF(BTPageGetOpaque(BufferGetPage(buf))))
	{
		_bt_unlockbuf(index, buf);
		_bt_lockbuf(index, buf, BT_WRITE);
	}
	for (;;)
	{
		Page		page = BufferGetPage(buf);
		BTPageOpaque opaque = BTPageGetOpaque(page);
		BlockNumber child;
		int			child_access = opaque->btpo_level == 1 ? access : BT_READ;

		if (P_IGNORE(opaque) || P_INCOMPLETE_SPLIT(opaque))
		{
			_bt_relbuf(index, buf);
			return InvalidBuffer;
		}
		if (P_ISLEAF(opaque))
			return buf;
		child = child_for(index, key, page);
		_bt_relbuf(index, buf);
		buf = pgr_btree_getbuf(index, child, child_access);
	}
}
