/*
 * The surroundings in which the locks of a statement are guessed, and the
 * types and indexes that may be used there.
 *
 * A guess does work that one server would not do, so nobody must be able to
 * tell that it has run.  It has a read-only subtransaction, which is always
 * rolled back, because a commit would advance the command counter.
 */
#include "shim_guess.h"

#include "access/transam.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/postgres_r_ahead.h"
#include "utils/catcache.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/*
 * A guess works on rows that the statement may never reach, as after an error.
 * So it may take only so many milliseconds.
 */
#define GUESS_TIME 1000

bool		pgr_is_guessing = false;
volatile sig_atomic_t pgr_guess_is_late = false;
static bool is_timed = false;

/* The statistics of a relation before a guess has scanned it. */
typedef struct Scans
{
	PgStat_TableCounts *counts;
	PgStat_TableCounts before;
} Scans;

/* Those of the guess that is running, oldest first, in the memory of its subtransaction. */
static List *hidden_scans;

static void
time_is_up(void)
{
	pgr_guess_is_late = true;
	InterruptPending = true;
}

/* Starts the clock of the current guess, unless it runs. */
void
pgr_limit_guess(void)
{
	if (!is_timed)
		pgr_set_guess_timer(time_is_up, GUESS_TIME);
	is_timed = true;
}

static void
guess_begin(PgrOutside *outside)
{
	*outside = (PgrOutside)
	{
		.memory = CurrentMemoryContext,
		.owner = CurrentResourceOwner,
		.reads = pgr_reads,
		.exit_on_error = ExitOnAnyError,
		.client_min_messages = client_min_messages,
		.log_min_messages = log_min_messages,
		.temp_file_limit = temp_file_limit,
		.progress_command = MyBEEntry->st_progress_command,
		.progress_target = MyBEEntry->st_progress_command_target,
	};
	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(outside->memory);
	pgr_is_guessing = true;

	XactReadOnly = true;
	pgr_reads = false;
	ExitOnAnyError = false;
	client_min_messages = ERROR;
	log_min_messages = Max(log_min_messages, ERROR);
	/* The statement may need all that a limit allows. */
	temp_file_limit = Min(temp_file_limit, 0);
	hidden_scans = NIL;
}

/* Unless this fails, pgr_shim_guess_end() must follow, also after an error. */
int
pgr_shim_guess_begin(PgrOutside *outside, ErrorData **edata)
{
	PGR_GUARD(edata, guess_begin(outside));
}

/* Keeps the scans of a relation that follow in this guess out of the statistics. */
void
pgr_hide_scans(Relation rel)
{
	if (pgstat_should_count_relation(rel))
	{
		MemoryContext old = MemoryContextSwitchTo(CurTransactionContext);
		Scans	   *scans = palloc(sizeof(Scans));

		scans->counts = &rel->pgstat_info->counts;
		scans->before = *scans->counts;
		hidden_scans = lappend(hidden_scans, scans);
		MemoryContextSwitchTo(old);
	}
}

static void
guess_end(const PgrOutside *outside)
{
	volatile PgBackendStatus *status = MyBEEntry;

	if (is_timed)
		pgr_set_guess_timer(NULL, 0);
	is_timed = false;
	pgr_guess_is_late = false;
	for (int i = list_length(hidden_scans) - 1; i >= 0; i--)
	{
		Scans	   *scans = list_nth(hidden_scans, i);

		scans->counts->numscans = scans->before.numscans;
		scans->counts->tuples_returned = scans->before.tuples_returned;
		scans->counts->tuples_fetched = scans->before.tuples_fetched;
	}
	hidden_scans = NIL;
	pgr_reads = outside->reads;
	ExitOnAnyError = outside->exit_on_error;
	client_min_messages = outside->client_min_messages;
	log_min_messages = outside->log_min_messages;
	temp_file_limit = outside->temp_file_limit;

	PG_TRY();
	{
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_FINALLY();
	{
		pgr_is_guessing = false;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(outside->memory);
	CurrentResourceOwner = outside->owner;

	/* Every rollback ends the progress report, such as that of COPY. */
	PGSTAT_BEGIN_WRITE_ACTIVITY(status);
	status->st_progress_command = outside->progress_command;
	status->st_progress_command_target = outside->progress_target;
	PGSTAT_END_WRITE_ACTIVITY(status);
}

int
pgr_shim_guess_end(const PgrOutside *outside, ErrorData **edata)
{
	PGR_GUARD(edata, guess_end(outside));
}

/*
 * A type or an index is "inert" if comparing and hashing its values runs only
 * code in C.  An access method calls such code at any time and any number of
 * times, so it can have no effects.  Code in other languages is a user's.
 */

bool
pgr_is_in_c(Oid function)
{
	HeapTuple	row;
	Oid			language;

	if (function < FirstGenbkiObjectId)
		return true;
	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	if (!HeapTupleIsValid(row))
		return false;
	language = ((Form_pg_proc) GETSTRUCT(row))->prolang;
	ReleaseSysCache(row);
	return language == INTERNALlanguageId || language == ClanguageId;
}

/* Also true of InvalidOid. */
bool
pgr_is_inert_family(Oid family)
{
	CatCList   *list;
	bool		is_inert = true;

	if (family < FirstNormalObjectId)
		return true;
	list = SearchSysCacheList1(AMPROCNUM, ObjectIdGetDatum(family));
	for (int i = 0; is_inert && i < list->n_members; i++)
		is_inert = pgr_is_in_c(((Form_pg_amproc) GETSTRUCT(&list->members[i]->tuple))->amproc);
	ReleaseSysCacheList(list);
	list = SearchSysCacheList1(AMOPSTRATEGY, ObjectIdGetDatum(family));
	for (int i = 0; is_inert && i < list->n_members; i++)
	{
		Form_pg_amop form = (Form_pg_amop) GETSTRUCT(&list->members[i]->tuple);

		is_inert = pgr_is_in_c(get_opcode(form->amopopr));
	}
	ReleaseSysCacheList(list);
	return is_inert;
}

/* Sorting or hashing by an operator may use the functions of any family that has it. */
bool
pgr_is_inert_operator(Oid operator)
{
	CatCList   *list = SearchSysCacheList1(AMOPOPID, ObjectIdGetDatum(operator));
	bool		is_inert = true;

	for (int i = 0; is_inert && i < list->n_members; i++)
		is_inert = pgr_is_inert_family(((Form_pg_amop) GETSTRUCT(&list->members[i]->tuple))->amopfamily);
	ReleaseSysCacheList(list);
	return is_inert;
}

bool
pgr_is_inert_type(Oid type)
{
	TypeCacheEntry *entry =
		lookup_type_cache(type < FirstGenbkiObjectId ? type : getBaseType(type),
						  TYPECACHE_BTREE_OPFAMILY | TYPECACHE_HASH_OPFAMILY);

	if (!pgr_is_inert_family(entry->btree_opf) || !pgr_is_inert_family(entry->hash_opf))
		return false;
	switch (entry->typtype)
	{
		case TYPTYPE_BASE:
			return !OidIsValid(entry->typelem) || pgr_is_inert_type(entry->typelem);
		case TYPTYPE_ENUM:
			return true;
		case TYPTYPE_RANGE:
		case TYPTYPE_MULTIRANGE:
			return entry->type_id < FirstGenbkiObjectId;
		default:
			/* That of a literal which a function of "any" takes. */
			return entry->type_id == UNKNOWNOID;
	}
}

bool
pgr_is_inert_index(Relation index)
{
	bool		is_inert = index->rd_rel->relam < FirstNormalObjectId;

	for (int i = 0; is_inert && i < IndexRelationGetNumberOfKeyAttributes(index); i++)
	{
		Oid			type = index->rd_opcintype[i];

		if (IsPolymorphicType(type))
			type = TupleDescAttr(RelationGetDescr(index), i)->atttypid;
		is_inert = pgr_is_inert_family(index->rd_opfamily[i]) && pgr_is_inert_type(type);
	}
	return is_inert;
}

int
pgr_shim_is_inert_index(Relation index, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = pgr_is_inert_index(index));
}
