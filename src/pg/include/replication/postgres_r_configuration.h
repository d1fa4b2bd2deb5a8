/*-------------------------------------------------------------------------
 *
 * postgres_r_configuration.h
 *	  Calls into the Postgres-R library for the settings and the rules of
 *	  access that all members of a replication group have.
 *
 * src/include/replication/postgres_r_configuration.h
 *
 *-------------------------------------------------------------------------
 */
#ifndef POSTGRES_R_CONFIGURATION_H
#define POSTGRES_R_CONFIGURATION_H

#include "nodes/parsenodes.h"
#include "utils/guc.h"

/* The group's settings, in the data directory. */
#define PGR_GROUP_SETTINGS_FILE "pg_group.config/postgresql.conf"

/*
 * Does the statement say FOR GROUP?  ALTER SYSTEM has no other use for this
 * field, and a new one would change the nodes that extensions are built for.
 */
static inline bool
pgr_is_for_group(const AlterSystemStmt *stmt)
{
	return stmt->setstmt->is_local;
}

/* Does this name stand for the content of pg_hba.conf or pg_ident.conf? */
extern bool pgr_names_rules(const char *name);

/*
 * ALTER SYSTEM ... FOR GROUP, after the checks of rights, and those of a
 * parameter's value.  "value" is NULL for RESET, and "name" too for RESET ALL.
 */
extern void pgr_alter_group(const char *name, const char *value);

/* Before and after any other ALTER SYSTEM SET or RESET. */
extern void pgr_alters_member(const char *name, const char *value);
extern void pgr_altered_member(const char *name);

/* Like ParseConfigFile(), for the group's settings if there are any. */
extern bool pgr_parse_group_settings(int elevel, ConfigVariable **head, ConfigVariable **tail);

/* After an authentication file was tokenized, with all that it includes. */
extern void pgr_add_group_rules(const char *filename, List **tok_lines, int elevel);

/* The lines of that file are in force now. */
extern void pgr_rules_loaded(const char *filename);

/* Redo of XLOG_NOOP. */
extern void pgr_redo_configuration(const char *data, uint32 length);

#endif							/* POSTGRES_R_CONFIGURATION_H */
