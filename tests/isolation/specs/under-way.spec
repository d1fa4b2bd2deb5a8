# Rows of a commit that is under way: it is held on the member of s2 just before it becomes visible there,
# whether it is of a session there (one) or applied by a helper. Who meets its rows waits, and goes on as
# PostgreSQL says of a row that was changed meanwhile.

# It holds a commit on one member, for which fresh reads would wait.
locks bypassed

placements 111 122 133 211 322

setup { INSERT INTO item VALUES (1, 0), (2, 0); INSERT INTO parent VALUES (1, 1); INSERT INTO part VALUES (1, 'n', 0); }
teardown { DELETE FROM item; DELETE FROM person; DELETE FROM child; DELETE FROM parent; DELETE FROM part; }
final { SELECT (SELECT string_agg(v::text, ' ' ORDER BY id) FROM item), (SELECT string_agg(region || v, ' ') FROM part), (SELECT count(*) FROM child), (SELECT string_agg(email || v, ' ') FROM person); }

session s1
step u1 { UPDATE item SET v = v + 1 WHERE id = 1; }
step d1 { DELETE FROM item WHERE id = 1; }
step m1 { UPDATE part SET region = 's', v = v + 1 WHERE id = 1; }
step n1 { INSERT INTO person VALUES (1, 'a', 1); }
step p1 { DELETE FROM parent; }
step f1 { INSERT INTO child VALUES (1, 1); }

session s2
step u2 { UPDATE item SET v = v + 10 WHERE id = 1; }
step m2 { UPDATE part SET v = v + 10 WHERE id = 1; }
step n2 { INSERT INTO person VALUES (2, 'a', 2); }
step o2 { INSERT INTO person VALUES (2, 'a', 2) ON CONFLICT DO NOTHING; }
step x2 { INSERT INTO person VALUES (2, 'a', 2) ON CONFLICT (email) DO UPDATE SET v = person.v + 10; }
step p2 { DELETE FROM parent; }
step f2 { INSERT INTO child VALUES (2, 1); }
step l2 { SELECT v FROM item WHERE id = 1 FOR UPDATE; }
step w2 { SELECT id FROM item WHERE id = 1 FOR UPDATE NOWAIT; }
step k2 { SELECT id FROM item ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; }

# On the member of s2.
session s3
setup { SELECT injection_points_attach('replication-commit-visible', 'wait'); }
step held { DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'replication-commit-visible') LOOP PERFORM pg_sleep(0.01), pg_stat_clear_snapshot(); END LOOP; END $$; }
step go { SELECT injection_points_detach('replication-commit-visible'); SELECT injection_points_wakeup('replication-commit-visible'); }

race u1(*) held u2 go wait
expect rc one   s1=ok s2=ok waiting=u1,u2 final="11 0|n0|0|"
expect rc apart s1=ok s2=ok waiting=u2    final="11 0|n0|0|"
expect rr one   s1=ok s2=40001 waiting=u1,u2 final="1 0|n0|0|"
expect rr apart s1=ok s2=40001 waiting=u2    final="1 0|n0|0|"

race d1(*) held u2 go wait
expect rc one   s1=ok s2=ok waiting=d1,u2 final="0|n0|0|"
expect rc apart s1=ok s2=ok waiting=u2    final="0|n0|0|"
expect rr one   s1=ok s2=40001 waiting=d1,u2 final="0|n0|0|"
expect rr apart s1=ok s2=40001 waiting=u2    final="0|n0|0|"

# A row that went to another partition cannot be followed.
race m1(*) held m2 go wait
expect one   s1=ok s2=40001 waiting=m1,m2 final="0 0|s1|0|"
expect apart s1=ok s2=40001 waiting=m2    final="0 0|s1|0|"

race n1(*) held n2 go wait
expect one   s1=ok s2=23505 waiting=n1,n2 final="0 0|n0|0|a1"
expect apart s1=ok s2=23505 waiting=n2    final="0 0|n0|0|a1"

race n1(*) held o2 go wait
expect rc one   s1=ok s2=ok waiting=n1,o2 final="0 0|n0|0|a1"
expect rc apart s1=ok s2=ok waiting=o2    final="0 0|n0|0|a1"
expect rr one   s1=ok s2=40001 waiting=n1,o2 final="0 0|n0|0|a1"
expect rr apart s1=ok s2=40001 waiting=o2    final="0 0|n0|0|a1"

race n1(*) held x2 go wait
expect rc one   s1=ok s2=ok waiting=n1,x2 final="0 0|n0|0|a11"
expect rc apart s1=ok s2=ok waiting=x2    final="0 0|n0|0|a11"
expect rr one   s1=ok s2=40001 waiting=n1,x2 final="0 0|n0|0|a1"
expect rr apart s1=ok s2=40001 waiting=x2    final="0 0|n0|0|a1"

race p1(*) held f2 go wait
expect rc one   s1=ok s2=23503 waiting=f2,p1 final="0 0|n0|0|"
expect rc apart s1=ok s2=23503 waiting=f2    final="0 0|n0|0|"
expect rr one   s1=ok s2=40001 waiting=f2,p1 final="0 0|n0|0|"
expect rr apart s1=ok s2=40001 waiting=f2    final="0 0|n0|0|"

race u1(*) held l2 go wait
expect rc one   s1=ok s2=ok l2=1 waiting=l2,u1 final="1 0|n0|0|"
expect rc apart s1=ok s2=ok l2=1 waiting=l2    final="1 0|n0|0|"
expect rr one   s1=ok s2=40001 waiting=l2,u1 final="1 0|n0|0|"
expect rr apart s1=ok s2=40001 waiting=l2    final="1 0|n0|0|"

race u1(*) held w2 k2 go wait
expect one   s1=ok w2=55P03 k2=2 final="1 0|n0|0|"
expect apart s1=ok w2=55P03 k2=2 final="1 0|n0|0|"

# The child's lock on its parent is not applied, but the child is: the parent's delete finds it.
race f1(*) held p2 go wait
expect one   s1=ok s2=23503 waiting=f1,p2 final="0 0|n0|1|"
expect apart s1=ok s2=40001 waiting=none  final="0 0|n0|1|"
