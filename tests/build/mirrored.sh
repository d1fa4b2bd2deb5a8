#!/usr/bin/env bash
# A change of a function that the storage code repeats is reported; other changes are not.
. "$(dirname "$0")/lib/tap.sh"
mirrored=$top/scripts/mirrored
tree=$work/tree
buffers=$tree/src/backend/storage/buffer/bufmgr.c
mkdir -p "$tree/src/backend"
cut -d ' ' -f 2 "$top/src/pg/storage/mirrored.txt" | sort -u |
	(cd "$trees/src/src/backend" && xargs cp --parents -t "$tree/src/backend")

sed -i '/^ReleaseBuffer(/a /* changed */' "$buffers"
check "another function may change" "$mirrored" check "$tree"
sed -i '/^BufferAlloc(/a /* changed */' "$buffers"
check "a repeated one is named" refused "BufferAlloc.*repeated in shim_buffer.c" "$mirrored" check "$tree"
sed -i 's/^BufferAlloc(/AllocBuffer(/' "$buffers"
check "and so is one that is gone" refused "no BufferAlloc" "$mirrored" check "$tree"
