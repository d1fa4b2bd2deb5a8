/* Sends and counts invalidations, as an extension with caches of its own does. */
#include "postgres.h"

#include "access/table.h"
#include "catalog/pg_class.h"
#include "catalog/pg_language.h"
#include "fmgr.h"
#include "utils/inval.h"
#include "utils/syscache.h"

PG_MODULE_MAGIC;

enum
{
	RELATION, DECODING, CATALOG, ROW, CLASS_ROW
};

static Oid	watched;
static int	counts[3];

static void
of_relation(Datum kind, Oid relation)
{
	counts[kind] += relation == watched;
}

static void
of_catalog(Datum kind, int cache, uint32 hash)
{
	counts[kind]++;
}

PG_FUNCTION_INFO_V1(watch);
Datum
watch(PG_FUNCTION_ARGS)
{
	watched = PG_GETARG_OID(0);
	CacheRegisterRelcacheCallback(of_relation, RELATION);
	CacheRegisterRelSyncCallback(of_relation, DECODING);
	CacheRegisterSyscacheCallback(LANGOID, of_catalog, CATALOG);
	PG_RETURN_VOID();
}

static void
tell_of_row(Oid catalog, int cache, Oid oid)
{
	Relation	rel = table_open(catalog, AccessShareLock);

	CacheInvalidateHeapTuple(rel, SearchSysCacheCopy1(cache, ObjectIdGetDatum(oid)), NULL);
	table_close(rel, AccessShareLock);
}

PG_FUNCTION_INFO_V1(tell);
Datum
tell(PG_FUNCTION_ARGS)
{
	switch (PG_GETARG_INT32(0))
	{
		case RELATION:
			CacheInvalidateRelcacheByRelid(watched);
			break;
		case DECODING:
			CacheInvalidateRelSync(watched);
			break;
		case CATALOG:
			CacheInvalidateCatalog(LanguageRelationId);
			break;
		case ROW:
			tell_of_row(LanguageRelationId, LANGOID, SQLlanguageId);
			break;
		case CLASS_ROW:
			tell_of_row(RelationRelationId, RELOID, watched);
			break;
	}
	PG_RETURN_VOID();
}

/* Has the session heard of this kind since it last asked? */
PG_FUNCTION_INFO_V1(heard);
Datum
heard(PG_FUNCTION_ARGS)
{
	int			count = counts[PG_GETARG_INT32(0)];

	memset(counts, 0, sizeof(counts));
	PG_RETURN_BOOL(count > 0);
}
