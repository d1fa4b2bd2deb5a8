#!/usr/bin/env bash
# What an operator does to three machines under pgr run, after the group has been formed.
# shellcheck disable=SC2034,SC2154,SC2317,SC2016
. "$(dirname "$0")/lib/fleet.sh"
programs=$(unpack install | tail -n 1)
export PGPASSWORD=x POSTGRES_PASSWORD=x POSTGRES_DB=app PGR_HEALTH=0.0.0.0:8008
member() {
	on "$1" env -u POSTGRES_PASSWORD POSTGRES_PASSWORD_FILE=password pgr run -D data --peers a,b,c --secret-file secret --form
}
is_ready() { on "$1" pgr wait -D data --timeout 2 2>>"$work/log"; }

# Replaces a file in one step, as Kubernetes does.
save() { # machine, file, lines…
	printf '%s\n' "${@:3}" | install -m 600 -o "$(account)" /dev/stdin "$homes/$1/new"
	mv "$homes/$1/new" "$homes/$1/$2"
}
old=$(openssl rand -hex 32) new=$(openssl rand -hex 32)
for name in a b c; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	publish "$name"
	save "$name" secret "$old"
	save "$name" password x
done

formed() {
	save c secret "$new" && each boot a b c && says a 'c:7501: it has another secret' &&
		save c secret "$old" && is_whole && logged ask a 'CREATE TABLE items (id int8 PRIMARY KEY)'
}
step "a machine that waits takes a corrected secret, and the group forms" formed
step "pgr verify needs only a data directory and the variables of pgr run" \
	attempt b env -u PGPASSWORD pgr verify -D data

malformed() {
	save a secret "${new:1}" && says a 'the secret stays as it is: .* 64 hexadecimal' &&
		gives "$old" cat "${data_of[a]}/pg_group.secret"
}
step "a malformed secret is named, and changes nothing" malformed
save a secret "$old"

encrypts() { # machine, options
	on d psql -XAt "host=$1 user=postgres dbname=app $2" -c 'SELECT ssl FROM pg_stat_ssl
		WHERE pid = pg_backend_pid()' 2>>"$work/log" | grep -qx t
}
binds() { encrypts "$1" 'sslmode=require channel_binding=require'; }
step "clients get TLS without any set-up" each binds a b c
cat "$homes"/[abc]/data/server.crt >"$homes/own.crt"
verifies() { encrypts "$2" "sslmode=verify-full sslrootcert=../$1.crt"; } # authority, machine
step "they can pin the members' certificates" each 'verifies own' a b c
# The files are as Kubernetes mounts them, and as an editor on Windows saves them.
issue() { # authority
	local new=(openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256)
	"${new[@]}" -subj "/CN=$1" -keyout "$work/ca.key" -out "$homes/$1.crt" &&
		"${new[@]}" -subj /CN=c -CA "$homes/$1.crt" -CAkey "$work/ca.key" \
			-keyout "$homes/c/tls.key" -out "$homes/c/tls.crt" &&
		sed -i 's/$/\r/' "$homes"/c/tls.* && chmod 644 "$homes"/c/tls.*
}
certified() {
	issue first && halt c &&
		PGR_TLS_CERT_FILE=tls.crt PGR_TLS_KEY_FILE=tls.key boot c && is_whole && verifies first c
}
step "a member takes the operator's certificate" logged certified
renewed() { issue second && at_last verifies second c && ! verifies first c; }
step "a renewed one takes effect by itself" logged renewed
mismatched() {
	local before
	before=$(cat "${data_of[c]}/pgsql_tmp.tls")
	openssl genrsa -traditional 2048 >"$homes/c/tls.key" &&
		says c 'certificate stays as it is: .*tls.key: this key does not belong' &&
		gives "$before" cat "${data_of[c]}/pgsql_tmp.tls" && verifies second c
}
step "the key of another certificate is refused, and the old pair stays" logged mismatched
broken() {
	echo nonsense >"$homes/c/tls.key" && says c 'tls.key: it has no PRIVATE KEY' &&
		verifies second c && on c pg_basebackup -U postgres -Ft -D - -X none -c fast |
		tar -t >"$work/files" && grep -qx PG_VERSION "$work/files" && ! grep tls "$work/files"
}
step "a broken one is named, and no backup has the operator's key" logged broken

is_sound() { attempt "$1" pgr status -D data; }
status_says() { refused "$1" on a pgr status -D data; }
step "pgr status on another machine names it, too" at_last status_says 'error in the certificate of pgr run'
step "pgr restart does not need that file" gives 'members restarted: 0' on a pgr restart -D data --pending
logged issue second
unloadable() {
	mv "${data_of[b]}"/server.{key,away} && status_says 'would not start again: .* for TLS' &&
		mv "${data_of[b]}"/server.{away,key}
}
step "it tells that a member could not load TLS again" unloadable
needs_tls() {
	logged ask a "ALTER SYSTEM SET pg_hba = 'hostssl all,replication all all scram-sha-256' FOR GROUP" &&
		refused 'rules with "hostssl" need' on a pgr config set ssl off -D data &&
		logged ask a 'ALTER SYSTEM RESET pg_hba FOR GROUP'
}
step "TLS can't be turned off while the group's rules need it" needs_tls
compared() { : >"$work/log" && is_sound a && ! grep -E 'note:' "$work/log"; }
for name in a b c; do echo 'host all guest all reject' >>"${data_of[$name]}/pg_hba.conf"; done
step "pgr status finds all members alike" at_last compared
knows_disks() { on a pgr status -D data | grep -c ' %)'; }
step "it knows the free disk of other machines" gives 3 knows_disks

state() { ask "$1" 'SELECT state FROM pg_stat_replication_group'; }
drains_in_turn() {
	local name first second
	local -A machine_of
	for name in a b; do
		on "$name" pgr drain -D data --grace 3 --timeout 150 &
		machine_of[$!]=$name
	done
	wait -n -p first "${!machine_of[@]}" || return 1
	name=${machine_of[$first]}
	unset "machine_of[$first]"
	second=${machine_of[*]}
	gives drained state "$name" && at_last gives online state "$second" &&
		on "$name" pgr drain -D data --undo && wait "${!machine_of[@]}" &&
		gives drained state "$second" && on "$second" pgr drain -D data --undo && is_whole
}
step "two drains at once take turns" logged drains_in_turn

restart() { # flags
	on a env -u PGPASSWORD -u POSTGRES_PASSWORD bash -c \
		"$(grep -m 1 'pgr restart -D' "$top/docs/one-command.md") --grace 0 $*"
}
started() { ask "$1" 'SELECT pg_postmaster_start_time()'; }
set_on() { logged ask "$1" "ALTER SYSTEM SET $2"; }
checked() {
	local before
	before=$(each started a b c)
	echo 'work_mem = much' >>"${data_of[b]}/postgresql.auto.conf"
	refused 'would not start again: .* of .*postgresql.auto.conf' restart &&
		sed -i '$d' "${data_of[b]}/postgresql.auto.conf" && gives "$before" each started a b c
}
step "pgr restart touches no member while one has a wrong setting" checked
# Only a start looks for this library. Member c is drained, so it comes first.
stops() {
	local before
	before=$(each started a b)
	set_on c 'shared_preload_libraries = missing' && attempt c pgr drain -D data --grace 0 &&
		refused 'waiting until it is online again' restart --timeout 5 && at_last is_off c &&
		says c 'could not access file "missing"' && refused 'it is not connected' restart &&
		gives "$before" each started a b &&
		sed -i '/missing/d' "${data_of[c]}/postgresql.auto.conf" && boot c && is_whole
}
step "it stops at a member that does not come back" stops

# The balancer runs on machine d, and knows only member c.
session() { # commands of psql
	on d timeout 100 psql -XAt -v ON_ERROR_STOP=1 -h localhost -U postgres app "$@" 2>&1
}
balanced() {
	sed '/^resolvers/,/hold valid/d; /default-server resolvers/d; /server member[23]/d; s/member1:/c:/' \
		"$top/deploy/balancer/haproxy.cfg" >"$homes/haproxy.cfg"
	on d haproxy -db -f ../haproxy.cfg >"$homes/d/log" 2>&1 &
	at_last session -c SELECT
}
# Opens a session, runs a command, and then uses the session again.
outlasts() { # command…
	local client
	rm -f "$homes/d/"{open,go}
	session -c '\! touch open; until [ -e go ]; do sleep 0.1; done' -c 'SELECT 1' >"$work/session" &
	client=$!
	at_last test -e "$homes/d/open" && "$@" && touch "$homes/d/go" && wait "$client"
}
turns_away() { ! session -c SELECT; }
drained() { on c pgr drain -D data --grace 0 && at_last turns_away; }
keeps_sessions() {
	outlasts drained && ! grep 'is DOWN' "$homes/d/log" && on c pgr drain -D data --undo &&
		at_last session -c SELECT
}
interrupted() {
	local drain
	on d sh -c 'echo $$ >pid; exec pgr drain --grace 600 "host=localhost user=postgres"' &
	drain=$!
	at_last turns_away && kill -TERM "$(cat "$homes/d/pid")" && ! wait "$drain" &&
		at_last session -c SELECT
}
# No member has port 5433, so only the balancer leads to member c.
restarts_behind() {
	local before
	before=$(started c)
	set_on c 'max_files_per_process = 999' && ask c 'SELECT pg_reload_conf()' &&
		on d pgr restart --pending --grace 3 'host=localhost,a,b port=5433,5432,5432 user=postgres' &&
		[ "$(started c)" != "$before" ] && gives online state c && at_last session -c SELECT
}
unplug() { ip -n "$net" link set port2 down && unplugged=$SECONDS; }
ends_sessions() {
	! outlasts unplug && noticed=$((SECONDS - unplugged)) &&
		grep 'connection to server was lost' "$work/session" &&
		ip -n "$net" link set port2 up && is_whole && at_last session -c SELECT
}
# With `timeout check`, a check connects for `inter` at most. The first one may have connected already.
longest_notice() {
	value() { grep -oP "^[^#]*\b$1 \K[0-9]+(?=s?( |$))" "$homes/haproxy.cfg"; }
	echo $(($(value 'timeout check') + $(value fall) * 2 * $(value inter)))
}
if command -v haproxy >/dev/null; then
	at_exit=('crash d' "${at_exit[@]}")
	step "the balancer leads to a member" logged balanced
	step "it sends a drained member no new sessions, and keeps the old ones" logged keeps_sessions
	step "a drain through it ends when the command is interrupted" logged interrupted
	step "pgr restart works through it" logged restarts_behind
	step "it ends the sessions of a machine without power" logged ends_sessions
	echo "# the session has ended after $noticed s"
	step "its settings bound that time by 15 s" test "$(longest_notice)" -le 15
	crash d
else
	skip "the balancer" "it needs haproxy"
fi

# A shell ignores SIGINT for a command with `&`. This server never gets to set its handlers.
stopped_early() {
	mkdir -p "$homes/slow/bin" && ln -s "$programs"/* "$homes/slow/bin" &&
		ln -s "$programs/../lib" "$homes/slow" && rm "$homes/slow/bin/postgres" &&
		install /dev/stdin "$homes/slow/bin/postgres" <<-SH || return 1
			#!/bin/sh
			case " \$* " in *" -C "*) exec $programs/postgres "\$@" ;; esac
			echo the server hangs
			exec sleep infinity
		SH
	new_log c
	on c env --ignore-signal=INT,QUIT PGR_BINDIR="$homes/slow/bin" pgr run -D data >>"$homes/c/log" 2>&1 &
	job_of[c]=$!
	says c 'the server hangs' && halt c
}
step "a member stops" halt c
step "a stop ends a server that has only just started" stopped_early

abandoned() {
	each wipe b c && at_last answers a 'SELECT state FROM pg_stat_get_replication_group()' no_quorum &&
		sed -n '/^## The majority is lost/,/^```$/{/^ALTER/p}' "$top/docs/outage.md" |
		on a psql -X -v ON_ERROR_STOP=1 -U postgres app && each boot b c && is_whole
}
step "after a lost majority, empty machines join the survivor's new group" logged abandoned
page_says() { on d curl -s --noproxy '*' "http://$1:8008/status" | grep "$2" >/dev/null; }
step "they have its rules" grep -q 'guest all reject' "${data_of[b]}/pg_hba.conf"
echo 'host all visitor all reject' >>"${data_of[a]}/pg_hba.conf"
step "pgr status tells that they lack a later one" refused 'differ in the rules of pg_hba.conf' \
	on a pgr status -D data
step "so does the page" at_last page_says b 'differ in the rules of pg_hba.conf'
returns_as() { # role
	local command roles="SELECT string_agg(role, ' ') FROM pg_stat_replication_members WHERE role <> 'voter'"
	command=$(grep -m 1 '^pgr run' "$top/docs/two-centres.md") && wipe c || return 1
	new_log c
	on c bash -c "${command/witness/$1}" >>"$homes/c/log" 2>&1 &
	job_of[c]=$!
	says c 'pgr: member .* is (online|witness)' && at_last answers a "$roles" "$1"
}
step "a wiped machine returns as a witness, or without a vote" each returns_as witness non_voter
new_password() {
	logged ask a "ALTER ROLE postgres PASSWORD 'y'" && at_last page_says b 'password authentication failed' &&
		save b password y && at_last page_says b 'differ in the rules of pg_hba.conf'
}
step "the page takes a changed password from its file" new_password
keep_out() {
	sed -i '1i host all postgres all reject' "${data_of[$1]}/pg_hba.conf" && attempt "$1" pg_ctl -D data reload
}
notices() { refused 'pg_hba.conf for this login' on "$1" env -u PGPASSWORD -u POSTGRES_PASSWORD pgr status -D data; }
is_blind() {
	refused "can't be checked" on "$1" pgr status -D data && ! grep -q 'for this login' "$work/log"
}
rejected() { each keep_out a b && each 'at_last notices' a c && keep_out c && at_last is_blind c; }
step "pgr status needs no password to tell that only some members reject the superuser" rejected
