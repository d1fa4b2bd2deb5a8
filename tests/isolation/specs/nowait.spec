# NOWAIT and SKIP LOCKED see the locks of their own member. On another member the row is free, and
# COMMIT decides.

setup { INSERT INTO item VALUES (1, 0), (2, 0); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

session s1
setup { BEGIN; }
step l1 { SELECT id FROM item ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; }
step w1 { UPDATE item SET v = 1 WHERE id = 1; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step n2 { SELECT id FROM item WHERE id = 1 FOR UPDATE NOWAIT; }
step s2x { SELECT id FROM item ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; }
step a2 { UPDATE item SET v = 2 WHERE id = 2; }
step w2 { UPDATE item SET v = 2 WHERE id = 1; }
step c2 { COMMIT; }

permutation l1 n2 c1 c2
expect one   l1=1 n2=55P03 s1=ok
expect apart l1=1 n2=1     s1=ok s2=ok

permutation l1 w1 n2 w2 c1 c2
expect one   s1=ok s2=55P03 final="1|1, 2|0"
expect apart s1=ok s2=40001 final="1|1, 2|0"

permutation l1 s2x c1 c2
expect one   l1=1 s2x=2 s1=ok s2=ok waiting=none
expect apart l1=1 s2x=1 s1=ok s2=ok waiting=none

permutation l1 w1 s2x a2 c1 c2
expect rc one l1=1 s2x=2 s1=ok s2=ok    final="1|1, 2|2"
expect si one l1=1 s2x=2 s1=ok s2=ok    final="1|1, 2|2"
expect serializable one l1=1 s2x=2 s1=ok s2=ok    final="1|1, 2|2"
expect apart l1=1 s2x=1 s1=ok s2=40001 final="1|1, 2|0"
