# Runs init scripts as PostgreSQL's official image does. Arguments: the programs' folder, the files.
# shellcheck shell=bash disable=SC1090
set -eo pipefail
PATH=$1:$PATH
shift

# Scripts for that image use these two names.
psql=(docker_process_sql)
docker_process_sql() { psql -v ON_ERROR_STOP=1 --no-password --no-psqlrc "$@"; }

# A script that is read into this shell may call `exit 0`, which must not pass for the end of all.
trap 'echo "pgr: the init scripts have stopped in $pgr_script"; exit 1' EXIT
for pgr_script; do
	echo "pgr: init script $pgr_script"
	case $pgr_script in
	*.sh)
		if head -n 1 "$pgr_script" | LC_ALL=C grep -qE $'\r$|^\xef\xbb\xbf'; then
			echo "pgr: it has CRLF line ends or a byte order mark, which a shell can't read"
			exit 1
		fi
		if [ -x "$pgr_script" ]; then "$pgr_script"; else . "$pgr_script"; fi
		;;
	*.sql) "${psql[@]}" -f "$pgr_script" ;;
	*.sql.gz) gzip -dc <"$pgr_script" | "${psql[@]}" ;;
	*.sql.xz) xz -dc <"$pgr_script" | "${psql[@]}" ;;
	*.sql.zst) zstd -dc <"$pgr_script" | "${psql[@]}" ;;
	*) echo "pgr: ignored, because it is no .sh, .sql, .sql.gz, .sql.xz or .sql.zst" ;;
	esac
done
trap - EXIT
