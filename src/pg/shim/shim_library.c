/* Libraries of functions. */
#include "shim.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/rel.h"

static char *
library_of(Relation catalog, HeapTuple tuple)
{
	bool		is_null;
	Datum		value = heap_getattr(tuple, Anum_pg_proc_probin,
									 RelationGetDescr(catalog), &is_null);

	return is_null ? NULL : TextDatumGetCString(value);
}

/* The library of the function that a row of pg_proc describes, or NULL. */
int
pgr_shim_library_of(Relation catalog, HeapTuple tuple, char **out,
					ErrorData **edata)
{
	PGR_GUARD(edata, *out = library_of(catalog, tuple));
}

static bool
exists(const char *name)
{
	if (first_dir_separator(name) == NULL)
		return find_in_path(name, Dynamic_library_path, "dynamic_library_path",
							"$libdir", pkglib_path) != NULL;
	return pg_file_exists(substitute_path_macro(name, "$libdir", pkglib_path));
}

/* Would load_external_function() find this library? */
int
pgr_shim_library_exists(const char *name, bool *out, ErrorData **edata)
{
	if (strncmp(name, "$libdir/", 8) == 0 && first_dir_separator(name + 8) == NULL)
		name += 8;
	PGR_GUARD(edata,
			  *out = exists(name) || exists(psprintf("%s%s", name, DLSUFFIX)));
}
