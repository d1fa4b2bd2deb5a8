# An exclusion constraint: its table takes one writer at a time, wherever they are, so that bookings
# never overlap; who does not overlap may have to try again.

# With group locks, such writers take turns between members, and none fails.
locks bypassed

teardown { DELETE FROM booking; }
final { SELECT id FROM booking ORDER BY id; }

session s1
setup { BEGIN; }
step n1 { INSERT INTO booking VALUES (1, '[1,5)'); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step o2 { INSERT INTO booking VALUES (2, '[4,8)'); }
step n2 { INSERT INTO booking VALUES (2, '[6,8)'); }
step c2 { COMMIT; }

permutation n1 o2 c1 c2
expect one   s1=ok s2=23P01 waiting=o2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation n1 c1 o2 c2
expect s1=ok s2=23P01 final=1

permutation n1 n2 c1 c2
expect s1=ok s2=40001 waiting=none final=1

permutation n1 c1 n2 c2
expect s1=ok s2=ok final="1, 2"
