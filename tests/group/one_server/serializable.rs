//! SERIALIZABLE transactions fail only for each other.

use super::{TABLE, code, run, session, whole};

const LOG: &str = "CREATE TABLE log (v int8)";
const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";
const COPY: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO log SELECT sum(v) FROM t";
const CHANGE: &str = "UPDATE t SET v = v + 1 WHERE id = 1";

#[test]
fn only_serializable_writers_outdate_what_was_read() {
    let configuration = "max_prepared_transactions = 4\n";
    let group = whole("plain-writers", 3, configuration, &format!("{TABLE} {LOG}"));
    let plain = format!("BEGIN; {CHANGE}; INSERT INTO t SELECT max(id) + 1 FROM t; COMMIT");
    let repeatable = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {CHANGE}; COMMIT");
    let serializable = format!("{BEGIN}; {CHANGE}; COMMIT");
    let prepared = |begin| format!("{begin}; {CHANGE}; PREPARE TRANSACTION 'w'");
    let (plain_prepared, serializable_prepared) = (prepared("BEGIN"), prepared(BEGIN));
    let decide = "COMMIT PREPARED 'w'";
    let cases: [(&[&str], &str); 6] = [
        (&[&plain], "00000"),
        (&[&repeatable], "00000"),
        (&[&plain_prepared, decide], "00000"),
        (&[&serializable], "40001"),
        (&[&serializable, &plain], "40001"),
        (&[&serializable_prepared, decide], "40001"),
    ];
    for search in ["", " WHERE id = 1"] {
        for (member, (meanwhile, wanted)) in [1, 2].into_iter().flat_map(|m| cases.map(|c| (m, c)))
        {
            let mut reader = session(&group, 1, &format!("{COPY}{search}"));
            meanwhile.iter().for_each(|sql| group.execute(member, sql));
            group.execute(3, &format!("{BEGIN}; SELECT FROM log; COMMIT"));
            let outcome = reader.batch_execute("COMMIT");
            assert_eq!(code(&outcome), wanted, "{meanwhile:?}{search}");
        }
    }

    // Nor does a plain writer that is prepared keep a reader from being prepared.
    let mut reader = session(&group, 1, COPY);
    group.execute(2, &plain_prepared);
    run(&mut reader, "PREPARE TRANSACTION 'r'");
    run(&mut reader, decide);
    run(&mut reader, "COMMIT PREPARED 'r'");
    group.assert_identical();
}
