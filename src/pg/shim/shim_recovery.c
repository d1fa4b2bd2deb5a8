/*
 * Passes the target of archive recovery, and what commit records say of the
 * order of a group, to src/hooks/recovery.rs.
 */
#include "shim.h"

#include "access/commit_ts.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "access/xlogrecovery.h"
#include "catalog/pg_control.h"
#include "postmaster/startup.h"
#include "replication/postgres_r_times.h"
#include "replication/slot.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

/* Rust */
extern void pgr_check_redo_location(const char *location);
extern void pgr_confirm_stop(const PgrRecoveryTarget *target, const PgrEndRecord *next);
extern bool pgr_is_group_xid(uint64 xid);
extern bool pgr_passes_target(const PgrRecoveryTarget *target, const PgrEndRecord *record, bool stops);
extern bool pgr_reaches_target(const PgrRecoveryTarget *target, const PgrEndRecord *record);

void
pgr_set_recovery_target(void)
{
	/* PostgreSQL ignores the epoch, and would stop at an unrelated transaction or at none. */
	if (recoveryTarget == RECOVERY_TARGET_XID &&
		pgr_is_group_xid(strtou64(GetConfigOption("recovery_target_xid", false, false), NULL, 0)))
		ereport(FATAL,
				errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				errmsg("\"recovery_target_xid\" cannot be a transaction ID of a replication group"),
				errhint("Use \"recovery_target_gid\" or \"recovery_target_time\"."));
	if (recovery_target_gid[strspn(recovery_target_gid, " \t")] == '\0')
		return;
	if (recoveryTarget != RECOVERY_TARGET_UNSET)
		ereport(FATAL,
				errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				errmsg("multiple recovery targets specified"),
				errdetail("If \"recovery_target_gid\" is set, no other recovery target may be."));
	recoveryTarget = RECOVERY_TARGET_GID;
}

static PgrRecoveryTarget
target(void)
{
	return (PgrRecoveryTarget) {
		.is_gid = recoveryTarget == RECOVERY_TARGET_GID,
		.is_time = recoveryTarget == RECOVERY_TARGET_TIME,
		.is_inclusive = recoveryTargetInclusive,
		.time = recoveryTargetTime,
	};
}

/* The records of commits and of aborts begin alike. */
static PgrEndRecord
describe(XLogReaderState *record)
{
	const char *data = XLogRecGetData(record);
	const char *end = data + XLogRecGetDataLen(record);
	xl_xact_repl_gid place = {0};
	PgrEndRecord out = {.time = ((const xl_xact_commit *) data)->xact_time};
	uint32		xinfo = 0;

	if (XLogRecGetInfo(record) & XLOG_XACT_HAS_INFO)
		xinfo = ((const xl_xact_xinfo *) (data + MinSizeOfXactCommit))->xinfo;
	out.is_beside_order = (xinfo & XACT_XINFO_BESIDE_ORDER) != 0;
	out.may_lag = (xinfo & XACT_XINFO_MAY_LAG) != 0;
	out.place = record->ReadRecPtr;
	if (ParseCommitReplGid(record, &place))
		out.gid = place.gid;
	out.is_in_order = out.gid != 0 || (xinfo & XACT_XINFO_IN_ORDER) != 0;
	out.first_time = out.time;
	if (xinfo & XACT_XINFO_HAS_FIRST_TIME)
		memcpy(&out.first_time, end - sizeof(place) - sizeof(TimestampTz), sizeof(TimestampTz));
	return out;
}

bool
pgr_stops_before(XLogReaderState *record, bool stops)
{
	PgrRecoveryTarget wanted = target();
	PgrEndRecord found = describe(record);

	return pgr_passes_target(&wanted, &found, stops);
}

static bool
ends_transaction(XLogReaderState *record)
{
	uint8		kind = XLogRecGetInfo(record) & XLOG_XACT_OPMASK;

	return XLogRecGetRmid(record) == RM_XACT_ID &&
		(kind == XLOG_XACT_COMMIT || kind == XLOG_XACT_COMMIT_PREPARED ||
		 kind == XLOG_XACT_ABORT || kind == XLOG_XACT_ABORT_PREPARED);
}

void
pgr_check_later(XLogReaderState *record)
{
	PgrRecoveryTarget wanted = target();
	PgrEndRecord found;

	ProcessStartupProcInterrupts();
	if (record == NULL)
		pgr_confirm_stop(&wanted, NULL);
	else if (ends_transaction(record))
	{
		found = describe(record);
		if (found.is_in_order)
			pgr_confirm_stop(&wanted, &found);
	}
}

/* A mark is a restore point with this name, which other releases pass over. */
#define MARK_PREFIX "postgres_r: before GID "

static void
write_mark(uint64 gid, TimestampTz time)
{
	xl_restore_point mark = {.rp_time = time};

	snprintf(mark.rp_name, sizeof(mark.rp_name), MARK_PREFIX UINT64_FORMAT, gid);
	XLogBeginInsert();
	XLogRegisterData(&mark, sizeof(mark));
	XLogInsert(RM_XLOG_ID, XLOG_RESTORE_POINT);
}

int
pgr_shim_mark_commit(uint64 gid, TimestampTz time, ErrorData **edata)
{
	PGR_GUARD(edata, write_mark(gid, time));
}

bool
pgr_stops_before_mark(XLogReaderState *record, TimestampTz *time)
{
	const xl_restore_point *mark = (const xl_restore_point *) XLogRecGetData(record);
	PgrRecoveryTarget wanted = target();
	PgrEndRecord found = {0};

	if (XLogRecGetRmid(record) != RM_XLOG_ID ||
		(XLogRecGetInfo(record) & ~XLR_INFO_MASK) != XLOG_RESTORE_POINT ||
		strncmp(mark->rp_name, MARK_PREFIX, strlen(MARK_PREFIX)) != 0)
		return false;
	found.gid = strtou64(mark->rp_name + strlen(MARK_PREFIX), NULL, 10);
	found.is_in_order = found.gid != 0;
	found.time = found.first_time = mark->rp_time;
	if (!pgr_passes_target(&wanted, &found, wanted.is_time &&
						   (wanted.is_inclusive ? found.time > wanted.time : found.time >= wanted.time)))
		return false;
	*time = found.time;
	ereport(LOG,
			errmsg("recovery stopping before the drop of a database or tablespace, time %s",
				   timestamptz_to_str(found.time)));
	return true;
}

const char *
pgr_redo_location(const char *location)
{
	/* An empty location stands for a folder in pg_tblspc. */
	if (ArchiveRecoveryRequested && GetConfigOption("pgr.trial", true, false) != NULL)
		return "";
	if (ArchiveRecoveryRequested && location[0] != '\0')
		pgr_check_redo_location(location);
	return location;
}

bool
pgr_stops_after(XLogReaderState *record)
{
	PgrRecoveryTarget wanted = target();
	PgrEndRecord found = describe(record);

	return pgr_reaches_target(&wanted, &found);
}

/*
 * Is it certain that nobody will ask this server's WAL or pg_commit_ts when
 * each transaction has committed?  A slot may belong to pg_receivewal.
 */
bool
pgr_shim_may_merge_commits(void)
{
	if (XLogArchivingActive() || XLogLogicalInfoActive() || track_commit_timestamp)
		return false;
	for (int i = 0; i < max_replication_slots; i++)
		if (ReplicationSlotCtl->replication_slots[i].in_use)
			return false;
	return true;
}

const char *
pgr_shim_time_text(TimestampTz time)
{
	return timestamptz_to_str(time);
}

bool
pgr_shim_is_recovery_paused(void)
{
	return RecoveryInProgress() && GetRecoveryPauseState() != RECOVERY_NOT_PAUSED;
}
