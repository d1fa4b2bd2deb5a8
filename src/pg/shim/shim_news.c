/*
 * When a session may have learnt what others have done.  PostgreSQL counts its
 * waits in pgr_news.  A library may wait in its own way, as for a web server.
 */
#include "shim.h"

#include <sys/resource.h>

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "replication/postgres_r.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

/* Rust */
extern bool pgr_is_brief(const char *symbol);

/* Has the session looked up a function that may leave the server? */
static bool may_call_out = false;

/* How often the process had slept by the last look. */
static long sleeps = 0;

static bool
has_slept(void)
{
	struct rusage usage;
	long		before = sleeps;

	if (!may_call_out)
		return false;
	sleeps = getrusage(RUSAGE_SELF, &usage) == 0 ? usage.ru_nvcsw : before + 1;
	return sleeps != before;
}

uint64
pgr_shim_news(void)
{
	pgr_news += has_slept();
	return pgr_news;
}

/*
 * Sleeps until the latch is set or the time is over; a negative time means no
 * limit.  Never raises.  If the postmaster dies, the process ends.  The waits of
 * this library are no news by themselves.
 */
void
pgr_shim_sleep(long timeout_ms, uint32 wait_event)
{
	uint64		before = pgr_shim_news();

	(void) WaitLatch(MyLatch,
					 WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | (timeout_ms >= 0 ? WL_TIMEOUT : 0),
					 timeout_ms, wait_event);
	ResetLatch(MyLatch);
	(void) has_slept();
	pgr_news = before;
}

static bool
is_trusted(Oid language)
{
	HeapTuple	row = SearchSysCache1(LANGOID, ObjectIdGetDatum(language));
	bool		result = HeapTupleIsValid(row) && ((Form_pg_language) GETSTRUCT(row))->lanpltrusted;

	if (HeapTupleIsValid(row))
		ReleaseSysCache(row);
	return result;
}

static bool
calls_out(HeapTuple row)
{
	Form_pg_proc form = (Form_pg_proc) GETSTRUCT(row);
	char	   *symbol;
	bool		result;

	if (form->provolatile != PROVOLATILE_VOLATILE || form->prolang == INTERNALlanguageId)
		return false;
	if (form->prolang != ClanguageId)
		return !is_trusted(form->prolang);
	symbol = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
	result = !pgr_is_brief(symbol) && strncmp(symbol, "plpgsql_", strlen("plpgsql_")) != 0;
	pfree(symbol);
	return result;
}

/* Only notes the function.  Its calls need no wrapper. */
static bool
look_up(Oid function)
{
	if (!may_call_out && MyBackendType == B_BACKEND && pgr_enabled)
	{
		HeapTuple	row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));

		if (HeapTupleIsValid(row))
		{
			may_call_out = calls_out(row);
			ReleaseSysCache(row);
		}
	}
	return false;
}

/* In the postmaster, before any library can set the hook. */
void
pgr_shim_watch_functions(void)
{
	needs_fmgr_hook = look_up;
}

/* Is this the query of a foreign key's trigger? */
bool
pgr_shim_checks_foreign_key(void)
{
	return InNoForceRLSOperation();
}

