/*
 * Maintenance that each member does on its own, and that leaves the schema equal.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "commands/cluster.h"
#include "commands/event_trigger.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "replication/postgres_r.h"
#include "storage/lmgr.h"
#include "tcop/pquery.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include "shim_rebuild.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

static HeapTuple
class_row(Oid relid)
{
	HeapTuple	tuple = SearchSysCacheLockedCopy1(RELOID, ObjectIdGetDatum(relid));

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for relation %u", relid);
	return tuple;
}

static void
update_class_row(Relation catalog, HeapTuple tuple)
{
	ItemPointerData tid = tuple->t_self;

	CatalogTupleUpdate(catalog, &tid, tuple);
	UnlockTuple(catalog, &tid, InplaceUpdateTupleLock);
}

/*
 * The index "oldid" has the file of "newid" now.  REINDEX CONCURRENTLY also
 * repairs an index that is not valid.  A new one that all members build becomes
 * valid when all have it, and a leftover never does.
 */
static void
make_valid(Oid newid, Oid oldid)
{
	Relation	catalog = table_open(IndexRelationId, RowExclusiveLock);
	HeapTuple	tuple = pgr_index_row(oldid);
	Form_pg_index form = (Form_pg_index) GETSTRUCT(tuple);

	if (!form->indisready)
	{
		/* Its former file may be empty, so nothing may be inserted there. */
		HeapTuple	other = pgr_index_row(newid);

		((Form_pg_index) GETSTRUCT(other))->indisready = false;
		CatalogTupleUpdate(catalog, &other->t_self, other);
	}
	if ((!form->indisvalid || form->indcheckxmin) && !pgr_do_stays_invalid(oldid))
	{
		bool		is_new = !form->indisvalid && form->indcheckxmin;

		form->indisready = form->indislive = true;
		form->indisvalid = !is_new;
		form->indcheckxmin = is_new;
		CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
	}
	table_close(catalog, RowExclusiveLock);
}

/* Rounds of waiting for transactions, before others have to wait as well. */
#define PATIENT_ROUNDS 20

/* Appends the indexes of a table that this REINDEX has locked, old and new ones. */
static List *
add_indexes_in_work(List *indexes, Oid tableid)
{
	Relation	table = table_open(tableid, NoLock);

	foreach_oid(indexid, RelationGetIndexList(table))
	{
		if (CheckRelationOidLockedByMe(indexid, ShareUpdateExclusiveLock, true))
			indexes = lappend_oid(indexes, indexid);
	}
	table_close(table, NoLock);
	return indexes;
}

static bool
try_lock_indexes(List *indexes)
{
	for (int i = 0; i < list_length(indexes); i++)
	{
		if (ConditionalLockRelationOid(list_nth_oid(indexes, i), AccessExclusiveLock))
			continue;
		while (--i >= 0)
			UnlockRelationOid(list_nth_oid(indexes, i), AccessExclusiveLock);
		return false;
	}
	return true;
}

/*
 * Nobody may have the files open.  A request that waits in the queue for a lock
 * would hold up writers, so this first waits for the transactions that use the
 * table, as REINDEX CONCURRENTLY does.  It then locks all indexes that are to be
 * swapped: with some of them locked, waiting for a transaction could be a deadlock.
 */
static void
lock_indexes(Oid oldid)
{
	Oid			tableid = IndexGetRelation(oldid, false);
	Relation	table;
	Oid			toastid;
	List	   *indexes,
			   *tables = NIL;
	LOCKTAG		tags[2];

	if (CheckRelationOidLockedByMe(oldid, AccessExclusiveLock, true))
		return;
	table = table_open(tableid, NoLock);
	toastid = table->rd_rel->reltoastrelid;
	table_close(table, NoLock);
	indexes = add_indexes_in_work(NIL, tableid);
	SET_LOCKTAG_RELATION(tags[0], MyDatabaseId, tableid);
	tables = lappend(tables, &tags[0]);
	if (OidIsValid(toastid) &&
		CheckRelationOidLockedByMe(toastid, ShareUpdateExclusiveLock, true))
	{
		indexes = add_indexes_in_work(indexes, toastid);
		SET_LOCKTAG_RELATION(tags[1], MyDatabaseId, toastid);
		tables = lappend(tables, &tags[1]);
	}
	for (int i = 0; i < PATIENT_ROUNDS; i++)
	{
		WaitForLockersMultiple(tables, AccessExclusiveLock, false);
		if (try_lock_indexes(indexes))
			return;
	}
	foreach_oid(indexid, indexes)
		LockRelationOid(indexid, AccessExclusiveLock);
}

static void
swap_index_files(Oid newid, Oid oldid)
{
	Relation	catalog;
	HeapTuple	newtuple,
				oldtuple;
	Form_pg_class newform,
				oldform;
	FormData_pg_class saved;

	lock_indexes(oldid);
	catalog = table_open(RelationRelationId, RowExclusiveLock);
	newtuple = class_row(newid);
	oldtuple = class_row(oldid);
	newform = (Form_pg_class) GETSTRUCT(newtuple);
	oldform = (Form_pg_class) GETSTRUCT(oldtuple);
	saved = *oldform;
	oldform->relfilenode = newform->relfilenode;
	oldform->reltablespace = newform->reltablespace;
	oldform->relpages = newform->relpages;
	oldform->reltuples = newform->reltuples;
	newform->relfilenode = saved.relfilenode;
	newform->reltablespace = saved.reltablespace;
	newform->relpages = saved.relpages;
	newform->reltuples = saved.reltuples;
	update_class_row(catalog, newtuple);
	update_class_row(catalog, oldtuple);
	table_close(catalog, RowExclusiveLock);
	make_valid(newid, oldid);
}

/* The index "oldid" gets the file of "newid", and the other way round. */
int
pgr_shim_swap_index_files(Oid newid, Oid oldid, ErrorData **edata)
{
	GUARD(swap_index_files(newid, oldid));
}

static bool
mark_index(Oid indexid)
{
	Oid			tableid = IndexGetRelation(indexid, true);
	Relation	table;

	if (!OidIsValid(tableid) || get_rel_relkind(indexid) != RELKIND_INDEX ||
		get_index_isclustered(indexid) ||
		pg_class_aclcheck(tableid, GetUserId(), ACL_MAINTAIN) != ACLCHECK_OK)
		return false;
	table = table_open(tableid, ShareUpdateExclusiveLock);
	check_index_is_clusterable(table, indexid, ShareUpdateExclusiveLock);
	mark_index_clustered(table, indexid, false);
	table_close(table, NoLock);
	return true;
}

/*
 * Marks the index that CLUSTER is about to use.  Returns false if there is
 * nothing to mark, or if CLUSTER will raise an error.
 */
static bool
mark_clustered(ClusterStmt *statement)
{
	Oid			tableid,
				indexid;
	bool		marks = false;
	ListCell   *cell;

	if (statement->relation == NULL || statement->indexname == NULL)
		return false;
	tableid = RangeVarGetRelidExtended(statement->relation, ShareUpdateExclusiveLock, 0,
									   RangeVarCallbackMaintainsTable, NULL);
	indexid = get_relname_relid(statement->indexname, get_rel_namespace(tableid));
	if (!OidIsValid(indexid) || get_rel_persistence(tableid) == RELPERSISTENCE_TEMP)
		return false;
	/* Those of partitions are marked, too */
	foreach(cell, find_all_inheritors(indexid, NoLock, NULL))
		marks |= mark_index(lfirst_oid(cell));
	return marks;
}

int
pgr_shim_mark_clustered(ClusterStmt *statement, bool *out, ErrorData **edata)
{
	GUARD(*out = mark_clustered(statement));
}

static void
commit_and_go_on(void)
{
	/* The portal's, which outlives the transaction */
	MemoryContext context = CurrentMemoryContext;

	ForgetPortalSnapshots();
	CommitTransactionCommand();
	StartTransactionCommand();
	EnsurePortalSnapshotExists();
	MemoryContextSwitchTo(context);
}

/*
 * Ends the transaction within a statement that runs by itself, and begins another
 * one for the rest of the statement.
 */
int
pgr_shim_commit_and_go_on(ErrorData **edata)
{
	GUARD(commit_and_go_on());
}

static void
report_reindexed(Oid index)
{
	ReindexStmt *statement = makeNode(ReindexStmt);
	ObjectAddress address;

	statement->kind = REINDEX_OBJECT_INDEX;
	statement->relation = makeRangeVar(get_namespace_name(get_rel_namespace(index)),
									   get_rel_name(index), -1);
	ObjectAddressSet(address, RelationRelationId, index);
	EventTriggerCollectSimpleCommand(address, InvalidObjectAddress, (Node *) statement);
}

/* Tells event triggers that this index was rebuilt. */
int
pgr_shim_report_reindexed(Oid index, ErrorData **edata)
{
	GUARD(report_reindexed(index));
}
