//! Stops a statement at a chosen row, until the test lets it go on.
//!
//! The functions `gate_*` of `harness.sql` open two named pipes for reading, and each of these
//! calls blocks until the pipe has a writer. The first pipe tells the test that the statement has
//! come, and the second one holds it. So the gate takes no lock, reads no table and sends nothing
//! to the client. Like a long computation in C, it serves no interrupts.

use nix::sys::stat::Mode;
use std::fs::{File, Permissions};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub struct Gate {
    /// The entry and the exit.
    pipes: [PathBuf; 2],
    /// They stay open for a reader that has found a pipe just before its removal.
    writers: Vec<File>,
    is_open: bool,
}

impl Gate {
    pub fn close(folder: &Path) -> Gate {
        let pipes = ["entry", "exit"].map(|name| folder.join(name));
        for pipe in &pipes {
            nix::unistd::mkfifo(pipe, Mode::S_IRWXU).expect("a named pipe");
            // The servers may run under another account.
            std::fs::set_permissions(pipe, Permissions::from_mode(0o644)).expect("chmod");
        }
        Gate {
            pipes,
            writers: Vec::new(),
            is_open: false,
        }
    }

    /// Whether a statement has come, and can't go on.
    pub fn holds(&mut self) -> bool {
        if self.writers.is_empty() {
            // This fails unless the pipe has a reader.
            let mut options = File::options();
            options.write(true).custom_flags(libc::O_NONBLOCK);
            self.writers.extend(options.open(&self.pipes[0]).ok());
        }
        !self.is_open && !self.writers.is_empty()
    }

    /// Lets this call pass, and all later ones.
    pub fn open(&mut self) {
        if std::mem::replace(&mut self.is_open, true) {
            return;
        }
        for pipe in &self.pipes {
            let writer = File::options().read(true).write(true).open(pipe);
            self.writers.push(writer.expect("a pipe of the gate"));
            std::fs::remove_file(pipe).expect("remove a pipe of the gate");
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.open();
    }
}
