-- A script has one of these paragraphs. Each makes a table t with the columns id and v.

setup: CREATE TABLE t (id int PRIMARY KEY, v int)
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
2* UPDATE t SET v = v + 1 WHERE id = {1..2} RETURNING v

setup: CREATE TABLE t (id int PRIMARY KEY, v int,
    u int UNIQUE{| DEFERRABLE| DEFERRABLE INITIALLY DEFERRED| DEFERRABLE INITIALLY DEFERRED})
setup: INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)
3* INSERT INTO t (id, u) VALUES ({4..9}, {2..4})
3* UPDATE t SET u = {2..5} WHERE id = {1..3} RETURNING v
SET CONSTRAINTS ALL {IMMEDIATE|DEFERRED}

setup: CREATE TABLE t (id int PRIMARY KEY, v int)
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
setup: CREATE TABLE booking (id int PRIMARY KEY, during int4range,
    EXCLUDE USING gist (during WITH &&){|| DEFERRABLE INITIALLY DEFERRED})
setup: INSERT INTO booking VALUES (1, '[1,2)')
4* INSERT INTO booking VALUES ({2..9}, '{[1,3)|[2,4)|[3,5)|[7,8)}')
{DELETE FROM booking|UPDATE booking SET during = '[4,6)'} WHERE id = 1 RETURNING id

setup: CREATE TABLE t (id int PRIMARY KEY, v int)
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
setup: CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES t{| ON DELETE SET NULL|
    ON DELETE CASCADE ON UPDATE CASCADE| DEFERRABLE INITIALLY DEFERRED})
setup: INSERT INTO child VALUES (1, 1)
3* INSERT INTO child VALUES ({2..5}, {1..4})
2* {DELETE FROM child|UPDATE child SET parent = {1..3}} WHERE id = 1 RETURNING parent
2* DELETE FROM t WHERE id = {1..2} RETURNING v
ALTER TABLE child {DROP CONSTRAINT child_parent_fkey|ADD FOREIGN KEY (id) REFERENCES t}

setup: CREATE TYPE code AS (nr int)
setup: CREATE TABLE t (id int PRIMARY KEY, v int)
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
setup: CREATE TABLE coded (k code PRIMARY KEY, v int)
setup: INSERT INTO coded VALUES (ROW(1), 1)
6* UPDATE coded SET v = v + 1 WHERE (k).nr = 1 RETURNING v
INSERT INTO coded (k.nr) VALUES ({1..2})
ALTER TYPE code {ADD ATTRIBUTE a{1..3} {int|text|money}|DROP ATTRIBUTE IF EXISTS a{1..3}}

setup: CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY RANGE (id)
setup: CREATE TABLE low PARTITION OF t FOR VALUES FROM (1) TO (3)
setup: CREATE TABLE high PARTITION OF t FOR VALUES FROM (3) TO (9)
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
2* UPDATE t SET id = {4..5} WHERE id = {1..2} RETURNING v
UPDATE high SET v = v + 1 WHERE id = 3 RETURNING v
ALTER TABLE t DETACH PARTITION high{| CONCURRENTLY} ;;
    ALTER TABLE t ATTACH PARTITION high FOR VALUES FROM (3) TO (9)

setup: CREATE FUNCTION norm(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN i; END'
setup: CREATE TABLE t (id int PRIMARY KEY, v int)
setup: CREATE UNIQUE INDEX normed ON t (norm(id))
setup: INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)
2* SET LOCAL enable_seqscan = off; SELECT id FROM t WHERE norm(id) = 3
-- The index is wrong between these statements, so they commit together.
LOCK t; CREATE OR REPLACE FUNCTION norm(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN i + {1..2}; END'; REINDEX TABLE t
