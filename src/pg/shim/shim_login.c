/*
 * What is known of a client before it is authenticated.
 */
#include "shim.h"

#include "catalog/pg_authid.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "utils/acl.h"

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
