# What counts as read by a SERIALIZABLE transaction, and what does not: s1 looks, s2 changes something and commits, s1
# writes elsewhere.

levels serializable

setup { INSERT INTO item VALUES (1, 1), (2, 1); INSERT INTO parent VALUES (1, 1); INSERT INTO person VALUES (1, 'a', 0); INSERT INTO part VALUES (1, 'n', 0), (1, 's', 0); }
teardown { DELETE FROM item; DELETE FROM child; DELETE FROM parent; DELETE FROM person; DELETE FROM part; }
final { SELECT (SELECT string_agg(id || ':' || v, ' ' ORDER BY id) FROM item), (SELECT count(*) FROM child), (SELECT v FROM part WHERE region = 's'); }

session s1
setup { BEGIN; }
step big { SELECT v FROM item WHERE id = int8 '1'; }
step list { SELECT count(*) FROM item WHERE id IN (1, 7); }
step null { SELECT count(*) FROM item WHERE id = (SELECT NULL::int4); }
step loop { SELECT count(*) FROM person p JOIN item i ON i.id = p.id; }
step none { UPDATE item SET v = 7 WHERE id = 7; }
step skip { INSERT INTO item VALUES (1, 5) ON CONFLICT DO NOTHING; }
step skop { INSERT INTO person VALUES (2, 'a', 5) ON CONFLICT DO NOTHING; }
step twice { SAVEPOINT a; INSERT INTO item VALUES (1, 5); }
step back { ROLLBACK TO a; }
step north { SELECT v FROM part WHERE id = 1 AND region = 'n'; }
step whole { SELECT count(*) FROM part; }
step orphan { SAVEPOINT a; INSERT INTO child VALUES (9, 7); }
step held { DECLARE k CURSOR FOR SELECT id FROM item WHERE id = 1 FOR UPDATE; FETCH k; }
step w1 { UPDATE item SET v = 0 WHERE id = 2; }
step c1 { COMMIT; }

session s2
step u2 { UPDATE item SET v = 9 WHERE id = 1; }
step d2 { DELETE FROM item WHERE id = 1; }
step i2 { INSERT INTO item VALUES (7, 7); }
step j2 { INSERT INTO item VALUES (8, 8); }
step e2 { DELETE FROM person; }
step p2 { INSERT INTO parent VALUES (7, 7); }
step q2 { UPDATE parent SET v = v + 1; }
step s2u { UPDATE part SET v = 9 WHERE region = 's'; }
# The second conflict, without which s1 would commit whatever it has read.
step look { SELECT FROM item WHERE id = 2; }

permutation big u2 look w1 c1
expect s1=40001 big=1 final="1:9 2:1|0|0"

permutation big i2 look w1 c1
expect s1=ok final="1:1 2:0 7:7|0|0"

permutation list i2 look w1 c1
expect s1=40001 list=1 final="1:1 2:1 7:7|0|0"

permutation list j2 look w1 c1
expect s1=ok list=1 final="1:1 2:0 8:8|0|0"

# A comparison with null finds nothing, whatever there is.
permutation null i2 u2 look w1 c1
expect s1=ok null=0 final="1:9 2:0 7:7|0|0"

# A nested loop looks for the row that the other table names.
permutation loop u2 look w1 c1
expect s1=40001 loop=1 final="1:9 2:1|0|0"

permutation none i2 look w1 c1
expect s1=40001 final="1:1 2:1 7:7|0|0"

permutation none j2 look w1 c1
expect s1=ok final="1:1 2:0 8:8|0|0"

# That a row is there is all that a duplicate key has read. ON CONFLICT DO NOTHING has read at least that; from PostgreSQL 18.7 on, the whole row.
permutation skip d2 look w1 c1
expect s1=40001 final="2:1|0|0"

permutation skop e2 look w1 c1
expect s1=40001 final="1:1 2:1|0|0"

permutation twice back d2 look w1 c1
expect twice=23505 c1=40001 final="2:1|0|0"

permutation twice back u2 look w1 c1
expect twice=23505 c1=ok final="1:9 2:0|0|0"

# One partition or all of them.
permutation north s2u look w1 c1
expect s1=ok north=0 final="1:1 2:0|0|9"

permutation whole s2u look w1 c1
expect s1=40001 whole=2 final="1:1 2:1|0|9"

# That there is no parent was read, if the error does not end it all.
permutation orphan back p2 look w1 c1
expect orphan=23503 c1=40001 final="1:1 2:1|0|0"

permutation orphan back u2 look w1 c1
expect orphan=23503 c1=ok final="1:9 2:0|0|0"

permutation orphan back q2 look w1 c1
expect orphan=23503 c1=40001 final="1:1 2:1|0|0"

permutation held i2 look w1 c1
expect s1=ok final="1:1 2:0 7:7|0|0"
