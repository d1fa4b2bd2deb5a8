-- All objects but tables. No result may depend on an OID, or the value of a sequence.

-- Schemas and views
2* CREATE SCHEMA {+n} {|AUTHORIZATION {role}} {|CREATE TABLE {+t} (id int PRIMARY KEY, {+c} text) CREATE VIEW {+v} AS SELECT id FROM {+t}}
ALTER SCHEMA {schema} {RENAME TO {+n}|OWNER TO {role}}
DROP SCHEMA {schema} {cascade}
SELECT id FROM {{view}|{matview}}
DELETE FROM {view} WHERE id = {1..40}
ALTER VIEW {view} {RENAME TO {+v}|{moved}|SET (security_invoker)|ALTER id SET DEFAULT 1}
DROP VIEW {view} {cascade}
2* ALTER MATERIALIZED VIEW {matview} {RENAME TO {+m}|{moved}|SET TABLESPACE {tablespace}|SET (fillfactor = 50)}
DROP MATERIALIZED VIEW {matview} {cascade}
ALTER STATISTICS {statistics} {RENAME TO {+st}|{moved}|SET STATISTICS 10}
DROP STATISTICS {statistics}

-- Sequences
2* CREATE {||UNLOGGED }SEQUENCE {+q} {|AS int|CACHE 10|INCREMENT 5 START 100|OWNED BY {table}.id}
4* ALTER SEQUENCE {sequence} {RENAME TO {+q}|{moved}|RESTART|INCREMENT {1..5}|AS int8|CYCLE|OWNED BY {NONE|{table}.id}|SET {LOGGED|UNLOGGED}}
4* SELECT count(DISTINCT nextval('{sequence}')) FROM generate_series(1, {1..80})
2* SELECT setval('{sequence}', {100..900})
DROP SEQUENCE {sequence} {cascade}

-- Types
CREATE TYPE {+e} AS ENUM ('{+l}', '{+l2}', '{+l3}')
2* ALTER TYPE {enum} {ADD VALUE '{+l}' {|BEFORE '{label}'}|RENAME VALUE '{label}' TO '{+l}'}
CREATE TYPE {+y} AS ({+a} int, {+a2} {type})
2* ALTER TYPE {composite} ADD ATTRIBUTE {+a} {type} CASCADE
3* ALTER TYPE {composite} ALTER ATTRIBUTE {attribute} TYPE {text|int8} CASCADE
2* ALTER TYPE {composite} {DROP ATTRIBUTE {attribute}|RENAME ATTRIBUTE {attribute} TO {+a}} CASCADE
CREATE TYPE {+ra} AS RANGE (subtype = {int|text|{enum}})
CREATE TYPE {+b} ;; CREATE FUNCTION {+b}_in(cstring) RETURNS {+b} STRICT IMMUTABLE LANGUAGE internal AS 'textin'
    ;; CREATE FUNCTION {+b}_out({+b}) RETURNS cstring STRICT IMMUTABLE LANGUAGE internal AS 'textout'
    ;; CREATE TYPE {+b} (input = {+b}_in, output = {+b}_out, like = text) ;; ALTER TYPE {+b} SET (storage = main)
    ;; CREATE TABLE {+t} AS SELECT 1 AS id, 'one'::{+b} AS {+c}
2* ALTER TYPE {{enum}|{composite}|{range}} {RENAME TO {+y}|{moved}}
2* DROP TYPE {{enum}|{composite}|{range}} {cascade}
CREATE DOMAIN {+d} AS {int|int8|numeric|{domain}} {|DEFAULT 1} {|CHECK (VALUE > -1)}
3* ALTER DOMAIN {domain} {SET DEFAULT 2|DROP DEFAULT|SET NOT NULL|DROP NOT NULL|RENAME TO {+d}|{moved}}
2* ALTER DOMAIN {domain} ADD CONSTRAINT {+k} {CHECK (VALUE <> {1..60})|CHECK (VALUE > -2) NOT VALID}
ALTER DOMAIN {domain} {DROP CONSTRAINT {domain_constraint}|VALIDATE CONSTRAINT {domain_constraint}|RENAME CONSTRAINT {domain_constraint} TO {+k}}
CREATE TYPE {+y} AS (a int) ;; CREATE DOMAIN {+d} AS {+y} CHECK ((VALUE).a > 0) ;; ALTER TYPE {+y} ALTER ATTRIBUTE a TYPE int8
DROP DOMAIN {domain} {cascade}
CREATE CAST ({{enum}|{composite}} AS {point|circle}) WITH INOUT
DROP CAST {cast}
CREATE COLLATION {+co} {FROM "C"|(provider = icu, locale = 'de')|(provider = builtin, locale = 'C.UTF-8')}
ALTER COLLATION {collation} {RENAME TO {+co}|{moved}|REFRESH VERSION}
DROP COLLATION {collation} {cascade}
CREATE CONVERSION {+cv} FOR 'LATIN1' TO 'UTF8' FROM iso8859_1_to_utf8
ALTER CONVERSION {conversion} {RENAME TO {+cv}|{moved}}
DROP CONVERSION {conversion}

-- Routines. Indexes use the functions, so a new body gives the same results.
3* CREATE OR REPLACE FUNCTION {{+f}|{function}}(int) RETURNS int IMMUTABLE {RETURN $1 + 1|LANGUAGE plpgsql AS 'BEGIN RETURN 1 + $1; END'}
CREATE FUNCTION {+f}() RETURNS int8 BEGIN ATOMIC SELECT count(*) FROM {table}; END ;; SELECT {+f}()
CREATE FUNCTION {+f}() RETURNS void LANGUAGE sql AS 'CREATE INDEX {+i} ON {table} (id)' ;; SELECT {+f}()
SELECT {function}(1), {aggregate}(2)
ALTER FUNCTION {function} {RENAME TO {+f}|{moved}|COST 5|STRICT|SECURITY DEFINER|SET work_mem = '1MB'}
ALTER ROUTINE {function} {RENAME TO {+f}|{moved}|PARALLEL SAFE}
DROP FUNCTION {function} {cascade}
DROP ROUTINE {{function}|{procedure}} {cascade}
2* CREATE PROCEDURE {+pr}() BEGIN ATOMIC INSERT INTO harness.audit SELECT count(*) FROM {table}; END
CALL {procedure}()
ALTER PROCEDURE {procedure} {RENAME TO {+pr}|{moved}|SECURITY DEFINER}
DROP PROCEDURE {procedure}
CREATE AGGREGATE {+ag}(int) (sfunc = int4larger, stype = int{|, finalfunc = {function}})
ALTER AGGREGATE {aggregate}(int) {RENAME TO {+ag}|{moved}}
DROP AGGREGATE {aggregate}(int)
CREATE TRUSTED LANGUAGE {+la} HANDLER plpgsql_call_handler
ALTER LANGUAGE {language} {RENAME TO {+la}|OWNER TO {role}}
DROP LANGUAGE {language} CASCADE
CREATE OR REPLACE TRANSFORM FOR int LANGUAGE {language} (TO SQL WITH FUNCTION int4recv(internal))
DROP TRANSFORM IF EXISTS FOR int LANGUAGE {language}

-- Operators and access methods
CREATE OPERATOR =#{#|=|<|>}{#|=|<|>} (function = int4eq, leftarg = int, rightarg = int{|, negator = =#!})
ALTER OPERATOR {operator} {{moved}|SET (restrict = eqsel)}
DROP OPERATOR {operator} CASCADE
CREATE OPERATOR FAMILY {+of} USING hash
ALTER OPERATOR FAMILY {operator_family} USING hash {RENAME TO {+of}|{moved}|ADD OPERATOR 1 = (int2, int2), FUNCTION 1 hashint2(int2)}
DROP OPERATOR FAMILY {operator_family} USING hash CASCADE
CREATE OPERATOR CLASS {+oc} FOR TYPE int USING hash AS OPERATOR 1 =, FUNCTION 1 hashint4(int) ;; CREATE INDEX {+i} ON {table} USING hash (id {+oc})
ALTER OPERATOR CLASS {operator_class} USING hash {RENAME TO {+oc}|{moved}}
DROP OPERATOR CLASS {operator_class} USING hash CASCADE
CREATE ACCESS METHOD {+am} TYPE INDEX HANDLER gisthandler
    ;; CREATE OPERATOR CLASS {+am}_ops DEFAULT FOR TYPE box USING {+am} AS OPERATOR 3 &&, FUNCTION 1 gist_box_consistent,
    FUNCTION 2 gist_box_union, FUNCTION 5 gist_box_penalty, FUNCTION 6 gist_box_picksplit, FUNCTION 7 gist_box_same
    ;; CREATE INDEX {+i} ON {table} USING {+am} (box(point(id, id)))
DROP ACCESS METHOD {index_method} CASCADE

-- Text search
CREATE TEXT SEARCH PARSER {+tp} (start = prsd_start, gettoken = prsd_nexttoken, end = prsd_end, lextypes = prsd_lextype)
ALTER TEXT SEARCH PARSER {parser} RENAME TO {+tp}
DROP TEXT SEARCH PARSER {parser} CASCADE
CREATE TEXT SEARCH TEMPLATE {+tt} (init = dsimple_init, lexize = dsimple_lexize)
ALTER TEXT SEARCH TEMPLATE {search_template} RENAME TO {+tt}
DROP TEXT SEARCH TEMPLATE {search_template} CASCADE
CREATE TEXT SEARCH DICTIONARY {+td} (template = {simple|{search_template}})
ALTER TEXT SEARCH DICTIONARY {dictionary} {RENAME TO {+td}|{moved}|(accept = false)}
DROP TEXT SEARCH DICTIONARY {dictionary} CASCADE
CREATE TEXT SEARCH CONFIGURATION {+tc} ({copy = simple|parser = {parser}})
ALTER TEXT SEARCH CONFIGURATION {configuration} {RENAME TO {+tc}|{moved}|ALTER MAPPING FOR asciiword WITH {dictionary}|DROP MAPPING IF EXISTS FOR uint}
SELECT to_tsvector('{configuration}', 'word 42')
DROP TEXT SEARCH CONFIGURATION {configuration}

-- Extensions and event triggers
CREATE EXTENSION {tcn|lo|bloom|tsm_system_rows|pg_buffercache VERSION '1.2'} {|SCHEMA {schema}}
2* ALTER EXTENSION {extension} {UPDATE|SET SCHEMA {schema}|ADD FUNCTION {function}|ADD VIEW {view}}
DROP EXTENSION {extension} CASCADE
CREATE EVENT TRIGGER {+ev} ON {ddl_command_start|ddl_command_end|sql_drop|table_rewrite} EXECUTE FUNCTION harness.audit_event()
ALTER EVENT TRIGGER {event_trigger} {DISABLE|ENABLE|ENABLE ALWAYS|ENABLE REPLICA|RENAME TO {+ev}}
DROP EVENT TRIGGER {event_trigger}

-- Foreign data
CREATE FOREIGN DATA WRAPPER {+w}
ALTER FOREIGN DATA WRAPPER {wrapper} {RENAME TO {+w}|OPTIONS ({+o} 'x')}
DROP FOREIGN DATA WRAPPER {wrapper} {cascade}
CREATE SERVER {+sv} FOREIGN DATA WRAPPER {wrapper}
ALTER SERVER {server} {RENAME TO {+sv}|VERSION '2'|OWNER TO {role}}
DROP SERVER {server} {cascade}
CREATE USER MAPPING FOR {{role}|PUBLIC} SERVER {server}
ALTER USER MAPPING {mapping} OPTIONS ({+o} 'x')
DROP USER MAPPING {mapping}
CREATE FOREIGN TABLE {+ft} (id int, {+c} {type}) SERVER {server}
ALTER FOREIGN TABLE {foreign_table} OPTIONS ({+o} 'x')
ALTER FOREIGN TABLE {foreign_table} ALTER id OPTIONS ({+o} 'x')
ALTER FOREIGN TABLE {foreign_table} {RENAME TO {+ft}|{moved}|ADD {+c} {type}|ALTER id TYPE int8}
DROP FOREIGN TABLE {foreign_table}

-- Publications
CREATE PUBLICATION {+pu} {|FOR TABLE {table}|FOR TABLE {table} (id) WHERE (id > 3)|FOR TABLES IN SCHEMA {schema}|FOR ALL TABLES} WITH (publish = 'insert, truncate')
2* ALTER PUBLICATION {publication} {ADD TABLE {table}|SET TABLE {table}|SET (publish = 'update')|RENAME TO {+pu}|OWNER TO {role}}
DROP PUBLICATION {publication}

-- Roles and privileges
2* CREATE ROLE {+r} {|LOGIN PASSWORD 'test'|IN ROLE {role}|ADMIN {role}}
2* ALTER ROLE {role} {RENAME TO {+r}|CREATEDB|NOINHERIT|BYPASSRLS|CONNECTION LIMIT 3|VALID UNTIL '2100-01-01'|{|IN DATABASE app} {SET work_mem = '2MB'|RESET ALL}}
GRANT {role} TO {other_role} {|WITH ADMIN OPTION|WITH INHERIT FALSE}
REVOKE {role} FROM {other_role} CASCADE
REASSIGN OWNED BY {role} TO {other_role}
DROP OWNED BY {role} {cascade}
{|REASSIGN OWNED BY {role} TO postgres ;; DROP OWNED BY {role} ;; }DROP ROLE {role}
3* GRANT ALL ON {granted} TO {role}
2* REVOKE ALL ON {granted} FROM {role} CASCADE
ALTER DEFAULT PRIVILEGES {|FOR ROLE {other_role}|IN SCHEMA public} GRANT ALL ON {TABLES|SEQUENCES|FUNCTIONS|TYPES|LARGE OBJECTS} TO {role}
2* COMMENT ON {SCHEMA {schema}|TYPE {enum}|FUNCTION {function}|ROLE {role}|DATABASE app|LARGE OBJECT {large_object}|SEQUENCE {sequence}} IS {'note'|NULL}
ALTER DATABASE app {SET work_mem = '{2..9}MB'|RESET ALL|CONNECTION LIMIT {50..99}|OWNER TO {role}|REFRESH COLLATION VERSION}

-- Large objects
SELECT lo_from_bytea({+}, harness.wide({1..8}))
SELECT lo_put({large_object}, {0..5000}, 'changed')
ALTER LARGE OBJECT {large_object} OWNER TO {role}
SELECT lo_unlink({large_object})

-- The session
LISTEN channel ;; NOTIFY channel, 'news' ;; UNLISTEN channel
SET work_mem = '1MB' ;; SHOW work_mem ;; RESET work_mem
DISCARD PLANS ;; DISCARD SEQUENCES ;; CLOSE ALL
DISCARD TEMP
LOAD 'plpgsql'
CHECKPOINT
