/*
 * Takes rows of catalogs apart, and forms them again.
 *
 * Functions that can raise return 0, or 1 with the error in *edata.
 */
#include "shim.h"

#include "access/htup_details.h"
#include "catalog/system_fk_info.h"
#include "utils/array.h"

#include "shim_catalog.h"

#define GUARD(statement) PGR_GUARD(edata, statement)

/* For each column, the catalog to which its OIDs refer.  Other places stay as they are. */
void
pgr_shim_referenced_catalogs(Relation catalog, Oid *out)
{
	for (int i = 0; i < lengthof(sys_fk_relationships); i++)
	{
		const SysFKRelationship *reference = &sys_fk_relationships[i];
		AttrNumber	column;

		if (reference->fk_table != RelationGetRelid(catalog))
			continue;
		column = pgr_reference_column(reference, RelationGetDescr(catalog));
		if (column != 0)
			out[column - 1] = reference->pk_table;
	}
}

int
pgr_shim_form_row(Relation catalog, const Datum *values, const bool *nulls, HeapTuple *out,
				  ErrorData **edata)
{
	GUARD(*out = heap_form_tuple(RelationGetDescr(catalog), values, nulls);
		  (*out)->t_tableOid = RelationGetRelid(catalog));
}

static PgrBytes
array_data(Datum value)
{
	ArrayType  *array = DatumGetArrayTypeP(value);

	return (PgrBytes) {ARR_DATA_PTR(array), ARR_SIZE(array) - ARR_DATA_OFFSET(array)};
}

/* The elements of an array that are not null. */
int
pgr_shim_array_data(Datum value, PgrBytes *out, ErrorData **edata)
{
	GUARD(*out = array_data(value));
}

static Datum
array_with(Datum value, PgrBytes elements, Size element_size)
{
	ArrayType  *array = DatumGetArrayTypePCopy(value);
	Size		removed = ARR_SIZE(array) - ARR_DATA_OFFSET(array) - elements.length;

	if (removed > ARR_SIZE(array) || (removed > 0 && (ARR_NDIM(array) != 1 || ARR_HASNULL(array))))
		elog(ERROR, "the length of this array can't change");
	memcpy(ARR_DATA_PTR(array), elements.bytes, elements.length);
	if (removed > 0)
		ARR_DIMS(array)[0] -= removed / element_size;
	SET_VARSIZE(array, ARR_SIZE(array) - removed);
	return PointerGetDatum(array);
}

/* A copy of an array with other elements: as many, or fewer. */
int
pgr_shim_array_with(Datum value, PgrBytes elements, Size element_size, Datum *out,
					ErrorData **edata)
{
	GUARD(*out = array_with(value, elements, element_size));
}
