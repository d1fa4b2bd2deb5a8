# A statement that is to change a table reads for long before it changes the first row. From its beginning
# it has the table's lock, so a lock of the table that is taken and given back meanwhile on another
# member excludes it: neither has seen what the other did.

# With group locks, the table's lock would wait for the statement.
locks bypassed

levels rc rr
placements 122

setup { INSERT INTO item VALUES (1, 0); }
teardown { DELETE FROM item; DELETE FROM person; }
final { SELECT (SELECT string_agg(id::text, ' ' ORDER BY id) FROM item), (SELECT count(*) FROM person); }

session s1
setup { BEGIN; }
step h1 { LOCK TABLE item IN SHARE MODE; }
step q1 { SELECT count(*) FROM item; }
step o1 { INSERT INTO person VALUES (1, 'a'); }
step x1 { LOCK TABLE item IN EXCLUSIVE MODE; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step w2 { INSERT INTO item SELECT 9, count(*) FROM person, pg_advisory_xact_lock(7); }
step k2 { SELECT (SELECT count(*) FROM person) FROM item, pg_advisory_xact_lock(7) FOR KEY SHARE OF item; }
step o2 { INSERT INTO parent VALUES (2, 2); DELETE FROM parent WHERE id = 2; }
step c2 { COMMIT; }

session s3
step a3 { SELECT pg_advisory_lock(7); }
step b3 { SELECT pg_advisory_unlock(7); }

permutation a3 w2 h1 q1 o1 c1 b3 c2
expect s1=ok s2=40001 q1=1 final="1|1"

permutation a3 k2 x1 o1 c1 b3 o2 c2
expect s1=ok s2=40001 final="1|1"
