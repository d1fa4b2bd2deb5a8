//! A disk in memory whose reads and flushes take time: ext4 on a loop device over a FUSE file.

use fuser::{
    BackgroundSession, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyOpen, ReplyWrite,
    Request, WriteFlags,
};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};
use support::delay_line::{DelayLine, hurry};
use support::links::tool;

/// Only what is written takes memory.
const BYTES: usize = 8 << 30;
/// Requests that may be under way.
const QUEUE_DEPTH: u16 = 128;

/// A file system that consists of one file.
struct Image {
    bytes: Mutex<Vec<u8>>,
    reads: DelayLine,
    flushes: DelayLine,
}

impl Filesystem for Image {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // Without this, requests would not overlap.
        config
            .add_capabilities(InitFlags::FUSE_ASYNC_DIO)
            .expect("asynchronous direct I/O");
        config.set_max_background(QUEUE_DEPTH).expect("a depth");
        config
            .set_congestion_threshold(QUEUE_DEPTH)
            .expect("a depth");
        Ok(())
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = FileAttr {
            ino,
            size: BYTES as u64,
            blocks: 0,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        };
        reply.attr(&Duration::from_secs(86_400), &attributes);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        hurry();
        let flags = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES;
        reply.opened(FileHandle(0), flags);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let (start, end) = (
            BYTES.min(at as usize),
            BYTES.min(at as usize + size as usize),
        );
        let data = self.bytes.lock().expect("no panic")[start..end].to_vec();
        self.reads.run(move || reply.data(&data));
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.bytes.lock().expect("no panic")[at as usize..][..data.len()].copy_from_slice(data);
        reply.written(data.len() as u32);
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.flushes.run(move || reply.ok());
    }
}

/// A mounted disk. Dropping it removes it.
pub struct Disk {
    pub folder: PathBuf,
    pub reads: DelayLine,
    pub flushes: DelayLine,
    device: String,
    _session: BackgroundSession,
}

impl Disk {
    pub fn mount(folder: &Path) -> Disk {
        let file = folder.with_extension("image");
        std::fs::create_dir(folder).expect("folder of a disk");
        std::fs::write(&file, "").expect("file of a disk");
        let (reads, flushes) = (DelayLine::new(), DelayLine::new());
        let image = Image {
            bytes: Mutex::new(vec![0; BYTES]),
            reads: reads.clone(),
            flushes: flushes.clone(),
        };
        let session = fuser::spawn_mount(image, &file, &fuser::Config::default()).expect("FUSE");
        let device = tool(
            "losetup",
            &[
                "--find",
                "--show",
                "--direct-io=on",
                &file.to_string_lossy(),
            ],
        );
        let disk = Disk {
            folder: folder.to_owned(),
            reads,
            flushes,
            device,
            _session: session,
        };
        tool(
            "mkfs.ext4",
            &[
                "-q",
                "-E",
                "nodiscard,assume_storage_prezeroed=1",
                &disk.device,
            ],
        );
        disk.attach();
        disk
    }

    fn attach(&self) {
        tool(
            "mount",
            &[
                "-o",
                "noatime",
                &self.device,
                &self.folder.to_string_lossy(),
            ],
        );
    }

    /// Empties the kernel's cache of this disk, which nobody may use.
    pub fn forget_cache(&self) {
        tool("umount", &[&self.folder.to_string_lossy()]);
        self.attach();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.folder).status();
        let _ = Command::new("losetup")
            .args(["--detach", &self.device])
            .status();
    }
}
