# A unique constraint that is checked at COMMIT: in between a value may be there twice, afterwards it
# is not, and the check sees what other members have.

# With group locks, a value may pass from one open transaction to another, as on one server.
locks bypassed

setup { INSERT INTO place VALUES (1, 1), (2, 2); }
teardown { DELETE FROM place; }
final { SELECT * FROM place ORDER BY id; }

session s1
setup { BEGIN; }
step x1 { UPDATE place SET n = 2 WHERE id = 1; UPDATE place SET n = 1 WHERE id = 2; }
step n1 { INSERT INTO place VALUES (3, 3); }
step u1 { UPDATE place SET n = 9 WHERE id = 1; }
step a1 { ROLLBACK; }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step n2 { INSERT INTO place VALUES (4, 3); }
step u2 { UPDATE place SET n = 9 WHERE id = 2; }
step m2 { INSERT INTO place VALUES (4, 1); }
step c2 { COMMIT; }

permutation x1 c1
expect s1=ok final="1|2, 2|1"

permutation n1 n2 c1 c2
expect one   s1=ok s2=23505 waiting=none final="1|1, 2|2, 3|3"
expect apart s1=ok s2=40001 waiting=none final="1|1, 2|2, 3|3"

# The check waits in COMMIT for the other one that has the value.
permutation n1 n2 c2 c1
expect one   s1=ok    s2=23505 waiting=c2   final="1|1, 2|2, 3|3"
expect apart s1=40001 s2=ok    waiting=none final="1|1, 2|2, 4|3"

permutation u1 u2 c1 c2
expect one   s1=ok s2=23505 waiting=none final="1|9, 2|2"
expect apart s1=ok s2=40001 waiting=none final="1|9, 2|2"

# The value is given up in one transaction and taken in the other. It was not free when it was taken,
# so this has to be tried again, though one server would let it pass.
permutation u1 m2 c1 c2
expect s1=ok s2=40001 waiting=none final="1|9, 2|2"

permutation u1 c1 m2 c2
expect s1=ok s2=ok final="1|9, 2|2, 4|1"

permutation n1 n2 a1 c2
expect s1=ok s2=ok final="1|1, 2|2, 4|3"

race n1 n2 c1(*) c2(*)
expect one  s1=ok    s2=23505 final="1|1, 2|2, 3|3"
allow apart s1=ok    s2=23505 final="1|1, 2|2, 3|3"
allow apart s1=23505 s2=ok    final="1|1, 2|2, 4|3"
allow apart s1=ok    s2=40001 final="1|1, 2|2, 3|3"
allow apart s1=40001 s2=ok    final="1|1, 2|2, 4|3"
