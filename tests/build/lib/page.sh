# Runs the commands of a page of the manual, section by section, as an ordinary user in a folder of its own.
# shellcheck shell=bash
# shellcheck disable=SC2154  # The test sets these variables.
. "$(dirname "${BASH_SOURCE[0]}")/tap.sh"
bin=${PGR_BINDIR:-$build/check/bin}
[ -x "$bin/postgres" ] || die "there is no server in $bin: run \`make pg-check\`"
place=$work/home
mkdir "$place"
[ "$(id -u)" -ne 0 ] || chown "$(account)" "$place"

# The page's lines with `export` count for all commands. What they said is in $work/log.
run() { # commands
	(cd "$place" && as_account env -u PGDATABASE -u PGOPTIONS HOME="$place" LC_ALL=C.UTF-8 PATH="$bin:$PATH" \
		timeout 120 bash -e -o pipefail -c "$(grep '^export ' "$page")"$'\n'"$1") >"$work/log" 2>&1
}

follow() { # heading
	local commands
	commands=$(awk -v heading="$1" '
		/^```/ {inside = $0 == "```sh"; next}
		!inside && sub(/^#+ /, "") {here = $0 == heading}
		inside && here' "$page")
	[ -n "$commands" ] || { echo "no commands below \"$1\"" >"$work/log"; return 1; }
	run "$commands"
}

prints() { # lines joined by spaces, commands
	run "$2" && [ "$(paste -sd ' ' "$work/log")" = "$1" ]
}

server_logs() { find "$place" -maxdepth 3 -type f -name '*log'; }
at_exit+=(stop_servers)
stop_servers() {
	local file
	while read -r file; do
		run "pg_ctl -D '${file%/*}' -m immediate stop" || true
	done < <(find "$place" -maxdepth 3 -name postmaster.pid)
}
