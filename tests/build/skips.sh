#!/usr/bin/env bash
# A test that can't run does not count as passed, and CI knows which skips to expect.
. "$(dirname "$0")/lib/tap.sh"

tallies() { # cargo|tap, the lines that are wanted…; the output of a suite is its input
	cat >"$work/output"
	"$top/scripts/tally" "$1" "$work/output" | diff <(printf '%b\n' "${@:2}") - >"$work/log"
}

check "ignored and skipped tests are named once, and a failed one is not" tallies cargo \
	'1 1' 'slow\tminutes' 'disks::full\tno loop device' <<'LOG'
test slow ... ignored, minutes
test disks::full ... ok
test rows ... ok
test broken ... FAILED

successes:

---- disks::full stdout ----
skipped: no loop device
skipped: no loop device

failures:

---- broken stdout ----
skipped: only poll was tested

test result: FAILED. 2 passed; 1 failed; 1 ignored; 0 measured; 0 filtered out
LOG

check "a skip is found in output that was not captured" tallies cargo '1 0' 'cuts\tit needs root' <<'LOG'
test cuts ... skipped: it needs root
ok
test levels ... ok
test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out
LOG

check "a skip in TAP is named" tallies tap '1 1' 'jdbc\tit is not installed' 'Barman\tno pip' <<'LOG'
ok 1 - skip-locked # 3 runs
ok 2 - jdbc # SKIP it is not installed
not ok 3 - node
ok - Barman # SKIP no pip
LOG

only_unexpected() {
	[ "$(printf 'integration\tspread::real\tno daemon\ngroup\tspread::real\twhy\n' | "$top/.ci/unexpected-skips")" = \
		$'group\tspread::real\twhy' ]
}
check "CI objects to a skip that is not on its list" only_unexpected
