# Three machines that run the same command, and what they must get through without an operator.
# The test defines `member MACHINE`, which runs the command, `is_ready MACHINE`, `drain MACHINE`,
# and the arrays `host_of` and `data_of`. The group has a table `items` in database `app`.
# shellcheck shell=bash disable=SC2154
. "$(dirname "${BASH_SOURCE[0]}")/machines.sh"
declare -A job_of host_of data_of

explain() { tail -n 30 "$homes"/?/log "$homes/d/errors" 2>/dev/null; }
each() { # command, machines…
	local machine
	for machine in "${@:2}"; do $1 "$machine" || return 1; done
}

publish() { # machine; its name resolves from now on
	local address
	address=$(ip -n "$net$1" -4 -o address show dev net0 | awk -F '[ /]+' '{print $4}')
	echo "$address ${host_of[$1]}" >>"$homes/hosts"
}
new_log() { # machine; an empty one is going to take a copy
	keep_log "$homes/$1/log"
	: >"$homes/$1/log"
	[ -e "${data_of[$1]:-}/pg_group.state" ] || declares "$homes/$1/log" Resync
}
boot() { # machine
	new_log "$1"
	member "$1" >>"$homes/$1/log" 2>&1 &
	job_of[$1]=$!
}
signal() { # signal, machine; to pgr alone
	local pid
	for pid in $(ip netns pids "$net$2"); do
		if grep -qzx run "/proc/$pid/cmdline" 2>/dev/null; then kill "-$1" "$pid" && return; fi
	done
	return 1
}
is_off() { [ -z "$(ip netns pids "$net$1")" ]; }
has_ended() { at_last is_off "$1" && wait "${job_of[$1]}"; }
halt() { signal TERM "$1" && has_ended "$1"; }
crash() { kills_servers switch_off "$1" "$homes/$1/log" && rm -f "$homes/$1"/{tmp,run}/.s.PGSQL.*; } # machine
wipe() { crash "$1" && find "${data_of[$1]}" -mindepth 1 -delete; }
says() { at_last grep -qE -- "$2" "$homes/$1/log"; } # machine, expression
is_blank() { [ -z "$(ls -A "${data_of[$1]}")" ]; }
gets_ready() { at_last is_ready "$1"; }
http_status() { # machine, port and path
	on d curl -s --noproxy '*' -m 10 -o /dev/null -w '%{http_code}' "http://${host_of[$1]}:$2"
}
answers() { [ "$(ask "$1" "$2")" = "$3" ]; } # machine, query, result
has_three() {
	answers "$1" "SELECT count(*), bool_and(connected AND role = 'voter')
		FROM pg_stat_replication_members" '3|t'
}
is_whole() { each gets_ready a b c && each 'at_last has_three' a b c; }
writes_on() { at_last has_written $(($(written) + 5)); }

replaced() { wipe "$1" && boot "$1" && is_whole && writes_on; }

# Machine c is empty, too, so a majority would agree to a new group.
first_stays_empty() {
	wipe a && each crash b c && boot a && says a "${host_of[c]}:7501: Connection refused" &&
		is_blank a && mv "${data_of[c]}" "$homes/disk" && boot c &&
		says a "${host_of[c]}:7501: it is empty" && ! is_ready a && halt c && each is_blank a c &&
		mv -T "$homes/disk" "${data_of[c]}"
}
others_return() { each boot b c && is_whole && writes_on; }

renumbered() {
	local machine number=10
	each 'signal TERM' a b c && each has_ended a b c || return 1
	echo '127.0.0.1 localhost' >"$homes/hosts"
	for machine in a b c; do
		ip -n "$net$machine" address flush dev net0
		ip -n "$net$machine" address add "10.0.0.$((++number))/24" dev net0
		# As Kubernetes does with a volume.
		chmod -R g+rwX "${data_of[$machine]}"
		boot "$machine"
	done
	says c 'waiting until' && each publish c a b && is_whole && writes_on
}

is_out() { # machine; of every balancer
	local path
	for path in writable readable in-step; do
		gives 503 http_status "$1" "8008/$path" || return 1
	done
}
# Meanwhile clients of the others contend for one row, and never retry.
restarted() { # machine
	local other loads=() load number
	number=$(ask "$1" 'SELECT member_id FROM pg_stat_replication_group') &&
		at_last logged ask "$1" "ALTER DATABASE app SET LEADER NUMBER $number" || return 1
	for other in a b c; do
		[ "$other" != "$1" ] || continue
		on d pgbench -n -c 2 -T 3600 -f ../contend -h "${host_of[$other]}" -U postgres app \
			>"$work/load.$other" 2>&1 &
		loads+=("$other:$!")
		at_last answers "$other" "SELECT count(*) > 0 FROM pg_stat_activity
			WHERE query ^@ 'UPDATE counter'" t || return 1
	done
	logged drain "$1" && is_out "$1" &&
		gives f ask "$1" "SELECT is_leader FROM pg_stat_replication_health
			WHERE member_id = $number" &&
		halt "$1" && writes_on && boot "$1" && gets_ready "$1" || return 1
	# That is how pgbench learns that its time is over.
	for load in $(ip netns pids "${net}d"); do
		! grep -qsx pgbench "/proc/$load/comm" || kill -ALRM "$load"
	done
	for load in "${loads[@]}"; do
		wait "${load#*:}" && grep -q 'failed transactions: 0 ' "$work/load.${load%:*}" && continue
		cat "$work/load.${load%:*}" >>"$work/log"
		return 1
	done
}
rolled() {
	printf '%s\n' 'BEGIN;' 'UPDATE counter SET n = n + 1;' '\sleep 20 ms' 'END;' >"$homes/contend"
	logged ask a 'CREATE TABLE counter (id int4 PRIMARY KEY, n int8);
		INSERT INTO counter VALUES (1, 0)' &&
		each restarted a b c && echo "# $(ask a 'SELECT n FROM counter') transactions on the others"
}

go_through_all() {
	url="postgresql://postgres@${host_of[a]},${host_of[b]},${host_of[c]}/app?${url#*\?}"
	begin_writes
	step "a client writes" writes_on
	step "the first machine, wiped, forms no group while a peer is silent" first_stays_empty
	step "it takes its old place when the others return" others_return
	step "all restart with new addresses, on volumes that a group may write" renumbered
	step "each is drained and restarted as the leader, and the others fail no transaction" rolled
	end_writes
	step "no machine has lost one of $(written) acknowledged rows" each nothing_lost a b c
	step "the client has never met a server without the group's data" never_met_empty
}
never_met_empty() { ! grep -E 'does not exist|authentication' "$homes/d/errors" >>"$work/log"; }
