//! Which collation libraries the replicated database uses. Only of those, members must have the
//! same version.
//!
//! A process looks that up after the start and after schema changes. `pg_group.collations` keeps
//! the result, a letter for each provider, because members connect before the database opens.
//! Without the file, both libraries count.

use crate::coordinator::Stats;
use crate::datadir::group_file::replace;
use crate::gcs::egcs::kind::{ByLibrary, LIBRARIES};
use crate::group_state::GroupState;
use crate::ids::Gid;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{elog, query, rebuild, shmem, sys, transaction};
use crate::process::channel::control;
use crate::process::databases;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// Argument of a helper's main function that starts this process instead.
pub const NUMBER: u32 = u32::MAX - 7;
const NAME: &str = "pg_group.collations";
/// The libraries as the catalogs name them.
const LETTERS: ByLibrary<char> = ['c', 'i'];
/// Shortest time between two surveys.
const PAUSE: Duration = Duration::from_secs(5);

/// The providers of the collations in use that have a version. `pg_depend` lacks the uses of
/// "unicode", which is pinned.
const PROVIDERS: &str = "SELECT pg_catalog.string_agg(provider::pg_catalog.text, '') FROM (
    SELECT datlocprovider FROM pg_catalog.pg_database
    WHERE datname OPERATOR(pg_catalog.=) pg_catalog.current_database() AND datcollversion IS NOT NULL
    UNION SELECT collprovider FROM pg_catalog.pg_collation WHERE collversion IS NOT NULL AND oid OPERATOR(pg_catalog.=) ANY (
        SELECT refobjid FROM pg_catalog.pg_depend WHERE refclassid OPERATOR(pg_catalog.=) 'pg_catalog.pg_collation'::pg_catalog.regclass
        UNION SELECT attcollation FROM pg_catalog.pg_attribute WHERE NOT attisdropped
        UNION SELECT typcollation FROM pg_catalog.pg_type
        UNION SELECT rngcollation FROM pg_catalog.pg_range
        UNION SELECT pg_catalog.unnest(partcollation) FROM pg_catalog.pg_partitioned_table)) used (provider)";

fn parse(providers: &str) -> ByLibrary<bool> {
    LETTERS.map(|provider| providers.contains(provider))
}

fn load(word: &AtomicU32) -> ByLibrary<bool> {
    let bits = word.load(SeqCst);
    [bits & 1 != 0, bits & 2 != 0]
}

fn store(word: &AtomicU32, [libc, icu]: ByLibrary<bool>) {
    word.store(u32::from(libc) | u32::from(icu) << 1, SeqCst);
}

/// The result of the last survey.
#[must_use]
pub fn stored() -> ByLibrary<bool> {
    let text = std::fs::read_to_string(Path::new(shmem::DATA_DIR).join(NAME));
    text.map_or([true; 2], |providers| parse(&providers))
}

/// Publishes the libraries of which another member has another version.
pub fn set_differing(differing: ByLibrary<bool>) {
    store(&shmem::server().differing_collations, differing);
}

/// Refuses a schema change that begins to use such a library.
pub fn before_commit() -> Result<()> {
    let (differing, before) = (
        load(&shmem::server().differing_collations),
        load(&shmem::server().used_collations),
    );
    let mut doubtful = (0..LIBRARIES.len())
        .filter(|&i| differing[i] && !before[i])
        .peekable();
    if doubtful.peek().is_none() {
        return Ok(());
    }
    let used = parse(&query::first(PROVIDERS)?.unwrap_or_default());
    let Some(library) = doubtful.find(|&i| used[i]).map(|i| LIBRARIES[i]) else {
        return Ok(());
    };
    let message =
        format!("cannot use a collation of {library} while members have different versions of it");
    Err(PgError::new("0A000", message)
        .hint("Upgrade all members first, or use a collation of the provider \"builtin\"."))
}

/// Main function of the process.
pub fn main() -> Result<()> {
    guard::install_panic_hook();
    let database = control().database.load(SeqCst);
    if database == 0 {
        return Ok(());
    }
    rebuild::connect(database)?;
    transaction::begin()?;
    survey()?;
    transaction::commit()
}

/// Looks up and stores what the database of this process uses. Called in a transaction.
pub fn survey() -> Result<()> {
    let mut providers = query::first(PROVIDERS)?.unwrap_or_default();
    providers.retain(|provider| LETTERS.contains(&provider));
    // This process sees only one database.
    if databases::are_several() {
        providers = String::from_iter(LETTERS);
    }
    store(&shmem::server().used_collations, parse(&providers));
    if parse(&providers) == stored() {
        return Ok(());
    }
    replace(Path::new(shmem::DATA_DIR), NAME, providers.as_bytes())
        .map_err(|e| PgError::new("58030", format!("could not write file \"{NAME}\": {e}")))
}

/// Decides when the coordinator starts the process.
pub struct Surveys {
    /// The last schema change that a survey has seen.
    seen: Option<Gid>,
    next: Instant,
    told: Option<(ByLibrary<bool>, u8)>,
}

impl Surveys {
    /// Begins an incarnation, with the stored result.
    #[must_use]
    pub fn new(used: ByLibrary<bool>) -> Surveys {
        store(&shmem::server().used_collations, used);
        Surveys {
            seen: None,
            next: Instant::now(),
            told: None,
        }
    }

    /// Starts the process if the schema may have changed.
    pub fn tick(&mut self, stats: &Stats) {
        let changed = stats.last_schema_change;
        if self.seen == Some(changed)
            || Instant::now() < self.next
            || stats.state != GroupState::Online
        {
            return;
        }
        // A survey that may miss the last change is repeated.
        let is_visible = control().visible.passed() >= changed;
        // SAFETY: the coordinator may register workers.
        let started = guard::call(false, |out, e| unsafe {
            sys::pgr_shim_start_survey(NUMBER, out, e)
        });
        let has_started = started.unwrap_or_else(|error| {
            elog::log(
                sys::WARNING,
                &format!("could not start the process that looks for collations: {error}"),
            );
            false
        });
        self.seen = (has_started && is_visible).then_some(changed);
        self.next = Instant::now() + PAUSE;
    }

    /// The libraries in use and the features of the group, if either has changed.
    pub fn news(&mut self) -> Option<(ByLibrary<bool>, u8)> {
        let now = (
            load(&shmem::server().used_collations),
            control().features.load(SeqCst) as u8,
        );
        (self.told.replace(now) != Some(now)).then_some(now)
    }
}
