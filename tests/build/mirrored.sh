#!/usr/bin/env bash
# A change of a function that the storage code repeats is reported; other changes are not.
. "$(dirname "$0")/lib/tap.sh"
mirrored=$top/scripts/mirrored
tree=$work/tree
xact=$tree/src/backend/access/transam/xact.c
mkdir -p "$tree/src/backend"
cut -d ' ' -f 2 "$top/src/pg/storage/mirrored.txt" | sort -u |
	(cd "$trees/src/src/backend" && xargs cp --parents -t "$tree/src/backend")

sed -i '/^RecordTransactionAbort(/a /* changed */' "$xact"
check "another function may change" "$mirrored" check "$tree"
sed -i '/^RecordTransactionCommit(/a /* changed */' "$xact"
check "a repeated one is named" refused "RecordTransactionCommit.*repeated in shim_proxy.c" "$mirrored" check "$tree"
sed -i 's/^RecordTransactionCommit(/RecordCommit(/' "$xact"
check "and so is one that is gone" refused "no RecordTransactionCommit" "$mirrored" check "$tree"
