#!/usr/bin/env bash
# Lint names a new kind of invalidation, and a new function that makes one.
. "$(dirname "$0")/lib/tap.sh"
lint=("$top/scripts/invalidations" "$work")
headers=$work/src/include
(cd "$trees/src" && cp --parents -t "$work" src/include/{storage/sinval.h,utils/inval.h})

check "all kinds have a rule" "${lint[@]}"
echo '#define SHAREDINVALPLAN_ID (-7)' >>"$headers/storage/sinval.h"
check "a new constant is found" refused "kind without a type" "${lint[@]}"
echo 'extern void CacheInvalidatePlan(Oid relid);' >>"$headers/utils/inval.h"
check "a new function is named" refused CacheInvalidatePlan "${lint[@]}"
sed -i '/SharedInvalRelSyncMsg rs;/a \\tSharedInvalPlanMsg pl;' "$headers/storage/sinval.h"
check "and so is a new type" refused SharedInvalPlanMsg "${lint[@]}"
