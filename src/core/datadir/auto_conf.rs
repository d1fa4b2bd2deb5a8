//! `replication_gcs` in `postgresql.auto.conf`, which PostgreSQL lets other programs change.

use super::missing::found;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

/// The file in the data directory.
pub const NAME: &str = "postgresql.auto.conf";
const SETTING: &str = "replication_gcs";

/// Sets the value durably, as ALTER SYSTEM does. The caller keeps that statement out meanwhile.
pub fn set_gcs(data_dir: &Path, value: &str) -> io::Result<()> {
    let content = read(data_dir)?;
    let content = [without(SETTING, &content), gcs_line(value).into()].concat();
    super::group_file::replace(data_dir, NAME, &content)
}

/// Removes a setting durably, as ALTER SYSTEM RESET does, while no server runs.
pub fn reset(data_dir: &Path, setting: &str) -> io::Result<()> {
    let content = read(data_dir)?;
    match without(setting, &content) {
        rest if rest == content => Ok(()),
        rest => super::group_file::replace(data_dir, NAME, &rest),
    }
}

/// Takes the value of the original out of a copy that does not run yet.
pub fn reset_gcs(data_dir: &Path) -> io::Result<()> {
    let file = data_dir.join(NAME);
    found(fs::read(&file))?.map_or(Ok(()), |content| {
        fs::write(file, without(SETTING, &content))
    })
}

/// The setting as a line of a configuration file.
#[must_use]
pub fn gcs_line(value: &str) -> String {
    String::from_utf8_lossy(&line(SETTING.as_bytes(), value.as_bytes())).into_owned()
}

/// Any setting as such a line.
pub(super) fn line(name: &[u8], value: &[u8]) -> Vec<u8> {
    let mut line = [name, b" = '"].concat();
    for &byte in value {
        match byte {
            b'\\' | b'\'' => line.extend([byte, byte]),
            b'\n' => line.extend(b"\\n"),
            _ => line.push(byte),
        }
    }
    line.extend(b"'\n");
    line
}

/// The settings that the content of any configuration file has, in lower case.
#[must_use]
pub fn names(content: &[u8]) -> BTreeSet<String> {
    let words = content.split(|b| *b == b'\n').map(first_word);
    let names = words.filter(|word| word.first().is_some_and(|b| *b != b'#'));
    names
        .map(|name| String::from_utf8_lossy(name).to_ascii_lowercase())
        .collect()
}

fn read(data_dir: &Path) -> io::Result<Vec<u8>> {
    Ok(found(fs::read(data_dir.join(NAME)))?.unwrap_or_default())
}

fn first_word(line: &[u8]) -> &[u8] {
    let mut words = line.trim_ascii_start().split(|b| b" \t='".contains(b));
    words.next().unwrap_or_default()
}

/// The content of any configuration file, less the lines that have this setting.
pub fn without(setting: impl AsRef<[u8]>, content: &[u8]) -> Vec<u8> {
    let sets_it = |line: &[u8]| first_word(line).eq_ignore_ascii_case(setting.as_ref());
    let lines = content.split_inclusive(|b| *b == b'\n');
    let mut rest: Vec<u8> = lines
        .filter(|line| !sets_it(line))
        .flatten()
        .copied()
        .collect();
    if rest.last().is_some_and(|b| *b != b'\n') {
        rest.push(b'\n');
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_lines_stay_and_the_value_stays_text() {
        let content = b"# replication_gcs\r\n Replication_GCS='a'\r\nreplication_gcs 'b'\nreplication_gcs.x = '\xe4'";
        assert_eq!(
            without(SETTING, content),
            b"# replication_gcs\r\nreplication_gcs.x = '\xe4'\n"
        );
        assert_eq!(gcs_line("a'\\\nb"), "replication_gcs = 'a''\\\\\\nb'\n");
    }
}
