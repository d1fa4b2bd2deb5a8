#!/usr/bin/env bash
# What the Debian package needs and has, and the server that its service starts.
. "$(dirname "$0")/lib/tap.sh"
tree=$work/tree
packed() { DIST=$work "$top/scripts/package" deb check >"$work/log" 2>&1 && dpkg-deb -x "$work"/*.deb "$tree"; }
check "there is a package" packed
[ "$failures" -eq 0 ] || exit

names() { # field, packages…
	local package
	dpkg-deb -f "$work"/*.deb "$1" >"$work/log"
	for package in "${@:2}"; do grep -qE "(^|, )$package" "$work/log" || return 1; done
}
lacks() { ! names "$@"; }
check "it depends on the libraries of its programs" names Depends libxml2 libldap libpam0g libgssapi-krb5 libsystemd0 libreadline
check "it recommends those of languages and modules" names Recommends libperl libpython3 libtcl libxslt libcurl
check "it needs none of them" lacks Depends '(libperl|libpython|libtcl|libpq)'
manual=$(echo "$tree"/usr/share/doc/postgres-r-*)
check "it has the manual" cmp "$top/docs/backups.md" "$manual/backups.md"
check "it has PostgreSQL's copyright" grep -q 'PostgreSQL Global Development Group' "$manual/copyright"

# Does what systemd does with the unit: starts the server, waits until it says that it is ready, and stops it.
serves() {
	local unit=$tree/lib/systemd/system/postgres-r@.service home=$work/home start
	setting() { sed -n "s/^$1=//p" "$unit"; }
	install -d -o "$(account)" "$home"
	start=$(setting ExecStart | sed "s|^|$tree|; s|/var/lib/postgres-r/%i|$home/data|")
	[ "$(setting Type)" = notify ] && cd "$home" &&
		as_account "$(dirname "${start%% *}")/initdb" -N -D data --locale=C.UTF-8 &&
		as_account /usr/bin/python3 - "$(setting KillSignal)" $start -h '' -k "$home" <<-'PYTHON'
			import os, signal, socket, subprocess, sys
			manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
			manager.bind("notify")
			manager.settimeout(60)
			server = subprocess.Popen(sys.argv[2:], env={"NOTIFY_SOCKET": os.path.abspath("notify")})
			try:
			    assert manager.recv(100) == b"READY=1"
			finally:
			    server.send_signal(signal.Signals[sys.argv[1]])
			assert server.wait(60) == 0
		PYTHON
}
quietly() { ("$@") >"$work/log" 2>&1; }
check "the server of its service says that it is ready, and stops in order" quietly serves
