# A search by leading columns of an index, or by a range of integers, has read the rows that it finds and whatever comes to
# that part of the index: s1 looks, s2 changes something and commits, s1 writes elsewhere.

levels serializable

setup { INSERT INTO item VALUES (1, 1); INSERT INTO person VALUES (1, 'a', 0); INSERT INTO visit VALUES (1, 'a', 1500), (2, 'b', 1600), (3, 'b', 9000); INSERT INTO visit VALUES (100, NULL, NULL, 7, 1, '00'); }
teardown { DELETE FROM item; DELETE FROM person; DELETE FROM visit; }
final { SELECT v FROM item; }

session s1
setup { BEGIN; SET LOCAL enable_seqscan = off; }
step bitmap { SET LOCAL enable_indexscan = off; SET LOCAL enable_indexonlyscan = off; }
step who { SELECT count(v) FROM visit WHERE who = 'a'; }
step in { SELECT count(v) FROM visit WHERE who IN ('a', 'z'); }
step join { SELECT (SELECT count(v.v) FROM visit v WHERE v.who = p.email) FROM person p; }
step nobody { UPDATE visit SET v = 5 WHERE who = 'z'; }
step between { SELECT count(v) FROM visit WHERE at BETWEEN 1000 AND 2000; }
step small { SELECT count(v) FROM visit WHERE at > int2 '1000' AND at < int4 '2000'; }
step above { SELECT count(v) FROM visit WHERE at > 8000; }
step both { SELECT count(v) FROM visit WHERE who = 'a' AND at >= 1000 AND at < 2000; }
step few { SELECT count(v) FROM visit WHERE id BETWEEN 1 AND 20; }
step many { SELECT count(v) FROM visit WHERE id BETWEEN 1 AND 2000; }
step first { SELECT id FROM visit WHERE at < 8000 ORDER BY at DESC LIMIT 1; }
step most { SELECT max(at) FROM visit WHERE who = 'a'; }
step hashed { SELECT count(id) FROM visit WHERE v = 7; }
step ten { SELECT count(v) FROM visit WHERE id % 10 = 0 AND who IS NULL; }
step marked { SELECT count(v) FROM visit WHERE state = 1 AND mark = '11'; }
step never { SELECT count(v) FROM visit WHERE at > 2000 AND at < 1000; }
step w1 { UPDATE item SET v = 0; }
step c1 { COMMIT; }

# Its member has seen searches of that kind, so its transactions name what they bring.
session s2
setup { BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off; SELECT count(v) FROM visit WHERE at > 0; COMMIT; }
step ia { INSERT INTO visit VALUES (10, 'a', 1501); }
step iz { INSERT INTO visit VALUES (11, 'z', 5000); }
step ib { INSERT INTO visit VALUES (12, 'b', 1502); }
step far { INSERT INTO visit VALUES (3000, 'a', 9001); }
step low { INSERT INTO visit VALUES (3001, 'b', 900); }
step cp { COPY visit (id, who, at, v) FROM PROGRAM 'printf "13\\ta\\t1503\\t1\\n3002\\tb\\t1504\\t1\\n"'; }
step va { UPDATE visit SET v = 1 WHERE id = 1; }
step vb { UPDATE visit SET v = 1 WHERE id = 3; }
step come { UPDATE visit SET who = 'a', at = 1505 WHERE id = 3; }
step go { UPDATE visit SET who = 'b', at = 9002 WHERE id = 1; }
step da { DELETE FROM visit WHERE id = 1; }
step db { DELETE FROM visit WHERE id = 3; }
step back { BEGIN; SAVEPOINT x; INSERT INTO visit VALUES (14, 'a', 1506); ROLLBACK TO x; INSERT INTO visit VALUES (3003, 'b', 9003); COMMIT; }
step again { BEGIN; SAVEPOINT x; INSERT INTO visit VALUES (14, 'a', 1506); ROLLBACK TO x; INSERT INTO visit VALUES (14, 'a', 1507); COMMIT; }
step seven { UPDATE visit SET v = 7 WHERE id = 3; }
step gone { UPDATE visit SET who = NULL WHERE id = 2; INSERT INTO visit VALUES (20, NULL); }
step mark { UPDATE visit SET mark = '11' WHERE id = 100; }
step other { UPDATE visit SET state = 2, mark = '11' WHERE id = 100; }
step part { INSERT INTO visit VALUES (21, NULL), (30, 'y'); }
# The second conflict, without which s1 would commit whatever it has read.
step look { SELECT FROM item; }

# Equality with a part of an index.
permutation who ia look w1 c1
expect s1=40001 who=1 final=1

permutation who cp look w1 c1
expect s1=40001 who=1 final=1

permutation who far look w1 c1
expect s1=40001 who=1 final=1

permutation who come look w1 c1
expect s1=40001 who=1 final=1

permutation who va look w1 c1
expect s1=40001 who=1 final=1

permutation who go look w1 c1
expect s1=40001 who=1 final=1

permutation who da look w1 c1
expect s1=40001 who=1 final=1

permutation who again look w1 c1
expect s1=40001 who=1 final=1

permutation who ib iz low vb db back gone look w1 c1
expect s1=ok who=1 final=0

permutation bitmap who ia look w1 c1
expect s1=40001 who=1 final=1

permutation bitmap who ib vb db look w1 c1
expect s1=ok who=1 final=0

permutation in iz look w1 c1
expect s1=40001 in=1 final=1

permutation in ib vb look w1 c1
expect s1=ok in=1 final=0

permutation join ia look w1 c1
expect s1=40001 join=1 final=1

permutation join ib iz look w1 c1
expect s1=ok join=1 final=0

permutation nobody iz look w1 c1
expect s1=40001 final=1

permutation nobody ia look w1 c1
expect s1=ok final=0

permutation most far look w1 c1
expect s1=40001 most=1500 final=1

permutation most ib look w1 c1
expect s1=ok most=1500 final=0

permutation hashed seven look w1 c1
expect s1=40001 hashed=1 final=1

permutation hashed vb ia look w1 c1
expect s1=ok hashed=1 final=0

permutation ten gone look w1 c1
expect s1=40001 ten=1 final=1

permutation ten part va look w1 c1
expect s1=ok ten=1 final=0

# The scan did not fetch the row, for the index says that it is not of those.
permutation marked mark look w1 c1
expect s1=40001 marked=0 final=1

permutation marked other ia look w1 c1
expect s1=ok marked=0 final=0

# Ranges.
permutation between ia look w1 c1
expect s1=40001 between=2 final=1

permutation between cp look w1 c1
expect s1=40001 between=2 final=1

permutation between come look w1 c1
expect s1=40001 between=2 final=1

permutation between go look w1 c1
expect s1=40001 between=2 final=1

permutation between va look w1 c1
expect s1=40001 between=2 final=1

permutation between da look w1 c1
expect s1=40001 between=2 final=1

permutation between far low iz vb db back look w1 c1
expect s1=ok between=2 final=0

permutation bitmap between ia look w1 c1
expect s1=40001 between=2 final=1

permutation bitmap between far low look w1 c1
expect s1=ok between=2 final=0

permutation small ib look w1 c1
expect s1=40001 small=2 final=1

permutation small far low look w1 c1
expect s1=ok small=2 final=0

permutation above far look w1 c1
expect s1=40001 above=1 final=1

permutation above ia iz va look w1 c1
expect s1=ok above=1 final=0

permutation both ia look w1 c1
expect s1=40001 both=1 final=1

permutation both ib far look w1 c1
expect s1=ok both=1 final=0

permutation few ia look w1 c1
expect s1=40001 few=3 final=1

permutation few far look w1 c1
expect s1=ok few=3 final=0

permutation many ia look w1 c1
expect s1=40001 many=4 final=1

permutation many far low look w1 c1
expect s1=ok many=4 final=0

# One that has stopped early has read only up to its last row.
permutation first iz look w1 c1
expect s1=40001 first=2 final=1

permutation first low look w1 c1
expect s1=ok first=2 final=0

permutation first far look w1 c1
expect s1=ok first=2 final=0

permutation never ia far va look w1 c1
expect s1=ok never=0 final=0
