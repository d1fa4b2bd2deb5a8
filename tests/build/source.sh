#!/usr/bin/env bash
# Where the source comes from: the order, and that nothing wrong is taken.
. "$(dirname "$0")/lib/tap.sh"
export XDG_CACHE_HOME=$work/cache
cache=$XDG_CACHE_HOME/postgres-r
name=postgresql-$UPSTREAM_VERSION.tar.bz2
older=postgresql-$FALLBACK_VERSION.tar.bz2
checkout "$work/checkout"
into=$work/tree

# A small tarball stands for PostgreSQL's, so that each way can be tested without a network.
mkdir "$work/pristine"
stand_in() { # UPSTREAM or FALLBACK, file, content
	echo "$3" >"$work/pristine/COPYRIGHT"
	tar -cjf "$work/$2" -C "$work" pristine
	sed -i "s/^$1_SHA256=.*/$1_SHA256=$(sha256sum <"$work/$2" | cut -d ' ' -f 1)/" "$work/checkout/pg-patches/UPSTREAM"
}
stand_in UPSTREAM "$name" content
stand_in FALLBACK "$older" older
echo wrong >"$work/wrong"

# Commands that stand for the network's: they say that they were called, and give $ANSWER.
mkdir "$work/bin"
cat >"$work/bin/curl" <<'X'
#!/bin/sh
echo "curl was called"
while [ "$1" != -o ]; do shift; done
case $3 in *"$VERSION"*) [ -n "$ANSWER" ] && cp "$ANSWER" "$2" ;; *) false ;; esac
X
cat >"$work/bin/apt-get" <<'X'
#!/bin/sh
case "$*" in
indextargets*) echo http://mirror.invalid/debian ;;
*" source -qq "*) echo "apt-get was called"; if [ -n "$DEBIAN" ]; then cp "$DEBIAN" ./postgresql_"$VERSION".orig.tar.bz2; fi ;;
esac
X
cat >"$work/bin/apt-cache" <<'X'
#!/bin/sh
echo "postgresql | $VERSION-1 | http://mirror.invalid/debian sid/main Sources"
X
chmod +x "$work"/bin/*
fetch() { # VARIABLE=value…
	rm -rf "$into"
	env PATH="$work/bin:$PATH" POSTGRES_VERSION= POSTGRES_TARBALL= ANSWER= DEBIAN= VERSION="$UPSTREAM_VERSION" "$@" \
		"$work/checkout/scripts/fetch-pg" "$into" >"$work/log" 2>&1
}
fetched() { fetch "$@" && [ "$(cat "$into/COPYRIGHT")" = content ]; }
falls_back() { fetch "$@" && [ "$(cat "$into/COPYRIGHT")" = older ]; }
fails() { # expression, VARIABLE=value…
	local expression=$1
	shift
	! fetch "$@" && grep -qE -- "$expression" "$work/log" && [ ! -e "$into" ]
}
without() { ! grep -q "$1 was called" "$work/log"; }

check "POSTGRES_TARBALL is taken" fetched POSTGRES_TARBALL="$work/$name"
check "and nothing is asked then" without curl
check "a wrong POSTGRES_TARBALL is an error" fails SHA-256 POSTGRES_TARBALL="$work/wrong"
check "a POSTGRES_TARBALL that is not there is an error" fails "there is no" POSTGRES_TARBALL="$work/none"
check "a wrong download is an error" fails SHA-256 ANSWER="$work/wrong"
check "a download that fails leaves Debian's source" fetched DEBIAN="$work/$name"
check "it is in the cache then" test -e "$cache/$name"
check "the cache is taken" fetched
check "and nothing is asked then" without curl
echo wrong >"$cache/$name"
check "a damaged cache is an error" fails "SHA-256.*remove it"
rm "$cache/$name"
check "a download is taken" fetched ANSWER="$work/$name"
check "and Debian is not asked then" without apt-get
rm "$cache/$name"
check "a wrong source of Debian's is an error" fails SHA-256 DEBIAN="$work/wrong"
check "no source at all names POSTGRES_TARBALL" fails "set POSTGRES_TARBALL"
check "nothing half done stays in the cache" test -z "$(ls -A "$cache")"

check "the older tarball is taken if it is named" falls_back POSTGRES_TARBALL="$work/$older" POSTGRES_VERSION=latest
check "the older release is taken if only it can be had" falls_back VERSION="$FALLBACK_VERSION" ANSWER="$work/$older"
check "the next build takes it again" falls_back
check "and asks nobody" without curl
check "POSTGRES_VERSION=latest refuses it" fails "no source of $name" POSTGRES_VERSION=latest
check "so does the newer one's number" fails "no source of $name" POSTGRES_VERSION="$UPSTREAM_VERSION"
check "an unknown number is an error" fails "not for PostgreSQL 17.1" POSTGRES_VERSION=17.1
echo "$UPSTREAM_VERSION stamp" >"$work/checkout/build/src.stamp"
check "a checkout that has built the newer one does not go back" fails "no source of $name"
check "unless it is told to" falls_back POSTGRES_VERSION="$FALLBACK_VERSION"
rm "$work/checkout/build/src.stamp"
touch -d '2 hours ago' "$cache"/*.missed
check "later the newer one is looked for again" fetched ANSWER="$work/$name"

# Its patches don't apply to the small tarball, so the build ends after it has said what it takes.
in_checkout() { # VARIABLE=value… command…
	env -C "$work/checkout" PATH="$work/bin:$PATH" POSTGRES_VERSION= POSTGRES_TARBALL= ANSWER= DEBIAN= VERSION=none "$@" </dev/null
}
rm "$cache/$name"
check "a build says what the older release lacks" \
	refused "takes PostgreSQL $FALLBACK_VERSION in place of $UPSTREAM_VERSION, and so lacks .*CVEs" in_checkout scripts/build-pg pgsql headers
cp "$top/Makefile" "$top/Cargo.toml" "$work/checkout"
for target in tar deb image; do
	check "make $target does not build it" refused "no source of $name" in_checkout make -o setup "$target"
done

built=$work/checkout/build
mkdir -p "$built"/{pgsql/{bin,lib,share},src} "$work/checkout/docs"
printf '#!/bin/sh\necho PostgreSQL %s\n' "$FALLBACK_VERSION" >"$built/pgsql/bin/pg_config"
chmod +x "$built/pgsql/bin/pg_config"
touch "$built/src/COPYRIGHT" "$work/checkout"/{LICENSE,CHANGELOG.md,docs/page.{md,svg}}
for what in tar deb; do
	check "no $what is made of an earlier build of it" refused "has PostgreSQL $FALLBACK_VERSION, which lacks" in_checkout scripts/package "$what"
done
check "unless its tarball is named" logged in_checkout POSTGRES_TARBALL="$work/$older" scripts/package tar
check "and the archive has its version" logged compgen -G "$built/dist/postgres-r-$FALLBACK_VERSION+*"
