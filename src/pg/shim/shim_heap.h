/* Structures that shim_heap.c shares with Rust. */
#ifndef PGR_SHIM_HEAP_H
#define PGR_SHIM_HEAP_H

#include "utils/relcache.h"

/*
 * Switch to the table's owner, with a fixed search_path, and back.  After an
 * error, the rollback switches back.
 */
extern void pgr_become_owner(Relation rel, PgrUser *saved);
extern void pgr_become_self(const PgrUser *saved);

#endif
