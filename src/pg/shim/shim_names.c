/*
 * Looks up what statements name.  An object that doesn't exist has OID 0.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/relation.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_database.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_tablespace.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "commands/tablecmds.h"
#include "commands/tablespace.h"
#include "foreign/foreign.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_type.h"
#include "tcop/cmdtag.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

int
pgr_shim_named_relation(const RangeVar *relation, Oid *out, ErrorData **edata)
{
	GUARD(*out = RangeVarGetRelid(relation, NoLock, true));
}

/* The relation that the first "length" names of the list name. */
int
pgr_shim_listed_relation(const List *names, int length, Oid *out, ErrorData **edata)
{
	GUARD(*out = RangeVarGetRelid(makeRangeVarFromNameList(list_copy_head(names, length)),
								  NoLock, true));
}

static List *
searched_schemas(const List *names)
{
	const char *schema = makeRangeVarFromNameList(names)->schemaname;

	if (schema == NULL)
		return GetSearchPathMatcher(CurrentMemoryContext)->schemas;
	return list_make1_oid(LookupExplicitNamespace(schema, true));
}

int
pgr_shim_searched_schemas(const List *names, List **out, ErrorData **edata)
{
	GUARD(*out = searched_schemas(names));
}

int
pgr_shim_relation_in(Oid schema, const char *name, Oid *out, ErrorData **edata)
{
	GUARD(*out = get_relname_relid(name, schema));
}

static Oid
named_object(Oid catalog, const char *name)
{
	switch (catalog)
	{
		case AuthIdRelationId:
			return get_role_oid(name, true);
		case DatabaseRelationId:
			return get_database_oid(name, true);
		case ExtensionRelationId:
			return get_extension_oid(name, true);
		case ForeignServerRelationId:
			return get_foreign_server_oid(name, true);
		case NamespaceRelationId:
			return get_namespace_oid(name, true);
		case TableSpaceRelationId:
			return get_tablespace_oid(name, true);
	}
	elog(ERROR, "objects of catalog %u have no plain names", catalog);
}

int
pgr_shim_named_object(Oid catalog, const char *name, Oid *out, ErrorData **edata)
{
	GUARD(*out = named_object(catalog, name));
}

static Oid
qualified_object(Oid catalog, List *names)
{
	switch (catalog)
	{
		case CollationRelationId:
			return get_collation_oid(names, true);
		case StatisticExtRelationId:
			return get_statistics_object_oid(names, true);
		case TypeRelationId:
			return LookupTypeNameOid(NULL, makeTypeNameFromNameList(names), true);
	}
	elog(ERROR, "objects of catalog %u have no qualified names", catalog);
}

int
pgr_shim_qualified_object(Oid catalog, List *names, Oid *out, ErrorData **edata)
{
	GUARD(*out = qualified_object(catalog, names));
}

static bool
has_member(Oid parent, Oid catalog, const char *name)
{
	switch (catalog)
	{
		case AttributeRelationId:
			return get_attnum(parent, name) != InvalidAttrNumber;
		case ConstraintRelationId:
			return OidIsValid(get_relation_constraint_oid(parent, name, true));
		case EnumRelationId:
			return SearchSysCacheExists2(ENUMTYPOIDNAME, ObjectIdGetDatum(parent),
										 CStringGetDatum(name));
		case RelationRelationId:
			return OidIsValid(get_relname_relid(name, parent));
	}
	elog(ERROR, "objects of catalog %u have no parent", catalog);
}

int
pgr_shim_has_member(Oid parent, Oid catalog, const char *name, bool *out, ErrorData **edata)
{
	GUARD(*out = has_member(parent, catalog, name));
}

static PgrObject
object_address(ObjectType kind, Node *name)
{
	Relation	relation = NULL;
	ObjectAddress address;

	/* Some statements have only the name of a type */
	if ((kind == OBJECT_TYPE || kind == OBJECT_DOMAIN) && IsA(name, List))
		name = (Node *) makeTypeNameFromNameList((List *) name);
	address = get_object_address(kind, name, &relation, AccessShareLock, true);
	if (relation)
		relation_close(relation, NoLock);
	return (PgrObject) {address.classId, address.objectId};
}

int
pgr_shim_object_address(ObjectType kind, Node *name, PgrObject *out, ErrorData **edata)
{
	GUARD(*out = object_address(kind, name));
}

int
pgr_shim_object_schema(PgrObject object, Oid *out, ErrorData **edata)
{
	ObjectAddress address = {object.class_id, object.object_id};

	GUARD(*out = get_object_namespace(&address));
}

int
pgr_shim_creation_schema(const List *names, Oid *out, ErrorData **edata)
{
	char	   *name;

	GUARD(*out = QualifiedNameGetCreationNamespace(names, &name));
}

/* As RangeVarGetCreationNamespace(), but it neither raises errors nor makes a temporary schema. */
static Oid
relation_creation_schema(const RangeVar *relation)
{
	SearchPathMatcher *path;

	if (relation->schemaname != NULL)
		return LookupNamespaceNoError(relation->schemaname);
	if (relation->relpersistence == RELPERSISTENCE_TEMP)
		return LookupNamespaceNoError("pg_temp");
	path = GetSearchPathMatcher(CurrentMemoryContext);
	return path->schemas != NIL ? linitial_oid(path->schemas) : InvalidOid;
}

int
pgr_shim_relation_creation_schema(const RangeVar *relation, Oid *out, ErrorData **edata)
{
	GUARD(*out = relation_creation_schema(relation));
}

int
pgr_shim_index_table(Oid index, Oid *out, ErrorData **edata)
{
	GUARD(*out = IndexGetRelation(index, true));
}

int
pgr_shim_owns_relation(Oid relation, bool *out, ErrorData **edata)
{
	GUARD(*out = object_ownercheck(RelationRelationId, relation, GetUserId()));
}

int
pgr_shim_owns_schema_of(Oid relation, bool *out, ErrorData **edata)
{
	GUARD(*out = object_ownercheck(NamespaceRelationId, get_rel_namespace(relation), GetUserId()));
}

/* Name of a role or tablespace; NULL if there is no such object. */
int
pgr_shim_server_object_name(PgrObject object, char **out, ErrorData **edata)
{
	GUARD(*out = object.class_id == TableSpaceRelationId ?
		  get_tablespace_name(object.object_id) :
		  GetUserNameFromId(object.object_id, true));
}

int
pgr_shim_alter_table_lock(List *commands, LOCKMODE *out, ErrorData **edata)
{
	GUARD(*out = AlterTableGetLockLevel(commands));
}

int
pgr_shim_command_name(Node *statement, const char **out, ErrorData **edata)
{
	GUARD(*out = GetCommandTagName(CreateCommandTag(statement)));
}

int
pgr_shim_boolean_option(DefElem *option, bool *out, ErrorData **edata)
{
	GUARD(*out = defGetBoolean(option));
}
