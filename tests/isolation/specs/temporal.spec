# Keys WITHOUT OVERLAPS, and a foreign key by PERIOD: no two stays in a room overlap, and no meal is
# served without one.

# With group locks, the writers of a table with such a key take turns between members, and none fails.
locks bypassed

teardown { DELETE FROM meal; DELETE FROM stay; }
final { SELECT (SELECT string_agg(guest, ' ' ORDER BY guest) FROM stay), (SELECT count(*) FROM meal); }

session s1
setup { BEGIN; }
step n1 { INSERT INTO stay VALUES ('[1,1]', '[2030-01-01,2030-01-05)', 'a'); }
step m1 { INSERT INTO meal VALUES (1, '[1,1]', '[2030-01-02,2030-01-03)'); }
step o1 { INSERT INTO meal VALUES (2, '[1,1]', '[2030-01-03,2030-01-06)'); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step n2 { INSERT INTO stay VALUES ('[1,1]', '[2030-01-04,2030-01-08)', 'b'); }
step d2 { DELETE FROM stay WHERE guest = 'z'; }
step u2 { UPDATE stay SET nights = '[2030-01-03,2030-01-09)'; }
step g2 { UPDATE stay SET guest = 'y'; }
step f2 { INSERT INTO stay VALUES ('[1,1]', '[2030-01-09,2030-01-12)', 'f'); }
step m2 { INSERT INTO meal VALUES (3, '[1,1]', '[2030-01-02,2030-01-03)'); }
step c2 { COMMIT; }

session s3
step z3 { INSERT INTO stay VALUES ('[1,1]', '[2030-01-01,2030-01-09)', 'z'); }

permutation n1 n2 c1 c2
expect s1+s2 s1=ok s2=23P01 waiting=n2   final="a|0"
expect s1/s2 s1=ok s2=40001 waiting=none final="a|0"

permutation n1 c1 n2 c2
expect s1=ok s2=23P01 final="a|0"

permutation z3 m1 d2 c1 c2
expect s1+s2 s1=ok s2=23503 waiting=d2   final="z|1"
expect s1/s2 s1=ok s2=40001 waiting=none final="z|1"

permutation z3 d2 m1 c2 c1
expect rc s1+s2 s1=23503 s2=ok waiting=m1   final="|0"
expect rr s1+s2 s1=40001 s2=ok waiting=m1   final="|0"
expect s1/s2    s1=40001 s2=ok waiting=none final="|0"

# A stay that is cut short.
permutation z3 m1 u2 c1 c2
expect s1+s2 s1=ok s2=23503 waiting=u2   final="z|1"
expect s1/s2 s1=ok s2=40001 waiting=none final="z|1"

permutation z3 u2 m1 c2 c1
expect rc s1+s2 s1=23503 s2=ok waiting=m1   final="z|0"
expect rr s1+s2 s1=40001 s2=ok waiting=m1   final="z|0"
expect s1/s2    s1=40001 s2=ok waiting=none final="z|0"

# A meal within what is left of it, after it was cut.
permutation z3 u2 c2 o1 c1
expect s1=ok s2=ok final="z|1"

# Two meals in one stay.
permutation z3 m1 m2 c1 c2
expect s1=ok s2=ok waiting=none final="z|2"

# The guest's name is in no key, and the meal does not touch the other stay: neither waits on one server.
# Its table takes one writer at a time, though, as with any exclusion constraint, and to refer to it is to
# say that there was none.
permutation z3 m1 g2 c1 c2
expect s1+s2 s1=ok s2=40001 waiting=none final="z|1"
expect s1/s2 s1=ok s2=40001 waiting=none final="z|1"

permutation z3 m1 f2 c1 c2
expect s1=ok s2=40001 waiting=none final="z|1"

permutation z3 m1 f2 c2 c1
expect s1=ok s2=ok waiting=none final="f z|1"
