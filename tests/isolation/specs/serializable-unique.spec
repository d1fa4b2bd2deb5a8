# A search by all columns of a unique index has read whether there is such an entry, and the row it finds: s1 looks, s2
# changes something and commits, s1 writes elsewhere.

levels serializable

setup { INSERT INTO item VALUES (1, 1); INSERT INTO person VALUES (1, 'a', 0), (2, 'b', 0); INSERT INTO place VALUES (1, 1), (2, 2); INSERT INTO alike (id, co, t) VALUES (1, 'x', 'Q'), (150, NULL, NULL); INSERT INTO lone VALUES (1, 1); }
teardown { DELETE FROM item; DELETE FROM person; DELETE FROM place; DELETE FROM alike; DELETE FROM lone; }
final { SELECT v FROM item; }

session s1
setup { BEGIN; SET LOCAL enable_seqscan = off; }
step bitmap { SET LOCAL enable_indexscan = off; SET LOCAL enable_indexonlyscan = off; }
step mail { SELECT v FROM person WHERE email = 'a'; }
step mails { SELECT count(v) FROM person WHERE email IN ('a', 'z'); }
step nomail { SELECT count(v) FROM person WHERE email = 'z'; }
step only { SELECT co FROM alike WHERE co = 'X'; }
step lower { SELECT id FROM alike WHERE lower(t) = 'q'; }
step hundred { SELECT id FROM alike WHERE id / 100 = 1 AND t IS NULL AND id > 99; }
step late { SELECT id FROM place WHERE n = 1; }
step null { SELECT count(*) FROM lone WHERE v IS NULL; }
step range { SELECT count(v) FROM person WHERE email > 'k'; }
step add { SAVEPOINT a; INSERT INTO person VALUES (4, 'z', 0); }
step w1 { UPDATE item SET v = 0; }
step c1 { COMMIT; }

session s2
step vacuum { VACUUM alike; }
step pv { UPDATE person SET v = 9 WHERE id = 1; }
step pe { UPDATE person SET email = 'y' WHERE id = 1; }
step pd { DELETE FROM person WHERE id = 1; }
step pb { UPDATE person SET email = 'c', v = 9 WHERE id = 2; }
step pz { UPDATE person SET email = 'z' WHERE id = 2; }
step pi { INSERT INTO person VALUES (3, 'z', 0); }
step same { UPDATE alike SET co = 'X' WHERE id = 1; }
step big { UPDATE alike SET t = 'q' WHERE id = 1; }
step out { UPDATE alike SET t = 'r' WHERE id = 150; }
step next { INSERT INTO alike (id, co, t) VALUES (250, 'z', 'z'); }
step swap { BEGIN; UPDATE place SET n = 2 WHERE id = 1; UPDATE place SET n = 1 WHERE id = 2; COMMIT; }
step three { INSERT INTO place VALUES (3, 3); }
step none { INSERT INTO lone VALUES (2, NULL); }
# The second conflict, without which s1 would commit whatever it has read.
step look { SELECT FROM item; }

# The row that was found, changed or gone; not others.
permutation mail pv look w1 c1
expect s1=40001 mail=0 final=1

permutation mail pe look w1 c1
expect s1=40001 mail=0 final=1

permutation mail pd look w1 c1
expect s1=40001 mail=0 final=1

permutation mail pb pi look w1 c1
expect s1=ok mail=0 final=0

permutation bitmap mail pv look w1 c1
expect s1=40001 mail=0 final=1

permutation bitmap mail pb pi look w1 c1
expect s1=ok mail=0 final=0

# What was not found, inserted or come by a change.
permutation nomail pi look w1 c1
expect s1=40001 nomail=0 final=1

permutation nomail pz look w1 c1
expect s1=40001 nomail=0 final=1

permutation nomail pe pd look w1 c1
expect s1=ok nomail=0 final=0

permutation bitmap nomail pi look w1 c1
expect s1=40001 nomail=0 final=1

permutation mails pz look w1 c1
expect s1=40001 mails=1 final=1

permutation mails pv look w1 c1
expect s1=40001 mails=1 final=1

permutation mails pb look w1 c1
expect s1=ok mails=1 final=0

# One that comes in the way of who had looked for it.
permutation nomail pi add
expect s1=40001 add=40001 final=1

# An index alone could answer, but not for a value that only equals the one that was seen.
permutation vacuum only same look w1 c1
expect s1=40001 only=x final=1

permutation vacuum only next look w1 c1
expect s1=ok only=x final=0

# Indexes of expressions and of a part of the rows.
permutation lower big look w1 c1
expect s1=40001 lower=1 final=1

permutation lower out next look w1 c1
expect s1=ok lower=1 final=0

permutation hundred out look w1 c1
expect s1=40001 hundred=150 final=1

permutation hundred same next look w1 c1
expect s1=ok hundred=150 final=0

# A constraint that is checked late.
permutation late swap look w1 c1
expect s1=40001 late=1 final=1

permutation late three look w1 c1
expect s1=ok late=1 final=0

# Other searches.
permutation null none look w1 c1
expect s1=40001 null=0 final=1

permutation range pi look w1 c1
expect s1=40001 range=0 final=1
