/*
 * From PostgreSQL 18.7 on, each column has a version, and a composite value
 * carries that of its last column.  In a replication group the versions come
 * from the group; core/column_version.rs has the rules.
 */
#ifndef POSTGRES_R_COLUMNS_H
#define POSTGRES_R_COLUMNS_H

#include "access/xlog.h"
#include "replication/postgres_r.h"
#include "utils/rel.h"

/* Do columns get versions here?  Not while some member's release has none. */
extern bool pgr_gives_column_versions(void);

/*
 * A version above "highest" that no column of the relation has ever had.  It
 * may wait for the group, unless only this server will see the relation.
 */
extern uint64 pgr_column_version(Oid relation, bool is_own, bool is_new,
								 uint64 highest, XLogRecPtr position);

/* Has a release without versions, or a server before pg_upgrade, stamped a value so? */
extern bool pgr_is_foreign_column_version(uint64 version);

#if PG_VERSION_NUM >= 180007

/* Does a new or changed column of this relation get a version? */
static inline bool
pgr_has_column_versions(Relation rel)
{
	return TupleDescGetVersion(rel->rd_att) != InvalidXLogRecPtr ||
		pgr_gives_column_versions();
}

/* The version for the columns of a new relation, or none. */
static inline XLogRecPtr
pgr_first_column_version(Relation rel, Oid rewrites)
{
	if (!pgr_gives_column_versions())
		return InvalidXLogRecPtr;
	return pgr_column_version(RelationGetRelid(rel),
							  RelationUsesLocalBuffers(rel) || OidIsValid(rewrites),
							  true, InvalidXLogRecPtr, GetXLogInsertRecPtr());
}

/* The version for a new or changed column of a relation that is locked. */
static inline XLogRecPtr
pgr_next_column_version(Relation rel)
{
	return pgr_column_version(RelationGetRelid(rel), RelationUsesLocalBuffers(rel),
							  rel->rd_createSubid != InvalidSubTransactionId,
							  TupleDescGetVersion(rel->rd_att), GetXLogInsertRecPtr());
}

/* Does a value with this version and so many columns fit columns that have no version? */
static inline bool
pgr_predates_versions(TupleDesc desc, int natts, XLogRecPtr version)
{
	return natts > 0 && natts <= desc->natts &&
		TupleDescGetAttrVersion(desc, natts) == InvalidXLogRecPtr &&
		pgr_is_foreign_column_version(version);
}

#endif

#endif							/* POSTGRES_R_COLUMNS_H */
