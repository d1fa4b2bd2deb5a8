/*
 * What a server would start with if the group had other settings, and whether
 * OpenSSL would accept that.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#ifdef USE_OPENSSL
#include <openssl/err.h>
#include <openssl/ssl.h>
#endif

#include "catalog/pg_authid.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/conffiles.h"
#include "utils/guc_tables.h"

static const char *
last_value(const ConfigVariable *item, const char *name)
{
	const char *value = NULL;

	for (; item != NULL; item = item->next)
		if (item->name != NULL && pg_strcasecmp(item->name, name) == 0)
			value = item->value;
	return value;
}

/* The group's value counts even if this member hides it, because other members may not. */
static const char *
written_value(struct config_generic *setting, const char *of_group, size_t length)
{
	ConfigVariable *head = NULL;
	ConfigVariable *tail = NULL;
	FILE	   *file = length > 0 ? fmemopen(unconstify(char *, of_group), length, "r") : NULL;

	if (file != NULL)
	{
		(void) ParseConfigFp(file, "the group's settings", CONF_FILE_START_DEPTH, DEBUG3, &head, &tail);
		fclose(file);
	}
	if (last_value(head, setting->name) == NULL)
	{
		if (setting->source > PGC_S_FILE)
			return ShowGUCOption(setting, false);
		(void) ParseConfigFile(ConfigFileName, true, NULL, 0, CONF_FILE_START_DEPTH, DEBUG3, &head, &tail);
		(void) ParseConfigFile(PG_AUTOCONF_FILENAME, false, NULL, 0, CONF_FILE_START_DEPTH, DEBUG3,
							   &head, &tail);
	}
	return last_value(head, setting->name);
}

static PgrNextValue
next_value(const char *name, const char *of_group, size_t length)
{
	struct config_generic *setting = find_option(name, false, false, ERROR);
	const char *written = written_value(setting, of_group, length);
	PgrNextValue value = {.text = ""};
	bool		is_on;

	switch (setting->vartype)
	{
		case PGC_STRING:
			value.text = written != NULL ? written : ((struct config_string *) setting)->boot_val;
			break;
		case PGC_BOOL:
			value.number = written != NULL && parse_bool(written, &is_on) ?
				is_on : ((struct config_bool *) setting)->boot_val;
			break;
		case PGC_INT:
			if (written == NULL || !parse_int(written, &value.number, setting->flags, NULL))
				value.number = ((struct config_int *) setting)->boot_val;
			break;
		case PGC_ENUM:
			if (written == NULL ||
				!config_enum_lookup_by_name((struct config_enum *) setting, written, &value.number))
				value.number = ((struct config_enum *) setting)->boot_val;
			break;
		case PGC_REAL:
			elog(ERROR, "parameter \"%s\" is no integer", name);
	}
	return value;
}

int
pgr_shim_next_setting(const char *name, const char *of_group, size_t length, PgrNextValue *out,
					  ErrorData **edata)
{
	PGR_GUARD(edata, *out = next_value(name, of_group, length));
}

/* Tries the value of ssl_ciphers, ssl_tls13_ciphers or ssl_groups, as be_tls_init() uses it. */
bool
pgr_shim_tls_accepts(const char *name, const char *value)
{
	bool		accepts = true;
#ifdef USE_OPENSSL
	SSL_CTX    *context = SSL_CTX_new(SSLv23_method());

	if (context == NULL)
		accepts = false;
	else if (strcmp(name, "ssl_ciphers") == 0)
		accepts = SSL_CTX_set_cipher_list(context, value) == 1;
	else if (strcmp(name, "ssl_groups") == 0)
		accepts = SSL_CTX_set1_groups_list(context, unconstify(char *, value)) == 1;
	else if (value[0] != '\0')
		accepts = SSL_CTX_set_ciphersuites(context, value) == 1;
	SSL_CTX_free(context);
	ERR_clear_error();
#endif
	return accepts;
}

/*
 * This replaces the SSL context of this process only, and its connection keeps a
 * reference to the former one.  A key with a passphrase is not tried, because
 * that would run a command.
 */
static bool
can_load_tls(void)
{
	if (!has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_SETTINGS))
		ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				errmsg("permission denied to check the SSL configuration"),
				errdetail("Only roles with privileges of the \"%s\" role may check it.",
						  "pg_read_all_settings"));
	return !EnableSSL || ssl_passphrase_command[0] != '\0' || secure_initialize(false) == 0;
}

int
pgr_shim_can_load_tls(bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = can_load_tls());
}
