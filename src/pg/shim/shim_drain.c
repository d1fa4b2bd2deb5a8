/*
 * The state of a session that src/process/drain.rs needs, to send its client
 * to another member.
 */
#include "shim.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "replication/postgres_r.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"

/* Rust */
extern bool pgr_turns_away(void);
extern bool pgr_ends_session(const char *application);

/*
 * Drivers ask by SHOW, and Npgsql does so in the implicit block of a batch.  That
 * has no snapshot, so queries get the true value.  So do reports, which are made
 * in no transaction.
 */
static const char *
show(bool is_read_only)
{
	bool		is_probe = IsTransactionState() && !ActiveSnapshotSet();

	return is_read_only || (is_probe && pgr_turns_away()) ? "on" : "off";
}

bool
pgr_is_unreported(const char *name)
{
	return strcmp(name, "default_transaction_read_only") == 0 &&
		(pgr_is_read_only || (!DefaultXactReadOnly && pgr_turns_away()));
}

const char *
pgr_show_read_only(void)
{
	return IsTransactionBlock() && !XactReadOnly ? "off" : show(XactReadOnly);
}

const char *
pgr_show_default_read_only(void)
{
	return show(DefaultXactReadOnly);
}

void
pgr_end_if_idle(void)
{
	/* In a batch, the client has not yet been told the outcome of its last message. */
	if (MyBackendType != B_BACKEND || IsTransactionOrTransactionBlock() || pgr_in_batch ||
		!pgr_ends_session(application_name))
		return;
	ereport(FATAL,
			errcode(ERRCODE_ADMIN_SHUTDOWN),
			errmsg("terminating connection because this member is about to stop"),
			errdetail("The session was between two transactions."),
			errhint("Connect to another member of the replication group."));
}

void
pgr_shim_wake_sessions(void)
{
	for (int i = 0; i < MaxConnections; i++)
		SetLatch(&GetPGProcByNumber(i)->procLatch);
}
