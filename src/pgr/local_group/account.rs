//! The unprivileged account under which servers run.

use super::{LocalGroupError, Result};
use nix::unistd::{Gid, Uid, User, chown, geteuid, initgroups, setgid, setuid};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The account that runs the servers. If `pgr` itself doesn't run as root, it is the account that
/// runs `pgr`.
#[derive(Clone, Debug)]
pub struct Account {
    /// Name of the account, for messages.
    pub name: String,
    ids: Option<(Uid, Gid)>,
}

impl Account {
    /// Chooses the account: `PGR_USER`; otherwise the owner of `dir`, unless that is root;
    /// otherwise `postgres` or `nobody`.
    pub fn for_dir(dir: &Path) -> Result<Account> {
        let me = geteuid();
        if !me.is_root() {
            let name = User::from_uid(me)
                .ok()
                .flatten()
                .map_or_else(|| me.to_string(), |u| u.name);
            return Ok(Account { name, ids: None });
        }
        let owner = std::fs::metadata(dir)
            .ok()
            .filter(|m| m.uid() != 0)
            .map(|m| Uid::from_raw(m.uid()));
        let by_name = |name: &str| User::from_name(name).ok().flatten();
        let user = if let Ok(name) = std::env::var("PGR_USER") {
            Some(by_name(&name).ok_or_else(|| {
                LocalGroupError::new(
                    "choosing the account of the servers",
                    format!("PGR_USER: there is no account {name}"),
                )
            })?)
        } else if let Some(uid) = owner {
            User::from_uid(uid).ok().flatten()
        } else {
            by_name("postgres").or_else(|| by_name("nobody"))
        };
        let user = user.ok_or_else(|| {
            LocalGroupError::new("choosing the account of the servers", "PostgreSQL does not run as root, and there is neither an account postgres nor nobody; set PGR_USER")
        })?;
        if user.uid.is_root() {
            return Err(LocalGroupError::new(
                "choosing the account of the servers",
                "PostgreSQL does not run as root; set PGR_USER to another account",
            ));
        }
        Ok(Account {
            name: user.name,
            ids: Some((user.uid, user.gid)),
        })
    }

    /// A command that runs under this account, in a folder that the account may enter, and with a
    /// clean locale.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>, dir: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(dir)
            .env("LC_ALL", "C.UTF-8")
            .env_remove("PGSERVICE");
        for name in [
            "PGHOST",
            "PGPORT",
            "PGUSER",
            "PGDATABASE",
            "PGDATA",
            "PGOPTIONS",
        ] {
            command.env_remove(name);
        }
        if let Some((uid, gid)) = self.ids {
            // `Command` drops root's supplementary groups before it changes the user.
            command.uid(uid.as_raw()).gid(gid.as_raw()).env("HOME", dir);
        }
        command
    }

    /// If this process is root's, replaces it with the same command under the account. Passwords
    /// and certificates are then the account's, as with `sudo -u`.
    pub fn assume(&self) -> Result<()> {
        let Some((uid, gid)) = self.ids else {
            return Ok(());
        };
        let step = format!("running as account {}", self.name);
        let program = std::env::current_exe().map_err(|e| LocalGroupError::new(&step, e))?;
        let user = User::from_uid(uid).ok().flatten();
        let error = Command::new(program)
            .args(std::env::args_os().skip(1))
            .env("HOME", user.map(|user| user.dir).unwrap_or_default())
            .uid(uid.as_raw())
            .gid(gid.as_raw())
            .exec();
        Err(LocalGroupError::new(step, error))
    }

    /// If this process is root's, lets it go on under the account, with what it has read so far.
    /// It must have only one thread.
    #[expect(unsafe_code, reason = "libpq and children find their files by HOME")]
    pub fn adopt(&self) -> Result<()> {
        let Some((uid, gid)) = self.ids else {
            return Ok(());
        };
        let change = || -> std::io::Result<()> {
            let home = User::from_uid(uid)?
                .map(|user| user.dir)
                .unwrap_or_default();
            // SAFETY: no other thread reads the environment.
            unsafe { std::env::set_var("HOME", home) };
            initgroups(&std::ffi::CString::new(&*self.name)?, gid)?;
            setgid(gid)?;
            Ok(setuid(uid)?)
        };
        change().map_err(|e| LocalGroupError::new(format!("running as account {}", self.name), e))
    }

    /// Gives a file or folder to the account.
    pub fn own(&self, path: &Path) -> Result<()> {
        let Some((uid, gid)) = self.ids else {
            return Ok(());
        };
        chown(path, Some(uid), Some(gid)).map_err(|e| {
            LocalGroupError::new(
                format!("giving {} to account {}", path.display(), self.name),
                e,
            )
        })
    }

    /// Whether the account can run a program. It can't if the program is in a home folder that is
    /// closed to others.
    pub fn can_run(&self, program: &Path, dir: &Path) -> bool {
        self.command(program, dir)
            .arg("--version")
            .output()
            .is_ok_and(|o| o.status.success())
    }
}
