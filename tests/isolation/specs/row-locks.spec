# A decision that rests on locked rows: s1 locks row 1 and writes row 2, s2 writes row 1. As long as s1
# holds its lock, row 1 stays as it was read.

setup { INSERT INTO item VALUES (1, 0), (2, 0); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

session s1
setup { BEGIN; }
step lu { SELECT v FROM item WHERE id = 1 FOR UPDATE; }
step ln { SELECT v FROM item WHERE id = 1 FOR NO KEY UPDATE; }
step ls { SELECT v FROM item WHERE id = 1 FOR SHARE; }
step lk { SELECT v FROM item WHERE id = 1 FOR KEY SHARE; }
step w1 { UPDATE item SET v = 1 WHERE id = 2; }
step i1 { UPDATE item SET v = v + 1 WHERE id = 1; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step u2 { UPDATE item SET v = 9 WHERE id = 1; }
step d2 { DELETE FROM item WHERE id = 1; }
step l2 { SELECT v FROM item WHERE id = 1 FOR SHARE; }
step x2 { UPDATE item SET v = 5 WHERE id = 2; }
step y2 { SELECT v FROM item WHERE id = 2 FOR SHARE; }
step c2 { COMMIT; }

# The lock first, and its holder commits first.
permutation lu w1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="1|9, 2|1"
expect apart s1=ok s2=40001 waiting=none final="1|0, 2|1"

permutation ln w1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="1|9, 2|1"
expect apart s1=ok s2=40001 waiting=none final="1|0, 2|1"

permutation ls w1 u2 c1 c2
expect one   s1=ok s2=ok    waiting=u2   final="1|9, 2|1"
expect apart s1=ok s2=40001 waiting=none final="1|0, 2|1"

permutation lk w1 d2 c1 c2
expect one   s1=ok s2=ok    waiting=d2   final="2|1"
expect apart s1=ok s2=40001 waiting=none final="1|0, 2|1"

# A key lock is in nobody's way who leaves the key alone.
permutation lk w1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="1|9, 2|1"

permutation lk w1 u2 c2 c1
expect rc s1=ok s2=ok waiting=none final="1|9, 2|1"
expect si s1=ok s2=ok waiting=none final="1|9, 2|1"
expect serializable s1=ok s2=ok waiting=none final="1|9, 2|1"

# The writer commits first: apart the holder of the lock has lost.
permutation lu w1 u2 c2 c1
expect one   s1=ok    s2=ok waiting=u2   final="1|9, 2|1"
expect apart s1=40001 s2=ok waiting=none final="1|9, 2|0"

permutation ls w1 u2 c2 c1
expect one   s1=ok    s2=ok waiting=u2   final="1|9, 2|1"
expect apart s1=40001 s2=ok waiting=none final="1|9, 2|0"

permutation lk w1 d2 c2 c1
expect one   s1=ok    s2=ok waiting=d2   final="2|1"
expect apart s1=40001 s2=ok waiting=none final="2|0"

# Nor does it hold a lock in vain that writes nothing: its COMMIT says that it lost it.
permutation lu u2 c2 c1
expect one   s1=ok    s2=ok waiting=u2   final="1|9, 2|0"
expect apart s1=40001 s2=ok waiting=none final="1|9, 2|0"

# The write first.
permutation u2 lu w1 c2 c1
expect rc one s1=ok    s2=ok waiting=lu lu=9 final="1|9, 2|1"
expect rr one s1=40001 s2=ok waiting=lu final="1|9, 2|0"
expect apart  s1=40001 s2=ok waiting=none final="1|9, 2|0"

permutation u2 ls w1 c2 c1
expect rc one s1=ok    s2=ok waiting=ls ls=9 final="1|9, 2|1"
expect rr one s1=40001 s2=ok waiting=ls final="1|9, 2|0"
expect apart  s1=40001 s2=ok waiting=none final="1|9, 2|0"

permutation u2 c2 ls w1 c1
expect s1=ok s2=ok ls=9 final="1|9, 2|1"

# Two locks FOR SHARE go together.
permutation ls l2 w1 c1 c2
expect s1=ok s2=ok waiting=none final="1|0, 2|1"

race lu w1 u2 c1(*) c2(*)
expect one  s1=ok    s2=ok    final="1|9, 2|1"
allow apart s1=ok    s2=40001 final="1|0, 2|1"
allow apart s1=40001 s2=ok    final="1|9, 2|0"

race ls w1 u2 c1(*) c2(*)
expect one  s1=ok    s2=ok    final="1|9, 2|1"
allow apart s1=ok    s2=40001 final="1|0, 2|1"
allow apart s1=40001 s2=ok    final="1|9, 2|0"

# The lock is on the row that the other one changes next, which both hold FOR SHARE: one gives up.
permutation ls l2 x2 c2 w1 c1
expect rc s1=ok    s2=ok final="1|0, 2|1"
expect rr s1=40001 s2=ok final="1|0, 2|5"

# Each locks what the other one writes: on one server they wait for each other.
permutation ls y2 w1 u2 c1 c2
allow one    s1=ok    s2=40P01 final="1|0, 2|1"
allow one    s1=40P01 s2=ok    final="1|9, 2|0"
expect apart s1=ok    s2=40001 waiting=none final="1|0, 2|1"

race ls y2 w1 u2 c1(*) c2(*)
allow one   s1=ok    s2=40P01 final="1|0, 2|1"
allow one   s1=40P01 s2=ok    final="1|9, 2|0"
allow apart s1=ok    s2=40001 final="1|0, 2|1"
allow apart s1=40001 s2=ok    final="1|9, 2|0"

# Who holds a key lock can still change the row, on top of what others made of it meanwhile.
permutation lk u2 c2 i1 c1
expect rc s1=ok    s2=ok waiting=none final="1|10, 2|0"
expect rr s1=40001 s2=ok waiting=none final="1|9, 2|0"
