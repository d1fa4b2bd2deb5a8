#!/usr/bin/env bash
# A month in the life of three machines under pgr run, with a client that writes all the time. The
# operator's commands come from the manual, and are counted.
# shellcheck disable=SC2034,SC2154,SC2317,SC2016
. "$(dirname "$0")/lib/fleet.sh"
find_pgbackrest || { skip "${0##*/}" "it needs pgBackRest: $(tail -n 1 "$work/log")" && exit 0; }
programs=$(unpack install | tail -n 1)
cp "$(command -v pgbackrest)" "$programs"
repository=$homes/mnt/backups
install -d -o "$(account)" "$repository"
echo 'mount --bind "$HOME/../mnt" /mnt' >>"$homes/boot"
at_exit=('crash d' "${at_exit[@]}")

export PGPASSWORD=x PGBACKREST_COMPRESS_LEVEL=1
old=$(openssl rand -hex 32) new=$(openssl rand -hex 32)
save() { echo "$3" | install -m 600 -o "$(account)" /dev/stdin "$homes/$1/$2"; } # machine, file, text
for name in a b c; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	publish "$name"
	save "$name" secret "$old" && save "$name" old "$old" && save "$name" new "$new"
	save "$name" password x
done

recipe() { # page, heading, number of the block
	awk -v heading="$2" -v wanted="${3:-1}" '
		/^```/ {inside = $0 == "```sh" && here && ++blocks == wanted; fenced = $0 != "```"; next}
		!fenced && sub(/^#+ /, "") {here = $0 == heading}
		inside' "$top/docs/$1.md" | grep .
}
target() { sed "s/--restore-to '.*'/--restore-to '$1'/"; }
# The lines of a here-document are no commands.
count() { commands=$((commands + $(sed "/<<'END'/,/^END/{/<<'END'/!d}" <<<"$1" | wc -l))); }
operate() { # machine, commands
	count "$2" && attempt "$1" env -u PGPASSWORD PGDATA=data POSTGRES_PASSWORD_FILE=password \
		bash -e -o pipefail -c "$2"
}
member() { on "$1" bash -c "$command"; }
start() { count "$command" && boot "$1"; }
task() { # name, command…
	commands=0
	step "$@"
	echo "$commands	$1" >>"$work/counts"
}
is_ready() { on "$1" pgr wait -D data --timeout 2 2>>"$work/log"; }

# The stanza of a machine, and what its scheduler tells: "state last=… every=…".
stanza() { cut -d ' ' -f 1 "${data_of[$1]}/pgr.stanza"; }
told() {
	ask "$1" "SET replication_activity = member; SELECT substr(application_name, 14)
		FROM pg_stat_activity WHERE application_name ^@ 'pgr backups: '" | tail -n 1
}
tells() { [[ $(told "$1") =~ ^$2 ]]; } # machine, expression
has_backup_after() { tells "$2" '[a-z]+ last=([0-9]+)' && [ "${BASH_REMATCH[1]}" -gt "$1" ]; }
back_up_again() { each "at_last has_backup_after $EPOCHSECONDS" "$@"; }
are_backed_up() { each 'at_last has_backup_after 0' "$@"; }
has_archived() { # machine; all that it has written
	local segment
	segment=$(ask "$1" 'SELECT pg_walfile_name(pg_switch_wal() - 1)') &&
		at_last test -e "${data_of[$1]}/pg_wal/archive_status/$segment.done"
}

formed() {
	command=$(recipe backups 'Turn on backups') && each start a b c && is_whole &&
		are_backed_up a b c && logged ask a 'CREATE TABLE items (id int8 PRIMARY KEY);
			CREATE TABLE orders AS SELECT generate_series(1, 100) id'
}
task "a group with backups is formed" formed
first=$(each stanza a b c)
url="postgresql://postgres@a,b,c/app?${url#*\?}"
begin_writes
step "a client writes" writes_on

rejects() { refused 'pg_hba.conf rejects' on d psql -h "$1" -U intern app -c ''; }
ruled() { operate a "$(recipe configuration 'Rules of access' | grep -v 'config get')" && each rejects a b c; }
task "a new rule" ruled
has_setting() { gives 10 ask "$1" 'SHOW max_prepared_transactions'; }
restarted_all() {
	local lines
	lines=$(cat "$homes"/[abc]/log | grep -c no_quorum)
	operate b "$(recipe configuration 'Parameters that need a restart' | sed 's/--pending/& --grace 0/')" &&
		writes_on && each has_setting a b c &&
		[ "$(cat "$homes"/[abc]/log | grep -c no_quorum)" = "$lines" ] &&
		gives 'members restarted: 0' on a pgr restart -D data --pending
}
task "a setting that needs a restart, which never costs the majority" restarted_all
is_configured() { rejects "$1" && has_setting "$1"; }

has_secret() { cmp -s "$homes/$1/secret" "${data_of[$1]}/pg_group.secret"; }
rotated() {
	local line name lines
	mapfile -t lines < <(recipe security 'Change the secret')
	for line in "${lines[@]}"; do
		for name in a b c; do operate "$name" "$line" || return 1; done
		each 'at_last has_secret' a b c || return 1
	done
	gives "$new" cat "${data_of[b]}/pg_group.secret" && writes_on
}
task "a new secret" rotated
step "the members have kept their stanzas" gives "$first" each stanza a b c

wiped() { wipe b && start b && is_whole && writes_on && is_configured b; }
task "a wiped machine" wiped
resynced() {
	declares "$homes/c/log" Failure Resync
	logged ask c 'CREATE EXTENSION injection_points' &&
		logged ask c "SELECT injection_points_attach('replication-apply', 'error')" &&
		says c 'the data was replaced' && is_whole && writes_on
}
step "another member takes a new copy" resynced
has_new_stanza() { ! grep -qxF "$(stanza "$1")" <<<"$first" && has_backup_after 0 "$1"; }
step "both begin a new stanza" each 'at_last has_new_stanza' b c

# Backups in quick succession take all of a small machine, so members take them only for a while.
back_up_every() { halt "$2" && PGR_BACKUP_INTERVAL=$1 boot "$2" && gets_ready "$2"; } # interval, machine
lost() {
	back_up_every 20s c && is_whole && has_archived a && wipe a && writes_on &&
		in_gap=$(on b psql -XqAt -U postgres app -c 'INSERT INTO orders VALUES (101)' \
			-c 'SHOW replication_last_gid') &&
		logged ask b 'INSERT INTO orders VALUES (102)' && back_up_again c && has_archived b &&
		back_up_every 1d c && gets_ready b && writes_on
}
task "the loss of the member with the oldest backups, while backups go on" lost

orders() { on "$1" psql -XAt -p "${2:-5432}" -U postgres app -c 'SELECT max(id) FROM orders'; }
# Machine d runs a copy of the group, as in the manual.
copy=$(recipe backups 'Get one table back')
start_copy() { # target, more flags
	rm -rf "$homes/d/copy"
	command="$(target "$1" <<<"$copy") ${*:2}" start d
}
no_copy() { # expression, a change of the command for sed
	rm -rf "$homes/d/copy"
	refused "$1" on d timeout 120 bash -c "$(sed "$2" <<<"$copy")"
}
end_copy() {
	local pid
	# Until pgr has seen the member online, it takes the server's end for a failure.
	says d 'pgr: member 1 of group copy is online' &&
		pid=$(head -n 1 "$homes/d/copy/postmaster.pid") && kill -INT "$pid" && wait "${job_of[d]}"
}
# Only a GID can name the first commit after the loss.
dropped() {
	local before
	before=$(ls "$repository/archive")
	logged ask b 'DROP TABLE orders' && each has_archived b c && start_copy "$in_gap" &&
		count "$(recipe backups 'Get one table back' 2)" &&
		attempt d bash -e -o pipefail -c "$(recipe backups 'Get one table back' 2)" &&
		gives 101 orders c && end_copy && gives "$before" ls "$repository/archive" && writes_on
}
task "a dropped table is carried back, as it was just after that loss" dropped
out_of_reach() {
	no_copy 'the earliest that the backups allow is' "s/2027-01-31/2001-01-31/" &&
		no_copy 'no later commit than GID' "s/main --restore-to.*/${first%%$'\n'*} --restore-to $in_gap/" &&
		no_copy 'with its zone' "s/+01'/'/" && no_copy 'only backups of main' 's/restore main/restore mian/'
}
step "a target that can't be reached is refused" out_of_reach
save d secret "$new"
step "a copy with the variables of a member does not join the live group" no_copy 'member of the live group main' \
	's/^env .* pgr run/PGR_PEERS=b,c PGR_ADVERTISE=10.0.0.4 PGR_SECRET_FILE=secret pgr run/; s/--listen [^ ]*//'
unreadable() {
	local command='pgr run -D again --peers b,c --advertise 10.0.0.4 --secret-file secret --backup-dir /mnt/closed --group x --restore'
	mkdir -m 0 "$homes/mnt/closed" && refused 'member of the live group main' on d timeout 120 bash -c "$command main" &&
		command="$command other" boot d && says d 'only the repository can tell' && signal TERM d && wait "${job_of[d]}"
}
step "nor does one that can't read the repository" unreadable
stops_in_step() {
	local options='--peers b,c --advertise 10.0.0.4 --secret-file secret --backup-dir /mnt/closed --group x --restore other'
	mkdir -m 777 "$homes/mnt/slow" &&
		install -m 755 /dev/stdin "$homes/mnt/slow/pgbackrest" <<<$'#!/bin/sh\nkill $PPID\nexec sleep 60' &&
		logged on d timeout -s KILL 120 bash -c "PATH=/mnt/slow:\$PATH exec pgr run -D again $options"
}
step "it stops at a signal that comes while it asks the repository" stops_in_step

# The client goes on until its table is gone.
mistake() {
	writes_on && cp "$homes/d/acknowledged" "$work/before" &&
		gives 1min ask b 'SHOW archive_timeout' &&
		moment=$(ask b "SET timezone = 'Asia/Kolkata'; SELECT now()" | tail -n 1) &&
		logged ask c 'INSERT INTO orders VALUES (103)' && writes_on && end_writes &&
		each nothing_lost b c && never_met_empty && logged ask b 'DROP TABLE items'
}
step "no member has lost an acknowledged row, until the client's table is dropped" mistake
# What a member has when it stops reaches the archive.
restored() {
	local name lines
	mapfile -t lines < <(recipe backups 'Restore the group' | target "$moment")
	commands=2 command=${lines[1]}
	each 'signal TERM' b c && each has_ended b c || return 1
	untouched=$(old_files)
	for name in c b a; do operate "$name" "${lines[0]}" && start "$name" || return 1; done
	says a 'starting point-in-time recovery' && crash a && boot a && is_whole
}
old_files() { find "$repository" -path '*/main-*' -type f -printf '%p %s %T@\n' | sort | cksum; }
task "the whole group is restored to just before that, though the restore is killed once" restored
cp "$work/before" "$homes/d/acknowledged"
has_moment() { nothing_lost "$1" && gives 101 orders "$1" && is_configured "$1"; }
step "it has the $(written) rows that were acknowledged by then, no later one, and its configuration" each has_moment a b c

not_again() {
	are_backed_up a && ended=$(stanza a) && logged ask b 'INSERT INTO orders VALUES (104)' &&
		wipe a && boot a && is_whole && halt b && boot b && is_whole &&
		gives $'104\n104\n104' each orders a b c && ! grep restoring "$homes"/[ab]/log
}
step "the same command restores neither a wiped first peer nor one that restarts" not_again
step "members that have joined know what their group was restored from" \
	cmp "${data_of[b]}/pgr.restored" "${data_of[c]}/pgr.restored"
step "a second restore does not join the group of the first" refused 'member of the live group main2' \
	on d timeout 120 pgr run -D again --peers b,c --advertise 10.0.0.4 --secret-file secret \
	--backup-dir /mnt/backups --group main3 --restore main
fulls() { find "$repository/backup/$(stanza "$1")" -maxdepth 1 -name '*F' -printf '%f\n' | sort; }
is_gone() { [ ! -e "$1" ]; }
expired() {
	local oldest
	are_backed_up a b c && oldest=$(fulls c | sed -n 1p) && [ -n "$oldest" ] &&
		PGR_BACKUP_RETENTION=1s back_up_every 10s c &&
		at_last is_gone "$repository/backup/$(stanza c)/$oldest" &&
		at_last is_gone "$repository/archive/$ended" && gives "$untouched" old_files &&
		attempt d pgr backup list --backup-dir /mnt/backups main2 && grep -q "$(stanza c)" "$work/log"
}
step "old backups and the wiped member's stanza expire, and the old group's stay" expired
failing() {
	chmod 0 "$repository" && at_last tells c failing && says c 'backups fail: .*Permission denied' &&
		chmod 755 "$repository" && each 'at_last tells_ok' a b c
}
tells_ok() { tells "$1" ok; }
step "a repository that is out of reach shows, and backups go on when it is back" failing

all_lost() {
	each wipe a b c && each boot a b c && says a 'backups of an earlier group main2' &&
		! has_ended a && command=$(recipe backups 'Turn on backups') boot a &&
		says a 'backups of an earlier group main\.' && ! has_ended a && each halt b c &&
		each is_blank a b c
}
step "when all are lost again, neither the old target nor an empty group comes back" all_lost

# A group of one, with an encrypted repository of its own, and only one backup.
export PGR_BACKUP_INTERVAL=10000d PGR_BACKUP_CONFIG=../backups.conf
printf '%s\n' '[global]' repo1-path=/mnt/backups/other repo1-cipher-{type=aes-256-cbc,pass=x} >"$homes/backups.conf"
copy=${copy/ --backup-dir \/mnt\/backups/} copy=${copy/ --restore-to*/}
has_row() { logged ask a "INSERT INTO orders VALUES ($1)" && has_archived a; }
# As on a member that is behind, and builds an index after later commits. No group begins with that.
unbuilt="UPDATE pg_index SET indisvalid = false, indisready = false WHERE indrelid = 'orders'::regclass"
latest() {
	local segment
	local command='POSTGRES_DB=app POSTGRES_PASSWORD=x pgr run -D data --form'
	PGR_BACKUP_INTERVAL=off boot a && gets_ready a && logged ask a 'ALTER SYSTEM SET cluster_name = a' &&
		halt a && echo "data_directory = '${data_of[a]}'" >>"${data_of[a]}/postgresql.conf" && boot a && gets_ready a &&
		are_backed_up a && logged ask a 'CREATE TABLE orders (id int4); CREATE INDEX ON orders (id)' &&
		has_row 1 &&
		segment=$(ask a 'SELECT pg_walfile_name(pg_current_wal_insert_lsn())') && has_row 2 &&
		logged ask a "INSERT INTO orders VALUES (3); $unbuilt" &&
		attempt a pgr config set default_transaction_read_only on -D data && halt a &&
		segment=$(find "$repository/other" -name "$segment-*") && mv "$segment" "$work/segment" &&
		no_copy 'the archive has a gap' '' && mv "$work/segment" "$segment" &&
		command=$copy boot d && attempt d pgr wait -D copy && gives 3 orders d 5440 &&
		says d 'building index "orders_id_idx"' && ! grep cluster_name "$homes/d/copy/postgresql.auto.conf" &&
		end_copy
}
step "the latest state of a read-only group has the last commit, all indexes and no machine's name, and a gap in the archive is an error" latest

echo '# commands of the operator, on all machines together:'
sed 's/^/# /' "$work/counts"
