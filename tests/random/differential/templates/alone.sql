-- Statements that can't run in a transaction block, and whole transactions. The coverage check commits them in this order.

2* VACUUM {|FULL|FREEZE|ANALYZE} {table}
CLUSTER {valid_table} USING {index_name}
2* REINDEX {TABLE {table}|TABLE CONCURRENTLY {table}|INDEX {any_index}|INDEX CONCURRENTLY {any_index}|SCHEMA {schema}}
3* CREATE {|UNIQUE} INDEX CONCURRENTLY {+i} ON {table} ({id|id, {column}})
2* DROP INDEX CONCURRENTLY {any_index}
\other BEGIN; LOCK {table} IN ROW EXCLUSIVE MODE ;; \cancel CREATE INDEX CONCURRENTLY {+i} ON {table} ({column}) ;; \other ROLLBACK
\other BEGIN; LOCK {table} IN ACCESS SHARE MODE ;; \cancel DROP INDEX CONCURRENTLY {index} ;; \other ROLLBACK
ALTER TABLE {partitioned} DETACH PARTITION {partition} CONCURRENTLY
\other BEGIN; LOCK ONLY {partitioned} IN ACCESS SHARE MODE ;; \cancel ALTER TABLE {partitioned} DETACH PARTITION {partition} CONCURRENTLY
    ;; \other ROLLBACK ;; ALTER TABLE {partitioned} DETACH PARTITION {partition} FINALIZE
DISCARD ALL
\reconnect

-- Transactions of other shapes
START TRANSACTION ;; SAVEPOINT p1 ;; ALTER TABLE {table} ADD {+c} int ;; RELEASE p1 ;; COMMIT AND CHAIN ;; UPDATE {table} SET {+c} = 1 ;; COMMIT
DO $$ BEGIN CREATE TABLE {+t} AS TABLE {table}; COMMIT; DROP TABLE {+t}; ROLLBACK; TRUNCATE {+t}; END $$
DELETE FROM {table} WHERE {some}; ALTER TABLE {table} ADD {+c} text DEFAULT 'x'; CREATE INDEX {+i} ON {table} ({+c})
BEGIN ;; TRUNCATE {table} CASCADE ;; COPY {table} (id) FROM PROGRAM 'seq 1 19' (FREEZE) ;; COMMIT
CREATE TABLE {+t} (id int PRIMARY KEY, {+c} bytea) ;; BEGIN ;; INSERT INTO {+t} VALUES (1, harness.wide(4)), (2, '')
    ;; ALTER TABLE {+t} SET TABLESPACE {tablespace} ;; INSERT INTO {+t} VALUES (3, harness.wide(8)) ;; UPDATE {+t} SET id = 4 WHERE id = 1 ;; COMMIT
BEGIN ;; SELECT count(*) FROM {table} ;; PREPARE TRANSACTION '{+x}' ;; COMMIT PREPARED '{+x}'
BEGIN ;; {DELETE FROM {table} WHERE id % 7 = 0|SELECT count(*) FROM (SELECT FROM {table} FOR UPDATE) s|LOCK {table}} ;; PREPARE TRANSACTION '{+x}' ;; COMMIT PREPARED '{+x}'
BEGIN ;; {DELETE FROM {table}|ALTER TABLE {table} ADD {+c} int} ;; PREPARE TRANSACTION '{+x}' ;; ROLLBACK PREPARED '{+x}'

-- A function in C that writes to a catalog
CREATE SCHEMA {+n} ;; SELECT pg_import_system_collations('{+n}') > 0 ;; DROP SCHEMA {+n} CASCADE

-- No subscription is ever enabled, so none connects.
CREATE SUBSCRIPTION {+su} CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false, slot_name = NONE)
ALTER SUBSCRIPTION {subscription} {RENAME TO {+su}|SET (binary = true)|SET PUBLICATION q WITH (refresh = false)|DISABLE|OWNER TO {role}}
DROP SUBSCRIPTION {subscription}

-- The foreign server is the one that runs the statement. Afterwards it has no address.
BEGIN ;; DO $$ BEGIN EXECUTE format('CREATE SERVER {+x} FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L, keep_connections %L)',
    '127.0.0.1', current_setting('port'), 'postgres', 'off'); END $$ ;; CREATE USER MAPPING FOR postgres SERVER {+x} OPTIONS (user 'postgres')
    ;; CREATE SCHEMA {+x} ;; IMPORT FOREIGN SCHEMA pg_catalog LIMIT TO (pg_am) FROM SERVER {+x} INTO {+x}
    ;; ALTER SERVER {+x} OPTIONS (SET host '/nonexistent', DROP port) ;; COMMIT

-- From another database of the member
2* \postgres {GRANT CREATE ON DATABASE app TO {role}|REVOKE CONNECT ON DATABASE app FROM PUBLIC|ALTER DATABASE app {OWNER TO {role}|CONNECTION LIMIT {50..99}}}
2* \postgres {CREATE ROLE {+r}|ALTER ROLE {role} {CREATEROLE|RENAME TO {+r}|SET work_mem = '3MB'}|GRANT {role} TO {other_role}|ALTER DATABASE app SET work_mem = '3MB'}

-- What belongs to one server
CREATE DATABASE {+x} STRATEGY file_copy ;; ALTER DATABASE {+x} {OWNER TO {role}|SET work_mem = '1MB'} ;; COMMENT ON DATABASE {+x} IS 'note' ;; DROP DATABASE {+x}
CREATE TABLESPACE {+x} LOCATION '' ;; ALTER TABLESPACE {+x} {SET (seq_page_cost = 2)|OWNER TO {role}} ;; GRANT CREATE ON TABLESPACE {+x} TO PUBLIC
    ;; CREATE TABLE {+t} TABLESPACE {+x} AS TABLE {table} ;; ALTER TABLE {+t} SET TABLESPACE pg_default ;; DROP TABLESPACE {+x}
ALTER SYSTEM SET work_mem = '5MB' ;; ALTER SYSTEM RESET work_mem

-- What a group may refuse. Each template undoes it, so that later statements don't rely on it.
CREATE ACCESS METHOD {+am} TYPE TABLE HANDLER heap_tableam_handler ;; CREATE TABLE {+t} AS TABLE {table} ;; ALTER TABLE {+t} SET ACCESS METHOD {+am}
    ;; DELETE FROM {+t} WHERE {some} ;; ALTER TABLE {+t} SET ACCESS METHOD heap ;; DROP ACCESS METHOD {+am}
CREATE UNLOGGED TABLE {+t} {PARTITION OF {partitioned} DEFAULT|() INHERITS ({table})|(id int REFERENCES {table} (id))} ;; DROP TABLE {+t} CASCADE
CREATE TYPE pg_temp.{+x} AS (a int) ;; ALTER TABLE {table} ADD {+c} pg_temp.{+x} ;; DROP TYPE pg_temp.{+x} CASCADE
\fails INSERT INTO {foreign_table} (id) VALUES (1)
\fails SECURITY LABEL ON TABLE {table} IS 'secret'
