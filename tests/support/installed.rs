//! What `scripts/client-drivers` has installed: programs that can be run here.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder of `scripts/client-drivers`, which `PGR_CLIENTS` names.
pub struct Installed(PathBuf);

impl Installed {
    pub fn find() -> Installed {
        let folder = std::env::var("PGR_CLIENTS").unwrap_or_else(|_| "build/clients".into());
        Installed(crate::checkout().join(folder))
    }

    /// A Python script; `None` if the package that it needs is not installed.
    pub fn python(&self, package: &str, script: &Path) -> Option<Command> {
        let versions = std::fs::read_dir(self.0.join("venv/lib")).ok()?;
        // Which version of Python it is for does not matter.
        let library = versions.flatten().next()?.path().join("site-packages");
        run(
            self.0.join("venv/bin/python"),
            script,
            &library.join(package),
        )
    }

    /// The same for Node.
    pub fn node(&self, package: &str, script: &Path) -> Option<Command> {
        let modules = self.0.join("node_modules");
        let mut command = run("node".into(), script, &modules.join(package))?;
        command.env("NODE_PATH", modules);
        Some(command)
    }

    /// A class of the tests with JDBC.
    pub fn java(&self, class: &str) -> Option<Command> {
        let folder = self.0.join("jdbc");
        let path = format!("{0}:{0}/postgresql.jar", folder.display());
        let mut command = Command::new("java");
        command.args(["-cp", &path, class]);
        let compiled = folder.join(class).with_extension("class");
        compiled.exists().then_some(command)
    }
}

fn run(program: PathBuf, script: &Path, needs: &Path) -> Option<Command> {
    let mut command = Command::new(program);
    command.arg(script);
    needs.exists().then_some(command)
}
