/*
 * Searches an index of any kind for the entry that a given row would have.
 *
 * A probe may return other rows, and may miss the row.  So it needs only an
 * operator that usually holds between a value and itself.  Like an insertion,
 * it calls the operator class.  It runs no other code of a user, so the
 * expressions of the index must be plain.
 */
#include "shim_guess.h"

#include "access/relscan.h"
#include "access/transam.h"
#include "catalog/index.h"
#include "catalog/pg_amop.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/tidbitmap.h"
#include "optimizer/plancat.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

struct PgrProbe
{
	Relation	heap;
	Relation	index;
	IndexInfo  *info;			/* with the plain copies of its expressions and predicate */
	int			nkeys;
	ScanKeyData keys[INDEX_MAX_KEYS];	/* without their arguments */
};

struct PgrProbeScan
{
	EState	   *estate;			/* has all memory of the scan */
	IndexScanDesc entries;
	TableScanDesc pages;		/* if the index can only fill a bitmap */
};

/* Sets up a key with the first of these operators that the column has for its own type. */
static bool
init_key(Relation index, int column, ScanKey key)
{
	static const char *const reflexive[] = {"=", "~=", "@>"};
	CatCList   *list = SearchSysCacheList1(AMOPSTRATEGY,
										   ObjectIdGetDatum(index->rd_opfamily[column]));
	Oid			type = index->rd_opcintype[column];
	bool		is_found = false;

	for (int nth = 0; !is_found && nth < lengthof(reflexive); nth++)
	{
		for (int i = 0; !is_found && i < list->n_members; i++)
		{
			Form_pg_amop form = (Form_pg_amop) GETSTRUCT(&list->members[i]->tuple);

			is_found = form->amoppurpose == AMOP_SEARCH && form->amoplefttype == type &&
				form->amoprighttype == type &&
				strcmp(get_opname(form->amopopr), reflexive[nth]) == 0;
			if (is_found)
				ScanKeyEntryInitialize(key, 0, column + 1, form->amopstrategy, type,
									   index->rd_indcollation[column], get_opcode(form->amopopr),
									   (Datum) 0);
		}
	}
	ReleaseSysCacheList(list);
	return is_found;
}

static PgrProbe *
probe_new(Relation heap, Relation index)
{
	IndexInfo  *info;
	PgrProbe   *probe;

	if (index->rd_rel->relam >= FirstNormalObjectId)
		return NULL;
	info = BuildIndexInfo(index);
	if (!pgr_make_plain(&info->ii_Expressions))
		return NULL;
	/* An expression may fail for a row that does not meet the predicate. */
	if (!pgr_make_plain(&info->ii_Predicate) && info->ii_Expressions != NIL)
		return NULL;
	probe = palloc0_object(PgrProbe);
	probe->heap = heap;
	probe->index = index;
	probe->info = info;
	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index); i++)
		probe->nkeys += init_key(index, i, &probe->keys[probe->nkeys]);
	return probe->nkeys > 0 ? probe : NULL;
}

/* It lives in the current memory context.  NULL if the index can't be probed. */
int
pgr_shim_probe_new(Relation heap, Relation index, PgrProbe **out, ErrorData **edata)
{
	GUARD(*out = probe_new(heap, index));
}

/* Fills in the keys for a row, and returns their number.  It is 0 if the row has no entry. */
static int
keys_for(const PgrProbe *probe, HeapTuple row, EState *estate, ScanKey keys)
{
	TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(probe->heap),
													&TTSOpsHeapTuple);
	ExprContext *context = GetPerTupleExprContext(estate);
	IndexInfo	info = *probe->info;
	Datum		values[INDEX_MAX_KEYS];
	bool		nulls[INDEX_MAX_KEYS];
	int			nkeys = 0;

	context->ecxt_scantuple = ExecStoreHeapTuple(row, slot, false);
	if (ExecQual(ExecInitQual(info.ii_Predicate, NULL), context))
	{
		info.ii_ExpressionsState = ExecInitExprList(info.ii_Expressions, NULL);
		FormIndexDatum(&info, slot, estate, values, nulls);
		for (int i = 0; i < probe->nkeys; i++)
		{
			AttrNumber	column = probe->keys[i].sk_attno;

			if (!nulls[column - 1])
			{
				keys[nkeys] = probe->keys[i];
				keys[nkeys++].sk_argument = values[column - 1];
			}
			else if (probe->index->rd_indam->amsearchnulls)
				ScanKeyEntryInitialize(&keys[nkeys++], SK_ISNULL | SK_SEARCHNULL, column,
									   InvalidStrategy, InvalidOid, InvalidOid, InvalidOid,
									   (Datum) 0);
		}
	}
	ExecDropSingleTupleTableSlot(slot);
	return nkeys;
}

static PgrProbeScan *
probe_begin(const PgrProbe *probe, HeapTuple row, Snapshot snapshot, int64 *entries)
{
	EState	   *estate = CreateExecutorState();
	MemoryContext old = MemoryContextSwitchTo(estate->es_query_cxt);
	PgrProbeScan *scan = palloc0_object(PgrProbeScan);
	ScanKeyData keys[INDEX_MAX_KEYS];
	int			nkeys = keys_for(probe, row, estate, keys);

	scan->estate = estate;
	if (nkeys > 0 && probe->index->rd_indam->amgettuple != NULL)
	{
		scan->entries = index_beginscan(probe->heap, probe->index, snapshot, NULL, nkeys, 0);
		index_rescan(scan->entries, keys, nkeys, NULL, 0);
	}
	else if (nkeys > 0)
	{
		TIDBitmap  *bitmap = tbm_create(work_mem * (Size) 1024, NULL);

		scan->entries = index_beginscan_bitmap(probe->index, snapshot, NULL, nkeys);
		index_rescan(scan->entries, keys, nkeys, NULL, 0);
		*entries = index_getbitmap(scan->entries, bitmap);
		scan->pages = table_beginscan_bm(probe->heap, snapshot, 0, NULL);
		scan->pages->st.rs_tbmiterator = tbm_begin_iterate(bitmap, NULL, InvalidDsaPointer);
	}
	MemoryContextSwitchTo(old);
	return scan;
}

/*
 * Begins to search for a row, which must outlive the scan.  If the index fills
 * a bitmap, *entries is set to the number of entries that it has read for that.
 */
int
pgr_shim_probe_begin(const PgrProbe *probe, HeapTuple row, Snapshot snapshot, int64 *entries,
					 PgrProbeScan **out, ErrorData **edata)
{
	GUARD(*out = probe_begin(probe, row, snapshot, entries));
}

static bool
probe_next(PgrProbeScan *scan, TupleTableSlot *slot)
{
	MemoryContext old = MemoryContextSwitchTo(scan->estate->es_query_cxt);
	bool		is_found = false;
	bool		recheck;
	uint64		lossy_pages = 0;
	uint64		exact_pages = 0;

	if (scan->pages != NULL)
		is_found = table_scan_bitmap_next_tuple(scan->pages, slot, &recheck, &lossy_pages,
												&exact_pages);
	else if (scan->entries != NULL)
		is_found = index_getnext_slot(scan->entries, ForwardScanDirection, slot);
	MemoryContextSwitchTo(old);
	return is_found;
}

int
pgr_shim_probe_next(PgrProbeScan *scan, TupleTableSlot *slot, bool *found, ErrorData **edata)
{
	GUARD(*found = probe_next(scan, slot));
}

static void
probe_end(PgrProbeScan *scan)
{
	if (scan->pages != NULL)
	{
		tbm_end_iterate(&scan->pages->st.rs_tbmiterator);
		table_endscan(scan->pages);
	}
	if (scan->entries != NULL)
		index_endscan(scan->entries);
	FreeExecutorState(scan->estate);
}

int
pgr_shim_probe_end(PgrProbeScan *scan, ErrorData **edata)
{
	GUARD(probe_end(scan));
}

/* The planner's estimate for the rows of a table. */
int
pgr_shim_estimate_rows(Relation rel, double *rows, ErrorData **edata)
{
	BlockNumber pages;
	double		all_visible;

	GUARD(estimate_rel_size(rel, NULL, &pages, rows, &all_visible));
}
