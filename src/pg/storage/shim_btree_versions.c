/*
 * Entries of unique B-trees whose rows are gone.
 *
 * An update that is not HOT leaves a second entry with the same key.  So does
 * an insert of a key that was deleted.  nbtree looks for such entries when a
 * leaf is full, but reads at most six pages of the table for that, because
 * they may be on disk.  If changes are scattered, it frees few entries each
 * time, and in the end it splits the leaf.  This file looks at all rows whose
 * pages are in shared buffers.
 *
 * It only chooses candidates.  _bt_delitems_delete_check() removes them.
 *
 * Portions Copyright (c) 1996-2026, PostgreSQL Global Development Group
 * Portions Copyright (c) 1994, Regents of the University of California
 */
#include "shim.h"

#include "access/heapam.h"
#include "access/tableam.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "shim_buffer.h"
#include "shim_index.h"

/* Fewer dead entries than this are not worth a pass over the leaf. */
#define DEAD_MIN 8

/* A pass ends if the rows that must stay outnumber the dead ones by so many. */
#define MISSES_MAX 8

/* The rows among so many candidates are on their way into the processor's cache. */
#define AHEAD 8

/* Looks at a row in a pinned buffer, and releases the buffer. */
static PgrRowState
row_state(Relation heap, Buffer buf, ItemPointerData tid)
{
	SnapshotData dirty;
	HeapTupleData row;
	bool		all_dead;
	bool		holds_key;

	InitDirtySnapshot(dirty);
	LockBuffer(buf, BUFFER_LOCK_SHARE);
	holds_key = heap_hot_search_buffer(&tid, heap, buf, &dirty, &row, &all_dead, true);
	UnlockReleaseBuffer(buf);
	return holds_key ? PGR_ROW_HOLDS_KEY : all_dead ? PGR_ROW_DEAD : PGR_ROW_DELETED;
}

PgrRowState
pgr_row_state(Relation heap, ItemPointer tid)
{
	BlockNumber block = ItemPointerGetBlockNumber(tid);
	Buffer		buf = pgr_pin_cached(heap, block);

	return row_state(heap, BufferIsValid(buf) ? buf : ReadBuffer(heap, block), *tid);
}

TM_IndexDeleteOp
pgr_btree_no_candidates(Relation index, Buffer buf)
{
	return (TM_IndexDeleteOp) {
		.irel = index,
		.iblknum = BufferGetBlockNumber(buf),
		.deltids = palloc_array(TM_IndexDelete, MaxTIDsPerBTreePage),
		.status = palloc_array(TM_IndexStatus, MaxTIDsPerBTreePage),
	};
}

void
pgr_btree_add_candidates(TM_IndexDeleteOp *op, Page page, OffsetNumber item)
{
	int			rows;
	ItemPointer tids = pgr_btree_rows(page, item, &rows);

	for (int i = 0; i < rows; i++, op->ndeltids++)
	{
		op->deltids[op->ndeltids] = (TM_IndexDelete) {.tid = tids[i], .id = op->ndeltids};
		op->status[op->ndeltids] = (TM_IndexStatus) {.idxoffnum = item};
	}
}

void
pgr_btree_remove_candidates(TM_IndexDeleteOp *op, Relation heap, Buffer buf, int least)
{
	if (op->ndeltids >= least)
		_bt_delitems_delete_check(op->irel, buf, heap, op);
	pfree(op->deltids);
	pfree(op->status);
}

/*
 * Adds the rows that share their key with others, and those of items that are
 * marked as dead.  "is_last" is set for the last row of each key.
 */
static void
add_versions(TM_IndexDeleteOp *op, Page page, bool *is_last)
{
	int			keys = IndexRelationGetNumberOfKeyAttributes(op->irel);
	OffsetNumber last = PageGetMaxOffsetNumber(page);
	bool		like_previous = false;

	for (OffsetNumber item = P_FIRSTDATAKEY(BTPageGetOpaque(page)); item <= last; item++)
	{
		bool		is_marked = ItemIdIsDead(PageGetItemId(page, item));
		bool		like_next = item < last &&
			_bt_keep_natts_fast(op->irel, pgr_btree_entry(page, item),
								pgr_btree_entry(page, item + 1)) > keys;

		if (like_previous || like_next || is_marked ||
			BTreeTupleIsPosting(pgr_btree_entry(page, item)))
		{
			pgr_btree_add_candidates(op, page, item);
			is_last[op->ndeltids - 1] = !like_next && !is_marked;
		}
		like_previous = like_next;
	}
}

/*
 * Keeps the candidates whose rows are in shared buffers and dead to everybody.
 * The last row of a key is mostly its newest version.  So it is looked at only
 * if another one holds the key.
 */
static void
keep_dead(TM_IndexDeleteOp *op, Relation heap, const bool *is_last)
{
	int			dead = 0;
	int			misses = 0;
	int			ahead = 0;
	bool		is_held = false;

	for (int i = 0; i < op->ndeltids && misses < dead + MISSES_MAX; i++)
	{
		TM_IndexDelete candidate = op->deltids[i];
		PgrRowState state = PGR_ROW_DELETED;
		Buffer		buf;

		for (; ahead < Min(i + AHEAD, op->ndeltids); ahead++)
			if (!is_last[ahead])
				pgr_prefetch_row(heap, &op->deltids[ahead].tid);
		if (is_last[i] && !is_held)
			continue;
		buf = pgr_pin_cached(heap, ItemPointerGetBlockNumber(&candidate.tid));
		if (BufferIsValid(buf))
			state = row_state(heap, buf, candidate.tid);
		is_held = !is_last[i] && (is_held || state == PGR_ROW_HOLDS_KEY);
		if (state == PGR_ROW_DEAD)
		{
			op->status[candidate.id].knowndeletable = true;
			op->deltids[dead++] = candidate;
		}
		else
			misses++;
	}
	op->ndeltids = dead;
}

void
pgr_btree_remove_old_versions(Relation index, Relation heap, Buffer buf)
{
	TM_IndexDeleteOp op = pgr_btree_no_candidates(index, buf);
	bool		is_last[MaxTIDsPerBTreePage] = {0};

	add_versions(&op, BufferGetPage(buf), is_last);
	if (op.ndeltids >= DEAD_MIN)
		keep_dead(&op, heap, is_last);
	pgr_btree_remove_candidates(&op, heap, buf, DEAD_MIN);
}
