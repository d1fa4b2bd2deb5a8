//! The group's secret and certificates, changed while the group runs.

use crate::manual::recipe;
use crate::pgr_command::pgr;
use local_group::Server;
use local_group::server::{StopMode, wait_for};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use support::{Incident, TIMEOUT, TestGroup, group, incidents};

fn reload(group: &TestGroup) {
    for number in 1..=3 {
        group.execute(number, "SELECT pg_reload_conf()");
    }
}

/// Restarts a member, which then connects to the others anew, and writes on it.
fn comes_back(group: &TestGroup, number: usize) {
    let server = group.member(number).expect("member");
    server.stop(StopMode::Fast).expect("stop");
    group.start(number);
    group.execute(number, "UPDATE t SET v = v + 1");
}

/// Makes a file that only the servers' account can read, as it can `like`.
fn private_file(path: &Path, like: &Path, text: &str) {
    let owner = fs::metadata(like).expect("a file of the group");
    fs::write(path, text).expect("write");
    chown(path, Some(owner.uid()), Some(owner.gid())).expect("change the owner");
    fs::set_permissions(path, Permissions::from_mode(0o600)).expect("change the mode");
}

#[test]
fn secret_and_certificates_change_while_the_group_runs() {
    let group = group(
        "trust",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0);",
    );
    let file = group.dir.join("secret");
    let old = fs::read_to_string(&file).expect("the secret");
    let (old, new) = (old.trim(), "5A".repeat(32));
    for lines in [
        format!("{old}\n{new}\n"),
        format!("{new}\r\n{old}\r\n"),
        format!("{new}\n"),
    ] {
        fs::write(&file, lines).expect("write");
        reload(&group);
        comes_back(&group, 3);
    }

    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(params, key).expect("an authority");
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(["db.example.org".to_owned()]).expect("a name");
    let own = params.signed_by(&key, &authority).expect("a certificate");
    let files = [
        ("ca", authority.pem()),
        ("cert", own.pem()),
        ("key", key.serialize_pem()),
    ];
    for (what, text) in &files {
        let path = group.dir.join(what);
        private_file(&path, &file, text);
        for number in 1..=3 {
            let set = format!(
                "ALTER SYSTEM SET replication_ssl_{what}_file = '{}'",
                path.display()
            );
            group.execute(number, &set);
        }
    }
    reload(&group);
    comes_back(&group, 2);

    // What can't be used changes nothing.
    fs::set_permissions(group.dir.join("key"), Permissions::from_mode(0o644))
        .expect("change the mode");
    reload(&group);
    let first = group.member(1).expect("member");
    let said = || {
        first
            .log_tail(50)
            .contains("secret and certificates stay as they are")
            .then_some(())
    };
    wait_for(TIMEOUT, said).expect("a warning");
    group.execute(1, "UPDATE t SET v = v + 1");
    group.await_value(group.member(3).expect("member"), "SELECT v::int8 FROM t", 5);
    group.assert_identical();
}

/// The secret is in the data directory, as without `pgr up`.
#[test]
fn only_a_superuser_gets_an_invitation_and_no_backup_the_secret() {
    let mut group = group("invitation", 1, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let first = group.member(1).expect("member").clone();
    first.stop(StopMode::Fast).expect("stop");
    let outside = group.dir.join("secret");
    let secret = fs::read_to_string(&outside).expect("the secret");
    private_file(&first.data.join("pg_group.secret"), &outside, &secret);
    fs::remove_file(&outside).expect("remove");
    let address = group.group_address(&first);
    let gcs = format!("replication_gcs = 'egcs:listen={address}'\n");
    first.configure(&gcs).expect("configure");
    group.start(1);

    let port = first.port.to_string();
    let from = format!("host=127.0.0.1 port={port} user=postgres dbname=app");
    let without = group.dir.join("without");
    let arguments = [
        "-c",
        "fast",
        "-d",
        &from,
        "-D",
        &without.display().to_string(),
    ];
    (first.run("a base backup", "pg_basebackup", &arguments)).expect("a base backup");
    for key in ["pg_group.secret", "pg_group.invitation"] {
        assert!(!without.join(key).exists(), "{key}");
    }
    let invite = "SELECT invitation FROM pg_replication_copy_start()";
    let mut copier = group.client(1);
    let role = "CREATE ROLE copier REPLICATION; SET ROLE copier";
    copier.batch_execute(role).expect(role);
    let refusal = copier.batch_execute(invite).expect_err("no superuser");
    assert_eq!(refusal.code().map(|code| code.code()), Some("42501"));

    let dir = group.dir.clone();
    let server = |number: usize, data: &str| Server {
        number,
        data: dir.join(data),
        log: dir.join(format!("m{number}.log")),
        port: first.port + number as u16 - 1,
        ..first.clone()
    };
    let second = server(2, "m2");
    let (place, port) = (second.data.display().to_string(), second.port.to_string());
    let listen = group.group_address(&second);
    let join = [
        "join", "--from", &from, "-D", &place, "--listen", &listen, "--port", &port,
    ];
    first.run("joining", "pgr", &join).expect("pgr join");
    group.servers.push(second.clone());
    let has = |file: &str| fs::read_to_string(second.data.join(file)).ok();
    assert_eq!(
        has("pg_group.secret").as_deref().map(str::trim),
        Some(secret.trim())
    );
    assert_eq!(has("pg_group.invitation"), None);
    group.execute(2, "INSERT INTO t VALUES (1)");
    assert_eq!(group.assert_identical(), 1);

    // An old invitation is of no use to a thief, and its owner is told what to do.
    let late = server(3, "without");
    let invitation = late.data.join("pg_group.invitation");
    let text: String = group.client(1).query_one(invite, &[]).expect(invite).get(0);
    fs::write(late.data.join("join.signal"), "").expect("write");
    let (_, rest) = text.split_once('\n').expect("lines");
    fs::write(&invitation, format!("until 1000\n{rest}")).expect("write");
    let (listen, port) = (group.group_address(&late), late.port);
    let settings =
        format!("port = {port}\nreplication_gcs = 'egcs:listen={listen};seeds={address}'\n");
    late.configure(&settings).expect("configure");
    incidents::declare(&late, &[Incident::Failure]);
    late.start(TIMEOUT).expect("start");
    let said = || {
        late.log_tail(50)
            .contains("for 3 days only, and it is older, unless this machine's clock is ahead")
    };
    wait_for(TIMEOUT, || said().then_some(())).expect("a reason");
    late.stop(StopMode::Immediate).expect("stop");

    // Who has left has no access any more.
    group.execute(2, "ALTER DATABASE app STOP REPLICATION");
    assert_eq!(has("pg_group.secret"), None);
    let start = "ALTER DATABASE app START REPLICATION IN GROUP app";
    let refused = second
        .execute("app", "starting", start)
        .expect_err("the group goes on");
    assert!(
        refused.to_string().contains("goes on without it"),
        "{refused}"
    );
}

#[test]
fn one_edit_changes_the_secret_also_on_a_member_that_is_away() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0);";
    let group = group("one-edit", 3, init);
    let count = "SELECT count(DISTINCT in_use) + count(DISTINCT configured) + count(*) FILTER (WHERE in_use <> configured)
        FROM pg_stat_get_replication_secrets()";
    let status = || pgr(&group, &["status", "-D", "."], &[]);
    let file = group.dir.join("secret");
    fs::write(&file, "5A".repeat(32)).expect("write");
    let (is_sound, said) = status();
    assert!(
        !is_sound && said.contains("differ in their secret"),
        "{said}"
    );

    group.execute(1, "SELECT pg_reload_conf()");
    let has_logged = |number: usize, words: &str| {
        let found = || group.servers[number - 1].log_tail(40).find(words);
        wait_for(TIMEOUT, found).expect(words);
    };
    has_logged(1, "keeps its former secret");
    comes_back(&group, 1);
    group.execute(3, "SELECT pg_reload_conf()");
    has_logged(3, "keeps its former secret");
    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.execute(2, "SELECT pg_reload_conf()");
    has_logged(1, "no longer accepts its former secret");
    comes_back(&group, 3);
    has_logged(3, "no longer accepts its former secret");
    group.await_value(&group.servers[0], count, 2);
    wait_for(TIMEOUT, || status().0.then_some(())).expect("a clean status");
}

#[test]
fn an_invitation_yields_no_newer_secret_than_its_own() {
    let mut group = group("old-invitation", 2, "");
    let invite = &recipe("security: Invitations");
    let text: String = group.client(1).query_one(invite, &[]).expect(invite).get(0);
    let late = group.prepare_join(&mut |_| {}).expect("a base backup");
    let file = group.dir.join("secret");
    private_file(&late.data.join("pg_group.invitation"), &file, &text);
    let [listen, seed] = [&late, &group.servers[0]].map(|server| group.group_address(server));
    let gcs = format!("replication_gcs = 'egcs:listen={listen};seeds={seed}'\n");
    late.configure(&gcs).expect("configure");

    // Until member 2 has the new secret, too, member 1 knows both.
    let old = fs::read_to_string(&file).expect("the secret");
    fs::write(&file, "5A".repeat(32)).expect("write");
    group.execute(1, "SELECT pg_reload_conf()");
    let has_both = || {
        group.servers[0]
            .log_tail(40)
            .find("keeps its former secret")
    };
    wait_for(TIMEOUT, has_both).expect("a reload");
    late.start(TIMEOUT).expect("start");
    let got = || fs::read_to_string(late.data.join("pg_group.secret")).ok();
    let got = wait_for(TIMEOUT, got).unwrap_or_else(|| panic!("{}", late.log_tail(30)));
    late.stop(StopMode::Immediate).expect("stop");
    assert_eq!(got.trim(), old.trim());
}
