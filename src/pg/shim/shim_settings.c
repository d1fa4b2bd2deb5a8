/*
 * Settings that functions of an index may read while it is built.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "catalog/pg_index.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "storage/lwlock.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/rel.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* Settings of PostgreSQL that change what functions and types make of a value. */
static const char *const read_by_functions[] = {
	"DateStyle", "IntervalStyle", "TimeZone", "bytea_output",
	"default_text_search_config", "default_toast_compression", "extra_float_digits",
	"lc_monetary", "lc_numeric", "lc_time", "timezone_abbreviations", "xmlbinary",
	"xmloption",
};

/* Does the index have expressions or a predicate? */
bool
pgr_shim_is_computed(Relation index)
{
	return !heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, NULL) ||
		!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL);
}

static bool
is_read(const struct config_generic *setting)
{
	/* Settings that users define have a dot in their names. */
	if (strchr(setting->name, '.') != NULL)
		return setting->source > PGC_S_ARGV && (setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0;
	for (int i = 0; i < lengthof(read_by_functions); i++)
		if (pg_strcasecmp(setting->name, read_by_functions[i]) == 0)
			return true;
	return false;
}

static List *
settings(void)
{
	int			n;
	struct config_generic **all = get_guc_variables(&n);
	List	   *list = NIL;

	for (int i = 0; i < n; i++)
		if (is_read(all[i]))
			list = lappend(list, psprintf("%s=%s", all[i]->name,
										  GetConfigOption(all[i]->name, false, false)));
	return list;
}

/* The settings of this session, each as "name=value". */
int
pgr_shim_settings(List **out, ErrorData **edata)
{
	GUARD(*out = settings());
}

static int
begin_settings(Relation table, const char *const *assignments, int n)
{
	int			level = NewGUCNestLevel();

	for (int i = 0; i < n; i++)
	{
		char	   *name = pstrdup(assignments[i]);
		char	   *value = strchr(name, '=');

		if (value == NULL)
			elog(ERROR, "a setting has no value: %s", name);
		*value++ = '\0';
		/*
		 * The table's owner may not set more here than in a session.  A value
		 * that this server refuses is reported, and not used.
		 */
		(void) set_config_option_ext(name, value, PGC_USERSET, PGC_S_SESSION,
									 table->rd_rel->relowner, GUC_ACTION_SAVE,
									 true, WARNING, false);
	}
	return level;
}

/* Uses these settings for a table's indexes until pgr_shim_end_settings(*level). */
int
pgr_shim_begin_settings(Relation table, const char *const *assignments, int n,
						int *level, ErrorData **edata)
{
	GUARD(*level = begin_settings(table, assignments, n));
}

int
pgr_shim_end_settings(int level, ErrorData **edata)
{
	GUARD(AtEOXact_GUC(false, level));
}

bool
pgr_shim_allows_alter_system(void)
{
	return AllowAlterSystem;
}

/* Whether a setting has a value that no configuration file can replace. */
bool
pgr_shim_is_above_files(const char *name)
{
	return find_option(name, false, true, DEBUG1)->source > PGC_S_FILE;
}

void
pgr_shim_alter_system_begin(void)
{
	LWLockAcquire(AutoFileLock, LW_EXCLUSIVE);
}

void
pgr_shim_alter_system_end(bool reload)
{
	LWLockRelease(AutoFileLock);
	if (reload)
		(void) kill(PostmasterPid, SIGHUP);
}
