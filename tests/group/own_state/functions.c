/* Functions that change catalogs and files without a statement, as extensions do. */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "catalog/heap.h"
#include "catalog/indexing.h"
#include "commands/cluster.h"
#include "commands/tablecmds.h"
#include "fmgr.h"
#include "parser/parser.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(define_table);
Datum
define_table(PG_FUNCTION_ARGS)
{
	char	   *sql = text_to_cstring(PG_GETARG_TEXT_PP(0));
	RawStmt    *raw = linitial(raw_parser(sql, RAW_PARSE_DEFAULT));

	DefineRelation(castNode(CreateStmt, raw->stmt), RELKIND_RELATION, InvalidOid, NULL, sql);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(swap_files);
Datum
swap_files(PG_FUNCTION_ARGS)
{
	Relation	catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple	rows[2];
	FormData_pg_class before[2];

	for (int i = 0; i < 2; i++)
	{
		rows[i] = SearchSysCacheCopy1(RELOID, PG_GETARG_DATUM(i));
		before[i] = *(Form_pg_class) GETSTRUCT(rows[i]);
	}
	for (int i = 0; i < 2; i++)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(rows[i]);

		form->relfilenode = before[1 - i].relfilenode;
		form->relfrozenxid = before[1 - i].relfrozenxid;
		form->relminmxid = before[1 - i].relminmxid;
		CatalogTupleUpdate(catalog, &rows[i]->t_self, rows[i]);
	}
	table_close(catalog, RowExclusiveLock);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(replace_heap);
Datum
replace_heap(PG_FUNCTION_ARGS)
{
	Relation	table = table_open(PG_GETARG_OID(0), AccessExclusiveLock);
	FormData_pg_class form = *table->rd_rel;
	Oid			heap;

	table_close(table, NoLock);
	heap = make_new_heap(form.oid, InvalidOid, form.relam, form.relpersistence, AccessExclusiveLock);
	finish_heap_swap(form.oid, heap, false, false, true, true, RecentXmin, ReadNextMultiXactId(),
					 form.relpersistence);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(cluster_heap);
Datum
cluster_heap(PG_FUNCTION_ARGS)
{
	ClusterParams params = {0};

	cluster_rel(table_open(PG_GETARG_OID(0), AccessExclusiveLock), InvalidOid, &params);
	PG_RETURN_VOID();
}

PG_FUNCTION_INFO_V1(cut_heap);
Datum
cut_heap(PG_FUNCTION_ARGS)
{
	heap_truncate(list_make1_oid(PG_GETARG_OID(0)));
	PG_RETURN_VOID();
}
