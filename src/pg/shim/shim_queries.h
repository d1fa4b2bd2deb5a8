/* What the files share that look at a query before it is planned. */
#ifndef PGR_SHIM_QUERIES_H
#define PGR_SHIM_QUERIES_H

#include "nodes/pathnodes.h"

extern bool pgr_is_shared_table(const RangeTblEntry *entry);
extern bool pgr_names_ctid(Node *node, void *unused);
extern void pgr_check_ctid_search(Node *node, List *queries);
extern void pgr_check_ctid_filters(PlannerInfo *root, RelOptInfo *rel);

#endif
