-- What the rival sends. `writes` is set if it may add versions of rows. It gives every column a
-- value, so that it evaluates no default.

3* claim = SELECT id, v FROM {any_table} WHERE id = {key} FOR {strength}
claim = SELECT id FROM p WHERE id = {key} % 3 + 1 FOR UPDATE
4* claim if writes = UPDATE t SET v = v + 10 WHERE id = {key} RETURNING v
2* claim if writes = INSERT INTO t (id, v, w, parent)
    VALUES ({7|1000 + {key}|1000 + {key}|3000 + {key} % 3}, 1, 1, NULL)
-- At a gate within a statement, the rival must not hold one row while it waits for another.
3* claim if !cascades = DELETE FROM t WHERE id = {key} RETURNING v
3* claim if cascades !gate = DELETE FROM t WHERE id = {key} RETURNING v
claim if writes !gate = UPDATE t SET id = id + 80000 WHERE id = {key}

4* intrusion = {claim}
2* intrusion if !gate = SELECT id FROM t WHERE id {= {key}|BETWEEN 1 AND 6} ORDER BY id
    FOR {strength} {NOWAIT|SKIP LOCKED}
2* intrusion if writes = {unrelated_insert}

-- No statement of the subject can foresee this key.
unrelated_insert = INSERT INTO t (id, v, w, parent) VALUES (90000, 7, 7, NULL)

begin = BEGIN; SAVEPOINT a
release = {COMMIT|COMMIT|COMMIT|ROLLBACK|ROLLBACK TO a}
