/*
 * New indexes of CREATE INDEX CONCURRENTLY, which all members build, and which
 * become valid on all together.
 *
 * Functions return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "commands/progress.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "shim_rebuild.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* Makes this server build all new indexes again. */
static void
build_again(void)
{
	Relation	catalog;
	SysScanDesc scan;
	HeapTuple	tuple;

	StartTransactionCommand();
	PushActiveSnapshot(GetTransactionSnapshot());
	catalog = table_open(IndexRelationId, RowExclusiveLock);
	scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		HeapTuple	copy;

		if (pgr_index_state((Form_pg_index) GETSTRUCT(tuple)) != INDEX_BUILT)
			continue;
		copy = heap_copytuple(tuple);
		((Form_pg_index) GETSTRUCT(copy))->indisready = false;
		CatalogTupleUpdate(catalog, &copy->t_self, copy);
	}
	systable_endscan(scan);
	table_close(catalog, NoLock);
	PopActiveSnapshot();
	CommitTransactionCommand();
}

int
pgr_shim_build_again(ErrorData **edata)
{
	GUARD(build_again());
}

static int
request_share_lock(Oid table, ErrorData **edata)
{
	GUARD(LockRelationOid(table, ShareLock));
}

static bool
try_share_lock(Oid table, int timeout)
{
	ErrorData  *error = NULL;
	int			level = NewGUCNestLevel();

	(void) set_config_option("lock_timeout", psprintf("%d", timeout), PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	PGR_IN_SUBTRANSACTION(request_share_lock(table, &error));
	AtEOXact_GUC(false, level);
	if (error == NULL)
		return true;
	if (error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
		ReThrowError(error);
	FreeErrorData(error);
	return false;
}

/* Locks a table in SHARE mode, if that is possible within so many ms. */
int
pgr_shim_try_share_lock(Oid table, int timeout, bool *out, ErrorData **edata)
{
	GUARD(*out = try_share_lock(table, timeout));
}

int
pgr_shim_await_writers(Oid table, ErrorData **edata)
{
	LOCKTAG		tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, table);
	GUARD(InvalidateCatalogSnapshot(); WaitForLockers(tag, ShareLock, true));
}

/* Removes the mark of a new index that is about to become valid. */
static void
finish_new(Oid indexid)
{
	Relation	catalog;
	HeapTuple	tuple;

	PushActiveSnapshot(GetTransactionSnapshot());
	catalog = table_open(IndexRelationId, RowExclusiveLock);
	tuple = pgr_index_row(indexid);
	((Form_pg_index) GETSTRUCT(tuple))->indcheckxmin = false;
	CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
	table_close(catalog, RowExclusiveLock);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

int
pgr_shim_finish_new(Oid indexid, ErrorData **edata)
{
	GUARD(finish_new(indexid));
}

/*
 * A plain REINDEX has no entries for versions of rows that only older snapshots
 * see.  "settles" keeps those from using the index.
 */
static bool
make_valid(Oid indexid, bool settles)
{
	Oid			tableid = IndexGetRelation(indexid, true);
	Relation	table;
	Relation	catalog;
	HeapTuple	tuple;
	Form_pg_index form;
	bool		is_built;

	CommandCounterIncrement();
	PushActiveSnapshot(GetTransactionSnapshot());
	table = OidIsValid(tableid) ? try_table_open(tableid, ShareUpdateExclusiveLock) : NULL;
	tuple = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(indexid));
	/* It may have been dropped, or another session may have done this. */
	if (table == NULL || !HeapTupleIsValid(tuple))
	{
		if (table != NULL)
			table_close(table, NoLock);
		PopActiveSnapshot();
		return true;
	}
	form = (Form_pg_index) GETSTRUCT(tuple);
	is_built = pgr_index_state(form) == INDEX_BUILT;
	if (is_built)
	{
		catalog = table_open(IndexRelationId, RowExclusiveLock);
		form->indisvalid = true;
		form->indcheckxmin = settles;
		CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
		CacheInvalidateRelcache(table);
		table_close(catalog, RowExclusiveLock);
	}
	is_built |= form->indisvalid;
	table_close(table, NoLock);
	PopActiveSnapshot();
	return is_built;
}

int
pgr_shim_make_valid(Oid indexid, bool settles, bool *out, ErrorData **edata)
{
	GUARD(*out = make_valid(indexid, settles));
}

/*
 * Shows in pg_stat_progress_create_index for how many members a session waits.
 * It must hold no snapshot then, for which others would wait.
 */
static void
report_members(int total, int done)
{
	const int	columns[] = {PROGRESS_WAITFOR_TOTAL, PROGRESS_WAITFOR_DONE};
	const int64 values[] = {total, done};

	pgstat_progress_update_multi_param(2, columns, values);
	InvalidateCatalogSnapshot();
}

int
pgr_shim_report_members(int total, int done, ErrorData **edata)
{
	GUARD(report_members(total, done));
}
