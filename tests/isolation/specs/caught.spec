# A handler that catches every error keeps no transaction that has lost: s1 waits for an advisory lock
# of s3 inside one when s2 takes its row.

# Its subject is the abort of a session that is in the way of another member's commit.
locks bypassed

setup { INSERT INTO item VALUES (1, 0), (2, 0); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

placements 111 121 131 212 323

session s1
setup { BEGIN; UPDATE item SET v = 1 WHERE id = 1; }
step h1 { DO $$ BEGIN PERFORM pg_advisory_lock(1); EXCEPTION WHEN OTHERS THEN NULL; END $$; }
step w1 { UPDATE item SET v = 1 WHERE id = 2; }
step c1 { COMMIT; }
teardown { SELECT pg_advisory_unlock_all(); }

session s2
step u2 { UPDATE item SET v = 2 WHERE id = 1; }

# On the member of s1.
session s3
setup { SELECT pg_advisory_lock(1); }
step f3 { SELECT pg_advisory_unlock(1); }

permutation h1 u2 f3 w1 c1
expect rc one s1=ok    s2=ok waiting=h1,u2 final="1|2, 2|1"
expect rr one s1=ok    s2=40001 waiting=h1,u2 final="1|1, 2|1"
expect apart  s1=40001 s2=ok waiting=h1    final="1|2, 2|0"
