/*
 * Background workers like those of TimescaleDB.  A launcher starts a scheduler
 * once.  That ends unless its database has the extension, and else notes its port.
 * The function start_job() starts a worker that calls job() once.
 */
#include "postgres.h"

#include "access/xact.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "postmaster/postmaster.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void launcher_main(Datum argument);
PGDLLEXPORT void scheduler_main(Datum argument);
PGDLLEXPORT void job_main(Datum argument);

PG_FUNCTION_INFO_V1(start_job);

static BackgroundWorker
describe(const char *type, int restart_time)
{
	BackgroundWorker worker = {
		.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
		.bgw_start_time = BgWorkerStart_RecoveryFinished,
		.bgw_restart_time = restart_time,
		.bgw_library_name = LIBRARY,
	};

	snprintf(worker.bgw_name, BGW_MAXLEN, "%s", type);
	snprintf(worker.bgw_type, BGW_MAXLEN, "%s", type);
	snprintf(worker.bgw_function_name, BGW_MAXLEN, "%s_main", type);
	return worker;
}

void
_PG_init(void)
{
	BackgroundWorker launcher = describe("launcher", 3600);

	RegisterBackgroundWorker(&launcher);
}

static void
begin(const char *database)
{
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection(database, NULL, 0);
}

static void
rest(void)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 50, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

static void
end_scheduler(int code, Datum handle)
{
	TerminateBackgroundWorker((BackgroundWorkerHandle *) DatumGetPointer(handle));
}

void
launcher_main(Datum argument)
{
	BackgroundWorker scheduler = describe("scheduler", BGW_NEVER_RESTART);
	BackgroundWorkerHandle *handle;

	begin(NULL);
	scheduler.bgw_notify_pid = MyProcPid;
	if (!RegisterDynamicBackgroundWorker(&scheduler, &handle))
		proc_exit(1);
	before_shmem_exit(end_scheduler, PointerGetDatum(handle));
	for (;;)
		rest();
}

/* Runs a statement, and commits the transaction. */
static void
commit(const char *sql)
{
	SPI_connect();
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_execute(sql, false, 0);
	PopActiveSnapshot();
	SPI_finish();
	CommitTransactionCommand();
}

Datum
start_job(PG_FUNCTION_ARGS)
{
	BackgroundWorker job = describe("job", BGW_NEVER_RESTART);

	job.bgw_notify_pid = MyProcPid;
	PG_RETURN_BOOL(RegisterDynamicBackgroundWorker(&job, NULL));
}

void
job_main(Datum argument)
{
	begin("postgres");
	pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
	StartTransactionCommand();
	commit("SELECT public.job()");
}

void
scheduler_main(Datum argument)
{
	begin("postgres");
	/* As that of pg_cron, it finishes its work before it minds the signal. */
	pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
	while (!ShutdownRequestPending)
	{
		StartTransactionCommand();
		if (!OidIsValid(get_extension_oid("jobs", true)))
			proc_exit(0);
		commit(psprintf("INSERT INTO public.runs VALUES (%d)", PostPortNumber));
		rest();
	}
}
