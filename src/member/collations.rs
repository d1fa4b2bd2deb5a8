//! Which collation libraries the replicated databases use. Only of those, members must have the
//! same version.
//!
//! A process looks that up in each database, after the start and after its schema changes.
//! `pg_group.collations` keeps the result, a letter for each provider, because members connect
//! before the databases open. Without the file, both libraries count.

use crate::pg::background::Background;
use crate::pg::guard::{PgError, Result};
use crate::pg::{self, backend, elog, query, rebuild, shmem, sys, transaction};
use pgr_core::coordinator::Stats;
use pgr_core::datadir::group_file::replace;
use pgr_core::gcs::egcs::kind::{ByLibrary, LIBRARIES};
use pgr_core::group_state::GroupState;
use pgr_core::shmem::databases::Chore;
use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

const NAME: &str = "pg_group.collations";
/// The libraries as the catalogs name them.
const LETTERS: ByLibrary<char> = ['c', 'i'];
/// Shortest time between two surveys.
const PAUSE: Duration = Duration::from_secs(2);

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

fn of_bits(bits: u32) -> ByLibrary<bool> {
    [bits & 1 != 0, bits & 2 != 0]
}

fn bits([libc, icu]: ByLibrary<bool>) -> u32 {
    u32::from(libc) | u32::from(icu) << 1
}

fn load(word: &AtomicU32) -> ByLibrary<bool> {
    of_bits(word.load(SeqCst))
}

fn store(word: &AtomicU32, libraries: ByLibrary<bool>) {
    word.store(bits(libraries), SeqCst);
}

fn used_here() -> Result<ByLibrary<bool>> {
    Ok(parse(&query::first(PROVIDERS)?.unwrap_or_default()))
}

thread_local! {
    static CHANGES_SCHEMA: Cell<bool> = const { Cell::new(false) };
}

/// Has the database of this process surveyed after the current transaction.
pub fn schema_changes() {
    CHANGES_SCHEMA.set(true);
}

/// Called when a transaction has ended.
pub fn transaction_ended() {
    if CHANGES_SCHEMA.take() {
        shmem::applied()
            .databases
            .want(backend::database(), Chore::Collations);
    }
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
    schema_changes();
    check(used_here)
}

/// Refuses a copy of `template0` while a library differs. Its locale is not known beforehand.
pub fn before_new_locale() -> Result<()> {
    check(|| Ok([true; 2])).map_err(|e| e.detail("A copy of \"template0\" can have any locale."))
}

fn check(used: fn() -> Result<ByLibrary<bool>>) -> Result<()> {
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
    let used = used()?;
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
    let (database, all) = (pg::databases::of_worker(), &shmem::applied().databases);
    rebuild::connect(database)?;
    all.take(database, Chore::Collations);
    // A process that is ended must leave the work to the next one.
    all.set_collations(database, None);
    transaction::begin()?;
    all.set_collations(database, Some(bits(used_here()?)));
    transaction::commit()?;
    // What counted goes on counting, as long as a database is not surveyed.
    let counted = shmem::server().used_collations.load(SeqCst);
    keep(of_bits(
        all.collations()
            .fold(0, |sum, (_, bits)| sum | bits.unwrap_or(counted)),
    ))
}

fn keep(used: ByLibrary<bool>) -> Result<()> {
    store(&shmem::server().used_collations, used);
    if used == stored() {
        return Ok(());
    }
    let providers: String = LETTERS
        .into_iter()
        .zip(used)
        .filter_map(|(letter, is_used)| is_used.then_some(letter))
        .collect();
    replace(Path::new(shmem::DATA_DIR), NAME, providers.as_bytes())
        .map_err(|e| PgError::new("58030", format!("could not write file \"{NAME}\": {e}")))
}

/// Decides when the coordinator starts the process.
pub struct Surveys {
    /// The database of the last survey. They take turns.
    last: u32,
    next: Instant,
    told: Option<ByLibrary<bool>>,
}

impl Surveys {
    /// Begins an incarnation, with the stored result.
    #[must_use]
    pub fn new(used: ByLibrary<bool>) -> Surveys {
        store(&shmem::server().used_collations, used);
        Surveys {
            last: 0,
            next: Instant::now() + PAUSE,
            told: None,
        }
    }

    /// Starts the process if the schema may have changed.
    pub fn tick(&mut self, stats: &Stats) {
        if Instant::now() < self.next || stats.state != GroupState::Online {
            return;
        }
        self.next = Instant::now() + PAUSE;
        let (all, turn) = (&shmem::applied().databases, |oid: &u32| {
            (*oid <= self.last, *oid)
        });
        let unknown = all
            .collations()
            .filter_map(|(oid, bits)| bits.is_none().then_some(oid));
        let Some(database) = all
            .wanting(Chore::Collations)
            .chain(unknown)
            .min_by_key(turn)
        else {
            return;
        };
        self.last = database;
        if let Err(error) = Background::CollationSurvey.start(database) {
            elog::log(
                sys::WARNING,
                &format!("could not start the process that looks for collations: {error}"),
            );
        }
    }

    /// The libraries in use, if they have changed.
    pub fn news(&mut self) -> Option<ByLibrary<bool>> {
        let now = load(&shmem::server().used_collations);
        (self.told.replace(now) != Some(now)).then_some(now)
    }
}
