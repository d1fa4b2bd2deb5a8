//! A disk that can lose power or be slow: ext4 on a loop device, whose file a thread serves by FUSE
//! (see `linux/fuse.h`).

use local_group::Server;
use local_group::server::{StopMode, wait_for};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const BYTES: usize = 512 << 20;
const SECTOR: usize = 512;
const WRITE_BYTES_MAX: u32 = 128 << 10;

const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
/// FORGET, INTERRUPT and BATCH_FORGET.
const UNANSWERED: [u32; 3] = [2, 36, 42];
const FOPEN_DIRECT_IO: u32 = 1;
const FUSE_BIG_WRITES: u32 = 1 << 5;
/// Sizes of `fuse_in_header`, `fuse_write_in` and `fuse_out_header`.
const IN_HEADER: usize = 40;
const WRITE_IN: usize = 40;
const OUT_HEADER: usize = 16;

struct Medium {
    /// What a read sees.
    bytes: Vec<u8>,
    /// What sectors held at the last flush, if they were written since.
    flushed: BTreeMap<usize, [u8; SECTOR]>,
    has_power: bool,
    flush_time: Duration,
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_ne_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

impl Medium {
    /// Returns the body of the answer, or an errno.
    fn answer(&mut self, operation: u32, request: &[u8]) -> Result<Vec<u8>, i32> {
        let range = || {
            let from = u64_at(request, 8) as usize;
            from..from + u32_at(request, 16) as usize
        };
        match operation {
            INIT => Ok(words(&[7, 22, 0, FUSE_BIG_WRITES, 0, WRITE_BYTES_MAX])),
            GETATTR => {
                let mut answer = vec![0; 104];
                answer[24..32].copy_from_slice(&(BYTES as u64).to_ne_bytes());
                answer[76..84].copy_from_slice(&words(&[libc::S_IFREG | 0o600, 1]));
                Ok(answer)
            }
            OPEN => Ok(words(&[0, 0, FOPEN_DIRECT_IO, 0])),
            RELEASE => Ok(Vec::new()),
            READ => Ok(self.bytes.get(range()).ok_or(libc::EIO)?.to_vec()),
            WRITE | FSYNC if !self.has_power => Err(libc::EIO),
            WRITE => {
                for at in range().step_by(SECTOR) {
                    let old = self.bytes[at..at + SECTOR].try_into().expect("a sector");
                    self.flushed.entry(at).or_insert(old);
                }
                self.bytes[range()].copy_from_slice(&request[WRITE_IN..]);
                Ok(words(&[range().len() as u32, 0]))
            }
            FSYNC => {
                self.flushed.clear();
                Ok(Vec::new())
            }
            _ => Err(libc::ENOSYS),
        }
    }
}

/// Answers the kernel until the file is unmounted.
fn serve(mut fuse: File, medium: &Mutex<Medium>) {
    let mut buffer = vec![0; 2 * WRITE_BYTES_MAX as usize];
    while let Ok(length) = fuse.read(&mut buffer) {
        let (header, request) = buffer[..length].split_at(IN_HEADER);
        let operation = u32_at(header, 4);
        if UNANSWERED.contains(&operation) {
            continue;
        }
        if operation == FSYNC {
            let flush_time = medium.lock().expect("a disk").flush_time;
            std::thread::sleep(flush_time);
        }
        let answer = medium.lock().expect("a disk").answer(operation, request);
        let (errno, body) = answer.map_or_else(|errno| (errno, Vec::new()), |body| (0, body));
        let start = words(&[(OUT_HEADER + body.len()) as u32, -errno as u32]);
        // The kernel refuses the answer to a request that was interrupted.
        let _ = fuse.write(&[&start, &header[8..16], &body].concat());
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("a program");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn open_fuse() -> std::io::Result<File> {
    File::options().read(true).write(true).open("/dev/fuse")
}

/// Says why this machine can't make such disks.
pub fn is_possible() -> Result<(), String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("only root can make a disk".into());
    }
    open_fuse().map_err(|e| format!("/dev/fuse: {e}"))?;
    let free = Command::new("losetup").arg("--find").output();
    let has_loop = free.is_ok_and(|output| output.status.success());
    has_loop.then_some(()).ok_or("no loop device".into())
}

/// A mounted disk. It is gone at the drop.
pub struct Disk {
    medium: Arc<Mutex<Medium>>,
    image: PathBuf,
    folder: PathBuf,
}

impl Disk {
    /// Moves what a folder has to a new disk, which is mounted there.
    pub fn under(folder: &Path) -> Disk {
        let medium = Medium {
            bytes: vec![0; BYTES],
            flushed: BTreeMap::new(),
            has_power: true,
            flush_time: Duration::ZERO,
        };
        let disk = Disk {
            medium: Arc::new(Mutex::new(medium)),
            image: folder.with_extension("image"),
            folder: folder.to_owned(),
        };
        File::create(&disk.image).expect("a mount point");
        let fuse = open_fuse().expect("FUSE");
        let options = "fd=0,rootmode=100600,user_id=0,group_id=0";
        run(Command::new("mount")
            .args(["-i", "-t", "fuse", "-o", options, "disk"])
            .arg(&disk.image)
            .stdin(fuse.try_clone().expect("a descriptor")));
        let medium = Arc::clone(&disk.medium);
        std::thread::spawn(move || serve(fuse, &medium));
        let whole = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4")
            .args(["-q", "-b", "4096", "-E", whole])
            .arg(&disk.image));
        let before = folder.with_extension("before");
        fs::rename(folder, &before).expect("rename");
        fs::create_dir(folder).expect("a mount point");
        disk.mount();
        run(Command::new("cp").arg("-aT").args([&before, folder]));
        run(Command::new("sync").arg("-f").arg(folder));
        disk
    }

    fn mount(&self) {
        run(Command::new("mount")
            .args(["-t", "ext4", "-o", "loop,noatime"])
            .args([&self.image, &self.folder]));
    }

    /// Each sector that was written since the last flush is kept or not. Later writes fail.
    pub fn cut_power(&self) {
        let (mut medium, chance) = (self.medium.lock().expect("a disk"), RandomState::new());
        medium.has_power = false;
        for (at, old) in std::mem::take(&mut medium.flushed) {
            if chance.hash_one(at) % 2 == 0 {
                medium.bytes[at..at + SECTOR].copy_from_slice(&old);
            }
        }
    }

    /// Forgets the kernel's cache, and mounts what the disk has kept.
    pub fn restart(&mut self) {
        // Processes may still be ending, and the kernel frees the loop device in the background.
        let is_gone = || {
            let _ = Command::new("umount").arg(&self.folder).output();
            // Other tests may have copied the mount into their namespaces. Removing its folder
            // detaches it there (mount_namespaces(7)).
            let _ = fs::remove_dir(&self.folder);
            let devices = run(Command::new("losetup").arg("-j").arg(&self.image));
            devices.is_empty().then_some(())
        };
        wait_for(crate::TIMEOUT, is_gone).expect("nobody uses the disk");
        self.medium.lock().expect("a disk").has_power = true;
        fs::create_dir_all(&self.folder).expect("a mount point");
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for place in [&self.folder, &self.image] {
            let _ = Command::new("umount").arg("-l").arg(place).output();
        }
    }
}

/// A member on a disk of its own, which can be slow. The drop stops it, and its data is gone.
pub struct MemberOnDisk<'a> {
    pub server: &'a Server,
    disk: Disk,
}

impl<'a> MemberOnDisk<'a> {
    /// Restarts each member on such a disk, or says why the test is skipped.
    ///
    /// All need one. On a busy machine even its quick flushes take milliseconds, so the only member
    /// that had one would stay late among members whose data is in memory.
    pub fn restart_all(servers: &'a [Server]) -> Option<Vec<MemberOnDisk<'a>>> {
        is_possible()
            .map_err(|why| eprintln!("skipped: {why}"))
            .ok()?;
        Some(servers.iter().map(MemberOnDisk::restart).collect())
    }

    fn restart(server: &'a Server) -> MemberOnDisk<'a> {
        server.stop(StopMode::Fast).expect("stop");
        let disk = Disk::under(&server.data);
        let member = MemberOnDisk { server, disk };
        server.start(crate::TIMEOUT).expect("start");
        local_group::status::wait_online(server, crate::TIMEOUT).expect("online");
        member
    }

    /// Makes flushes slow enough for late promises, but not for the state `lagging`.
    pub fn slow_down(&self) {
        self.disk.medium.lock().expect("a disk").flush_time = Duration::from_millis(25);
    }

    /// Makes them quick again.
    pub fn heal(&self) {
        self.disk.medium.lock().expect("a disk").flush_time = Duration::ZERO;
    }
}

impl Drop for MemberOnDisk<'_> {
    fn drop(&mut self) {
        self.heal();
        let _ = self.server.stop(StopMode::Immediate);
    }
}
