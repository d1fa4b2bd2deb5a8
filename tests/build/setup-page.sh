#!/usr/bin/env bash
# The commands of docs/setup.md, as they are written there: three members, and back out.
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/lib/tap.sh"
bin=$build/check/bin
[ -x "$bin/postgres" ] || die "there is no server in $bin: run \`make pg-check\`"
place=$work/home
mkdir "$place"
[ "$(id -u)" -ne 0 ] || chown "$(account)" "$place"
{
	echo 'set -e'
	awk '/^```sh$/ {inside = 1; next} /^```$/ {inside = 0} inside' "$top/docs/setup.md"
} >"$work/commands"
run() { (cd "$place" && as_account env -u PGDATABASE -u PGOPTIONS HOME="$place" LC_ALL=C.UTF-8 PATH="$bin:$PATH" "$@"); }
server_logs() { find "$place" -maxdepth 2 -name 'm?.log'; }
at_exit+=("stop_servers")
stop_servers() {
	local member
	for member in m1 m2 m3; do run pg_ctl -D "group/$member" -m immediate stop >/dev/null 2>&1 || true; done
}
check "the page has commands" [ "$(wc -l <"$work/commands")" -gt 30 ]
check "they lead to three members and back out" run timeout 300 bash "$work/commands"
# Member 2 joins as an empty server, by taking a copy.
declares "$place/group/m2.log" Resync
said() { grep -qF -- "$1" "$work/log"; }
run timeout 60 pg_ctl -D group/m1 -l group/m1.log -w start >"$work/log" 2>&1
run psql -XAt -h 127.0.0.1 -p 5501 -U postgres app -c 'SELECT name FROM items' >"$work/log" 2>&1
check "a row of member 2 is on member 1" said 'from member 2'
check "the last server has a database of its own" said 'alone'
