#!/usr/bin/env bash
# A group of an earlier release on three machines is upgraded to the Debian package by the commands of the manual, while a client
# writes:
#   upgrade.sh PROGRAMS, a folder with those of the release
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/../build/lib/machines.sh"

packed() {
	package=$(unpack deb 2>>"$work/log" | tail -n 1) && [ -x "$package/postgres" ] || return 1
	# The release comes without what it has in common with the package.
	cp -r "$(dirname "$1")" "$homes/release" &&
		cp -rn "$("$package/pg_config" --sharedir)/." "$homes/release/share" &&
		cp -rn "$("$package/pg_config" --pkglibdir)/." "$homes/release/lib"
}
check "there are programs of both releases" packed "$1"
[ "$failures" -eq 0 ] || exit

# As the release's own manual has it.
# What scripts/build-release leaves out is that of the package.
programs=$homes/release/bin:$package
cat >"$homes/first" <<'SH'
export LD_LIBRARY_PATH=$1
. ../trusting
unset LD_LIBRARY_PATH
cat >>data/postgresql.conf <<'CONF'
replication_gcs = 'egcs:listen=10.0.0.1:7501'
CONF
pg_ctl -D data -l log -w start
createdb -h localhost -U postgres app
psql -h localhost -U postgres app -c 'CREATE TABLE items (id int8 PRIMARY KEY)'
psql -h localhost -U postgres app -c 'ALTER DATABASE app START REPLICATION IN GROUP app'
SH
cat >"$homes/another" <<'SH'
pg_basebackup -h 10.0.0.1 -U postgres -D data -c fast
echo "replication_gcs = 'egcs:listen=$1:7501;seeds=10.0.0.1:7501'" >>data/postgresql.conf
pg_ctl -D data -l log -w start
until pg_isready -q -h localhost -d app; do sleep 1; done
SH
begin() {
	attempt a timeout 60 bash -e "$homes/first" "$("$package/pg_config" --libdir)" &&
		attempt b timeout 60 bash -e "$homes/another" 10.0.0.2 &&
		attempt c timeout 60 bash -e "$homes/another" 10.0.0.3
}
check "three machines have a group of the release" begin
[ "$failures" -eq 0 ] || exit
begin_writes
check "a client writes" goes_on

programs=$package
check "the machines get the package one after the other" follow "Restart one after the other"
check "the client goes on after the upgrade" goes_on
creates() { ask b 'CREATE TABLE IF NOT EXISTS later (id int8 PRIMARY KEY)' >>"$work/log"; }
check "the group changes its schema" eventually creates
end_writes
for name in a b c; do check "machine $name has all $(written) rows" eventually nothing_lost "$name"; done
check "their rows are the same" rows_are_equal
ten_seconds() { [ "$(longest_wait 0)" -lt 10000 ]; }
check "the longest wait of a write was $(longest_wait 0) ms" ten_seconds
