/*
 * Functions through which capture and apply call PostgreSQL.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.  That is a
 * copy in the caller's memory context.  No Rust frame is ever jumped over.
 */
#include "shim.h"

#include "access/detoast.h"
#include "access/genam.h"
#include "access/heapam.h"
#include "access/heapam_xlog.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/tableam.h"
#include "access/twophase.h"
#include "access/xact.h"
#include "access/xloginsert.h"
#include "catalog/catalog.h"
#include "catalog/index.h"
#include "catalog/pg_index.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "commands/tablecmds.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "mb/pg_wchar.h"
#include "nodes/execnodes.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "replication/postgres_r.h"
#include "replication/postgres_r_hash.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/procsignal.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timeout.h"
#include "utils/typcache.h"

#include "shim_catalog.h"
#include "shim_heap.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ---------------- memory ---------------- */

/* "name" must be a constant. */
int
pgr_shim_context_new(bool under_cache, const char *name, MemoryContext *out,
					 ErrorData **edata)
{
	/* Working memory is reset often, and keeps only its first block. */
	GUARD(*out = under_cache ?
		  AllocSetContextCreateInternal(CacheMemoryContext, name, ALLOCSET_SMALL_SIZES) :
		  AllocSetContextCreateInternal(TopMemoryContext, name, ALLOCSET_DEFAULT_SIZES));
}

/* ---------------- relations ---------------- */

/* Never raises. */
void
pgr_shim_attribute(Relation rel, int i, PgrAttribute *out)
{
	Form_pg_attribute att = TupleDescAttr(RelationGetDescr(rel), i);

	out->type = att->attisdropped ? InvalidOid : att->atttypid;
	out->typmod = att->atttypmod;
	out->len = att->attlen;
	out->align = att->attalign;
	out->by_value = att->attbyval;
	out->dropped = att->attisdropped;
}

int
pgr_shim_relation_open(Oid relid, LOCKMODE mode, Relation *out, ErrorData **edata)
{
	GUARD(*out = try_relation_open(relid, mode));
}

/*
 * Like a backend that has just taken a lock, this sees all committed
 * definitions.
 */
static Relation
open_unlocked(Oid relid)
{
	AcceptInvalidationMessages();
	return RelationIdGetRelation(relid);
}

int
pgr_shim_relation_open_unlocked(Oid relid, Relation *out, ErrorData **edata)
{
	GUARD(*out = open_unlocked(relid));
}

int
pgr_shim_relation_close(Relation rel, LOCKMODE mode, ErrorData **edata)
{
	GUARD(relation_close(rel, mode));
}

/*
 * Does the equality of a type follow "collation", as an index on it does?
 * Parts of the type may have collations of their own.  Under a
 * nondeterministic collation, strings with different bytes can be equal.  The
 * hash functions of few types respect that (name hashes bytes), and the
 * equality of some types, such as citext, compares bytes.
 */
static bool
follows_collation(Oid type, Oid collation, bool hashed)
{
	Oid			element;
	TypeCacheEntry *entry;
	TupleDesc	columns;
	bool		result = true;

	type = getBaseType(type);
	element = get_element_type(type);
	if (OidIsValid(element))
		return follows_collation(element, collation, hashed);
	switch (get_typtype(type))
	{
		case TYPTYPE_RANGE:
			entry = lookup_type_cache(type, TYPECACHE_RANGE_INFO);
			return follows_collation(entry->rngelemtype->type_id, entry->rng_collation, hashed);
		case TYPTYPE_MULTIRANGE:
			entry = lookup_type_cache(type, TYPECACHE_MULTIRANGE_INFO);
			return follows_collation(entry->rngtype->type_id, InvalidOid, hashed);
		case TYPTYPE_COMPOSITE:
			columns = lookup_rowtype_tupdesc(type, -1);
			for (int i = 0; result && i < columns->natts; i++)
			{
				Form_pg_attribute att = TupleDescAttr(columns, i);

				result = att->attisdropped ||
					follows_collation(att->atttypid, att->attcollation, hashed);
			}
			ReleaseTupleDesc(columns);
			return result;
		default:
			return !OidIsValid(collation) || get_collation_isdeterministic(collation) ||
				type == TEXTOID || type == VARCHAROID || type == BPCHAROID ||
				(type == NAMEOID && !hashed);
	}
}

/*
 * The replica identity index, or else the primary key, identifies rows.  It
 * doesn't if rows with different values can be equal in the index.  It doesn't
 * either if its columns may be null, because their NOT NULL constraints are
 * NOT VALID.  What belongs to the whole server is identified by its name.
 */
static Oid
identity_index(Relation rel)
{
	Oid			name_index = pgr_shim_name_index(RelationGetRelid(rel));
	Oid			oid = OidIsValid(name_index) ? name_index : RelationGetReplicaIndex(rel);
	Relation	index;
	bool		found = true;

	if (!OidIsValid(oid))
		oid = RelationGetPrimaryKeyIndex(rel, false);
	if (!OidIsValid(oid))
		return InvalidOid;
	index = index_open(oid, AccessShareLock);
	for (int i = 0; found && i < IndexRelationGetNumberOfKeyAttributes(index); i++)
	{
		int			column = index->rd_index->indkey.values[i];

		found = TupleDescCompactAttr(RelationGetDescr(rel), column - 1)->attnullability == ATTNULLABLE_VALID &&
			follows_collation(TupleDescAttr(RelationGetDescr(rel), column - 1)->atttypid,
							  index->rd_indcollation[i], false);
	}
	index_close(index, AccessShareLock);
	return found ? oid : InvalidOid;
}

int
pgr_shim_identity_index(Relation rel, Oid *out, ErrorData **edata)
{
	GUARD(*out = identity_index(rel));
}

int
pgr_shim_index_list(Relation rel, List **out, ErrorData **edata)
{
	GUARD(*out = RelationGetIndexList(rel));
}

/* Text of an index's expressions and predicate; NULL if it has neither. */
static char *
index_definition(Relation index, bool *has_predicate)
{
	Datum		exprs,
				pred;
	bool		no_exprs,
				no_pred;

	exprs = SysCacheGetAttr(INDEXRELID, index->rd_indextuple,
							Anum_pg_index_indexprs, &no_exprs);
	pred = SysCacheGetAttr(INDEXRELID, index->rd_indextuple,
						   Anum_pg_index_indpred, &no_pred);
	*has_predicate = !no_pred;
	if (no_exprs && no_pred)
		return NULL;
	return psprintf("%s|%s",
					no_exprs ? "" : TextDatumGetCString(exprs),
					no_pred ? "" : TextDatumGetCString(pred));
}

int
pgr_shim_index_definition(Relation index, char **out, bool *has_predicate, ErrorData **edata)
{
	GUARD(*out = index_definition(index, has_predicate));
}

static Oid
index_equality(Relation index, int column)
{
	Oid			family = index->rd_opfamily[column];
	Oid			type = index->rd_opcintype[column];
	StrategyNumber strategy;

	strategy = IndexAmTranslateCompareType(COMPARE_EQ, index->rd_rel->relam,
										   family, true);
	if (strategy == InvalidStrategy)
		return InvalidOid;
	return get_opfamily_member(family, type, type, strategy);
}

/*
 * The extended hash function that agrees with the equality of an index column;
 * NULL if there is none.  The type cache keeps it as long as the process
 * lives.
 */
static FmgrInfo *
index_hash(Relation index, int column, Oid type)
{
	Oid			input = index->rd_opcintype[column];
	TypeCacheEntry *entry;

	/* a polymorphic operator class hashes by the column's own type */
	if (!IsPolymorphicType(input) && input != RECORDOID)
		type = input;
	entry = lookup_type_cache(type, TYPECACHE_EQ_OPR |
							  TYPECACHE_HASH_EXTENDED_PROC |
							  TYPECACHE_HASH_EXTENDED_PROC_FINFO);
	if (!OidIsValid(entry->hash_extended_proc) ||
		!OidIsValid(entry->eq_opr) ||
		entry->eq_opr != index_equality(index, column) ||
		!follows_collation(type, index->rd_indcollation[column], true))
		return NULL;
	return &entry->hash_extended_proc_finfo;
}

int
pgr_shim_index_hash(Relation index, int column, Oid type, FmgrInfo **out,
					ErrorData **edata)
{
	GUARD(*out = index_hash(index, column, type));
}

/* Strategy and function for an equality search in an index column. */
static void
index_search(Relation index, int column, uint16 *strategy, Oid *proc)
{
	Oid			operator = index_equality(index, column);

	if (!OidIsValid(operator))
		elog(ERROR, "no equality operator for column %d of index \"%s\"",
			 column + 1, RelationGetRelationName(index));
	*strategy = IndexAmTranslateCompareType(COMPARE_EQ, index->rd_rel->relam,
											index->rd_opfamily[column], false);
	*proc = get_opcode(operator);
}

int
pgr_shim_index_search(Relation index, int column, uint16 *strategy, Oid *proc,
					  ErrorData **edata)
{
	GUARD(index_search(index, column, strategy, proc));
}

/* NULL if there is no such relation, or if catalogs can't be read now. */
int
pgr_shim_relation_name(Oid relid, char **out, ErrorData **edata)
{
	GUARD(*out = IsTransactionState() ? get_rel_name(relid) : NULL);
}

/* Both are 0 if there is no such relation. */
int
pgr_shim_relation_kind(Oid relid, char *persistence, char *kind,
					   ErrorData **edata)
{
	GUARD(*kind = get_rel_relkind(relid);
		  *persistence = *kind != 0 ? get_rel_persistence(relid) : 0);
}

/* The relation and all that inherit from it.  They are not locked. */
int
pgr_shim_inheritors(Oid relid, List **out, ErrorData **edata)
{
	GUARD(*out = find_all_inheritors(relid, NoLock, NULL));
}

static void
all_relations_changed(Datum callback, int cache, uint32 hash)
{
	((RelcacheCallbackFunction) DatumGetPointer(callback)) ((Datum) 0, InvalidOid);
}

static void
on_relcache(RelcacheCallbackFunction callback)
{
	static const int caches[] = {CLAOID, AMOPOPID, AMPROCNUM};

	CacheRegisterRelcacheCallback(callback, (Datum) 0);
	for (int i = 0; i < lengthof(caches); i++)
		CacheRegisterSyscacheCallback(caches[i], all_relations_changed, PointerGetDatum((void *) callback));
}

/* Any relation may hash its keys in another way when operator classes have changed. */
int
pgr_shim_on_relcache(RelcacheCallbackFunction callback, ErrorData **edata)
{
	GUARD(on_relcache(callback));
}

/* ---------------- values ---------------- */

uint64		pgr_key_seed = 0;

int
pgr_shim_hash(FmgrInfo *proc, Oid collation, Datum value, uint64 seed,
			  uint64 *out, ErrorData **edata)
{
	GUARD(*out = DatumGetUInt64(FunctionCall2Coll(proc, collation, value,
												  UInt64GetDatum(seed))));
}

int
pgr_shim_detoast(struct varlena *value, struct varlena **out, ErrorData **edata)
{
	GUARD(*out = detoast_external_attr(value));
}

/*
 * The result has a four-byte header, and is neither compressed nor out of
 * line.
 */
int
pgr_shim_flat(struct varlena *value, struct varlena **out, ErrorData **edata)
{
	GUARD(*out = detoast_attr(value));
}

/* The row with all attributes that its table has now. */
int
pgr_shim_expand_tuple(HeapTuple tuple, Relation rel, HeapTuple *out,
					  ErrorData **edata)
{
	GUARD(*out = heap_expand_tuple(tuple, RelationGetDescr(rel)));
}

int
pgr_shim_slot_tuple(TupleTableSlot *slot, HeapTuple *out, ErrorData **edata)
{
	GUARD(*out = ExecFetchSlotHeapTuple(slot, false, NULL));
}

/* ---------------- slots ---------------- */

int
pgr_shim_slot_new(Relation rel, TupleTableSlot **out, ErrorData **edata)
{
	GUARD(*out = MakeSingleTupleTableSlot(RelationGetDescr(rel), &TTSOpsHeapTuple));
}

int
pgr_shim_slot_new_buffered(Relation rel, TupleTableSlot **out, ErrorData **edata)
{
	GUARD(*out = table_slot_create(rel, NULL));
}

int
pgr_shim_slot_drop(TupleTableSlot *slot, ErrorData **edata)
{
	GUARD(ExecDropSingleTupleTableSlot(slot));
}

int
pgr_shim_slot_store(TupleTableSlot *slot, HeapTuple tuple, ErrorData **edata)
{
	GUARD(ExecStoreHeapTuple(tuple, slot, false));
}

int
pgr_shim_slot_clear(TupleTableSlot *slot, ErrorData **edata)
{
	GUARD(ExecClearTuple(slot));
}

/* ---------------- the heap ---------------- */

int
pgr_shim_heap_insert(Relation rel, HeapTuple tuple, CommandId cid, ErrorData **edata)
{
	GUARD(heap_insert(rel, tuple, cid, 0, NULL));
}

int
pgr_shim_heap_multi_insert(Relation rel, TupleTableSlot **slots, int n,
						   CommandId cid, ErrorData **edata)
{
	GUARD(heap_multi_insert(rel, slots, n, cid, 0, NULL));
}

bool		pgr_updates_exclusively = false;
bool		pgr_locks_later_versions = false;

static TM_Result
update_row(Relation rel, ItemPointer old, HeapTuple tuple, CommandId cid, bool is_exclusive,
		   TU_UpdateIndexes *indexes)
{
	TM_FailureData failure;
	LockTupleMode mode;
	TM_Result	result;

	if (!is_exclusive)
		return heap_update(rel, old, tuple, cid, InvalidSnapshot, true, &failure, &mode, indexes);
	pgr_updates_exclusively = true;
	PG_TRY();
	{
		result = heap_update(rel, old, tuple, cid, InvalidSnapshot, true, &failure, &mode, indexes);
	}
	PG_FINALLY();
	{
		pgr_updates_exclusively = false;
	}
	PG_END_TRY();
	return result;
}

int
pgr_shim_heap_update(Relation rel, ItemPointer old, HeapTuple tuple, CommandId cid,
					 bool is_exclusive, TU_UpdateIndexes *indexes, TM_Result *result,
					 ErrorData **edata)
{
	GUARD(*result = update_row(rel, old, tuple, cid, is_exclusive, indexes));
}

int
pgr_shim_heap_delete(Relation rel, ItemPointer tid, CommandId cid, bool leaves,
					 TM_Result *result, ErrorData **edata)
{
	TM_FailureData failure;

	GUARD(*result = heap_delete(rel, tid, cid, InvalidSnapshot, true,
								&failure, leaves));
}

int
pgr_shim_modify_tuple(HeapTuple tuple, Relation rel, Datum *values, bool *nulls,
					  bool *replace, HeapTuple *out, ErrorData **edata)
{
	GUARD(*out = heap_modify_tuple(tuple, RelationGetDescr(rel), values, nulls, replace));
}

/* Writes the record for logical decoding, as ExecuteTruncateGuts() does. */
static void
log_truncate(Oid *relids, int n, bool cascade, bool restart_seqs)
{
	xl_heap_truncate record = {0};

	record.dbId = MyDatabaseId;
	record.nrelids = n;
	record.flags = (cascade ? XLH_TRUNCATE_CASCADE : 0) |
		(restart_seqs ? XLH_TRUNCATE_RESTART_SEQS : 0);
	XLogBeginInsert();
	XLogRegisterData(&record, SizeOfHeapTruncate);
	XLogRegisterData(relids, n * sizeof(Oid));
	XLogSetRecordFlags(XLOG_INCLUDE_ORIGIN);
	(void) XLogInsert(RM_HEAP_ID, XLOG_HEAP_TRUNCATE);
}

/*
 * Truncates as a subscription does.  The options are only logged: the origin has
 * listed all tables that CASCADE reached, and sends restarted sequences apart.
 */
static void
truncate_relations(const Oid *relids, int n, bool cascade, bool restart_seqs)
{
	List	   *rels = NIL;
	List	   *oids = NIL;
	Oid		   *logged = palloc(n * sizeof(Oid));
	int			nlogged = 0;
	ListCell   *cell;

	for (int i = 0; i < n; i++)
	{
		Relation	rel = table_open(relids[i], AccessExclusiveLock);

		rels = lappend(rels, rel);
		oids = lappend_oid(oids, relids[i]);
		if (RelationIsLogicallyLogged(rel))
			logged[nlogged++] = relids[i];
	}
	ExecuteTruncateGuts(rels, oids, NIL, DROP_RESTRICT, false, true);
	if (nlogged > 0)
		log_truncate(logged, nlogged, cascade, restart_seqs);
	foreach(cell, rels)
		table_close((Relation) lfirst(cell), NoLock);
}

int
pgr_shim_truncate(const Oid *relids, int n, bool cascade, bool restart_seqs,
				  ErrorData **edata)
{
	GUARD(truncate_relations(relids, n, cascade, restart_seqs));
}

int
pgr_shim_fetch(Relation rel, ItemPointer tid, TupleTableSlot *slot, bool *found,
			   ErrorData **edata)
{
	GUARD(*found = table_tuple_fetch_row_version(rel, tid, SnapshotAny, slot));
}

/* ---------------- indexes ---------------- */

int
pgr_shim_scan_begin(Relation heap, Relation index, Snapshot snapshot, int nkeys,
					IndexScanDesc *out, ErrorData **edata)
{
	GUARD(*out = index_beginscan(heap, index, snapshot, NULL, nkeys, 0));
}

int
pgr_shim_scan_key(ScanKeyData *key, int column, uint16 strategy, Oid proc,
				  Oid collation, ErrorData **edata)
{
	GUARD(ScanKeyEntryInitialize(key, 0, column + 1, strategy, InvalidOid,
								 collation, proc, (Datum) 0));
}

/* Has a row these keys?  The scan's own copy of them may have other functions. */
static bool
has_keys(Relation index, ScanKeyData *keys, int nkeys, TupleTableSlot *slot)
{
	MemoryContext scratch = AllocSetContextCreate(CurrentMemoryContext, "pgr recheck",
												  ALLOCSET_SMALL_SIZES);
	MemoryContext old = MemoryContextSwitchTo(scratch);
	bool		equal = true;

	for (int i = 0; equal && i < nkeys; i++)
	{
		bool		isnull;
		Datum		value = slot_getattr(slot, index->rd_index->indkey.values[i], &isnull);

		equal = !isnull && DatumGetBool(FunctionCall2Coll(&keys[i].sk_func, keys[i].sk_collation,
														  value, keys[i].sk_argument));
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(scratch);
	return equal;
}

/*
 * Finds the first row for these keys.  Returns false if there is none.
 *
 * A key WITHOUT OVERLAPS has a GiST index, which may keep only an approximation
 * of a value, such as the bounds of a multirange.  Whoever searches an index that
 * is not unique compares whole rows anyway.
 */
static bool
scan_find(IndexScanDesc scan, Snapshot snapshot, ScanKeyData *keys, int nkeys,
		  TupleTableSlot *slot)
{
	Relation	index = scan->indexRelation;

	scan->xs_snapshot = snapshot;
	index_rescan(scan, keys, nkeys, NULL, 0);
	while (index_getnext_slot(scan, ForwardScanDirection, slot))
	{
		if (!scan->xs_recheck || !index->rd_index->indisunique ||
			has_keys(index, keys, nkeys, slot))
			return true;
	}
	return false;
}

int
pgr_shim_scan_find(IndexScanDesc scan, Snapshot snapshot, ScanKeyData *keys,
				   int nkeys, TupleTableSlot *slot, bool *found, ErrorData **edata)
{
	GUARD(*found = scan_find(scan, snapshot, keys, nkeys, slot));
}

int
pgr_shim_scan_next(IndexScanDesc scan, TupleTableSlot *slot, bool *found,
				   ErrorData **edata)
{
	GUARD(*found = index_getnext_slot(scan, ForwardScanDirection, slot));
}

/*
 * Begins a scan of a whole table at block "first", if there is such a block.
 */
static TableScanDesc
table_scan_begin(Relation rel, Snapshot snapshot, BlockNumber first)
{
	TableScanDesc scan = table_beginscan_strat(rel, snapshot, 0, NULL, true, false);

	if (first < ((HeapScanDesc) scan)->rs_nblocks)
		heap_setscanlimits(scan, first, InvalidBlockNumber);
	return scan;
}

int
pgr_shim_table_scan_begin(Relation rel, Snapshot snapshot, BlockNumber first,
						  TableScanDesc *out, ErrorData **edata)
{
	GUARD(*out = table_scan_begin(rel, snapshot, first));
}

int
pgr_shim_table_scan_next(TableScanDesc scan, TupleTableSlot *slot, bool *found,
						 ErrorData **edata)
{
	GUARD(*found = table_scan_getnextslot(scan, ForwardScanDirection, slot));
}

int
pgr_shim_table_scan_end(TableScanDesc scan, ErrorData **edata)
{
	GUARD(table_endscan(scan));
}

/* ---------------- transactions ---------------- */

static void
begin(Snapshot *snapshot)
{
	SetCurrentStatementStartTimestamp();
	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	*snapshot = GetActiveSnapshot();
}

/* Begins a transaction whose snapshot shows everything that is committed. */
int
pgr_shim_begin(Snapshot *snapshot, ErrorData **edata)
{
	GUARD(begin(snapshot));
}

static void
renew_snapshot(Snapshot *snapshot)
{
	PopActiveSnapshot();
	PushActiveSnapshot(GetLatestSnapshot());
	*snapshot = GetActiveSnapshot();
}

int
pgr_shim_renew_snapshot(Snapshot *snapshot, ErrorData **edata)
{
	GUARD(renew_snapshot(snapshot));
}

static void
commit(void)
{
	PopActiveSnapshot();
	CommitTransactionCommand();
}

int
pgr_shim_commit(ErrorData **edata)
{
	GUARD(commit());
}

int
pgr_shim_abort(ErrorData **edata)
{
	GUARD(AbortCurrentTransaction());
}

int
pgr_shim_command_id(CommandId *out, ErrorData **edata)
{
	GUARD(*out = GetCurrentCommandId(true));
}

static void
next_command(void)
{
	CommandCounterIncrement();
	UpdateActiveSnapshotCommandId();
}

/* Makes what was written so far visible to the transaction itself. */
int
pgr_shim_next_command(ErrorData **edata)
{
	GUARD(next_command());
}

int
pgr_shim_accept_invalidations(ErrorData **edata)
{
	GUARD(AcceptInvalidationMessages());
}

static bool
is_awaited(void)
{
	LOCKTAG		tag;

	SET_LOCKTAG_TRANSACTION(tag, GetTopTransactionId());
	return LockHasWaiters(&tag, ExclusiveLock, false);
}

/* Does anybody wait for the end of the current transaction? */
int
pgr_shim_is_awaited(bool *out, ErrorData **edata)
{
	GUARD(*out = is_awaited());
}

int
pgr_shim_report_statistics(bool force, bool *pending, ErrorData **edata)
{
	GUARD(*pending = pgstat_report_stat(force) > 0);
}

/* ---------------- resources that outlive a transaction ---------------- */

int
pgr_shim_owner_new(ResourceOwner *out, ErrorData **edata)
{
	GUARD(*out = ResourceOwnerCreate(NULL, "pgr helper"));
}

static void
owner_free(ResourceOwner owner)
{
	ResourceOwnerRelease(owner, RESOURCE_RELEASE_BEFORE_LOCKS, false, true);

	/*
	 * A lock that was taken under this owner points to it until the transaction
	 * ends.  So the transaction inherits it, as from a subtransaction.
	 */
	if (TopTransactionResourceOwner != NULL)
	{
		ResourceOwnerNewParent(owner, TopTransactionResourceOwner);
		ResourceOwnerRelease(owner, RESOURCE_RELEASE_LOCKS, true, false);
	}
	ResourceOwnerRelease(owner, RESOURCE_RELEASE_AFTER_LOCKS, false, true);
	ResourceOwnerDelete(owner);
}

/* Releases everything that the owner has, without warnings about leaks. */
int
pgr_shim_owner_free(ResourceOwner owner, ErrorData **edata)
{
	GUARD(owner_free(owner));
}

int
pgr_shim_lock_relation(Oid relid, LOCKMODE mode, ErrorData **edata)
{
	GUARD(LockRelationOid(relid, mode));
}

int
pgr_shim_unlock_relation(Oid relid, LOCKMODE mode, ErrorData **edata)
{
	GUARD(UnlockRelationOid(relid, mode));
}

/* Keeps a search open, but releases its buffer pins. */
int
pgr_shim_scan_rest(IndexScanDesc scan, ErrorData **edata)
{
	GUARD(index_rescan(scan, NULL, scan->numberOfKeys, NULL, 0));
}

int
pgr_shim_xid(uint64 *out, ErrorData **edata)
{
	GUARD(*out = U64FromFullTransactionId(GetTopFullTransactionId()));
}

static void
on_xact(XactCallback xact, SubXactCallback subxact)
{
	RegisterXactCallback(xact, NULL);
	/*
	 * PostgreSQL calls every registered callback, so NULL must not be
	 * registered.
	 */
	if (subxact)
		RegisterSubXactCallback(subxact, NULL);
}

/* "subxact" may be NULL. */
int
pgr_shim_on_xact(XactCallback xact, SubXactCallback subxact, ErrorData **edata)
{
	GUARD(on_xact(xact, subxact));
}

int
pgr_shim_on_release(ResourceReleaseCallback callback, ErrorData **edata)
{
	GUARD(RegisterResourceReleaseCallback(callback, NULL));
}

/* ---------------- a table's owner ---------------- */

void
pgr_become_owner(Relation rel, PgrUser *saved)
{
	GetUserIdAndSecContext(&saved->user, &saved->context);
	SetUserIdAndSecContext(rel->rd_rel->relowner,
						   saved->context | SECURITY_RESTRICTED_OPERATION);
	/*
	 * Undoes settings that functions of the owner change.  In a helper,
	 * search_path is always safe.
	 */
	saved->guc_level = NewGUCNestLevel();
}

int
pgr_shim_become_owner(Relation rel, PgrUser *saved, ErrorData **edata)
{
	GUARD(pgr_become_owner(rel, saved));
}

void
pgr_become_self(const PgrUser *saved)
{
	AtEOXact_GUC(false, saved->guc_level);
	SetUserIdAndSecContext(saved->user, saved->context);
}

int
pgr_shim_become_self(const PgrUser *saved, ErrorData **edata)
{
	GUARD(pgr_become_self(saved));
}

/* ---------------- victims ---------------- */

/*
 * Is the transaction prepared, since before the last start of the server or
 * after it?
 */
static bool
is_prepared(VirtualTransactionId vxid)
{
	bool		more = false;

	return VirtualTransactionIdIsRecoveredPreparedXact(vxid) ||
		TransactionIdIsValid(TwoPhaseGetXidByVirtualXID(vxid, &more));
}

static void
lock_conflicts(const LOCKTAG *tag, LOCKMODE mode, VirtualTransactionId **out,
			   int *n, bool *prepared)
{
	VirtualTransactionId *found = GetLockConflicts(tag, mode, n);
	int			running = 0;

	for (int i = 0; i < *n; i++)
	{
		if (is_prepared(found[i]))
			*prepared = true;
		else
			found[running++] = found[i];
	}
	*out = found;
	*n = running;
}

/*
 * Returns the running transactions, and whether there are prepared ones too.
 */
int
pgr_shim_lock_conflicts(const LOCKTAG *tag, LOCKMODE mode,
						VirtualTransactionId **out, int *n, bool *prepared,
						ErrorData **edata)
{
	GUARD(lock_conflicts(tag, mode, out, n, prepared));
}

/*
 * Signals the process if it still runs this transaction.  *pid is 0 if it
 * doesn't.
 */
int
pgr_shim_signal_victim(VirtualTransactionId vxid, int *pid, ErrorData **edata)
{
	GUARD(*pid = SignalVirtualTransaction(vxid, PROCSIG_PGR_ABORT, false));
}

int
pgr_shim_abort_block(bool *failed_block, ErrorData **edata)
{
	GUARD(LockErrorCleanup(); AbortWholeTransactionBlock();
		  *failed_block = IsAbortedTransactionBlockState());
}

static void
abort_all(void)
{
	MemoryContext context = CurrentMemoryContext;

	LockErrorCleanup();
	AbortOutOfAnyTransaction();
	MemoryContextSwitchTo(context);
}

/* Like pgr_shim_abort_block(), but leaves no transaction block. */
int
pgr_shim_abort_all(ErrorData **edata)
{
	GUARD(abort_all());
}

/* Never raises. */
void
pgr_shim_lock_error_cleanup(void)
{
	LockErrorCleanup();
}

/* Is there anything to roll back, at any level? */
bool
pgr_shim_holds_transaction(void)
{
	return IsTransactionOrTransactionBlock() &&
		!(IsAbortedTransactionBlockState() && !IsSubTransaction());
}

/* 0 between transactions. */
LocalTransactionId
pgr_shim_local_xid(void)
{
	return MyProc->vxid.lxid;
}

bool
pgr_shim_in_vacuum(void)
{
	return (MyProc->statusFlags & PROC_IN_VACUUM) != 0;
}

/*
 * 1 for an autovacuum worker, 2 for one that prevents wraparound.  The process
 * may have ended, and the answer may then be outdated.
 */
int
pgr_shim_autovacuum(int process)
{
	uint8		flags = GetPGProcByNumber(process)->statusFlags;

	if ((flags & PROC_IS_AUTOVACUUM) == 0)
		return 0;
	return (flags & PROC_VACUUM_FOR_WRAPAROUND) != 0 ? 2 : 1;
}

/* Cancels an autovacuum worker as ProcSleep() does.  Never raises. */
void
pgr_shim_cancel(int process, LocalTransactionId transaction)
{
	PGPROC	   *proc = GetPGProcByNumber(process);
	int			pid = proc->pid;

	if (proc->vxid.lxid == transaction && pid != 0)
		kill(pid, SIGINT);
}

void
pgr_shim_terminate(int pid)
{
	kill(pid, SIGTERM);
}

int
pgr_shim_before_exit(pg_on_exit_callback callback, ErrorData **edata)
{
	GUARD(before_shmem_exit(callback, (Datum) 0));
}

/* ---------------- a helper's process ---------------- */

/* Settings that a helper must have, whatever postgresql.conf says. */
static const char *const fixed_settings[][2] = {
	{"search_path", "pg_catalog, pg_temp"},
	{"statement_timeout", "0"},
	{"transaction_timeout", "0"},
	{"lock_timeout", "0"},
	{"idle_in_transaction_session_timeout", "0"},
	{"default_transaction_isolation", "read committed"},
	{"default_transaction_read_only", "off"},
	{"default_transaction_deferrable", "off"},
	/* an error must not end the process */
	{"exit_on_error", "off"},
	/*
	 * The origin's triggers have fired there.  Here those fire that a
	 * subscription would fire.
	 */
	{"session_replication_role", "replica"},
	{"synchronous_commit", "off"},
};

/* Saves the server's settings before the process connects to a database. */
static char *
save_settings(void)
{
	Size		size = EstimateGUCStateSpace();
	char	   *settings = MemoryContextAlloc(TopMemoryContext, size);

	SerializeGUCState(size, settings);
	return settings;
}

/*
 * Removes all settings of ALTER DATABASE and ALTER ROLE.  A helper applies the
 * same changes on all members, but roles and databases can have different
 * settings there.
 */
static void
forget_settings(char *settings)
{
	StartTransactionCommand();
	RestoreGUCState(settings);
	SetSessionAuthorization(BOOTSTRAP_SUPERUSERID, true);
	SetCurrentRoleId(InvalidOid, false);
	SetConfigOption("client_encoding", GetDatabaseEncodingName(), PGC_SUSET, PGC_S_OVERRIDE);
	CommitTransactionCommand();
	pfree(settings);
}

/* With these settings, an error in a trigger would end the process. */
static const char *const fatal_settings[] = {"exit_on_error", "transaction_timeout"};

static void
helper_start(Oid database)
{
	char	   *settings;

	/* Connecting takes a transaction, too. */
	SetConfigOption("transaction_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	settings = save_settings();
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid,
											  BGWORKER_BYPASS_ALLOWCONN | BGWORKER_BYPASS_ROLELOGINCHECK);
	forget_settings(settings);
	for (int i = 0; i < lengthof(fixed_settings); i++)
		SetConfigOption(fixed_settings[i][0], fixed_settings[i][1], PGC_SUSET, PGC_S_OVERRIDE);
	for (int i = 0; i < lengthof(fatal_settings); i++)
		find_option(fatal_settings[i], false, false, ERROR)->flags |= GUC_NOT_WHILE_SEC_REST;
}

int
pgr_shim_helper_start(Oid database, ErrorData **edata)
{
	GUARD(helper_start(database));
}

