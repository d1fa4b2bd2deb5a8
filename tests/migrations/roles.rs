//! Roles that a deployment has made in a transaction block of a local database, so that one member
//! has them alone.

use crate::{SINGLE, execute, in_step};
use support::TestGroup;

/// Such a role can be dropped when others have changed or dropped what was granted to it.
pub fn of_one_member(group: &TestGroup) -> Result<&'static str, String> {
    let member = |number| group.member(number).expect("member");
    let (first, second, app) = (member(1), member(2), &group.database);
    execute(first, SINGLE, "BEGIN; CREATE ROLE visitor; COMMIT")?;
    execute(
        first,
        app,
        "CREATE SCHEMA visited CREATE TABLE dropped () CREATE TABLE granted (a int);
         GRANT USAGE ON SCHEMA visited TO visitor;
         GRANT SELECT ON ALL TABLES IN SCHEMA visited TO visitor;
         GRANT UPDATE (a) ON visited.granted TO visitor;
         ALTER DEFAULT PRIVILEGES IN SCHEMA visited GRANT SELECT ON TABLES TO visitor;
         GRANT CREATE ON DATABASE app TO visitor",
    )?;
    in_step(group)?;
    execute(
        second,
        app,
        "DROP TABLE visited.dropped;
         CREATE ROLE reader;
         GRANT USAGE ON SCHEMA visited TO reader;
         GRANT SELECT, UPDATE (a) ON visited.granted TO reader;
         ALTER DEFAULT PRIVILEGES IN SCHEMA visited GRANT SELECT ON TABLES TO reader;
         GRANT CREATE ON DATABASE app TO reader",
    )?;
    in_step(group)?;
    execute(first, app, "DROP ROLE visitor")?;
    // The others had these rights all the time, and a role that has some can't be dropped.
    for number in [1, 2, 3] {
        match execute(member(number), app, "DROP ROLE reader") {
            Err(error) if error.contains("depend on it") => {}
            other => {
                return Err(format!(
                    "member {number} drops a role with rights: {other:?}"
                ));
            }
        }
    }
    Ok("dropped")
}
