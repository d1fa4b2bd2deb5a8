/*
 * Structures and functions that the shims for indexes share with Rust and with
 * each other.
 */
#ifndef PGR_SHIM_INDEX_H
#define PGR_SHIM_INDEX_H

#include "access/nbtree.h"
#include "access/tableam.h"
#include "executor/tuptable.h"
#include "nodes/execnodes.h"

/* What the row of an index entry means for a unique key. */
typedef enum PgrRowState
{
	PGR_ROW_HOLDS_KEY,			/* or may hold it, when a transaction ends */
	PGR_ROW_DELETED,			/* but a snapshot may still show it */
	PGR_ROW_DEAD,				/* to everybody */
} PgrRowState;

static inline IndexTuple
pgr_btree_entry(Page page, OffsetNumber item)
{
	return (IndexTuple) PageGetItem(page, PageGetItemId(page, item));
}

/* Returns the rows of a leaf's item, which ascend, and their number. */
static inline ItemPointer
pgr_btree_rows(Page page, OffsetNumber item, int *count)
{
	IndexTuple	entry = pgr_btree_entry(page, item);

	*count = BTreeTupleIsPosting(entry) ? BTreeTupleGetNPosting(entry) : 1;
	return BTreeTupleGetHeapTID(entry);
}

/* Like FormIndexDatum(), but with the values of expressions given. */
extern void pgr_form_entry(IndexInfo *info, TupleTableSlot *slot, const PgrComputed *computed,
						   Datum *values, bool *nulls);

/*
 * Returns the first item from "low" on that is not below "key", or the end of
 * the page.  *equal says whether _bt_compare() finds that item equal.
 */
extern OffsetNumber pgr_btree_lower_bound(Relation index, BTScanInsert key, Page page,
										  OffsetNumber low, bool *equal);

/* Does pgr_btree_prefix() know the first column of this B-tree? */
extern bool pgr_btree_has_prefix(Relation index);

/*
 * Sets the prefixes of entries: numbers that usually ascend as the first
 * column does in the index.  This is a guess, on which only speed depends.
 */
extern void pgr_btree_prefix(Relation index, PgrSortEntry *entries, int n);

/* Like _bt_getbuf(), but faster with cold caches. */
extern Buffer pgr_btree_getbuf(Relation index, BlockNumber block, int access);

/*
 * Like _bt_search(), but it never moves right.  After a concurrent split, the
 * key may belong to a later leaf, so the caller must check the high key.
 * Returns InvalidBuffer if the index is empty, or a page on the way is deleted
 * or half split.
 */
extern Buffer pgr_btree_descend(Relation index, BTScanInsert key, int access);

/* Begins to read the leaf at which pgr_btree_descend() would end. */
extern void pgr_btree_prefetch_leaf(Relation index, BTScanInsert key);

/* Looks at the row of an index entry, as _bt_check_unique() does. */
extern PgrRowState pgr_row_state(Relation heap, ItemPointer tid);

/* Begins a list of a leaf's entries that may be removed. */
extern TM_IndexDeleteOp pgr_btree_no_candidates(Relation index, Buffer buf);

/* Adds the rows of an item to such a list.  Items must ascend. */
extern void pgr_btree_add_candidates(TM_IndexDeleteOp *op, Page page, OffsetNumber item);

/* Removes the dead ones if the list has at least so many rows, and frees the list. */
extern void pgr_btree_remove_candidates(TM_IndexDeleteOp *op, Relation heap, Buffer buf, int least);

/*
 * Removes the entries of dead versions from a leaf of a unique index, which is
 * locked for writing.  Reads nothing from disk.
 */
extern void pgr_btree_remove_old_versions(Relation index, Relation heap, Buffer buf);

#endif
