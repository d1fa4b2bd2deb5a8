//! Files and buffers for writes that bypass the page cache, and are durable when they end.

use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Unit and alignment of direct writes.
pub const BLOCK_BYTES: usize = 4096;

/// Fails if the file system has no direct I/O. A read shows whether the device takes blocks of this
/// size.
pub fn open(path: &Path) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DIRECT | libc::O_DSYNC)
        .open(path)?;
    let (mut buf, start) = padded(BLOCK_BYTES);
    buf.resize(start + BLOCK_BYTES, 0);
    file.read_exact_at(&mut buf[start..], 0)?;
    Ok(file)
}

/// Joins the pieces at an aligned address.
pub fn aligned(pieces: &[Bytes]) -> Bytes {
    let (mut buf, start) = padded(pieces.iter().map(Bytes::len).sum());
    pieces.iter().for_each(|piece| buf.extend_from_slice(piece));
    Bytes::from(buf).slice(start..)
}

/// A buffer that ends at an aligned address and has room for so many more bytes, and its length.
fn padded(bytes: usize) -> (Vec<u8>, usize) {
    let mut buf: Vec<u8> = Vec::with_capacity(bytes + BLOCK_BYTES);
    let start = buf.as_ptr().align_offset(BLOCK_BYTES);
    buf.resize(start, 0);
    (buf, start)
}
