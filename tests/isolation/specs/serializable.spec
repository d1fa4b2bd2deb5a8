# SERIALIZABLE: one that writes fails if what it has read, there or not, was changed by one that committed after
# its snapshot, and that one has read what it writes.

levels serializable

setup { INSERT INTO item VALUES (1, 1), (2, 1); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

session s1
setup { BEGIN; }
step r1 { SELECT v FROM item WHERE id = 1; }
step o1 { SELECT v FROM item WHERE id = 2; }
step a1 { SELECT count(*) FROM item; }
step g1 { SELECT count(*) FROM item WHERE id > 2; }
step n1 { SELECT count(*) FROM item WHERE id = 3; }
step w1 { UPDATE item SET v = 0 WHERE id = 1; }
step i1 { INSERT INTO item VALUES (5, 5); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step r2 { SELECT v FROM item WHERE id = 1; }
step a2 { SELECT count(*) FROM item; }
step g2 { SELECT count(*) FROM item WHERE id > 2; }
step w2 { UPDATE item SET v = 0 WHERE id = 2; }
step i2 { INSERT INTO item VALUES (3, 3); }
step j2 { INSERT INTO item VALUES (4, 4); }
step d2 { DELETE FROM item WHERE id = 2; }
step c2 { COMMIT; }

# Write skew over rows.
permutation o1 r2 w1 w2 c1 c2
expect s1=ok s2=40001 o1=1 r2=1 waiting=none final="1|0, 2|1"

permutation o1 r2 w1 w2 c2 c1
expect s1=40001 s2=ok final="1|1, 2|0"

race o1 r2 w1 w2 c1(*) c2(*)
allow s1=ok s2=40001 final="1|0, 2|1"
allow s1=40001 s2=ok final="1|1, 2|0"

# Reading comes before, and its transaction too.
permutation o1 w1 c1 w2 c2
expect s1=ok s2=ok final="1|0, 2|0"

# What was read is overwritten, and its reader does not write: it comes before.
permutation r1 o1 w2 c2 r2 c1
expect s1=ok s2=ok r1=1 o1=1 final="1|1, 2|0"

# Other rows than those that were read.
permutation r1 w2 c2 w1 c1
expect s1=ok s2=ok final="1|0, 2|0"

# Phantoms: the whole table, a range, a row that is not there, and one that goes.
permutation a1 a2 i2 c2 i1 c1
expect s1=40001 s2=ok final="1|1, 2|1, 3|3"

permutation g1 a2 i2 c2 i1 c1
expect s1=40001 s2=ok g1=0 final="1|1, 2|1, 3|3"

permutation n1 a2 i2 c2 w1 c1
expect s1=40001 s2=ok n1=0 final="1|1, 2|1, 3|3"

permutation n1 a2 j2 c2 w1 c1
expect s1=ok s2=ok n1=0 final="1|0, 2|1, 4|4"

permutation o1 a2 d2 c2 w1 c1
expect s1=40001 s2=ok final="1|1"

# Each inserts what the other has looked for in vain.
permutation g1 g2 i1 i2 c1 c2
expect s1=ok s2=40001 g1=0 g2=0 waiting=none final="1|1, 2|1, 5|5"

# Over the whole table, where neither's row is the other's.
permutation a1 a2 w1 w2 c1 c2
expect s1=ok s2=40001 a1=2 a2=2 waiting=none final="1|0, 2|1"
