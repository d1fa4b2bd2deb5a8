# A ring of three (Adya, G2): each raises its flag unless the next one's is up. In any serial order one of them
# finds a flag up; snapshot isolation lets each look before the next one acts.

setup { INSERT INTO item VALUES (1, 0), (2, 0), (3, 0); }
teardown { DELETE FROM item; }
final { SELECT string_agg(v::text, ' ' ORDER BY id) FROM item; }

session s1
setup { BEGIN; }
step t1 { UPDATE item SET v = 1 WHERE id = 1 AND (SELECT v FROM item WHERE id = 2) = 0; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step t2 { UPDATE item SET v = 1 WHERE id = 2 AND (SELECT v FROM item WHERE id = 3) = 0; }
step c2 { COMMIT; }

session s3
setup { BEGIN; }
step t3 { UPDATE item SET v = 1 WHERE id = 3 AND (SELECT v FROM item WHERE id = 1) = 0; }
step c3 { COMMIT; }

permutation t1 t2 t3 c1 c2 c3
expect rc           s1=ok s2=ok s3=ok    final="1 1 1" waiting=none
expect si           s1=ok s2=ok s3=ok    final="1 1 1" waiting=none
expect serializable s1=ok s2=ok s3=40001 final="1 1 0" waiting=none

# The other way round each has read what the one before it wrote.
permutation t1 t2 t3 c3 c2 c1
expect rc           s1=ok    s2=ok    s3=ok final="1 1 1" waiting=none
expect si           s1=ok    s2=ok    s3=ok final="1 1 1" waiting=none
expect serializable s1=40001 s2=ok    s3=ok final="0 1 1" waiting=none

race t1 t2 t3 c1(*) c2(*) c3(*)
expect rc          s1=ok    s2=ok    s3=ok    final="1 1 1"
expect si          s1=ok    s2=ok    s3=ok    final="1 1 1"
allow serializable s1=ok    s2=ok    s3=40001 final="1 1 0"
allow serializable s1=ok    s2=40001 s3=ok    final="1 0 1"
allow serializable s1=40001 s2=ok    s3=ok    final="0 1 1"
allow serializable s1=ok    s2=40001 s3=40001 final="1 0 0"
allow serializable s1=40001 s2=ok    s3=40001 final="0 1 0"
allow serializable s1=40001 s2=40001 s3=ok    final="0 0 1"
