//! A group of the optimized build, in a temporary folder.

use crate::comparison::CONFIGURATION;
use local_group::server::StopMode;
use local_group::{LocalGroup, UpOptions};
use std::path::PathBuf;

/// Dropping it stops the members and removes the folder, also after a panic.
pub struct Group {
    pub group: LocalGroup,
    pub dir: PathBuf,
}

impl Group {
    pub fn up(name: &str, members: usize, port: u16) -> Group {
        let dir = std::env::temp_dir().join(format!("pgr-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("folder of the benchmark");
        let bin = support::checkout().join("build/pgsql/bin");
        let mut options = UpOptions::new(bin);
        options.members = members;
        options.port = port;
        options.configuration = CONFIGURATION.to_owned();
        let mut say = |text: &str| println!("  {text}");
        let group = LocalGroup::up(&dir.join("group"), &options, &mut say);
        let group = group.unwrap_or_else(|e| panic!("{e}"));
        Group { group, dir }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.group.stop_all(StopMode::Immediate);
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
