# Shared by the scripts here: places, messages, the account that runs servers.
# shellcheck shell=bash

set -euo pipefail
# What root builds, the account must be able to read.
umask 022
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
build=$top/build
JOBS=${JOBS:-$(nproc)}
CARGO=${CARGO:-cargo}
# One for all: crates that the server, pgr and tests share are compiled once a profile.
export CARGO_TARGET_DIR=$build/target
# Programs that `.ci/install` has fetched.
PATH=$PATH:$build/tools/conda/bin
# Otherwise ccache preprocesses each new file, and the compiler does so again.
export CCACHE_DEPEND=1
# PostgreSQL's Makefiles make the generated headers only at the top level of make.
unset MAKELEVEL MAKEFLAGS MFLAGS MAKEOVERRIDES

say() { printf '\033[1m%s\033[0m\n' "== $*"; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }

descendants() { # process
	local child
	for child in $(pgrep -P "$1"); do echo "$child" && descendants "$child"; done
}

# shellcheck source=../pg-patches/UPSTREAM
. "$top/pg-patches/UPSTREAM"

# The patches in their order. Those for one release come first, because they may rely on its line numbers.
patches_for() { # version
	(cd "$top/pg-patches" && LC_ALL=C && printf '%s\n' "$1"/*.patch && cat series)
}

# The version of PostgreSQL in an installation.
version_in() { "$1/bin/pg_config" --version | cut -d ' ' -f 2; } # prefix

# Identifies the releases and all that is added to their trees; a server links only a library with the same.
patchset() {
	(
		cd "$top/pg-patches" && LC_ALL=C && cat UPSTREAM series ./*/*.patch && xargs cat <series
		cd "$top" && cat src/pg/include/replication/*.h src/pg/settings.dat scripts/generate-settings
	) | sha256sum | cut -c1-16
}

# PostgreSQL refuses to run as root: who runs it then.
account() {
	if [ "$(id -u)" -ne 0 ]; then id -un; return; fi
	if [ -n "${PGR_USER:-}" ]; then echo "$PGR_USER"; return; fi
	if id postgres >/dev/null 2>&1; then echo postgres; else echo nobody; fi
}
as_account() {
	if [ "$(id -u)" -eq 0 ]; then
		setpriv --reuid "$(account)" --regid "$(id -g "$(account)")" --clear-groups "$@"
	else
		"$@"
	fi
}

# The folder of the source and object trees: build/, unless the checkout lies below a folder that is
# closed to the account (root's home), which runs PostgreSQL's suites in them.
tree_folder() {
	mkdir -p "$build"
	if as_account test -x "$build"; then echo "$build"; return; fi
	kept_folder "$(sha256sum <<<"$top" | cut -c1-12)"
}
# A folder outside of the checkout.
kept_folder() { # name
	local folder=/var/tmp/postgres-r-$1
	mkdir -p "$folder"
	# Anybody may make folders there: take only our own.
	if [ ! -O "$folder" ] || [ -L "$folder" ]; then die "$folder belongs to somebody else"; fi
	echo "$folder"
}
trees=$(tree_folder)

# The prefix of an installation that the account can use; `test` and `tests/build` make it.
temp_install() { echo "$trees/obj-$1/tmp_install$build/$1"; }
