//! What the settings say of this server and its group.

use super::{collations, no_data, trust};
use crate::pg::{guard, guc, shmem, sys, version};
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::coordinator::compatibility;
use pgr_core::coordinator::message::Capabilities;
use pgr_core::datadir::group_file::DIR;
use pgr_core::datadir::left_group::Left;
use pgr_core::gcs::egcs::kind;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::gcs::options::{self, Network, Options};
use pgr_core::group_state::MemberRole;
use pgr_core::limits::POOL_BLOCK_BYTES;
use pgr_core::release;
use pgr_core::runtime::choice::Choice;
use pgr_core::runtime::places::MemberAddress;
use pgr_core::runtime::start::Site;
use pgr_core::runtime::{self, join};
use pgr_core::transport;
use std::ffi::{CStr, c_char};
use std::path::Path;
use std::ptr;

pub(super) fn configured() -> std::result::Result<Options, String> {
    let value = guc::gcs().unwrap_or_default();
    options::parse(&value)
        .map_err(|e| e.to_string())?
        .ok_or_else(|| "\"replication_gcs\" is not set".to_owned())
}

/// The file with the group's secret.
pub fn secret_file() -> std::result::Result<String, String> {
    configured().map(|options| options.secret)
}

/// The fingerprint of the first secret in that file, as it is now.
#[must_use]
pub fn configured_fingerprint() -> Option<u32> {
    let secrets = trust::read_secrets(&secret_file().ok()?).ok()?;
    secrets
        .first()
        .map(pgr_core::gcs::egcs::rotation::fingerprint)
}

/// Addresses at which to look for members.
pub(super) fn seeds(options: &Options) -> Vec<String> {
    match &options.network {
        Network::Tcp { seeds, .. } => seeds.iter().map(ToString::to_string).collect(),
        // The coordinator has joined the group.
        system => transport::others(system),
    }
}

/// Addresses at which to look for members: the seeds, and then the members that this server has
/// last known.
pub(super) fn all_seeds(options: &Options) -> Vec<String> {
    let mut all = seeds(options);
    let mut known =
        runtime::rejoin::known(&Path::new(shmem::DATA_DIR).join(DIR)).unwrap_or_default();
    known.retain(|member| !all.contains(&member.address));
    all.extend(known.into_iter().map(|member| member.address));
    all
}

/// Fails if this server would not know whom to ask for a group.
pub fn check_seeds() -> std::result::Result<(), String> {
    match configured()?.network {
        Network::Tcp { seeds, .. } if seeds.is_empty() => {
            Err("\"replication_gcs\" has no seeds to ask".into())
        }
        _ => Ok(()),
    }
}

/// Reads secrets and certificates again.
pub(super) fn new_trust() -> std::result::Result<Trust, String> {
    trust::load(&configured()?.secret, false)
}

/// Describes this server for its group.
pub(super) fn describe(make_secret: bool) -> std::result::Result<Site, String> {
    let options = configured()?;
    let trust = trust::load(&options.secret, make_secret)?;
    site_of(&options, trust)
}

/// How this server is to reach the others.
pub(super) fn network() -> std::result::Result<Network, String> {
    configured().map(|options| options.network)
}

pub(super) fn site_of(options: &Options, trust: Trust) -> std::result::Result<Site, String> {
    let MemberAddress { address, listen } = MemberAddress::find(&options.network)?;
    let role = no_data::role()?;
    let fingerprint = match role {
        MemberRole::Witness => compatibility::fingerprint(kind::ANY, kind::ANY),
        _ => compatibility::fingerprint(
            &collation_version('c', c"en_US.UTF-8")?,
            &collation_version('i', c"und")?,
        ),
    };
    Ok(Site {
        dir: Path::new(shmem::DATA_DIR).join(DIR),
        listen,
        address,
        trust,
        fingerprint,
        collations: if role == MemberRole::Witness {
            [false; 2]
        } else {
            collations::stored()
        },
        // Nothing goes before the supervisor knows who needs it.
        log_keep_bytes: u64::MAX,
        helpers: guc::helpers(),
        pool: guc::max_helpers(),
        backend: Choice::from_env(),
        capabilities: capabilities(),
        level: shmem::group().level(),
        minor: version::MINOR,
        role,
        parameters: GroupParameters::default(),
    })
}

/// The release of this server, and the largest changeset that it has room for.
fn capabilities() -> Capabilities {
    // One block is subtracted because a chain may begin in the middle of its first block.
    let blocks = shmem::shared().largest_apply_blocks() as usize - 1;
    Capabilities {
        level: release::CURRENT,
        changeset_kb: ((blocks * POOL_BLOCK_BYTES) >> 10) as u32,
    }
}

/// Version of a collation library. A new version may change the order of a locale. This affects the
/// equality of keys with nondeterministic collations, and the content of partial and expression
/// indexes. The version of a single locale is not enough, because a database can use many.
fn collation_version(provider: char, locale: &CStr) -> std::result::Result<String, String> {
    // SAFETY: a C string that outlives the call.
    let version = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_collation_version(provider as c_char, locale.as_ptr(), out, e)
    });
    let version = version.map_err(|e| format!("could not learn the version of collations: {e}"))?;
    if version.is_null() {
        return Ok("none".into());
    }
    // SAFETY: a C string in the current memory context.
    Ok(unsafe { CStr::from_ptr(version) }
        .to_string_lossy()
        .into_owned())
}

/// Returns the address of a member of the group `name`, if this server has left that group and a
/// member answers. So an administrator doesn't create a second group when the existing one is
/// meant.
pub fn answers_elsewhere(name: &str) -> Option<String> {
    let left = Left::read(Path::new(shmem::DATA_DIR)).ok().flatten();
    let left = left.filter(|left| left.name == name)?;
    let options = configured().ok()?;
    // The secret was removed when this server left.
    let trust = trust::load(&options.secret, false).or_else(|_| trust::stranger());
    let site = site_of(&options, trust.ok()?).ok()?;
    let mut places = left.members.into_iter().chain(seeds(&options));
    let found = places.find(|place| join::answers(&site, place, left.group));
    // The coordinator needs this server's name in the system.
    transport::keep(&[]);
    found
}
