/* Reading pages with few misses of the processor's caches. */
#ifndef PGR_SHIM_BUFFER_H
#define PGR_SHIM_BUFFER_H

#include "storage/buf.h"
#include "storage/itemptr.h"
#include "utils/relcache.h"

/* Like ReadBuffer(), for a page of a B-tree that will be searched. */
extern Buffer pgr_read_index_page(Relation index, BlockNumber block);

/*
 * Pins a page if it is in shared buffers.  Otherwise returns InvalidBuffer.
 * This does not keep the page there for longer.
 */
extern Buffer pgr_pin_cached(Relation rel, BlockNumber block);

/* Begins to load what is needed to find this row, if its buffer is known. */
extern void pgr_prefetch_row(Relation heap, ItemPointer tid);

/* Remembers that "buffer" has this block. */
extern void pgr_remember_buffer(Relation rel, BlockNumber block, Buffer buffer);

#endif
