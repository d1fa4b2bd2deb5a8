#!/usr/bin/env bash
# Rolling restarts under the load of five pools, through the shipped balancer and by a list of hosts.
# Each runs with the manual's settings, and with its defaults. The times are shorter than the
# manual's, unless POOL_LIFETIME=30. POOL_ROUNDS is the number of rolling restarts.
#
# The programs in tests/clients get a file that tells them to stop, the lifetime of a connection, and
# the hosts. For each pool they print its name, and how many requests were done, failed before their
# first statement had run, were cut after that, and failed at COMMIT.
# shellcheck disable=SC2034,SC2154,SC2317
. "$(dirname "$0")/lib/fleet.sh"
needs_root_and haproxy pgbouncer java node
drivers=$build/clients hosts=10.0.0.1,10.0.0.2,10.0.0.3
lifetime=${POOL_LIFETIME:-2} rounds=${POOL_ROUNDS:-2}
if [ ! -e "$drivers/jdbc/Pools.class" ] || [ ! -d "$drivers/node_modules/pg" ] ||
	! "$drivers/venv/bin/python" -c 'import psycopg_pool' 2>/dev/null; then
	skip "${0##*/}" "it needs the drivers of scripts/client-drivers"
	exit 0
fi
programs=$(unpack install | tail -n 1)
for name in a b c; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	publish "$name"
done
PGR_SECRET=$(openssl rand -hex 32)
export PGR_SECRET POSTGRES_DB=app POSTGRES_HOST_AUTH_METHOD=trust
member() { on "$1" pgr run -D data --peers a,b,c --form --health 0.0.0.0:8008; }
is_ready() { [ "$(http_status "$1" 8008/writable)" = 200 ]; }
formed() {
	each boot a b c && is_whole && logged ask a 'CREATE TABLE requests (pool text)' &&
		attempt a pgr config set replication_pool_timeout $((lifetime + 3))s -D data
}
step "the machines form a group" formed

at_exit=('crash d' "${at_exit[@]}")
beside() { ip netns exec "${net}d" "$@"; }
bouncer() { # port, more settings
	printf '%s\n' '[databases]' 'app = host=127.0.0.1 user=postgres' '[pgbouncer]' 'listen_addr = 127.0.0.1' \
		"listen_port = $1" 'unix_socket_dir =' 'auth_type = any' 'pool_mode = transaction' "${@:2}" >"$homes/$1.ini"
	on d "$(command -v pgbouncer)" "../$1.ini" >"$work/pgbouncer.$1" 2>&1 &
	at_last logged on d psql -h 127.0.0.1 -p "$1" -U postgres app -c SELECT
}
balanced() {
	sed -E 's/ member([123]):5432/ 10.0.0.\1:5432/' "$top/deploy/balancer/haproxy.cfg" >"$work/haproxy.cfg"
	beside haproxy -f "$work/haproxy.cfg" >"$work/haproxy.log" 2>&1 &
	at_last logged on d psql -h 127.0.0.1 -U postgres app -c SELECT &&
		bouncer 6432 "server_lifetime = $lifetime" && bouncer 6433
}
step "the balancer and PgBouncer run" balanced

clients=()
load() { # name, command…
	beside "${@:2}" "$work/stop" "$lifetime" "$hosts" >"$work/counts.$1" 2>"$work/errors.$1" &
	clients+=($!)
}
jars=$drivers/jdbc/usr/share/java
load python "$drivers/venv/bin/python" "$top/tests/clients/pools.py"
load node env "NODE_PATH=$drivers/node_modules" node "$top/tests/clients/pools.js"
load java java -cp "$drivers/jdbc:$drivers/jdbc/postgresql.jar:$jars/HikariCP.jar:$jars/slf4j-api.jar:$jars/slf4j-nop.jar" Pools
explain() { tail -n 20 "$work"/errors.* "$homes"/?/log; }
step "all pools are at work" at_last answers a 'SELECT count(DISTINCT pool) FROM requests' 16

rolled() {
	for _ in $(seq "$rounds"); do attempt a pgr restart -D data --grace 2 || return 1; done
}
step "all members restart $rounds times" rolled
serves_pools() { answers "$1" "SELECT count(*) > 0 FROM pg_stat_activity WHERE query LIKE '%INTO requests%' AND pid <> pg_backend_pid()" t; }
step "connections spread over all members again" each 'at_last serves_pools' a b c
touch "$work/stop"
step "the clients end" each wait "${clients[@]}"
sort "$work"/counts.* >"$work/counts"
echo "# pool done failed cut doubt" && sed 's/^/# /' "$work/counts"
counted() { awk "$1 {sum += $2} END {print sum + 0}" "$work/counts"; } # lines, columns
# shellcheck disable=SC2016
{
	step "no transaction is cut, and no COMMIT is in doubt" gives 0 counted '' '$4 + $5'
	step "no request fails with the manual's settings" gives 0 counted /manual/ '$3'
	step "the group has the requests that were done, and no others" \
		gives "$(counted '' '$2')" ask b 'SELECT count(*) FROM requests'
}

# The session's test of its connection would go on passing there.
cut_off() {
	local session alone i
	on d psql -XAtq -h 127.0.0.1 -U postgres app -c 'SELECT inet_server_addr()' -c 'SELECT pg_sleep(600)' \
		>"$work/session" 2>&1 &
	session=$!
	at_last test -s "$work/session" && alone=$(head -n 1 "$work/session") || return 1
	for i in 0 1 2; do
		[ "10.0.0.$((i + 1))" = "$alone" ] || crash "${machines[i]}" || return 1
	done
	at_last grep -q 'connection to server was lost' "$work/session" && ! wait "$session"
}
step "the balancer ends the sessions of a member without a majority" cut_off
