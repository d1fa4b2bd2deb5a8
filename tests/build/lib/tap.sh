# Shared by the tests of the tooling: each reports "ok - name", "not ok - name" or "ok - name # SKIP reason".
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../../../scripts/lib.sh"

work=$(mktemp -d)
chmod 755 "$work"
failures=0
at_exit=()
finish() {
	local command
	[ "$(type -t server_logs)" != function ] || check "no server has had an undeclared incident" logs_are_calm
	for command in "${at_exit[@]}"; do $command; done
	rm -rf "$work"
	[ "$failures" -eq 0 ] || exit 1
}
trap finish EXIT

# Is the condition (a command) true? What went wrong is in $work/log.
check() { # name, command…
	local name=$1 start=$SECONDS
	shift
	if "$@"; then
		echo "ok - $name # $((SECONDS - start)) s"
	else
		echo "not ok - $name"
		failures=$((failures + 1))
		if [ -e "$work/log" ]; then sed 's/^/# /' "$work/log"; fi
	fi
}

# Servers must have no crash, restart, resync or failure that a test has not declared (tests/support/incidents.rs).
# A test with servers defines `server_logs`, which names their logs, one a line.
declares() { # log, incidents…
	echo "${@:2}" >>"$1.declared"
}
# Tells the judge that the test has killed a server, in the words of `local_group::server::KILLED`.
was_killed() { # log
	[ ! -e "$1" ] || echo 'pgr: all processes of this server were killed' >>"$1"
}
# Is the log's last postmaster gone without a word? A test that kills its machine afterwards must not excuse that.
has_vanished() { # log
	local last
	last=$(grep -saE 'LOG:  starting PostgreSQL|database system is shut down|of this server were killed' "$1" | tail -n 1) || true
	[[ $last =~ \[([0-9]+)\].*starting ]] && ! grep -qsE '^State:\s+[^ZX[:space:]]' "/proc/${BASH_REMATCH[1]}/status"
}
# Kills all processes of a network namespace. They stand still first, so that none sees another one die.
kill_namespace() { # name
	local signal
	for signal in STOP KILL; do ip netns pids "$1" | xargs -r kill -"$signal" 2>/dev/null || true; done
	[ -z "$(ip netns pids "$1")" ]
}
# shellcheck disable=SC2154  # A test with machines sets it.
switch_off() { at_last kill_namespace "$net$1"; } # machine
# Runs a command that kills servers, and tells the judge of those that were still alive.
kills_servers() { # command, machine, log…
	local log alive=()
	for log in "${@:3}"; do has_vanished "$log" || alive+=("$log"); done
	"$1" "$2" || return
	for log in "${alive[@]}"; do was_killed "$log"; done
}
# Keeps a log and its declarations for the judge, before it is emptied or removed.
keep_log() { # log
	local name=${1%/log} kept
	[ -e "$1" ] || return 0
	kept=$(mktemp "$work/kept.${name##*/}.XXXX") && cp "$1" "$kept"
	[ ! -e "$1.declared" ] || mv "$1.declared" "$kept.declared"
}
logs_are_calm() {
	local logs
	mapfile -t logs < <(server_logs && find "$work" -maxdepth 1 -name 'kept.*' ! -name '*.declared')
	(cd "$top" && $CARGO run -q --locked --profile assert --bin incidents -- "${logs[@]}") >"$work/log" 2>&1
}

# A check that the later ones depend on. After a failure, the test's `explain` shows more.
step() { # name, command…
	: >"$work/log"
	check "$@"
	[ "$failures" -ne 0 ] || return 0
	explain | sed 's/^/# /' || true
	exit 1
}
explain() { :; }
logged() { "$@" >>"$work/log" 2>&1; }

# Waits for a condition, on however slow a machine.
at_last() { # command…
	local end=$((SECONDS + 180)) tries=0
	until "$@"; do
		[ $SECONDS -lt $end ] || { echo "in vain: $*" >>"$work/log" && return 1; }
		sleep "0.$((++tries < 10 ? 1 : 3))"
	done
}

gives() { # output, command…
	local output
	output=$("${@:2}" 2>>"$work/log") && [ "$output" = "$1" ] && return
	echo "expected \"$1\", got \"$output\"" >>"$work/log"
	return 1
}

# Skips the whole file if something is missing.
needs_root_and() { # programs…
	local program
	[ "$(id -u)" -eq 0 ] || { skip "${0##*/}" "it needs root" && exit 0; }
	for program; do
		command -v "$program" >/dev/null || { skip "${0##*/}" "it needs $program" && exit 0; }
	done
}

# Puts a pgBackRest that knows PostgreSQL 18 into PATH. One that it has to build is kept.
find_pgbackrest() {
	PATH=$trees/pgbackrest:$PATH
	# Two suites may need it at the same time.
	(
		flock 9
		printf '%s\n' 'pgBackRest 2.55' "$(pgbackrest version 2>/dev/null)" | sort -CV ||
			OPTIMIZATION=0 "$top/scripts/pgbackrest" "$trees/pgbackrest" >"$work/log" 2>&1
	) 9>"$trees/pgbackrest.lock" || return 1
	hash -r
}

# Reports tests that can't run here.
skip() { # name, reason
	echo "ok - $1 # SKIP $2"
}

# A command that must fail, and say so: a regular expression in its output.
refused() { # expression, command…
	local expression=$1
	shift
	if "$@" >"$work/log" 2>&1; then
		echo "it was not refused" >>"$work/log"
		return 1
	fi
	grep -qE -- "$expression" "$work/log"
}

# Makes the Debian package in $packages, once for all tests of a run.
packages=${PGR_TEST_PACKAGES:-$work/packages}
debian_package() { compgen -G "$packages/*.deb" >/dev/null || DIST=$packages "$top/scripts/package" deb check; }

# A copy of what the scripts need, to be changed.
checkout() { # folder
	mkdir -p "$1/src/pg"
	cp -r "$top/scripts" "$top/pg-patches" "$1"
	cp -r "$top/src/pg/include" "$top/src/pg/settings.dat" "$1/src/pg"
}
