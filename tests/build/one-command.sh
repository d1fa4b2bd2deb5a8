#!/usr/bin/env bash
# The command of docs/one-command.md on three machines, under a load.
# shellcheck disable=SC2034,SC2154
. "$(dirname "$0")/lib/fleet.sh"
page=$top/docs/one-command.md
programs=$(unpack install | tail -n 1)
command=$(grep -m 1 'pgr run -D' "$page")
member() { on "$1" env PGR_HEALTH=0.0.0.0:8008 PGR_INIT_SCRIPTS=../init bash -c "$command"; }
drain() { on "$1" pgr drain -D data --grace 0 "${@:2}"; }
is_ready() { on "$1" pgr wait -D data --timeout 2 2>>"$work/log"; }

# The files are as an editor on Windows saves them.
export PGPASSWORD=" it's a \"good\" pa\$\$wörd\\ "
save() { # machine, file, text
	printf '\xef\xbb\xbf%s\r\n' "$3" | install -m 600 -o "$(account)" /dev/stdin "$homes/$1/$2"
}
secret=$(openssl rand -hex 32)
for name in a b c; do
	host_of[$name]=$name data_of[$name]=$homes/$name/data
	save "$name" secret " $secret "
	save "$name" password "$PGPASSWORD"
done
mkdir "$homes/init"
echo 'CREATE TABLE items (id int8 PRIMARY KEY); CREATE TABLE runs ()' >"$homes/init/1 first.sql"
echo 'INSERT INTO runs DEFAULT VALUES' | gzip >"$homes/init/2.sql.gz"
echo '[ -e go ] || { echo "the script hangs"; read -r _ <../never; }' >"$homes/init/3.sh"
mkfifo "$homes/never"

unknown() {
	boot c && says c 'waiting until one of a:7501,b:7501,c:7501 leads' && publish c &&
		says c 'a:7501: failed to lookup' &&
		[ "$(http_status c 8008/alive) $(http_status c 8008/writable)" = '200 503' ]
}
step "a machine waits for names, alive but not ready" unknown
other_secret() {
	save b secret "$(openssl rand -hex 32)" && boot b && says b 'a:7501: it has another secret' &&
		{ [ $# -eq 0 ] || "$@"; } && halt b && is_blank b && save b secret "$secret"
}
each publish a b
boot a
step "a wrong secret is named, and no group begins" \
	other_secret says a 'b:7501: it has another secret'
other_order() {
	command=${command/a,b,c/b,a,c} boot b && says a 'peers b:7501,a:7501,c:7501, and not' &&
		says b 'a:7501: it says' && halt b && each is_blank a b
}
step "two machines that both come first in their lists form nothing" other_order

killed() { # machine, expression
	says "$1" "$2" && signal KILL "$1" && was_killed "$homes/$1/log" && { wait "${job_of[$1]}" || boot "$1"; }
}
interrupted() {
	boot b && killed a 'running bootstrap script' && says a 'the script hangs' &&
		touch "$homes/a/go" && killed a 'the script hangs' &&
		killed c 'joining the group of' && killed b 'database system is ready' && is_whole
}
step "pgr is killed in initdb, in a script and in a join, and the group forms" interrupted
step "the scripts have had their effect once" answers c 'SELECT count(*) FROM runs' 1
step "a wrong password is refused" refused 'password authentication failed' \
	on d env PGPASSWORD=wrong psql -h b -U postgres app -c ''
step "pgr wait counts the members" refused 'only [1-3] of 4 members' \
	on a pgr wait -D data --members 4 --timeout 0

go_through_all
only_one() {
	drain a && at_last answers b "SELECT count(*) FROM pg_stat_replication_health
		WHERE state = 'online'" 2 && refused 'no majority' drain b --timeout 0 && gets_ready b
}
step "a second member is not drained" logged only_one
undone() { ! is_ready a && on a pgr drain -D data --undo && gets_ready a; }
step "a drain can be undone" undone
outlasted() { drain a && crash a && boot a && is_whole; }
step "it does not outlast a crash" logged outlasted
handed_over() {
	at_last on a pgr wait -D data --members 3 && halt a && says a '"replication_drain" changed' &&
		! grep replication_drain "${data_of[a]}/postgresql.auto.conf" && boot a && is_whole
}
step "SIGTERM hands over, too" logged handed_over
step "the members are equal" attempt d pgr verify 'host=a user=postgres'
wipe b
step "a machine that would join a group with a wrong secret says so" other_secret
