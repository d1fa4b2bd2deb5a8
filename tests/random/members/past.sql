-- What happens on one member only. None of it changes anything that is replicated.
-- The names of all objects begin with "past_".

-- Statistics, files and horizons
8* ANALYZE {table}
ANALYZE {matview}
SELECT pg_clear_attribute_stats(relnamespace::regnamespace::text, relname, '{column}', false) FROM pg_class WHERE oid = '{table}'::regclass
3* VACUUM {FULL|FULL|(FULL, ANALYZE)} {valid_table}
2* VACUUM {|FREEZE|ANALYZE} {table}
VACUUM {FULL|FULL|FREEZE} {pg_class|pg_attribute|pg_index|pg_type|pg_depend|pg_constraint|pg_statistic|pg_authid|pg_shdepend}
2* REINDEX {TABLE|TABLE CONCURRENTLY} {valid_table}
2* REINDEX (TABLESPACE past_space) {TABLE|TABLE CONCURRENTLY} {valid_table}
CHECKPOINT

-- The other session stops REINDEX before the new index is ready, before it is valid, or before the old one is dropped.
6* \other BEGIN{; LOCK {valid_table} IN ROW EXCLUSIVE MODE| ISOLATION LEVEL REPEATABLE READ; SELECT| ISOLATION LEVEL REPEATABLE READ; SELECT|; LOCK {valid_table} IN ACCESS SHARE MODE}
    ;; \cancel REINDEX {TABLE CONCURRENTLY {valid_table}|INDEX CONCURRENTLY {index}} ;; \other ROLLBACK

-- Temporary objects, most of which depend on replicated ones
CREATE TEMP TABLE {+past_t} (id serial PRIMARY KEY, v text) ;; INSERT INTO {+past_t} (v) VALUES ('a') ;; ANALYZE {+past_t}
2* CREATE TEMP TABLE {+past_t} AS SELECT {whole|*} FROM {table} whole LIMIT 5
CREATE TEMP TABLE {+past_t} (LIKE {table} INCLUDING ALL)
CREATE TEMP TABLE {+past_t} () INHERITS ({table})
2* CREATE TEMP VIEW {+past_v} AS SELECT * FROM {table} LIMIT 5
2* CREATE TEMP TABLE {+past_t} AS SELECT json_populate_record(NULL::{composite}, json_build_object('{attribute}', 2000000000)) AS v
CREATE TEMP TABLE {+past_t} OF {composite}
CREATE TEMP TABLE {+past_t} AS SELECT enum_first(NULL::{enum}) AS v
CREATE TEMP TABLE {+past_t} (v {domain})
CREATE TEMP TABLE {+past_t} (v int DEFAULT {{function}(1)|nextval('{sequence}')})
CREATE TEMP TABLE {+past_t} (v text COLLATE {collation} UNIQUE)
CREATE TEMP TABLE {+past_t} (v int) ;; {GRANT SELECT ON {+past_t} TO|ALTER TABLE {+past_t} OWNER TO} {role}
CREATE FUNCTION pg_temp.{+past_f}({table}) RETURNS int8 RETURN (SELECT count(*) FROM {table})
DISCARD TEMP
-- Each session leaves the schema pg_temp_N of its slot behind.
DISCARD TEMP ;; \reconnect ;; CREATE TEMP TABLE {+past_t} () ON COMMIT DROP ;; \reconnect ;; CREATE TEMP TABLE {+past_t} () ON COMMIT DROP
    ;; \reconnect ;; CREATE TEMP TABLE {+past_t} () ON COMMIT DROP ;; \reconnect ;; CREATE TEMP TABLE {+past_t} ()

-- Burnt XIDs, and burnt OIDs: each value in a TOAST table takes one.
2* DO $$ BEGIN CREATE TEMP TABLE burnt (); COMMIT; FOR i IN 1..{100..3000} LOOP INSERT INTO burnt DEFAULT VALUES; ROLLBACK; END LOOP; DROP TABLE burnt; END $$
2* BEGIN ;; CREATE TEMP TABLE {+past_t} (v text STORAGE EXTERNAL) ;; INSERT INTO {+past_t} SELECT repeat('x', 2100) FROM generate_series(1, {10..600}) ;; ROLLBACK

ALTER SYSTEM SET timezone = '{Pacific/Chatham|America/Lima}' ;; SELECT pg_reload_conf()
{\crash|\crash|\crash|\restart}
