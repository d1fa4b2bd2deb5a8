/*
 * Replication origins: where a transaction came from that another system
 * committed first.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_replication_origin.h"
#include "replication/logicalworker.h"
#include "replication/origin.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/rel.h"

static const char *
source_name(RepOriginId node)
{
	char	   *name;

	(void) replorigin_by_oid(node, false, &name);
	return name;
}

/* *out is palloc'd. */
int
pgr_shim_origin_name(RepOriginId node, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = source_name(node));
}

/* Progress of the origin that the session has set up. */
XLogRecPtr
pgr_shim_origin_progress(void)
{
	return replorigin_session_get_progress(false);
}

bool
pgr_shim_is_logical_worker(void)
{
	return IsLogicalWorker();
}

static void
source_assume(const char *name)
{
	static bool is_set_up = false;
	RepOriginId node;

	if (is_set_up)
		replorigin_session_reset();
	is_set_up = false;
	/*
	 * The lock prevents the number from going to another origin before the
	 * commit.
	 */
	for (;;)
	{
		node = replorigin_by_name(name, true);
		if (node == InvalidRepOriginId)
			node = replorigin_create(name);
		LockSharedObject(ReplicationOriginRelationId, node, 0, AccessShareLock);
		if (replorigin_by_name(name, true) == node)
			break;
		UnlockSharedObject(ReplicationOriginRelationId, node, 0, AccessShareLock);
	}
	replorigin_session_setup(node, REPLORIGIN_UNACQUIRED);
	is_set_up = true;
	replorigin_session_origin = node;
}

/*
 * From here on, everything that this process writes and commits has the origin
 * with this name.  The origin is created if there is none.  It may be in use
 * by another process.
 */
int
pgr_shim_origin_assume(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, source_assume(name));
}

static const char *
row_name(Relation catalog, HeapTuple row)
{
	bool		is_null;
	Datum		name = heap_getattr(row, Anum_pg_replication_origin_roname,
									RelationGetDescr(catalog), &is_null);

	return TextDatumGetCString(name);
}

/* *out is palloc'd. */
int
pgr_shim_origin_row_name(Relation catalog, HeapTuple row, const char **out,
						 ErrorData **edata)
{
	PGR_GUARD(edata, *out = row_name(catalog, row));
}

static void
source_create(const char *name)
{
	if (replorigin_by_name(name, true) == InvalidRepOriginId)
		(void) replorigin_create(name);
}

int
pgr_shim_origin_create(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, source_create(name));
}

/*
 * Stops the worker of a subscription that uses this origin.  What it has sent
 * to the group fails, or is committed before this transaction.  Returns false
 * if the origin is not that of a subscription.
 */
static bool
stop_worker(const char *origin)
{
	Oid			subscription = InvalidOid;
	Oid			table = InvalidOid;
	char		name[NAMEDATALEN];

	if (sscanf(origin, "pg_%u_%u", &subscription, &table) < 1)
		return false;
	ReplicationOriginNameForLogicalRep(subscription, table, name, sizeof(name));
	if (strcmp(origin, name) != 0)
		return false;
	logicalrep_worker_stop(subscription, table);
	return true;
}

static int
try_drop(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, replorigin_drop_by_name(name, true, true));
}

/* A session may keep its origin for as long as it likes, and a helper must not wait. */
static void
drop_unless_used(const char *name)
{
	ErrorData  *failure = NULL;

	PGR_IN_SUBTRANSACTION(try_drop(name, &failure));
	if (failure == NULL)
		return;
	if (failure->sqlerrcode != ERRCODE_OBJECT_IN_USE)
		ReThrowError(failure);
	ereport(WARNING, errmsg("replication origin \"%s\" was dropped on another member, and stays here because a session uses it",
							name));
}

static void
source_drop(const char *name)
{
	if (replorigin_by_name(name, true) == InvalidRepOriginId)
		return;
	if (stop_worker(name))
		replorigin_drop_by_name(name, true, false);
	else
		drop_unless_used(name);
}

int
pgr_shim_origin_drop(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, source_drop(name));
}
