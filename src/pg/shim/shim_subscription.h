/*
 * Subscriptions in schema changes.  See shim_subscription.c.
 */
#ifndef PGR_SHIM_SUBSCRIPTION_H
#define PGR_SHIM_SUBSCRIPTION_H

#include "access/htup.h"
#include "utils/rel.h"

extern void pgr_wake_subscription(Relation catalog, HeapTuple row);

#endif
