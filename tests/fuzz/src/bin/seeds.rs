//! Writes the first inputs of each target to `FOLDER/TARGET`.

use postgres_r_fuzz::{changeset, frame, pins, segment, slots};
use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let corpus = PathBuf::from(env::args_os().nth(1).expect("usage: seeds FOLDER"));
    write(
        corpus.join("changeset"),
        changeset::seeds(),
        changeset::check,
    )?;
    write(corpus.join("frame"), frame::seeds(), frame::check)?;
    write(corpus.join("pins"), pins::seeds(), pins::check)?;
    write(corpus.join("slots"), slots::seeds(), slots::check)?;
    write(corpus.join("segment"), segment::seeds(), segment::check)
}

fn write(folder: PathBuf, seeds: Vec<Vec<u8>>, check: fn(&[u8]) -> bool) -> io::Result<()> {
    fs::create_dir_all(&folder)?;
    for (nth, seed) in seeds.iter().enumerate() {
        let file = folder.join(format!("seed-{nth}"));
        // Else a target that no longer gets past a checksum would find nothing, and pass.
        assert!(check(seed), "{} is refused", file.display());
        fs::write(file, seed)?;
    }
    Ok(())
}
