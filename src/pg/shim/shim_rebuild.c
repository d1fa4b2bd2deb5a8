/*
 * Indexes that this member builds in the background: new ones of CREATE INDEX
 * CONCURRENTLY, and those that are set aside, so that they are neither used nor
 * updated until they are rebuilt.
 */
#include "shim.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "commands/defrem.h"
#include "commands/progress.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "pgstat.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "shim_rebuild.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* ChooseRelationName() appends a number if the name is taken. */
bool
pgr_shim_is_leftover_name(const char *name)
{
	const char *label = name == NULL ? NULL : strrchr(name, '_');

	if (label == NULL || (strncmp(label, "_ccnew", 6) != 0 && strncmp(label, "_ccold", 6) != 0))
		return false;
	return label[6 + strspn(label + 6, "0123456789")] == '\0';
}

/*
 * Must run in a transaction of its own, or in the one that creates the index.  A
 * transaction that has used the index holds a lock on it, and may go on to use it.
 * So this takes the same lock as DROP INDEX.
 */
static bool
set_aside(Oid indexid, char **name)
{
	Oid			tableid = IndexGetRelation(indexid, true);
	Relation	table;
	Relation	catalog;
	HeapTuple	tuple;
	Form_pg_index form;

	if (!OidIsValid(tableid))
		return false;
	table = table_open(tableid, ShareUpdateExclusiveLock);
	/* The index holds the identity of rows, or would be taken for a leftover. */
	if (RelationGetReplicaIndex(table) == indexid ||
		RelationGetPrimaryKeyIndex(table, false) == indexid ||
		(pgr_shim_is_leftover_name(get_rel_name(indexid)) && get_index_isvalid(indexid)))
	{
		table_close(table, NoLock);
		return false;
	}
	LockRelationOid(indexid, AccessExclusiveLock);
	catalog = table_open(IndexRelationId, RowExclusiveLock);
	tuple = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(indexid));
	if (HeapTupleIsValid(tuple))
	{
		form = (Form_pg_index) GETSTRUCT(tuple);
		/* One that members build together is still theirs */
		form->indcheckxmin = form->indcheckxmin && !form->indisvalid;
		form->indisvalid = false;
		form->indisready = false;
		CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
		CacheInvalidateRelcache(table);
		*name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(indexid)),
										   get_rel_name(indexid));
	}
	table_close(catalog, NoLock);
	table_close(table, NoLock);
	return HeapTupleIsValid(tuple);
}

/*
 * *done is false if there is no such index, or if it holds the identity of
 * rows.
 */
int
pgr_shim_set_aside(Oid indexid, bool *done, char **name, ErrorData **edata)
{
	GUARD(*done = set_aside(indexid, name));
}

/* Returns a copy of an index's row. */
HeapTuple
pgr_index_row(Oid indexid)
{
	HeapTuple	tuple = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(indexid));

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for index %u", indexid);
	return tuple;
}

/*
 * Is this an index that a failed REINDEX CONCURRENTLY has left behind?  Only this
 * server has it.
 */
bool
pgr_is_leftover(Oid indexid)
{
	char	   *name = get_rel_name(indexid);
	HeapTuple	tuple;
	bool		found = false;

	if (!pgr_shim_is_leftover_name(name) || get_rel_relkind(indexid) != RELKIND_INDEX)
		return false;
	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(indexid));
	if (HeapTupleIsValid(tuple))
	{
		Form_pg_index form = (Form_pg_index) GETSTRUCT(tuple);

		found = !form->indisvalid && !form->indcheckxmin;
		ReleaseSysCache(tuple);
	}
	return found;
}

PgrIndexState
pgr_index_state(Form_pg_index form)
{
	if (form->indisvalid || !form->indislive)
		return INDEX_FINISHED;
	if (form->indisready)
		return form->indcheckxmin ? INDEX_BUILT : INDEX_FINISHED;
	return form->indcheckxmin ? INDEX_NEW : INDEX_ASIDE;
}

PgrIndexState
pgr_next_unfinished(Oid after, Oid *found)
{
	Relation	catalog = table_open(IndexRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	PgrIndexState found_state = INDEX_FINISHED;
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_index form = (Form_pg_index) GETSTRUCT(tuple);
		PgrIndexState state = pgr_index_state(form);

		if (state == INDEX_FINISHED || form->indexrelid <= after ||
			(found_state != INDEX_FINISHED && form->indexrelid > *found))
			continue;
		if (!pgr_is_leftover(form->indexrelid) &&
			get_rel_relkind(form->indexrelid) == RELKIND_INDEX)
		{
			found_state = state;
			*found = form->indexrelid;
		}
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found_state;
}

static PgrIndexState
next_unfinished_in_transaction(Oid after, Oid *found)
{
	PgrIndexState state;

	if (IsTransactionState())
		return pgr_next_unfinished(after, found);
	StartTransactionCommand();
	state = pgr_next_unfinished(after, found);
	CommitTransactionCommand();
	return state;
}

/* Finds the next index after "after" that is not finished here. */
int
pgr_shim_next_unfinished(Oid after, Oid *found, uint32 *state, ErrorData **edata)
{
	GUARD(*state = next_unfinished_in_transaction(after, found));
}

/*
 * A session that builds the index here has this lock from the start.  To wait
 * for it with a snapshot would be a deadlock.
 */
static bool
is_table_busy(Oid indexid)
{
	bool		busy;
	Oid			tableid;

	StartTransactionCommand();
	tableid = IndexGetRelation(indexid, true);
	busy = OidIsValid(tableid) &&
		!ConditionalLockRelationOid(tableid, ShareUpdateExclusiveLock);
	CommitTransactionCommand();
	return busy;
}

/* Does somebody maintain the table of an index, or build an index of it? */
int
pgr_shim_is_table_busy(Oid indexid, bool *out, ErrorData **edata)
{
	GUARD(*out = is_table_busy(indexid));
}

int
pgr_shim_table_pages(Relation table, BlockNumber *out, ErrorData **edata)
{
	GUARD(*out = RelationGetNumberOfBlocks(table));
}

static void
build_now(Oid indexid, bool always)
{
	Form_pg_index form = (Form_pg_index) GETSTRUCT(pgr_index_row(indexid));
	ReindexParams params = {0};

	if (always || !form->indisready)
		reindex_index(NULL, indexid, false, get_rel_persistence(indexid), &params);
}

int
pgr_shim_build_now(Oid indexid, bool always, ErrorData **edata)
{
	GUARD(build_now(indexid, always));
}

/* Is "other" a copy that REINDEX CONCURRENTLY has made of an index? */
static bool
is_leftover_of(Oid other, Oid indexid)
{
	char	   *name = get_rel_name(indexid);
	char	   *other_name = get_rel_name(other);

	return name != NULL && other_name != NULL && pgr_is_leftover(other) &&
		IndexGetRelation(other, true) == IndexGetRelation(indexid, true) &&
		strncmp(other_name, name, Min(strlen(name), NAMEDATALEN - 12)) == 0;
}

int
pgr_shim_is_leftover_of(Oid other, Oid indexid, bool *out, ErrorData **edata)
{
	GUARD(*out = is_leftover_of(other, indexid));
}

/* One of the indexes that failed REINDEX CONCURRENTLY have left behind for an index. */
static Oid
find_leftover(Oid indexid)
{
	Oid			tableid = IndexGetRelation(indexid, true);
	Relation	table = OidIsValid(tableid) ?
		try_table_open(tableid, ShareUpdateExclusiveLock) : NULL;
	List	   *indexes;

	if (table == NULL)
		return InvalidOid;
	indexes = RelationGetIndexList(table);
	table_close(table, NoLock);
	foreach_oid(other, indexes)
		if (is_leftover_of(other, indexid))
			return other;
	return InvalidOid;
}

/* Does what DROP INDEX CONCURRENTLY does.  "context" must outlast transactions. */
static void
drop_concurrently(Oid indexid, MemoryContext context)
{
	ObjectAddress address = {RelationRelationId, indexid, 0};
	ObjectAddresses *objects;

	MemoryContextSwitchTo(context);
	objects = new_object_addresses();
	/* performDeletion() would take an exclusive lock. */
	add_exact_object_address(&address, objects);
	PushActiveSnapshot(GetTransactionSnapshot());
	performMultipleDeletions(objects, DROP_RESTRICT,
							 PERFORM_DELETION_INTERNAL | PERFORM_DELETION_CONCURRENTLY);
}

static void
drop_leftover(Oid tableid, Oid leftover)
{
	MemoryContext context = CurrentMemoryContext;

	StartTransactionCommand();
	LockRelationOid(tableid, ShareUpdateExclusiveLock);
	if (pgr_is_leftover(leftover) && IndexGetRelation(leftover, true) == tableid)
		drop_concurrently(leftover, context);
	CommitTransactionCommand();
}

int
pgr_shim_drop_leftover(Oid tableid, Oid leftover, ErrorData **edata)
{
	GUARD(drop_leftover(tableid, leftover));
}

static void
drop_leftovers(Oid indexid)
{
	MemoryContext context = CurrentMemoryContext;
	Oid			leftover;

	do
	{
		StartTransactionCommand();
		leftover = find_leftover(indexid);
		if (OidIsValid(leftover))
			drop_concurrently(leftover, context);
		CommitTransactionCommand();
	} while (OidIsValid(leftover));
}

int
pgr_shim_drop_leftovers(Oid indexid, ErrorData **edata)
{
	GUARD(drop_leftovers(indexid));
}

static void
rebuild(Oid indexid)
{
	ReindexStmt *statement;
	char	   *name;
	bool		excludes;
	HeapTuple	tuple;

	StartTransactionCommand();
	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(indexid));
	if (!HeapTupleIsValid(tuple))
	{
		CommitTransactionCommand();
		return;
	}
	excludes = ((Form_pg_index) GETSTRUCT(tuple))->indisexclusion;
	ReleaseSysCache(tuple);
	name = get_rel_name(indexid);
	statement = makeNode(ReindexStmt);
	statement->kind = REINDEX_OBJECT_INDEX;
	statement->relation = makeRangeVar(get_namespace_name(get_rel_namespace(indexid)), name, -1);
	/* exclusion constraints can't be rebuilt concurrently */
	if (!excludes)
		statement->params = list_make1(makeDefElem("concurrently", NULL, -1));
	/*
	 * ExecReindex() may need no snapshot, and begins transactions of its own
	 */
	PushActiveSnapshot(GetTransactionSnapshot());
	ExecReindex(make_parsestate(NULL), statement, true);
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
}

/*
 * Must be called outside of a transaction.  After an error, one may be open.
 */
int
pgr_shim_rebuild(Oid indexid, ErrorData **edata)
{
	GUARD(rebuild(indexid));
}

/* The defaults of the database hold for the process, but neither a role nor read-only mode. */
static void
connect_as_superuser(Oid database)
{
	/* Connecting takes a transaction, too. */
	SetConfigOption("transaction_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	BackgroundWorkerInitializeConnectionByOid(database, InvalidOid,
											  BGWORKER_BYPASS_ALLOWCONN | BGWORKER_BYPASS_ROLELOGINCHECK);
	StartTransactionCommand();
	SetConfigOption("session_authorization", GetUserNameFromId(BOOTSTRAP_SUPERUSERID, false),
					PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("role", "none", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("default_transaction_read_only", "off", PGC_SUSET, PGC_S_OVERRIDE);
	CommitTransactionCommand();
}

/*
 * This may wait for the lock of DROP DATABASE, which in turn waits until every
 * process has answered a signal.
 */
int
pgr_shim_rebuilder_connect(Oid database, ErrorData **edata)
{
	GUARD(connect_as_superuser(database));
}
