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

/* The seed of the key that is being hashed, or 0. */
extern PGDLLIMPORT uint64 pgr_key_seed;

/*
 * The seed for a value whose hash leaves something out.  Equal values must
 * have the same "left_out".  If that is 0, the hash stays PostgreSQL's.
 */
static inline uint64
pgr_seed(uint64 seed, uint64 left_out)
{
	return unlikely(pgr_key_seed != 0) && seed == pgr_key_seed ? seed ^ left_out : seed;
}

#endif							/* POSTGRES_R_HASH_H */
