/*
 * The custom parameters that other members don't get for their work.
 * src/pg/withheld.rs chooses them.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "miscadmin.h"
#include "replication/postgres_r.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/plancache.h"

List	   *pgr_withheld_settings;

/* One of these that the work has tried to read.  A function may have caught the error. */
static const char *wanted;

static List *
users_settings(void)
{
	int			n;
	struct config_generic **all = get_guc_variables(&n);
	List	   *names = NIL;

	for (int i = 0; i < n; i++)
		if ((all[i]->flags & GUC_CUSTOM_PLACEHOLDER) != 0 &&
			GetConfigOption(all[i]->name, false, false)[0] != '\0' && strncmp(all[i]->name, "pgr.", 4) != 0)
			names = lappend(names, pstrdup(all[i]->name));
	pfree(all);
	return names;
}

/* The names of this session's parameters that have a value, and belong neither to a loaded library nor to pgr. */
int
pgr_shim_users_settings(List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = users_settings());
}

static void
withhold(const char *name)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	/* A plan may have the result of a call that has read it. */
	if (pgr_withheld_settings == NIL)
		ResetPlanCache();
	pgr_withheld_settings = lappend(pgr_withheld_settings, pstrdup(name));
	MemoryContextSwitchTo(caller);
}

/* Keeps the functions of indexes from reading a parameter, until pgr_shim_forget_withheld(). */
int
pgr_shim_withhold(const char *name, ErrorData **edata)
{
	PGR_GUARD(edata, withhold(name));
}

void
pgr_shim_forget_withheld(void)
{
	list_free_deep(pgr_withheld_settings);
	pgr_withheld_settings = NIL;
	wanted = NULL;
}

static void
refuse(const char *name)
{
	ereport(ERROR,
			errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("cannot read parameter \"%s\" for an index whose code does not name it", name),
			errdetail("The other members of the replication group get only the custom parameters that this code names, because the group log stores them."),
			errhint("Write the name into a function that the index calls, for example in a comment."));
}

/* PostgreSQL builds and maintains indexes in security-restricted operations. */
void
pgr_do_reads_setting(const char *name)
{
	foreach_ptr(char, withheld, pgr_withheld_settings)
		if (InSecurityRestrictedOperation() && strcmp(withheld, name) == 0)
			refuse(wanted = withheld);
}

static void
check_withheld(void)
{
	if (wanted != NULL)
		refuse(wanted);
	foreach_ptr(char, withheld, pgr_withheld_settings)
	{
		struct config_generic *setting = find_option(withheld, false, true, DEBUG1);

		if (setting != NULL && (setting->flags & GUC_CUSTOM_PLACEHOLDER) == 0)
			refuse(withheld);
	}
}

/* Fails if the work has tried to read one of them, or has loaded the library to which one belongs. */
int
pgr_shim_check_withheld(ErrorData **edata)
{
	PGR_GUARD(edata, check_withheld());
}
