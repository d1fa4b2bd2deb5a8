# Rows that nothing but all that they hold names, some of them twice.

setup { INSERT INTO plain VALUES (1, 0), (1, 0), (2, 0); }
teardown { DELETE FROM plain; }
final { SELECT string_agg(format('%s %s', a, b), ', ' ORDER BY a, b) FROM plain; }

session s1
setup { BEGIN; }
step u1 { UPDATE plain SET b = b + 1 WHERE a = 2; }
step d1 { DELETE FROM plain WHERE ctid = (SELECT min(ctid) FROM plain WHERE a = 1); }
step i1 { INSERT INTO plain VALUES (1, 0); }
step l1 { SELECT FROM plain WHERE a = 2 FOR UPDATE; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step u2 { UPDATE plain SET b = b + 10 WHERE a = 2; }
step d2 { DELETE FROM plain WHERE a = 1; }
step n2 { UPDATE plain SET a = 1 WHERE a = 2; }
step i2 { INSERT INTO plain VALUES (1, 0); }
step c2 { COMMIT; }

permutation u1 u2 c1 c2
expect rc one s1=ok s2=ok    waiting=u2   final="1 0, 1 0, 2 11"
expect rr one s1=ok s2=40001 waiting=u2   final="1 0, 1 0, 2 1"
expect apart  s1=ok s2=40001 waiting=none final="1 0, 1 0, 2 1"

permutation u1 c1 u2 c2
expect s1=ok s2=ok final="1 0, 1 0, 2 11"

# Of two equal rows one goes, and then whoever has changed the other has lost, for it may be the same.
permutation d1 d2 c1 c2
expect rc one s1=ok s2=ok    waiting=d2   final="2 0"
expect rr one s1=ok s2=40001 waiting=d2   final="1 0, 2 0"
expect apart  s1=ok s2=40001 waiting=none final="1 0, 2 0"

permutation d1 d2 c2 c1
expect rc one s1=ok s2=ok    waiting=d2   final="2 0"
expect rr one s1=ok s2=40001 waiting=d2   final="1 0, 2 0"
expect apart  s1=40001 s2=ok waiting=none final="2 0"

# A row that comes is none of those that go.
permutation i1 d2 c1 c2
expect rc s1=ok s2=ok waiting=none final="1 0, 2 0"
expect si s1=ok s2=ok waiting=none final="1 0, 2 0"
expect serializable s1=ok s2=ok waiting=none final="1 0, 2 0"

permutation i1 d2 c2 c1
expect s1=ok s2=ok waiting=none final="1 0, 2 0"

permutation i1 i2 c1 c2
expect s1=ok s2=ok waiting=none final="1 0, 1 0, 1 0, 1 0, 2 0"

# What becomes equal to rows that go, stays.
permutation n2 d1 c2 c1
expect rc s1=ok s2=ok waiting=none final="1 0, 1 0"
expect si s1=ok s2=ok waiting=none final="1 0, 1 0"
expect serializable s1=40001 s2=ok waiting=none final="1 0, 1 0, 1 0"

permutation l1 i1 u2 c1 c2
expect rc one s1=ok s2=ok    waiting=u2   final="1 0, 1 0, 1 0, 2 10"
expect si one s1=ok s2=ok    waiting=u2   final="1 0, 1 0, 1 0, 2 10"
expect serializable one s1=ok s2=40001 waiting=u2 final="1 0, 1 0, 1 0, 2 0"
expect apart  s1=ok s2=40001 waiting=none final="1 0, 1 0, 1 0, 2 0"

permutation l1 i1 u2 c2 c1
expect rc one s1=ok s2=ok    waiting=u2   final="1 0, 1 0, 1 0, 2 10"
expect si one s1=ok s2=ok    waiting=u2   final="1 0, 1 0, 1 0, 2 10"
expect serializable one s1=ok s2=40001 waiting=u2 final="1 0, 1 0, 1 0, 2 0"
expect apart  s1=40001 s2=ok waiting=none final="1 0, 1 0, 2 10"
