#!/usr/bin/env bash
# A new place that shows a PID or a transaction id is reported, and so is a lost translation.
. "$(dirname "$0")/lib/tap.sh"
tree=$work/tree
adt=src/backend/utils/adt
cp -rs "$trees/src" "$tree"
lint() { logged "$top/scripts/shown-ids" "$tree"; }
# The tree consists of links, and sed replaces a link by a file.
edit() { sed -i "$2" "$tree/$1"; } # file, script
names() { grep -qE -- "^\s$1" "$work/log"; }
plant() { printf '\nDatum\n%s(PG_FUNCTION_ARGS)\n{\n\t%s;\n}\n' "$1" "$2" >>"$tree/$adt/planted.c"; } # name, statement

plant harmless 'PG_RETURN_INT32(rapid /* pid */ + lexid)'
plant only_logged 'elog(LOG, "process %d", MyProcPid)'
check "the list has all places, and other code may come" lint

plant pid_datum 'values[0] = Int32GetDatum(proc->pid)'
plant pid_protocol 'pq_sendint32(&buf, MyProcPid)'
plant pid_error 'ereport(ERROR, errmsg("held by process %d", holder))'
plant xid_datum 'values[0] = TransactionIdGetDatum(horizon)'
plant xid_result 'PG_RETURN_FULLTRANSACTIONID(next)'
plant xid_text 'appendStringInfo(&buf, "%u", txn->xid)'
edit $adt/pgstatfuncs.c '/^pg_backend_pid(/,/^}/s/^}/\tPG_RETURN_INT32(pgr_shown_pid(PostmasterPid));\n}/'
edit $adt/lockfuncs.c 's/pgr_shown_pid(xact->pid)/xact->pid/'
edit src/backend/access/common/heaptuple.c 's/pgr_shown_xm/HeapTupleHeaderGetRawXm/'
edit $adt/xid.c 's/^xid8_larger(/xid8_greater(/'
edit src/include/catalog/pg_proc.dat "s/^]/{ oid => '8999', proname => 'horizon', prorettype => 'xid8', proargtypes => '' },\n]/"
edit src/include/catalog/pg_am.h '/^CATALOG/,/^}/s/^}/\tTransactionId amhorizon;\n}/'
echo "CREATE FUNCTION holders(OUT holder_pid int4) AS 'MODULE_PATHNAME' LANGUAGE C;" >"$tree/contrib/hstore/planted.sql"
check "new places fail" refused "shown-ids.txt" "$top/scripts/shown-ids" "$tree"
for place in "pid .* pid_datum" "pid .* pid_protocol" "pid-message .* pid_error" "xid .* xid_"{datum,result,text} \
	"xid-sql pg_proc.dat horizon" "xid-sql catalogs pg_am" "pid-sql contrib/hstore holders"; do
	check "it names ${place##* }" names "$place 1: it is new"
done
check "and a further place in a listed function" names "pid .* pg_backend_pid 2: the list has 1"
check "and one that is gone" names "xid .* xid8_larger 0: the list has"
check "and a PID that has lost its translation" names "pid .* pg_lock_status 2: it is not translated"
check "and such a transaction id" names "xid .* heap_getsysattr 2: it is not translated"
