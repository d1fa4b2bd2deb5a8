#!/usr/bin/env bash
# What the Debian package needs and has, and the server that its service starts.
. "$(dirname "$0")/lib/tap.sh"
tree=$work/tree
packed() { debian_package >"$work/log" 2>&1 && dpkg-deb -x "$packages"/*.deb "$tree"; }
check "there is a package" packed
[ "$failures" -eq 0 ] || exit

names() { # field, packages…
	local package
	dpkg-deb -f "$packages"/*.deb "$1" >"$work/log"
	for package in "${@:2}"; do grep -qE "(^|, )$package" "$work/log" || return 1; done
}
lacks() { ! names "$@"; }
check "it depends on the libraries of its programs" names Depends libxml2 libldap libpam0g libgssapi-krb5 libsystemd0 libreadline
check "it recommends those of languages and modules" names Recommends libperl libpython3 libtcl libxslt libcurl
check "it needs none of them" lacks Depends '(libperl|libpython|libtcl|libpq)'
manual=$(echo "$tree"/usr/share/doc/postgres-r-*)
check "it has the manual" cmp "$top/docs/backups.md" "$manual/backups.md"
check "it has PostgreSQL's copyright" grep -q 'PostgreSQL Global Development Group' "$manual/copyright"
for file in postgres-r.{rules.yml,dashboard.json}; do
	check "it has $file" cmp "$top/scripts/$file" "$tree"/usr/lib/postgres-r/*/share/"$file"
done

# With a server that is in no group. run-inputs.sh has a member.
serves() {
	local home=$work/home bin
	bin=$(echo "$tree"/usr/lib/postgres-r/*/bin)
	install -d -o "$(account)" "$home" && cd "$home" || return 1
	sed "s|=/usr/|=$tree/usr/|; s|/var/lib/postgres-r/%i|data|; s|/etc/postgres-r/%i|main|" \
		"$tree/lib/systemd/system/postgres-r@.service" >unit
	echo "PGR_SERVER_OPTIONS=--listen_addresses= -k $home" >main.env
	as_account "$bin/initdb" -N -D data -U postgres --locale=C.UTF-8 &&
		as_account /usr/bin/python3 - unit "$bin/pg_isready" -h "$home" <"$top/tests/build/lib/service.py"
}
quietly() { ("$@") >"$work/log" 2>&1; }
check "the server of its service says that it is ready, and stops in order" quietly serves
