#!/usr/bin/env bash
# Keeping the series: what is written back is what was committed, and only with a reason.
# shellcheck disable=SC1091  # It sources the scripts of a copy.
. "$(dirname "$0")/lib/tap.sh"
checkout "$work/checkout"
scripts=$work/checkout/scripts
series=$work/checkout/pg-patches
edit=$work/checkout/build/edit
commit() { git -C "$edit" -c user.name=Test -c user.email=test@localhost commit -q -a "$@" >>"$work/log" 2>&1; }
logged() { "$@" >"$work/log" 2>&1; }

check "the series opens" logged "$scripts/patches" edit
check "one commit a patch" test "$(git -C "$edit" rev-list --count upstream..HEAD)" = "$(wc -l <"$series/series")"
check "an open series is not opened again" refused "there already" "$scripts/patches" edit

check "it is written back" logged "$scripts/patches" refresh
check "unchanged" logged diff -r "$top/pg-patches" "$series"

echo "one more line" >>"$edit/HISTORY"
check "what is not committed is not written back" refused "not committed" "$scripts/patches" refresh
commit -m "Say more in HISTORY"
check "a patch without its reasons is not written back" refused "no line that starts with" "$scripts/patches" refresh
check "and the series stays as it was" logged diff -r "$top/pg-patches" "$series"

reasons="What: a line.

Why no existing hook serves: this is a test.

How to get rid of it: at once."
commit --amend -m "Say more in HISTORY" -m "$reasons"
check "nor is one without a topic" refused "begins with its topic" "$scripts/patches" refresh
commit --amend -m "capture: Say more in HISTORY" -m "$reasons"
check "nor a second one for a topic" refused "has a patch already" "$scripts/patches" refresh

commit --amend -m "history: Say more" -m "$reasons"
before=$(. "$scripts/lib.sh" && patchset)
check "one with a new topic and its reasons is" logged "$scripts/patches" refresh
check "as the last" test "$(tail -n 1 "$series/series")" = "$(wc -l <"$series/series")-history.patch"
check "and makes another patch set" test "$before" != "$(. "$scripts/lib.sh" && patchset)"
for file in include/replication/postgres_r.h settings.dat; do
	before=$(. "$scripts/lib.sh" && patchset)
	echo >>"$work/checkout/src/pg/$file"
	check "so does a change of $file" test "$before" != "$(. "$scripts/lib.sh" && patchset)"
done
check "a round trip of it changes nothing" logged "$scripts/patches" check

newest=$(echo "$series/$UPSTREAM_VERSION"/*.patch)
cp "$newest" "$work/kept"
echo " context" >>"$newest"
check "context in a patch for the newest release alone is found" refused "may only add lines" "$scripts/patches" check
mv "$work/kept" "$newest"

echo "trailing" >>"$series/$(tail -n 1 "$series/series")"
check "a patch that was changed by hand is found" refused "round trip changes" "$scripts/patches" check
