/*
 * The types and functions of the shim that Rust uses.  bindgen reads this file,
 * and the C compiler holds it against the definitions, which have the comments.
 *
 * A function with "edata" returns 0, or 1 with an error in *edata.
 */
#ifndef PGR_SHIM_API_H
#define PGR_SHIM_API_H

#include "access/genam.h"
#include "access/htup.h"
#include "access/itup.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "access/xlogreader.h"
#include "commands/trigger.h"
#include "executor/execdesc.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "nodes/execnodes.h"
#include "nodes/parsenodes.h"
#include "replication/walreceiver.h"
#include "storage/ipc.h"
#include "storage/lock.h"
#include "utils/inval.h"
#include "utils/rel.h"
#include "utils/resowner.h"

/* Rust only keeps pointers to these. */
typedef struct PgrComputer PgrComputer;
typedef struct PgrFinger PgrFinger;
typedef struct PgrHashScan PgrHashScan;
typedef struct PgrProbe PgrProbe;
typedef struct PgrProbeScan PgrProbeScan;
typedef struct PgrRows PgrRows;
typedef struct PgrTriggers PgrTriggers;

/* What a guess puts back when it ends. */
typedef struct PgrOutside
{
	MemoryContext memory;
	ResourceOwner owner;
	bool		reads;
	bool		exit_on_error;
	int			client_min_messages;
	int			log_min_messages;
	int			temp_file_limit;
	int			progress_command;
	Oid			progress_target;
} PgrOutside;

/* The volatile functions that a plan calls. */
typedef struct PgrCalls
{
	List	   *symbols;		/* the names of those in C */
	List	   *sequences;		/* that of each nextval(), or InvalidOid if it is computed */
	bool		is_opaque;		/* it calls others, or has a node whose work is not known */
} PgrCalls;

/* Tells a statement from the functions and triggers that it calls. */
typedef struct PgrCaller
{
	uintptr_t	context;
	int			trigger_depth;
} PgrCaller;

/* A column of an INSERT that is just the next value of a sequence. */
typedef struct PgrSerial
{
	AttrNumber	column;
	bool		is_identity;
	Oid			sequence;
} PgrSerial;

/* A ModifyTable or LockRows node of a running query. */
typedef struct PgrNode
{
	PlanState  *state;
	List	   *initplans;		/* its own, and those of its ancestors */
	LimitState *limit;			/* that counts its rows, if any */
	List	   *tables;			/* the OIDs of its targets */
	bool		locks_only;
	bool		skips;			/* SKIP LOCKED */
	bool		has_triggers;	/* such as those of foreign keys */
	bool		takes_all;		/* a copy yields exactly its rows, in this member's own order */
	CmdType		command;		/* CMD_SELECT if it only locks */
	bool		may_stop;		/* before its limit is reached */
	/* What the planner expects of its child. */
	double		startup_cost;
	double		total_cost;
	double		rows;
	int			nserials;
	PgrSerial	serials[4];
} PgrNode;

/* The timers of a process that repeat. */
typedef enum PgrTimer
{
	PGR_TIMER_ADVISORY,
	PGR_TIMERS,
} PgrTimer;

/* The last field of the advisory locks that a prepared transaction has as marks. */
typedef enum PgrMark
{
	PGR_MARK_LOCKED_ROW = 9800, /* a row that it has locked and not written */
	PGR_MARK_XID = 9801,		/* the group has prepared it */
	PGR_MARK_GID = 9802,		/* sessions that know its GID wait for this */
	PGR_MARK_UNPINNED = 9803,	/* a relation, if only its own server has prepared it */
} PgrMark;

/* A row that such a node will lock (CMD_SELECT), insert, update or delete. */
typedef struct PgrTarget
{
	Relation	rel;
	CmdType		command;
	ItemPointerData tid;
	LockTupleMode mode;			/* also for the row that ON CONFLICT updates */
	OnConflictAction on_conflict;
	Oid			arbiter;
	int			nth;			/* among the node's targets */
} PgrTarget;

/* Columns of a table, and those of another one that have the same values. */
typedef struct PgrReference
{
	CmdType		command;		/* the change that follows the reference */
	bool		is_deferred;	/* until COMMIT */
	Oid			table;
	int			ncolumns;
	AttrNumber	own[INDEX_MAX_KEYS];
	AttrNumber	columns[INDEX_MAX_KEYS];
} PgrReference;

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

/* Values of an index entry that are no columns of the row. */
typedef struct PgrComputed
{
	const Datum *values;		/* of the index's expressions, in order */
	const bool *nulls;
	bool		has_entry;		/* the row meets the predicate */
} PgrComputed;

/* An entry that is formed and not inserted yet. */
typedef struct PgrSortEntry
{
	uint64		prefix;			/* see pgr_btree_prefix() */
	IndexTuple	tuple;
} PgrSortEntry;

/* The values that a search allows in one column of an index. */
typedef struct PgrSearched
{
	Datum	   *values;
	int			n;
} PgrSearched;

/* A key column of an index. */
typedef struct PgrIndexColumn
{
	Oid			method;
	Oid			family;
	Oid			input_type;
	Oid			stored_type;
	uint16		equal;			/* its strategy, or InvalidStrategy */
	bool		is_bytewise;	/* of its collation */
	bool		is_deterministic;
} PgrIndexColumn;

/* The functions that make hashes of the entries of a value in a GIN index. */
typedef struct PgrGinColumn
{
	Oid			extract;
	Oid			hash;
	Oid			collation;
} PgrGinColumn;

/* The tuple of a sequence. */
typedef struct PgrSequence
{
	int64		last_value;
	uint32		tag;
	bool		is_called;
	bool		logged_ahead;	/* WAL is ahead; not used for writing */
} PgrSequence;

/* The rule of a sequence, from pg_sequence. */
typedef struct PgrSequenceRule
{
	int64		increment;
	int64		min;
	int64		max;
	int64		cache;
	bool		cycle;
} PgrSequenceRule;

/*
 * A relation, and the modes (LOCKBIT_ON) in which it is locked.  See locks.rs.
 */
typedef struct PgrRelationLock
{
	Oid			database;		/* 0 for a shared relation */
	Oid			relation;
	LOCKMASK	modes;
} PgrRelationLock;

/* Such a lock of any process. */
typedef struct PgrHeldLock
{
	int			process;
	PgrRelationLock lock;
} PgrHeldLock;

/* A value of a remote row; "bytes" is NULL for a null. */
typedef struct PgrBytes
{
	const char *bytes;
	Size		length;
} PgrBytes;

typedef struct PgrHashedRow
{
	uint64		hash;
	TransactionId xmin;
	bool		found;
} PgrHashedRow;

/* Why this member has to build an index. */
typedef enum PgrIndexState
{
	INDEX_FINISHED,
	INDEX_ASIDE,
	/* Other members build it as well.  It becomes valid on all together. */
	INDEX_NEW,
	/* Likewise, and it is built here. */
	INDEX_BUILT,
} PgrIndexState;

/* An object: OID of its catalog, and its own. */
typedef struct PgrObject
{
	Oid			class_id;
	Oid			object_id;
} PgrObject;

/* A file of a relation.  Tablespace 0 is that of the database. */
typedef struct PgrFile
{
	Oid			tablespace;
	RelFileNumber number;
	/* The horizons of the rows in it, if it has rows */
	TransactionId frozen_xid;
	MultiXactId min_multi;
} PgrFile;

/* More than any catalog of PostgreSQL has. */
#define PGR_ROW_COLUMNS_MAX 40
#define PGR_ROW_OWNERS_MAX 8

typedef struct PgrRow
{
	Oid			catalog;
	/* 0 if rows of this catalog have none */
	Oid			oid;
	/* 0 for a null, 1 for a value that is passed by reference */
	uint32		values[PGR_ROW_COLUMNS_MAX];
	/* The first column of type "name" */
	uint8		name[NAMEDATALEN];
	/* Catalog and OID of the objects to which the row belongs */
	int			nowners;
	Oid			owners[PGR_ROW_OWNERS_MAX][2];
} PgrRow;

/* shim.c */
/* bindgen does not understand pg_noreturn */
extern void pgr_shim_throw(const char *sqlstate, const char *message, const char *detail,
						   const char *hint) __attribute__((noreturn));
extern void pgr_shim_rethrow(ErrorData *edata) __attribute__((noreturn));
extern int	pgr_shim_log(int level, const char *message, ErrorData **edata);
extern int	pgr_shim_warn(const char *message, const char *detail, const char *hint,
						  ErrorData **edata);
extern int	pgr_shim_notice(const char *message, const char *hint, ErrorData **edata);
extern int	pgr_shim_check_interrupts(ErrorData **edata);
extern int	pgr_shim_call(void (*function) (void *), void *argument, ErrorData **edata);
extern int	pgr_shim_stop_point(const char *name, ErrorData **edata);
extern int	pgr_shim_is_attached(const char *name, bool *out, ErrorData **edata);

/* shim_catalog.c */
extern Oid	pgr_shim_name_index(Oid catalogid);
extern int	pgr_shim_catalog_row(Relation catalog, HeapTuple tuple, PgrRow *out, ErrorData **edata);
extern int	pgr_shim_has_other_version(Relation catalog, HeapTuple identity, HeapTuple values,
									   bool *out, ErrorData **edata);
extern int	pgr_shim_catalog_scan(Oid catalog, Oid index, const Oid *keys, int nkeys, List **out,
								  ErrorData **edata);
extern int	pgr_shim_relation_of_file(Oid tablespace, RelFileNumber file, Oid *out,
									  ErrorData **edata);
extern int	pgr_shim_local_is_leftover(Oid index, bool *out, ErrorData **edata);
extern int	pgr_shim_local_drop_index(Oid index, ErrorData **edata);
extern int	pgr_shim_local_drop_temporary(Oid schema, ErrorData **edata);
extern int	pgr_shim_local_drop_temporary_schemas(Oid schema, ErrorData **edata);
extern int	pgr_shim_local_slot_process(Oid schema, int *pid, ErrorData **edata);
extern int	pgr_shim_local_session(Oid schema, int *pid, ErrorData **edata);
extern int	pgr_shim_local_drop_statistics(Oid relation, AttrNumber column, ErrorData **edata);
extern int	pgr_shim_local_drop_extended_statistics(Oid statistics, ErrorData **edata);
extern int	pgr_shim_local_unpin(Oid relation, ErrorData **edata);

/* shim_resync.c */
extern void pgr_shim_on_quit(void (*handler) (int));
extern bool pgr_shim_restarts_after_crash(void);
extern void pgr_shim_terminate_sessions(const Oid *databases, size_t count);
extern int	pgr_shim_backup_start(ErrorData **edata);
extern int	pgr_shim_backup_stop(const char **label, ErrorData **edata);
extern bool pgr_shim_page_is_sound(const uint8 *bytes, BlockNumber number);
extern int	pgr_shim_backup_segment(uint64 nth, const char **name, ErrorData **edata);

/* shim_heap.c */
extern int	pgr_shim_context_new(bool under_cache, const char *name, MemoryContext *out,
								 ErrorData **edata);
extern void pgr_shim_attribute(Relation rel, int i, PgrAttribute *out);
extern int	pgr_shim_relation_open(Oid relid, LOCKMODE mode, Relation *out, ErrorData **edata);
extern int	pgr_shim_relation_open_unlocked(Oid relid, Relation *out, ErrorData **edata);
extern int	pgr_shim_relation_close(Relation rel, LOCKMODE mode, ErrorData **edata);
extern int	pgr_shim_identity_index(Relation rel, Oid *out, ErrorData **edata);
extern int	pgr_shim_index_list(Relation rel, List **out, ErrorData **edata);
extern int	pgr_shim_index_definition(Relation index, char **out, bool *has_predicate,
									  ErrorData **edata);
extern int	pgr_shim_row_types(Relation index, List **out, ErrorData **edata);
extern int	pgr_shim_index_hash(Relation index, int column, Oid type, FmgrInfo **out,
								ErrorData **edata);
extern int	pgr_shim_index_search(Relation index, int column, uint16 *strategy, Oid *proc,
								  ErrorData **edata);
extern int	pgr_shim_relation_name(Oid relid, char **out, ErrorData **edata);
extern int	pgr_shim_relation_kind(Oid relid, char *persistence, char *kind, ErrorData **edata);
extern int	pgr_shim_inheritors(Oid relid, List **out, ErrorData **edata);
extern int	pgr_shim_on_relcache(RelcacheCallbackFunction callback, ErrorData **edata);
extern int	pgr_shim_hash(FmgrInfo *proc, Oid collation, Datum value, uint64 seed, uint64 *out,
						  ErrorData **edata);
extern int	pgr_shim_detoast(struct varlena *value, struct varlena **out, ErrorData **edata);
extern int	pgr_shim_flat(struct varlena *value, struct varlena **out, ErrorData **edata);
extern int	pgr_shim_expand_tuple(HeapTuple tuple, Relation rel, HeapTuple *out, ErrorData **edata);
extern int	pgr_shim_slot_tuple(TupleTableSlot *slot, HeapTuple *out, ErrorData **edata);
extern int	pgr_shim_slot_new(Relation rel, TupleTableSlot **out, ErrorData **edata);
extern int	pgr_shim_slot_new_buffered(Relation rel, TupleTableSlot **out, ErrorData **edata);
extern int	pgr_shim_slot_drop(TupleTableSlot *slot, ErrorData **edata);
extern int	pgr_shim_slot_store(TupleTableSlot *slot, HeapTuple tuple, ErrorData **edata);
extern int	pgr_shim_slot_clear(TupleTableSlot *slot, ErrorData **edata);
extern int	pgr_shim_heap_insert(Relation rel, HeapTuple tuple, CommandId cid, ErrorData **edata);
extern int	pgr_shim_heap_multi_insert(Relation rel, TupleTableSlot **slots, int n, CommandId cid,
									   ErrorData **edata);
extern int	pgr_shim_heap_update(Relation rel, ItemPointer old, HeapTuple tuple, CommandId cid,
								 bool is_exclusive, TU_UpdateIndexes *indexes, TM_Result *result,
								 ErrorData **edata);
extern int	pgr_shim_heap_delete(Relation rel, ItemPointer tid, CommandId cid, bool leaves,
								 TM_Result *result, ErrorData **edata);
extern int	pgr_shim_modify_tuple(HeapTuple tuple, Relation rel, Datum *values, bool *nulls,
								  bool *replace, HeapTuple *out, ErrorData **edata);
extern int	pgr_shim_truncate(const Oid *relids, int n, bool cascade, bool restart_seqs,
							  ErrorData **edata);
extern int	pgr_shim_fetch(Relation rel, ItemPointer tid, TupleTableSlot *slot, bool *found,
						   ErrorData **edata);
extern int	pgr_shim_scan_begin(Relation heap, Relation index, Snapshot snapshot, int nkeys,
								IndexScanDesc *out, ErrorData **edata);
extern int	pgr_shim_scan_key(ScanKeyData *key, int column, uint16 strategy, Oid proc,
							  Oid collation, ErrorData **edata);
extern int	pgr_shim_scan_find(IndexScanDesc scan, Snapshot snapshot, ScanKeyData *keys, int nkeys,
							   TupleTableSlot *slot, bool *found, ErrorData **edata);
extern int	pgr_shim_scan_next(IndexScanDesc scan, TupleTableSlot *slot, bool *found,
							   ErrorData **edata);
extern int	pgr_shim_table_scan_begin(Relation rel, Snapshot snapshot, BlockNumber first,
									  TableScanDesc *out, ErrorData **edata);
extern int	pgr_shim_table_scan_next(TableScanDesc scan, TupleTableSlot *slot, bool *found,
									 ErrorData **edata);
extern int	pgr_shim_table_scan_end(TableScanDesc scan, ErrorData **edata);
extern int	pgr_shim_begin(Snapshot *snapshot, ErrorData **edata);
extern int	pgr_shim_renew_snapshot(Snapshot *snapshot, ErrorData **edata);
extern int	pgr_shim_commit(ErrorData **edata);
extern int	pgr_shim_abort(ErrorData **edata);
extern int	pgr_shim_command_id(CommandId *out, ErrorData **edata);
extern int	pgr_shim_next_command(ErrorData **edata);
extern int	pgr_shim_accept_invalidations(ErrorData **edata);
extern int	pgr_shim_is_awaited(bool *out, ErrorData **edata);
extern int	pgr_shim_report_statistics(bool force, bool *pending, ErrorData **edata);
extern int	pgr_shim_owner_new(ResourceOwner *out, ErrorData **edata);
extern int	pgr_shim_owner_free(ResourceOwner owner, ErrorData **edata);
extern int	pgr_shim_lock_relation(Oid relid, LOCKMODE mode, ErrorData **edata);
extern int	pgr_shim_unlock_relation(Oid relid, LOCKMODE mode, ErrorData **edata);
extern int	pgr_shim_scan_rest(IndexScanDesc scan, ErrorData **edata);
extern int	pgr_shim_xid(uint64 *out, ErrorData **edata);
extern int	pgr_shim_on_xact(XactCallback xact, SubXactCallback subxact, ErrorData **edata);
extern int	pgr_shim_on_release(ResourceReleaseCallback callback, ErrorData **edata);
extern int	pgr_shim_become_owner(Relation rel, PgrUser *saved, ErrorData **edata);
extern int	pgr_shim_become_self(const PgrUser *saved, ErrorData **edata);
extern int	pgr_shim_lock_conflicts(const LOCKTAG *tag, LOCKMODE mode, VirtualTransactionId **out,
									int *n, bool *prepared, ErrorData **edata);
extern int	pgr_shim_signal_victim(VirtualTransactionId vxid, int *pid, ErrorData **edata);
extern int	pgr_shim_abort_block(bool *failed_block, ErrorData **edata);
extern int	pgr_shim_abort_all(ErrorData **edata);
extern void pgr_shim_lock_error_cleanup(void);
extern bool pgr_shim_holds_transaction(void);
extern LocalTransactionId pgr_shim_local_xid(void);
extern bool pgr_shim_in_vacuum(void);
extern int	pgr_shim_autovacuum(int process);
extern void pgr_shim_cancel(int process, LocalTransactionId transaction);
extern void pgr_shim_terminate(int pid);
extern int	pgr_shim_before_exit(pg_on_exit_callback callback, ErrorData **edata);
extern int	pgr_shim_helper_start(Oid database, ErrorData **edata);

/* shim_index.c */
extern int	pgr_shim_index_info(Relation index, IndexInfo **out, ErrorData **edata);
extern int	pgr_shim_index_expressions(IndexInfo *info, PgrAttribute *out, int *n,
									   ErrorData **edata);
extern int	pgr_shim_index_reads(IndexInfo *info, bool *columns, int natts, ErrorData **edata);
extern int	pgr_shim_computer_new(IndexInfo *const *infos, int n, PgrComputer **out,
								  ErrorData **edata);
extern int	pgr_shim_computer_free(PgrComputer *computer, ErrorData **edata);
extern int	pgr_shim_computer_reset(PgrComputer *computer, ErrorData **edata);
extern int	pgr_shim_compute(PgrComputer *computer, int which, TupleTableSlot *slot, bool goes,
							 Datum *values, bool *nulls, bool *has_entry, ErrorData **edata);
extern int	pgr_shim_form_entry(IndexInfo *info, TupleTableSlot *slot, const PgrComputed *computed,
								Datum *values, bool *nulls, ErrorData **edata);
extern int	pgr_shim_index_insert(Relation index, Relation heap, IndexInfo *info,
								  TupleTableSlot *slot, const PgrComputed *computed,
								  IndexUniqueCheck check, bool unchanged, ErrorData **edata);
extern int	pgr_shim_compare_with_itself(Oid function, Oid collation, Datum value, ErrorData **edata);
extern int	pgr_shim_index_insert_done(Relation index, IndexInfo *info, ErrorData **edata);

/* shim_probe.c */
extern int	pgr_shim_probe_new(Relation heap, Relation index, PgrProbe **out, ErrorData **edata);
extern int	pgr_shim_probe_begin(const PgrProbe *probe, HeapTuple row, Snapshot snapshot,
								 int64 *entries, PgrProbeScan **out, ErrorData **edata);
extern int	pgr_shim_probe_next(PgrProbeScan *scan, TupleTableSlot *slot, bool *found,
								ErrorData **edata);
extern int	pgr_shim_probe_end(PgrProbeScan *scan, ErrorData **edata);
extern int	pgr_shim_estimate_rows(Relation rel, double *rows, ErrorData **edata);

/* shim_large_object.c */
extern int	pgr_shim_large_object(Relation rel, HeapTuple tuple, const char **owner,
								  const char **items, Size *bytes, bool *has_acl,
								  ErrorData **edata);
extern int	pgr_shim_large_object_set(Oid loid, const char *owner, const char *items, Size bytes,
									  bool has_acl, ErrorData **edata);
extern int	pgr_shim_large_object_gone(Oid loid, ErrorData **edata);

/* shim_library.c */
extern int	pgr_shim_library_of(Relation catalog, HeapTuple tuple, char **out, ErrorData **edata);
extern int	pgr_shim_library_exists(const char *name, bool *out, ErrorData **edata);

/* shim_locks.c */
extern int	pgr_shim_relation_locks(PgrRelationLock **out, int *n, ErrorData **edata);
extern int	pgr_shim_release_relation(Oid database, Oid relation, LOCKMODE mode, ErrorData **edata);
extern int	pgr_shim_lock_if_free(Oid relation, LOCKMODE mode, bool *held, bool *got,
								  ErrorData **edata);
extern void pgr_shim_relation_tag(Oid database, Oid relation, LOCKTAG *out);
extern int	pgr_shim_is_lock_free(Oid relation, LOCKMODE mode, bool *out, ErrorData **edata);
extern int	pgr_shim_is_exclusive_awaited(bool *out, ErrorData **edata);
extern int	pgr_shim_is_any_awaited(bool *out, ErrorData **edata);

/* shim_maintenance.c */
extern int	pgr_shim_swap_index_files(Oid newid, Oid oldid, ErrorData **edata);
extern int	pgr_shim_mark_clustered(ClusterStmt *statement, bool *out, ErrorData **edata);
extern int	pgr_shim_commit_and_go_on(ErrorData **edata);
extern int	pgr_shim_report_reindexed(Oid index, ErrorData **edata);

/* shim_names.c */
extern int	pgr_shim_named_relation(const RangeVar *relation, Oid *out, ErrorData **edata);
extern int	pgr_shim_searched_schemas(const List *names, List **out, ErrorData **edata);
extern int	pgr_shim_relation_in(Oid schema, const char *name, Oid *out, ErrorData **edata);
extern int	pgr_shim_listed_relation(const List *names, int length, Oid *out, ErrorData **edata);
extern int	pgr_shim_named_object(Oid catalog, const char *name, Oid *out, ErrorData **edata);
extern int	pgr_shim_qualified_object(Oid catalog, List *names, Oid *out, ErrorData **edata);
extern int	pgr_shim_has_member(Oid parent, Oid catalog, const char *name, bool *out,
								ErrorData **edata);
extern int	pgr_shim_object_address(ObjectType kind, Node *name, PgrObject *out, ErrorData **edata);
extern int	pgr_shim_object_schema(PgrObject object, Oid *out, ErrorData **edata);
extern int	pgr_shim_creation_schema(const List *names, Oid *out, ErrorData **edata);
extern int	pgr_shim_relation_creation_schema(const RangeVar *relation, Oid *out,
											  ErrorData **edata);
extern int	pgr_shim_index_table(Oid index, Oid *out, ErrorData **edata);
extern int	pgr_shim_owns_schema_of(Oid relation, bool *out, ErrorData **edata);
extern int	pgr_shim_owns_relation(Oid relation, bool *out, ErrorData **edata);
extern int	pgr_shim_server_object_name(PgrObject object, char **out, ErrorData **edata);
extern int	pgr_shim_alter_table_lock(List *commands, LOCKMODE *out, ErrorData **edata);
extern int	pgr_shim_command_name(Node *statement, const char **out, ErrorData **edata);
extern int	pgr_shim_boolean_option(DefElem *option, bool *out, ErrorData **edata);

/* shim_new_index.c */
extern int	pgr_shim_await_writers(Oid table, ErrorData **edata);
extern int	pgr_shim_try_share_lock(Oid table, int timeout, bool *out, ErrorData **edata);
extern int	pgr_shim_build_again(ErrorData **edata);
extern int	pgr_shim_finish_new(Oid indexid, ErrorData **edata);
extern int	pgr_shim_make_valid(Oid indexid, bool settles, bool *out, ErrorData **edata);
extern int	pgr_shim_report_members(int total, int done, ErrorData **edata);

/* shim_prepared.c */
extern uint64 pgr_shim_next_xid(void);
extern int	pgr_shim_roll_back_prepared(uint64 before, ErrorData **edata);

/* shim_rebuild.c */
extern int	pgr_shim_set_aside(Oid indexid, bool *done, char **name, ErrorData **edata);
extern int	pgr_shim_next_unfinished(Oid after, Oid *found, uint32 *state, ErrorData **edata);
extern int	pgr_shim_is_table_busy(Oid indexid, bool *out, ErrorData **edata);
extern int	pgr_shim_table_pages(Relation table, BlockNumber *out, ErrorData **edata);
extern int	pgr_shim_build_now(Oid indexid, bool always, ErrorData **edata);
extern bool pgr_shim_is_leftover_name(const char *name);
extern int	pgr_shim_drop_leftover(Oid tableid, Oid leftover, ErrorData **edata);
extern int	pgr_shim_is_leftover_of(Oid other, Oid indexid, bool *out, ErrorData **edata);
extern int	pgr_shim_drop_leftovers(Oid indexid, ErrorData **edata);
extern int	pgr_shim_rebuild(Oid indexid, ErrorData **edata);
extern int	pgr_shim_rebuilder_connect(Oid database, ErrorData **edata);

/* shim_roles.c */
extern int	pgr_shim_forget_cached_roles(ErrorData **edata);
extern int	pgr_shim_may_name_roles(Oid type, bool *out, ErrorData **edata);
extern int	pgr_shim_value_roles(Oid type, Datum value, List **roles, ErrorData **edata);
extern int	pgr_shim_specified_role(const RoleSpec *role, Oid *out, ErrorData **edata);
extern int	pgr_shim_is_role_written(Oid role, bool *out, ErrorData **edata);
extern int	pgr_shim_is_database_written(Oid database, bool *out, ErrorData **edata);

/* shim_schema.c */
extern int	pgr_shim_catalog_duplicates(Relation catalog, HeapTuple identity, HeapTuple values,
										const bool *changed, List **out, ErrorData **edata);
extern int	pgr_shim_catalog_insert(Relation catalog, HeapTuple tuple, PgrFile file,
									ErrorData **edata);
extern int	pgr_shim_catalog_update(Relation catalog, HeapTuple identity, HeapTuple values,
									const bool *changed, PgrFile file, bool *found,
									ErrorData **edata);
extern int	pgr_shim_catalog_delete(Relation catalog, HeapTuple identity, bool *found,
									ErrorData **edata);
extern int	pgr_shim_drop_role_dependencies(PgrObject object, int32 column, ErrorData **edata);
extern int	pgr_shim_drop_acl_dependency(PgrObject object, int32 column, Oid role,
										 ErrorData **edata);
extern int	pgr_shim_file_create(Oid tablespace, char persistence, PgrFile *out, ErrorData **edata);
extern int	pgr_shim_file_drop(Relation rel, ErrorData **edata);
extern int	pgr_shim_file_unlink(PgrFile file, ErrorData **edata);
extern int	pgr_shim_file_copy(Relation rel, PgrFile file, ErrorData **edata);
extern int	pgr_shim_file_keep(PgrFile file, ErrorData **edata);
extern int	pgr_shim_index_build(Relation table, Relation index, IndexInfo *info, bool again,
								 ErrorData **edata);
extern int	pgr_shim_sequence_fill(Relation rel, int64 last_value, bool is_called,
								   ErrorData **edata);
extern int	pgr_shim_forget_relation(Oid relid, ErrorData **edata);
extern int	pgr_shim_clear_missing(Relation table, ErrorData **edata);
extern int	pgr_shim_relcache_invalidate(Oid relid, ErrorData **edata);
extern int	pgr_shim_relsync_invalidate(Oid relid, ErrorData **edata);
extern int	pgr_shim_catalog_invalidate(Oid catalog, ErrorData **edata);
extern CommandId pgr_shim_current_command(void);
extern int	pgr_shim_lock_object(PgrObject object, int mode, ErrorData **edata);

/* shim_search.c */
extern int	pgr_shim_index_column(Relation index, int column, PgrIndexColumn *out,
								  ErrorData **edata);
extern int	pgr_shim_type_hash(Oid type, FmgrInfo **out, ErrorData **edata);
extern int	pgr_shim_array_values(Datum array, PgrSearched *out, ErrorData **edata);
extern int	pgr_shim_is_newer(Relation rel, const ItemPointerData *tid, bool *out,
							  ErrorData **edata);
extern int	pgr_shim_is_reshaped(Oid table, bool *out, ErrorData **edata);
extern int	pgr_shim_text_bytes(Datum value, const void **bytes, Size *length, ErrorData **edata);
extern int	pgr_shim_numeric_float(Datum value, double *out, ErrorData **edata);
extern int	pgr_shim_gin_column(Relation index, int column, PgrGinColumn *out, ErrorData **edata);
extern int	pgr_shim_gin_value(const PgrGinColumn *column, Datum value, PgrSearched *out,
							   ErrorData **edata);
extern int	pgr_shim_gin_query(Relation index, const PgrGinColumn *column, const ScanKeyData *key,
							   PgrSearched *out, bool *is_known, ErrorData **edata);

/* shim_sequence.c */
extern void pgr_shim_ranges_lock(void);
extern void pgr_shim_ranges_unlock(void);
extern int	pgr_shim_sequence_read(Relation rel, PgrSequence *out, ErrorData **edata);
extern int	pgr_shim_sequence_write(Relation rel, const PgrSequence *expected,
									const PgrSequence *new, bool *done, ErrorData **edata);
extern int	pgr_shim_sequence_rule(Oid oid, PgrSequenceRule *out, ErrorData **edata);
extern bool pgr_shim_sequence_is_new(Relation rel);
extern int	pgr_shim_permanent_sequences(List **out, ErrorData **edata);

/* shim_server.c */
extern int	pgr_shim_shmem_init(const char *name, Size size, void **out, bool *found,
								ErrorData **edata);
extern int	pgr_shim_process_slots(void);
extern void pgr_shim_state_lock(void);
extern void pgr_shim_state_unlock(void);
extern int	pgr_shim_wal_flush(XLogRecPtr upto, ErrorData **edata);
extern int	pgr_shim_flush_abort(ErrorData **edata);
extern int	pgr_shim_collation_version(char provider, const char *locale, const char **out,
									   ErrorData **edata);
extern XLogRecPtr pgr_shim_wal_flushed(void);
extern bool pgr_shim_in_recovery(void);
extern int	pgr_shim_register_coordinator(int restart_seconds, ErrorData **edata);

/* Both settings at their maximum, and two helpers for the next GID. */
#define PGR_HELPERS_MAX (64 + 256 + 2)

extern int pgr_shim_visit(const char *type, uint32 number, Oid database, bool *started, ErrorData **edata);
extern Oid pgr_shim_worker_database(void);
extern void pgr_shim_stop_helper(uint32 number);
extern int	pgr_shim_start_helper(uint32 number, Oid database, bool *started, ErrorData **edata);
extern int	pgr_shim_start_background(const char *type, uint32 number, Oid database,
									  bool *started, ErrorData **edata);
extern void pgr_shim_take_signals(void);
extern int	pgr_shim_start_slot_copier(const char *type, uint32 number, Oid database, uint64 slot, bool *started,
									   ErrorData **edata);
extern bool pgr_shim_slot_copier_runs(void);
extern void pgr_shim_stop_slot_copier(void);
extern uint64 pgr_shim_copied_slot(void);
extern int	pgr_shim_fix_setting(const char *name, const char *value, ErrorData **edata);
extern bool pgr_shim_helper_ended(uint32 number);
extern void pgr_shim_stop_helpers(void);
extern int	pgr_shim_coordinator_begin(ErrorData **edata);
extern bool pgr_shim_shutdown_requested(void);
extern bool pgr_shim_take_reload(void);
extern int	pgr_shim_reload(ErrorData **edata);
extern void pgr_shim_pause(long us, uint32 wait_event);
extern int	pgr_shim_serve_barriers(ErrorData **edata);
extern void pgr_shim_set_latch(uint32 slot);
extern bool pgr_shim_postmaster_lives(void);
pg_noreturn extern void pgr_shim_exit(int code);
extern bool pgr_shim_is_client(void);
extern void pgr_shim_guc_refuse(const char *detail, const char *hint);
extern bool pgr_shim_has_xid(void);
extern int	pgr_shim_on_exit(void (*callback) (int, Datum), ErrorData **edata);
extern bool pgr_shim_is_superuser(void);
extern bool pgr_shim_wal_is_minimal(void);
extern bool pgr_shim_in_block(void);
extern bool pgr_shim_commits_alone(bool is_top_level);
extern bool pgr_shim_strong_random(uint64 *out);
extern bool pgr_shim_process_lives(int pid);
extern int	pgr_shim_not_in_block(bool is_top_level, const char *statement, ErrorData **edata);
extern int	pgr_shim_database_oid(const char *name, Oid *out, ErrorData **edata);
extern bool pgr_shim_has_locked_databases(void);
extern int	pgr_shim_database_name(Oid oid, const char **out, ErrorData **edata);
extern int	pgr_shim_system_sql(const char *sql, ErrorData **edata);
extern int	pgr_shim_system_sql_apart(const char *sql, ErrorData **edata);
extern int	pgr_shim_sql_first(const char *sql, const char **out, ErrorData **edata);
extern int	pgr_shim_sql_first_of_table(const char *sql, Oid table, const char **out, ErrorData **edata);
extern int	pgr_shim_next_transaction(ErrorData **edata);
extern int	pgr_shim_wait_for_transactions(ErrorData **edata);
extern int	pgr_shim_flush_all_wal(ErrorData **edata);
extern int	pgr_shim_notify(const char *channel, const char *payload, ErrorData **edata);
extern int	pgr_shim_queue_notifies(bool ordered, int *queued, ErrorData **edata);
extern int	pgr_shim_rows_begin(FunctionCallInfo fcinfo, void **out, ErrorData **edata);
extern int	pgr_shim_rows_add(FunctionCallInfo fcinfo, void *state, const char *const *values,
							  ErrorData **edata);
extern int	pgr_shim_set_default_read_only(bool on, ErrorData **edata);

/* shim_drain.c */
extern void pgr_shim_wake_sessions(void);

/* shim_session.c */
extern int	pgr_shim_emit_message(const char *prefix, const char *content, Size size,
								  bool transactional, uint64 *out,
								  ErrorData **edata);
extern int	pgr_shim_keeps_session_state(bool *out, ErrorData **edata);
extern int	pgr_shim_pass_xids(int count, ErrorData **edata);
extern bool pgr_shim_in_crash_recovery(void);
extern void pgr_shim_forget_cancel(void);
extern void pgr_shim_end_transaction_timeout(void);
extern int	pgr_shim_begin_stand_in(ErrorData **edata);
extern bool pgr_shim_changed_environment(void);

/* shim_settings.c */
extern bool pgr_shim_is_computed(Relation index);
extern bool pgr_shim_has_own_method(Relation index);
extern int	pgr_shim_runs_foreign_code(Oid relation, bool computes, bool *out, ErrorData **edata);
extern int	pgr_shim_settings(bool with_custom, List **out, ErrorData **edata);
extern int	pgr_shim_begin_settings(const char *const *assignments, int n, int *level, ErrorData **edata);
extern int	pgr_shim_keep_settings(const char *const *assignments, int n, ErrorData **edata);
extern int	pgr_shim_end_settings(int level, ErrorData **edata);
extern bool pgr_shim_allows_alter_system(void);
extern bool pgr_shim_is_above_files(const char *name);
extern bool pgr_shim_is_set(const char *name);
extern bool pgr_shim_is_of_server(const char *name);
extern const char *pgr_shim_setting(const char *name);
extern bool pgr_shim_awaits_standby(void);
extern void pgr_shim_alter_system_begin(void);
extern void pgr_shim_alter_system_end(bool reload);

/* shim_replorigin.c */
extern int	pgr_shim_origin_name(RepOriginId node, const char **out, ErrorData **edata);
extern XLogRecPtr pgr_shim_origin_progress(void);
extern bool pgr_shim_is_logical_worker(void);
extern int	pgr_shim_origin_assume(const char *name, ErrorData **edata);
extern int	pgr_shim_origin_row_name(Relation catalog, HeapTuple row, const char **out,
									 ErrorData **edata);
extern int	pgr_shim_origin_create(const char *name, ErrorData **edata);
extern int	pgr_shim_origin_drop(const char *name, ErrorData **edata);

/* shim_mentions.c */
extern int	pgr_shim_computed_definitions(Oid relation, List **out, ErrorData **edata);
extern int	pgr_shim_function_definitions(const char *name, List **out, ErrorData **edata);
extern int	pgr_shim_type_definitions(const char *name, List **out, ErrorData **edata);
extern int	pgr_shim_relation_definitions(const char *name, List **out, ErrorData **edata);
extern int	pgr_shim_fold_constants(Oid relation, ErrorData **edata);

/* shim_withheld.c */
extern int	pgr_shim_users_settings(List **out, ErrorData **edata);
extern int	pgr_shim_withhold(const char *name, ErrorData **edata);
extern int	pgr_shim_check_withheld(ErrorData **edata);
extern void pgr_shim_forget_withheld(void);

/* shim_subscription.c */
extern int	pgr_shim_lock_subscriptions(ErrorData **edata);
extern int	pgr_shim_disable_subscriptions(ErrorData **edata);
extern Oid	pgr_shim_own_subscription(void);
extern void pgr_shim_wake_launcher(void);
extern int	pgr_shim_give_up_subscriptions(Oid database, ErrorData **edata);
extern int	pgr_shim_disable_subscription(const DropSubscriptionStmt *drop, bool *out,
										  ErrorData **edata);
extern int	pgr_shim_is_slot_active(const DropSubscriptionStmt *drop, bool *out, ErrorData **edata);

/* shim_text.c */
extern int	pgr_shim_text(const char *text, Datum *out, ErrorData **edata);
extern int	pgr_shim_text_argument(FunctionCallInfo fcinfo, int number, const char **out,
								   ErrorData **edata);
extern int	pgr_shim_test_raise(ErrorData **edata);

/* shim_trigger.c */
extern bool pgr_shim_has_triggers(Relation rel, bool truncate);
extern int	pgr_shim_triggers_open(Relation rel, PgrTriggers **out, ErrorData **edata);
extern int	pgr_shim_triggers_close(PgrTriggers *triggers, ErrorData **edata);
extern int	pgr_shim_triggers_count(const PgrTriggers *triggers);
extern Oid pgr_shim_trigger_oid(const PgrTriggers *triggers, int n);
extern const char *pgr_shim_trigger_name(const PgrTriggers *triggers, int n);
extern bool pgr_shim_trigger_is_for(const PgrTriggers *triggers, int n, TriggerEvent event,
									bool replay);
extern int	pgr_shim_trigger_fire(PgrTriggers *triggers, int n, TriggerEvent event, HeapTuple old,
								  HeapTuple new, const bool *changed, int limit,
								  ErrorData **failure, ErrorData **edata);
extern int	pgr_shim_copy_tuple(HeapTuple tuple, HeapTuple *out, ErrorData **edata);
extern bool pgr_shim_is_redone(const TriggerData *data, bool outer);

/* shim_unlogged.c */
extern int	pgr_shim_unlogged_scan_begin(Relation table, TupleDesc desc, PgrHashScan **out,
										 ErrorData **edata);
extern int	pgr_shim_unlogged_scan_next(PgrHashScan *scan, PgrHashedRow *out, ErrorData **edata);
extern int	pgr_shim_unlogged_scan_end(PgrHashScan *scan, ErrorData **edata);
extern int	pgr_shim_unlogged_note(Oid table, char **out, ErrorData **edata);
extern int	pgr_shim_unlogged_set_note(Oid table, const char *note, ErrorData **edata);

/* shim_values.c */
extern void pgr_shim_referenced_catalogs(Relation catalog, Oid *out);
extern int	pgr_shim_form_row(Relation catalog, const Datum *values, const bool *nulls,
							  HeapTuple *out, ErrorData **edata);
extern int	pgr_shim_array_data(Datum value, PgrBytes *out, ErrorData **edata);
extern int	pgr_shim_array_with(Datum value, PgrBytes elements, Size element_size, Datum *out,
								ErrorData **edata);

/* shim_btree.c */
extern int	pgr_shim_btree_form(Relation index, IndexInfo *info, TupleTableSlot **slots,
								const PgrComputed *computed, int rows, bool sorts,
								PgrSortEntry *entries, Size *bytes, int *n, ErrorData **edata);
extern int	pgr_shim_btree_has_prefix(Relation index, bool *out, ErrorData **edata);
extern int	pgr_shim_btree_insert(Relation index, Relation heap, const PgrSortEntry *entries, int n,
								  IndexUniqueCheck check, bool unchanged, ErrorData **edata);
extern int	pgr_shim_finger_new(Relation heap, Relation index, PgrFinger **out, ErrorData **edata);
extern int	pgr_shim_finger_find(PgrFinger *finger, Snapshot snapshot, const Datum *values,
								 TupleTableSlot *slot, int *out, ErrorData **edata);
extern int	pgr_shim_finger_prefetch(PgrFinger *finger, const Datum *values, bool rows,
									 ErrorData **edata);
extern int	pgr_shim_finger_rest(PgrFinger *finger, ErrorData **edata);

/* shim_guess.c */
extern int	pgr_shim_guess_begin(PgrOutside *outside, ErrorData **edata);
extern int	pgr_shim_guess_end(const PgrOutside *outside, ErrorData **edata);
extern int	pgr_shim_is_inert_index(Relation index, bool *out, ErrorData **edata);

/* shim_plan_nodes.c */
extern int	pgr_shim_on_query_end(EState *estate, MemoryContextCallbackFunction function,
								  ErrorData **edata);
extern int	pgr_shim_volatile_calls(PlannedStmt *statement, PgrCalls *out, ErrorData **edata);
extern Oid	pgr_shim_table_of_one_row(PlanState *root);
extern int	pgr_shim_locking_nodes(PlanState *root, List **out, ErrorData **edata);
extern int	pgr_shim_runs_user_code(const PgrNode *node, bool *out, ErrorData **edata);
extern PgrCaller pgr_shim_caller(void);
extern int64 pgr_shim_rows_needed(const PgrNode *node);

/* shim_plan_rows.c */
extern int	pgr_shim_rows_new(const PgrNode *node, ResourceOwner owner, PgrRows **out,
							  ErrorData **edata);
extern int	pgr_shim_rows_start(PgrRows *rows, const PgrNode *node, bool *out, ErrorData **edata);
extern int	pgr_shim_rows_read(PgrRows *rows, HeapTuple *out, int count, int needed, Size room,
							   bool *is_drained, int *n, ErrorData **edata);
extern int	pgr_shim_rows_end(PgrRows *rows, ErrorData **edata);
extern int	pgr_shim_rows_targets(PgrRows *rows, HeapTuple row, PgrTarget *out, int room, int *n,
								  ErrorData **edata);
extern int	pgr_shim_rows_new_version(PgrRows *rows, const PgrTarget *target, HeapTuple old,
									  const PgrSerial *open, const int64 *serials, int n,
									  HeapTuple *out, ErrorData **edata);

/* shim_references.c */
extern int	pgr_shim_references(Relation rel, List **out, ErrorData **edata);
extern int	pgr_shim_newest_version(Relation table, ItemPointerData *tid, ErrorData **edata);
extern int	pgr_shim_index_for(Relation table, const PgrReference *key, Oid *out,
							   ErrorData **edata);
extern int	pgr_shim_find_rows(Relation table, Relation index, const PgrReference *key,
							   Relation from, HeapTuple row, ItemPointerData *out, int room,
							   int *n, ErrorData **edata);
extern int	pgr_shim_keeps_values(Relation rel, const PgrReference *key, HeapTuple old,
								  HeapTuple new, bool *out, ErrorData **edata);
extern int	pgr_shim_object_row(Relation catalog, Oid object, ItemPointerData *out,
								ErrorData **edata);
extern int	pgr_shim_object_name(const char *first, const char *second, const char *label,
								 NameData *out, ErrorData **edata);
extern int	pgr_shim_has_privilege(Oid relation, AclMode any, bool *out, ErrorData **edata);
extern uint64 pgr_shim_hash_integer(int64 value, uint64 seed);

/* shim_group_locks.c */
extern void pgr_shim_lock_table_lock(void);
extern void pgr_shim_lock_table_unlock(void);
extern int	pgr_shim_keep_lock(Oid catalog, Oid object, LOCKMODE mode, ErrorData **edata);
extern bool pgr_shim_meets_only(LOCK *lock, LOCKMODE mode, bool (*is_chosen) (int process));
extern int	pgr_shim_await_lockers(const LOCKTAG *tag, LOCKMODE mode, ErrorData **edata);
extern int	pgr_shim_class_row(Oid relation, ItemPointerData *out, ErrorData **edata);
extern bool pgr_shim_is_own_row(HeapTuple tuple);
extern int	pgr_shim_live_row(Relation rel, const ItemPointerData *tid, CommandId cid,
							  bool key_share, HeapTuple *out, ErrorData **edata);
extern int	pgr_shim_row_writer(HeapTuple tuple, bool passes_update, LOCKTAG *tag, bool *found,
								ErrorData **edata);
extern bool pgr_shim_is_session(void);
extern bool pgr_shim_runs_sql(void);
extern const char *pgr_shim_login_name(void);
extern Oid	pgr_shim_role_of(int process);
extern uint32 pgr_shim_transaction_of(int process);
extern int	pgr_shim_blocking_pids(int process, uint64 *since, int32 **pids, int *n,
								   ErrorData **edata);
extern int	pgr_shim_held_locks(PgrHeldLock **list, int *n, ErrorData **edata);
extern int	pgr_shim_lock_commits(Oid relation, int mode, ErrorData **edata);
extern int	pgr_shim_unlock_commits(Oid relation, int mode, ErrorData **edata);
extern int	pgr_shim_may_signal(Oid role, int *out, ErrorData **edata);
extern void pgr_shim_signal(int pid, bool terminates);
extern int	pgr_shim_leader_of(int process);
extern uint64 pgr_shim_wait_start(void);
extern int	pgr_shim_cancel_request(int pid, const uint8 *key, int length, ErrorData **edata);
extern bool pgr_shim_has_process(int pid);
extern void pgr_shim_end_session(const char *message, const char *detail);
extern int	pgr_shim_add_lock(LockData *data, const LOCKTAG *tag, LOCKMODE mode, bool granted,
							  int pid, ErrorData **edata);
extern int	pgr_shim_add_pid(Datum **pids, int *n, int pid, ErrorData **edata);
extern void pgr_shim_count_deadlock(void);

/* shim_two_phase.c */
typedef struct PgrPrepared
{
	TransactionId xid;
	Oid			owner;
	Oid			database;
} PgrPrepared;

extern PgrPrepared pgr_shim_find_prepared(const char *name);
extern int pgr_shim_is_prepared_by_group(TransactionId xid, bool *out, ErrorData **edata);
extern int pgr_shim_max_prepared(void);
extern bool pgr_shim_has_prepared(void);
extern int pgr_shim_check_prepare(ErrorData **edata);
extern int pgr_shim_reserve_prepared(const char *name, int64 at, Oid owner, void **out, ErrorData **edata);
extern int pgr_shim_prepare(const char *name, ErrorData **edata);
extern int pgr_shim_finish_prepared(const char *name, bool commits, ErrorData **edata);
extern int pgr_shim_release_object_locks(ErrorData **edata);
extern int pgr_shim_take_lock(const LOCKTAG *tag, LOCKMODE mode, bool waits, bool *taken, ErrorData **edata);
extern int pgr_shim_release_tag(const LOCKTAG *tag, LOCKMODE mode, ErrorData **edata);
extern Oid pgr_shim_user(void);

/* shim_timer.c */
extern int	pgr_shim_look_again_in(int milliseconds, ErrorData **edata);
extern int	pgr_shim_call_every(PgrTimer which, void (*handler) (void), int milliseconds,
								ErrorData **edata);

/* shim_login.c */
extern int	pgr_shim_login_is_monitor(bool *out, ErrorData **edata);
extern const char *pgr_shim_login_options(void);
extern int	pgr_shim_login_seconds(void);

/* How many more sessions each CONNECTION LIMIT allows beside this server's; -1 for any number. */
typedef struct PgrLoginRoom
{
	Oid			role;
	int			of_role;
	int			of_database;
} PgrLoginRoom;

extern int	pgr_shim_login_room(PgrLoginRoom *out, ErrorData **edata);

/* shim_databases.c */
typedef struct PgrDatabasePlan
{
	Oid			database;
	Oid			template_id;
	Oid			owner;
} PgrDatabasePlan;

extern int pgr_shim_check_database_statement(const Node *statement, const char *text, PgrDatabasePlan *out,
								  ErrorData **edata);
extern int pgr_shim_check_force(Oid database, Oid user, ErrorData **edata);
extern int pgr_shim_named_tablespace(const char *text, Oid *out, ErrorData **edata);
extern int pgr_shim_database_path(Oid database, Oid tablespace, const char **out, ErrorData **edata);
extern bool pgr_shim_has_active_slots(Oid database);
extern int pgr_shim_statement_text(const Node *statement, const char **out, ErrorData **edata);
extern int pgr_shim_check_created_database(const char *text, PgrDatabasePlan plan, ErrorData **edata);
extern int pgr_shim_create_database(const char *text, PgrDatabasePlan plan, ErrorData **edata);
extern int pgr_shim_drop_database(Oid database, ErrorData **edata);
extern int pgr_shim_rename_database(Oid database, const char *name, ErrorData **edata);
extern int pgr_shim_with_template(const CreatedbStmt *statement, const char *name, Node **out, ErrorData **edata);
extern int pgr_shim_count_subscriptions(Oid database, int *out, ErrorData **edata);
extern int pgr_shim_database_processes(Oid database, const int *spared, size_t spared_count, bool terminates);
extern int pgr_shim_copy_template(Oid database, Oid tablespace, ErrorData **edata);
extern int pgr_shim_discard_copy(Oid database, ErrorData **edata);
extern int pgr_shim_set_entry_lock(Oid database, bool is_held, ErrorData **edata);
extern int pgr_shim_mark_database(Oid database, Oid tag, char kind, ErrorData **edata);
extern uint64 pgr_shim_system_identifier(void);
extern int pgr_shim_is_monitor(bool *out, ErrorData **edata);
extern int pgr_shim_is_local_database(const char *name, bool *out, ErrorData **edata);
extern int pgr_shim_is_singleton(bool *out, ErrorData **edata);
extern const char *pgr_shim_worker_library(void);
extern int pgr_shim_worker_launcher(void);
extern int pgr_shim_worker_starter(void);
extern int pgr_shim_sign_connections(const char *remark, ErrorData **edata);
extern const char *pgr_shim_connection_remark(void);
extern int pgr_shim_connection_signer(void);
extern int pgr_shim_has_own_extension(bool *out, ErrorData **edata);
extern void pgr_shim_end_worker(int pid);
extern int pgr_shim_keep_singletons(int restart_seconds, ErrorData **edata);
extern void pgr_shim_dies_on_sigterm(bool dies);

/* shim_activity.c */
#define PGR_ACTIVITY_COLUMNS 31
/* The column backend_xid.  A writer has "0" there, until the library sets it. */
#define PGR_ACTIVITY_XID 15

extern int	pgr_shim_activity(uint32 slot, const char **columns, Oid *out, ErrorData **edata);
extern void pgr_shim_forget_activity(void);
extern bool pgr_shim_is_extension_worker(void);
extern bool pgr_shim_works_for_users(void);
extern const char *pgr_shim_worker_name(void);
extern void pgr_shim_wake_wal_senders(void);
extern int	pgr_shim_add_activity(FunctionCallInfo fcinfo, const char **columns, Oid database, int pid,
								  Oid role, ErrorData **edata);

/* shim_slots.c */
typedef struct PgrSlot
{
	char		name[NAMEDATALEN];
	char		plugin[NAMEDATALEN];
	Oid			database;
	int			active_pid;
	bool		is_ephemeral;
	bool		is_invalid;
	bool		failover;
	bool		two_phase;
	XLogRecPtr	restart_lsn;
	XLogRecPtr	confirmed_lsn;
} PgrSlot;

extern int	pgr_shim_slots_max(void);
extern bool pgr_shim_slot(int index, PgrSlot *out);
extern bool pgr_shim_acquired_slot(PgrSlot *out);
extern int	pgr_shim_create_slot(const char *name, const char *plugin, ErrorData **edata);
extern int	pgr_shim_persist_slot(ErrorData **edata);
extern int	pgr_shim_acquire_slot(const char *name, ErrorData **edata);
extern int	pgr_shim_release_slot(ErrorData **edata);
extern int	pgr_shim_drop_acquired_slot(ErrorData **edata);
extern int	pgr_shim_advance_slot(XLogRecPtr lsn, ErrorData **edata);
extern int	pgr_shim_set_slot_two_phase(XLogRecPtr from, ErrorData **edata);
extern int	pgr_shim_stored_slots(Oid tag, List **out, ErrorData **edata);
extern int	pgr_shim_insert_stored_slot(Oid tag, const char *name, const char *value, ErrorData **edata);
extern int	pgr_shim_update_stored_slot(Oid tag, const char *name, const char *value, ErrorData **edata);
extern int	pgr_shim_delete_stored_slot(Oid tag, const char *name, ErrorData **edata);

/* shim_slot_wal.c */
extern int	pgr_shim_fill_wal(XLogRecPtr position, uint64 bytes_max, ErrorData **edata);
typedef enum PgrRecordKind
{
	RECORD_OTHER,
	RECORD_COMMIT,
	RECORD_LABEL,
	RECORD_PREPARE,
	RECORD_ROLLBACK,
	RECORD_MESSAGE,
} PgrRecordKind;

typedef struct PgrRecord
{
	PgrRecordKind kind;
	TransactionId xid;
	Oid			database;
	uint64		group;
	uint64		gid;
	XLogRecPtr	end;
} PgrRecord;

extern PgrRecord pgr_shim_wal_record(XLogReaderState *reader);
extern int	pgr_shim_label_wal(TransactionId xid, uint64 group, uint64 gid, ErrorData **edata);
extern int	pgr_shim_open_wal(XLogReaderState **out, ErrorData **edata);
extern int	pgr_shim_seek_wal(XLogReaderState *reader, XLogRecPtr lsn, bool *out, ErrorData **edata);
extern int	pgr_shim_read_wal(XLogReaderState *reader, bool *out, ErrorData **edata);
extern void pgr_shim_close_wal(XLogReaderState *reader);

/* shim_slot_output.c */
typedef struct PgrOutput
{
	XLogRecPtr	begin;
	XLogRecPtr	last_change;
	XLogRecPtr	prepared;
	XLogRecPtr	commit;
	XLogRecPtr	end;
	TransactionId xid;
} PgrOutput;

struct LogicalDecodingContext;
extern void pgr_shim_wrap_output(struct LogicalDecodingContext *ctx);
extern void pgr_shim_set_output(PgrOutput positions);

/* shim_snapshots.c */
extern Snapshot pgr_shim_active_snapshot(void);
extern int	pgr_shim_take_snapshot(Snapshot *out, ErrorData **edata);
extern int	pgr_shim_export_as(Snapshot snapshot, int isolation, bool is_read_only,
							   const char **out, ErrorData **edata);
extern bool pgr_shim_is_bare_query(void);
extern bool pgr_shim_only_exports(void);
extern void pgr_shim_forget_catalog_snapshot(void);
extern int	pgr_shim_adopt_snapshot(Snapshot snapshot, ErrorData **edata);
extern int	pgr_shim_shows_more(Snapshot snapshot, bool *out, ErrorData **edata);
extern XLogRecPtr pgr_shim_end_of_records(void);
extern int	pgr_shim_start_slot_at(XLogRecPtr lsn, ErrorData **edata);
extern int	pgr_shim_pstrdup(const char *text, const char **out, ErrorData **edata);

/* shim_xids.c */
extern void pgr_shim_watch_xids(void);

/* shim_news.c */
extern uint64 pgr_shim_news(void);
extern void pgr_shim_sleep(long timeout_ms, uint32 wait_event);
extern void pgr_shim_watch_functions(void);
extern bool pgr_shim_checks_foreign_key(void);

/* shim_ctid.c */
extern void pgr_shim_forget_plans(void);

/* shim_recovery.c */
typedef struct PgrRecoveryTarget
{
	bool		is_gid;
	bool		is_time;
	bool		is_inclusive;
	TimestampTz time;
} PgrRecoveryTarget;

/* The record of a commit or an abort. */
typedef struct PgrEndRecord
{
	uint64		gid;			/* the last that it commits, or 0 */
	TimestampTz time;
	TimestampTz first_time;		/* of the first GID that it commits */
	bool		is_beside_order;
	bool		is_in_order;	/* its time is that of the group */
	bool		may_lag;		/* its member may have lacked earlier commits */
	XLogRecPtr	place;
} PgrEndRecord;

extern bool pgr_shim_is_recovery_paused(void);
extern bool pgr_shim_may_merge_commits(void);
extern int	pgr_shim_mark_commit(uint64 gid, TimestampTz time, ErrorData **edata);
extern const char *pgr_shim_time_text(TimestampTz time);

/* shim_xact_log.c */
extern Size pgr_shim_xact_log_size(void);
extern int	pgr_shim_xact_log_init(ErrorData **edata);
extern bool pgr_shim_has_xact_log(void);
extern int	pgr_shim_xact_log_read(uint64 at, uint64 *words, Size count, ErrorData **edata);
extern void pgr_shim_xact_log_write(uint64 at, const uint64 *words, Size count);
extern int	pgr_shim_xact_log_forget(uint64 from, uint64 to, ErrorData **edata);
extern int	pgr_shim_xact_log_checkpoint(ErrorData **edata);

/* shim_group_xids.c */
extern uint64 pgr_shim_full_xid(TransactionId xid);
extern bool pgr_shim_is_live_xid(TransactionId xid);
extern int	pgr_shim_subxids(TransactionId **xids);
extern int	pgr_shim_leader_slot(void);
extern int	pgr_shim_shown_xmin(HeapTuple tuple, TransactionId *out, ErrorData **edata);
extern int	pgr_shim_insert_frozen(Relation rel, TupleTableSlot **slots, int n, CommandId cid,
								   TransactionId xmin, ErrorData **edata);
extern int	pgr_shim_has_new_file(Relation rel, bool *out, ErrorData **edata);
extern int	pgr_shim_switch_xid(uint64 *out, ErrorData **edata);
extern int	pgr_shim_end_xids(ErrorData **edata);
extern bool pgr_shim_had_ended(TransactionId xid, Snapshot snapshot);
extern int	pgr_shim_did_commit(TransactionId xid, bool *out, ErrorData **edata);

/* shim_configuration.c */
extern bool pgr_shim_describe_setting(const char *name, const char **present,
									  const char **category);

/* A parameter as a text, or as a number in its unit. */
typedef struct PgrNextValue
{
	const char *text;
	int			number;
} PgrNextValue;

extern int	pgr_shim_next_setting(const char *name, const char *of_group, size_t length,
								  PgrNextValue *out, ErrorData **edata);
extern int	pgr_shim_can_load_tls(bool *out, ErrorData **edata);
extern bool pgr_shim_tls_accepts(const char *name, const char *value);
extern int	pgr_shim_nth_library(const char *value, int nth, const char **out, ErrorData **edata);
extern bool pgr_shim_is_rules_file(const char *filename, bool is_hba);
extern void pgr_shim_drop_host_rules(List **lines);
extern int	pgr_shim_add_rules(const char *name, const char *text, size_t length, List **lines,
							   int elevel, ErrorData **edata);
extern int	pgr_shim_add_wrong_rule(const char *name, const char *message, List **lines,
									int elevel, ErrorData **edata);
extern int	pgr_shim_check_rules(const char *name, bool is_hba, const char *text, size_t length,
								 int *out, ErrorData **edata);
extern int	pgr_shim_load_rules(bool is_hba, bool *out, ErrorData **edata);
extern bool pgr_shim_client_uses_tcp(void);
extern int	pgr_shim_log_configuration(const char *data, size_t length, ErrorData **edata);
extern void pgr_shim_reload_server(void);
extern void pgr_shim_reload_session(void);

/* shim_statistics.c */
extern int	pgr_shim_written_statistics(Relation rel, List **out, ErrorData **edata);
extern int	pgr_shim_store_statistic(bool is_extended, const uint8 *bytes, uint32 length,
									 ErrorData **edata);
extern int	pgr_shim_store_size(Relation rel, float4 rows, BlockNumber pages, ErrorData **edata);

/* shim_maintenance_worker.c */
struct VacuumParams;
extern int	pgr_shim_override_setting(const char *name, const char *value, ErrorData **edata);
extern int	pgr_shim_vacuum(Oid table, const struct VacuumParams *params, ErrorData **edata);
extern void pgr_shim_hide_snapshots(bool hides);
extern int	pgr_shim_build_concurrently(Oid table, Oid index, bool *done, ErrorData **edata);
extern int	pgr_shim_write_anew(Oid table, Oid index, ErrorData **failure, ErrorData **edata);
extern int	pgr_shim_mark_index_clustered(Relation table, Oid index, ErrorData **edata);

#endif
