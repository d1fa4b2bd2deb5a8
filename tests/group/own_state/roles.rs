//! Rows that refer to a role which has another OID on each member.

use super::{assert_sound, group, values};

#[test]
fn dependencies_settings_and_comments_follow_their_role() {
    let group = group("roles", 2, "");
    for server in group.running() {
        let mut client = group.local_database(server.number);
        let names = if server.number == 1 {
            ["a", "b"]
        } else {
            ["b", "a"]
        };
        // In a block of a local database, these stay on their server.
        super::run(
            &mut client,
            &format!(
                "BEGIN; CREATE ROLE {}; CREATE ROLE {}; COMMIT",
                names[0], names[1]
            ),
        );
    }
    let oids = values(&group, "SELECT 'b'::regrole::oid");
    assert_ne!(oids[0], oids[1]);
    group.execute(1, "CREATE SCHEMA s AUTHORIZATION a; ALTER ROLE a SET work_mem = '2MB'; COMMENT ON ROLE a IS 'first'");
    group.execute(2, "ALTER SCHEMA s OWNER TO b");
    let owner =
        "SELECT refobjid::regrole FROM pg_shdepend WHERE classid = 'pg_namespace'::regclass";
    assert_eq!(values(&group, owner), ["b"; 2]);
    group.execute(1, "DROP ROLE a; CREATE ROLE a");
    let left = "SELECT setconfig FROM pg_db_role_setting WHERE setrole <> 0; SELECT objoid FROM pg_shdescription WHERE description = 'first'";
    assert_eq!(values(&group, left), [""; 2]);
    assert_sound(&group);
}
