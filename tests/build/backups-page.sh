#!/usr/bin/env bash
# The commands of docs/backups.md for other tools, as they are written there; month.sh has those for
# --backup-dir. Barman restores to times before and after a new copy.
# shellcheck disable=SC2016
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/lib/page.sh"
page=$top/docs/backups.md
# Empty servers join by taking a copy.
for member in m2 m3; do declares "$place/$member.log" Resync; done

barman=$trees/barman
install_barman() {
	[ ! -x "$barman/bin/barman" ] || return 0
	# The account can run the system's Python. The binary psycopg2 spares a compilation.
	/usr/bin/python3 -m venv "$barman" &&
		"$barman/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$top/tests/build/lib/barman.txt"
}

timeline() { run "psql -p $1 -d postgres -Atc 'SELECT timeline_id FROM pg_control_checkpoint()'" && tail -n 1 "$work/log"; }
timelines_differ() { [ "$(for port in "$@"; do timeline "$port"; done | sort -u | wc -l)" -eq $# ]; }
# Member 3 has this row at the time in the file, and loses it afterwards.
accident() { # row, file
	run "psql -p 5603 -c \"INSERT INTO items VALUES ('$1')\"
		psql -p 5603 -Atc 'SELECT now()' >$2
		psql -p 5603 -c \"DELETE FROM items WHERE name = '$1'\""
}
barman_restores() { # file with a time, rows
	run "rm -rf restored; cp $1 moment; psql -p 5603 -c \"SELECT pg_create_restore_point('p')\"" &&
		follow "Restore with Barman" && prints "$2" 'sort items.txt'
}
new_copy() {
	declares "$place/m3.log" Failure
	run "psql -p 5603 -c 'CREATE EXTENSION injection_points' -c \"SELECT injection_points_attach('replication-apply', 'error')\"
		psql -c \"INSERT INTO items VALUES ('copied')\"
		until grep -q 'the data was replaced' m3.log && psql -p 5603 -c SELECT; do sleep 0.1; done"
}

check "a group archives its WAL" follow "Back up with other tools"
[ "$failures" -eq 0 ] || exit
check "it has three databases" run 'createdb shop; createdb crm'
check "the member has a setting in postgresql.auto.conf" run "psql -p 5602 -c 'ALTER SYSTEM SET archive_mode = on'"
check "a backup is restored to a point in time" follow "Restore to a point in time"
check "its timeline is not in the archive" run \
	'file=$(ls backup/pg_wal | grep "history$" | tail -n 1); [ ! -e "archive/$file" ]'
check "the dropped table is back" prints saved "psql -p 5603 -Atc 'TABLE items'"

if install_barman >"$work/log" 2>&1; then
	PATH=$barman/bin:$PATH
	check "Barman backs up a member" follow Barman
	check "a row is lost" accident before before
	check "Barman restores it" barman_restores before "before saved"
	check "the member takes a new copy by itself" new_copy
	check "Barman backs it up again" follow "After a resync"
	check "another row is lost" accident after after
	check "Barman restores to a time after the new copy" barman_restores after "after copied saved"
	check "and to a time before it" barman_restores before "before saved"
	check "Barman finds nothing wrong" run 'barman check member3'
else
	skip Barman "it can't be installed here: $(tail -n 1 "$work/log")"
fi

check "a standby follows a member" follow Standbys
check "an existing member takes a timeline" follow "A timeline for an existing member"
check "it has left the first one" [ "$(timeline 5601)" -gt 1024 ]
check "a snapshot becomes a member" follow Snapshots
check "all members have different timelines" timelines_differ 5601 5602 5603 5604
check "no archiver has failed" prints "0 0 0 0" \
	"for p in 5601 5602 5603 5604; do psql -p \$p -d postgres -Atc 'SELECT failed_count FROM pg_stat_archiver'; done"

if find_pgbackrest; then
	check "pgBackRest backs up and restores a member" follow pgBackRest
	check "with the last row, and without its identity" run 'grep -x archived items.txt && [ ! -e recovered/pg_group/identity ]'
else
	skip pgBackRest "it can't be built here: $(tail -n 1 "$work/log")"
fi
