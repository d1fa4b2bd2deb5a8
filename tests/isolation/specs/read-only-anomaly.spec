# The read-only anomaly (Fekete, O'Neil, O'Neil 2004): a reader sees the deposit s2 and not the
# withdrawal s1, which saw neither and so took a fee. Snapshot isolation allows it; SERIALIZABLE would
# not.

levels rr serializable

setup { INSERT INTO item VALUES (1, 0), (2, 0); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

session s1
setup { BEGIN; }
step r1 { SELECT sum(v) FROM item; }
step w1 { UPDATE item SET v = v - 11 WHERE id = 1; }
step c1 { COMMIT; }

session s2
step w2 { UPDATE item SET v = v + 20 WHERE id = 2; }

session s3
setup { BEGIN READ ONLY; }
step r3a { SELECT * FROM item ORDER BY id; }
step r3b { SELECT * FROM item ORDER BY id; }
step c3  { COMMIT; }

permutation r1 w2 r3a w1 c1 r3b c3
expect si s1=ok s2=ok s3=ok r1=0 r3a="1|0, 2|20" r3b="1|0, 2|20" waiting=none final="1|-11, 2|20"
expect serializable s1=40001 s2=ok s3=ok r1=0 r3a="1|0, 2|20" r3b="1|0, 2|20" waiting=none final="1|0, 2|20"

# Without the reader it is the serial order s1, s2.
permutation r1 w2 w1 c1 r3a r3b c3
expect si s1=ok s2=ok s3=ok r1=0 r3a="1|-11, 2|20" r3b="1|-11, 2|20" final="1|-11, 2|20"
expect serializable s1=ok s2=ok s3=ok r1=0 r3a="1|-11, 2|20" final="1|-11, 2|20"
