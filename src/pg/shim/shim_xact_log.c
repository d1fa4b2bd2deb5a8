/*
 * The store of src/core/xact_log: a sparse array of words, in an SLRU with WAL.  A
 * server without a group has it, too, because it may redo or freeze what a
 * member has written.  The folder is there from the first write on.
 */
#include "shim.h"

#include <sys/stat.h>

#include "access/commit_ts.h"
#include "access/slru.h"
#include "access/xloginsert.h"
#include "miscadmin.h"
#include "replication/postgres_r_xids.h"
#include "storage/fd.h"
#include "storage/shmem.h"

#define FOLDER "pg_group.xacts"
#define WORDS_PER_PAGE (BLCKSZ / sizeof(uint64))
#define WORDS_PER_SEGMENT (WORDS_PER_PAGE * SLRU_PAGES_PER_SEGMENT)

static SlruCtlData ctl;

/* Rises with each new page.  It is 0 while there is no folder. */
static pg_atomic_uint64 *generation;

static int
buffers(void)
{
	return pgr_helper_slots() != 0 ? 256 : 16;
}

Size
pgr_shim_xact_log_size(void)
{
	return SimpleLruShmemSize(buffers(), 1) + 2 * PG_CACHE_LINE_SIZE;
}

static bool
page_precedes(int64 a, int64 b)
{
	return a < b;
}

static void
init(void)
{
	struct stat status;
	bool		found;

	ctl.PagePrecedes = page_precedes;
	SimpleLruInit(&ctl, "Postgres-R transaction IDs", buffers(), 1, FOLDER,
				  LWTRANCHE_COMMITTS_BUFFER, LWTRANCHE_COMMITTS_SLRU, SYNC_HANDLER_GROUP_XACTS, true);
	generation = ShmemInitStruct("Postgres-R transaction ID pages", sizeof(*generation), &found);
	pg_atomic_init_u64(generation, stat(FOLDER, &status) == 0);
}

int
pgr_shim_xact_log_init(ErrorData **edata)
{
	PGR_GUARD(edata, init());
}

bool
pgr_shim_has_xact_log(void)
{
	return pg_atomic_read_u64(generation) != 0;
}

/* The buffer that has a page, or -1.  The caller holds the lock of its bank. */
static int
find_buffer(int64 page)
{
	int			per_bank = ctl.shared->num_slots / ctl.nbanks;
	int			first = page % ctl.nbanks * per_bank;

	for (int slot = first; slot < first + per_bank; slot++)
		if (ctl.shared->page_number[slot] == page && ctl.shared->page_status[slot] != SLRU_PAGE_EMPTY)
			return slot;
	return -1;
}

/* Returns the buffer of a page with the lock of its bank, or -1 if the page does not exist. */
static int
read_page(int64 page)
{
	static int64 missing = -1;
	static uint64 missing_in;
	LWLock	   *lock = SimpleLruGetBankLock(&ctl, page);
	uint64		now = pg_atomic_read_u64(generation);
	int			slot;

	if (now == 0 || (page == missing && now == missing_in))
		return -1;
	LWLockAcquire(lock, LW_SHARED);
	slot = find_buffer(page);
	if (slot >= 0 && ctl.shared->page_status[slot] != SLRU_PAGE_READ_IN_PROGRESS)
		return slot;
	LWLockRelease(lock);

	LWLockAcquire(XactTruncationLock, LW_SHARED);
	slot = SimpleLruDoesPhysicalPageExist(&ctl, page) ?
		SimpleLruReadPage_ReadOnly(&ctl, page, InvalidTransactionId) : -1;
	LWLockRelease(XactTruncationLock);
	if (slot < 0)
	{
		missing = page;
		missing_in = now;
	}
	return slot;
}

static void
read_words(uint64 at, uint64 *words, Size count)
{
	while (count > 0)
	{
		int64		page = at / WORDS_PER_PAGE;
		Size		piece = Min(count, WORDS_PER_PAGE - at % WORDS_PER_PAGE);
		int			slot = read_page(page);

		if (slot < 0)
			memset(words, 0, piece * sizeof(uint64));
		else
		{
			memcpy(words, (uint64 *) ctl.shared->page_buffer[slot] + at % WORDS_PER_PAGE,
				   piece * sizeof(uint64));
			LWLockRelease(SimpleLruGetBankLock(&ctl, page));
		}
		at += piece;
		words += piece;
		count -= piece;
	}
}

/* After an error, the transaction or the process must end: locks may be left. */
int
pgr_shim_xact_log_read(uint64 at, uint64 *words, Size count, ErrorData **edata)
{
	PGR_GUARD(edata, read_words(at, words, count));
}

/*
 * The buffer of a page that is to be changed, under the exclusive lock of its
 * bank.  A new page goes to its file at once.  So the files tell which pages
 * exist.  If the page has no buffer, the caller keeps other writers out.
 */
static int
page_to_write(int64 page)
{
	int			slot;

	if (!pgr_shim_has_xact_log())
	{
		if (MakePGDirectory(FOLDER) != 0 && errno != EEXIST)
			ereport(ERROR, errcode_for_file_access(),
					errmsg("could not create directory \"%s\": %m", FOLDER));
		fsync_fname(".", true);
	}
	else if (find_buffer(page) >= 0 || SimpleLruDoesPhysicalPageExist(&ctl, page))
		return SimpleLruReadPage(&ctl, page, false, InvalidTransactionId);
	slot = SimpleLruZeroPage(&ctl, page);
	SimpleLruWritePage(&ctl, slot);
	pg_atomic_fetch_add_u64(generation, 1);
	return slot;
}

/* Changes one page.  A checkpoint takes the same lock, so it writes all that is logged before it. */
static void
write_piece(uint64 at, const void *words, Size count, bool is_redo)
{
	int64		page = at / WORDS_PER_PAGE;
	LWLock	   *lock = SimpleLruGetBankLock(&ctl, page);
	int			slot;

	LWLockAcquire(lock, LW_EXCLUSIVE);
	if (find_buffer(page) >= 0)
		slot = page_to_write(page);
	else
	{
		/* Making a page may release the bank, and a second writer would zero it again. */
		LWLockRelease(lock);
		LWLockAcquire(CommitTsLock, LW_EXCLUSIVE);
		LWLockAcquire(lock, LW_EXCLUSIVE);
		slot = page_to_write(page);
		LWLockRelease(CommitTsLock);
	}
	if (!is_redo)
	{
		XLogBeginInsert();
		XLogRegisterData(&at, sizeof(at));
		XLogRegisterData(words, count * sizeof(uint64));
		ctl.shared->group_lsn[slot] = XLogInsert(RM_COMMIT_TS_ID, COMMIT_TS_GROUP_WRITE);
	}
	memcpy((uint64 *) ctl.shared->page_buffer[slot] + at % WORDS_PER_PAGE, words, count * sizeof(uint64));
	ctl.shared->page_dirty[slot] = true;
	LWLockRelease(lock);
}

/* The group has decided on these words, so a failure is a PANIC, as for a commit record. */
void
pgr_shim_xact_log_write(uint64 at, const uint64 *words, Size count)
{
	START_CRIT_SECTION();
	while (count > 0)
	{
		Size		piece = Min(count, WORDS_PER_PAGE - at % WORDS_PER_PAGE);

		write_piece(at, words, piece, false);
		at += piece;
		words += piece;
		count -= piece;
	}
	END_CRIT_SECTION();
}

static bool
is_within(SlruCtl unused, char *name, int64 first_page, void *data)
{
	const uint64 *range = data;
	uint64		first = (uint64) first_page * WORDS_PER_PAGE;

	return first >= range[0] && first + WORDS_PER_SEGMENT <= range[1];
}

static bool
delete_if_within(SlruCtl unused, char *name, int64 first_page, void *range)
{
	if (is_within(&ctl, name, first_page, range))
	{
		LWLockAcquire(XactTruncationLock, LW_EXCLUSIVE);
		SlruDeleteSegment(&ctl, first_page / SLRU_PAGES_PER_SEGMENT);
		LWLockRelease(XactTruncationLock);
	}
	return false;
}

static void
forget(uint64 from, uint64 to)
{
	uint64		range[2] = {from, to};

	if (!SlruScanDirectory(&ctl, is_within, range))
		return;
	XLogBeginInsert();
	XLogRegisterData(range, sizeof(range));
	/* The rows must be frozen for good first. */
	XLogFlush(XLogInsert(RM_COMMIT_TS_ID, COMMIT_TS_GROUP_FORGET));
	SlruScanDirectory(&ctl, delete_if_within, range);
}

int
pgr_shim_xact_log_forget(uint64 from, uint64 to, ErrorData **edata)
{
	PGR_GUARD(edata, forget(from, to));
}

int
pgr_shim_xact_log_checkpoint(ErrorData **edata)
{
	PGR_GUARD(edata, if (pgr_shim_has_xact_log()) SimpleLruWriteAll(&ctl, true));
}

void
pgr_xact_log_redo(XLogReaderState *record)
{
	const char *data = XLogRecGetData(record);
	uint64		words[2];

	/* Both kinds of records have that many. */
	memcpy(words, data, sizeof(words));
	if ((XLogRecGetInfo(record) & ~XLR_INFO_MASK) == COMMIT_TS_GROUP_WRITE)
		write_piece(words[0], data + sizeof(uint64), XLogRecGetDataLen(record) / sizeof(uint64) - 1, true);
	else if (pgr_shim_has_xact_log())
		SlruScanDirectory(&ctl, delete_if_within, words);
}

int
pgr_xact_log_sync(const FileTag *tag, char *path)
{
	return SlruSyncFileTag(&ctl, tag, path);
}
