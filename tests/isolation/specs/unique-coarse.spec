# A unique column without a hash function: what two members write cannot be told apart. Of two that commit
# at once one has to try again, whatever their values are; who met the other's row before needs not.

# With group locks, writers of different members take turns here, even with different values.
locks bypassed

teardown { DELETE FROM coarse; }
final { SELECT * FROM coarse ORDER BY id; }

session s1
setup { BEGIN; }
step n1 { INSERT INTO coarse VALUES (1, B'101'); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step n2 { INSERT INTO coarse VALUES (2, B'101'); }
step m2 { INSERT INTO coarse VALUES (2, B'111'); }
step c2 { COMMIT; }

permutation n1 n2 c1 c2
expect one   s1=ok s2=23505 waiting=n2   final="1|101"
expect apart s1=ok s2=40001 waiting=none final="1|101"

permutation n1 c1 n2 c2
expect s1=ok s2=23505 final="1|101"

permutation n1 c1 m2 c2
expect s1=ok s2=ok final="1|101, 2|111"

permutation n1 m2 c1 c2
expect s1=ok s2=ok waiting=none final="1|101, 2|111"

race n1 n2 c1(*) c2(*)
expect one  s1=ok    s2=23505 final="1|101"
allow apart s1=ok    s2=40001 final="1|101"
allow apart s1=40001 s2=ok    final="2|101"

race n1 m2 c1(*) c2(*)
allow s1=ok    s2=ok    final="1|101, 2|111"
allow s1=ok    s2=40001 final="1|101"
allow s1=40001 s2=ok    final="2|111"
