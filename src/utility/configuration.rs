//! ALTER SYSTEM ... FOR GROUP. The session checks the change and sends it, and a helper of every
//! member makes it at its turn (`process/configuration.rs`).

use super::databases::send_and_await;
use super::{libraries, start_checks};
use crate::capture::message::CONFIGURATION;
use crate::capture::role_names::named_key;
use crate::capture::transaction as captured;
use crate::pg::configuration as pg;
use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{backend, elog, library, shmem};
use crate::process::{databases, membership};
use crate::worker::{detached, durability, errors};
use pgr_core::changeset::header::{FLAG_AWAITED, FLAG_SCHEMA};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::Codec;
use pgr_core::datadir::configuration::{Change, File, fits_file, is_own, line_with_file};
use pgr_core::datadir::typed::as_typed;
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;
use std::ffi::CStr;
use std::path::Path;

/// Largest value, and largest text of rules.
const VALUE_BYTES_MAX: usize = 1 << 20;
const VALIDATORS: &str = "oauth_validator_libraries";
/// OID of `pg_parameter_acl`.
const PARAMETERS: u32 = 6243;

/// Runs the statement. PostgreSQL has checked the user's rights, and the value of a parameter.
/// RESET has no value, and RESET ALL no name either.
pub fn alter(name: Option<&CStr>, value: Option<&CStr>) -> Result<()> {
    check_group()?;
    if value.is_some_and(|value| value.count_bytes() > VALUE_BYTES_MAX) {
        let message = "a value for the replication group can't be longer than 1 MB";
        return Err(PgError::new("54000", message));
    }
    let change = match name.map(|name| (name, File::of_rules(name.to_bytes()))) {
        Some((_, Some(file))) => rules(file, value)?,
        Some((name, None)) => parameter(name, value)?,
        None => Change::Replace {
            file: File::Settings,
            content: Vec::new(),
        },
    };
    let (file, new) = (change.clone().result(Path::new(shmem::DATA_DIR))).map_err(unreadable)?;
    check_validators(file, &new)?;
    if file == File::Settings {
        check_tls_stays(&new)?;
    }
    if let Change::Set { name, .. } = &change {
        start_checks::check(&c_string(name)?, &pg::NextStart(&new))?;
    }
    captured::announce()?;
    let (flags, keys) = (FLAG_SCHEMA | FLAG_AWAITED, [key()?]);
    send_and_await("pg_replication_settings", || {
        detached::send_to_server(flags, CONFIGURATION, &change.encoded(), &keys)
    })?;
    pg::reload_session();
    Ok(())
}

/// A write to a shared catalog, because logins wait for those. The key is this session's own, so
/// statements don't conflict, and the last one in the order wins.
fn key() -> Result<Key> {
    let session = c_string(&format!("{} {}", shmem::group().me(), std::process::id()))?;
    Ok(Key {
        hash: named_key(PARAMETERS, [CONFIGURATION, &session]),
        lock_gid: captured::now(),
        relation: PARAMETERS,
        mode: LockMode::Update,
        flags: KEY_CHECK_FROM_LOCK,
    })
}

fn check_group() -> Result<()> {
    if !databases::has_group() {
        return Err(
            PgError::new("55000", "this server is no member of a replication group")
                .hint("Leave out FOR GROUP."),
        );
    }
    if !shmem::group().is_online() {
        let message = "cannot change the configuration of the replication group now";
        return Err(errors::refused_now(message, shmem::group().state()));
    }
    Ok(())
}

fn parameter(written: &CStr, value: Option<&CStr>) -> Result<Change> {
    let (name, category) = pg::describe(written);
    let shown = String::from_utf8_lossy(&name);
    if is_own(&shown, &category) {
        let message = format!("parameter \"{shown}\" cannot be set for the replication group");
        return Err(PgError::new("0A000", message)
            .detail("Each member has its own value.")
            .hint("Use ALTER SYSTEM without FOR GROUP on each member."));
    }
    if let Some(rules) = shown
        .strip_suffix(".conf")
        .filter(|rules| File::of_rules(rules.as_bytes()).is_some())
    {
        let message = format!("unrecognized configuration parameter \"{shown}\"");
        return Err(PgError::new("42704", message)
            .hint(format!("The group's rules have the name \"{rules}\".")));
    }
    if !fits_file(&name) {
        let message = format!("a configuration file cannot have the parameter name \"{shown}\"");
        return Err(PgError::new("42602", message));
    }
    match (&*shown, value) {
        ("shared_preload_libraries" | "session_preload_libraries", Some(value)) => {
            check_libraries(value, "")?;
        }
        ("local_preload_libraries", Some(value)) => check_libraries(value, "$libdir/plugins/")?,
        _ => {}
    }
    let value = value.map(|value| value.to_bytes().to_vec());
    Ok(Change::Set { name, value })
}

/// A server can't load a rule for OAuth without a fitting validator, and then does not start. So
/// such rules are checked against the group's value, which must then stay as it is.
fn check_validators(file: File, new: &[u8]) -> Result<()> {
    let is_unfit = match file {
        File::Hba => uses_oauth(new) && validators(&stored(File::Settings)?).is_none(),
        File::Settings => {
            uses_oauth(&stored(File::Hba)?) && validators(new) != validators(&stored(file)?)
        }
        File::Ident => false,
    };
    if is_unfit {
        let message = format!("the group's rules for OAuth need the group's \"{VALIDATORS}\"");
        return Err(PgError::new("22023", message).hint(
            "Set that parameter FOR GROUP before such rules, and change it only without them.",
        ));
    }
    Ok(())
}

/// Without TLS, the clients of a rule with `hostssl` would be locked out of every member.
fn check_tls_stays(settings: &[u8]) -> Result<()> {
    let has_tls = |settings: &[u8]| pg::NextStart(settings).number(c"ssl").map(|on| on == 1);
    let needs_tls = String::from_utf8_lossy(&stored(File::Hba)?)
        .lines()
        .any(|line| {
            line.split_whitespace()
                .next()
                .map(|kind| kind.trim_matches('"'))
                == Some("hostssl")
        });
    if needs_tls && has_tls(&stored(File::Settings)?)? && !has_tls(settings)? {
        return Err(
            PgError::new("22023", "the group's rules with \"hostssl\" need \"ssl\"")
                .hint("Change these rules first."),
        );
    }
    Ok(())
}

fn stored(file: File) -> Result<Vec<u8>> {
    file.read(Path::new(shmem::DATA_DIR)).map_err(unreadable)
}

fn unreadable(error: std::io::Error) -> PgError {
    let message = format!("could not read the configuration of the replication group: {error}");
    PgError::new("58030", message)
}

fn uses_oauth(rules: &[u8]) -> bool {
    String::from_utf8_lossy(rules).lines().any(|line| {
        let fields = line.split_whitespace().take_while(|f| !f.starts_with('#'));
        // The first three name the connection, the database and the role.
        fields.skip(3).any(|field| field == "oauth")
    })
}

/// The line of these settings that names the validators.
fn validators(settings: &[u8]) -> Option<&[u8]> {
    let mut lines = settings.split(|byte| *byte == b'\n');
    lines.find(|line| line.starts_with(VALIDATORS.as_bytes()))
}

/// PostgreSQL takes any list. But with a missing library, no member would start or take a session.
fn check_libraries(list: &CStr, folder: &str) -> Result<()> {
    for name in pg::libraries(list)? {
        let name = match name.to_bytes() {
            path if path.contains(&b'/') => name,
            bare => c_string(&[folder.as_bytes(), bare].concat())?,
        };
        if !library::exists(&name)? {
            let message = format!("there is no library \"{}\"", name.to_string_lossy());
            return Err(PgError::new("58P01", message)
                .hint("Give each library as a value of its own, and use RESET for none."));
        }
        if membership::is_member() {
            libraries::ask(&name)?;
        }
    }
    Ok(())
}

fn rules(file: File, value: Option<&CStr>) -> Result<Change> {
    let name = file.name();
    if !backend::is_superuser() {
        let message = format!("permission denied to change {name}");
        return Err(PgError::new("42501", message));
    }
    let text = as_typed(value.unwrap_or_default().to_bytes());
    if let Some(number) = line_with_file(text) {
        let message = format!("line {number} of {name} refers to another file");
        return Err(PgError::new("0A000", message)
            .detail("Other members may not have that file.")
            .hint("Write its content into the rules."));
    }
    if value.is_some() && pg::check_rules(file, text)? == 0 {
        return Err(
            PgError::new("22023", format!("the new {name} has no rules"))
                .hint("RESET gives each member its own rules back."),
        );
    }
    let content = text.to_vec();
    Ok(Change::Replace { file, content })
}

/// Called before ALTER SYSTEM without FOR GROUP.
pub fn alters_member(name: Option<&CStr>, value: Option<&CStr>) -> Result<()> {
    let names_standbys = value.is_some_and(|value| !value.is_empty())
        && name.is_some_and(|name| pg::describe(name).0 == b"synchronous_standby_names");
    match names_standbys && shmem::try_shared().is_some() && databases::has_group() {
        true => Err(durability::no_standbys()),
        false => Ok(()),
    }
}

/// Called after ALTER SYSTEM without FOR GROUP. RESET ALL has no name.
pub fn altered_member(name: Option<&CStr>) -> Result<()> {
    let could_be_shared = |name| {
        let (name, category) = pg::describe(name);
        !is_own(&String::from_utf8_lossy(&name), &category)
    };
    if shmem::try_shared().is_none() || !databases::has_group() || !name.is_none_or(could_be_shared)
    {
        return Ok(());
    }
    elog::notice(
        c"ALTER SYSTEM has changed only this member of the replication group",
        c"Add FOR GROUP to change all members. A member's own value wins over the group's.",
    )
}
