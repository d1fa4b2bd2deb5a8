/* What a member needs that can't apply a changeset, and one that gives it a copy. */
#include "shim.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xlogbackup.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/postmaster.h"
#include "replication/slot.h"
#include "storage/bufpage.h"
#include "storage/checksum.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

static BackupState backup;

void
pgr_shim_on_quit(void (*handler) (int))
{
	pqsignal(SIGQUIT, handler);
}

bool
pgr_shim_restarts_after_crash(void)
{
	return restart_after_crash;
}

/* Like TerminateOtherDBBackends, which needs a user and refuses prepared transactions. */
void
pgr_shim_terminate_sessions(const Oid *databases, size_t count)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		volatile PGPROC *proc = GetPGProcByNumber(i);
		int			pid = proc->pid;
		Oid			database = proc->databaseId;

		if (pid != 0 && bsearch(&database, databases, count, sizeof(Oid), oid_cmp) != NULL)
			(void) kill(pid, SIGTERM);
	}
}

static void
backup_start(void)
{
	/* The slot keeps the WAL until this process ends. */
	if (max_replication_slots > 0)
	{
		ReplicationSlotCreate(psprintf("pg_group_copy_%d", MyProcPid), false, RS_TEMPORARY,
							  false, false, false);
		ReplicationSlotReserveWal();
	}
	register_persistent_abort_backup_handler();
	do_pg_backup_start("new copy for a member", true, NULL, &backup, makeStringInfo());
}

int
pgr_shim_backup_start(ErrorData **edata)
{
	PGR_GUARD(edata, backup_start());
}

/*
 * As verify_page_checksum() of basebackup.c.  But a new page must be empty, and
 * damage to its LSN does not excuse a page.
 */
bool
pgr_shim_page_is_sound(const uint8 *bytes, BlockNumber number)
{
	PGAlignedBlock page;

	if (!DataChecksumsEnabled())
		return true;
	memcpy(page.data, bytes, BLCKSZ);
	if (PageIsNew(page.data))
		return pg_memory_is_all_zeros(page.data, BLCKSZ);
	return pg_checksum_page(page.data, number) == ((PageHeader) page.data)->pd_checksum ||
		(PageGetLSN(page.data) >= backup.startpoint && PageGetLSN(page.data) <= GetXLogInsertRecPtr());
}

static char *
backup_stop(void)
{
	do_pg_backup_stop(&backup, false);
	return build_backup_content(&backup, false);
}

int
pgr_shim_backup_stop(const char **label, ErrorData **edata)
{
	PGR_GUARD(edata, *label = backup_stop());
}

static const char *
backup_segment(uint64 nth)
{
	static char name[MAXFNAMELEN];
	XLogSegNo	first;
	XLogSegNo	last;

	XLByteToSeg(backup.startpoint, first, wal_segment_size);
	XLByteToPrevSeg(backup.stoppoint, last, wal_segment_size);
	CheckXLogRemoved(first, backup.stoptli);
	XLogFileName(name, backup.stoptli, first + nth, wal_segment_size);
	return first + nth <= last ? name : NULL;
}

int
pgr_shim_backup_segment(uint64 nth, const char **name, ErrorData **edata)
{
	PGR_GUARD(edata, *name = backup_segment(nth));
}
