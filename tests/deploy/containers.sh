#!/usr/bin/env bash
# The image and the compose file, with podman, on a base that debootstrap makes in build/debian.
# PACKAGE names a Debian package to use. Containers have their storage and networks to themselves.
# shellcheck disable=SC2154,SC2016,SC2317
. "$(dirname "$0")/../build/lib/tap.sh"
needs_root_and podman podman-compose debootstrap runc /usr/lib/podman/aardvark-dns iptables zstd
net=pgr$$
store=$(mktemp -d /var/tmp/pgr-images.XXXXXX)
export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
limits=("nofile=$(ulimit -Hn):$(ulimit -Hn)" nproc=4096:4096)
cat >"$CONTAINERS_CONF" <<CONF
[containers]
default_ulimits = ["${limits[0]}", "${limits[1]}"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
tmp_dir = "$store/tmp"
[network]
network_backend = "netavark"
network_config_dir = "$store/networks"
CONF
cat >"$CONTAINERS_STORAGE_CONF" <<CONF
[storage]
driver = "${STORAGE_DRIVER:-overlay}"
graphroot = "$store/graph"
runroot = "$store/run"
CONF
ip netns add "$net"
ip -n "$net" link set lo up
inside() { nsenter "--net=/run/netns/$net" "$@"; }
podman() { inside podman "$@"; }
at_exit+=(take_down)
take_down() {
	podman rm -af -t 0 >/dev/null 2>&1 || true
	ip netns pids "$net" | xargs -r kill 2>/dev/null || true
	ip netns del "$net"
	umount "$store/graph/overlay" 2>/dev/null || true
	rm -rf "$store"
}
# The judge gets a container's log before that is removed. It can't see the processes of containers.
keep_logs() { # incidents…
	local name log
	for name in $(podman ps -a --format '{{.Names}}'); do
		log=$work/$name
		podman logs "$name" >"$log" 2>&1 || continue
		[ "$(podman inspect -f '{{.State.Running}}' "$name")" != true ] || was_killed "$log"
		declares "$log" "$@" && keep_log "$log"
	done
}
# Empty members join by taking a copy.
server_logs() { keep_logs Resync; }
explain() { podman ps -aq | while read -r id; do podman logs --tail 25 "$id" 2>&1; done; }

built() {
	local options=(--build-arg BASE=localhost/base --network host "${limits[@]/#/--ulimit=}")
	if [ ! -e "$build/debian" ]; then
		rm -rf "$build/debian.new"
		debootstrap --variant=minbase bookworm "$build/debian.new" || return 1
		mv "$build/debian.new" "$build/debian"
	fi
	[ -n "${PACKAGE:-}" ] || DIST=$work "$top/scripts/package" deb check || return 1
	tar -C "$build/debian" -c . | podman import - localhost/base &&
		ENGINE=podman PACKAGE=${PACKAGE:-$(echo "$work"/*.deb)} \
			"$top/scripts/image" "${options[@]}" &&
		command podman build "${options[@]}" -t postgres-r-balancer "$top/deploy/balancer"
}
step "the images are built" logged built

step "there is no default password" refused 'POSTGRES_PASSWORD: it is not set' \
	podman run --rm --network none postgres-r
step "there is no default secret" refused 'secret: there is none' \
	podman run --rm --network none -e PGR_PEERS=localhost,b -e POSTGRES_PASSWORD=x postgres-r
step "a volume that would stay empty is refused" refused 'belongs at /var/lib/postgresql' \
	podman run --rm --network none -v old:/var/lib/postgresql/data -e POSTGRES_PASSWORD=x postgres-r

mkdir "$work/init" "$work/volume"
echo 'CREATE TABLE runs (script text)' >"$work/init/1.sql"
for kind in xz:xz zstd:zst; do
	echo "INSERT INTO runs VALUES ('${kind#*:}')" | "${kind%:*}" >"$work/init/2.sql.${kind#*:}"
done
install /dev/stdin "$work/init/3.sh" <<'SH'
#!/bin/sh
psql --username "$POSTGRES_USER" --dbname "$POSTGRES_DB" -c "INSERT INTO runs VALUES ('$(id -u)')"
SH
export PGUSER='The Boss' PGDATABASE='my "shop"' PGPASSWORD='a $good password'
printf '%s\r\n' "$PGPASSWORD" | install -m 600 /dev/stdin "$work/password"
sql() { inside "$build/check/bin/psql" -XqAt -h 127.0.0.1 -p 5432 -c "$1"; }
is_healthy() { logged podman healthcheck run "$1"; }
alone() {
	podman run -d --name one --network host -v "$work/volume:/var/lib/postgresql" \
		-v "$work/init:/docker-entrypoint-initdb.d:ro" -v "$work/password:/password:ro" \
		-e POSTGRES_PASSWORD_FILE=/password \
		-e "POSTGRES_USER=$PGUSER" -e "POSTGRES_DB=$PGDATABASE" \
		-e "POSTGRES_INITDB_ARGS=--set 'cluster_name=a b'" \
		-e POSTGRES_INITDB_WALDIR=/var/lib/postgresql/wal postgres-r -c work_mem=7MB &&
		at_last is_healthy one
}
step "a container gets healthy on an empty volume of root's" logged alone
step "it has the locale and the arguments" gives 'en_US.UTF-8|7MB|a b' sql "SELECT datcollate,
	current_setting('work_mem'), current_setting('cluster_name') FROM pg_database WHERE oid = 1"
step "its WAL lies apart" test -d "$work/volume/wal/archive_status"
PGPASSWORD=wrong step "it trusts nobody by TCP" refused 'authentication failed' sql ''
stopped() {
	sql 'SELECT pg_sleep(3600)' &
	at_last gives 1 sql "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'" &&
		podman stop -t 180 one && gives 0 podman inspect -f '{{.State.ExitCode}}' one
}
step "it stops in order while a client is connected" logged stopped
started() { podman start "$1" && at_last is_healthy "$1"; }
killed() { started one && podman kill one && podman wait one && started one; }
step "it starts again, also after a kill" logged killed
step "the scripts have run once, as user 999" gives xz,zst,999 \
	sql "SELECT string_agg(script, ',') FROM runs"
keep_logs Crash
logged podman rm -f one
confined() {
	podman run -d --name two --network none --user 999:999 --read-only --cap-drop all \
		--tmpfs /run/postgresql:mode=1777 -e POSTGRES_PASSWORD=x postgres-r &&
		at_last is_healthy two && keep_logs && podman rm -f two
}
step "it runs without root or a writable image, as in the chart" logged confined

cp -r "$top/deploy" "$work/trial"
cd "$work/trial" || exit
rm -f .env
echo 'CREATE TABLE items (id int8 PRIMARY KEY)' >initdb.d/items.sql
step "the compose file asks for a secret" refused 'set PGR_SECRET' inside podman-compose up -d
members() { gives 3 sql "SELECT count(*) FROM pg_stat_replication_health WHERE state = 'online'"; }
is_up() {
	for i in 1 2 3; do at_last is_healthy "trial_member${i}_1" || return 1; done
	at_last members
}
composed() {
	inside bash -ec "$(sed -n '/^(umask 077/,/^podman-compose up/p' "$top/docs/containers.md")" &&
		PGUSER=postgres PGDATABASE=app PGPASSWORD=$(sed -n 's/^POSTGRES_PASSWORD=//p' .env) && is_up
}
step "the manual's commands give three members behind one port" logged composed
rows=0
reaches() { # so many members; a write goes to each
	local seen=()
	another() {
		local member
		member=$(sql "INSERT INTO items VALUES ($((rows + 1))) ON CONFLICT DO NOTHING;
			SELECT member_id FROM pg_stat_replication_group") || return 1
		seen[member]=1 rows=$((rows + 1))
		[ ${#seen[@]} -eq "$1" ]
	}
	at_last another "$1"
}
step "the balancer spreads writes over all" logged reaches 3
wiped() {
	local volume
	volume=$(podman volume inspect -f '{{.Mountpoint}}' trial_member1) &&
		podman stop -t 0 trial_member1_1 && rm -r "${volume:?}/18" && reaches 2 &&
		started trial_member1_1 && reaches 3
}
step "the first member loses its data, and comes back" logged wiped
# The first member was stopped without time to shut down.
again() { keep_logs Resync Crash && inside podman-compose down && inside podman-compose up -d && is_up; }
from_page() { grep -E "^($1)=" "$top/docs/containers.md" >>.env; }
from_page PGR_BACKUP_DIR
step "all containers are made anew, with backups" logged again
step "they have all $rows rows" gives "$rows" sql 'SELECT count(*) FROM items'
has_backup() { podman logs "trial_member$1_1" 2>&1 | grep 'took a full backup'; }
restored() {
	at_last has_backup 1 && sql 'INSERT INTO items VALUES (0)' && keep_logs && inside podman-compose down &&
		podman volume rm trial_member{1,2,3} && from_page 'PGR_GROUP|PGR_RESTORE' &&
		inside podman-compose up -d && is_up && gives $((rows + 1)) sql 'SELECT count(*) FROM items'
}
step "the manual's variables restore the group on empty volumes" logged restored
