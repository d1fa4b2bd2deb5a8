/*
 * Rows of pg_stat_get_activity() as text, for other members.
 */
#include "shim.h"

#include <netdb.h>

#include "catalog/pg_authid.h"
#include "common/ip.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "replication/postgres_r.h"
#include "replication/walsender.h"
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

/* The function's columns.  A member's XIDs and the leader of a parallel group mean nothing elsewhere. */
enum
{
	DATABASE, PID, ROLE, APPLICATION, STATE, QUERY, WAIT_EVENT_TYPE, WAIT_EVENT, XACT_START,
	QUERY_START, BACKEND_START, STATE_CHANGE, CLIENT_ADDR, CLIENT_HOSTNAME, CLIENT_PORT,
	BACKEND_XID, BACKEND_XMIN, BACKEND_TYPE, HAS_SSL, SSL_PROTOCOL, SSL_CIPHER_NAME, SSL_BITS,
	SSL_CLIENT_DN, SSL_CLIENT_SERIAL, SSL_ISSUER_DN, GSS_AUTH, GSS_PRINC, GSS_ENC,
	GSS_DELEGATION, LEADER_PID, QUERY_ID, COLUMNS
};

StaticAssertDecl(COLUMNS == PGR_ACTIVITY_COLUMNS, "all columns are listed");
StaticAssertDecl(BACKEND_XID == PGR_ACTIVITY_XID, "the library knows this column");

static const char *const states[] = {
	[STATE_UNDEFINED] = NULL,
	[STATE_STARTING] = "starting",
	[STATE_IDLE] = "idle",
	[STATE_RUNNING] = "active",
	[STATE_IDLEINTRANSACTION] = "idle in transaction",
	[STATE_FASTPATH] = "fastpath function call",
	[STATE_IDLEINTRANSACTION_ABORTED] = "idle in transaction (aborted)",
	[STATE_DISABLED] = "disabled",
};

static const char *
time_text(TimestampTz time)
{
	return time != 0 ? pstrdup(timestamptz_to_str(time)) : NULL;
}

static const char *
unless_empty(const char *text)
{
	return text != NULL && text[0] != '\0' ? text : NULL;
}

static void
describe_client(const PgBackendStatus *status, const char **columns)
{
	const SockAddr *address = &status->st_clientaddr;
	char		host[NI_MAXHOST];
	char		port[NI_MAXSERV];

	if (address->addr.ss_family == AF_UNIX)
		columns[CLIENT_PORT] = "-1";
	else if (pg_getnameinfo_all(&address->addr, address->salen, host, sizeof(host), port,
								sizeof(port), NI_NUMERICHOST | NI_NUMERICSERV) == 0)
	{
		clean_ipv6_addr(address->addr.ss_family, host);
		columns[CLIENT_ADDR] = pstrdup(host);
		columns[CLIENT_HOSTNAME] = unless_empty(status->st_clienthostname);
		columns[CLIENT_PORT] = pstrdup(port);
	}

	columns[HAS_SSL] = status->st_ssl ? "t" : "f";
	if (status->st_ssl)
	{
		columns[SSL_PROTOCOL] = status->st_sslstatus->ssl_version;
		columns[SSL_CIPHER_NAME] = status->st_sslstatus->ssl_cipher;
		columns[SSL_BITS] = psprintf("%d", status->st_sslstatus->ssl_bits);
		columns[SSL_CLIENT_DN] = unless_empty(status->st_sslstatus->ssl_client_dn);
		columns[SSL_CLIENT_SERIAL] = unless_empty(status->st_sslstatus->ssl_client_serial);
		columns[SSL_ISSUER_DN] = unless_empty(status->st_sslstatus->ssl_issuer_dn);
	}

	columns[GSS_AUTH] = status->st_gss && status->st_gssstatus->gss_auth ? "t" : "f";
	columns[GSS_PRINC] = status->st_gss ? status->st_gssstatus->gss_princ : NULL;
	columns[GSS_ENC] = status->st_gss && status->st_gssstatus->gss_enc ? "t" : "f";
	columns[GSS_DELEGATION] = status->st_gss && status->st_gssstatus->gss_delegation ? "t" : "f";
}

static Oid
describe(uint32 slot, const char **columns)
{
	PgBackendStatus *status = pgstat_get_beentry_by_proc_number(slot);
	uint32		wait = *(volatile uint32 *) &GetPGProcByNumber(slot)->wait_event_info;

	if (status == NULL || status->st_backendType != B_BACKEND)
		return InvalidOid;
	columns[APPLICATION] = status->st_appname;
	columns[STATE] = states[status->st_state];
	columns[QUERY] = status->st_activity_raw;
	columns[WAIT_EVENT_TYPE] = pgstat_get_wait_event_type(wait);
	columns[WAIT_EVENT] = pgstat_get_wait_event(wait);
	columns[XACT_START] = time_text(status->st_xact_start_timestamp);
	columns[QUERY_START] = time_text(status->st_activity_start_timestamp);
	columns[BACKEND_START] = time_text(status->st_proc_start_timestamp);
	columns[STATE_CHANGE] = time_text(status->st_state_start_timestamp);
	if (TransactionIdIsValid(GetPGProcByNumber(slot)->xid))
		columns[BACKEND_XID] = "0";
	columns[BACKEND_TYPE] = GetBackendTypeDesc(B_BACKEND);
	if (status->st_query_id != 0)
		columns[QUERY_ID] = psprintf(INT64_FORMAT, status->st_query_id);
	describe_client(status, columns);
	/* The status names it only when the login is over.  Connection limits count it before. */
	return GetPGProcByNumber(slot)->databaseId;
}

/*
 * Sets the columns of a client's session, which must be null before.  *out is its
 * database, and invalid for any other process.  Allocates in the current memory
 * context, and in a snapshot that lasts until pgr_shim_forget_activity().
 */
int
pgr_shim_activity(uint32 slot, const char **columns, Oid *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = describe(slot, columns));
}

void
pgr_shim_forget_activity(void)
{
	pgstat_clear_backend_activity_snapshot();
}

static void
add(ReturnSetInfo *result, const char **columns, Oid database, int pid, Oid role)
{
	columns[DATABASE] = psprintf("%u", database);
	columns[PID] = psprintf("%d", pid);
	columns[ROLE] = OidIsValid(role) ? psprintf("%u", role) : NULL;
	if (!has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS) &&
		!has_privs_of_role(GetUserId(), role))
	{
		const char *xid = columns[BACKEND_XID];

		memset(&columns[STATE], 0, (COLUMNS - STATE) * sizeof(*columns));
		columns[BACKEND_XID] = xid;
		columns[QUERY] = "<insufficient privilege>";
	}
	else if (columns[QUERY] != NULL)
		columns[QUERY] = pgstat_clip_activity(columns[QUERY]);
	tuplestore_puttuple(result->setResult,
						BuildTupleFromCStrings(TupleDescGetAttInMetadata(result->setDesc),
											   (char **) columns));
}

/* Adds what this user may see of another member's session.  Changes the columns. */
int
pgr_shim_add_activity(FunctionCallInfo fcinfo, const char **columns, Oid database, int pid,
					  Oid role, ErrorData **edata)
{
	PGR_GUARD(edata, add((ReturnSetInfo *) fcinfo->resultinfo, columns, database, pid, role));
}

/* Is this process a background worker of an extension? */
bool
pgr_shim_is_extension_worker(void)
{
	return MyBgworkerEntry != NULL && !pgr_owns_worker(MyBgworkerEntry) && !IsLogicalWorker();
}

/* Is it neither autovacuum nor a background worker of the library? */
bool
pgr_shim_works_for_users(void)
{
	return !AmAutoVacuumWorkerProcess() && (MyBgworkerEntry == NULL || !pgr_owns_worker(MyBgworkerEntry));
}

/* The name of this background worker. */
const char *
pgr_shim_worker_name(void)
{
	return MyBgworkerEntry->bgw_name;
}

/* Raises nothing. */
void
pgr_shim_wake_wal_senders(void)
{
	if (max_wal_senders > 0)
		WalSndWakeup(true, true);
}
