//! Where a script runs: the group or the reference, with the test's own sessions.

use super::client::Client;
use super::gate::Gate;
use super::script::{AWAY, HOME, Role, Script};
use crate::members::Checked;
use crate::overlap::waits::{self, Waits};
use local_group::Server;
use std::path::{Path, PathBuf};

const SEARCH_PATH: (&str, &str) = ("search_path", "script, harness");
/// A table with deferred checks could not be altered.
const FRESH_SCHEMA: &str =
    "DROP SCHEMA script CASCADE; CREATE SCHEMA script; SET CONSTRAINTS ALL IMMEDIATE;";
const TABLES: &str = "SELECT 't', r::text FROM t r UNION ALL SELECT 'u', r::text FROM u r
    UNION ALL SELECT 'p', r::text FROM p r UNION ALL SELECT 'log', r::text FROM log r";
/// Autovacuum is off, and dead rows in the catalogs would slow a long run down.
const SCRIPTS_PER_VACUUM: usize = 100;

struct Node {
    server: Server,
    /// Makes and reads the tables, and is the bystander.
    janitor: Client,
    /// Answers even if the member stands still.
    watcher: Client,
}

pub struct Site {
    nodes: Vec<Node>,
    gate_folder: PathBuf,
    scripts: usize,
}

impl Site {
    pub fn new(servers: &[Server], gate_folder: &Path) -> Checked<Site> {
        let own_view = [
            ("replication_consistency", "eventual"),
            ("replication_activity", "member"),
        ];
        let mut site = Site {
            nodes: Vec::new(),
            gate_folder: gate_folder.to_owned(),
            scripts: 0,
        };
        for server in servers {
            site.nodes.push(Node {
                server: server.clone(),
                janitor: Client::connect(server, &[SEARCH_PATH])?,
                watcher: Client::connect(server, &own_view)?,
            });
        }
        site.node(HOME).janitor.rows(include_str!("harness.sql"))?;
        Ok(site)
    }

    /// The reference stands for all members.
    fn node(&mut self, member: usize) -> &mut Node {
        let last = self.nodes.len();
        &mut self.nodes[member.min(last) - 1]
    }

    /// Replaces the objects of the last script, and closes the gate.
    pub fn set_up(&mut self, script: &Script) -> Checked<Gate> {
        self.scripts += 1;
        if self.scripts.is_multiple_of(SCRIPTS_PER_VACUUM) {
            self.node(HOME).janitor.rows("VACUUM")?;
        }
        let setup = script.setup.join(";\n");
        let sql = format!("{FRESH_SCHEMA}\n{setup}");
        self.node(HOME).janitor.rows(&sql)?;
        Ok(Gate::close(&self.gate_folder))
    }

    pub fn connect(&mut self, role: Role, member: usize) -> Checked<Client> {
        let folder = self.gate_folder.display().to_string();
        let settings = [
            SEARCH_PATH,
            ("application_name", role.name()),
            ("harness.gate", &folder),
        ];
        Client::connect(&self.node(member).server, &settings)
    }

    /// What the processes of a member wait for.
    pub fn waits(&mut self, member: usize) -> Checked<Waits> {
        Ok(Waits::parse(&self.node(member).watcher.rows(waits::QUERY)?))
    }

    /// Reads and changes a row of another table on the subject's member.
    pub fn send_bystander(&mut self) -> Checked {
        let sql = "UPDATE bystander SET visits = visits + 1";
        let visit = self.node(AWAY).janitor.rows(sql).map(drop);
        visit.map_err(|fault| format!("a bystander is held up\n{fault}"))
    }

    /// The rows of the script's tables on each server.
    pub fn tables(&mut self) -> Checked<Vec<Vec<String>>> {
        let nodes = self.nodes.iter_mut();
        nodes.map(|node| node.janitor.rows(TABLES)).collect()
    }
}
