#!/usr/bin/env bash
# A newer minor release of PostgreSQL is reported, and so is an answer that does not tell.
. "$(dirname "$0")/lib/tap.sh"
checkout "$work/checkout"
sed -i 's/^UPSTREAM_VERSION=.*/UPSTREAM_VERSION=18.7/' "$work/checkout/pg-patches/UPSTREAM"

mkdir "$work/bin"
cat >"$work/bin/curl" <<'X'
#!/bin/sh
printf %s "$ANSWER"
exit "$STATUS"
X
chmod +x "$work/bin/curl"
ask() { # answer, status of curl
	PATH=$work/bin:$PATH ANSWER=$1 STATUS=${2:-0} "$work/checkout/scripts/newer-minor"
}
# As the site gives them. The other major releases have higher minor ones.
versions() { # major, minor
	local format='{"current": false, "eolDate": "2030-11-14", "latestMinor": "%s", "major": "%s", "supported": true}'
	# shellcheck disable=SC2059  # The format is repeated.
	printf "[$format, $format, $format]" 24 9.6 "$2" "$1" 12 19
}

check "the same release passes" gives "PostgreSQL 18.7 is the latest minor release" ask "$(versions 18 7)"
check "a newer one is named" refused "PostgreSQL 18.8 is out" ask "$(versions 18 8)"
check "also with two digits" refused "PostgreSQL 18.10 is out" ask "$(versions 18 10)"
check "a list that is behind is an error" refused "out of date" ask "$(versions 18 6)"
check "so is one without the major release" refused "error: .* does not name" ask "$(versions 17 7)"
check "or without a number" refused "error: .* does not name" ask "$(versions 18 seven)"
check "or a page in its place" refused "error: .* does not name" ask "<html>"
check "or an empty answer" refused "error: .* does not name" ask ""
check "or a download that fails" refused "does not answer" ask "$(versions 18 7)" 22
