/*
 * B-tree insertions and searches for many rows at a time.
 *
 * For each entry, nbtree descends from the root and writes a WAL record.  Rows
 * that are applied together often have neighbouring keys.  So this file
 * inserts all entries that belong to one leaf under one lock.  If they are
 * many, WAL gets an image of the whole leaf.  That takes less time than a
 * record for each entry, and at most twice the bytes.  A search likewise
 * begins at the leaf where the last one ended.
 *
 * Everything that is not simple is left to nbtree: full leaves, unique keys
 * that another row may hold, posting lists, and index versions before 4.  So
 * nothing here splits, deduplicates or waits.
 *
 * Portions Copyright (c) 1996-2026, PostgreSQL Global Development Group
 * Portions Copyright (c) 1994, Regents of the University of California
 */
#include "shim.h"

#include "access/nbtree.h"
#include "access/nbtxlog.h"
#include "access/tableam.h"
#include "access/xloginsert.h"
#include "catalog/index.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/predicate.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "shim_buffer.h"
#include "shim_index.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* Most entries that are inserted into one leaf at once. */
#define RUN_MAX 256

/*
 * Most rows with equal keys.  If there are more, nbtree looks at them, because
 * it also marks dead entries.
 */
#define FOUND_MAX 4

/*
 * If removing dead entries made room for fewer new ones than this, it is not
 * worth doing again at once.
 */
#define FEW 16

/*
 * Old versions are removed from a leaf if it has room for fewer entries than
 * this.  Otherwise a session may be the one that finds it full.
 */
#define ROOM_MIN 4

/* After so many searches that each ended on another leaf, the last is not tried. */
#define MISSES_MAX 2

/* Approximate size of the WAL record of one entry, without the entry. */
#define INSERT_RECORD 48

/* ---------------- keys ---------------- */

/* Sets "key", which was made for this index, to the key of "itup". */
static void
set_key(Relation index, BTScanInsert key, IndexTuple itup, bool with_tid)
{
	TupleDesc	columns = RelationGetDescr(index);

	key->anynullkeys = false;
	for (int i = 0; i < key->keysz; i++)
	{
		ScanKey		column = &key->scankeys[i];
		bool		null;

		column->sk_argument = index_getattr(itup, i + 1, columns, &null);
		if (null)
			column->sk_flags |= SK_ISNULL;
		else
			column->sk_flags &= ~SK_ISNULL;
		key->anynullkeys |= null;
	}
	if (index->rd_index->indnullsnotdistinct)
		key->anynullkeys = false;
	key->scantid = with_tid ? &itup->t_tid : NULL;
}

/* Is "key" greater than "itup" in the order of the index? */
static bool
is_above(Relation index, BTScanInsert key, IndexTuple itup)
{
	TupleDesc	columns = RelationGetDescr(index);

	for (int i = 0; i < key->keysz; i++)
	{
		ScanKey		column = &key->scankeys[i];
		bool		null;
		Datum		value = index_getattr(itup, i + 1, columns, &null);
		int32		order;

		if ((column->sk_flags & SK_ISNULL) || null)
		{
			bool		key_null = (column->sk_flags & SK_ISNULL) != 0;

			if (key_null == null)
				continue;
			return key_null == ((column->sk_flags & SK_BT_NULLS_FIRST) == 0);
		}
		order = DatumGetInt32(FunctionCall2Coll(&column->sk_func, column->sk_collation,
												value, column->sk_argument));
		if (order != 0)
			return (order < 0) == ((column->sk_flags & SK_BT_DESC) == 0);
	}
	return key->scantid != NULL && ItemPointerCompare(key->scantid, &itup->t_tid) > 0;
}

static bool
is_below_high_key(Relation index, BTScanInsert key, Page page)
{
	return P_RIGHTMOST(BTPageGetOpaque(page)) || _bt_compare(index, key, page, P_HIKEY) < 0;
}

/* ---------------- entries ---------------- */

/*
 * Finds the place of a new entry among the items with its unique key, which
 * begin at *place.  Returns false unless all their rows are deleted.  Nobody
 * else can insert the key meanwhile, because its first leaf is locked.
 */
static bool
pass_deleted(Relation index, Relation heap, BTScanInsert key, Page page, IndexTuple entry,
			 OffsetNumber *place)
{
	OffsetNumber last = PageGetMaxOffsetNumber(page);
	OffsetNumber item = *place;
	int			count = 0;

	do
	{
		int			rows;
		ItemPointer tids = pgr_btree_rows(page, item, &rows);

		if (ItemPointerCompare(&entry->t_tid, &tids[rows - 1]) > 0)
			*place = item + 1;
		else if (ItemPointerCompare(&entry->t_tid, &tids[0]) >= 0)
			return false;
		if (ItemIdIsDead(PageGetItemId(page, item)))
			continue;
		for (int i = 0; i < rows; i++)
			if (++count > FOUND_MAX || pgr_row_state(heap, &tids[i]) == PGR_ROW_HOLDS_KEY)
				return false;
	} while (++item <= last && _bt_compare(index, key, page, item) == 0);
	return item <= last || is_below_high_key(index, key, page);
}

/*
 * Finds the place of "entry", whose key is "key", among the items of a leaf.
 * *place is that of the entry "before", or the first item if that is NULL.
 * Returns false if the key is not above that entry, may be held by another
 * row, lies in a posting list, or may belong to a later leaf.  Sets *is_version
 * if the key was there before.
 */
static bool
find_place(Relation index, Relation heap, BTScanInsert key, Page page, IndexTuple entry,
		   IndexTuple before, OffsetNumber *place, bool *is_version)
{
	OffsetNumber low = *place;
	bool		equal;

	*place = pgr_btree_lower_bound(index, key, page, low, &equal);
	/* If an item lies between the two, it has shown their order. */
	if (before != NULL && *place == low && !is_above(index, key, before))
		return false;
	*is_version |= equal;
	if (equal)
		return key->scantid == NULL && pass_deleted(index, heap, key, page, entry, place);
	return *place <= PageGetMaxOffsetNumber(page) || is_below_high_key(index, key, page);
}

/*
 * Adds entries to a leaf.  WAL gets either the whole leaf, or a record for
 * each entry.
 */
static void
add_to_leaf(Relation index, Buffer buf, const PgrSortEntry *entries, const OffsetNumber *places,
			int n, Size bytes)
{
	Page		page = BufferGetPage(buf);
	bool		logged = RelationNeedsWAL(index);
	Size		leaf = BLCKSZ - PageGetExactFreeSpace(page) + bytes;
	bool		whole = logged && leaf <= 2 * (bytes + n * INSERT_RECORD);

	START_CRIT_SECTION();
	for (int i = 0; i < n; i++)
	{
		IndexTuple	entry = entries[i].tuple;
		Size		size = MAXALIGN(IndexTupleSize(entry));
		/* the entries before it are on this leaf already */
		OffsetNumber offset = places[i] + i;

		if (PageAddItem(page, (Item) entry, size, offset, false, false) == InvalidOffsetNumber)
			elog(PANIC, "failed to add new item to block %u in index \"%s\"",
				 BufferGetBlockNumber(buf), RelationGetRelationName(index));
		MarkBufferDirty(buf);
		if (logged && !whole)
		{
			xl_btree_insert record;

			record.offnum = offset;
			XLogBeginInsert();
			XLogRegisterData(&record, SizeOfBtreeInsert);
			XLogRegisterBuffer(0, buf, REGBUF_STANDARD);
			XLogRegisterBufData(0, entry, IndexTupleSize(entry));
			PageSetLSN(page, XLogInsert(RM_BTREE_ID, XLOG_BTREE_INSERT_LEAF));
		}
	}
	if (whole)
		log_newpage_buffer(buf, true);
	END_CRIT_SECTION();
}

/*
 * If the first of these entries have the keys of many items of a leaf, removes
 * those of them whose rows are dead to everybody, as _bt_simpledel_pass() does.
 * The index is unique, and "key" is that of the first entry, before and after.
 */
static void
remove_dead(Relation index, Relation heap, BTScanInsert key, Buffer buf,
			const PgrSortEntry *entries, int n)
{
	Page		page = BufferGetPage(buf);
	OffsetNumber last = PageGetMaxOffsetNumber(page);
	bool		equal;
	OffsetNumber item = pgr_btree_lower_bound(index, key, page,
											  P_FIRSTDATAKEY(BTPageGetOpaque(page)), &equal);
	TM_IndexDeleteOp op;

	/* The table's access method expects one that is known to be dead. */
	if (!equal || pgr_row_state(heap, BTreeTupleGetHeapTID(pgr_btree_entry(page, item))) != PGR_ROW_DEAD)
		return;

	op = pgr_btree_no_candidates(index, buf);
	for (int i = 0; i < n && item <= last; i++)
	{
		set_key(index, key, entries[i].tuple, false);
		if (_bt_compare(index, key, page, item) != 0)
			break;
		do
			pgr_btree_add_candidates(&op, page, item);
		while (++item <= last && _bt_compare(index, key, page, item) == 0);
	}
	set_key(index, key, entries[0].tuple, false);
	op.status[0].knowndeletable = true;
	pgr_btree_remove_candidates(&op, heap, buf, FEW);
}

/*
 * Inserts the first of these entries, and the following ones as long as they
 * ascend and belong to the same leaf.  Returns how many were inserted.  0
 * means that nbtree must insert the first one; *full is then the leaf, if it
 * is full.  If "unique" is set, no entry may have the same key as another.
 * *has_versions says whether any of the caller's keys was in the index before.
 */
static int
insert_run(Relation index, Relation heap, BTScanInsert key, const PgrSortEntry *entries, int n,
		   bool unique, bool *has_versions, BlockNumber *full)
{
	OffsetNumber places[RUN_MAX];
	OffsetNumber place;
	Size		free;
	Size		bytes = 0;
	Buffer		buf;
	Page		page;
	int			count;

	*full = InvalidBlockNumber;
	set_key(index, key, entries[0].tuple, !unique);
	if (unique && key->anynullkeys)
		return 0;
	buf = pgr_btree_descend(index, key, BT_WRITE);
	if (!BufferIsValid(buf))
		return 0;
	if (unique && *has_versions && n >= FEW)
		remove_dead(index, heap, key, buf, entries, n);
	page = BufferGetPage(buf);
	free = PageGetExactFreeSpace(page);
	place = P_FIRSTDATAKEY(BTPageGetOpaque(page));
	for (count = 0; count < n && count < RUN_MAX; count++)
	{
		IndexTuple	entry = entries[count].tuple;
		Size		size = MAXALIGN(IndexTupleSize(entry));

		if (size > BTMaxItemSize || bytes + size + sizeof(ItemIdData) > free)
		{
			*full = BufferGetBlockNumber(buf);
			break;
		}
		if (count > 0)
		{
			set_key(index, key, entry, !unique);
			if (unique && key->anynullkeys)
				break;
		}
		if (!find_place(index, heap, key, page, entry, count > 0 ? entries[count - 1].tuple : NULL,
						&place, has_versions))
			break;
		places[count] = place;
		bytes += size + sizeof(ItemIdData);
	}
	if (count > 0)
	{
		CheckForSerializableConflictIn(index, NULL, BufferGetBlockNumber(buf));
		add_to_leaf(index, buf, entries, places, count, bytes);
		if (*has_versions && index->rd_index->indisunique && free - bytes < ROOM_MIN * (bytes / count))
			pgr_btree_remove_old_versions(index, heap, buf);
	}
	_bt_relbuf(index, buf);
	return count;
}

/*
 * Forms the entries of the rows in these slots, in the current memory context,
 * and returns their number.  "computed" has an element for each row, or is
 * NULL.  Adds their size to *bytes.  Their prefixes are 0 unless the caller
 * "sorts" them.
 */
static int
btree_form(Relation index, IndexInfo *info, TupleTableSlot **slots, const PgrComputed *computed,
		   int rows, bool sorts, PgrSortEntry *entries, Size *bytes)
{
	int			n = 0;

	for (int i = 0; i < rows; i++)
	{
		Datum		values[INDEX_MAX_KEYS];
		bool		nulls[INDEX_MAX_KEYS];
		IndexTuple	entry;

		if (computed != NULL && !computed[i].has_entry)
			continue;
		pgr_form_entry(info, slots[i], computed ? &computed[i] : NULL, values, nulls);
		entry = index_form_tuple(RelationGetDescr(index), values, nulls);
		entry->t_tid = slots[i]->tts_tid;
		*bytes += IndexTupleSize(entry);
		entries[n++] = (PgrSortEntry) {.tuple = entry};
	}
	if (sorts)
		pgr_btree_prefix(index, entries, n);
	return n;
}

int
pgr_shim_btree_form(Relation index, IndexInfo *info, TupleTableSlot **slots,
					const PgrComputed *computed, int rows, bool sorts, PgrSortEntry *entries,
					Size *bytes, int *n, ErrorData **edata)
{
	GUARD(*n = btree_form(index, info, slots, computed, rows, sorts, entries, bytes));
}

int
pgr_shim_btree_has_prefix(Relation index, bool *out, ErrorData **edata)
{
	GUARD(*out = pgr_btree_has_prefix(index));
}

/*
 * Inserts at least one entry.  "check" is UNIQUE_CHECK_YES or UNIQUE_CHECK_NO.
 * For a unique index, the latter promises that no other row can get the same
 * key.  Allocates in the current memory context.
 */
static void
btree_insert(Relation index, Relation heap, const PgrSortEntry *entries, int n,
			 IndexUniqueCheck check, bool unchanged)
{
	BTScanInsert key = _bt_mkscankey(index, entries[0].tuple);
	int			done = 0;
	BlockNumber tried = InvalidBlockNumber;
	int			since = 0;
	bool		has_versions = unchanged;

	while (done < n)
	{
		BlockNumber full = InvalidBlockNumber;
		int			run = 0;
		bool		hopeless;

		if (key->heapkeyspace)
			run = insert_run(index, heap, key, entries + done, n - done,
							 check != UNIQUE_CHECK_NO, &has_versions, &full);
		if (run > 0)
		{
			done += run;
			since += run;
			continue;
		}
		/*
		 * If dead entries gave room for a few new ones only, don't look for
		 * them again at once.
		 */
		hopeless = full != InvalidBlockNumber && full == tried && since < FEW;
		if (full != InvalidBlockNumber)
		{
			tried = full;
			since = 0;
		}
		_bt_doinsert(index, entries[done].tuple, check, unchanged && !hopeless, heap);
		done++;
	}
}

int
pgr_shim_btree_insert(Relation index, Relation heap, const PgrSortEntry *entries, int n,
					  IndexUniqueCheck check, bool unchanged, ErrorData **edata)
{
	GUARD(btree_insert(index, heap, entries, n, check, unchanged));
}

/* ---------------- searches ---------------- */

/*
 * A search by all columns of an index.  It begins where the last search ended.
 */
struct PgrFinger
{
	Relation	heap;
	Relation	index;
	BTScanInsert key;
	IndexFetchTableData *rows;
	BlockNumber leaf;			/* InvalidBlockNumber: from the root */
	OffsetNumber place;			/* behind the last entry found */
	int			misses;			/* searches since two ended on one leaf */
};

/* Returns NULL if this file can't search the index. */
static PgrFinger *
finger_new(Relation heap, Relation index)
{
	PgrFinger  *finger;
	BTScanInsert key = _bt_mkscankey(index, NULL);

	/* _bt_mkscankey() doesn't set these without an index tuple */
	_bt_metaversion(index, &key->heapkeyspace, &key->allequalimage);
	if (!key->heapkeyspace)
		return NULL;
	key->keysz = IndexRelationGetNumberOfKeyAttributes(index);
	key->scantid = NULL;
	key->anynullkeys = false;
	finger = palloc0_object(PgrFinger);
	finger->heap = heap;
	finger->index = index;
	finger->key = key;
	finger->rows = table_index_fetch_begin(heap);
	finger->leaf = InvalidBlockNumber;
	return finger;
}

int
pgr_shim_finger_new(Relation heap, Relation index, PgrFinger **out, ErrorData **edata)
{
	GUARD(*out = finger_new(heap, index));
}

/* If there are entries with the key, are all of them on this leaf? */
static bool
is_inside(PgrFinger *finger, Page page)
{
	BTPageOpaque opaque = BTPageGetOpaque(page);

	return P_ISLEAF(opaque) && !P_IGNORE(opaque) &&
		PageGetMaxOffsetNumber(page) >= P_FIRSTDATAKEY(opaque) &&
		is_below_high_key(finger->index, finger->key, page) &&
		(P_LEFTMOST(opaque) ||
		 _bt_compare(finger->index, finger->key, page, P_FIRSTDATAKEY(opaque)) > 0);
}

/*
 * Returns the leaf that has all entries with the key, locked.  InvalidBuffer
 * if no single leaf has them.
 */
static Buffer
find_leaf(PgrFinger *finger)
{
	Relation	index = finger->index;
	Buffer		buf;

	if (finger->leaf != InvalidBlockNumber && finger->misses < MISSES_MAX)
	{
		/*
		 * The block may have any other use by now, but it still belongs to the
		 * index.
		 */
		buf = pgr_btree_getbuf(index, finger->leaf, BT_READ);
		if (is_inside(finger, BufferGetPage(buf)))
		{
			finger->misses = 0;
			return buf;
		}
		_bt_relbuf(index, buf);
		finger->leaf = InvalidBlockNumber;
	}
	buf = pgr_btree_descend(index, finger->key, BT_READ);
	if (!BufferIsValid(buf))
		return InvalidBuffer;
	if (!is_below_high_key(index, finger->key, BufferGetPage(buf)))
	{
		_bt_relbuf(index, buf);
		return InvalidBuffer;
	}
	finger->misses = BufferGetBlockNumber(buf) == finger->leaf ? 0 : Min(finger->misses + 1, MISSES_MAX);
	finger->leaf = BufferGetBlockNumber(buf);
	finger->place = InvalidOffsetNumber;
	return buf;
}

/* Returns the first item of the leaf that is not below the key. */
static OffsetNumber
first_item(PgrFinger *finger, Page page)
{
	OffsetNumber low = P_FIRSTDATAKEY(BTPageGetOpaque(page));
	OffsetNumber next = finger->place;
	bool		equal;

	/* If keys ascend, the next one is often right behind the last one. */
	if (next > low && next <= PageGetMaxOffsetNumber(page) &&
		_bt_compare(finger->index, finger->key, page, next) <= 0 &&
		_bt_compare(finger->index, finger->key, page, next - 1) > 0)
		return next;
	return pgr_btree_lower_bound(finger->index, finger->key, page, low, &equal);
}

/*
 * Finds the rows that the index has under the key, at most FOUND_MAX.  Returns
 * -1 if there may be others.
 */
static int
find_tids(PgrFinger *finger, ItemPointerData *tids)
{
	Buffer		buf = find_leaf(finger);
	Page		page;
	OffsetNumber item;
	int			count = 0;

	if (!BufferIsValid(buf))
		return -1;
	page = BufferGetPage(buf);
	for (item = first_item(finger, page);
		 count >= 0 && item <= PageGetMaxOffsetNumber(page) &&
		 _bt_compare(finger->index, finger->key, page, item) == 0;
		 item++)
	{
		int			rows;
		ItemPointer found = pgr_btree_rows(page, item, &rows);

		if (ItemIdIsDead(PageGetItemId(page, item)))
			continue;
		if (count + rows > FOUND_MAX)
			count = -1;
		else
			for (int i = 0; i < rows; i++)
				tids[count++] = found[i];
	}
	finger->place = item;
	_bt_relbuf(finger->index, buf);
	return count;
}

static void
aim(PgrFinger *finger, const Datum *values)
{
	for (int i = 0; i < finger->key->keysz; i++)
	{
		finger->key->scankeys[i].sk_argument = values[i];
		finger->key->scankeys[i].sk_flags &= ~SK_ISNULL;
	}
}

/*
 * Finds the row with these values, as the MVCC snapshot shows it, and puts it
 * into a buffered slot.  Returns 1 if there is one and 0 if there is none.  -1
 * means that only an index scan can tell.
 */
static int
finger_find(PgrFinger *finger, Snapshot snapshot, const Datum *values, TupleTableSlot *slot)
{
	ItemPointerData tids[FOUND_MAX];
	int			count;

	aim(finger, values);
	count = find_tids(finger, tids);
	if (count < 0)
		return -1;
	pgstat_count_index_scan(finger->index);
	pgstat_count_index_tuples(finger->index, count);
	/* The newest version of a row mostly has the highest position. */
	for (int i = count - 1; i >= 0; i--)
	{
		bool		again = false;
		BlockNumber block = ItemPointerGetBlockNumber(&tids[i]);

		pgr_prefetch_row(finger->heap, &tids[i]);
		if (table_index_fetch_tuple(finger->rows, &tids[i], snapshot, slot, &again, NULL))
		{
			pgr_remember_buffer(finger->heap, block, ((BufferHeapTupleTableSlot *) slot)->buffer);
			pgstat_count_heap_fetch(finger->index);
			return 1;
		}
	}
	return 0;
}

int
pgr_shim_finger_find(PgrFinger *finger, Snapshot snapshot, const Datum *values,
					 TupleTableSlot *slot, int *out, ErrorData **edata)
{
	GUARD(*out = finger_find(finger, snapshot, values, slot));
}

/* Begins to read the leaf for these values, or else the rows that it names. */
static void
finger_prefetch(PgrFinger *finger, const Datum *values, bool rows)
{
	ItemPointerData tids[FOUND_MAX];

	aim(finger, values);
	if (!rows)
		pgr_btree_prefetch_leaf(finger->index, finger->key);
	else
		for (int i = find_tids(finger, tids) - 1; i >= 0; i--)
			PrefetchBuffer(finger->heap, MAIN_FORKNUM, ItemPointerGetBlockNumber(&tids[i]));
}

int
pgr_shim_finger_prefetch(PgrFinger *finger, const Datum *values, bool rows, ErrorData **edata)
{
	GUARD(finger_prefetch(finger, values, rows));
}

/* Releases all buffers until the next search. */
int
pgr_shim_finger_rest(PgrFinger *finger, ErrorData **edata)
{
	GUARD(table_index_fetch_reset(finger->rows));
}
