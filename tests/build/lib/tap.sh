# Shared by the tests of the tooling: each reports "ok - name", "not ok - name" or "ok - name # SKIP reason".
# shellcheck shell=bash
. "$(dirname "${BASH_SOURCE[0]}")/../../../scripts/lib.sh"

work=$(mktemp -d)
chmod 755 "$work"
failures=0
at_exit=()
finish() {
	local command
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

# A copy of what the scripts need, to be changed.
checkout() { # folder
	mkdir -p "$1/src/pg"
	cp -r "$top/scripts" "$top/pg-patches" "$1"
	cp -r "$top/src/pg/include" "$top/src/pg/settings.dat" "$1/src/pg"
}
