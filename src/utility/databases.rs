//! CREATE DATABASE, DROP DATABASE and ALTER DATABASE ... RENAME for all members.
//!
//! The session runs PostgreSQL's own checks, asks the other members for theirs, and sends the
//! change (`member/databases.rs`). Its keys cover what the checks have relied on. If it loses, the
//! session checks again, and so reports what one server would.

use super::template_copy::{self, Copies};
use crate::capture::role_names::{self, named_key};
use crate::capture::schema::object_key;
use crate::capture::scope::{self, Scope};
use crate::capture::transaction as captured;
use crate::commands::start_stop;
use crate::member::collations;
use crate::member::databases::{self as messages, Change};
use crate::pg::background::Background;
use crate::pg::databases::{self as pg, TEMPLATE0};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{backend, elog, names, shmem, sys, transaction, two_phase};
use crate::process::view::others;
use crate::process::wait::{Topic, Wait};
use crate::process::{channel, databases};
use crate::worker::detached::Sent;
use crate::worker::inquiry::{self, Need, Silence};
use crate::worker::{barrier, fresh, outcome};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::Gid;
use pgr_core::shmem::answers::Answer;
use pgr_core::writeset::database::existence;
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY};
use std::ffi::{CStr, CString};
use std::time::{Duration, Instant};

/// Pause before the members are asked again, or the checks are made again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long sessions of other members may take to leave a database, as in `CountOtherDBBackends`.
const SESSIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that says nothing for this long is not waited for, beside the time that the change has
/// taken here.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// A statement about a database.
#[derive(Clone, Copy)]
pub enum Statement<'a> {
    /// CREATE DATABASE, with its name, and whether it names a template.
    Create(&'a sys::CreatedbStmt, &'a CStr, bool),
    /// DROP DATABASE, with its name, and whether it has FORCE.
    Drop(&'a CStr, bool),
    /// RENAME, with the old name and the new one.
    Rename(&'a CStr, &'a CStr),
}

impl Statement<'_> {
    /// Whether all members are to run it.
    fn is_replicated(self) -> Result<bool> {
        match self {
            Statement::Create(_, name, _) => {
                Ok(databases::is_whole_server() && !pg::is_local(name)?)
            }
            Statement::Drop(name, _) | Statement::Rename(name, _) => {
                Ok(replicated(name)?.is_some())
            }
        }
    }

    const fn title(self) -> &'static CStr {
        match self {
            Statement::Create(..) => c"CREATE DATABASE",
            Statement::Drop(..) => c"DROP DATABASE",
            Statement::Rename(..) => c"ALTER DATABASE ... RENAME of a replicated database",
        }
    }
}

fn replicated(name: &CStr) -> Result<Option<u32>> {
    Ok(names::plain(sys::DatabaseRelationId, name)?.filter(|oid| databases::is_replicated(*oid)))
}

/// Runs a statement on all members. Returns false if it concerns only this server.
pub fn run(
    statement: Statement<'_>,
    node: &sys::Node,
    text: &CStr,
    top_level: bool,
) -> Result<bool> {
    if !databases::has_group() || backend::is_helper() {
        return Ok(false);
    }
    // The marks may not be read yet. PostgreSQL refuses the statement in a read-only transaction.
    databases::load_for_session()?;
    if let Statement::Create(_, name, _) = statement
        && !databases::is_whole_server()
        && !transaction::is_read_only()
        && !pg::is_local(name)?
    {
        start_stop::not_in_block(top_level, statement.title())?;
        replicate_new_or_tell(name)?;
    }
    if !databases::are_several() || transaction::is_read_only() {
        return Ok(false);
    }
    channel::attach(false);
    let (mut copies, mut first_refused) = (None, None);
    loop {
        // Another member may just have created the database.
        let caught_up = barrier::catch_up();
        transaction::accept_invalidations()?;
        if !statement.is_replicated()? {
            return Ok(false);
        }
        start_stop::not_in_block(top_level, statement.title())?;
        caught_up?;
        captured::announce()?;
        let since = captured::now();
        let planned = || scope::within(Scope::Local, || plan(statement, node, text));
        let Some(mut change) = pg::with_files(copies.is_some(), planned)? else {
            return Ok(true);
        };
        if copy_first(&mut change, &mut copies, &mut first_refused)? {
            // The checks are old by now.
            continue;
        }
        match make(&change, since) {
            Err(error) if error.sqlstate() != "40001" => return Err(error),
            Ok(()) if !matches!(change, Change::Drop { database, .. } if databases::is_replicated(database)) =>
            {
                if let Change::Create {
                    database,
                    template: TEMPLATE0,
                    ..
                } = change
                {
                    add_views(database)?;
                }
                return Ok(true);
            }
            _ => Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS).rest(RETRY_INTERVAL)?,
        }
    }
}

/// Has the group replicate the databases that are created from now on. All members must agree.
pub fn replicate_new() -> Result<()> {
    if databases::is_whole_server() {
        return Ok(());
    }
    captured::announce()?;
    make(&Change::AddFuture {}, captured::now())
}

/// If a member can never agree to that, tells the client that this new database will be local.
fn replicate_new_or_tell(name: &CStr) -> Result<()> {
    match replicate_new() {
        Err(error) if error.sqlstate() == "0A000" => {
            let name = name.to_string_lossy();
            let message = format!(
                "database \"{name}\" will not be replicated: {}",
                error.message()
            );
            elog::log(sys::WARNING, &message);
            Ok(())
        }
        other => other,
    }
}

/// Has the members copy a large template, unless `copies` are of it. Returns whether it has asked
/// them to.
fn copy_first(
    change: &mut Change,
    copies: &mut Option<Copies>,
    first_refused: &mut Option<Instant>,
) -> Result<bool> {
    let Change::Create {
        database,
        template,
        statement,
        ..
    } = change
    else {
        return Ok(false);
    };
    copies.take_if(|made| made.template != *template);
    if let Some(made) = copies {
        *database = made.database;
        return Ok(false);
    }
    if !template_copy::is_worthwhile(messages::check_disks(*template, statement)?) {
        return Ok(false);
    }
    let (database, template, statement) = (*database, *template, statement.clone());
    await_consent(change)?;
    let asked = Copies { database, template };
    match asked.make(&statement)? {
        None => *copies = Some(asked),
        Some(error) => bear(error, first_refused)?,
    }
    Ok(true)
}

/// Gives a new database the views that `template0` lacks. It exists by now, whatever happens here.
fn add_views(database: u32) -> Result<()> {
    if !shmem::group().may_have_previous_release() {
        backend::without_cancel(|| databases::visit(Background::ViewMaker, database))?;
        fresh::spread(shmem::order().shown());
        backend::forget_cancel();
    }
    Ok(())
}

fn role_name(oid: u32) -> Result<Vec<u8>> {
    let dropped = || PgError::new("42704", format!("role {oid} was concurrently dropped"));
    Ok(role_names::read(oid)?
        .ok_or_else(dropped)?
        .name
        .into_bytes())
}

/// Runs PostgreSQL's checks. It waits for sessions without the lock of their database, because no
/// helper could start there meanwhile.
fn check(node: &sys::Node, text: &CStr) -> Result<pg::DatabasePlan> {
    let mut first_met = None;
    loop {
        match pg::check(node, text) {
            Err(_)
                if pg::has_met_sessions()
                    && first_met.get_or_insert_with(Instant::now).elapsed() < SESSIONS_TIMEOUT =>
            {
                Wait::on(sys::WAIT_EVENT_BACKEND_TERMINATION).rest(RETRY_INTERVAL)?;
            }
            checked => return checked,
        }
    }
}

/// Makes the checks of this server. `None` if there is nothing to do.
fn plan(statement: Statement<'_>, node: &sys::Node, text: &CStr) -> Result<Option<Change>> {
    let node = match statement {
        Statement::Create(create, _, false) if replicated(c"template1")?.is_none() => {
            elog::log(
                sys::NOTICE,
                "the template is \"template0\", because \"template1\" is not replicated",
            );
            pg::with_template(create, c"template0")?
        }
        _ => node,
    };
    let pg::DatabasePlan {
        database,
        template_id: template,
        owner,
    } = check(node, text)?;
    Ok(Some(match statement {
        _ if database == 0 => return Ok(None),
        Statement::Create(_, name, _) => {
            databases::check_room()?;
            if databases::number(database) == 0 {
                return Err(PgError::new(
                    "22023",
                    format!("database OID {database} is reserved by the replication group"),
                ));
            }
            if template == TEMPLATE0 {
                collations::before_new_locale()?;
            }
            if template != TEMPLATE0 && !databases::is_replicated(template) {
                let name = backend::database_name(template)?.unwrap_or_default();
                return Err(PgError::new("0A000", format!("cannot create a replicated database from \"{name}\", which is this server's own"))
                    .hint("Use a replicated template, or name the new database in \"replication_local_databases\"."));
            }
            let (name, owner, statement) =
                (name.to_bytes().to_vec(), role_name(owner)?, pg::text(node)?);
            Change::Create {
                database,
                name,
                template,
                owner,
                statement,
            }
        }
        Statement::Drop(_, is_forced) => {
            let forced_by = if is_forced {
                role_name(two_phase::user())?
            } else {
                Vec::new()
            };
            Change::Drop {
                database,
                forced_by,
            }
        }
        Statement::Rename(_, name) => Change::Rename {
            database,
            name: name.to_bytes().to_vec(),
        },
    }))
}

/// The keys of a change whose checks have seen everything up to `since`.
fn keys(change: &Change, since: Gid) -> Vec<Key> {
    let key = |relation, hash, mode, flags| Key {
        hash,
        lock_gid: since,
        relation,
        mode,
        flags: flags | KEY_CHECK_FROM_LOCK,
    };
    let by_name = |class, name: &[u8]| named_key(class, [&*CString::new(name).unwrap_or_default()]);
    let written = |hash| key(sys::DatabaseRelationId, hash, LockMode::Update, 0);
    let row = |database| written(object_key(pg::object(database)));
    let named = |name| written(by_name(sys::DatabaseRelationId, name));
    let roles = sys::AuthIdRelationId;
    let role = |name| {
        key(
            roles,
            by_name(roles, name),
            LockMode::KeyShare,
            KEY_LOCK_ONLY,
        )
    };
    let exists = |database, flags| {
        existence(
            databases::number(database),
            since,
            LockMode::Update,
            flags | KEY_CHECK_FROM_LOCK,
        )
    };
    match change {
        Change::Create {
            database,
            name,
            template,
            owner,
            ..
        } => {
            vec![
                row(*database),
                named(name),
                exists(*template, KEY_LOCK_ONLY),
                role(owner),
                // No database has this OID. Two copies must not count on the same free room.
                row(0),
            ]
        }
        Change::Drop {
            database,
            forced_by,
        } => vec![row(*database), exists(*database, 0), role(forced_by)],
        Change::Rename { database, name } => vec![row(*database), named(name)],
        Change::Add { .. }
        | Change::AddFuture {}
        | Change::KeepOne {}
        | Change::Copy { .. }
        | Change::CallOff { .. } => Vec::new(),
    }
}

/// Asks the other members, sends the change, and waits until those that are online show it.
pub(super) fn make(change: &Change, since: Gid) -> Result<()> {
    await_consent(change)?;
    send_and_await("pg_database", || {
        messages::send(change, 0, &keys(change, since))
    })
}

/// Sends a change of the whole server, and waits until the members that are online show it. If its
/// outcome is unknown, the user is told to look at `view`.
pub(super) fn send_and_await(view: &str, send: impl FnOnce() -> Result<Sent>) -> Result<()> {
    let unknown = || outcome::unknown_statement("the statement", view);
    let (begun, _held) = (Instant::now(), backend::HeldInterrupts::new());
    let gid = send()?.verdict()?.ok_or_else(unknown)?;
    if !barrier::await_visible_unless(
        gid,
        sys::WAIT_EVENT_REPLICATION_APPLY,
        backend::is_terminated,
    )? {
        return Err(unknown());
    }
    await_others(gid, begun.elapsed());
    backend::forget_cancel();
    transaction::accept_invalidations()
}

/// Holds the session's answer until all later statements see a change, which has `taken` so long
/// here. `eventual` reads wait for nothing, so it also gives the others time to show the change.
pub(super) fn await_others(gid: Gid, taken: Duration) {
    fresh::spread(gid);
    let have_it = || {
        others()
            .iter()
            .all(|member| !member.answers() || member.last_committed >= gid)
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS)
        .woken_by(Topic::Group)
        .at_most(MEMBER_TIMEOUT + taken)
        .or_interrupt()
        .until_quietly(have_it);
}

fn await_consent(change: &Change) -> Result<()> {
    let mut first_refused = None;
    while let Some(error) = ask(change)? {
        bear(error, &mut first_refused)?;
    }
    Ok(())
}

/// Pauses if an objection is about sessions that may still leave. Otherwise fails with it.
fn bear(error: Answer, first_refused: &mut Option<Instant>) -> Result<()> {
    let waited = first_refused.get_or_insert_with(Instant::now).elapsed();
    if guard::unpack_sqlstate(error.sqlstate) != "55006" || waited > SESSIONS_TIMEOUT {
        return Err(refused(error));
    }
    Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS).rest(RETRY_INTERVAL)
}

/// Returns the objection of a member that is online, if one has any.
fn ask(change: &Change) -> Result<Option<Answer>> {
    if others().is_empty() {
        return Ok(None);
    }
    let sent = messages::send(change, inquiry::TASK.0, &[])?;
    let silence = match change {
        // A member whose first database has another OID could never apply it.
        Change::AddFuture {} => Silence::Forbids(
            MEMBER_TIMEOUT,
            Need {
                what: "replicate new databases",
                instead: "remove it",
            },
        ),
        _ => Silence::Consents(MEMBER_TIMEOUT, "it can make this change"),
    };
    Ok(inquiry::ask(&sent, silence)?.objection().cloned())
}

fn refused(error: Answer) -> PgError {
    let known = [
        "0A000", "22023", "42501", "42809", "42P04", "53100", "55006", "58030",
    ];
    PgError::new(inquiry::sqlstate(&error, &known), error.message).detail(format!(
        "Member {} of the replication group says so.",
        error.member
    ))
}
