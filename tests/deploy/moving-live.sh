#!/usr/bin/env bash
# The commands of docs/moving-live.md under pgbench: from PostgreSQL 15 into a group, back, in
# again, and on to a second group. It prints how long each step has kept clients from writing.
# shellcheck disable=SC2154,SC2016
. "$(dirname "$0")/../build/lib/page.sh"
page=$top/docs/moving-live.md
export OLD=${OLD:-/usr/lib/postgresql/15/bin}
[ -x "$OLD/postgres" ] || { skip "${0##*/}" "PostgreSQL 15 is not installed" && exit; }
export PGHOST=127.0.0.1 PGUSER=postgres PGPASSWORD="it's a \\ secret"
three="host=$PGHOST,$PGHOST,$PGHOST dbname=app"
old='port=28600 dbname=app'
first="$three port=28601,28602,28603"
second="$three port=28611,28612,28613"
export FROM=$old TO=$first
writable=options=-cdefault_transaction_read_only=off
sql() { "$bin/psql" -XqAt -v ON_ERROR_STOP=1 "$1" -c "$2"; }
explain() { tail -n 15 "$place"/*.log; }

cat >"$place/more.sql" <<'SQL'
CREATE TABLE "it's Odd" (id serial PRIMARY KEY, t timestamptz DEFAULT now(),
	x float8 DEFAULT random(),
	twice int4 GENERATED ALWAYS AS (id * 2) STORED) PARTITION BY RANGE (id);
CREATE TABLE part PARTITION OF "it's Odd" DEFAULT;
CREATE VIEW between_them AS SELECT 0 AS bid;
CREATE MATERIALIZED VIEW outer_view AS TABLE between_them;
CREATE MATERIALIZED VIEW inner_view AS SELECT bid FROM pgbench_branches;
CREATE OR REPLACE VIEW between_them AS TABLE inner_view;
SQL
step "there is an old server" run '
	"$OLD/initdb" -N -D old -U postgres --locale=C.UTF-8 -A scram-sha-256 \
		--pwfile <(echo "$PGPASSWORD")
	"$OLD/pg_ctl" -D old -l old.log -o "-p 28600 -k /tmp -c wal_level=logical -c TimeZone=CET" start
	psql -p 28600 -c "CREATE USER shop PASSWORD \$\$$PGPASSWORD\$\$" \
		-c "CREATE DATABASE app OWNER shop CONNECTION LIMIT 50"
	pgbench -i -s 5 -U shop "$FROM"
	psql -v ON_ERROR_STOP=1 -U shop "$FROM" -f more.sql'
group() { # a digit of its ports
	local member
	# These two begin empty, and take a copy.
	for member in 2 3; do declares "$place/m$1$member.log" Resync; done
	run "n=$1"'
	export POSTGRES_PASSWORD=$PGPASSWORD PGR_SECRET=$(openssl rand -hex 32)
	for i in 1 2 3; do
		pgr run -D m$n$i --peers "$(echo $PGHOST:287${n}{1,2,3})" --listen $PGHOST:287$n$i --form \
			--port 286$n$i --health off -- -h $PGHOST -c wal_level=logical >m$n$i.log 2>&1 &
	done
	for i in 1 2 3; do pgr wait -D m$n$i --members 3; done'
}
step "there is a group" group 0

# Clients try every end all the time, so they would write to two that are open at once.
# Each transaction that pgbench logs is acknowledged, and has one row with the number of its run.
"$bin/pgbench" --show-script tpcb-like 2>&1 |
	sed "s/^END;/INSERT INTO \"it's Odd\" (x) VALUES (:run); END;/" >"$work/script"
mkdir "$work/runs"
clients() {
	local run=0 end
	while [ -d "$work" ] && [ ! -e "$work/stop" ]; do
		for end in "$old" "$first" "$second"; do
			run=$((run + 1))
			"$bin/pgbench" -n -s 5 -c 4 -R 100 -T 5 -f "$work/script" -D run=$run -l \
				--log-prefix "$work/runs/$run" -U shop "$end load_balance_hosts=random" || true
		done
		sleep 0.05
	done >"$place/pgbench.log" 2>&1
}
clients &
load=$!
stop_load() { touch "$work/stop" && { wait "$load" 2>/dev/null || true; }; }
at_exit=(stop_load "${at_exit[@]}")
acknowledged() { find "$work/runs" -type f -exec awk 'NF == 7 && $3 ~ /^[0-9]/ {
	run = FILENAME; gsub(/.*\/|\..*/, "", run); printf "%s %d.%06d\n", run, $5, $6}' {} +; }
has_written_since() { acknowledged | awk -v since="$1" '$2 > since {n++} END {exit n < 50}'; }
writes_on() { at_last has_written_since "$EPOCHREALTIME"; }
measured() { # heading
	local begun=$EPOCHREALTIME ended
	follow "$1" && ended=$EPOCHREALTIME && writes_on || return 1
	sed 's/^/# /' "$work/log"
	acknowledged | sort -n -k 2 | awk -v begun="$begun" -v ended="$ended" '
		$2 > begun && last < ended && $2 - last > gap {gap = $2 - last}
		{last = $2}
		END {printf "# longest time without a commit: %.1f s\n", gap}'
}
fails_with() { ! follow "$2" && grep -q -- "$1" "$work/log"; } # expression, heading
limit() { sql "$1" "SELECT datconnlimit FROM pg_database WHERE datname = 'app'"; }
switched() { measured "$1" && gives 0 limit "$2" && gives 50 limit "$3"; } # heading, from, to

step "clients write" writes_on
step "the roles move" follow Roles
step "a table without a key is named" fails_with 'FULL: public.pgbench_history' "Schema and rows"
step "the new database is closed even so" gives 0 limit "$first"
step "there is no switch before the start" fails_with 'gets no rows' Switch
sql "$old" 'ALTER TABLE pgbench_history REPLICA IDENTITY FULL'
sql "$first dbname=postgres" 'DROP DATABASE app (FORCE)'
step "the schema and the rows move" follow "Schema and rows"
sql "$first $writable" 'UPDATE part SET x = x + 0.5 WHERE id = 1'
step "the comparison finds one changed value" fails_with 'DIFFERENT: public.part ([^,]*$' Compare
sql "$first $writable" 'UPDATE part SET x = x - 0.5 WHERE id = 1'
step "without it the ends are equal" measured Compare

superuser() {
	"$bin/psql" "$old" -c "\\! '$bin/pgr' move switch --from '$old' --to '$first'" >"$work/log" 2>&1
	grep -q "superusers can't be kept out" "$work/log" && gives 50 limit "$old"
}
step "a superuser's session prevents the switch" superuser
sql "$first $writable" 'ALTER SEQUENCE "it'\''s Odd_id_seq" MAXVALUE 2'
given_up() { fails_with 'out of bounds' Switch && gives 0 limit "$first" && writes_on; }
step "a switch that fails opens the old server again" given_up
sql "$first $writable" 'ALTER SEQUENCE "it'\''s Odd_id_seq" NO MAXVALUE'

step "the clients switch to the group" switched Switch "$old" "$first"
step "its materialized views are filled" gives 5 sql "$first" 'SELECT count(*) FROM outer_view'
step "they go back to PostgreSQL 15" switched "Go back" "$first" "$old"
# Without a free slot the switch breaks off at its last step.
resumed() {
	sql "$first" "SELECT pg_create_physical_replication_slot('full' || n)
		FROM generate_series(1, 10) n" >/dev/null && fails_with 'both ends may be closed' Switch &&
		fails_with 'both ends are closed' Finish &&
		logged sql "$first" 'SELECT pg_drop_replication_slot(slot_name)
			FROM pg_replication_slots' &&
		follow Switch && follow Switch && writes_on
}
step "a switch that has broken off is repeated" resumed
FROM=$first TO=$old step "the old server has followed" follow Compare
finished() {
	follow Finish && for end in "$FROM" "$TO"; do
		at_last gives 0 sql "$end" 'SELECT count(*) FROM pg_replication_slots' || return 1
	done
}
step "the move leaves no slot behind" finished

FROM=$first TO=$second
step "there is a second group" group 1
for heading in Roles "Schema and rows"; do step "to that group: $heading" follow "$heading"; done
step "the groups are equal" measured Compare
step "the clients switch to the second group" switched Switch "$first" "$second"
step "that move leaves no slot behind" finished
stop_load
nothing_lost() {
	sql "$second" 'SELECT x FROM part' | sort >"$work/there"
	acknowledged | cut -d ' ' -f 1 | sort | comm -23 - "$work/there" >"$work/log"
	[ ! -s "$work/log" ] && ! grep 'duplicate key' "$place/pgbench.log" >"$work/log"
}
step "none of $(acknowledged | wc -l) transactions is lost, and no id came twice" nothing_lost
step "the balances add up" gives t sql "$second" \
	'SELECT sum(abalance) = (SELECT sum(delta) FROM pgbench_history) FROM pgbench_accounts'
