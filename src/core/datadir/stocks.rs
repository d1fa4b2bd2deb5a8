//! `pg_group/stocks`: what a member that has stopped in order knows of sequences.
//!
//! The file has the number of the member as u16, its incarnation as u32, the content, and a CRC-32
//! of all that, little endian. Without it, sequences only have gaps.

use super::group_file::{DIR, replace};
use super::missing::found;
use crate::codec::Codec;
use crate::ids::{Incarnation, MemberId};
use std::fs;
use std::io;
use std::path::Path;

const NAME: &str = "stocks";

/// Writes the content at the end of an incarnation.
pub fn write(data_dir: &Path, by: (MemberId, Incarnation), content: &[u8]) -> io::Result<()> {
    let mut bytes = [&by.encoded(), content].concat();
    crc32fast::hash(&bytes).put(&mut bytes);
    replace(&data_dir.join(DIR), NAME, &bytes)
}

/// Returns the content if the incarnation right before this one has written it. The file is gone
/// for good afterwards: a second reader could hand out its values again.
pub fn take(data_dir: &Path, by: (MemberId, Incarnation)) -> io::Result<Option<Vec<u8>>> {
    let dir = data_dir.join(DIR);
    let Some(bytes) = found(fs::read(dir.join(NAME)))? else {
        return Ok(None);
    };
    super::group_file::remove_file(&dir, NAME)?;
    let writer = (by.0, Incarnation(by.1.0.wrapping_sub(1)));
    Ok(bytes
        .split_last_chunk()
        .filter(|(rest, sum)| crc32fast::hash(rest) == u32::from_le_bytes(**sum))
        .and_then(|(rest, _)| rest.strip_prefix(&writer.encoded()[..]))
        .map(<[u8]>::to_vec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_incarnation_gets_the_content_and_only_once() {
        let dir = &std::env::temp_dir().join(format!("pgr-stocks-{}", std::process::id()));
        fs::create_dir_all(dir.join(DIR)).expect("a folder");
        let of = |member, incarnation| (MemberId(member), Incarnation(incarnation));
        let taken = |by| take(dir, by).expect("it can be read");
        for (reader, wanted) in [(of(1, 8), true), (of(1, 9), false), (of(2, 8), false)] {
            write(dir, of(1, 7), b"values").expect("room");
            assert_eq!(taken(reader), wanted.then(|| b"values".to_vec()));
            assert_eq!(taken(of(1, 8)), None);
        }
        write(dir, of(1, 7), b"values").expect("room");
        let path = dir.join(DIR).join(NAME);
        let mut damaged = fs::read(&path).expect("it is there");
        damaged[7] ^= 1;
        fs::write(path, damaged).expect("room");
        assert_eq!(taken(of(1, 8)), None);
        fs::remove_dir_all(dir).expect("it is ours");
    }
}
