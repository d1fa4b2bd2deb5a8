/*
 * What is known of a client before it is authenticated, and its connection limits.
 */
#include "shim.h"

#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/acl.h"
#include "utils/syscache.h"

static bool
is_monitor(void)
{
	Oid			role = get_role_oid(MyProcPort->user_name, true);

	return OidIsValid(role) && has_privs_of_role(role, ROLE_PG_MONITOR);
}

int
pgr_shim_login_is_monitor(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = is_monitor());
}

/* The "options" of the startup packet; NULL if it has none. */
const char *
pgr_shim_login_options(void)
{
	return MyProcPort->cmdline_options;
}

int
pgr_shim_login_seconds(void)
{
	return AuthenticationTimeout;
}

static PgrLoginRoom
room(void)
{
	PgrLoginRoom out = {GetAuthenticatedUserId(), -1, -1};
	HeapTuple	tuple;
	int			limit;

	if (!AmRegularBackendProcess() || superuser_arg(out.role))
		return out;
	if ((tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(out.role))) != NULL)
	{
		if ((limit = ((Form_pg_authid) GETSTRUCT(tuple))->rolconnlimit) >= 0)
			out.of_role = Max(limit - CountUserBackends(out.role), 0);
		ReleaseSysCache(tuple);
	}
	if ((tuple = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(MyDatabaseId))) != NULL)
	{
		if ((limit = ((Form_pg_database) GETSTRUCT(tuple))->datconnlimit) >= 0)
			out.of_database = Max(limit - CountDBConnections(MyDatabaseId), 0);
		ReleaseSysCache(tuple);
	}
	return out;
}

/* For a session that has its role and its database, and so counts already. */
int
pgr_shim_login_room(PgrLoginRoom *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = room());
}
