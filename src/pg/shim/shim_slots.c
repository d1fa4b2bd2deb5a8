/*
 * Replication slots, and the rows in which a group stores its failover slots.
 */
#include "shim.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/relscan.h"
#include "access/table.h"
#include "access/xlogutils.h"
#include "catalog/indexing.h"
#include "catalog/pg_shseclabel.h"
#include "miscadmin.h"
#include "replication/logical.h"
#include "replication/slot.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ---------------- slots ---------------- */

static void
describe(ReplicationSlot *slot, PgrSlot *out)
{
	SpinLockAcquire(&slot->mutex);
	memcpy(out->name, NameStr(slot->data.name), NAMEDATALEN);
	memcpy(out->plugin, NameStr(slot->data.plugin), NAMEDATALEN);
	out->database = slot->data.database;
	out->active_pid = slot->active_pid;
	out->is_ephemeral = slot->data.persistency == RS_EPHEMERAL;
	out->is_invalid = slot->data.invalidated != RS_INVAL_NONE;
	out->failover = slot->data.failover;
	out->two_phase = slot->data.two_phase;
	out->restart_lsn = slot->data.restart_lsn;
	out->confirmed_lsn = slot->data.confirmed_flush;
	SpinLockRelease(&slot->mutex);
}

int
pgr_shim_slots_max(void)
{
	return max_replication_slots;
}

/* Returns false if the entry is free. */
bool
pgr_shim_slot(int index, PgrSlot *out)
{
	ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[index];
	bool		in_use;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	in_use = slot->in_use;
	if (in_use)
		describe(slot, out);
	LWLockRelease(ReplicationSlotControlLock);
	return in_use;
}

/* Returns false if this process has none. */
bool
pgr_shim_acquired_slot(PgrSlot *out)
{
	if (MyReplicationSlot != NULL)
		describe(MyReplicationSlot, out);
	return MyReplicationSlot != NULL;
}

static void
create(const char *name, const char *plugin)
{
	LogicalDecodingContext *ctx;

	CheckLogicalDecodingRequirements();
	ReplicationSlotCreate(name, true, RS_EPHEMERAL, false, true, false);
	ctx = CreateInitDecodingContext(plugin, NIL, false, InvalidXLogRecPtr,
									XL_ROUTINE(.page_read = read_local_xlog_page,
											   .segment_open = wal_segment_open,
											   .segment_close = wal_segment_close),
									NULL, NULL, NULL);
	DecodingContextFindStartpoint(ctx);
	FreeDecodingContext(ctx);
}

/* Creates and acquires a failover slot that is dropped again unless it is made persistent. */
int
pgr_shim_create_slot(const char *name, const char *plugin, ErrorData **edata)
{
	GUARD(create(name, plugin));
}

int
pgr_shim_persist_slot(ErrorData **edata)
{
	GUARD(ReplicationSlotPersist());
}

int
pgr_shim_acquire_slot(const char *name, ErrorData **edata)
{
	GUARD(ReplicationSlotAcquire(name, true, false));
}

int
pgr_shim_release_slot(ErrorData **edata)
{
	GUARD(if (MyReplicationSlot != NULL) ReplicationSlotRelease());
}

int
pgr_shim_drop_acquired_slot(ErrorData **edata)
{
	GUARD(ReplicationSlotDropAcquired());
}

int
pgr_shim_advance_slot(XLogRecPtr lsn, ErrorData **edata)
{
	GUARD(LogicalSlotAdvanceAndCheckSnapState(lsn, NULL);
		  ReplicationSlotsComputeRequiredXmin(false);
		  ReplicationSlotsComputeRequiredLSN());
}

/* The acquired slot decodes at PREPARE from this LSN on, or never if it is invalid. */
int
pgr_shim_set_slot_two_phase(XLogRecPtr from, ErrorData **edata)
{
	SpinLockAcquire(&MyReplicationSlot->mutex);
	MyReplicationSlot->data.two_phase = !XLogRecPtrIsInvalid(from);
	MyReplicationSlot->data.two_phase_at = from;
	SpinLockRelease(&MyReplicationSlot->mutex);
	GUARD(ReplicationSlotMarkDirty(); ReplicationSlotSave());
}

/* ---------------- the group's list ---------------- */

/*
 * A row of pg_shseclabel with the group's tag as its object, that catalog as its
 * class, and the slot's name as its provider.  No view and no dump has a label
 * of that class.
 */
static void
init_keys(ScanKeyData *keys, Oid tag, const char *name)
{
	ScanKeyInit(&keys[0], Anum_pg_shseclabel_objoid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(tag));
	ScanKeyInit(&keys[1], Anum_pg_shseclabel_classoid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(SharedSecLabelRelationId));
	ScanKeyInit(&keys[2], Anum_pg_shseclabel_provider, BTEqualStrategyNumber, F_TEXTEQ,
				CStringGetTextDatum(name));
}

static List *
stored(Oid tag)
{
	Relation	catalog = table_open(SharedSecLabelRelationId, AccessShareLock);
	List	   *values = NIL;
	ScanKeyData keys[3];
	SysScanDesc scan;
	HeapTuple	row;
	bool		is_null;

	init_keys(keys, tag, "");
	scan = systable_beginscan(catalog, SharedSecLabelObjectIndexId, true, NULL, 2, keys);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
		values = lappend(values,
						 TextDatumGetCString(heap_getattr(row, Anum_pg_shseclabel_label,
														  RelationGetDescr(catalog), &is_null)));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return values;
}

/* The values of all rows, as a list of strings. */
int
pgr_shim_stored_slots(Oid tag, List **out, ErrorData **edata)
{
	GUARD(*out = stored(tag));
}

static HeapTuple
form(Relation catalog, Oid tag, const char *name, const char *value)
{
	Datum		values[Natts_pg_shseclabel];
	bool		nulls[Natts_pg_shseclabel] = {0};

	values[Anum_pg_shseclabel_objoid - 1] = ObjectIdGetDatum(tag);
	values[Anum_pg_shseclabel_classoid - 1] = ObjectIdGetDatum(SharedSecLabelRelationId);
	values[Anum_pg_shseclabel_provider - 1] = CStringGetTextDatum(name);
	values[Anum_pg_shseclabel_label - 1] = CStringGetTextDatum(value);
	return heap_form_tuple(RelationGetDescr(catalog), values, nulls);
}

static void
insert(Oid tag, const char *name, const char *value)
{
	Relation	catalog = table_open(SharedSecLabelRelationId, RowExclusiveLock);

	CatalogTupleInsert(catalog, form(catalog, tag, name, value));
	table_close(catalog, RowExclusiveLock);
}

int
pgr_shim_insert_stored_slot(Oid tag, const char *name, const char *value, ErrorData **edata)
{
	GUARD(insert(tag, name, value));
}

static void
end_scan(void *scan)
{
	systable_endscan(scan);
}

/*
 * systable_inplace_update_begin() takes only catalogs whose other writers lock
 * their rows.  These rows have no other writer, and no reader that needs them
 * whole: helpers use them one after the other.
 */
static void
update(Oid tag, const char *name, const char *value)
{
	Relation	catalog = table_open(SharedSecLabelRelationId, RowExclusiveLock);
	HeapTuple	row = form(catalog, tag, name, value);
	BufferHeapTupleTableSlot *old;
	ScanKeyData keys[3];
	SysScanDesc scan;

	init_keys(keys, tag, name);
	do
	{
		CHECK_FOR_INTERRUPTS();
		scan = systable_beginscan(catalog, SharedSecLabelObjectIndexId, true, NULL, 3, keys);
		if (!HeapTupleIsValid(systable_getnext(scan)))
			elog(ERROR, "could not find the row of failover slot \"%s\"", name);
		old = (BufferHeapTupleTableSlot *) scan->slot;
	} while (!heap_inplace_lock(catalog, old->base.tuple, old->buffer, end_scan, scan));
	row->t_self = old->base.tuple->t_self;
	heap_inplace_update_and_unlock(catalog, old->base.tuple, row, old->buffer);
	systable_endscan(scan);
	table_close(catalog, RowExclusiveLock);
}

/*
 * Overwrites a value by one of the same length.  New versions of the row would
 * pile up, because a slot that is not consumed keeps VACUUM from catalogs.
 */
int
pgr_shim_update_stored_slot(Oid tag, const char *name, const char *value, ErrorData **edata)
{
	GUARD(update(tag, name, value));
}

static void
delete(Oid tag, const char *name)
{
	Relation	catalog = table_open(SharedSecLabelRelationId, RowExclusiveLock);
	ScanKeyData keys[3];
	SysScanDesc scan;
	HeapTuple	row;

	init_keys(keys, tag, name);
	scan = systable_beginscan(catalog, SharedSecLabelObjectIndexId, true, NULL, 3, keys);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
		CatalogTupleDelete(catalog, &row->t_self);
	systable_endscan(scan);
	table_close(catalog, RowExclusiveLock);
}

int
pgr_shim_delete_stored_slot(Oid tag, const char *name, ErrorData **edata)
{
	GUARD(delete(tag, name));
}
