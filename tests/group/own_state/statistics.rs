//! Statistics, and the versions of collations.

use super::{assert_sound, group, values};

#[test]
fn statistics_go_with_their_column_although_the_origin_has_none() {
    support::share_group();
    let group = group("statistics", 2, "");
    let kept = "SELECT (SELECT count(*) FROM pg_statistic WHERE starelid >= 16384) || '+' || count(*) FROM pg_statistic_ext_data";
    for (change, left) in [
        ("ALTER TABLE t ADD c int4", "4+1"),
        ("ALTER TABLE t ALTER a TYPE text", "3+0"),
        ("ALTER TABLE t ALTER b TYPE text COLLATE \"POSIX\"", "2+0"),
        ("ALTER TABLE t DROP a", "3+0"),
        ("DROP INDEX lowered", "3+1"),
        ("DROP STATISTICS s", "4+0"),
        ("DROP TABLE t", "0+0"),
    ] {
        group.execute(1, "DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT id, 10000 + id % 5 a, 'x' b FROM generate_series(1, 40) id;
            CREATE INDEX lowered ON t (lower(b)); CREATE STATISTICS s ON a, b FROM t");
        group.execute(2, "ANALYZE t");
        group.execute(1, change);
        assert_eq!(values(&group, kept), ["0+0", left], "{change}");
    }
    assert_sound(&group);
}

#[test]
fn each_member_refreshes_the_version_of_a_collation_after_its_own_reindex() {
    support::share_group();
    let group = group("collation", 2, "");
    group.execute(
        1,
        "CREATE COLLATION old (provider = icu, locale = 'de', version = '1')",
    );
    group.execute(1, "ALTER COLLATION old REFRESH VERSION");
    let is_old = "SELECT collversion = '1' FROM pg_collation WHERE collname = 'old'";
    assert_eq!(values(&group, is_old), ["f", "t"]);
    group.assert_identical();
    group.execute(2, "ALTER COLLATION old REFRESH VERSION");
    assert_eq!(values(&group, is_old), ["f", "f"]);
}
