-- Tables and their rows. No result may depend on the physical order of rows, an OID, or the value of a sequence.

-- Rows
22* INSERT INTO {table} {rows} FROM {series} {|ON CONFLICT DO NOTHING}
2* INSERT INTO {table} {rows} FROM generate_series(1, {40..199}) g ON CONFLICT DO NOTHING
5* INSERT INTO {unlogged} {unlogged_rows} FROM {{series}|generate_series(1, 3) g, generate_series(1, 2) twice}
2* INSERT INTO {table} (id) VALUES ({first}) RETURNING {readable}
2* INSERT INTO {table} {rows} FROM {series} ON CONFLICT (id) DO UPDATE SET {column} = excluded.{column}
INSERT INTO {table} (id) SELECT DISTINCT id FROM {other_table} WHERE {some} ON CONFLICT DO NOTHING
8* UPDATE {table} SET {column} = {(SELECT {value} FROM (SELECT id + 1000) x(g))|(SELECT {value} FROM (SELECT id) x(g))|NULL|DEFAULT} WHERE {some}
2* UPDATE {table} SET id = {first} WHERE id = {1..40}
4* DELETE FROM {|ONLY} {table} WHERE {some} {|RETURNING id}
2* MERGE INTO {table} USING {series} ON id = g WHEN MATCHED AND g % 2 = 0 THEN DELETE
    WHEN MATCHED THEN UPDATE SET {column} = {value} WHEN NOT MATCHED THEN INSERT (id) VALUES (g)
2* COPY {table} (id) FROM PROGRAM 'seq {first} 20 400'
COPY {table} TO '/dev/null'
8* TRUNCATE {{table}|{table}|ONLY {table}|{table}, {other_table}} {|RESTART IDENTITY} {cascade}
3* SELECT {readable} FROM {table} WHERE {some}
4* SET LOCAL enable_seqscan = {on|off} ;; SELECT id FROM {table}, (SELECT {1..40}) x(g) WHERE {column} {=|<>} {value}
SELECT id FROM {table} WHERE {some} FOR {UPDATE|NO KEY UPDATE|SHARE|KEY SHARE}
LOCK TABLE {table} IN {ACCESS SHARE|ROW EXCLUSIVE|SHARE|EXCLUSIVE|ACCESS EXCLUSIVE} MODE
SET CONSTRAINTS ALL {DEFERRED|IMMEDIATE}
EXPLAIN (ANALYZE {on|on|off}) {DELETE FROM {table} WHERE {some}|CREATE TABLE {+t} AS TABLE {table}}
PREPARE {+x} AS DELETE FROM {table} WHERE id = $1 ;; EXECUTE {+x}({1..40}) ;; ALTER TABLE {table} ADD {+c} int ;; EXECUTE {+x}({1..40}) ;; DEALLOCATE {+x}
PREPARE {+x} AS TABLE {table} ;; CREATE TABLE {+t} AS EXECUTE {+x} ;; DEALLOCATE ALL
DECLARE {+x} CURSOR {|WITH HOLD} FOR SELECT id FROM {table} ORDER BY id ;; MOVE 2 IN {+x} ;; FETCH 3 FROM {+x} ;; CLOSE {+x}
2* DO $$ BEGIN BEGIN {TRUNCATE {table} CASCADE|ALTER TABLE {table} ALTER {column} TYPE text|DROP TABLE {table} CASCADE};
    RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN END; ALTER TABLE {table} ADD {+c} int DEFAULT 3; END $$

-- Maintenance inside a transaction
2* ANALYZE {table}
2* REINDEX {TABLE {valid_table}|INDEX {index}}
2* CLUSTER {valid_table} USING {index_name}

-- Tables
4* CREATE {|||UNLOGGED }TABLE {+t} (id int {PRIMARY KEY|PRIMARY KEY|UNIQUE|}, {+c} {type}, {+c2} {type}{|, {+s} serial}) {|||TABLESPACE {tablespace}}
2* CALL harness.drop_leftovers('{table}') ;; CREATE TABLE {+t} (LIKE {table} INCLUDING ALL)
2* CREATE {||UNLOGGED }TABLE {+t} AS SELECT * FROM {table} {||WITH NO DATA}
SELECT * INTO {+t} FROM {table} WHERE {some}
CREATE TABLE {+t} ({+c} {type}) INHERITS ({table})
CREATE TABLE {+t} (id int {PRIMARY KEY|}, {+c} {type}) PARTITION BY RANGE (id) {|TABLESPACE cold}
    ;; CREATE TABLE {+t2} PARTITION OF {+t} {DEFAULT|FOR VALUES FROM (0) TO (200)}
CREATE TABLE {+t} (id int PRIMARY KEY, {+c} {type}) PARTITION BY HASH (id)
    ;; CREATE TABLE {+t2} PARTITION OF {+t} FOR VALUES WITH (MODULUS 2, REMAINDER 0)
    ;; CREATE TABLE {+t3} PARTITION OF {+t} FOR VALUES WITH (MODULUS 2, REMAINDER 1)
2* CREATE TABLE {+t} PARTITION OF {partitioned} {{bounds}|{bounds}|DEFAULT} {||PARTITION BY RANGE (id)}
3* DROP TABLE {table} {cascade}
2* ALTER TABLE {table} RENAME TO {+t}
ALTER TABLE {table} SET SCHEMA {{schema}|public}
3* ALTER TABLE {table} OWNER TO {role}
3* ALTER TABLE {table} SET UNLOGGED
3* ALTER TABLE {unlogged} SET LOGGED
4* ALTER TABLE {table} SET TABLESPACE {tablespace}
ALTER TABLE ALL IN TABLESPACE cold SET TABLESPACE pg_default
ALTER TABLE {table} SET ACCESS METHOD {heap|DEFAULT}
ALTER TABLE {table} SET WITHOUT OIDS
ALTER TABLE {table} SET ({fillfactor = {10..100}|toast.vacuum_truncate = off|toast_tuple_target = 128|user_catalog_table = on})
ALTER TABLE {table} RESET (fillfactor, toast.vacuum_truncate, user_catalog_table)
ALTER TABLE {table} CLUSTER ON {index_name}
ALTER TABLE {table} SET WITHOUT CLUSTER
3* ALTER TABLE {table} REPLICA IDENTITY {FULL|NOTHING|DEFAULT|USING INDEX {index_name}}
CREATE TABLE {+t} (LIKE {table} INCLUDING CONSTRAINTS INCLUDING GENERATED) ;; ALTER TABLE {+t} INHERIT {table}
ALTER TABLE {table} NO INHERIT {parent}
CREATE TYPE {+y} AS (id int, {+c} text) ;; CREATE TABLE {+t} AS SELECT 1 AS id, '1' AS {+c} ;; ALTER TABLE {+t} OF {+y}
CREATE TYPE {+y} AS (id int, {+c} text) ;; CREATE TABLE {+t} OF {+y} (PRIMARY KEY (id)) ;; ALTER TABLE {+t} NOT OF
2* CREATE TABLE {+t} (LIKE {partitioned} INCLUDING CONSTRAINTS INCLUDING GENERATED) ;; INSERT INTO {+t} (id) VALUES ({first})
    ;; ALTER TABLE {partitioned} ATTACH PARTITION {+t} {bounds}
ALTER TABLE {partitioned} DETACH PARTITION {partition}
ALTER TABLE {partitioned} DETACH PARTITION {partition} ;; ALTER TABLE {partitioned} ATTACH PARTITION {partition} DEFAULT
2* CREATE TEMP TABLE {+x} {|ON COMMIT DROP} AS SELECT id FROM {table} WHERE {some} ;; CREATE INDEX ON {+x} (id)
    ;; DELETE FROM {table} WHERE id IN (TABLE {+x}){|| ;; DROP TABLE {+x}, {table} CASCADE| ;; TRUNCATE {+x}, {table}| ;; GRANT SELECT ON {+x}, {table} TO PUBLIC}
CREATE TEMP {VIEW {+x} AS TABLE {table}|TABLE {+x} () INHERITS ({table})|TABLE {+x} (LIKE {table} INCLUDING ALL)}

-- Columns
4* ALTER TABLE {table} ADD {+c} {type}
3* ALTER TABLE {table} ADD {+c} {int|text|numeric} {|NOT NULL} {DEFAULT 5|DEFAULT 5|DEFAULT random(5, 5)|}
ALTER TABLE {table} ADD {+c} {int DEFAULT {function}(1)|text COLLATE {collation}|{other_table}|{range}}
ALTER TABLE {table} ADD {+c} regclass DEFAULT 'harness.audit'
ALTER TABLE {table} ADD {+c} regrole
2* ALTER TABLE {table} ADD {+c} int8 GENERATED ALWAYS AS (id + {1..9}) {STORED|VIRTUAL}
2* ALTER TABLE {table} ADD {+s} {serial|int8 GENERATED ALWAYS AS IDENTITY|int8 DEFAULT nextval('{sequence}')}
5* ALTER TABLE {table} DROP {{column}|{column}|{column}|{serial}} {cascade}
2* ALTER TABLE {table} RENAME {column} TO {+c}
6* ALTER TABLE {table} ALTER {column} TYPE {new_type} USING {new_value}
5* ALTER TABLE {table} ALTER {column} TYPE {text|text|varchar|int8|numeric}
2* ALTER TABLE {table} ALTER id TYPE {int|int8}
2* ALTER TABLE {table} ADD {+c} {type}, ALTER {column} TYPE text, ADD UNIQUE (id, {+c}), SET (fillfactor = 70)
ALTER TABLE {table} ADD {+c} int CONSTRAINT {+k} CHECK ({+c} > 0) ;; COMMENT ON CONSTRAINT {+k} ON {table} IS 'added again'
    ;; CREATE INDEX {+i} ON {table} ({+c}) ;; CREATE STATISTICS {+st} ON id, {+c} FROM {table} ;; ALTER TABLE {table} ALTER {+c} TYPE int8
2* ALTER TABLE {table} ALTER {column} {SET DEFAULT {1..9}|DROP DEFAULT}
2* ALTER TABLE {table} ALTER {column} SET NOT NULL
ALTER TABLE {table} ALTER {{column}|id} DROP NOT NULL
2* ALTER TABLE {table} ALTER {generated} SET EXPRESSION AS (id * {2..9})
ALTER TABLE {table} ALTER {generated} DROP EXPRESSION
ALTER TABLE {table} ALTER {column} SET STATISTICS {0|10|DEFAULT}
ALTER TABLE {table} ALTER {column} SET (n_distinct = {1..9})
ALTER TABLE {table} ALTER {column} RESET (n_distinct)
ALTER TABLE {table} ALTER {column} SET STORAGE {EXTERNAL|MAIN|EXTENDED|DEFAULT}
ALTER TABLE {table} ALTER {column} SET COMPRESSION {lz4|pglz|DEFAULT}
ALTER TABLE {table} ADD {+s} int NOT NULL DEFAULT 0 ;; ALTER TABLE {table} ALTER {+s} DROP DEFAULT, ALTER {+s} ADD GENERATED BY DEFAULT AS IDENTITY
2* ALTER TABLE {table} ALTER {serial} {SET GENERATED ALWAYS|SET INCREMENT BY 3|RESTART|SET CACHE 5}
ALTER TABLE {table} ALTER {serial} DROP IDENTITY ;; ALTER TABLE {table} ALTER {serial} DROP NOT NULL
ALTER TABLE {table} ALTER {serial} TYPE int8

-- Constraints
3* ALTER TABLE {table} ADD PRIMARY KEY (id) {||DEFERRABLE}
2* ALTER TABLE {table} ADD CONSTRAINT {+k} UNIQUE {|NULLS NOT DISTINCT} ({id|id, {column}}) {||DEFERRABLE INITIALLY DEFERRED}
CREATE UNIQUE INDEX {+i} ON {table} (id) ;; ALTER TABLE {table} ADD CONSTRAINT {+k} UNIQUE USING INDEX {+i}
ALTER TABLE {table} ADD CONSTRAINT {+k} EXCLUDE USING {btree (id WITH =)|gist (int8range(id, id + 1) WITH &&)}
2* ALTER TABLE {table} ADD CONSTRAINT {+k} CHECK ({id < {200..400}|id <> {1..9}|{column} IS NOT NULL}) {||NOT VALID|NO INHERIT|NOT ENFORCED}
ALTER TABLE {table} ADD CONSTRAINT {+k} NOT NULL id NOT VALID
2* ALTER TABLE {table} ADD CONSTRAINT {+k} FOREIGN KEY (id) REFERENCES {other_table} (id) {|ON DELETE CASCADE ON UPDATE CASCADE} {|NOT VALID|DEFERRABLE INITIALLY DEFERRED}
ALTER TABLE {table} ADD {+c} int REFERENCES {other_table} (id) ON DELETE SET NULL
2* ALTER TABLE {table} ALTER CONSTRAINT {foreign_key} {DEFERRABLE INITIALLY DEFERRED|NOT DEFERRABLE|NOT ENFORCED|ENFORCED}
ALTER TABLE {table} ALTER CONSTRAINT {constraint} {INHERIT|NO INHERIT}
2* ALTER TABLE {table} VALIDATE CONSTRAINT {constraint}
ALTER TABLE {table} RENAME CONSTRAINT {constraint} TO {+k}
4* ALTER TABLE {table} DROP CONSTRAINT {constraint} {cascade}

-- Indexes
5* CREATE INDEX {+i} ON {table} {({column})|({column} DESC, id)|(id) INCLUDE ({column})|((id % 7)) WHERE id > 5|({function}(id::int))} {||||WITH (fillfactor = 50)}
2* CREATE INDEX {+i} ON {table} USING {hash|brin|gin|gist|spgist} ({column}) {|TABLESPACE {tablespace}}
2* CREATE UNIQUE INDEX {+i} ON {table} ({id|id, {column}}) {|WHERE id > 20}
CREATE INDEX {+i} ON ONLY {partitioned} (id) ;; CREATE INDEX {+i2} ON {partition} (id) ;; ALTER INDEX {+i} ATTACH PARTITION {+i2}
5* DROP INDEX {any_index} {cascade}
2* ALTER INDEX {index} {RENAME TO {+i}|SET (fillfactor = 60)|RESET (fillfactor)|ALTER 1 SET STATISTICS 5|DEPENDS ON EXTENSION {extension}}
2* ALTER INDEX {index} SET TABLESPACE {tablespace}
ALTER INDEX ALL IN TABLESPACE cold SET TABLESPACE pg_default

-- Triggers, rules, policies
3* CREATE TRIGGER {+tr} {BEFORE|AFTER} {INSERT OR UPDATE OR DELETE|UPDATE OF {column}|TRUNCATE} ON {table} FOR EACH {ROW|STATEMENT} EXECUTE FUNCTION harness.audit()
CREATE TRIGGER {+tr} AFTER INSERT ON {table} REFERENCING NEW TABLE AS added FOR EACH {ROW|STATEMENT} EXECUTE FUNCTION harness.audit()
CREATE CONSTRAINT TRIGGER {+tr} AFTER INSERT ON {table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION harness.audit()
ALTER TRIGGER {trigger} ON {table} RENAME TO {+tr}
DROP TRIGGER {trigger} ON {table}
ALTER TABLE {table} ENABLE TRIGGER {trigger}
ALTER TABLE {table} ENABLE ALWAYS TRIGGER {trigger}
ALTER TABLE {table} ENABLE REPLICA TRIGGER {trigger}
ALTER TABLE {table} DISABLE TRIGGER {trigger}
ALTER TABLE {table} ENABLE TRIGGER USER
ALTER TABLE {table} DISABLE TRIGGER USER
-- The triggers of foreign keys must stay on, because the test checks these keys.
ALTER TABLE {table} DISABLE TRIGGER ALL ;; UPDATE {table} SET id = id WHERE {some} ;; ALTER TABLE {table} ENABLE TRIGGER ALL
2* CREATE RULE {+ru} AS ON {UPDATE|DELETE} TO {table} DO ALSO INSERT INTO harness.audit VALUES (old.id)
ALTER RULE {rule} ON {table} RENAME TO {+ru}
DROP RULE {rule} ON {table}
ALTER TABLE {table} ENABLE RULE {rule}
ALTER TABLE {table} ENABLE ALWAYS RULE {rule}
ALTER TABLE {table} ENABLE REPLICA RULE {rule}
ALTER TABLE {table} DISABLE RULE {rule}
CREATE POLICY {+po} ON {table} {|AS RESTRICTIVE} TO {{role}|PUBLIC} USING ({some})
ALTER POLICY {policy} ON {table} {RENAME TO {+po}|TO {role}|USING ({some})}
DROP POLICY {policy} ON {table}
ALTER TABLE {table} ENABLE ROW LEVEL SECURITY
ALTER TABLE {table} DISABLE ROW LEVEL SECURITY
ALTER TABLE {table} FORCE ROW LEVEL SECURITY
ALTER TABLE {table} NO FORCE ROW LEVEL SECURITY
2* GRANT {ALL|SELECT|SELECT ({column})|MAINTAIN} ON {table} TO {{role}|{role} WITH GRANT OPTION|PUBLIC}
REVOKE ALL ON {table} FROM {{role}|PUBLIC} CASCADE
GRANT ALL ON {table} TO {role} ;; SET ROLE {role} ;; {DELETE FROM {table} WHERE {some}|CREATE TABLE {+t} AS TABLE {table}} ;; RESET ROLE
2* COMMENT ON {TABLE {table}|COLUMN {table}.{column}|INDEX {index}|CONSTRAINT {constraint} ON {table}} IS {'note'|'other note'|NULL}
2* CREATE STATISTICS {+st} ON {id|(id % 5)}, {column} FROM {table}

-- Views
CREATE VIEW {+v} AS SELECT id, {column} FROM {table} WHERE {some} {|WITH CHECK OPTION}
CREATE VIEW {+v} AS SELECT id FROM {table} ;; CREATE OR REPLACE VIEW {+v} WITH (security_barrier) AS SELECT id, {column} FROM {table}
2* CREATE MATERIALIZED VIEW {+m} AS SELECT id, max({column}::text) AS {+c} FROM {table} GROUP BY id {||WITH NO DATA} ;; CREATE UNIQUE INDEX {+i} ON {+m} (id)
2* REFRESH MATERIALIZED VIEW {matview} {|||WITH NO DATA}
3* REFRESH MATERIALIZED VIEW CONCURRENTLY {matview}

-- Catalogs, without a statement for it
UPDATE pg_attribute SET attstattarget = {1..99} WHERE attrelid = '{table}'::regclass AND attname = 'id'
SELECT pg_restore_relation_stats('schemaname', relnamespace::regnamespace::text, 'relname', relname::text, 'reltuples', 1000::real)
    FROM pg_class WHERE oid = '{table}'::regclass
