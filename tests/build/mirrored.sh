#!/usr/bin/env bash
# A change of a function that the storage code repeats is reported; other changes are not.
. "$(dirname "$0")/lib/tap.sh"
mirrored=$top/scripts/mirrored
tree=$work/tree
heapam=$tree/src/backend/access/heap/heapam.c
mkdir -p "$tree/src/backend"
cut -d ' ' -f 2 "$top/src/pg/storage/mirrored.txt" | sort -u |
	(cd "$trees/src/src/backend" && xargs cp --parents -t "$tree/src/backend")

sed -i '/^heap_delete(/a /* changed */' "$heapam"
check "another function may change" "$mirrored" check "$tree"
sed -i '/^heap_update(/a /* changed */' "$heapam"
check "a repeated one is named" refused "heap_update.*repeated in shim_update.c" "$mirrored" check "$tree"
sed -i 's/^heap_update(/heap_replace(/' "$heapam"
check "and so is one that is gone" refused "no heap_update" "$mirrored" check "$tree"
