# Children of rows that have no identity: a child locks its parent by the unique values.

setup { INSERT INTO plain_parent VALUES (1, 0), (2, 0); }
teardown { DELETE FROM plain_child; DELETE FROM plain_parent; }
final { SELECT (SELECT string_agg(format('%s %s', code, v), ', ' ORDER BY code) FROM plain_parent), (SELECT count(*) FROM plain_child); }

session s1
setup { BEGIN; }
step n1 { INSERT INTO plain_child VALUES (10, 1); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step u2 { UPDATE plain_parent SET v = v + 1 WHERE code = 1; }
step d2 { DELETE FROM plain_parent WHERE code = 1; }
step c2 { COMMIT; }

session s3
step u3 { UPDATE plain_parent SET v = v + 1 WHERE code = 1; }

permutation n1 d2 c1 c2
expect s1+s2 s1=ok s2=23503 waiting=d2   final="1 0, 2 0|1"
expect s1/s2 s1=ok s2=40001 waiting=none final="1 0, 2 0|1"

permutation d2 n1 c2 c1
expect rc s1+s2 s1=23503 s2=ok waiting=n1   final="2 0|0"
expect rr s1+s2 s1=40001 s2=ok waiting=n1   final="2 0|0"
expect s1/s2 s1=40001 s2=ok waiting=none final="2 0|0"

# An update of another column leaves those values, so both commit.
permutation n1 u2 c1 c2
expect s1=ok s2=ok waiting=none final="1 1, 2 0|1"

# The delete finds a row whose content differs from what the child has seen.
permutation n1 u3 d2 c2 c1
allow s1=ok
allow s1=40001
