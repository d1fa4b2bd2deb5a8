#!/usr/bin/env bash
# What pgr run makes of wrong input and of existing data, and the service that runs it.
# shellcheck disable=SC2034,SC2154,SC2317
. "$(dirname "$0")/lib/fleet.sh"
programs=$(unpack install | tail -n 1)
for name in a b c; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	publish "$name"
done
secret=$(openssl rand -hex 32)
echo "$secret" >"$homes/secret"
install -m 600 "$homes/secret" "$homes/closed"
iconv -t UTF-16 "$homes/secret" >"$homes/wide"
mkdir "$homes/init"
echo 'SELECT 1 / 0' >"$homes/init/1.sql"

names() { # expression, variables, flags
	check "pgr run says: $1" refused "$1" on c timeout 120 bash -c "$2 pgr run -D data $3"
}
names 'closed: its mode is 0600 and its owner 0:0' '' '--secret-file ../closed'
names 'wide: it is not saved as UTF-8' '' '--secret-file ../wide'
names 'secret has mode 0644' '' '--secret-file ../secret'
names 'PGR_SECRET: .* 64 hexadecimal digits' PGR_SECRET=short ''
names 'secret: there is none' '' "--peers 'a, b, c'"
names '"b:x" has no port' '' '--peers a,b:x'
names 'a:7501 is there twice' '' '--peers a,A:7501'
names '10.0.0.1:7501, the address for other members' '' '--form --listen 10.0.0.1'
names 'choose one with --advertise' '' '--peers c:1,c:2'
names 'it needs --tls-key-file' '' '--tls-cert-file ../secret'
names 'secret: it has no CERTIFICATE' PGR_TLS_KEY_FILE=../secret '--tls-cert-file ../secret'
names '"maybe" is neither' PGR_FORM=maybe ''
names 'allow a new group with --form' POSTGRES_PASSWORD=x ''
names 'POSTGRES_PASSWORD: it is not set' POSTGRES_PASSWORD= --form
names 'POSTGRES_DB_FILE is set, too' 'POSTGRES_DB=x POSTGRES_DB_FILE=x' --form
mkdir "${data_of[c]}/mine"
names 'no data directory, and has "mine"' POSTGRES_PASSWORD=x --form
rmdir "${data_of[c]}/mine"
names 'scripts have stopped in .*1.sql' POSTGRES_PASSWORD=x '--form --init-scripts ../init'
attempt c bash -ec 'pg_ctl -D data -l by-hand start; pg_ctl -D data stop'
names 'somebody has used it since' POSTGRES_PASSWORD=x --form
rm "${data_of[c]}/pgr.unfinished"
names 'data from outside of a group' "PGR_SECRET=$secret" '--form --peers a,b,c'
wipe c

# shellcheck disable=SC2016
step "there is a server with a row" attempt a bash -ec '. ../trusting
	pg_ctl -D data -l first.log start; createdb -U postgres app
	psql -U postgres app -c "CREATE TABLE items AS SELECT 7"; pg_ctl -D data stop'
export PGPASSWORD=x
member() { on "$1" pgr run -D data --peers a,b --secret-file ../secret --form; }
is_ready() { on "$1" pgr wait -D data --members 2 --timeout 2 2>>"$work/log"; }
grown() {
	# A member that another counts has had its last restart.
	each boot a b && gets_ready a && on a pg_isready -q -h b && gets_ready b &&
		[ "$(on b psql -XAt -U postgres app -c 'TABLE items')" = 7 ]
}
step "the same command makes a group of it" grown
second_secret() {
	# The server has reloaded while it joined, too.
	reloads() { grep -c 'received SIGHUP' "$homes/b/log"; }
	has_reloaded() { [ "$(reloads)" -gt "$1" ]; }
	local before
	before=$(reloads)
	openssl rand -hex 32 >>"$homes/secret" && signal HUP b && at_last has_reloaded "$before" &&
		cmp "$homes/secret" "${data_of[b]}/pg_group.secret"
}
step "SIGHUP takes a second secret" second_secret
# A parent that never waits keeps its child a zombie.
unreaped() {
	halt b || return 1
	new_log b
	on b bash -c 'postgres -D data & exec sleep infinity' >>"$homes/b/log" 2>&1 &
	is_alone() { [ "$(ip netns pids "${net}b" | wc -l)" -eq 1 ]; }
	is_missed() { ! logs_are_calm && grep -q 'the server is gone' "$work/log"; }
	gets_ready b && kill -KILL "$(head -n 1 "${data_of[b]}/postmaster.pid")" && at_last is_alone &&
		kills_servers true b "$homes/b/log" && is_missed && was_killed "$homes/b/log" && parent=$(ip netns pids "${net}b") && boot b && gets_ready b && kill "$parent"
}
step "a killed server that nobody has reaped is not in the way" logged unreaped
# Recovery stands still while it opens this file.
recovering() {
	local label=${data_of[b]}/backup_label
	declares "$homes/b/log" Crash
	mkfifo "$label" && kill -KILL "$(on b psql -XAt -U postgres -c "SELECT pid % (1 << 22) FROM pg_stat_activity
		WHERE backend_type = 'walwriter'")" &&
		says b reinitializing && signal TERM b && at_last is_off b &&
		rm "$label" && boot b && gets_ready b
}
step "SIGTERM stops a server that restarts after a crash" logged recovering

install -d -o "$(account)" "$homes/volume"
step "pgr join needs nothing but its volume" attempt c pgr join -D ../volume --no-vote \
	--from 'host=a user=postgres' --listen 10.0.0.3:7501
crash c && was_killed "$homes/volume/server.log"

cp "$top/tests/build/lib/service.py" "$homes"
sed "s|@bin@|$programs|; s|/var/lib/postgres-r/%i|data|; s|/etc/postgres-r/%i|main|" \
	"$top/scripts/postgres-r@.service" >"$homes/unit"
ready_when_online() {
	each halt b a || return 1
	new_log b
	on b /usr/bin/python3 ../service.py ../unit \
		psql -U postgres app -c 'INSERT INTO items VALUES (8)' >>"$homes/b/log" 2>&1 &
	job_of[b]=$!
	says b 'STATUS=the member is no_quorum' && ! grep READY "$homes/b/log" &&
		refused 'the member is no_quorum' on b pgr wait -D data --timeout 2 &&
		[ "$(cat "$work/log" "$homes/b/log" | grep -c NOTICE)" -le 2 ] && boot a && has_ended b
}
step "the service and pgr wait are ready only when the member is online" ready_when_online

# A machine fails between the first database and the last one, for which an open transaction makes the group wait.
# shellcheck disable=SC2016
resumed() {
	crash d && attempt d timeout 120 bash -ec "$(declare -f eventually)"'; rm -rf data; . ../trusting; export PGUSER=postgres
		pg_ctl -D data -l first.log -o "-c replication_gcs=egcs:listen=10.0.0.4:7501" start; createdb app
		counts() { [ "$(psql -Atc "SELECT count(*) FROM $2")" = "$1" ]; }
		coproc psql app; echo "BEGIN; CREATE TABLE held ();" >&"${COPROC[1]}"
		eventually counts 1 "pg_stat_activity WHERE backend_xid IS NOT NULL AND state ^@ \$\$idle\$\$"
		psql -c "ALTER SYSTEM START REPLICATION IN GROUP half" &
		eventually counts 2 pg_stat_replication_databases; touch data/pgr.forming
		pg_ctl -D data -l first.log -m immediate restart' &&
		eventually refused 'the member is joining' on d pgr wait -D data --timeout 0 &&
		attempt d pg_ctl -D data stop || return 1
	member() { on "$1" pgr run -D data --advertise 10.0.0.4:7501 --group half --form; }
	boot d && says d 'member 1 of group half is online' && gives 3 ask d 'SELECT count(*) FROM pg_stat_replication_databases'
}
step "a group whose forming was cut short gets all databases at the next start" resumed
