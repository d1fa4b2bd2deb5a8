//! `pgr backup`: takes a backup now, lists the backups, or proves one by a restore.

use super::backup::{self, BackupPlan, Repository, RestoreSource};
use super::children;
use super::data::{Data, STAGE};
use super::options::Options;
use super::recover::Recovery;
use super::watch::Watch;
use crate::arguments::{BackupAction, ExistingPlace};
use crate::environment::{given, wrong};
use crate::new_member::{during, empty, is_free, program};
use crate::target::TargetServer;
use local_group::Result;
use nix::sys::signal::Signal;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The server of a trial may run beside a member. It takes none of that one's files, ports or
/// memory, and runs no jobs.
const HARMLESS: [&str; 7] = [
    "--pgr.trial=on",
    "--allow_in_place_tablespaces=on",
    "--max_worker_processes=0",
    "--shared_buffers=256MB",
    "--huge_pages=off",
    "--logging_collector=off",
    "--log_destination=stderr",
];

pub fn run(action: BackupAction) -> Result<()> {
    match action {
        BackupAction::Now { server, full } => {
            let target = TargetServer::with_password(server.dir, server.connection.as_deref())?;
            backup::ask_for_backup(&target, full)
        }
        BackupAction::List { repository, group } => {
            let repository = open(repository)?;
            in_scratch(None, |data| {
                backup::list(&repository, group.as_deref(), &data.path)
            })
        }
        BackupAction::Verify {
            repository,
            group,
            to,
            scratch,
        } => {
            let (repository, goal) = (open(repository)?, to.trim().parse());
            let goal = goal.map_err(|why| wrong("--to", why))?;
            in_scratch(scratch, |data| {
                let name = group.map_or_else(|| backup::newest_group(&repository), Ok)?;
                verify(data, repository, &RestoreSource { name, goal })
            })
        }
    }
}

fn open(place: ExistingPlace) -> Result<Repository> {
    let repository = Repository::of(
        given(place.backup_dir, "PGR_BACKUP_DIR")?,
        given(place.backup_config, "PGR_BACKUP_CONFIG")?,
    )?;
    repository.ok_or_else(|| {
        wrong(
            "the repository",
            "name it with --backup-dir or --backup-config",
        )
    })
}

/// Does work in an empty folder, under the servers' account. Nobody else can enter it meanwhile,
/// because it has decrypted rows. It leaves the folder as it was.
fn in_scratch(folder: Option<PathBuf>, work: impl FnOnce(&Data) -> Result<()>) -> Result<()> {
    let own = || std::env::temp_dir().join(format!("pgr-scratch-{}", std::process::id()));
    let folder =
        std::path::absolute(folder.unwrap_or_else(own)).map_err(|e| wrong("--scratch", e))?;
    let (step, is_new) = (format!("using {}", folder.display()), !folder.exists());
    if !is_new && !is_free(&folder).map_err(during(&step))? {
        return Err(during(&step)("a scratch folder must be empty or missing"));
    }
    Data::make(&folder, None)?;
    children::serve_signals(|| {}, || Signal::SIGINT, ExitCode::FAILURE)?;
    let data = Data::take(&folder)?;
    let rights = fs::metadata(&folder).map_err(during(&step))?.permissions();
    fs::set_permissions(&folder, Permissions::from_mode(0o700)).map_err(during(&step))?;
    let outcome = work(&data);
    let emptied = empty(&folder, None).and_then(|()| fs::set_permissions(&folder, rights));
    let emptied = emptied.map_err(during(&step));
    if is_new {
        // Its parent may be only root's.
        let _ = fs::remove_dir(&folder);
    }
    outcome.and(emptied)
}

fn verify(data: &Data, repository: Repository, source: &RestoreSource) -> Result<()> {
    let mut server = Vec::from(HARMLESS.map(String::from));
    // The backup's rules may trust whoever reaches its socket.
    server.push(format!("--unix_socket_directories={}", data.short_path()));
    let options = Options {
        data: data.path.clone(),
        server,
        ..Options::default()
    };
    let plan = BackupPlan {
        repository,
        schedule: None,
        restore: None,
    };
    let recovery = Recovery {
        data,
        options: &options,
        watch: &Watch::begin(&options)?,
        wal: None,
        is_trial: true,
    };
    let way = recovery.restore(&plan, source)?;
    let pages = check_pages(&data.path.join(STAGE))?;
    outln!("restored {way}; the server has opened its databases, and {pages}");
    Ok(())
}

/// Checks the pages of a server that has stopped, and says what that has shown.
fn check_pages(data: &Path) -> Result<&'static str> {
    let step = "checking the pages";
    let run = |name| children::output(step, program(name)?.env("LC_ALL", "C").arg(data));
    let control = io::read_to_string(run("pg_controldata")?).map_err(during(step))?;
    let is_zero =
        |line: &str| Some(line.strip_prefix("Data page checksum version:")?.trim() == "0");
    if control.lines().find_map(is_zero) == Some(true) {
        return Ok("its pages have no checksums");
    }
    run("pg_checksums").map(|_| "all its pages have right checksums")
}
