//! What to tell the administrator of a server whose disks have no room for a second copy.

use super::files::list;
use super::{TABLESPACES, WAL, version_folders};
use std::io;
use std::path::Path;

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// What helps. The command removes this server's files from all disks, and no others.
pub(super) fn advice(data_dir: &Path) -> io::Result<String> {
    let data_dir = data_dir.canonicalize()?;
    let is_outside = |path: &Path| !path.starts_with(&data_dir);
    let mut tablespaces = String::new();
    for link in list(&data_dir.join(TABLESPACES))? {
        let folders = version_folders(&data_dir, &link.canonicalize()?)?;
        for folder in folders.iter().filter(|folder| is_outside(folder)) {
            tablespaces += &format!("rm -r {} && ", quoted(folder));
        }
    }
    let wal = data_dir.join(WAL).canonicalize()?;
    let folders = [Some(&data_dir), is_outside(&wal).then_some(&wal)];
    let folders = Vec::from_iter(folders.into_iter().flatten().map(|folder| quoted(folder)));
    // An empty server would put all tablespaces into its data directory.
    let how = match tablespaces.is_empty() {
        true => "as an empty one",
        false => {
            "by \"pgr join\", which gives tablespaces the locations that they have on its source"
        }
    };
    Ok(format!(
        "add space, or stop the server, remove its data by \"{tablespaces}find {} -mindepth 1 -delete\", and add it again {how}",
        folders.join(" ")
    ))
}
