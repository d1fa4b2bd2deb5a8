# A commit that is held just before it becomes visible on its own member: nobody there sees it, nor
# what is ordered after it, whose COMMIT waits; elsewhere both are there.

# It holds a commit on one member, for which fresh reads would wait.
locks bypassed

levels rc
placements 111 121 131 313

setup { INSERT INTO item VALUES (1, 0), (2, 0); }
teardown { DELETE FROM item; }
final { SELECT * FROM item ORDER BY id; }

session s1
setup { SELECT injection_points_set_local(); SELECT injection_points_attach('replication-commit-visible', 'wait'); }
teardown { SELECT injection_points_detach('replication-commit-visible'); }
step w1 { UPDATE item SET v = 1 WHERE id = 1; }

session s2
step w2 { UPDATE item SET v = 2 WHERE id = 2; }

# On the member of s1.
session s3
step r3 { SELECT * FROM item ORDER BY id; }
step go { SELECT injection_points_wakeup('replication-commit-visible'); }
step q3 { SELECT * FROM item ORDER BY id; }

race w1 w2 r3 go wait q3
expect s1+s2 waiting=w1,w2 r3="1|0, 2|0" q3="1|1, 2|2"
expect s1/s2 waiting=w1    r3="1|0, 2|0" q3="1|1, 2|2"
