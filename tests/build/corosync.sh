#!/usr/bin/env bash
# A group whose members reach each other by Corosync, on three machines. One is lost, one is cut off, and one loses its
# daemon, while a client writes.
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/lib/machines.sh"
if ! command -v corosync >/dev/null; then
	skip corosync.sh "Corosync is not installed"
	exit 0
fi

installed() { programs=$(unpack install 2>>"$work/log" | tail -n 1) && [ -x "$programs/postgres" ]; }
check "the programs are installed" installed
[ "$failures" -eq 0 ] || exit

# One configuration for all. The servers' account may use the daemon.
nodes=$(for i in 1 2 3; do printf 'node {\n ring0_addr: 10.0.0.%s\n nodeid: %s\n name: m%s\n}\n' $i $i $i; done)
daemon() { # machine
	local home=$homes/$1
	mkdir -p "$home/corosync"
	cat >"$home/corosync/corosync.conf" <<-CONF
		totem {
		  version: 2
		  cluster_name: pgr
		  transport: knet
		  token: 1000
		}
		nodelist {
		  $nodes
		}
		quorum {
		  provider: corosync_votequorum
		}
		system {
		  state_dir: $home/corosync
		  sched_rr: no
		}
		logging {
		  to_syslog: no
		  to_logfile: yes
		  logfile: $home/corosync.log
		}
		uidgid {
		  uid: $(account)
		  gid: $(id -gn "$(account)")
		}
	CONF
	# shellcheck disable=SC2016
	ip netns exec "$net$1" unshare --mount bash -c 'mount --bind "$0" /run && exec corosync -c "$0/corosync.conf"' "$home/corosync" >>"$work/log" 2>&1 &&
		# It detaches before it listens. A server that starts in between fails, and tries again.
		eventually logged ip netns exec "$net$1" corosync-cpgtool
}
end_daemon() { # machine
	local pid
	for pid in $(ip netns pids "$net$1"); do
		if [ "$(cat "/proc/$pid/comm" 2>/dev/null)" = corosync ]; then kill -KILL "$pid"; fi
	done
}

for name in a b c; do check "machine $name has Corosync" daemon "$name"; done
cat >"$homes/first" <<'SH'
. ../trusting
echo "replication_gcs = 'corosync:group=app'" >>data/postgresql.conf
pg_ctl -D data -l log -w start
createdb -h localhost -U postgres app
psql -h localhost -U postgres app -c 'CREATE TABLE items (id int8 PRIMARY KEY)'
psql -h localhost -U postgres app -c 'ALTER SYSTEM START REPLICATION IN GROUP app'
SH
cat >"$homes/copy" <<'SH'
pg_basebackup -h 10.0.0.1 -U postgres -D data -c fast
touch data/join.signal
(umask 077 && psql -XAt -h 10.0.0.1 -U postgres app -c 'SELECT invitation FROM pg_replication_copy_start()' >data/pg_group.invitation)
SH
cat >"$homes/start" <<'SH'
pg_ctl -D data -l log -w start
until pg_isready -q -h localhost -d app; do sleep 0.2; done
SH
run() { # machine, script…
	local script
	for script in "${@:2}"; do attempt "$1" timeout 60 bash -e "$homes/$script" || return 1; done
}
check "a server forms a group" run a first
[ "$failures" -eq 0 ] || exit
helps() { ask a '\h ALTER DATABASE' | grep -q 'START REPLICATION'; }
check "psql's help has the statements" helps
for name in b c; do check "a copy on machine $name joins it without a setting of its own" run "$name" copy start; done
begin_writes
check "a client writes" goes_on
addresses() {
	[ "$(ask a "SELECT string_agg(address, ' ' ORDER BY member_id) FROM pg_stat_replication_members")" = 'corosync:node=1 corosync:node=2 corosync:node=3' ]
}
check "members have addresses of Corosync" addresses
connected() { [ "$(ask "$1" 'SELECT count(*) FROM pg_stat_replication_members WHERE connected')" = 3 ]; }

kill_all c
check "the client goes on without a machine" goes_on
check "that machine comes back" daemon c
check "its server does, too" run c start

ip -n "$net" link set port1 down
check "the client goes on while another machine is cut off" goes_on
ip -n "$net" link set port1 up
check "that machine finds the others again" eventually connected b
end_daemon a
check "the client goes on while a daemon is down" goes_on
check "the daemon starts again" daemon a
check "its member finds the others again" eventually connected a

# From Corosync to TCP and back, one machine after the other.
moves() { # the setting, with N for the number of a machine; the address then
	local i=0 name
	for name in a b c; do
		i=$((i + 1))
		ask "$name" "ALTER SYSTEM SET replication_gcs = '${1//N/$i}'" && ask "$name" 'SELECT pg_reload_conf()' || return 1
		address=${2//N/$i} eventually is_moved || return 1
	done >/dev/null
	eventually connected a && eventually connected b
}
is_moved() {
	local name
	for name in a b c; do
		[ "$(ask "$name" "SELECT count(*) FROM pg_stat_replication_members WHERE address = '$address'")" = 1 ] || return 1
	done
}
before=$(written)
check "members change to TCP while the client writes" moves egcs:listen=10.0.0.N:7001 10.0.0.N:7001
check "and back to Corosync" moves corosync:group=app corosync:node=N
check "the client goes on" goes_on
echo "# the longest wait of a write was $(longest_wait "$before") ms"

end_writes
for name in a b c; do check "machine $name has all $(written) rows" eventually nothing_lost "$name"; done
check "a member leaves the group" attempt c pgr leave 'host=localhost user=postgres dbname=app'
left() { [ "$(ask a 'SELECT count(*) FROM pg_stat_replication_members')" = 2 ]; }
check "the others go on without it" eventually left
