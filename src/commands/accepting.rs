//! `ALTER DATABASE d ACCEPT REPLICATION FROM GROUP g`: this server takes the database of a group.
//! Its other databases stay as they are.
//!
//! The copy has the same schema, with the same OIDs, and the same rows. The database may have
//! another OID here, and so may roles whose name or OID this server has already. While it is made,
//! nobody can connect to the database. What belongs to the whole server, such as roles, is taken
//! over by its name. Then the server joins the group as any other copy does.

use super::start_stop::{self, MembershipGuard};
use crate::member::{admission, collations, no_data, site};
use crate::pg::copy::{self, Remote};
use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, guc, library, query, relation, schema, shmem, sys, transaction, xact_log};
use crate::process::databases;
use crate::process::wait::{Topic, Wait};
use pgr_core::datadir::database_list::List;
use pgr_core::datadir::group_file::State;
use pgr_core::group_state::{GroupState, MemberRole};
use pgr_core::ids::{Gid, GroupId, MemberId, Oid};
use pgr_core::mode::Release;
use pgr_core::xact_log::id::Number;
use std::collections::HashMap;
use std::ffi::{CStr, CString};
use stream::{Stream, connect};

mod catalogs;
pub mod provider;
mod roles;
mod stream;
mod tables;

pub use tables::main as copier;

/// What must be the same for indexes and values to agree, and so decides how the database must be
/// created.
const ALIKE: &str = "SELECT format('ENCODING %L LOCALE_PROVIDER %s LC_COLLATE %L LC_CTYPE %L',
        pg_encoding_to_char(encoding), CASE datlocprovider WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
        datcollate, datctype)
        || CASE datlocprovider WHEN 'i' THEN format(' ICU_LOCALE %L', datlocale)
            WHEN 'b' THEN format(' BUILTIN_LOCALE %L', datlocale) ELSE '' END
        || coalesce(format(' ICU_RULES %L', daticurules), '')
    FROM pg_database WHERE datname = current_database()";

/// All servers know this role by its OID, and others by their names. One role must not be both.
const FIRST_SUPERUSER: &str = "SELECT rolname FROM pg_authid WHERE oid = 10";

const CATALOG_VERSION: &str = "SELECT catalog_version_no FROM pg_control_system()";

/// An object that a new database lacks.
const CONTENT: &str = "SELECT coalesce(
    (SELECT 'relation ' || oid::regclass FROM pg_class WHERE oid >= 16384 LIMIT 1),
    (SELECT 'function ' || oid::regprocedure FROM pg_proc WHERE oid >= 16384 LIMIT 1),
    (SELECT 'type ' || oid::regtype FROM pg_type WHERE oid >= 16384 LIMIT 1),
    (SELECT 'schema ' || quote_ident(nspname) FROM pg_namespace WHERE oid >= 16384 LIMIT 1),
    (SELECT 'extension ' || quote_ident(extname) FROM pg_extension WHERE oid >= 16384 LIMIT 1))";

/// What the provider says when a copy begins.
struct Begun {
    state: State,
    snapshot: String,
    /// `last_value` and `is_called` of each sequence.
    sequences: HashMap<u32, (i64, bool)>,
    /// The last group id, and the open ones with their members.
    group_xids: Option<(Number, Vec<(Number, MemberId)>)>,
    invitation: String,
}

/// Begins a copy. Its snapshot lasts as long as the transaction of this connection.
fn begin(remote: &Remote, group: &str, database: u32) -> Result<Begun> {
    if crate::process::configuration::exists()? {
        let message = "this server still has the configuration of a replication group";
        return Err(PgError::new("55000", message)
            .hint("Remove the folder \"pg_group.config\", and reload the configuration."));
    }
    // The provider may give up its other databases, so all that can fail comes first.
    describe(remote, group, database)?;
    roles::check(remote)?;
    let is_whole = !remote
        .rows::<1>("SELECT 1 FROM pg_shdepend WHERE deptype IN ('g', 'w')")?
        .is_empty();
    remote.run("BEGIN ISOLATION LEVEL READ COMMITTED")?;
    let begun = describe(remote, group, database)?;
    if is_whole {
        let warning = "the group replicates only this database from now on: \"postgres\", the templates and new databases belong to each member";
        elog::log(sys::WARNING, warning);
    }
    Ok(begun)
}

fn describe(remote: &Remote, group: &str, database: u32) -> Result<Begun> {
    let rows = remote.rows("SELECT * FROM pg_replication_copy_start()")?;
    let Some([name, id, features, gid, snapshot, sequences, invitation]) = rows.first() else {
        return Err(PgError::new("XX000", "a member has not begun a copy"));
    };
    if name != group {
        let message =
            format!("\"replication_provider\" names a member of group \"{name}\", not \"{group}\"");
        return Err(PgError::new("55000", message));
    }
    let damaged = |_| PgError::new("XX000", "a member has not said what it copies");
    let features: u8 = features.parse().map_err(damaged)?;
    if Release::of(features) < Release::V0_2 {
        let message = "members of an earlier release can't work with a database that another server has accepted";
        return Err(PgError::new("0A000", message).hint("Upgrade all members first."));
    }
    if xact_log::exists() && Release::of(features) < Release::V0_5 {
        let message =
            "a server that has had group ids can't accept a database from an earlier release";
        return Err(PgError::new("0A000", message).hint("Upgrade all members first."));
    }
    let group_xids = |text: &str| {
        let words = text.strip_prefix(provider::GROUP_XIDS)?.split_whitespace();
        let numbers: Vec<u64> = words
            .map(str::parse)
            .collect::<std::result::Result<_, _>>()
            .ok()?;
        let (last, open) = numbers.split_first()?;
        let open = open.as_chunks().0.iter();
        Some((
            *last,
            open.map(|[number, member]| (*number, MemberId(*member as u16)))
                .collect(),
        ))
    };
    let sequence = |text: &str| {
        let mut words = text.split(' ');
        let oid = words.next()?.parse().ok()?;
        Some((oid, (words.next()?.parse().ok()?, words.next()? == "1")))
    };
    Ok(Begun {
        state: State {
            group: GroupId(id.parse::<i64>().map_err(damaged)?.cast_unsigned()),
            name: name.clone(),
            database: Oid(database),
            gid: Gid(gid.parse().map_err(damaged)?),
            features,
            // The coordinator learns that from the group log, before the database opens.
            has_column_versions: false,
        },
        snapshot: snapshot.clone(),
        sequences: sequences.split(',').filter_map(sequence).collect(),
        group_xids: sequences.split(',').find_map(group_xids),
        invitation: invitation.clone(),
    })
}

/// Refuses a copy that could not work.
fn check_alike(remote: &Remote, name: &str) -> Result<()> {
    let of_provider = |sql: &str| -> Result<String> {
        let rows = remote.rows::<1>(sql)?;
        Ok(rows
            .into_iter()
            .next()
            .map_or_else(String::new, |[text]| text))
    };
    if Some(of_provider(CATALOG_VERSION)?) != query::first(CATALOG_VERSION)? {
        let message = "this server and the members of the group have different catalogs";
        return Err(PgError::new("0A000", message).hint("Install the same release everywhere."));
    }
    let first = of_provider(FIRST_SUPERUSER)?;
    if Some(&first) != query::first(FIRST_SUPERUSER)?.as_ref() {
        let message = "the superuser that initdb made has another name here than in the group";
        return Err(PgError::new("55000", message)
            .detail(format!("There it is \"{first}\"."))
            .hint("Rename it here with ALTER ROLE ... RENAME."));
    }
    let wanted = of_provider(ALIKE)?;
    if Some(&wanted) != query::first(ALIKE)?.as_ref() {
        let message =
            format!("database \"{name}\" has another encoding or locale than that of the group");
        let hint = format!("Drop it, and run CREATE DATABASE ... TEMPLATE template0 {wanted}.");
        return Err(PgError::new("55000", message).hint(hint));
    }
    if let Some([subscription]) = remote
        .rows("SELECT subname FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()")?
        .first()
    {
        let message = "a database with subscriptions can't be accepted by another server";
        return Err(PgError::new("0A000", message)
            .detail(format!("The group has subscription \"{subscription}\"."))
            .hint("Add a member by a base backup, or drop the subscription first."));
    }
    let libraries = "SELECT DISTINCT probin FROM pg_proc WHERE probin IS NOT NULL";
    for [file] in remote.rows(libraries)? {
        let name = CString::new(file.as_str()).unwrap_or_default();
        if !library::exists(&name)? {
            let message = format!("this server lacks library \"{file}\"");
            return Err(PgError::new("58P01", message)
                .detail("Functions of the group's database are in it.")
                .hint("Install the same packages as on the members, then try again."));
        }
    }
    Ok(())
}

/// ALTER DATABASE `name` ACCEPT REPLICATION FROM GROUP `group`.
pub fn accept(name: &CStr, group: &CStr, top_level: bool) -> Result<()> {
    start_stop::privileged("accept")?;
    start_stop::not_in_block(top_level, c"ALTER DATABASE ... ACCEPT REPLICATION")?;
    let database = start_stop::current_database(name, "is accepted")?;
    start_stop::configured()?;
    start_stop::check_wal_level()?;
    site::check_seeds().map_err(|why| {
        PgError::new("55000", why)
            .hint("Name a member, as in 'egcs:listen=10.0.0.4:7501;seeds=10.0.0.1:7501'.")
    })?;
    let _guard = MembershipGuard::take()?;
    start_stop::check_no_group()?;
    databases::unmark_all()?;
    let (name, group) = (name.to_string_lossy(), group.to_string_lossy());
    if let Some(content) = query::first(CONTENT)? {
        let message = format!("database \"{name}\" is not empty");
        return Err(PgError::new("55000", message)
            .detail(format!("There is {content}."))
            .hint("Drop it, and create it with TEMPLATE template0."));
    }
    let remote = connect()?;
    if guc::member_role() == MemberRole::Witness {
        return join_as_witness(remote, &group, database);
    }
    check_alike(&remote, &name)?;
    let begun = begin(&remote, &group, database)?;
    let stream = Stream::open(&begun.snapshot)?;
    roles::check(&stream.0)?;
    copy::close_database()?;
    catalogs::replace(&stream)?;
    fill_sequences(&begun)?;
    adopt_group_xids(&begun)?;
    drop(stream);
    transaction::next()?;
    copy_rows(&begun, remote).inspect_err(|_| {
        let warning = format!(
            "database \"{name}\" is an incomplete copy, and allows no connections: drop it before you try again"
        );
        elog::log(sys::WARNING, &warning);
    })?;
    let held = copy::open_database()?;
    transaction::next()?;
    transaction::flush_all()?;
    no_data::set(false)?;
    collations::survey_only()?;
    enter(&begun)?;
    drop(held);
    await_group()
}

/// Joins the group without a copy. The database stays empty, and closed.
fn join_as_witness(remote: Remote, group: &str, database: u32) -> Result<()> {
    let begun = describe(&remote, group, database)?;
    drop(remote);
    if Release::of(begun.state.features) < Release::V0_3 {
        let message = "members of an earlier release can't work with a witness";
        return Err(PgError::new("0A000", message).hint("Upgrade all members first."));
    }
    transaction::flush_all()?;
    no_data::set(true)?;
    enter(&begun)?;
    await_group()
}

fn enter(begun: &Begun) -> Result<()> {
    let list = List::of_one(begun.state.group, begun.state.database.0);
    admission::enter(&begun.state, &list, Some(&begun.invitation))
}

/// Copies the rows of all tables. `remote` has begun the copy, and ends it.
fn copy_rows(begun: &Begun, remote: Remote) -> Result<()> {
    tables::copy_all(begun.state.database.0, &begun.snapshot)?;
    // Check that the provider's transaction survived. A replicated TRUNCATE or rewrite aborts it,
    // which invalidates the copy.
    remote.rows::<1>("SELECT 1").map(drop)
}

/// Lets this server count group ids as the provider does, whatever it has counted before.
fn adopt_group_xids(begun: &Begun) -> Result<()> {
    if begun.group_xids.is_some() || xact_log::exists() {
        let (last, open) = begun.group_xids.clone().unwrap_or_default();
        xact_log::LOG.adopt(last, &open, transaction::xid()? as u32);
    }
    Ok(())
}

/// Writes the first tuples of all sequences. Those that are not replicated begin anew.
fn fill_sequences(begun: &Begun) -> Result<()> {
    let all = "SELECT string_agg(concat_ws(' ', seqrelid, seqstart), ',') FROM pg_sequence";
    let all = query::first(all)?.unwrap_or_default();
    let parse = |text: &str| {
        let (oid, start) = text.split_once(' ')?;
        Some((oid.parse().ok()?, start.parse().ok()?))
    };
    for (oid, start) in all.split(',').filter_map(parse) {
        let Some(rel) = relation::open(oid, sys::AccessExclusiveLock as i32)? else {
            continue;
        };
        let (last, called) = begun.sequences.get(&oid).copied().unwrap_or((start, false));
        schema::fill_sequence(rel, last, called)?;
        relation::close(rel, 0)?;
    }
    Ok(())
}

/// Waits until this server is a member. If the session gives up, the server goes on.
fn await_group() -> Result<()> {
    let look = || match shmem::group().state() {
        GroupState::Online | GroupState::NoQuorum | GroupState::Witness => Ok(true),
        GroupState::Failed => {
            let reason = shmem::group().failure.get();
            let message =
                format!("this server has the database, and could not join the group: {reason}");
            Err(PgError::new("58000", message).hint("It tries again by itself."))
        }
        _ => Ok(false),
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_START)
        .woken_by(Topic::Group)
        .until(look)
        .map(drop)
}
