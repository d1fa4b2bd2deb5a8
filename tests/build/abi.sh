#!/usr/bin/env bash
# Modules that were built for stock PostgreSQL load here. So the headers that the patches touch keep the sizes, offsets,
# values and macros of stock.
. "$(dirname "$0")/lib/tap.sh"
generated=$trees/obj-check/src/include
[ -e "$generated/pg_config.h" ] || die "there are no headers in $generated: run \`make pg-check\`"
events=src/backend/utils/activity/wait_event_names.txt

sources() { # folder
	mkdir "$1"
	(cd "$trees/src" && cp -r --parents src/include "$events" "$1")
}
sources "$work/patched"
sources "$work/stock"
while read -r patch; do
	git -C "$work/stock" apply --reverse --whitespace=nowarn --include='src/include/*' --include="$events" "$top/pg-patches/$patch"
done < <(tac "$top/pg-patches/series")

{
	printf '#include "%s"\n' postgres.h storage/lwlock.h utils/wait_event.h
	# That list is no header by itself; lwlock.h has what is made of it.
	sed -n 's|^+++ b/src/include/\(.*\.h\)$|\1|p' "$top"/pg-patches/*.patch | sort -u | grep -v lwlocklist.h | while read -r header; do
		if [ -e "$work/stock/src/include/$header" ]; then echo "#include \"$header\""; fi
	done
} >"$work/module.c"

# Prints what a module has compiled in, a fact a line.
facts() { # folder
	local include=$1/src/include
	local compile=("${CC:-gcc}" -D_GNU_SOURCE -I"$include" -I"$generated" -I"$trees/src/src/interfaces/libpq" "$work/module.c")
	perl "$trees/src/src/backend/storage/lmgr/generate-lwlocknames.pl" -o "$include/storage" "$include/storage/lwlocklist.h" "$1/$events"
	perl "$trees/src/${events%/*}/generate-wait_event_types.pl" --outdir "$include/utils" --code "$1/$events"
	"${compile[@]}" -g -fno-eliminate-unused-debug-types -c -o "$1/module.o"
	{
		readelf --debug-dump=info "$1/module.o" | perl "$top/tests/build/lib/layout.pl"
		# This one only sizes an array that procsignal.c keeps to itself.
		"${compile[@]}" -E -dM | grep -v '^#define NUM_PROCSIGNALS '
	} | LC_ALL=C sort -u
}
facts "$work/stock" >"$work/stock.facts"

keeps_abi() { # folder
	facts "$1" | LC_ALL=C comm -23 "$work/stock.facts" - | sed 's/^/only in stock: /' >"$work/log" && [ ! -s "$work/log" ]
}
check "the patched headers keep the ABI of stock" keeps_abi "$work/patched"

notices() { # file, sed's script, what stock has
	sed -i.whole "$2" "$work/patched/$1"
	keeps_abi "$work/patched" || true
	mv "$work/patched/$1.whole" "$work/patched/$1"
	grep -q "$3" "$work/log"
}
check "a new field is noticed" notices src/include/access/xact.h 's/^} xl_xact_parsed_commit;/int more;\n&/' 'size xl_xact_parsed_commit'
check "a moved field is noticed" notices src/include/access/xact.h 's/^\tXLogRecPtr\torigin_lsn;/char more;\n&/' 'field xl_xact_origin.origin_lsn'
check "a moved value is noticed" notices src/include/utils/guc_tables.h 's/^\tQUERY_TUNING_METHOD,/MORE,\n&/' 'value QUERY_TUNING_METHOD'
check "a moved wait event is noticed" notices "$events" 's/^APPEND_READY\t.*/AAA\t"More."\n&/' 'value WAIT_EVENT_APPEND_READY'
check "a moved lock is noticed" notices src/include/storage/lwlocklist.h 's/^PG_LWLOCK(53,/PG_LWLOCK(54,/' 'NUM_INDIVIDUAL_LWLOCKS'
