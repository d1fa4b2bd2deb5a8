# ROLLBACK TO a savepoint gives back what came after it: rows, unique values and locks are free for
# others, here and elsewhere.

setup { INSERT INTO item VALUES (1, 0), (2, 0); INSERT INTO parent VALUES (1, 1); }
teardown { DELETE FROM item; DELETE FROM person; DELETE FROM child; DELETE FROM parent; }
final { SELECT (SELECT string_agg(v::text, ' ' ORDER BY id) FROM item), (SELECT min(v) FROM person), (SELECT count(*) FROM parent); }

session s1
setup { BEGIN; }
step w1 { UPDATE item SET v = 1 WHERE id = 2; SAVEPOINT a; }
step u1 { UPDATE item SET v = 1 WHERE id = 1; }
step k1 { SELECT v FROM item WHERE id = 1 FOR SHARE; UPDATE item SET v = 1 WHERE id = 2; SAVEPOINT a; }
step n1 { INSERT INTO person VALUES (1, 'a', 1); }
step l1 { SELECT v FROM item WHERE id = 1 FOR UPDATE; }
step f1 { INSERT INTO child VALUES (1, 1); }
step b1 { ROLLBACK TO a; }
step e1 { RELEASE a; }
step i1 { SAVEPOINT b; UPDATE item SET v = 1 WHERE id = 1; RELEASE b; }
step j1 { SAVEPOINT b; UPDATE item SET v = 7 WHERE id = 1; ROLLBACK TO b; RELEASE b; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step u2 { UPDATE item SET v = 2 WHERE id = 1; }
step n2 { INSERT INTO person VALUES (2, 'a', 2); }
step d2 { DELETE FROM parent; }
step c2 { COMMIT; }

permutation w1 u1 b1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="2 1||1"

permutation w1 u1 b1 u2 c2 c1
expect rc s1=ok s2=ok waiting=none final="2 1||1"
expect si s1=ok s2=ok waiting=none final="2 1||1"
expect serializable s1=ok s2=ok waiting=none final="2 1||1"

permutation w1 u1 u2 b1 c2 c1
expect rc one   s1=ok s2=ok waiting=u2   final="2 1||1"
expect rc apart s1=ok s2=ok waiting=none final="2 1||1"
expect si one   s1=ok s2=ok waiting=u2   final="2 1||1"
expect si apart s1=ok s2=ok waiting=none final="2 1||1"
expect serializable one   s1=ok s2=ok waiting=u2   final="2 1||1"
expect serializable apart s1=ok s2=ok waiting=none final="2 1||1"

# The other was first, before the rollback: what it met is the transaction, not the part of it.
permutation w1 u1 u2 c2 b1 c1
expect rc one s1=ok    s2=ok waiting=u2   final="2 1||1"
expect si one s1=ok    s2=ok waiting=u2   final="2 1||1"
expect serializable one s1=ok s2=ok waiting=u2 final="2 1||1"
expect apart b1=40001 s2=ok waiting=none final="2 0||1"

permutation w1 n1 b1 n2 c1 c2
expect s1=ok s2=ok waiting=none final="0 1|2|1"

permutation w1 n1 b1 n2 c2 c1
expect s1=ok s2=ok waiting=none final="0 1|2|1"

permutation w1 l1 b1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="2 1||1"

permutation w1 l1 b1 u2 c2 c1
expect rc s1=ok s2=ok waiting=none final="2 1||1"
expect si s1=ok s2=ok waiting=none final="2 1||1"
expect serializable s1=ok s2=ok waiting=none final="2 1||1"

# A lock from before the savepoint stays, also if it was made stronger after it.
permutation k1 u1 b1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="2 1||1"
expect apart s1=ok s2=40001 waiting=none final="0 1||1"

permutation k1 l1 b1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="2 1||1"
expect apart s1=ok s2=40001 waiting=none final="0 1||1"

# A lock that was given back can be taken again.
permutation w1 l1 b1 k1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="2 1||1"
expect apart s1=ok s2=40001 waiting=none final="0 1||1"

permutation w1 f1 b1 d2 c1 c2
expect s1=ok s2=ok waiting=none final="0 1||0"

permutation w1 f1 b1 d2 c2 c1
expect rc s1=ok s2=ok waiting=none final="0 1||0"
expect si s1=ok s2=ok waiting=none final="0 1||0"
expect serializable s1=ok s2=ok waiting=none final="0 1||0"

# Released, it stays: what it wrote is the transaction's.
permutation w1 u1 e1 u2 c1 c2
expect rc one s1=ok s2=ok    waiting=u2 final="2 1||1"
expect rr one s1=ok s2=40001 waiting=u2 final="1 1||1"
expect apart s1=ok s2=40001 waiting=none final="1 1||1"

# An inner one that was released goes with the outer one, or stays with it.
permutation w1 i1 b1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="2 1||1"

permutation w1 i1 e1 u2 c1 c2
expect rc one s1=ok s2=ok    waiting=u2 final="2 1||1"
expect rr one s1=ok s2=40001 waiting=u2 final="1 1||1"
expect apart s1=ok s2=40001 waiting=none final="1 1||1"

permutation w1 j1 e1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="2 1||1"

race w1 u1 n1 l1 f1 b1 u2 n2 d2 c1(*) c2(*)
expect rc s1=ok s2=ok final="2 1|2|0"
expect si s1=ok s2=ok final="2 1|2|0"
expect serializable s1=ok s2=ok final="2 1|2|0"
