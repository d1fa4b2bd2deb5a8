/*
 * Subscriptions of a database that is, or was, replicated.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_subscription_rel.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "replication/logicallauncher.h"
#include "replication/logicalworker.h"
#include "replication/postgres_r.h"
#include "replication/slot.h"
#include "replication/walreceiver.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/tuplestore.h"

#include "shim_subscription.h"

void
pgr_shim_wake_launcher(void)
{
	ApplyLauncherWakeup();
}

static void
give_up(Relation rel, HeapTuple tuple)
{
	Form_pg_subscription sub = (Form_pg_subscription) GETSTRUCT(tuple);
	Datum		values[Natts_pg_subscription] = {0};
	bool		nulls[Natts_pg_subscription] = {0};
	bool		replaces[Natts_pg_subscription] = {0};
	HeapTuple	changed;

	values[Anum_pg_subscription_subenabled - 1] = BoolGetDatum(false);
	replaces[Anum_pg_subscription_subenabled - 1] = true;
	nulls[Anum_pg_subscription_subslotname - 1] = true;
	replaces[Anum_pg_subscription_subslotname - 1] = true;
	changed = heap_modify_tuple(tuple, RelationGetDescr(rel), values, nulls, replaces);
	CatalogTupleUpdate(rel, &tuple->t_self, changed);
	ereport(NOTICE,
			(errmsg("subscription \"%s\" was disabled on this server and has no slot here any more",
					NameStr(sub->subname)),
			 errdetail("The other members of the replication group go on with it.")));
	heap_freetuple(changed);
}

static void
give_up_subscriptions(Oid database)
{
	Relation	rel = table_open(SubscriptionRelationId, RowExclusiveLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;

	/* Catalog rows may have values that are stored out of line. */
	PushActiveSnapshot(GetTransactionSnapshot());
	ScanKeyInit(&key, Anum_pg_subscription_subdbid, BTEqualStrategyNumber,
				F_OIDEQ, ObjectIdGetDatum(database));
	scan = systable_beginscan(rel, InvalidOid, false, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool		has_no_slot;

		(void) heap_getattr(tuple, Anum_pg_subscription_subslotname,
							RelationGetDescr(rel), &has_no_slot);
		if (((Form_pg_subscription) GETSTRUCT(tuple))->subenabled || !has_no_slot)
			give_up(rel, tuple);
	}
	systable_endscan(scan);
	PopActiveSnapshot();
	table_close(rel, NoLock);
}

/*
 * Disables the subscriptions of a database, and removes their slot names.  So
 * neither their workers nor DROP SUBSCRIPTION disturb the members that go on
 * with them.
 */
int
pgr_shim_give_up_subscriptions(Oid database, ErrorData **edata)
{
	PGR_GUARD(edata, give_up_subscriptions(database));
}

/* Keeps all others from changing subscriptions, until the transaction ends. */
int
pgr_shim_lock_subscriptions(ErrorData **edata)
{
	PGR_GUARD(edata, LockRelationOid(SubscriptionRelationId, ShareRowExclusiveLock));
}

static void
disable_subscriptions(void)
{
	Relation	rel = table_open(SubscriptionRelationId, RowExclusiveLock);
	SysScanDesc scan;
	HeapTuple	tuple;

	PushActiveSnapshot(GetTransactionSnapshot());
	scan = systable_beginscan(rel, InvalidOid, false, NULL, 0, NULL);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		HeapTuple	changed = heap_copytuple(tuple);
		Form_pg_subscription sub = (Form_pg_subscription) GETSTRUCT(changed);
		const char *name = quote_identifier(NameStr(sub->subname));

		if (!sub->subenabled)
			continue;
		sub->subenabled = false;
		CatalogTupleUpdate(rel, &tuple->t_self, changed);
		ereport(LOG_SERVER_ONLY,
				errmsg("subscription %s is disabled; if this server replaces its original, run ALTER SUBSCRIPTION %s ENABLE in database %s",
					   name, name, get_database_name(sub->subdbid)));
	}
	systable_endscan(scan);
	PopActiveSnapshot();
	table_close(rel, NoLock);
}

/* Disables the subscriptions of all databases. */
int
pgr_shim_disable_subscriptions(ErrorData **edata)
{
	PGR_GUARD(edata, disable_subscriptions());
}

/* The subscription for which this process works, or InvalidOid. */
Oid
pgr_shim_own_subscription(void)
{
	return IsLogicalWorker() ? MyLogicalRepWorker->subid : InvalidOid;
}

/*
 * A row of a catalog has come from another member: the launcher and the workers
 * of its subscription look at it after the commit.
 */
void
pgr_wake_subscription(Relation catalog, HeapTuple row)
{
	switch (RelationGetRelid(catalog))
	{
		case SubscriptionRelationId:
			ApplyLauncherWakeupAtCommit();
			LogicalRepWorkersWakeupAtCommit(((Form_pg_subscription) GETSTRUCT(row))->oid);
			break;
		case SubscriptionRelRelationId:
			LogicalRepWorkersWakeupAtCommit(((Form_pg_subscription_rel) GETSTRUCT(row))->srsubid);
			break;
	}
}

static bool
disable_subscription(const char *name)
{
	Relation	rel = table_open(SubscriptionRelationId, RowExclusiveLock);
	HeapTuple	tuple = SearchSysCacheCopy2(SUBSCRIPTIONNAME, ObjectIdGetDatum(MyDatabaseId),
											CStringGetDatum(name));
	bool		has_no_slot = true;
	Form_pg_subscription form;

	if (HeapTupleIsValid(tuple))
		(void) heap_getattr(tuple, Anum_pg_subscription_subslotname,
							RelationGetDescr(rel), &has_no_slot);
	if (has_no_slot)
	{
		table_close(rel, RowExclusiveLock);
		return false;
	}
	form = (Form_pg_subscription) GETSTRUCT(tuple);
	if (!form->subenabled || !object_ownercheck(SubscriptionRelationId, form->oid, GetUserId()))
	{
		table_close(rel, RowExclusiveLock);
		return false;
	}
	LockSharedObject(SubscriptionRelationId, form->oid, 0, AccessExclusiveLock);
	form->subenabled = false;
	CatalogTupleUpdate(rel, &tuple->t_self, tuple);
	table_close(rel, RowExclusiveLock);
	ereport(NOTICE,
			(errmsg("disabled subscription \"%s\", which another member of the replication group runs",
					name)));
	return true;
}

/*
 * Disables a subscription that is about to be dropped together with its slot.
 * *out is false if there is nothing to do, or the user may not drop it.
 */
int
pgr_shim_disable_subscription(const DropSubscriptionStmt *drop, bool *out,
							  ErrorData **edata)
{
	PGR_GUARD(edata, *out = disable_subscription(drop->subname));
}

static bool
is_active(WalReceiverConn *publisher, const char *slot)
{
	const Oid	types[] = {BOOLOID};
	char	   *query = psprintf("SELECT active FROM pg_catalog.pg_replication_slots WHERE slot_name = %s AND active",
								 quote_literal_cstr(slot));
	WalRcvExecResult *result = walrcv_exec(publisher, query, lengthof(types), types);
	bool		found = result->status == WALRCV_OK_TUPLES &&
		tuplestore_tuple_count(result->tuplestore) > 0;

	walrcv_clear_result(result);
	return found;
}

/* Drops a slot at the publisher if its table has caught up. */
static void
drop_if_left(WalReceiverConn *publisher, Oid subscription, char *slot)
{
	char		own[NAMEDATALEN];
	XLogRecPtr	lsn;
	Oid			table;
	char		state;

	if (sscanf(slot, "pg_%*u_sync_%u_", &table) != 1)
		return;
	ReplicationSlotNameForTablesync(subscription, table, own, sizeof(own));
	if (strcmp(slot, own) != 0)
		return;
	state = GetSubscriptionRelState(subscription, table, &lsn);
	if (state == SUBREL_STATE_SYNCDONE || state == SUBREL_STATE_READY ||
		state == SUBREL_STATE_UNKNOWN)
		ReplicationSlotDropAtPubNode(publisher, slot, true);
}

void
pgr_drop_left_slots(WalReceiverConn *publisher, Oid subscription)
{
	const Oid	types[] = {TEXTOID};
	char	   *query;
	WalRcvExecResult *result;
	TupleTableSlot *row;

	if (!pgr_replicated())
		return;
	StartTransactionCommand();
	query = psprintf("SELECT slot_name::text FROM pg_catalog.pg_replication_slots WHERE slot_name LIKE 'pg\\_%u\\_sync\\_%%' AND NOT active",
					 subscription);
	result = walrcv_exec(publisher, query, lengthof(types), types);
	if (result->status != WALRCV_OK_TUPLES)
		ereport(ERROR,
				(errcode(ERRCODE_CONNECTION_FAILURE),
				 errmsg("could not ask the publisher for its replication slots: %s",
						result->err)));
	row = MakeSingleTupleTableSlot(result->tupledesc, &TTSOpsMinimalTuple);
	while (tuplestore_gettupleslot(result->tuplestore, true, false, row))
	{
		bool		isnull;

		drop_if_left(publisher, subscription,
					 TextDatumGetCString(slot_getattr(row, 1, &isnull)));
		ExecClearTuple(row);
	}
	ExecDropSingleTupleTableSlot(row);
	walrcv_clear_result(result);
	CommitTransactionCommand();
}

static bool
is_slot_active(const char *name)
{
	Oid			oid = GetSysCacheOid2(SUBSCRIPTIONNAME, Anum_pg_subscription_oid,
									  ObjectIdGetDatum(MyDatabaseId), CStringGetDatum(name));
	Subscription *sub = OidIsValid(oid) ? GetSubscription(oid, true) : NULL;
	WalReceiverConn *publisher;
	char	   *error;
	bool		found;

	if (sub == NULL || sub->slotname == NULL)
		return false;
	load_file("libpqwalreceiver", false);
	publisher = walrcv_connect(sub->conninfo, true, true,
							   sub->passwordrequired && !sub->ownersuperuser,
							   sub->name, &error);
	if (publisher == NULL)
		return false;
	PG_TRY();
	{
		found = is_active(publisher, sub->slotname);
	}
	PG_FINALLY();
	{
		walrcv_disconnect(publisher);
	}
	PG_END_TRY();
	return found;
}

/*
 * Does a worker still hold the slot at the publisher?  *out is false if the
 * publisher does not answer, which DROP SUBSCRIPTION reports by itself.
 */
int
pgr_shim_is_slot_active(const DropSubscriptionStmt *drop, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_slot_active(drop->subname));
}
