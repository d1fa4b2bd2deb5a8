/*-------------------------------------------------------------------------
 *
 * postgres_r_hash.h
 *	  The group locks and certifies rows by the hashes of their keys.  These
 *	  must not leave out a part of a value, as hashes for a table in memory
 *	  may.
 *
 * src/include/replication/postgres_r_hash.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_HASH_H
#define POSTGRES_R_HASH_H

#include "common/hashfn.h"

/* The seed of the key that is being hashed, or 0. */
extern PGDLLIMPORT uint64 pgr_key_seed;

static inline bool
pgr_hashes_key(uint64 seed)
{
	return unlikely(pgr_key_seed != 0) && seed == pgr_key_seed;
}

/*
 * The seed for a value whose hash leaves something out.  Equal values must
 * have the same "left_out".  If that is 0, the hash stays PostgreSQL's.
 */
static inline uint64
pgr_seed(uint64 seed, uint64 left_out)
{
	return pgr_hashes_key(seed) ? seed ^ left_out : seed;
}

/* Adds such a part to a hash, so that the order of all parts counts. */
static inline uint64
pgr_mix(uint64 hash, uint64 seed, uint64 left_out)
{
	return pgr_hashes_key(seed) ? murmurhash64(hash + 1) ^ left_out : hash;
}

/* Adds the bounds of an array, unless it has one dimension that begins at 1. */
static inline uint64
pgr_mix_bounds(uint64 hash, uint64 seed, int count, const int *lengths, const int *lower)
{
	if (count == 1 && lower[0] == 1)
		return hash;
	for (int i = 0; i < count; i++)
		hash = pgr_mix(hash, seed, (uint64) lengths[i] << 32 | (uint32) lower[i]);
	return hash;
}

#endif							/* POSTGRES_R_HASH_H */
