/*
 * The group's settings and rules of access, in PostgreSQL's parsers.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include <signal.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xloginsert.h"
#include "catalog/pg_control.h"
#include "libpq/hba.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "replication/postgres_r_configuration.h"
#include "utils/conffiles.h"
#include "utils/guc_tables.h"
#include "utils/varlena.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

bool
pgr_parse_group_settings(int elevel, ConfigVariable **head, ConfigVariable **tail)
{
	char		path[MAXPGPATH];

	/* ParseConfigFile() would log each time that it skips the file. */
	join_path_components(path, DataDir, PGR_GROUP_SETTINGS_FILE);
	if (access(path, F_OK) != 0 && errno == ENOENT)
		return true;
	return ParseConfigFile(path, true, NULL, 0, CONF_FILE_START_DEPTH, elevel, head, tail);
}

/* The present name of a parameter, and its category.  False if this process doesn't know it. */
bool
pgr_shim_describe_setting(const char *name, const char **present, const char **category)
{
	const struct config_generic *setting = find_option(name, false, true, DEBUG5);

	if (setting == NULL)
		return false;
	*present = setting->name;
	*category = config_group_names[setting->group];
	return true;
}

static List *
split_paths(const char *value)
{
	List	   *paths;

	if (!SplitDirectoriesString(pstrdup(value), ',', &paths))
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("List syntax is invalid."));
	return paths;
}

/* Element "nth" of a list of libraries; NULL after the last. */
int
pgr_shim_nth_library(const char *value, int nth, const char **out, ErrorData **edata)
{
	List	   *paths;

	GUARD(paths = split_paths(value); *out = nth < list_length(paths) ? list_nth(paths, nth) : NULL);
}

/* Whether this is the name with which the server reads its pg_hba.conf, or its pg_ident.conf. */
bool
pgr_shim_is_rules_file(const char *filename, bool is_hba)
{
	return filename == (is_hba ? HbaFileName : IdentFileName);
}

static void
tokenize(const char *filename, const char *text, size_t length, List **lines, int elevel)
{
	FILE	   *file = fmemopen(unconstify(char *, text), length, "r");

	if (file == NULL)
		ereport(ERROR, errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory"));
	PG_TRY();
	{
		tokenize_auth_file(filename, file, lines, elevel, CONF_FILE_START_DEPTH + 1);
	}
	PG_FINALLY();
	{
		fclose(file);
	}
	PG_END_TRY();
}

static const char *
first_token(const TokenizedAuthLine *line)
{
	return ((AuthToken *) linitial(linitial(line->fields)))->string;
}

/* Removes the lines of pg_hba.conf that are about connections over TCP. */
void
pgr_shim_drop_host_rules(List **lines)
{
	ListCell   *cell;

	foreach(cell, *lines)
	{
		const TokenizedAuthLine *line = lfirst(cell);

		if (line->err_msg == NULL && strncmp(first_token(line), "host", 4) == 0)
			*lines = foreach_delete_current(*lines, cell);
	}
}

/* Appends the lines of a text, which is not empty.  "name" is its file in the data directory. */
int
pgr_shim_add_rules(const char *name, const char *text, size_t length, List **lines, int elevel,
				   ErrorData **edata)
{
	char		path[MAXPGPATH];

	join_path_components(path, DataDir, name);
	canonicalize_path(path);
	GUARD(tokenize(path, text, length, lines, elevel));
}

static void
add_wrong_rule(const char *name, const char *message, List **lines, int elevel)
{
	TokenizedAuthLine *line = palloc0_object(TokenizedAuthLine);

	ereport(elevel, errcode(ERRCODE_CONFIG_FILE_ERROR), errmsg_internal("%s", message));
	line->file_name = pstrdup(name);
	line->err_msg = pstrdup(message);
	*lines = lappend(*lines, line);
}

/* Appends a line with an error, so that the rules are not loaded. */
int
pgr_shim_add_wrong_rule(const char *name, const char *message, List **lines, int elevel,
						ErrorData **edata)
{
	GUARD(add_wrong_rule(name, message, lines, elevel));
}

static int
check_rules(const char *name, bool is_hba, const char *text, size_t length)
{
	/* Only the opening of a file makes the tokenizer's memory context. */
	FILE	   *outer = open_auth_file(DEVNULL, ERROR, CONF_FILE_START_DEPTH, NULL);
	List	   *lines = NIL;
	int			count;

	tokenize(name, text, length, &lines, DEBUG3);
	foreach_ptr(TokenizedAuthLine, line, lines)
	{
		if (line->err_msg != NULL ||
			(is_hba ? parse_hba_line(line, DEBUG3) == NULL : parse_ident_line(line, DEBUG3) == NULL))
			ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid line %d of %s: %s", line->line_num, name,
						   line->err_msg != NULL ? line->err_msg : "it can't be parsed"));
		if (line->err_msg != NULL)
			ereport(WARNING, errmsg("line %d of %s: %s", line->line_num, name, line->err_msg));
		if (is_hba && strcmp(first_token(line), "local") == 0)
			ereport(NOTICE,
					errmsg("line %d of %s counts only if no \"local\" line of the member's own file matches",
						   line->line_num, name));
	}
	count = list_length(lines);
	free_auth_file(outer, CONF_FILE_START_DEPTH);
	return count;
}

/* Raises an error for the first line that the server would not load.  Counts the rules. */
int
pgr_shim_check_rules(const char *name, bool is_hba, const char *text, size_t length, int *out,
					 ErrorData **edata)
{
	GUARD(*out = check_rules(name, is_hba, text, length));
}

/* For a client's process before it is authenticated.  The cause of a failure is logged. */
int
pgr_shim_load_rules(bool is_hba, bool *out, ErrorData **edata)
{
	GUARD(*out = is_hba ? load_hba() : load_ident());
}

bool
pgr_shim_client_uses_tcp(void)
{
	return MyProcPort != NULL && MyProcPort->raddr.addr.ss_family != AF_UNIX;
}

static void
log_configuration(const char *data, size_t length)
{
	XLogBeginInsert();
	XLogRegisterData(data, length);
	XLogFlush(XLogInsert(RM_XLOG_ID, XLOG_NOOP));
}

/* Writes the record for pgr_redo_configuration(). */
int
pgr_shim_log_configuration(const char *data, size_t length, ErrorData **edata)
{
	GUARD(log_configuration(data, length));
}

/* Does what pg_reload_conf() does.  The postmaster may call it, too. */
void
pgr_shim_reload_server(void)
{
	if (IsPostmasterEnvironment)
		(void) kill(PostmasterPid, SIGHUP);
}

/* Has this session read the configuration before its next statement. */
void
pgr_shim_reload_session(void)
{
	ConfigReloadPending = true;
}
