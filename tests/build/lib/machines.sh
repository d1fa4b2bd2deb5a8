# Machines that are network namespaces, with programs from packages, for tests that speak TAP. They can't reach this
# checkout. Machine d has a client that writes all the time, and knows what was acknowledged.
# shellcheck shell=bash
# shellcheck disable=SC2154  # The test sets these variables.
. "$(dirname "${BASH_SOURCE[0]}")/tap.sh"
if [ "$(id -u)" -ne 0 ]; then
	skip "${0##*/}" "only root can make network namespaces"
	exit 0
fi
page=$top/docs/setup.md
machines=(a b c d)
# Each machine has a /tmp of its own, so their folders lie elsewhere.
homes=$(mktemp -d /var/tmp/pgr-machines.XXXXXX)
chmod 755 "$homes"
net=pgr$$
client=

# Puts programs where the machines find them. The last line names their folder.
unpack() { # install, tar or deb
	mkdir "$homes/$1"
	if [ "$1" = deb ]; then
		debian_package
	else
		DIST=$homes/dist DESTDIR=$homes/$1 PREFIX=/opt "$top/scripts/package" "$1" check
	fi || return 1
	case $1 in
	install) echo "$homes/install/opt/bin" ;;
	tar)
		tar -C "$homes/tar" --strip-components=1 -xf "$homes"/dist/*.tar.xz
		echo "$homes/tar/bin"
		;;
	deb)
		dpkg-deb -x "$packages"/*.deb "$homes/deb"
		echo "$homes"/deb/usr/lib/postgres-r/*/bin
		;;
	esac
}

server_logs() { find "$homes" -maxdepth 2 -type f -name '*log'; }
at_exit+=(take_down)
take_down() {
	local name pid
	# Processes may end meanwhile.
	[ -z "$client" ] || kill "$client" 2>/dev/null || true
	for name in "${machines[@]}"; do
		for pid in $(ip netns pids "$net$name" 2>/dev/null); do kill -QUIT "$pid" 2>/dev/null || true; done
		ip netns del "$net$name" 2>/dev/null || true
	done
	ip netns del "$net" 2>/dev/null || true
	rm -rf "$homes"
}

# One switch, and a cable to each machine.
ip netns add "$net"
ip -n "$net" link add switch type bridge
ip -n "$net" link set switch up
for i in "${!machines[@]}"; do
	name=${machines[i]}
	ip netns add "$net$name"
	ip -n "$net$name" link add net0 type veth peer name "port$i" netns "$net"
	ip -n "$net" link set "port$i" master switch up
	ip -n "$net$name" address add "10.0.0.$((i + 1))/24" dev net0
	ip -n "$net$name" link set net0 up
	ip -n "$net$name" link set lo up
	mkdir -m 755 "$homes/$name"
	mkdir -m 1777 "$homes/$name"/{tmp,run}
	chown "$(account)" "$homes/$name"
done

# For scripts on a machine: makes a server that trusts the others.
cat >"$homes/trusting" <<'SH'
initdb -D data -U postgres --auth=trust --locale=C.UTF-8
cat >>data/pg_hba.conf <<'CONF'
host all         all      10.0.0.0/24 trust
host replication postgres 10.0.0.0/24 trust
CONF
echo "listen_addresses = '*'" >>data/postgresql.conf
SH

# What root does on a machine before each command. Names come only from $homes/hosts.
echo '127.0.0.1 localhost' >"$homes/hosts"
sed 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf >"$homes/nsswitch.conf"
cat >"$homes/boot" <<'SH'
set -e
mount --bind "$HOME/tmp" /tmp
for file in hosts nsswitch.conf; do mount --bind "$HOME/../$file" "/etc/$file"; done
[ ! -d /run/postgresql ] || mount --bind "$HOME/run" /run/postgresql
SH

# Runs a command with the programs of $programs.
on() { # machine, command…
	local home=$homes/$1
	# shellcheck disable=SC2016
	local enter='. "$HOME/../boot" && mount -t tmpfs none "$CHECKOUT" && cd "$HOME" && exec setpriv --reuid "$OWNER" --regid "$GROUP" --clear-groups "$@"'
	ip netns exec "$net$1" unshare --mount --uts env -u PGDATABASE -u PGOPTIONS -u PGR_BINDIR HOME="$home" LC_ALL=C.UTF-8 PATH="$programs:$PATH" \
		CHECKOUT="$top" OWNER="$(account)" GROUP="$(id -g "$(account)")" bash -c "$enter" - "${@:2}"
}

# Runs a command whose output goes to $work/log. If it fails, so do the logs of the machine.
attempt() { # machine, command…
	on "$@" >>"$work/log" 2>&1 && return
	tail -n 20 "$homes/$1"/*log >>"$work/log" 2>&1
	return 1
}

# The commands below a heading, block by block: those for all machines that a block names, or for one of them only.
follow() { # heading, machine or nothing
	local blocks=$work/blocks block name names
	rm -rf "$blocks"
	mkdir "$blocks"
	awk -v heading="## $1" -v to="$blocks/" '
		/^## / {here = $0 == heading}
		/^```$/ {inside = 0}
		inside {print > file}
		here && /^```sh / {inside = 1; file = sprintf("%s%02d", to, ++n); print "set -e" > file; sub(/^```sh /, ""); print > (file ".on")}
	' "$page"
	for block in "$blocks"/??; do
		read -r -a names <"$block.on"
		for name in "${names[@]}"; do
			[ -z "${2:-}" ] || [ "$name" = "$2" ] || continue
			attempt "$name" timeout 120 bash -c "$(cat "$block")" || return 1
		done
	done
}
eventually() { # command…
	for _ in $(seq 300); do
		! "$@" || return 0
		sleep 0.1
	done
	return 1
}
ask() { on "$1" psql -XAt -h localhost -U postgres app -c "$2" 2>>"$work/log"; }
rows_are_equal() { attempt a timeout 120 pgr verify 'host=localhost user=postgres'; }
kill_all() { kills_servers switch_off "$1" "$homes/$1"/*log; } # machine
lose() { # machine; with all that it has
	kill_all "$1"
	keep_log "$homes/$1/log"
	rm -rf "$homes/$1"/{data,log,password} "$homes/$1"/{tmp,run}/.s.PGSQL.*
}

url='postgresql://postgres@10.0.0.1,10.0.0.2,10.0.0.3/app?target_session_attrs=read-write&load_balance_hosts=random&connect_timeout=2'
# Each line is a row, and how many milliseconds after the one before it was acknowledged.
# shellcheck disable=SC2016
writes='n=0 last=${EPOCHREALTIME/./}
while [ ! -e stop ]; do
	n=$((n + 1))
	sleep 0.05 # Without a pause, its logins take a whole core.
	timeout 10 psql -Xq "$0" -c "INSERT INTO items VALUES ($n)" 2>>errors || continue
	now=${EPOCHREALTIME/./}
	echo $n $(((now - last) / 1000)) >>acknowledged
	last=$now
done'
begin_writes() {
	rm -f "$homes/d"/{stop,acknowledged}
	on d bash -c "$writes" "$url" &
	client=$!
}
end_writes() {
	touch "$homes/d/stop"
	wait "$client"
	client=
}
written() { wc -l 2>/dev/null <"$homes/d/acknowledged" || echo 0; }
has_written() { [ "$(written)" -gt "$1" ]; }
goes_on() { # the client writes more
	local before
	before=$(written)
	eventually has_written $((before + 5)) && return
	echo "the client has written $before rows, and then $(written)" >>"$work/log"
	return 1
}
nothing_lost() { # machine
	ask "$1" 'SELECT id FROM items' | sort >"$work/there"
	cut -d ' ' -f 1 "$homes/d/acknowledged" | sort | comm -23 - "$work/there" >"$work/lost"
	sed 's/^/lost: /' "$work/lost" >>"$work/log"
	[ -s "$work/there" ] && [ ! -s "$work/lost" ]
}
longest_wait() { # since this many rows
	tail -n +"$((${1:-0} + 1))" "$homes/d/acknowledged" | cut -d ' ' -f 2 | sort -n | tail -n 1
}
