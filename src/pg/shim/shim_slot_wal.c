/*
 * The records of WAL that matter to failover slots.
 */
#include "shim.h"

#include "access/xlog.h"
#include "access/xloginsert.h"
#include "access/xlogutils.h"
#include "catalog/pg_control.h"
#include "miscadmin.h"
#include "replication/message.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

#define LABEL_MAGIC 0x4C524750	/* "PGRL" */

/* The data of an XLOG_NOOP record, which redo and decoding ignore. */
typedef struct Label
{
	uint32		magic;
	TransactionId xid;
	uint64		group;
	uint64		gid;
} Label;

static void
write_label(Label label)
{
	XLogBeginInsert();
	XLogRegisterData(&label, sizeof(label));
	XLogInsert(RM_XLOG_ID, XLOG_NOOP);
}

/* Says that the next PREPARE or ROLLBACK PREPARED of this XID has this GID. */
int
pgr_shim_label_wal(TransactionId xid, uint64 group, uint64 gid, ErrorData **edata)
{
	Label		label = {LABEL_MAGIC, xid, group, gid};

	GUARD(if (XLogLogicalInfoActive()) write_label(label));
}

static void
describe_transaction(XLogReaderState *reader, PgrRecord *out)
{
	uint8		info = XLogRecGetInfo(reader);
	char	   *data = XLogRecGetData(reader);
	xl_xact_repl_gid place;
	xl_xact_parsed_commit commit;
	xl_xact_parsed_abort rollback;

	switch (info & XLOG_XACT_OPMASK)
	{
		case XLOG_XACT_COMMIT:
		case XLOG_XACT_COMMIT_PREPARED:
			if (!ParseCommitReplGid(reader, &place))
				break;
			ParseCommitRecord(info, (xl_xact_commit *) data, &commit);
			out->kind = RECORD_COMMIT;
			out->xid = commit.twophase_xid;
			out->group = place.group_id;
			out->gid = place.gid;
			break;
		case XLOG_XACT_PREPARE:
			out->kind = RECORD_PREPARE;
			out->xid = ((xl_xact_prepare *) data)->xid;
			out->database = ((xl_xact_prepare *) data)->database;
			break;
		case XLOG_XACT_ABORT_PREPARED:
			ParseAbortRecord(info, (xl_xact_abort *) data, &rollback);
			out->kind = RECORD_ROLLBACK;
			out->xid = rollback.twophase_xid;
			out->database = rollback.dbId;
			break;
	}
}

/* Describes the record that was read last. */
PgrRecord
pgr_shim_wal_record(XLogReaderState *reader)
{
	PgrRecord	out = {.kind = RECORD_OTHER,.end = reader->EndRecPtr};
	Label	   *label = (Label *) XLogRecGetData(reader);
	xl_logical_message *message = (xl_logical_message *) XLogRecGetData(reader);

	switch (XLogRecGetRmid(reader))
	{
		case RM_XACT_ID:
			describe_transaction(reader, &out);
			break;
		case RM_XLOG_ID:
			if ((XLogRecGetInfo(reader) & ~XLR_INFO_MASK) != XLOG_NOOP ||
				XLogRecGetDataLen(reader) != sizeof(Label) || label->magic != LABEL_MAGIC)
				break;
			out.kind = RECORD_LABEL;
			out.xid = label->xid;
			out.group = label->group;
			out.gid = label->gid;
			break;
		case RM_LOGICALMSG_ID:
			if (message->transactional)
				break;
			out.kind = RECORD_MESSAGE;
			out.xid = XLogRecGetXid(reader);
			out.database = message->dbId;
			break;
	}
	return out;
}

static XLogReaderState *
open_wal(void)
{
	XLogReaderState *reader =
		XLogReaderAllocate(wal_segment_size, NULL,
						   XL_ROUTINE(.page_read = read_local_xlog_page_no_wait,
									  .segment_open = wal_segment_open,
									  .segment_close = wal_segment_close),
						   palloc0(sizeof(ReadLocalXLogPageNoWaitPrivate)));

	if (reader == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	return reader;
}

/* A reader of flushed WAL, in the current memory context. */
int
pgr_shim_open_wal(XLogReaderState **out, ErrorData **edata)
{
	GUARD(*out = open_wal());
}

/* Raises an error if a read has failed before the end of WAL. */
static bool
check_read(XLogReaderState *reader, bool has_read)
{
	if (!has_read && !((ReadLocalXLogPageNoWaitPrivate *) reader->private_data)->end_of_wal)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("could not read WAL after %X/%X: %s",
						LSN_FORMAT_ARGS(reader->EndRecPtr), reader->errormsg_buf)));
	return has_read;
}

/* Goes to the first record that starts at this LSN or later.  *out is false if there is none. */
int
pgr_shim_seek_wal(XLogReaderState *reader, XLogRecPtr lsn, bool *out, ErrorData **edata)
{
	GUARD(*out = check_read(reader, !XLogRecPtrIsInvalid(XLogFindNextRecord(reader, lsn))));
}

/* *out is false at the end of WAL. */
int
pgr_shim_read_wal(XLogReaderState *reader, bool *out, ErrorData **edata)
{
	char	   *message;

	GUARD(CHECK_FOR_INTERRUPTS();
		  *out = check_read(reader, XLogReadRecord(reader, &message) != NULL));
}

void
pgr_shim_close_wal(XLogReaderState *reader)
{
	pfree(reader->private_data);
	XLogReaderFree(reader);
}

static void
fill_wal(XLogRecPtr position, uint64 bytes_max)
{
	static const char zeros[1024];

	if (RecoveryInProgress() || GetXLogInsertRecPtr() + bytes_max < position)
		return;
	while (GetXLogInsertRecPtr() <= position)
	{
		XLogBeginInsert();
		XLogRegisterData(zeros, sizeof(zeros));
		(void) XLogInsert(RM_XLOG_ID, XLOG_NOOP);
	}
}

int
pgr_shim_fill_wal(XLogRecPtr position, uint64 bytes_max, ErrorData **edata)
{
	GUARD(fill_wal(position, bytes_max));
}
