/*
 * Index definitions, values of expressions and predicates, and index entries.
 *
 * Expressions are evaluated only in the session that runs the transaction.  So
 * computing the values and forming an entry are two steps here.
 */
#include "shim.h"

#include "access/detoast.h"
#include "access/genam.h"
#include "access/heaptoast.h"
#include "access/relation.h"
#include "access/sysattr.h"
#include "access/toast_internals.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/bitmapset.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/resowner.h"

#include "shim_heap.h"
#include "shim_index.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ---------------- definitions ---------------- */

/* Allocates in the current memory context. */
int
pgr_shim_index_info(Relation index, IndexInfo **out, ErrorData **edata)
{
	GUARD(*out = BuildIndexInfo(index));
}

static int
index_expressions(IndexInfo *info, PgrAttribute *out)
{
	ListCell   *cell;
	int			n = 0;

	foreach(cell, info->ii_Expressions)
	{
		Node	   *expression = lfirst(cell);
		PgrAttribute *attribute = &out[n++];

		attribute->type = exprType(expression);
		attribute->typmod = exprTypmod(expression);
		attribute->dropped = false;
		get_typlenbyvalalign(attribute->type, &attribute->len, &attribute->by_value,
							 &attribute->align);
	}
	return n;
}

/*
 * Storage of the values that the expressions return.  There are at most
 * INDEX_MAX_KEYS.
 */
int
pgr_shim_index_expressions(IndexInfo *info, PgrAttribute *out, int *n, ErrorData **edata)
{
	GUARD(*n = index_expressions(info, out));
}

static void
index_reads(IndexInfo *info, bool *columns, int natts)
{
	Bitmapset  *read = NULL;
	int			column = -1;

	pull_varattnos((Node *) info->ii_Expressions, 1, &read);
	pull_varattnos((Node *) info->ii_Predicate, 1, &read);
	while ((column = bms_next_member(read, column)) >= 0)
	{
		int			attno = column + FirstLowInvalidHeapAttributeNumber;

		if (attno > 0)
			columns[attno - 1] = true;
		else if (attno == 0)	/* the whole row */
			memset(columns, true, natts);
	}
	bms_free(read);
}

/*
 * Marks the columns of the table that the expressions and the predicate read.
 */
int
pgr_shim_index_reads(IndexInfo *info, bool *columns, int natts, ErrorData **edata)
{
	GUARD(index_reads(info, columns, natts));
}

/* ---------------- expressions and predicates ---------------- */

/* Computes expressions and predicates of some indexes of a table. */
struct PgrComputer
{
	EState	   *estate;
	IndexInfo **infos;
	/* One for each index, set when first needed: */
	ExprState **predicates;
	List	  **expressions;
	char	  **storage;		/* typstorage of each expression, 0 if not a varlena */
};

static PgrComputer *
computer_new(IndexInfo *const *infos, int n)
{
	EState	   *estate = CreateExecutorState();
	MemoryContext old = MemoryContextSwitchTo(estate->es_query_cxt);
	PgrComputer *computer = palloc_object(PgrComputer);

	computer->estate = estate;
	computer->infos = palloc_array(IndexInfo *, n);
	memcpy(computer->infos, infos, n * sizeof(IndexInfo *));
	computer->predicates = palloc0_array(ExprState *, n);
	computer->expressions = palloc0_array(List *, n);
	computer->storage = palloc0_array(char *, n);
	(void) GetPerTupleExprContext(estate);
	MemoryContextSwitchTo(old);
	return computer;
}

/* It lives in the current memory context until it is freed. */
int
pgr_shim_computer_new(IndexInfo *const *infos, int n, PgrComputer **out, ErrorData **edata)
{
	GUARD(*out = computer_new(infos, n));
}

int
pgr_shim_computer_free(PgrComputer *computer, ErrorData **edata)
{
	GUARD(FreeExecutorState(computer->estate));
}

/* Frees all computed values, before other rows come. */
int
pgr_shim_computer_reset(PgrComputer *computer, ErrorData **edata)
{
	GUARD(ResetPerTupleExprContext(computer->estate));
}

/*
 * The relcache has planned the expressions.  Their execution state is here and
 * not in the IndexInfo, because a function that they call may write to the
 * table.
 */
static void
prepare(PgrComputer *computer, int which)
{
	IndexInfo  *info = computer->infos[which];
	MemoryContext old = MemoryContextSwitchTo(computer->estate->es_query_cxt);
	ListCell   *cell;

	computer->predicates[which] = ExecInitQual(info->ii_Predicate, NULL);
	computer->expressions[which] = ExecInitExprList(info->ii_Expressions, NULL);
	computer->storage[which] = palloc0(list_length(info->ii_Expressions) + 1);
	foreach(cell, info->ii_Expressions)
	{
		Oid			type = exprType(lfirst(cell));

		if (get_typlen(type) == -1)
			computer->storage[which][foreach_current_index(cell)] = get_typstorage(type);
	}
	MemoryContextSwitchTo(old);
}

/*
 * Converts a varlena to the form that an index stores; see index_form_tuple().
 */
static Datum
as_stored(Datum value, char storage)
{
	if (VARATT_IS_EXTERNAL(DatumGetPointer(value)))
		value = PointerGetDatum(detoast_external_attr((struct varlena *) DatumGetPointer(value)));
	if (!VARATT_IS_EXTENDED(DatumGetPointer(value)) &&
		VARSIZE(DatumGetPointer(value)) > TOAST_INDEX_TARGET &&
		(storage == TYPSTORAGE_EXTENDED || storage == TYPSTORAGE_MAIN))
	{
		Datum		compressed = toast_compress_datum(value, InvalidCompressionMethod);

		if (DatumGetPointer(compressed) != NULL)
			return compressed;
	}
	return value;
}

static bool
compute(PgrComputer *computer, int which, TupleTableSlot *slot, Datum *values, bool *nulls)
{
	ExprContext *context = GetPerTupleExprContext(computer->estate);
	MemoryContext old;
	ListCell   *cell;
	bool		has_entry;

	if (computer->storage[which] == NULL)
		prepare(computer, which);
	context->ecxt_scantuple = slot;
	old = MemoryContextSwitchTo(GetPerTupleMemoryContext(computer->estate));
	has_entry = ExecQual(computer->predicates[which], context);
	if (has_entry)
	{
		foreach(cell, computer->expressions[which])
		{
			int			n = foreach_current_index(cell);
			char		storage = computer->storage[which][n];

			values[n] = ExecEvalExpr((ExprState *) lfirst(cell), context, &nulls[n]);
			if (!nulls[n] && storage != 0)
				values[n] = as_stored(values[n], storage);
		}
	}
	MemoryContextSwitchTo(old);
	return has_entry;
}

/*
 * Computes an index's expressions for a row that goes, while the index takes no
 * entries yet.  An error means that the row never had an entry, and may be the
 * reason why it goes.
 */
static bool
compute_if_possible(PgrComputer *computer, int which, TupleTableSlot *slot, Datum *values,
					bool *nulls)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	volatile bool has_entry = false;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		has_entry = compute(computer, which, slot, values, nulls);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		ErrorData  *error;
		int			class;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		class = ERRCODE_TO_CATEGORY(error->sqlerrcode);
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
		MemoryContextSwitchTo(context);
		CurrentResourceOwner = owner;
		if (class == ERRCODE_OPERATOR_INTERVENTION || class == ERRCODE_TRANSACTION_ROLLBACK ||
			class == ERRCODE_INSUFFICIENT_RESOURCES)
			ReThrowError(error);
		memset(nulls, true, list_length(computer->expressions[which]));
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return has_entry;
}

/*
 * Computes the expressions of one index for a row.  The values last until the
 * next reset.  *has_entry is false if the row doesn't meet the predicate.  "goes"
 * says that the row is being deleted, or is the old version of an updated one.
 */
int
pgr_shim_compute(PgrComputer *computer, int which, TupleTableSlot *slot, bool goes,
				 Datum *values, bool *nulls, bool *has_entry, ErrorData **edata)
{
	bool		may_fail = goes && !computer->infos[which]->ii_ReadyForInserts;

	GUARD(*has_entry = may_fail ?
		  compute_if_possible(computer, which, slot, values, nulls) :
		  compute(computer, which, slot, values, nulls));
}

/* ---------------- entries ---------------- */

void
pgr_form_entry(IndexInfo *info, TupleTableSlot *slot, const PgrComputed *computed, Datum *values,
			   bool *nulls)
{
	int			next = 0;

	for (int i = 0; i < info->ii_NumIndexAttrs; i++)
	{
		AttrNumber	column = info->ii_IndexAttrNumbers[i];

		if (column > 0)
			values[i] = slot_getattr(slot, column, &nulls[i]);
		else if (column < 0)
			values[i] = slot_getsysattr(slot, column, &nulls[i]);
		else
		{
			values[i] = computed->values[next];
			nulls[i] = computed->nulls[next++];
		}
	}
}

/*
 * Values of an index entry.  "computed" may be NULL if the index has no
 * expressions.
 */
int
pgr_shim_form_entry(IndexInfo *info, TupleTableSlot *slot, const PgrComputed *computed,
					Datum *values, bool *nulls, ErrorData **edata)
{
	GUARD(pgr_form_entry(info, slot, computed, values, nulls));
}

static void
insert_entry(Relation index, Relation heap, IndexInfo *info, TupleTableSlot *slot,
			 const PgrComputed *computed, IndexUniqueCheck check, bool unchanged)
{
	Datum		values[INDEX_MAX_KEYS];
	bool		nulls[INDEX_MAX_KEYS];

	if (computed != NULL && !computed->has_entry)
		return;
	pgr_form_entry(info, slot, computed, values, nulls);
	index_insert(index, values, nulls, &slot->tts_tid, heap, check, unchanged, info);
}

/* Inserts the index entry of the row in "slot", if it has one. */
int
pgr_shim_index_insert(Relation index, Relation heap, IndexInfo *info, TupleTableSlot *slot,
					  const PgrComputed *computed, IndexUniqueCheck check, bool unchanged,
					  ErrorData **edata)
{
	GUARD(insert_entry(index, heap, info, slot, computed, check, unchanged));
}

/* Raises what a search for this value would raise when it meets the value. */
int
pgr_shim_compare_with_itself(Oid function, Oid collation, Datum value, ErrorData **edata)
{
	GUARD((void) OidFunctionCall2Coll(function, collation, value, value));
}

/* Releases what this index keeps from one insertion to the next. */
int
pgr_shim_index_insert_done(Relation index, IndexInfo *info, ErrorData **edata)
{
	GUARD(index_insert_cleanup(index, info));
}

static List *add_row_types(List *found, TupleDesc columns);

static List *
add_row_type(List *found, Oid type)
{
	Oid			relid;
	Relation	rel;

	if (type < FirstNormalObjectId)
		return found;
	check_stack_depth();
	type = getBaseType(type);
	relid = get_typ_typrelid(type);
	if (!OidIsValid(relid))
		return add_row_type(found, type_is_range(type) ? get_range_subtype(type) :
							type_is_multirange(type) ? get_multirange_range(type) :
							get_element_type(type));
	if (relid < FirstNormalObjectId || list_member_oid(found, relid))
		return found;
	rel = relation_open(relid, AccessShareLock);
	found = add_row_types(lappend_oid(found, relid), RelationGetDescr(rel));
	relation_close(rel, NoLock);
	return found;
}

static List *
add_row_types(List *found, TupleDesc columns)
{
	for (int i = 0; i < columns->natts; i++)
		found = add_row_type(found, TupleDescAttr(columns, i)->atttypid);
	return found;
}

/* Locks the relations of the composite types in the columns of an index, at any depth. */
int
pgr_shim_row_types(Relation index, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = add_row_types(NIL, RelationGetDescr(index)));
}
