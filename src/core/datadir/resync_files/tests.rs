use super::archive::{Packer, Tablespaces, size, unpack};
use super::*;
use crate::ids::{Gid, GroupId, Oid};
use std::os::unix::fs::symlink;

const PAGES: relations::Pages = relations::Pages {
    bytes: 8192,
    in_segment: 1,
    is_sound: |_, _| true,
};

/// A server in `own`, with its WAL and a tablespace beside it, and a provider in `other`.
struct Servers(PathBuf);

impl Servers {
    fn new(test: &str) -> Servers {
        let servers =
            Servers(std::env::temp_dir().join(format!("pgr-{test}-{}", std::process::id())));
        servers.write("18\n", "own/PG_VERSION other/PG_VERSION");
        servers.write(
            "old",
            "own/global/pg_control own/global/1 own/base/5/1 own/base/16384/17000 wal/1",
        );
        servers.write(
            "old",
            "disk/PG_18_1/16384/1 own/pg_group/crashes own/pg_replslot/cdc/state",
        );
        servers.write(
            "mine",
            "own/pg_hba.conf own/pg_group/identity own/pg_group/log/1",
        );
        servers.write("mine", "disk/PG_17_1/9/1 wal/lost+found/1 wal/9.history");
        servers.write(
            "new",
            "other/global/pg_control other/base/5/2 other/pg_wal/2",
        );
        servers.write(
            "new",
            "other/pg_tblspc/30/PG_18_1/16384/2 other/pg_tblspc/31/PG_18_1/16384/3",
        );
        servers.write(
            "theirs",
            "other/pg_hba.conf other/pg_replslot/a/state other/base/pgsql_tmp/1",
        );
        let own = servers.own();
        fs::create_dir(own.join(TABLESPACES)).unwrap();
        symlink(servers.0.join("disk"), own.join("pg_tblspc/31")).unwrap();
        symlink(servers.0.join("wal"), own.join(WAL)).unwrap();
        for (dir, gid) in [("own", 1), ("other", 2)] {
            let state = State {
                group: GroupId(1),
                name: "g".into(),
                database: Oid(16384),
                gid: Gid(gid),
                level: 0,
                has_column_versions: false,
            };
            state.write(&servers.0.join(dir)).unwrap();
        }
        servers
    }

    fn own(&self) -> PathBuf {
        self.0.join("own")
    }

    fn write(&self, text: &str, files: &str) {
        for path in files.split(' ').map(|file| self.0.join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    /// The files with this text that the server sees.
    fn with(&self, text: &str) -> String {
        let (mut paths, mut files) = (vec![self.own()], Vec::new());
        while let Some(path) = paths.pop() {
            if let Ok(entries) = fs::read_dir(&path) {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
            } else if fs::read(&path).unwrap() == text.as_bytes() {
                files.push(path.strip_prefix(self.own()).unwrap().display().to_string());
            }
        }
        files.sort();
        files.join(" ")
    }

    fn stream(&self, last_file: &str, result: Result<(), &str>) -> Vec<u8> {
        let mut stream = Vec::new();
        let mut packer = Packer {
            data_dir: &self.0.join("other"),
            pages: PAGES,
            out: &mut stream,
        };
        packer
            .data(&[(30, "fast".into()), (31, "lacking".into())].into())
            .unwrap();
        packer.wal("2").unwrap();
        packer.file(last_file, &mut &b"new"[..]).unwrap();
        packer.finish(result).unwrap();
        stream
    }

    fn unpack(&self, mut stream: &[u8]) -> io::Result<()> {
        unpack(
            &self.own(),
            &Tablespaces::from([(31, "fast".into())]),
            &mut stream,
        )
    }

    fn copy(&self, successor: Successor) {
        self.unpack(&self.stream("backup_label", Ok(()))).unwrap();
        assert_eq!(adopt(&self.own()).unwrap(), Adoption::NoCopy);
        complete(
            &self.own(),
            &Terms {
                successor,
                dispensable: [5].into(),
            },
        )
        .unwrap();
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

#[test]
fn a_copy_replaces_the_data_wherever_a_crash_interrupts_it() {
    for crash in 0.. {
        let servers = Servers::new("adoption");
        let (own, mut steps) = (servers.own(), 0..crash);
        servers.copy(Successor::SameMember);
        let done = adopt_by(&own, &mut || {
            steps.next().map(drop).ok_or(io::Error::other("crash"))
        });
        if done.is_err() {
            assert!(own.join(VERSION).exists() && own.join("global/pg_control").exists());
            std::assert_matches!(adopt(&own).unwrap(), Adoption::Done { .. });
        }
        let new = "backup_label base/5/2 global/pg_control pg_group.tablespaces/1/PG_18_1/16384/3 \
            pg_tblspc/30/PG_18_1/16384/2 pg_tblspc/31/PG_18_1/16384/3 pg_wal/2";
        let mine = "pg_group/identity pg_group/log/1 pg_hba.conf pg_tblspc/30/PG_17_1/9/1 \
            pg_wal/9.history pg_wal/lost+found/1";
        let found = ["new", "mine", "old", "theirs"].map(|text| servers.with(text));
        assert_eq!(found, [new, mine, "", ""], "after {crash} steps");
        assert_eq!(State::read(&own).unwrap().unwrap().gid, Gid(2));
        assert_eq!(inherited(&own), [5].into());
        assert!(is_fresh(&own) && servers.0.join("wal/2").exists());
        assert_eq!(adopt(&own).unwrap(), Adoption::NoCopy);
        if let Ok(done) = done {
            assert_eq!(
                done,
                Adoption::Done {
                    lost_slots: vec!["cdc".into()]
                }
            );
            break;
        }
    }
}

#[test]
fn the_size_of_a_copy_counts_what_is_sent_but_wal() {
    let servers = Servers::new("copy-size");
    let bytes = || size(&servers.0.join("other"), [30]).unwrap();
    let before = bytes();
    servers.write(
        "left out",
        "other/pg_wal/3 other/base/pgsql_tmp/2 other/pg_tblspc/30/PG_17_1/9/1 other/server.key",
    );
    servers.write("12345", "other/base/5/7 other/pg_tblspc/30/PG_18_1/16384/7");
    assert_eq!(bytes(), before + 10);
}

#[test]
fn a_new_member_loses_its_identity_and_its_dispensable_databases() {
    let servers = Servers::new("provider");
    servers.write("old", "own/base/5/17000");
    servers.copy(Successor::NewMember);
    adopt(&servers.own()).unwrap();
    assert!(servers.with("old").is_empty() && !servers.with("mine").contains(DIR));
}

#[test]
fn what_came_during_the_copy_is_kept() {
    for (file, why) in [
        (Some("own/base/17000/1"), "other databases"),
        (Some("disk/PG_18_1/17000/1"), "other databases"),
        (Some("own/base/4/17000"), "other databases"),
        (None, "left"),
    ] {
        let servers = Servers::new("obstacle");
        servers.copy(Successor::SameMember);
        match file {
            Some(file) => servers.write("old", file),
            None => crate::datadir::group_file::remove(&servers.own()).unwrap(),
        }
        let adoption = adopt(&servers.own()).unwrap();
        assert!(
            matches!(adoption, Adoption::Refused(said) if said.contains(why)),
            "{adoption:?}"
        );
        assert_eq!(servers.with("new"), "");
        assert_eq!(
            servers.with("old").split(' ').count(),
            8 + file.iter().len()
        );
    }
}

#[test]
fn the_copy_for_an_empty_server_does_not_replace_a_group_that_it_has_begun() {
    let servers = Servers::new("newcomer");
    servers.copy(Successor::Newcomer);
    std::assert_matches!(adopt(&servers.own()).unwrap(), Adoption::Refused(_));
    assert_eq!(servers.with("new"), "");
}

#[test]
fn a_stream_that_is_not_whole_or_leaves_the_copy_is_refused() {
    let servers = Servers::new("stream");
    let (whole, old) = (servers.stream("backup_label", Ok(())), servers.with("old"));
    for (stream, why) in [
        (whole[..whole.len() - 5].to_vec(), "too early"),
        (servers.stream("backup_label", Err("no WAL")), "no WAL"),
        (servers.stream("base/../../identity", Ok(())), "outside"),
        (servers.stream("pg_hba.conf", Ok(())), "outside"),
        (vec![0xff; 5], "too long"),
    ] {
        let error = servers.unpack(&stream).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        discard(&servers.own()).unwrap();
        assert_eq!([servers.with("new"), servers.with("old")], ["", &old]);
    }
}

#[test]
fn a_copy_of_another_major_version_replaces_nothing() {
    let servers = Servers::new("major");
    servers.write("19\n", "other/PG_VERSION");
    let stream = servers.stream("backup_label", Ok(()));
    servers.unpack(&stream).unwrap();
    let terms = Terms {
        successor: Successor::NewMember,
        dispensable: [5].into(),
    };
    let refusal = complete(&servers.own(), &terms).unwrap_err().to_string();
    assert!(refusal.ends_with("PostgreSQL 19, and this one 18"));
    assert_eq!(adopt(&servers.own()).unwrap(), Adoption::NoCopy);
}

#[test]
fn each_disk_needs_room_for_its_part_and_the_advice_empties_all_of_them() {
    let servers = Servers::new("no room's");
    let free = crate::datadir::room::free_bytes(&servers.0).unwrap();
    let large = File::create(servers.0.join("other/pg_tblspc/30/PG_18_1/16384/4")).unwrap();
    large.set_len(2 * free).unwrap();
    let mut stream = Vec::new();
    let mut packer = Packer {
        data_dir: &servers.0.join("other"),
        pages: PAGES,
        out: &mut stream,
    };
    assert!(packer.sizes(&[(30, "fast".into())].into()).unwrap() > 2 * free);
    packer.finish(Ok(())).unwrap();
    let error = servers.unpack(&stream).unwrap_err().to_string();
    assert!(error.contains("MB are free beside the old data"), "{error}");
    assert!(error.contains("pgr join"), "{error}");
    let command = error.split('"').nth(3).unwrap();
    let shell = std::process::Command::new("sh")
        .args(["-c", command])
        .status();
    assert!(shell.unwrap().success(), "{command}");
    let left = |folder| list(&servers.0.join(folder)).unwrap().len();
    // The folder of another major version stays.
    assert_eq!(["own", "wal", "disk"].map(left), [0, 0, 1]);
}

#[test]
fn a_spare_tablespace_moves_beside_the_data_also_after_a_crash() {
    for is_interrupted in [false, true] {
        let servers = Servers::new("spares");
        let (own, outside) = (servers.own(), servers.0.join("own.tablespaces"));
        servers.copy(Successor::SameMember);
        adopt(&own).unwrap();
        servers.write("theirs", "own.tablespaces/1/PG_18_1/9/1");
        if is_interrupted {
            let spares = own.join(SPARE_TABLESPACES);
            symlink(outside.join("2"), spares.join("31.link")).unwrap();
            fs::rename(spares.join("1"), outside.join("2")).unwrap();
        }
        locations::move_spares_out(&own).unwrap();
        let new = "backup_label base/5/2 global/pg_control pg_tblspc/30/PG_18_1/16384/2 \
            pg_tblspc/31/PG_18_1/16384/3 pg_wal/2";
        assert_eq!(servers.with("new"), new);
        let is_foreign = |place| locations::is_of_another(&own, &outside.join(place)).unwrap();
        assert_eq!(["1", "2", "3"].map(is_foreign), [true, false, false]);
    }
}
