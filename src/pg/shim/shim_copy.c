/*
 * What a server needs that gives a copy of its database to another server, and
 * what that one needs.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/heaptoast.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_database.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "executor/tuptable.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "replication/walreceiver.h"
#include "storage/lmgr.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* Rust */
extern Datum pgr_copy_rows(Oid relid, int64 after);

/* ---------------- the provider ---------------- */

Datum
pg_replication_copy_rows(PG_FUNCTION_ARGS)
{
	return pgr_copy_rows(PG_GETARG_OID(0), PG_GETARG_INT64(1));
}

int
pgr_shim_bytea(const char *bytes, Size length, Datum *out, ErrorData **edata)
{
	GUARD(*out = PointerGetDatum(cstring_to_text_with_len(bytes, length)));
}

/* With all columns that the table has now, and no value out of line. */
static HeapTuple
whole_tuple(HeapTuple tuple, Relation rel)
{
	TupleDesc	desc = RelationGetDescr(rel);

	if (HeapTupleHeaderGetNatts(tuple->t_data) < desc->natts)
		tuple = heap_expand_tuple(tuple, desc);
	return HeapTupleHasExternal(tuple) ? toast_flatten_tuple(tuple, desc) : tuple;
}

int
pgr_shim_whole_tuple(HeapTuple tuple, Relation rel, HeapTuple *out, ErrorData **edata)
{
	GUARD(*out = whole_tuple(tuple, rel));
}

static const char *
export_snapshot(void)
{
	const char *name;

	PushActiveSnapshot(GetLatestSnapshot());
	name = ExportSnapshot(GetActiveSnapshot());
	PopActiveSnapshot();
	return name;
}

/* The name of a new snapshot, which lasts as long as this transaction. */
int
pgr_shim_export_snapshot(const char **out, ErrorData **edata)
{
	GUARD(*out = export_snapshot());
}

/* Never raises. */
Snapshot
pgr_shim_active_snapshot(void)
{
	return GetActiveSnapshot();
}

/* ---------------- the server that takes the copy ---------------- */

static HeapTuple *
catalog_rows(Relation catalog, int *n)
{
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	int			room = 1024;
	HeapTuple  *rows = palloc_array(HeapTuple, room);
	HeapTuple	tuple;

	*n = 0;
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		if (*n == room)
			rows = repalloc_array(rows, HeapTuple, room *= 2);
		rows[(*n)++] = heap_copytuple(whole_tuple(tuple, catalog));
	}
	systable_endscan(scan);
	return rows;
}

/* Copies of all rows that a catalog has now. */
int
pgr_shim_catalog_rows(Relation catalog, HeapTuple **out, int *n, ErrorData **edata)
{
	GUARD(*out = catalog_rows(catalog, n));
}

/* An OID that no row of a catalog has. */
int
pgr_shim_new_oid(Relation catalog, Oid *out, ErrorData **edata)
{
	GUARD(*out = GetNewOidWithIndex(catalog, RelationGetPrimaryKeyIndex(catalog, false), 1));
}

static void
allow_connections(bool allow)
{
	Relation	catalog = table_open(DatabaseRelationId, RowExclusiveLock);
	HeapTuple	tuple = SearchSysCacheLockedCopy1(DATABASEOID, ObjectIdGetDatum(MyDatabaseId));
	ItemPointerData tid;

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "database %u has no row", MyDatabaseId);
	tid = tuple->t_self;
	((Form_pg_database) GETSTRUCT(tuple))->datallowconn = allow;
	PushActiveSnapshot(GetTransactionSnapshot());
	CatalogTupleUpdate(catalog, &tid, tuple);
	PopActiveSnapshot();
	UnlockTuple(catalog, &tid, InplaceUpdateTupleLock);
	table_close(catalog, RowExclusiveLock);
}

static void
close_database(void)
{
	int			others;
	int			prepared;

	/* New sessions wait for this lock, and then find the database closed. */
	LockSharedObject(DatabaseRelationId, MyDatabaseId, 0, AccessExclusiveLock);
	if (CountOtherDBBackends(MyDatabaseId, &others, &prepared))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("database \"%s\" is being accessed by other users",
						get_database_name(MyDatabaseId)),
				 errdetail("There are %d other sessions and %d prepared transactions.",
						   others, prepared)));
	allow_connections(false);
}

/* From the end of the transaction on, nobody can connect to this database. */
int
pgr_shim_close_database(ErrorData **edata)
{
	GUARD(close_database());
}

static void
open_database(void)
{
	LockSharedObjectForSession(DatabaseRelationId, MyDatabaseId, 0, AccessExclusiveLock);
	allow_connections(true);
}

/*
 * The reverse.  New sessions wait until pgr_shim_release_database() is called, or
 * until this one ends.
 */
int
pgr_shim_open_database(ErrorData **edata)
{
	GUARD(open_database());
}

/* Never raises. */
void
pgr_shim_release_database(void)
{
	UnlockSharedObjectForSession(DatabaseRelationId, MyDatabaseId, 0, AccessExclusiveLock);
}

static void
reindex(Oid relid)
{
	ReindexParams params = {0};

	(void) reindex_relation(NULL, relid, 0, &params);
}

/* Builds all indexes of a table, whose rows are known to satisfy them. */
int
pgr_shim_reindex(Oid relid, ErrorData **edata)
{
	GUARD(reindex(relid));
}

/* ---------------- the connection between the two ---------------- */

static WalReceiverConn *
remote_connect(const char *conninfo)
{
	WalReceiverConn *remote;
	char	   *error;
	MemoryContext old;

	load_file("libpqwalreceiver", false);
	/* The connection outlasts this transaction */
	old = MemoryContextSwitchTo(TopMemoryContext);
	remote = walrcv_connect(conninfo, false, false, false, "accept replication", &error);
	MemoryContextSwitchTo(old);
	if (remote == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_CONNECTION_FAILURE),
				 errmsg("could not connect to a member of the replication group: %s", error),
				 errhint("See \"replication_provider\".")));
	return remote;
}

int
pgr_shim_remote_connect(const char *conninfo, WalReceiverConn **out, ErrorData **edata)
{
	GUARD(*out = remote_connect(conninfo));
}

/* Never raises. */
void
pgr_shim_remote_disconnect(WalReceiverConn *remote)
{
	walrcv_disconnect(remote);
}

static PgrBytes *
remote_query(WalReceiverConn *remote, const char *sql, int ncolumns, bool as_bytes, int *n)
{
	Oid			types[MaxTupleAttributeNumber];
	WalRcvExecResult *result;
	TupleTableSlot *slot;
	PgrBytes   *values;
	int64		rows;

	for (int i = 0; i < ncolumns; i++)
		types[i] = as_bytes ? BYTEAOID : TEXTOID;
	result = walrcv_exec(remote, sql, ncolumns, types);
	*n = 0;
	if (result->status == WALRCV_OK_COMMAND)
		return NULL;
	if (result->status != WALRCV_OK_TUPLES)
		ereport(ERROR,
				(errcode(result->sqlstate != 0 ? result->sqlstate : ERRCODE_CONNECTION_FAILURE),
				 errmsg("a member of the replication group could not give a copy: %s",
						result->err ? result->err : "no answer")));
	rows = tuplestore_tuple_count(result->tuplestore);
	values = palloc0((rows * ncolumns + 1) * sizeof(PgrBytes));
	slot = MakeSingleTupleTableSlot(result->tupledesc, &TTSOpsMinimalTuple);
	while (tuplestore_gettupleslot(result->tuplestore, true, true, slot))
	{
		slot_getallattrs(slot);
		for (int i = 0; i < ncolumns; i++)
		{
			struct varlena *value = (struct varlena *) DatumGetPointer(slot->tts_values[i]);
			PgrBytes   *to = &values[(*n)++];

			if (slot->tts_isnull[i])
				continue;
			to->length = VARSIZE_ANY_EXHDR(value);
			to->bytes = memcpy(palloc(to->length + 1), VARDATA_ANY(value), to->length);
		}
	}
	ExecDropSingleTupleTableSlot(slot);
	walrcv_clear_result(result);
	return values;
}

/*
 * The values of all rows that a query returns, one row after the other, in *n
 * places.  All columns are read as text, or as bytea.
 */
int
pgr_shim_remote_query(WalReceiverConn *remote, const char *sql, int ncolumns, bool as_bytes,
					  PgrBytes **out, int *n, ErrorData **edata)
{
	GUARD(*out = remote_query(remote, sql, ncolumns, as_bytes, n));
}
