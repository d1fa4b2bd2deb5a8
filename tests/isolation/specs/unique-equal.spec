# Values that are equal and not the same bytes are one value, on whichever members they come in.

levels rc

teardown { DELETE FROM alike; DELETE FROM lone; DELETE FROM paired; }
final { SELECT count(*) + (SELECT count(*) FROM lone) + (SELECT count(*) FROM paired) FROM alike; }

session s1
setup { BEGIN; }
step n1 { INSERT INTO alike (id, n) VALUES (1, 1.0); }
step f1 { INSERT INTO alike (id, f) VALUES (1, 0.0); }
step p1 { INSERT INTO alike (id, c) VALUES (1, 'a'); }
step i1 { INSERT INTO alike (id, i) VALUES (1, '1 day'); }
step a1 { INSERT INTO alike (id, a) VALUES (1, ARRAY[1.0, NULL]); }
step j1 { INSERT INTO alike (id, j) VALUES (1, '[1.0, null]'); }
step r1 { INSERT INTO alike (id, r) VALUES (1, '[1.0, 2.0)'); }
step s1m { INSERT INTO alike (id, s) VALUES (1, nummultirange(numrange(1.0, 2.0), numrange(3, 4))); }
step p1c { INSERT INTO paired (id, p) VALUES (1, (1.0, 'x')); }
step d1 { INSERT INTO alike (id, d) VALUES (1, ARRAY[1.0]); }
step ci1 { INSERT INTO alike (id, ci) VALUES (1, 'Abc'); }
step co1 { INSERT INTO alike (id, co) VALUES (1, 'Abc'); }
step t1 { INSERT INTO alike (id, t) VALUES (1, 'Abc'); }
step e1 { INSERT INTO alike (id) VALUES (101); }
step x1 { INSERT INTO lone VALUES (1, NULL); }
step o1 { INSERT INTO alike (id) VALUES (1); }
step c1 { COMMIT; }

session s2
setup { BEGIN; }
step n2 { INSERT INTO alike (id, n) VALUES (2, 1.00); }
step f2 { INSERT INTO alike (id, f) VALUES (2, '-0'); }
step p2 { INSERT INTO alike (id, c) VALUES (2, 'a    '); }
step i2 { INSERT INTO alike (id, i) VALUES (2, '24 hours'); }
step a2 { INSERT INTO alike (id, a) VALUES (2, ARRAY[1.000, NULL]); }
step j2 { INSERT INTO alike (id, j) VALUES (2, '[1.000, null]'); }
step r2 { INSERT INTO alike (id, r) VALUES (2, '[1.00, 2.00)'); }
step s2m { INSERT INTO alike (id, s) VALUES (2, nummultirange(numrange(1.00, 2), numrange(3.0, 4))); }
step p2c { INSERT INTO paired (id, p) VALUES (2, (1.00, 'x')); }
step d2 { INSERT INTO alike (id, d) VALUES (2, ARRAY[1.000]); }
step ci2 { INSERT INTO alike (id, ci) VALUES (2, 'aBC'); }
step co2 { INSERT INTO alike (id, co) VALUES (2, 'aBC'); }
step t2 { INSERT INTO alike (id, t) VALUES (2, 'aBC'); }
step e2 { INSERT INTO alike (id) VALUES (102); }
step x2 { INSERT INTO lone VALUES (2, NULL); }
step o2 { INSERT INTO alike (id) VALUES (2); }
step c2 { COMMIT; }

permutation n1 n2 c1 c2
expect one   s1=ok s2=23505 waiting=n2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation f1 f2 c1 c2
expect one   s1=ok s2=23505 waiting=f2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation p1 p2 c1 c2
expect one   s1=ok s2=23505 waiting=p2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation i1 i2 c1 c2
expect one   s1=ok s2=23505 waiting=i2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation a1 a2 c1 c2
expect one   s1=ok s2=23505 waiting=a2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation j1 j2 c1 c2
expect one   s1=ok s2=23505 waiting=j2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation r1 r2 c1 c2
expect one   s1=ok s2=23505 waiting=r2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation s1m s2m c1 c2
expect one   s1=ok s2=23505 waiting=s2m  final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation p1c p2c c1 c2
expect one   s1=ok s2=23505 waiting=p2c  final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation d1 d2 c1 c2
expect one   s1=ok s2=23505 waiting=d2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation ci1 ci2 c1 c2
expect one   s1=ok s2=23505 waiting=ci2  final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation co1 co2 c1 c2
expect one   s1=ok s2=23505 waiting=co2  final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation t1 t2 c1 c2
expect one   s1=ok s2=23505 waiting=t2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation e1 e2 c1 c2
expect one   s1=ok s2=23505 waiting=e2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

permutation x1 x2 c1 c2
expect one   s1=ok s2=23505 waiting=x2   final=1
expect apart s1=ok s2=40001 waiting=none final=1

# Nulls are no value, and a row that a partial index leaves out has none.
permutation o1 o2 c1 c2
expect s1=ok s2=ok waiting=none final=2

permutation o1 e2 c1 c2
expect s1=ok s2=ok waiting=none final=2
