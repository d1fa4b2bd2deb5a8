/*
 * Functions through which the server side of Postgres-R calls PostgreSQL.
 *
 * They wrap functions that can raise, macros and inline functions.  Those that
 * can raise return 0, or 1 with the error in *edata.  No Rust frame is ever
 * jumped over.
 */
#include "shim.h"
#include "shim_heap.h"

#include "access/parallel.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_namespace.h"
#include "catalog/storage.h"
#include "commands/async.h"
#include "commands/dbcommands.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "optimizer/planner.h"
#include "pgstat.h"
#include "postmaster/autovacuum.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "replication/postgres_r.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "storage/lwlock.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/procsignal.h"
#include "storage/shmem.h"
#include "storage/standby.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/injection_point.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/pg_locale.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"
#include "utils/wait_event.h"

/* ---------------- shared state ---------------- */

int
pgr_shim_shmem_init(const char *name, Size size, void **out, bool *found,
					ErrorData **edata)
{
	PGR_GUARD(edata, *out = ShmemInitStruct(name, size, found));
}

/*
 * One slot for each process that has a PGPROC, including auxiliary processes.
 */
int
pgr_shim_process_slots(void)
{
	return MaxBackends + NUM_AUXILIARY_PROCS;
}

void
pgr_shim_state_lock(void)
{
	LWLockAcquire(ReplicationGroupStateLock, LW_EXCLUSIVE);
}

void
pgr_shim_state_unlock(void)
{
	LWLockRelease(ReplicationGroupStateLock);
}

int
pgr_shim_wal_flush(XLogRecPtr upto, ErrorData **edata)
{
	PGR_GUARD(edata, XLogFlush(upto));
}

static void
flush_abort(void)
{
	RelFileLocator *files;

	if (smgrGetPendingDeletes(false, &files) == 0)
		return;
	pfree(files);
	XLogFlush(GetXLogInsertEndRecPtr());
}

/* Flushes WAL if the current (sub)transaction's abort removes files. */
int
pgr_shim_flush_abort(ErrorData **edata)
{
	PGR_GUARD(edata, flush_abort());
}

/* *out is NULL if this build doesn't know a version. */
int
pgr_shim_collation_version(char provider, const char *locale, const char **out,
						   ErrorData **edata)
{
	PGR_GUARD(edata, *out = get_collation_actual_version(provider, locale));
}

XLogRecPtr
pgr_shim_wal_flushed(void)
{
	return GetFlushRecPtr(NULL);
}

bool
pgr_shim_in_recovery(void)
{
	return RecoveryInProgress();
}

/* ---------------- processes ---------------- */

static void
init_worker(BackgroundWorker *worker, const char *type, const char *function)
{
	memset(worker, 0, sizeof(*worker));
	strlcpy(worker->bgw_name, type, BGW_MAXLEN);
	strlcpy(worker->bgw_type, type, BGW_MAXLEN);
	strlcpy(worker->bgw_library_name, "postgres", MAXPGPATH);
	strlcpy(worker->bgw_function_name, function, BGW_MAXLEN);
	worker->bgw_flags = BGWORKER_SHMEM_ACCESS;
	worker->bgw_start_time = BgWorkerStart_RecoveryFinished;
	worker->bgw_restart_time = BGW_NEVER_RESTART;
}

static int
start_worker(BackgroundWorker *worker, BackgroundWorkerHandle **handle,
			 bool *started, ErrorData **edata)
{
	PGR_GUARD(edata, *started = RegisterDynamicBackgroundWorker(worker, handle));
}

int
pgr_shim_register_coordinator(int restart_seconds, ErrorData **edata)
{
	BackgroundWorker worker;

	init_worker(&worker, "replication coordinator", "PgrCoordinatorMain");
	worker.bgw_restart_time = restart_seconds;
	PGR_GUARD(edata, RegisterBackgroundWorker(&worker));
}

static void
init_helper(BackgroundWorker *worker, const char *type, uint32 number, Oid database)
{
	init_worker(worker, type, "PgrHelperMain");
	worker->bgw_flags |= BGWORKER_BACKEND_DATABASE_CONNECTION;
	worker->bgw_main_arg = UInt32GetDatum(number);
	memcpy(worker->bgw_extra, &database, sizeof(Oid));
}

void
pgr_shim_take_signals(void)
{
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
}

/*
 * Handles of the helpers that the coordinator has started, by number.  They
 * live in TopMemoryContext, as long as this process.
 */
static BackgroundWorkerHandle *helper_handles[PGR_HELPERS_MAX];

int
pgr_shim_start_helper(uint32 number, Oid database, bool *started, ErrorData **edata)
{
	BackgroundWorker worker;
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	int			failed;

	init_helper(&worker, "replication helper", number, database);
	snprintf(worker.bgw_name, BGW_MAXLEN, "replication helper %u", number);
	worker.bgw_notify_pid = MyProcPid;
	if (helper_handles[number] != NULL)
		pfree(helper_handles[number]);
	helper_handles[number] = NULL;
	failed = start_worker(&worker, &helper_handles[number], started, edata);
	MemoryContextSwitchTo(old);
	return failed;
}

/*
 * Starts a process that has the main function of a helper, but is not one of the
 * coordinator's helpers.
 */
int
pgr_shim_start_background(const char *type, uint32 number, Oid database, bool *started,
						  ErrorData **edata)
{
	BackgroundWorker worker;

	init_helper(&worker, type, number, database);
	return start_worker(&worker, NULL, started, edata);
}

/* The last process that the keeper has started to copy a slot. */
static BackgroundWorkerHandle *slot_copier;

/* Must be called outside of transactions. */
int
pgr_shim_start_slot_copier(const char *type, uint32 number, Oid database, uint64 slot, bool *started,
						   ErrorData **edata)
{
	BackgroundWorker worker;

	init_helper(&worker, type, number, database);
	worker.bgw_notify_pid = MyProcPid;
	memcpy(worker.bgw_extra + sizeof(Oid), &slot, sizeof(slot));
	if (slot_copier != NULL)
		pfree(slot_copier);
	slot_copier = NULL;
	return start_worker(&worker, &slot_copier, started, edata);
}

bool
pgr_shim_slot_copier_runs(void)
{
	pid_t		pid;

	return slot_copier != NULL && GetBackgroundWorkerPid(slot_copier, &pid) != BGWH_STOPPED;
}

void
pgr_shim_stop_slot_copier(void)
{
	if (slot_copier != NULL)
		TerminateBackgroundWorker(slot_copier);
}

/* The slot for which this process was started. */
uint64
pgr_shim_copied_slot(void)
{
	uint64		slot;

	memcpy(&slot, MyBgworkerEntry->bgw_extra + sizeof(Oid), sizeof(slot));
	return slot;
}

static void
end_visit(int code, Datum handle)
{
	TerminateBackgroundWorker((BackgroundWorkerHandle *) DatumGetPointer(handle));
}

static bool
visit(const char *type, uint32 number, Oid database)
{
	BackgroundWorker worker;
	BackgroundWorkerHandle *handle;

	init_helper(&worker, type, number, database);
	worker.bgw_notify_pid = MyProcPid;
	if (!RegisterDynamicBackgroundWorker(&worker, &handle))
		return false;
	PG_ENSURE_ERROR_CLEANUP(end_visit, PointerGetDatum(handle));
	WaitForBackgroundWorkerShutdown(handle);
	PG_END_ENSURE_ERROR_CLEANUP(end_visit, PointerGetDatum(handle));
	return true;
}

/* Runs a process for a database to its end.  *started is false if no slot is free. */
int
pgr_shim_visit(const char *type, uint32 number, Oid database, bool *started, ErrorData **edata)
{
	PGR_GUARD(edata, *started = visit(type, number, database));
}

/* The database for which this helper or visitor was started. */
Oid
pgr_shim_worker_database(void)
{
	Oid			database;

	memcpy(&database, MyBgworkerEntry->bgw_extra, sizeof(Oid));
	return database;
}

void
pgr_shim_stop_helper(uint32 number)
{
	if (helper_handles[number] != NULL)
		TerminateBackgroundWorker(helper_handles[number]);
}

static void
fix_setting(const char *name, const char *value)
{
	StartTransactionCommand();
	SetConfigOption(name, value, PGC_SUSET, PGC_S_OVERRIDE);
	CommitTransactionCommand();
}

int
pgr_shim_fix_setting(const char *name, const char *value, ErrorData **edata)
{
	PGR_GUARD(edata, fix_setting(name, value));
}

/* Has the helper ended, or will it never start? */
bool
pgr_shim_helper_ended(uint32 number)
{
	pid_t		pid;

	if (helper_handles[number] == NULL ||
		GetBackgroundWorkerPid(helper_handles[number], &pid) != BGWH_STOPPED)
		return false;
	pfree(helper_handles[number]);
	helper_handles[number] = NULL;
	return true;
}

void
pgr_shim_stop_helpers(void)
{
	for (int i = 0; i < lengthof(helper_handles); i++)
		if (helper_handles[i] != NULL)
			TerminateBackgroundWorker(helper_handles[i]);
}

static void
coordinator_begin(void)
{
	/* After SIGTERM, the coordinator ends when it is ready to. */
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
	BackgroundWorkerUnblockSignals();

	/*
	 * The coordinator has no database, and so no session, but a row in
	 * pg_stat_activity.
	 */
	pgstat_beinit();
	pgstat_bestart_initial();
	pgstat_report_activity(STATE_UNDEFINED, NULL);
}

/* Sets up signals and status of the coordinator. */
int
pgr_shim_coordinator_begin(ErrorData **edata)
{
	PGR_GUARD(edata, coordinator_begin());
}

bool
pgr_shim_shutdown_requested(void)
{
	return ShutdownRequestPending;
}

bool
pgr_shim_take_reload(void)
{
	bool		pending = ConfigReloadPending;

	ConfigReloadPending = false;
	return pending;
}

int
pgr_shim_reload(ErrorData **edata)
{
	PGR_GUARD(edata, ProcessConfigFile(PGC_SIGHUP));
}

/* Ends early for nothing, so it must be short. */
void
pgr_shim_pause(long us, uint32 wait_event)
{
	pgstat_report_wait_start(wait_event);
	pg_usleep(us);
	pgstat_report_wait_end();
}

/*
 * Serves barriers of process signals even where interrupts are held, because
 * the process that emitted one (DROP DATABASE) waits for all others.
 */
int
pgr_shim_serve_barriers(ErrorData **edata)
{
	PGR_GUARD(edata, if (ProcSignalBarrierPending) ProcessProcSignalBarrier());
}

/*
 * Wakes the process in a slot.  If another process has taken the slot
 * meanwhile, it is woken for nothing.  Every owner of a latch must handle
 * that.
 */
void
pgr_shim_set_latch(uint32 slot)
{
	SetLatch(&GetPGProcByNumber(slot)->procLatch);
}

bool
pgr_shim_postmaster_lives(void)
{
	return PostmasterIsAlive();
}

void
pgr_shim_exit(int code)
{
	proc_exit(code);
}

/* Does this process work for a user?  Parallel workers don't count. */
bool
pgr_shim_is_client(void)
{
	return !AmAutoVacuumWorkerProcess() && !IsParallelWorker() && !pgr_is_helper;
}

/* ---------------- errors ---------------- */

/* Must be called in the check hook of a setting. */
void
pgr_shim_guc_refuse(const char *detail, const char *hint)
{
	GUC_check_errdetail("%s", detail);
	if (hint)
		GUC_check_errhint("%s", hint);
}

bool
pgr_shim_has_xid(void)
{
	return TransactionIdIsValid(GetTopTransactionIdIfAny());
}

int
pgr_shim_on_exit(void (*callback) (int, Datum), ErrorData **edata)
{
	PGR_GUARD(edata, before_shmem_exit(callback, 0));
}

bool
pgr_shim_is_superuser(void)
{
	return superuser();
}

bool
pgr_shim_wal_is_minimal(void)
{
	return wal_level < WAL_LEVEL_REPLICA;
}

bool
pgr_shim_in_block(void)
{
	return IsTransactionBlock();
}

/*
 * Can this statement be a transaction of its own?  Then it is one, even if the
 * client sends more before it waits for an answer.
 */
bool
pgr_shim_commits_alone(bool is_top_level)
{
	if (IsInTransactionBlock(is_top_level))
		return false;
	MyXactFlags |= XACT_FLAGS_NEEDIMMEDIATECOMMIT;
	return true;
}

bool
pgr_shim_strong_random(uint64 *out)
{
	return pg_strong_random(out, sizeof(*out));
}

bool
pgr_shim_process_lives(int pid)
{
	return kill(pid, 0) == 0 || errno != ESRCH;
}

/* ---------------- START and STOP REPLICATION ---------------- */

int
pgr_shim_not_in_block(bool is_top_level, const char *statement, ErrorData **edata)
{
	PGR_GUARD(edata, PreventInTransactionBlock(is_top_level, statement));
}

int
pgr_shim_database_oid(const char *name, Oid *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = get_database_oid(name, false));
}

/* *out is palloc'd; NULL if there is no such database. */
int
pgr_shim_database_name(Oid oid, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = get_database_name(oid));
}

static void
system_sql(const char *sql)
{
	int			nest = NewGUCNestLevel();

	(void) set_config_option("allow_system_table_mods", "on", PGC_SUSET,
							 PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	(void) set_config_option("search_path", "pg_catalog", PGC_USERSET,
							 PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	SPI_connect();
	if (SPI_execute(sql, false, 0) < 0)
		elog(ERROR, "could not run \"%s\"", sql);
	SPI_finish();
	AtEOXact_GUC(true, nest);
}

/* Runs a statement that creates objects in pg_catalog. */
int
pgr_shim_system_sql(const char *sql, ErrorData **edata)
{
	PGR_GUARD(edata, system_sql(sql));
}

static void
system_sql_apart(const char *sql)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *volatile failure = NULL;

	BeginInternalSubTransaction(NULL);
	PG_TRY();
	{
		system_sql(sql);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		failure = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	if (failure != NULL)
		ReThrowError(failure);
}

/*
 * Runs several of them.  If one fails, none has an effect, and the transaction
 * can go on.
 */
int
pgr_shim_system_sql_apart(const char *sql, ErrorData **edata)
{
	PGR_GUARD(edata, system_sql_apart(sql));
}

/* The result is in the caller's memory context; NULL if there is no row. */
static char *
sql_first(const char *sql)
{
	MemoryContext caller = CurrentMemoryContext;
	int			nest = NewGUCNestLevel();
	char	   *text = NULL;

	RestrictSearchPath();
	SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	if (SPI_execute(sql, true, 1) != SPI_OK_SELECT)
		elog(ERROR, "could not run \"%s\"", sql);
	if (SPI_processed > 0)
		text = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1);
	if (text != NULL)
		text = MemoryContextStrdup(caller, text);
	PopActiveSnapshot();
	SPI_finish();
	AtEOXact_GUC(false, nest);
	return text;
}

/* The first column of a query's first row; NULL if there is no row, or if it is null. */
int
pgr_shim_sql_first(const char *sql, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = sql_first(sql));
}

static Relation planned_table;

static PlannedStmt *
plan_as_owner(Query *query, const char *text, int options, ParamListInfo parameters)
{
	PgrUser		saved;
	PlannedStmt *plan;

	/* The queries of the owner's functions have their own users. */
	planner_hook = NULL;
	pgr_become_owner(planned_table, &saved);
	plan = standard_planner(query, text, options, parameters);
	pgr_become_self(&saved);
	return plan;
}

static void
sql_first_of_table(const char *sql, Oid table, const char **out)
{
	planner_hook_type usual = planner_hook;

	planned_table = table_open(table, AccessShareLock);
	planner_hook = plan_as_owner;
	PG_TRY();
	{
		*out = sql_first(sql);
	}
	PG_FINALLY();
	{
		planner_hook = usual;
	}
	PG_END_TRY();
	table_close(planned_table, NoLock);
}

/*
 * Returns the first column of the first row of a query of one table, or NULL.  The
 * query is planned with the rights of the table's owner.
 */
int
pgr_shim_sql_first_of_table(const char *sql, Oid table, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, sql_first_of_table(sql, table, out));
}

static void
next_transaction(void)
{
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
	StartTransactionCommand();
}

/*
 * Commits the transaction of a statement that can't run in a transaction
 * block, and begins another.
 */
int
pgr_shim_next_transaction(ErrorData **edata)
{
	PGR_GUARD(edata, next_transaction());
}

static void
wait_for_transactions(void)
{
	int			n;
	VirtualTransactionId *vxids =
		GetCurrentVirtualXIDs(InvalidTransactionId, false, false,
							  PROC_IS_AUTOVACUUM | PROC_IN_VACUUM, &n);

	for (int i = 0; i < n; i++)
		(void) VirtualXactLock(vxids[i], true);
	pfree(vxids);
}

/*
 * Waits for the end of all other transactions that run in this database now.
 * It doesn't matter whether they have an XID.  VACUUM doesn't count.
 */
int
pgr_shim_wait_for_transactions(ErrorData **edata)
{
	PGR_GUARD(edata, wait_for_transactions());
}

/*
 * Flushes everything committed so far to disk, even if no session waited for
 * it.
 */
int
pgr_shim_flush_all_wal(ErrorData **edata)
{
	PGR_GUARD(edata, XLogFlush(LogStandbySnapshot()));
}

/* ---------------- notifications ---------------- */

int
pgr_shim_notify(const char *channel, const char *payload, ErrorData **edata)
{
	PGR_GUARD(edata, Async_Notify(channel, payload));
}

static void
queue_notifies(bool ordered, int *queued)
{
	PG_TRY();
	{
		INJECTION_POINT("replication-queue-notifications", NULL);
		AsyncQueuePendingNotifies(ordered, queued);
	}
	PG_CATCH();
	{
		/* The transaction is not rolled back: the rest is tried again. */
		LWLockReleaseAll();
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/* Must be called at the end of a transaction, which may hold no LWLock. */
int
pgr_shim_queue_notifies(bool ordered, int *queued, ErrorData **edata)
{
	PGR_GUARD(edata, queue_notifies(ordered, queued));
}

/* ---------------- statistics ---------------- */

static AttInMetadata *
rows_begin(FunctionCallInfo fcinfo)
{
	InitMaterializedSRF(fcinfo, 0);
	return TupleDescGetAttInMetadata(((ReturnSetInfo *) fcinfo->resultinfo)->setDesc);
}

int
pgr_shim_rows_begin(FunctionCallInfo fcinfo, void **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = rows_begin(fcinfo));
}

/* Adds a row from the texts of its columns.  NULL pointers are nulls. */
int
pgr_shim_rows_add(FunctionCallInfo fcinfo, void *state, const char *const *values,
				  ErrorData **edata)
{
	PGR_GUARD(edata, tuplestore_puttuple(((ReturnSetInfo *) fcinfo->resultinfo)->setResult,
							  BuildTupleFromCStrings((AttInMetadata *) state, (char **) values)));
}

int
pgr_shim_set_default_read_only(bool on, ErrorData **edata)
{
	PGR_GUARD(edata, SetConfigOption("default_transaction_read_only", on ? "on" : "off",
									 PGC_USERSET, PGC_S_DYNAMIC_DEFAULT));
}
