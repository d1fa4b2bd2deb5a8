/*
 * Statements about databases, the marks of replicated ones, and the processes
 * in them.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/indexing.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_subscription.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "commands/tablespace.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "postmaster/bgworker_internals.h"
#include "replication/postgres_r.h"
#include "replication/slot.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/md.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/procsignal.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/resowner.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

bool		pgr_checks_database = false;
bool		pgr_met_backends = false;
bool		pgr_has_copied_template = false;

static PgrDatabasePlan checked;

void
pgr_do_database_checked(Oid dbid, Oid template_id, Oid owner)
{
	checked = (PgrDatabasePlan) {dbid, template_id, owner};
}

/* Is this a process of the library? */
static bool
is_internal(const PGPROC *proc)
{
	const char *type = proc->isRegularBackend ? NULL : GetBackgroundWorkerTypeByPid(proc->pid);

	return type != NULL && strncmp(type, "replication ", strlen("replication ")) == 0;
}

/* A helper counts and ends the sessions of a database by itself. */
bool
pgr_overlooks_backend(const PGPROC *proc, bool terminates)
{
	LOCKTAG		tag;

	if (pgr_checks_database || pgr_is_helper)
		return (pgr_is_helper && !terminates) || (proc->pid != 0 && is_internal(proc));

	/*
	 * Our processes leave the template of a local database, as autovacuum does.
	 * Only CREATE DATABASE has this lock, which keeps their successors out.
	 */
	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, proc->databaseId, 0);
	if (pgr_takes_part && proc->pid != 0 && is_internal(proc) && LockHeldByMe(&tag, ShareLock, false))
		(void) kill(proc->pid, SIGTERM);
	return false;
}

static void
run(Node *statement, const char *text)
{
	ParseState *state = make_parsestate(NULL);

	state->p_sourcetext = text;
	if (IsA(statement, CreatedbStmt))
	{
		Oid			database = createdb(state, (CreatedbStmt *) statement);

		/* The files have holes until then, and no checkpoint could end without their room. */
		if (!pgr_checks_database)
			FlushDatabaseBuffers(database);
	}
	else if (IsA(statement, DropdbStmt))
		DropDatabase(state, (DropdbStmt *) statement);
	else
	{
		RenameStmt *rename = castNode(RenameStmt, statement);

		checked.database = RenameDatabase(rename->subname, rename->newname).objectId;
	}
}

/*
 * Runs a statement in a subtransaction, and returns its error.  If it only
 * checks, that is rolled back in any case.  So no lock remains.
 */
static ErrorData *
attempt(Node *statement, const char *text, Oid user, bool only_checks)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *volatile error = NULL;

	checked = (PgrDatabasePlan) {0};
	pgr_met_backends = false;
	BeginInternalSubTransaction(NULL);
	pgr_checks_database = only_checks;
	PG_TRY();
	{
		if (OidIsValid(user))
			SetUserIdAndSecContext(user, SECURITY_LOCAL_USERID_CHANGE);
		if (statement != NULL)
			run(statement, text);
		else
			TerminateOtherDBBackends(get_database_oid(text, false));
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
	}
	PG_END_TRY();
	pgr_checks_database = false;
	if (only_checks || error != NULL)
		RollbackAndReleaseCurrentSubTransaction();
	else
		ReleaseCurrentSubTransaction();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return error;
}

static void
check(Node *statement, const char *text, Oid user)
{
	ErrorData  *error = attempt(statement, text, user, true);

	if (error != NULL)
		ReThrowError(error);
}

/*
 * Makes the checks of CREATE DATABASE, DROP DATABASE or its RENAME.  The plan
 * has no database if the statement has nothing to do.
 */
int
pgr_shim_check_database_statement(const Node *statement, const char *text, PgrDatabasePlan *out,
								  ErrorData **edata)
{
	PGR_GUARD(edata, check(copyObject(unconstify(Node *, statement)), text, InvalidOid); *out = checked);
}

/* May this user end the sessions of a database?  After an error the transaction may go on. */
int
pgr_shim_check_force(Oid database, Oid user, ErrorData **edata)
{
	PGR_GUARD(edata, check(NULL, get_database_name(database), user));
}

int
pgr_shim_statement_text(const Node *statement, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = nodeToString(statement));
}

static DefElem *
option(char *name, char *value)
{
	return makeDefElem(name, (Node *) makeString(value), -1);
}

/*
 * The CREATE DATABASE of another member, with what it has resolved.  FILE_COPY
 * would wait for checkpoints.  Tablespaces belong to each server.
 */
static CreatedbStmt *
resolved(const char *text, PgrDatabasePlan plan)
{
	CreatedbStmt *statement = castNode(CreatedbStmt, stringToNode(text));
	const char *replaced[] = {"oid", "owner", "strategy", "template"};
	List	   *options = list_make2(option("owner", GetUserNameFromId(plan.owner, false)),
									 option("template", get_database_name(plan.template_id)));

	if (OidIsValid(plan.database))
		options = lappend(options,
						  makeDefElem("oid", (Node *) makeFloat(psprintf("%u", plan.database)), -1));
	foreach_node(DefElem, given, statement->options)
	{
		bool		stays = strcmp(given->defname, "tablespace") != 0 || given->arg == NULL ||
			OidIsValid(get_tablespace_oid(defGetString(given), true));

		for (int i = 0; i < lengthof(replaced); i++)
			stays &= strcmp(given->defname, replaced[i]) != 0;
		if (stays)
			options = lappend(options, given);
	}
	statement->options = options;
	return statement;
}

/* Makes its checks.  After an error the transaction may go on. */
int
pgr_shim_check_created_database(const char *text, PgrDatabasePlan plan, ErrorData **edata)
{
	plan.database = InvalidOid;
	PGR_GUARD(edata, check((Node *) resolved(text, plan), NULL, InvalidOid));
}

static void
discard_files(Oid database)
{
	DropDatabaseBuffers(database);
	ForgetDatabaseSyncRequests(database);
	remove_dbtablespaces(database);
}

/* Open files would keep their room, and the next attempt has the same names. */
static void
discard_attempt(Oid database)
{
	discard_files(database);
	smgrreleaseall();
	EmitProcSignalBarrier(PROCSIGNAL_BARRIER_SMGRRELEASE);
}

static void
create_database(const char *text, PgrDatabasePlan plan)
{
	ErrorData  *error;

	/* A crash may have interrupted an earlier attempt. */
	if (!pgr_has_copied_template)
		discard_files(plan.database);
	error = attempt((Node *) resolved(text, plan), NULL, InvalidOid, false);
	if (error != NULL)
	{
		discard_attempt(plan.database);
		ReThrowError(error);
	}
	CommandCounterIncrement();
}

static void
copy_template(Oid database, Oid tablespace)
{
	discard_files(database);
	CreateDatabaseUsingWalLog(MyDatabaseId, database, MyDatabaseTableSpace,
							  OidIsValid(tablespace) ? tablespace : MyDatabaseTableSpace);
	FlushDatabaseBuffers(database);
}

/* Copies the files of this process's database for a new one. */
int
pgr_shim_copy_template(Oid database, Oid tablespace, ErrorData **edata)
{
	PGR_GUARD(edata, copy_template(database, tablespace));
}

/* Ends any transaction, and removes these files. */
int
pgr_shim_discard_copy(Oid database, ErrorData **edata)
{
	PGR_GUARD(edata,
			  AbortOutOfAnyTransaction();
			  StartTransactionCommand();
			  discard_attempt(database);
			  CommitTransactionCommand());
}

/* Takes or releases the lock of InitPostgres(). */
int
pgr_shim_set_entry_lock(Oid database, bool is_held, ErrorData **edata)
{
	PGR_GUARD(edata,
			  (is_held ? LockSharedObject : UnlockSharedObject) (DatabaseRelationId, database, 0,
																 RowExclusiveLock));
}

static Oid
named_tablespace(const char *text)
{
	foreach_node(DefElem, given, castNode(CreatedbStmt, stringToNode(text))->options)
		if (strcmp(given->defname, "tablespace") == 0 && given->arg != NULL)
			return get_tablespace_oid(defGetString(given), true);
	return InvalidOid;
}

/* The tablespace that it names, if this server has that. */
int
pgr_shim_named_tablespace(const char *text, Oid *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = named_tablespace(text));
}

int
pgr_shim_database_path(Oid database, Oid tablespace, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = GetDatabasePath(database, tablespace));
}

bool
pgr_shim_has_active_slots(Oid database)
{
	int			all,
				active;

	return ReplicationSlotsCountDBSlots(database, &all, &active) && active > 0;
}

/* Runs it.  No database may have its OID. */
int
pgr_shim_create_database(const char *text, PgrDatabasePlan plan, ErrorData **edata)
{
	PGR_GUARD(edata, create_database(text, plan));
}

int
pgr_shim_drop_database(Oid database, ErrorData **edata)
{
	PGR_GUARD(edata, dropdb(get_database_name(database), false, false));
}

int
pgr_shim_rename_database(Oid database, const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, RenameDatabase(get_database_name(database), name); CommandCounterIncrement());
}

/* Lets a CREATE DATABASE that names no template use this one. */
int
pgr_shim_with_template(const CreatedbStmt *statement, const char *name, Node **out, ErrorData **edata)
{
	PGR_GUARD(edata,
			  CreatedbStmt *copy = copyObject(unconstify(CreatedbStmt *, statement));
			  copy->options = lappend(copy->options, option("template", pstrdup(name)));
			  *out = (Node *) copy);
}

int
pgr_shim_count_subscriptions(Oid database, int *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = CountDBSubscriptions(database));
}

/*
 * Counts the other processes in a database, and ends them if asked to.
 * Otherwise those of the library and of autovacuum don't count.
 */
int
pgr_shim_database_processes(Oid database, const int *spared, size_t spared_count, bool terminates)
{
	int			count = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		PGPROC	   *proc = GetPGProcByNumber(i);
		int			pid = proc->pid;
		bool		is_spared = proc == MyProc || pid == 0 || proc->databaseId != database;

		for (size_t n = 0; n < spared_count; n++)
			is_spared |= pid == spared[n];
		if (is_spared)
			continue;
		if (terminates)
			(void) kill(pid, SIGTERM);
		else if ((proc->statusFlags & PROC_IS_AUTOVACUUM) != 0 || is_internal(proc))
			continue;
		count++;
	}
	return count;
}

static void
mark_database(Oid database, Oid tag, char kind)
{
	Relation	catalog = table_open(SharedDependRelationId, RowExclusiveLock);
	Datum		values[Natts_pg_shdepend] = {0};
	bool		nulls[Natts_pg_shdepend] = {0};

	values[Anum_pg_shdepend_classid - 1] = ObjectIdGetDatum(DatabaseRelationId);
	values[Anum_pg_shdepend_objid - 1] = ObjectIdGetDatum(database);
	values[Anum_pg_shdepend_refclassid - 1] = ObjectIdGetDatum(DatabaseRelationId);
	values[Anum_pg_shdepend_refobjid - 1] = ObjectIdGetDatum(tag);
	values[Anum_pg_shdepend_deptype - 1] = CharGetDatum(kind);
	CatalogTupleInsert(catalog, heap_form_tuple(RelationGetDescr(catalog), values, nulls));
	table_close(catalog, RowExclusiveLock);
}

/* Adds a row to pg_shdepend.  It goes with the database, and is in no dump. */
int
pgr_shim_mark_database(Oid database, Oid tag, char kind, ErrorData **edata)
{
	PGR_GUARD(edata, mark_database(database, tag, kind));
}

uint64
pgr_shim_system_identifier(void)
{
	return GetSystemIdentifier();
}

int
pgr_shim_is_monitor(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = has_privs_of_role(GetUserId(), ROLE_PG_MONITOR));
}

/* The items of a setting, or NIL.  Names keep their case, as in shared_preload_libraries. */
static bool
split(const char *setting, List **names)
{
	return SplitGUCList(pstrdup(setting), ',', names);
}

bool
pgr_check_names(char **newval, void **extra, GucSource source)
{
	List	   *names;

	if (split(*newval, &names))
		return true;
	GUC_check_errdetail("List syntax is invalid.");
	return false;
}

static bool
is_listed(const char *setting, const char *name)
{
	List	   *names = NIL;

	split(setting, &names);
	foreach_ptr(char, listed, names)
		if (strcmp(listed, name) == 0)
			return true;
	return false;
}

int
pgr_shim_is_local_database(const char *name, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_listed(replication_local_databases, name));
}

static const char *
library_of(const BackgroundWorker *worker)
{
	const char *folder = last_dir_separator(worker->bgw_library_name);

	return folder ? folder + 1 : worker->bgw_library_name;
}

static bool
is_singleton(const BackgroundWorker *worker, bool is_permanent)
{
	return !pgr_owns_worker(worker) &&
		(is_listed(replication_singleton_workers, worker->bgw_type) ||
		 (is_permanent && is_listed(replication_singleton_workers, library_of(worker))));
}

/* Does replication_singleton_workers name this background worker? */
int
pgr_shim_is_singleton(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_singleton(MyBgworkerEntry,
										 MyBgworkerEntry->bgw_restart_time != BGW_NEVER_RESTART));
}

/* The library of this background worker, without its folder. */
const char *
pgr_shim_worker_library(void)
{
	return library_of(MyBgworkerEntry);
}

/* The background worker that alone can start this process again, or 0. */
int
pgr_shim_worker_launcher(void)
{
	pid_t		pid = MyBgworkerEntry != NULL ? MyBgworkerEntry->bgw_notify_pid : 0;

	return pid != 0 && MyBgworkerEntry->bgw_restart_time == BGW_NEVER_RESTART &&
		GetBackgroundWorkerTypeByPid(pid) != NULL ? pid : 0;
}

/* The process that has started this background worker and wants to hear of it, or 0. */
int
pgr_shim_worker_starter(void)
{
	return MyBgworkerEntry->bgw_notify_pid;
}

/*
 * The option by which a connection names the process that has opened it.  Any
 * server accepts a setting with a dot.  The time tells this server from others.
 */
#define OPTION "-c postgres_r.opened_by="
#define SIGNATURE OPTION INT64_FORMAT "/"

static void
sign_connections(const char *remark)
{
	const char *others = getenv("PGOPTIONS");
	char	   *options = psprintf(SIGNATURE "%d@%s %s", PgStartTime, MyProcPid, remark, others != NULL ? others : "");

	if (setenv("PGOPTIONS", options, 1) != 0)
		ereport(ERROR, errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory"));
	pfree(options);
}

/* Has libpq send that option for this process, with a remark for other servers. */
int
pgr_shim_sign_connections(const char *remark, ErrorData **edata)
{
	PGR_GUARD(edata, sign_connections(remark));
}

/* The options of this session from that remark on, or "". */
const char *
pgr_shim_connection_remark(void)
{
	const char *options = MyProcPort != NULL ? MyProcPort->cmdline_options : NULL;
	const char *at = options != NULL && strncmp(options, OPTION, strlen(OPTION)) == 0 ? strchr(options, '@') : NULL;

	return at != NULL ? at + 1 : "";
}

/* The process of this server that has signed the connection of this session, or 0. */
int
pgr_shim_connection_signer(void)
{
	const char *options = MyProcPort != NULL ? MyProcPort->cmdline_options : NULL;
	char		own[64];
	int			length = snprintf(own, sizeof(own), SIGNATURE, PgStartTime);

	return options != NULL && strncmp(options, own, length) == 0 ? atoi(options + length) : 0;
}

static bool
has_own_extension(void)
{
	bool		exists;

	StartTransactionCommand();
	exists = OidIsValid(get_extension_oid(pgr_shim_worker_library(), true));
	CommitTransactionCommand();
	return exists;
}

/* Is that library an extension of the database?  This takes no snapshot, so it needs no majority. */
int
pgr_shim_has_own_extension(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = has_own_extension());
}

/* Ends a background worker as pg_terminate_backend() would, if there is one with the PID. */
void
pgr_shim_end_worker(int pid)
{
	if (GetBackgroundWorkerTypeByPid(pid) != NULL)
		kill(pid, SIGTERM);
}

static void
keep_singletons(int restart_seconds)
{
	dlist_iter	iter;

	dlist_foreach(iter, &BackgroundWorkerList)
	{
		BackgroundWorker *worker = &dlist_container(RegisteredBgWorker, rw_lnode, iter.cur)->rw_worker;

		if ((worker->bgw_restart_time == BGW_NEVER_RESTART || worker->bgw_restart_time > restart_seconds) &&
			is_singleton(worker, true))
			worker->bgw_restart_time = restart_seconds;
	}
}

/* In the postmaster: has the named workers that libraries have registered started again. */
int
pgr_shim_keep_singletons(int restart_seconds, ErrorData **edata)
{
	PGR_GUARD(edata, keep_singletons(restart_seconds));
}

/* Lets SIGTERM end the process, whatever its own handler does, or no longer. */
void
pgr_shim_dies_on_sigterm(bool dies)
{
	static struct sigaction own_action;
	static sigset_t own_mask;

	if (dies)
	{
		sigaction(SIGTERM, NULL, &own_action);
		sigprocmask(SIG_SETMASK, NULL, &own_mask);
		pqsignal(SIGTERM, die);
		BackgroundWorkerUnblockSignals();
	}
	else
	{
		sigprocmask(SIG_SETMASK, &own_mask, NULL);
		sigaction(SIGTERM, &own_action, NULL);
	}
}

bool
pgr_shim_has_locked_databases(void)
{
	return CheckRelationOidLockedByMe(DatabaseRelationId, RowExclusiveLock, true);
}
