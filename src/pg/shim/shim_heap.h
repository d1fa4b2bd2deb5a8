/* Structures that shim_heap.c shares with Rust. */
#ifndef PGR_SHIM_HEAP_H
#define PGR_SHIM_HEAP_H

#include "utils/relcache.h"

/* Properties of a column on which the layout of rows depends. */
typedef struct PgrAttribute
{
	Oid			type;			/* InvalidOid for a dropped column */
	int32		typmod;
	int16		len;
	char		align;			/* 'c', 's', 'i', 'd' */
	bool		by_value;
	bool		dropped;
} PgrAttribute;

/* The user and settings before a switch to a table's owner. */
typedef struct PgrUser
{
	Oid			user;
	int			context;
	int			guc_level;
} PgrUser;

/*
 * Switch to the table's owner, with a fixed search_path, and back.  After an
 * error, the rollback switches back.
 */
extern void pgr_become_owner(Relation rel, PgrUser *saved);
extern void pgr_become_self(const PgrUser *saved);

#endif
