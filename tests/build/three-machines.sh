#!/usr/bin/env bash
# The commands of docs/setup.md for three machines, as they are written there, with programs of both packages. Then
# machines are lost. A client writes all the time, and finds every row that was acknowledged.
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/lib/machines.sh"

packed() {
	archive=$(unpack tar 2>>"$work/log" | tail -n 1) && debian=$(unpack deb 2>>"$work/log" | tail -n 1) && [ -x "$archive/postgres" ] && [ -x "$debian/postgres" ]
}
check "there are packages" packed
[ "$failures" -eq 0 ] || exit
programs=$archive
check "three machines with the archive make a group" follow "On three machines"
[ "$failures" -eq 0 ] || exit
begin_writes
check "a client writes" goes_on
end_writes
for name in a b c; do check "machine $name has all $(written) rows" eventually nothing_lost "$name"; done
for name in a b c; do lose "$name"; done

programs=$debian
check "three machines with the Debian package make a group" follow "On three machines"
[ "$failures" -eq 0 ] || exit
begin_writes
check "a client writes" goes_on
check "the machines are restarted one after the other" follow "Restart one after the other"
check "the client goes on after the restarts" goes_on

lose c
check "a lost machine is removed" attempt a timeout 120 pgr remove 'host=localhost user=postgres dbname=app' 3
check "another one takes its place" follow "On three machines" c
check "the client goes on with the new machine" goes_on
members() { [ "$(ask c 'SELECT count(*) FROM pg_stat_replication_members WHERE connected')" = 3 ]; }
check "the group has three members" members

restore=$(
	cat <<'SH'
pg_basebackup -h 10.0.0.2 -U postgres -D backup -c fast
cat >>backup/postgresql.auto.conf <<'CONF'
replication_gcs = ''
archive_mode = off
restore_command = 'false'
recovery_target = 'immediate'
recovery_target_action = 'promote'
CONF
touch backup/recovery.signal
pg_ctl -D backup -l backup.log -w start
pg_dump -h localhost -U postgres -t items app >items.sql
SH
)
check "a backup is restored beside the group" attempt d timeout 120 bash -ec "$restore"
restored() { grep -qx 1 "$homes/d/items.sql"; }
check "it has the first row" restored

end_writes
in_step() { [ "$(ask a 'SELECT count(*) FROM items')" = "$(ask b 'SELECT count(*) FROM items')" ]; }
check "the members are in step" eventually in_step
check "their rows are the same" rows_are_equal
kill_all b
kill_all c
alone() { [ "$(ask a 'SELECT state FROM pg_stat_replication_group')" = no_quorum ]; }
check "the last machine notices that it is alone" eventually alone
check "it goes on as a group of its own" attempt a timeout 120 psql -X -v ON_ERROR_STOP=1 -h localhost -U postgres app \
	-c 'ALTER DATABASE app ABANDON REPLICATION' -c 'ALTER DATABASE app ALLOW WRITES' -c 'ALTER SYSTEM START REPLICATION IN GROUP app2'
writes_alone() { ask a 'INSERT INTO items VALUES (0)' >>"$work/log"; }
check "it takes writes" writes_alone
check "none of $(written) acknowledged rows is lost" nothing_lost a
