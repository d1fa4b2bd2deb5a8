/*
 * Examines what a statement would change, before it runs: whether the object
 * belongs to the session alone, and whether there is anything to do.
 */
#include "shim.h"

#include "access/sysattr.h"
#include "access/transam.h"
#include "access/relation.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/event_trigger.h"
#include "commands/extension.h"
#include "commands/tablecmds.h"
#include "executor/execdesc.h"
#include "foreign/foreign.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parsetree.h"
#include "parser/parse_type.h"
#include "tcop/cmdtag.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/syscache.h"

#include "shim_rebuild.h"

extern int	pgr_shim_persistence(const RangeVar *relation, char *out, ErrorData **edata);
extern int	pgr_shim_named_relation(const RangeVar *relation, Oid *out, ErrorData **edata);
extern int	pgr_shim_object_persistence(ObjectType kind, Node *object, char *out,
										ErrorData **edata);
extern int	pgr_shim_new_persistence(const List *names, char *out, ErrorData **edata);
extern int	pgr_shim_names_other_database(Node *statement, bool *out, ErrorData **edata);
extern int	pgr_shim_changed_tables(Node *statement, List **out, ErrorData **edata);
extern int	pgr_shim_maintained_table(Node *statement, Oid *table, int *mode, ErrorData **edata);
extern int	pgr_shim_report_reindexed(Oid index, ErrorData **edata);
extern int	pgr_shim_changed_catalog(const QueryDesc *query);
extern int	pgr_shim_changes_nothing(Node *statement, bool *out, ErrorData **edata);
extern int	pgr_shim_command_name(Node *statement, const char **out, ErrorData **edata);
extern int	pgr_shim_option(const List *options, const char *name, bool *out, ErrorData **edata);
extern int	pgr_shim_list_length(const List *list);
extern Node *pgr_shim_list_nth(const List *list, int n);

static char
persistence(const RangeVar *relation)
{
	Oid			oid = RangeVarGetRelid(relation, NoLock, true);

	if (!OidIsValid(oid))
		return 0;
	return pgr_is_leftover(oid) ? RELPERSISTENCE_TEMP : get_rel_persistence(oid);
}

/*
 * relpersistence of the relation that a statement names; 0 if it doesn't
 * exist.
 */
int
pgr_shim_persistence(const RangeVar *relation, char *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = persistence(relation));
}

/* OID of the relation that a statement names; 0 if it doesn't exist. */
int
pgr_shim_named_relation(const RangeVar *relation, Oid *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = RangeVarGetRelid(relation, NoLock, true));
}

/* No other session knows a relation that the transaction has created. */
static bool
is_created_here(Oid oid)
{
	Relation	rel = RelationIdGetRelation(oid);
	bool		created = rel != NULL && rel->rd_createSubid != InvalidSubTransactionId;

	if (rel != NULL)
		RelationClose(rel);
	return created;
}

static List *
add_table(List *tables, const RangeVar *relation)
{
	Oid			oid = relation == NULL ? InvalidOid : RangeVarGetRelid(relation, NoLock, true);
	char		kind = OidIsValid(oid) ? get_rel_relkind(oid) : 0;

	if (kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
		oid = IndexGetRelation(oid, true);
	/* Others may not hold up the writers of the table */
	if (!OidIsValid(oid) || !object_ownercheck(RelationRelationId, oid, GetUserId()) ||
		is_created_here(oid))
		return tables;
	return list_append_unique_oid(tables, oid);
}

static List *
changed_tables(Node *statement)
{
	List	   *tables = NIL;
	ListCell   *cell;

	switch (nodeTag(statement))
	{
		case T_AlterTableStmt:
			/* VALIDATE CONSTRAINT, for example, holds up no writer */
			if (AlterTableGetLockLevel(((AlterTableStmt *) statement)->cmds) <= ShareUpdateExclusiveLock)
				return NIL;
			return add_table(NIL, ((AlterTableStmt *) statement)->relation);
		case T_IndexStmt:
			return add_table(NIL, ((IndexStmt *) statement)->relation);
		case T_RenameStmt:
			return add_table(NIL, ((RenameStmt *) statement)->relation);
		case T_CreateTrigStmt:
			return add_table(NIL, ((CreateTrigStmt *) statement)->relation);
		case T_RuleStmt:
			return add_table(NIL, ((RuleStmt *) statement)->relation);
		case T_LockStmt:
			if (((LockStmt *) statement)->mode > ShareUpdateExclusiveLock)
				foreach(cell, ((LockStmt *) statement)->relations)
					tables = add_table(tables, lfirst(cell));
			return tables;
		case T_DropStmt:
			switch (((DropStmt *) statement)->removeType)
			{
				case OBJECT_TABLE:
				case OBJECT_INDEX:
				case OBJECT_MATVIEW:
					foreach(cell, ((DropStmt *) statement)->objects)
						tables = add_table(tables, makeRangeVarFromNameList(lfirst(cell)));
					return tables;
				default:
					return NIL;
			}
		default:
			return NIL;
	}
}

static void
maintained_table(Node *statement, Oid *table, int *mode)
{
	bool		clusters = IsA(statement, ClusterStmt);
	RangeVar   *relation = clusters ? ((ClusterStmt *) statement)->relation :
		IsA(statement, ReindexStmt) ? ((ReindexStmt *) statement)->relation : NULL;

	*table = relation == NULL ? InvalidOid : RangeVarGetRelid(relation, NoLock, true);
	*mode = clusters ? AccessExclusiveLock : ShareLock;
	if (OidIsValid(*table) && get_rel_relkind(*table) == RELKIND_INDEX)
		*table = IndexGetRelation(*table, true);
}

/*
 * The table of a REINDEX or CLUSTER, and the mode in which the statement has
 * locked it.  0 for other maintenance, which keeps no lock.
 */
int
pgr_shim_maintained_table(Node *statement, Oid *table, int *mode, ErrorData **edata)
{
	PGR_GUARD(edata, maintained_table(statement, table, mode));
}

static void
report_reindexed(Oid index)
{
	ReindexStmt *statement = makeNode(ReindexStmt);
	ObjectAddress address;

	statement->kind = REINDEX_OBJECT_INDEX;
	statement->relation = makeRangeVar(get_namespace_name(get_rel_namespace(index)),
									   get_rel_name(index), -1);
	ObjectAddressSet(address, RelationRelationId, index);
	EventTriggerCollectSimpleCommand(address, InvalidObjectAddress, (Node *) statement);
}

/* Tells event triggers that this index was rebuilt. */
int
pgr_shim_report_reindexed(Oid index, ErrorData **edata)
{
	PGR_GUARD(edata, report_reindexed(index));
}

static bool
has_file(const Bitmapset *columns)
{
	return bms_is_member(Anum_pg_class_relfilenode - FirstLowInvalidHeapAttributeNumber, columns);
}

/*
 * Does a query change rows of catalogs?  2 if it also chooses the file of a
 * relation.
 */
int
pgr_shim_changed_catalog(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	int			found = 0;

	foreach_int(index, plan->resultRelations)
	{
		const RangeTblEntry *entry = rt_fetch(index, plan->rtable);
		const RTEPermissionInfo *columns;

		if (entry->relid >= FirstNormalObjectId)
			continue;
		found = Max(found, 1);
		if (entry->relid != RelationRelationId || entry->perminfoindex == 0)
			continue;
		columns = list_nth_node(RTEPermissionInfo, plan->permInfos, entry->perminfoindex - 1);
		if (has_file(columns->insertedCols) || has_file(columns->updatedCols))
			found = 2;
	}
	return found;
}

static bool
is_other(const char *name)
{
	return name != NULL && strcmp(name, get_database_name(pgr_group_database())) != 0;
}

static bool
names_other_database(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_AlterDatabaseStmt:
			return is_other(((AlterDatabaseStmt *) statement)->dbname);
		case T_AlterDatabaseSetStmt:
			return is_other(((AlterDatabaseSetStmt *) statement)->dbname);
		case T_AlterDatabaseRefreshCollStmt:
			return is_other(((AlterDatabaseRefreshCollStmt *) statement)->dbname);
		case T_AlterRoleSetStmt:
			return is_other(((AlterRoleSetStmt *) statement)->database);
		case T_RenameStmt:
			return ((RenameStmt *) statement)->renameType == OBJECT_DATABASE;
		case T_CommentStmt:
			return ((CommentStmt *) statement)->objtype == OBJECT_DATABASE &&
				is_other(strVal(((CommentStmt *) statement)->object));
		case T_SecLabelStmt:
			return ((SecLabelStmt *) statement)->objtype == OBJECT_DATABASE &&
				is_other(strVal(((SecLabelStmt *) statement)->object));
		case T_AlterOwnerStmt:
			return ((AlterOwnerStmt *) statement)->objectType == OBJECT_DATABASE &&
				is_other(strVal(((AlterOwnerStmt *) statement)->object));
		default:
			return false;
	}
}

/* Is the statement about a database other than this one?  None can be renamed. */
int
pgr_shim_names_other_database(Node *statement, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = names_other_database(statement));
}

/*
 * OIDs of the tables on which a statement takes a strong lock, if it names them
 * and the user owns them.
 */
int
pgr_shim_changed_tables(Node *statement, List **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = changed_tables(statement));
}

static char
namespace_persistence(Oid namespace)
{
	return OidIsValid(namespace) && isTempNamespace(namespace) ?
		RELPERSISTENCE_TEMP : RELPERSISTENCE_PERMANENT;
}

static char
object_persistence(ObjectType kind, Node *object)
{
	Relation	relation = NULL;
	ObjectAddress address;
	List	   *names;

	switch (kind)
	{
		case OBJECT_TABLE:
		case OBJECT_INDEX:
		case OBJECT_SEQUENCE:
		case OBJECT_VIEW:
			return persistence(makeRangeVarFromNameList(castNode(List, object)));
		case OBJECT_TYPE:
		case OBJECT_DOMAIN:
			/* some statements have only the name of the type */
			if (IsA(object, List))
				object = (Node *) makeTypeNameFromNameList((List *) object);
			break;
		default:
			break;
	}
	address = get_object_address(kind, object, &relation, AccessShareLock, true);
	if (relation)
		relation_close(relation, NoLock);
	if (!OidIsValid(address.objectId))
		return 0;
	switch (kind)
	{
		case OBJECT_COLUMN:
		case OBJECT_POLICY:
		case OBJECT_RULE:
		case OBJECT_TABCONSTRAINT:
		case OBJECT_TRIGGER:
			/* the last name is that of a part of the relation */
			names = list_copy(castNode(List, object));
			names = list_truncate(names, list_length(names) - 1);
			return persistence(makeRangeVarFromNameList(names));
		case OBJECT_AGGREGATE:
		case OBJECT_DOMAIN:
		case OBJECT_FUNCTION:
		case OBJECT_PROCEDURE:
		case OBJECT_ROUTINE:
		case OBJECT_TYPE:
			return namespace_persistence(get_object_namespace(&address));
		default:
			return RELPERSISTENCE_PERMANENT;
	}
}

/*
 * Likewise for an object of DROP, COMMENT and other statements.  A part of a
 * relation has the persistence of the relation.  For a function or type, the
 * schema decides whether it is temporary.
 */
int
pgr_shim_object_persistence(ObjectType kind, Node *object, char *out,
							ErrorData **edata)
{
	PGR_GUARD(edata, *out = object_persistence(kind, object));
}

static char
new_persistence(const List *names)
{
	char	   *name;

	return namespace_persistence(QualifiedNameGetCreationNamespace(names, &name));
}

/* Likewise for a function or type that is about to be created. */
int
pgr_shim_new_persistence(const List *names, char *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = new_persistence(names));
}

/*
 * Does a relation with this name exist in the schema where this one would go?
 */
static bool
is_taken(const RangeVar *relation)
{
	return OidIsValid(get_relname_relid(relation->relname,
										RangeVarGetCreationNamespace(relation)));
}

static bool
has_label(const AlterEnumStmt *alter)
{
	TypeName   *name = makeTypeNameFromNameList(alter->typeName);
	Oid			type = LookupTypeNameOid(NULL, name, true);

	return OidIsValid(type) &&
		SearchSysCacheExists2(ENUMTYPOIDNAME, ObjectIdGetDatum(type),
							  CStringGetDatum(alter->newVal));
}

/* ADD COLUMN IF NOT EXISTS, DROP ... IF EXISTS */
static bool
is_done(Oid table, const AlterTableCmd *command)
{
	if (!command->missing_ok)
		return false;
	switch (command->subtype)
	{
		case AT_AddColumn:
			return get_attnum(table, castNode(ColumnDef, command->def)->colname) != InvalidAttrNumber;
		case AT_DropColumn:
			return get_attnum(table, command->name) == InvalidAttrNumber;
		case AT_DropConstraint:
			return !OidIsValid(get_relation_constraint_oid(table, command->name, true));
		default:
			return false;
	}
}

static bool
are_all_done(const AlterTableStmt *alter)
{
	Oid			table = RangeVarGetRelid(alter->relation, NoLock, true);
	ListCell   *cell;

	foreach(cell, alter->cmds)
		if (!OidIsValid(table) || !is_done(table, lfirst_node(AlterTableCmd, cell)))
			return false;
	return true;
}

static bool
has_no_role(const List *roles)
{
	ListCell   *cell;

	foreach(cell, roles)
	{
		const RoleSpec *role = lfirst_node(RoleSpec, cell);

		if (role->roletype != ROLESPEC_CSTRING || OidIsValid(get_role_oid(role->rolename, true)))
			return false;
	}
	return true;
}

#define AS(type) ((type *) statement)

static bool
changes_nothing(Node *statement)
{
	Oid			table;

	switch (nodeTag(statement))
	{
		case T_CreateStmt:
		case T_CreateForeignTableStmt:
			return AS(CreateStmt)->if_not_exists && is_taken(AS(CreateStmt)->relation);
		case T_CreateSeqStmt:
			return AS(CreateSeqStmt)->if_not_exists && is_taken(AS(CreateSeqStmt)->sequence);
		case T_CreateTableAsStmt:
			return AS(CreateTableAsStmt)->if_not_exists && is_taken(AS(CreateTableAsStmt)->into->rel);
		case T_IndexStmt:
			table = RangeVarGetRelid(AS(IndexStmt)->relation, NoLock, true);
			return AS(IndexStmt)->if_not_exists && OidIsValid(table) &&
				OidIsValid(get_relname_relid(AS(IndexStmt)->idxname, get_rel_namespace(table)));
		case T_CreateSchemaStmt:
			return AS(CreateSchemaStmt)->if_not_exists && AS(CreateSchemaStmt)->schemaname &&
				OidIsValid(get_namespace_oid(AS(CreateSchemaStmt)->schemaname, true));
		case T_CreateExtensionStmt:
			return AS(CreateExtensionStmt)->if_not_exists &&
				OidIsValid(get_extension_oid(AS(CreateExtensionStmt)->extname, true));
		case T_CreateStatsStmt:
			return AS(CreateStatsStmt)->if_not_exists &&
				OidIsValid(get_statistics_object_oid(AS(CreateStatsStmt)->defnames, true));
		case T_CreateForeignServerStmt:
			return AS(CreateForeignServerStmt)->if_not_exists &&
				OidIsValid(get_foreign_server_oid(AS(CreateForeignServerStmt)->servername, true));
		case T_DefineStmt:
			return AS(DefineStmt)->if_not_exists && AS(DefineStmt)->kind == OBJECT_COLLATION &&
				OidIsValid(get_collation_oid(AS(DefineStmt)->defnames, true));
		case T_AlterEnumStmt:
			return AS(AlterEnumStmt)->skipIfNewValExists && has_label(AS(AlterEnumStmt));
		case T_AlterTableStmt:
			return are_all_done(AS(AlterTableStmt));
		case T_DropRoleStmt:
			return AS(DropRoleStmt)->missing_ok && has_no_role(AS(DropRoleStmt)->roles);
		case T_DropdbStmt:
			return AS(DropdbStmt)->missing_ok &&
				!OidIsValid(get_database_oid(AS(DropdbStmt)->dbname, true));
		default:
			return false;
	}
}

/*
 * Does an object of CREATE ... IF NOT EXISTS exist already, or is one of DROP
 * ... IF EXISTS missing?  The answer stays true, because nobody changes a
 * replicated schema meanwhile.
 */
int
pgr_shim_changes_nothing(Node *statement, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = changes_nothing(statement));
}

int
pgr_shim_command_name(Node *statement, const char **out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = GetCommandTagName(CreateCommandTag(statement)));
}

/* As PostgreSQL reads options: the last one of a name counts. */
static bool
has_option(const List *options, const char *name)
{
	bool		has = false;

	foreach_node(DefElem, option, options)
	{
		if (strcmp(option->defname, name) == 0)
			has = defGetBoolean(option);
	}
	return has;
}

int
pgr_shim_option(const List *options, const char *name, bool *out, ErrorData **edata)
{
	PGR_GUARD(edata, *out = has_option(options, name));
}

int
pgr_shim_list_length(const List *list)
{
	return list_length(list);
}

Node *
pgr_shim_list_nth(const List *list, int n)
{
	return (Node *) list_nth(list, n);
}
