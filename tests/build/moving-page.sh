#!/usr/bin/env bash
# The commands of docs/moving.md, as they are written there. OLD and NEW name the programs of stock servers. Without them the
# way in begins at Debian's PostgreSQL 15, if that is installed, and this build without replication stands for the rest.
# shellcheck disable=SC2154  # The library sets these variables.
. "$(dirname "$0")/lib/page.sh"
page=$top/docs/moving.md
# An empty server joins by taking a copy.
declares "$place/member3.log" Resync
debian=/usr/lib/postgresql/15/bin
[ -x "$debian/postgres" ] || debian=$bin
[ "${OLD:-$debian}" != "$bin" ] || skip "a move from an earlier major version" "PostgreSQL 15 is not installed"
export OLD=${OLD:-$debian} NEW=${NEW:-$bin}
echo "# from $("$OLD/postgres" --version) to $("$NEW/postgres" --version)"

has_row() { prints '1|<old/>' "psql -p $1 app -Atc 'TABLE items'"; }

check "there is an old server" follow "Move in"
[ "$failures" -eq 0 ] || exit
check "its dump restores into a group" follow "By a dump"
check "another member has the row" has_row 5613
run "psql app -c \"ALTER SYSTEM SET cluster_name = 'it''s a\\b'\"
	echo 'work_mem = 7MB' >old/more.conf; echo \"include 'more.conf'\" >>old/postgresql.conf
	sed -i '1i host all stranger all reject' old/pg_hba.conf"
is_configured() {
	prints "it's a\\b 7MB reject" "psql app -At -c 'SHOW cluster_name' -c 'SHOW work_mem' \
		-c 'SELECT auth_method FROM pg_hba_file_rules LIMIT 1'"
}
check "pg_upgrade leads to a group" follow "By pg_upgrade"
check "it has the row" has_row 5611
check "it has the settings and the rules for logins" is_configured
check "it replicates all databases" prints 5 "psql crm -Atc 'SELECT count(*) FROM pg_stat_replication_databases'"
check "a member's dump restores without replication" follow "By a dump of a member"
check "that server has the row" has_row 5614
check "pg_upgrade takes the last member out" follow "By pg_upgrade of the last member"
check "the row has come all the way" has_row 5611
check "so has the configuration" is_configured
