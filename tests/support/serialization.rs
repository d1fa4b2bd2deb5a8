//! When READ COMMITTED may fail with 40001. With the defaults, that takes a fault
//! (`docs/conflicts.md`). So a load that retried every 40001 would hide locks that don't work.

use crate::incidents;
use local_group::server::wait_for;
use postgres::error::SqlState;
use postgres::{Client, Error};
use std::path::Path;
use std::time::Duration;

/// What one server says, too, if a row that it has waited for has left its partition.
const MOVED: &str = "was already moved to another partition due to concurrent update";
/// What the transactions of a member without locks get: when they find that out, or from a helper
/// in whose way they are (docs/locks.md).
const WITHOUT_LOCKS: [&str; 2] = [
    "could not serialize access due to lost locks",
    "could not serialize access due to concurrent update on another member",
];
/// A session may learn of a loss before the group has ordered and logged it.
const LOGGED_WITHIN: Duration = Duration::from_secs(5);

/// Whether a 40001 of a member is a documented case, given what the group has logged.
pub fn is_documented(message: &str, member: usize, logged: &str) -> bool {
    message.ends_with(MOVED)
        || WITHOUT_LOCKS.contains(&message)
            && logged.contains(&format!("member {member} has lost its locks"))
}

/// Fails unless that is so by the logs in the folder of the group.
pub fn judge(message: &str, member: usize, dir: &Path) -> Result<(), String> {
    let look = || {
        let logs = incidents::logs(dir);
        let logged = String::from_iter(logs.iter().map(|log| incidents::read(log)));
        is_documented(message, member, &logged).then_some(())
    };
    wait_for(LOGGED_WITHIN, look)
        .ok_or_else(|| format!("40001 at READ COMMITTED on member {member}, without a fault"))
}

/// The same for the 40001 of a transaction at the default level of an idle session. Sessions that
/// have chosen not to wait for the group's locks may get one at any time.
pub fn judge_session(client: &mut Client, error: &Error) -> Result<(), String> {
    let sql =
        "SELECT member_id, current_setting('data_directory') FROM pg_stat_get_replication_group()
        WHERE current_setting('transaction_isolation') = 'read committed'
        AND current_setting('replication_row_locks') <> 'commit'";
    let Some(row) = client.query_opt(sql, &[]).map_err(|e| format!("{e:?}"))? else {
        return Ok(());
    };
    let (member, data): (i32, &str) = (row.get(0), row.get(1));
    let message = error.as_db_error().map_or("", |error| error.message());
    let dir = Path::new(data).parent().expect("the folder of the group");
    judge(message, member as usize, dir).map_err(|fault| format!("{fault}: {error:?}"))
}

/// Whether an error is a serialization failure, which a client answers by trying again.
pub fn is_serialization_failure(error: &Error) -> bool {
    error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE)
}

/// Runs a transaction until it commits, and returns the retries. Panics on a 40001 that
/// [`judge_session`] refuses.
pub fn until_committed(
    client: &mut Client,
    work: impl FnMut(&mut postgres::Transaction<'_>) -> Result<(), Error>,
) -> Result<u32, Error> {
    retry(client, work, |client, error| {
        judge_session(client, error).unwrap_or_else(|fault| panic!("{fault}"))
    })
}

/// The same for a test whose subject is a documented 40001 that needs no fault. `on_failure` gets
/// each one.
pub fn retry(
    client: &mut Client,
    mut work: impl FnMut(&mut postgres::Transaction<'_>) -> Result<(), Error>,
    on_failure: impl Fn(&mut Client, &Error),
) -> Result<u32, Error> {
    let mut retries = 0;
    loop {
        let outcome = client.transaction().and_then(|mut t| {
            work(&mut t)?;
            t.commit()
        });
        match outcome {
            Ok(()) => return Ok(retries),
            // An abort that meets the very start of COMMIT leaves the block open, as a cancel does.
            Err(e) if is_serialization_failure(&e) => {
                retries += 1;
                client.batch_execute("ROLLBACK")?;
                on_failure(client, &e);
            }
            Err(e) => return Err(e),
        }
    }
}

#[test]
fn only_the_loss_of_its_own_locks_excuses_a_member() {
    let logged = "LOG:  replication group: member 2 has lost its locks";
    assert!(is_documented(WITHOUT_LOCKS[0], 2, logged));
    assert!(!is_documented(WITHOUT_LOCKS[0], 3, logged));
    let too_old = "could not serialize access: the transaction ran for too long";
    assert!(!is_documented(too_old, 2, logged));
}
