/*
 * Remembers which buffers had the pages that this process has read.
 *
 * A helper that keeps up runs in short bursts with cold caches.  ReadBuffer()
 * then misses them again and again, each time for the address of the next
 * miss: hash bucket, hash entry, descriptor, page.  With a guess at the buffer,
 * the descriptor and the page are loaded together.  Only speed depends on it.
 */
#include "shim.h"

#include "common/hashfn.h"
#include "pgstat.h"
#include "storage/buf_internals.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"

#include "shim_buffer.h"

/* As many as 512 MB have pages.  Only processes that use them pay for them. */
#define GUESSES 65536

/* Bytes of a cache line.  PG_CACHE_LINE_SIZE is meant for padding. */
#define LINE_BYTES 64

/* Header and line pointers of a B-tree page with some 250 items. */
#define POINTERS_BYTES 1024

static Buffer guesses[GUESSES];

static inline Buffer *
guess_for(Relation rel, BlockNumber block)
{
	return &guesses[(murmurhash32(rel->rd_locator.relNumber) + block) % GUESSES];
}

void
pgr_remember_buffer(Relation rel, BlockNumber block, Buffer buffer)
{
	Assert(!BufferIsLocal(buffer));
	*guess_for(rel, block) = buffer;
}

/* Pins "buffer" if it has this block. */
static bool
pin(Relation rel, BlockNumber block, Buffer buffer)
{
	if (buffer == InvalidBuffer || !ReadRecentBuffer(rel->rd_locator, MAIN_FORKNUM, block, buffer))
		return false;
	pgstat_count_buffer_read(rel);
	pgstat_count_buffer_hit(rel);
	pgstat_count_io_op(IOOBJECT_RELATION, IOCONTEXT_NORMAL, IOOP_HIT, 1, 0);
	return true;
}

Buffer
pgr_pin_cached(Relation rel, BlockNumber block)
{
	Buffer	   *guess = guess_for(rel, block);
	BufferTag	tag;
	uint32		hash;

	if (pin(rel, block, *guess))
		return *guess;
	InitBufferTag(&tag, &rel->rd_locator, MAIN_FORKNUM, block);
	hash = BufTableHashCode(&tag);
	LWLockAcquire(BufMappingPartitionLock(hash), LW_SHARED);
	/* -1 becomes InvalidBuffer */
	*guess = BufTableLookup(&tag, hash) + 1;
	LWLockRelease(BufMappingPartitionLock(hash));
	return pin(rel, block, *guess) ? *guess : InvalidBuffer;
}

Buffer
pgr_read_index_page(Relation index, BlockNumber block)
{
	Buffer		buffer = *guess_for(index, block);

	if (buffer != InvalidBuffer)
	{
		const char *page = BufferGetBlock(buffer);
		uint32		state = pg_atomic_read_u32(&GetBufferDescriptor(buffer - 1)->state);

		__builtin_prefetch(page + BLCKSZ - LINE_BYTES);
		for (int at = 0; at < POINTERS_BYTES; at += LINE_BYTES)
			__builtin_prefetch(page + at);

		/* ReadRecentBuffer() counts no usage, so the page must need none. */
		if (BUF_STATE_GET_USAGECOUNT(state) == BM_MAX_USAGE_COUNT && pin(index, block, buffer))
			return buffer;
	}
	buffer = ReadBuffer(index, block);
	pgr_remember_buffer(index, block, buffer);
	return buffer;
}

void
pgr_prefetch_row(Relation heap, ItemPointer tid)
{
	Buffer		buffer = *guess_for(heap, ItemPointerGetBlockNumber(tid));

	if (buffer != InvalidBuffer)
	{
		Page		page = BufferGetBlock(buffer);

		__builtin_prefetch(GetBufferDescriptor(buffer - 1));
		__builtin_prefetch(page);
		__builtin_prefetch(PageGetItemId(page, ItemPointerGetOffsetNumber(tid)));
		/* The second half may be another page of the operating system. */
		__builtin_prefetch(page + BLCKSZ - LINE_BYTES);
	}
}
