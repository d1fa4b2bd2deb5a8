//! Bounds the memory of a server, with the kernel's cache of its files, by a control group.

use local_group::Server;
use std::fs;
use std::path::{Path, PathBuf};

/// It can be removed only when the server has stopped.
pub struct MemoryLimit(PathBuf);

impl MemoryLimit {
    pub fn new(server: &Server, megabytes: u64) -> MemoryLimit {
        let root = Path::new("/sys/fs/cgroup");
        let (parent, file) = if root.join("cgroup.controllers").exists() {
            fs::write(root.join("cgroup.subtree_control"), "+memory").expect("control groups");
            (root.to_owned(), "memory.max")
        } else {
            (root.join("memory"), "memory.limit_in_bytes")
        };
        let limit =
            MemoryLimit(parent.join(format!("pgr-memory-{}-{}", std::process::id(), server.port)));
        fs::create_dir(&limit.0).expect("a control group");
        fs::write(limit.0.join(file), (megabytes << 20).to_string()).expect("a memory limit");
        // The postmaster comes first. Others may have ended.
        for process in server.processes() {
            let _ = fs::write(limit.0.join("cgroup.procs"), process.to_string());
        }
        limit
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
