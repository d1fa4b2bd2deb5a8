#!/usr/bin/env bash
# Backups and restores give all the data or fail, and show it to nobody else.
# shellcheck disable=SC2016,SC2154,SC2317
. "$(dirname "$0")/lib/page.sh"
needs_root_and setpriv
step "there is a pgBackRest" find_pgbackrest
explain() { tail -n 20 "$place"/*.log; }
page=$work/environment
cat >"$page" <<EOF
export POSTGRES_PASSWORD=x PGPASSWORD=x PGUSER=postgres PGHOST=127.0.0.1 PGR_HEALTH=off
export POSTGRES_INITDB_ARGS=--wal-segsize=1 PGR_SECRET=$(openssl rand -hex 32) PGR_BACKUP_CONFIG=$place/backup.conf
EOF
printf '%s\n' '[global]' "repo1-path=$place/repository" "lock-path=$place/lock" compress-type=none >"$place/backup.conf"
run 'mkdir repository'

command_of() { # name, number, flags
	echo "pgr run -D $1 --port 565$2 --listen 127.0.0.1:765$2 $3 -- -h 127.0.0.1 -k $place -c unix_socket_permissions=0700"
}
says() { at_last grep -qsE -- "$2" "$place/$1.log"; } # name, expression
# The log is emptied first, so that the line of an earlier server does not count.
serve() { run ": >$1.log; $(command_of "$@") >>$1.log 2>&1 & echo \$! >$1.pid" && says "$1" '^pgr: member .* is online'; }
is_gone() { [ ! -e "/proc/$1" ] || grep -qs '^State:.Z' "/proc/$1/status"; }
halt() { # name
	local pid
	pid=$(cat "$place/$1.pid") && rm "$place/$1.pid" && kill "$pid" && at_last is_gone "$pid"
}
halt_all() { for file in "$place"/*.pid; do [ ! -e "$file" ] || halt "$(basename "$file" .pid)"; done; }
at_exit=(halt_all "${at_exit[@]}")
fails() { ! run "$2" && grep -qE -- "$1" "$work/log"; } # expression, commands
live() { run "psql -p 5651 -XAtq -v ON_ERROR_STOP=1 <<<\"$1\""; }
archived() {
	live "SELECT pg_walfile_name(pg_switch_wal() - 1) FROM pg_create_restore_point('p')" && segment=$(cat "$work/log") &&
		at_last live "SELECT 1 / (last_archived_wal >= '$segment')::int4 FROM pg_stat_archiver"
}
restores() { # source, rows
	rm -rf "$place/copy" && serve copy 2 "--backup-interval off --group copy --restore $1" &&
		prints "$2" 'psql -p 5652 -XAtqc "SET enable_seqscan = off" -c "SELECT id FROM items WHERE id > 0 ORDER BY 1"'
}
is_refused() { rm -rf "$place/copy" && fails "$1" "$(command_of copy 2 "--backup-interval off --group copy --restore $2")"; }

filled() {
	serve live 1 --form && says live 'took a full backup' &&
		live "CREATE TABLE items (id int4 PRIMARY KEY); INSERT INTO items VALUES (1);
			CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=5659' PUBLICATION p WITH (connect = false);
			ALTER SUBSCRIPTION feed ENABLE" &&
		run 'sed -i "1i local all all trust" live/pg_hba.conf; pgr backup now -D live' &&
		live 'INSERT INTO items VALUES (2)' && archived
}
step "a group has a full backup, a diff and later rows" filled

# The programs that pgr calls note what others could enter while they run.
watched() {
	run 'mkdir -m 755 scratch spies temporary' || return 1
	install -m 755 /dev/stdin "$place/spies/pgbackrest" <<-EOF
		#!/bin/sh
		[ "\$1" != repo-get ] || stat -c %a $place/temporary/* $place/scratch >>$place/modes
		exec $(command -v pgbackrest) "\$@"
	EOF
	run 'TMPDIR=$PWD/temporary PATH=$PWD/spies:$PATH pgr backup list' && gives 700 sed -n 1p "$place/modes" &&
		rm "$place/modes" && { run 'PATH=$PWD/spies:$PATH pgr backup verify --scratch scratch' & } && trial=$! &&
		at_last grep -qs '^/proc/self/fd' "$place/scratch/pgr.initdb/postmaster.pid" && wait "$trial" &&
		gives 700 sort -u "$place/modes" && gives 755 stat -c %a "$place/scratch"
}
check "a listing and a trial keep their files and their socket in a closed folder" watched

without_diff() {
	local diff
	diff=$(echo "$place"/repository/backup/main-*/*D)
	mv "$diff/bundle" "$work/bundle" && restores main '1 2' && says copy 'restoring backup [0-9-]+F of' &&
		mv "$work/bundle" "$diff/bundle"
}
step "a restore takes the full backup if files of the diff are gone" without_diff
check "its subscription is disabled" prints f 'psql -p 5652 -XAtc "SELECT subenabled FROM pg_subscription"'
check "and its log says how to enable that" says copy 'ALTER SUBSCRIPTION feed ENABLE in database postgres'
step "the copy stops" halt copy

damaged() {
	live "CHECKPOINT; SELECT pg_relation_filepath('items_pkey')" && index=$place/live/$(cat "$work/log") &&
		cp "$index" "$work/index" && printf damage | dd of="$index" bs=1 seek=12000 conv=notrunc status=none &&
		fails 'wrong checksum' 'pgr backup now --full -D live'
}
step "a backup with a damaged page fails" damaged
check "so does the status" fails 'fails to take backups' 'pgr status -D live'
check "and the listing" fails 'has a damaged page' 'pgr backup list'
sound_restore() { live 'CREATE TABLE later ()' && archived && restores main '1 2' && halt copy; }
step "a restore takes the sound backup before it" sound_restore
mended() { cat "$work/index" >"$index" && run 'pgr backup now -D live && pgr backup list && pgr status -D live'; }
step "the next sound backup ends that" mended

renamed() {
	archived && live 'ALTER DATABASE postgres STOP REPLICATION; ALTER SYSTEM START REPLICATION IN GROUP next' &&
		says live 'took a full backup in stanza next' && live 'INSERT INTO items VALUES (3)' && archived && halt live
}
step "the group goes on under another name" renamed
check "its former name is refused" is_refused 'gone on under another name, with later commits: next' main
former() { restores "$(basename "$place"/repository/backup/main-*)" '1 2' && halt copy; }
check "its stanza is not" former
latest() { restores next '1 2 3' && halt copy; }
check "the new name has all rows" latest

declares "$place/new.log" Resync
with_tablespace() {
	run 'mkdir space' && serve spaced 1 '--group spaced --form' &&
		live "CREATE TABLESPACE space LOCATION '$place/space'; CREATE TABLE far () TABLESPACE space" &&
		serve new 2 '--group spaced --peers 127.0.0.1:7651,127.0.0.1:7652 --advertise 127.0.0.1:7652' &&
		says new 'took a full backup'
}
check "a member that has got a tablespace with its copy takes backups" with_tablespace
