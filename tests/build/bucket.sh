#!/usr/bin/env bash
# Backups in a bucket of a real S3 server, which also hangs and loses WAL; pgr backup; the requests
# that pgr run refuses; and the change of the secret.
# shellcheck disable=SC2034,SC2154,SC2317
. "$(dirname "$0")/lib/fleet.sh"
needs_root_and weed
step "there is a pgBackRest" find_pgbackrest
programs=$(unpack install | tail -n 1)
cp "$(command -v pgbackrest)" "$programs"
for name in a b c d; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	publish "$name"
	openssl rand -hex 32 | install -m 600 -o "$(account)" /dev/stdin "$homes/$name/secret"
	[ "$name" = a ] || cp "$homes/a/secret" "$homes/$name/secret"
done
at_exit=('crash d' "${at_exit[@]}")

store() { ip netns pids "${net}d" | xargs -r -I PID grep -lsx weed /proc/PID/comm | cut -d / -f 3; }
make_bucket() {
	on d curl -sSfk --noproxy '*' -m 10 -X PUT --aws-sigv4 aws:amz:here:s3 -u key:secret \
		-H "x-amz-content-sha256: $(sha256sum </dev/null | cut -d ' ' -f 1)" "https://d:8334/backups"
}
serve() {
	mkdir "$work/store"
	openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=d -keyout "$work/key" -out "$work/certificate"
	echo '{"identities": [{"name": "pgr", "credentials": [{"accessKey": "key", "secretKey": "secret"}],
		"actions": ["Admin", "Read", "List", "Write"]}]}' >"$work/s3.json"
	ip netns exec "${net}d" weed server -dir="$work/store" -ip=10.0.0.4 -master.volumeSizeLimitMB=256 -volume.max=20 \
		-s3 -s3.port.https=8334 -s3.config="$work/s3.json" -s3.key.file="$work/key" -s3.cert.file="$work/certificate" \
		>"$work/store.log" 2>&1 &
	at_last make_bucket
}
step "an S3 server has a bucket" logged serve
cat >"$homes/bucket.conf" <<'CONF'
[global]
repo1-type=s3
repo1-path=/group
repo1-s3-bucket=backups
repo1-s3-endpoint=d:8334
repo1-s3-region=here
repo1-s3-uri-style=path
repo1-s3-key=key
repo1-s3-key-secret=secret
repo1-storage-verify-tls=n
compress-type=none
proces-max=2
CONF
export POSTGRES_DB=app POSTGRES_PASSWORD=x PGPASSWORD=x POSTGRES_INITDB_ARGS=--wal-segsize=1
bucket=(--backup-config "$homes/bucket.conf")
member() {
	local own=()
	[ "$1" != a ] || own=("${bucket[@]}")
	on "$1" pgr run -D data --peers a,b,c --secret-file secret --form "${own[@]}"
}
is_ready() { logged on "$1" pgr wait -D data --timeout 0; }
status() { on a pgr status -D data; }
is_sound() { at_last logged status; }
formed() {
	each boot a b c && is_whole && says a 'took a full backup' && is_sound &&
		logged ask a 'CREATE TABLE items (id int4)'
}
step "the machines form a group, and one backs it up" formed
step "a warning of pgBackRest reaches the log, with the time" says a \
	"^pgr: pgbackrest .*WARN: configuration file contains invalid option 'proces-max' \[20[0-9-]+ [0-9:.]+ UTC\]$"

switch() { # prints the segment
	ask a 'INSERT INTO items VALUES (1)' >/dev/null && ask a 'SELECT pg_walfile_name(pg_switch_wal())'
}
is_archived() { [ -e "${data_of[a]}/pg_wal/archive_status/$1.done" ] || [ ! -e "${data_of[a]}/pg_wal/$1" ]; }
archived() { segment=$(switch) && at_last is_archived "$segment"; }
prints() { on "${@:2}" >"$work/printed" 2>>"$work/log" && logged cat "$work/printed" && grep -qE "$1" "$work/printed"; }
step "pgr backup now takes a backup" prints '^took a diff backup' a pgr backup now -D data
step "it is refused where nobody takes backups" refused 'does not run under' on b pgr backup now -D data
listed() {
	archived && prints '^restores to any time from .* until before .*, and to GID' d pgr backup list "${bucket[@]}"
}
step "pgr backup list tells the times that can be restored" at_last listed
# The WAL creates a tablespace whose folder is that of a live member.
verified() {
	local before
	on a mkdir space && logged ask a "CREATE TABLESPACE space LOCATION '$homes/a/space'" &&
		archived && before=$(find "$homes/a/space" -printf '%p %C@\n') &&
		prints 'right checksums' a pgr backup verify "${bucket[@]}" --scratch trial && [ ! -e "$homes/a/trial" ] &&
		gives "$before" find "$homes/a/space" -printf '%p %C@\n' && logged ask a 'DROP TABLESPACE space'
}
step "pgr backup verify restores beside a member, and leaves nothing" verified
step "it takes no folder that has files" refused 'must be empty' on a pgr backup verify "${bucket[@]}" --scratch data

frozen() {
	on b pgr wait -D data --members 4 --timeout 33 2>"$work/waiting" &
	store | xargs kill -STOP && logged switch &&
		refused 'its shutdown would wait for its archive' on a pgr restart -D data &&
		at_last refused 'member . fails to archive its WAL: [0-9]+ files wait' status
}
step "a store that hangs shows in the status, and no restart begins" frozen
step "a command that waits says what for" at_last grep -q 'still at it after 30 s: only 3 of 4' "$work/waiting"
thawed() { store | xargs kill -CONT && is_sound; }
step "the status is clean when it is back" thawed

has_backups() { [ "$(grep -c 'took a diff backup' "$homes/a/log")" = "$1" ]; }
# With this limit, pgBackRest drops a segment and reports success.
with_gap() {
	echo archive-push-queue-max=1 >>"$homes/bucket.conf" && archived &&
		sed -i '$d' "$homes/bucket.conf" && archived || return 1
	says a 'the archive has a gap at segment' && at_last has_backups 2 && is_sound && archived &&
		prints 'right checksums' d pgr backup verify "${bucket[@]}" &&
		gives 2 count_periods
}
count_periods() { on d pgr backup list "${bucket[@]}" | grep -c '^restores'; }
step "a gap in the archive starts a new backup" logged with_gap

with_loss() {
	local stanza backup
	read -r stanza _ <"${data_of[a]}/pgr.stanza" &&
		backup=$(on d pgr backup list "${bucket[@]}" | grep -oE '^[0-9-]+F ') &&
		on d pgbackrest repo-rm --config="$homes/bucket.conf" --recurse "backup/$stanza/${backup% }/bundle" &&
		prints "^files of backup $backup" d pgr backup list "${bucket[@]}" &&
		prints '^took a full backup' a pgr backup now -D data
}
step "a backup whose files are gone gives way to a full one" logged with_loss
unopenable() {
	local file
	# The member's own workers may try to enter it, too.
	declares "$homes/a/log" Restart
	ask a 'CREATE DATABASE damaged' &&
		file=${data_of[a]}/base/$(ask a "SELECT oid FROM pg_database WHERE datname = 'damaged'")/PG_VERSION &&
		ask a CHECKPOINT && mv "$file" "$work/version" && on a pgr backup now -D data &&
		refused 'checking the databases: database damaged' on d pgr backup verify "${bucket[@]}" &&
		mv "$work/version" "$file" && ask a 'DROP DATABASE damaged' && on a pgr backup now -D data
}
step "pgr backup verify fails if a database does not open" logged unopenable

# The member commits in a database of its own after the target, before it applies an earlier row.
behind() {
	local moment own=(on a psql -U postgres own -c) point="'replication-apply'"
	on a psql -U postgres app -c 'SET replication_local_databases = own' -c 'CREATE DATABASE own' &&
		"${own[@]}" "CREATE EXTENSION injection_points; SELECT injection_points_attach($point, 'wait')" &&
		ask b "SELECT pg_sleep_until(now() + '2s')" && ask b 'INSERT INTO items VALUES (2)' &&
		moment=$(ask b 'SELECT pg_replication_now()') && "${own[@]}" 'CREATE TABLE later ()' &&
		"${own[@]}" "SELECT injection_points_detach($point), injection_points_wakeup($point)" &&
		is_whole && at_last archived &&
		refused 'short of its target' on d pgr backup verify "${bucket[@]}" --to "$moment"
}
step "a restore that would end short of its target is refused" logged behind

# As DROP DATABASE leaves it when it is interrupted.
half_dropped() {
	local moment
	on a psql -U postgres own -c "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'own'" &&
		moment=$(ask a 'SELECT pg_replication_now()') && archived &&
		refused 'database own is half dropped at the target; restore to a GID' \
			on d pgr backup verify "${bucket[@]}" --to "$moment" &&
		on d pgr backup verify "${bucket[@]}" 2>&1 | tee "$work/printed" &&
		grep -q 'warning: database own is half dropped' "$work/printed" && ask a 'DROP DATABASE own'
}
step "a restore to a time with a half-dropped database is refused, and one of the latest state warns" logged half_dropped

# The last backup gets the notes of release 0.5.0, and the time of a clock that is behind.
date_backup() { # its start
	local stanza backup
	read -r stanza _ <"${data_of[a]}/pgr.stanza" &&
		backup=$(on d pgr backup list "${bucket[@]}" | grep -oE '^[0-9-]+F[_0-9D-]*' | tail -n 1) &&
		on d pgbackrest annotate --config="$homes/bucket.conf" --log-level-file=off --stanza="$stanza" --set="$backup" \
			--annotation=last-commit= --annotation=time-before="$1"
}
next_xid() { ask a CHECKPOINT >/dev/null && ask a 'SELECT next_xid FROM pg_control_checkpoint()'; }
# Sets `before` and `begun`, commits, and backs up. It fails if autovacuum, say, commits during the
# backup: PostgreSQL itself would refuse to stop there, and pgr's check would not be reached.
commit_before() { # command that backs up…
	local xid
	begun=$EPOCHSECONDS
	before=$(ask a 'SELECT pg_replication_now()') && ask a 'INSERT INTO items VALUES (3)' &&
		xid=$(next_xid) && "$@" && gives "$xid" next_xid
}
misdated() {
	local before after begun
	at_last commit_before on a pgr backup now -D data &&
		after=$(ask a 'SELECT pg_replication_now()') && archived && date_backup $((begun - 600)) &&
		prints 'right checksums' d pgr backup verify "${bucket[@]}" --to "$after" &&
		refused 'past its target, after GID' on d pgr backup verify "${bucket[@]}" --to "$before" &&
		refused 'past its target, after GID' on d timeout 170 pgr run -D past --health off "${bucket[@]}" \
			--backup-interval off --group copy --restore main --restore-to "$before" &&
		date_backup "$begun"
}
step "a restore that would end past its target is refused" logged misdated
# The member begins a new stanza, which lacks the last commit of its backup.
begin_stanza() {
	local segment
	segment=$(ask a "SELECT pg_walfile_name(pg_switch_wal() - 1) FROM pg_create_restore_point('p')") && at_last is_archived "$segment" &&
		rm "${data_of[a]}/pgr.stanza" && at_last test -e "${data_of[a]}/pgr.stanza" &&
		read -r stanza _ <"${data_of[a]}/pgr.stanza" && says a "took a full backup in stanza $stanza"
}
misdated_first() {
	local before stanza begun
	at_last commit_before begin_stanza && archived && date_backup $((begun - 600)) &&
		refused 'past its target, after GID' on d pgr backup verify "${bucket[@]}" --to "$before" "$stanza" &&
		date_backup "$begun"
}
step "it is also refused if only another stanza can tell" logged misdated_first

copy() { on d pgr run -D data --health off "${bucket[@]}" --backup-interval off --group copy --restore main "$@"; }
# A backup's end is known only to the second.
restored() {
	local moment
	ask a 'CREATE DATABASE shop' && ask a "SELECT pg_sleep_until(now() + '2s')" &&
		moment=$(ask a 'SELECT pg_replication_now()') &&
		ask a 'DROP DATABASE shop' && archived && new_log d || return 1
	copy --restore-to "$moment" >>"$homes/d/log" 2>&1 &
	says d 'of group copy is online' && on d psql -U postgres shop -c SELECT && signal TERM d && wait $!
}
step "a restore to just before DROP DATABASE has the database" logged restored
step "another target is refused on that folder" refused 'it has the restore of main to 20' copy --restore-to 1

change_secret() { echo "$new" >"$homes/$1/secret" && says "$1" 'the secret has changed'; }
half_changed() {
	new=$(openssl rand -hex 32)
	change_secret c && at_last refused 'members differ in their secret' status &&
		refused 'differ in their secret' on a pgr restart -D data && halt c && boot c && is_whole
}
step "a member with a new secret restarts, and the status names the difference" half_changed
has_only_new() { [ ! -e "${data_of[$1]}/pgsql_tmp.former_secret" ]; }
changed() {
	each change_secret a b && each 'at_last has_only_new' a b c && is_sound &&
		attempt a pgr restart -D data --grace 0
}
step "one edit on each machine changes the secret" changed

# The session ends only with its server.
unplanned() {
	attempt a pgr config set replication_pool_timeout 1h -D data || return 1
	on d psql -h b -U postgres app -c 'SELECT pg_sleep(3600)' >>"$work/log" 2>&1 &
	at_last answers b "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'" 1 &&
		halt b && says b 'the stop cuts transactions: 1 '
}
step "a signal without a drain gives pools no time" unplanned
