//! The fingerprints of the members' secrets, as one member knows them. Open connections go on with
//! any secret, so a difference would otherwise show only at the next restart.

use local_group::libpq::{Connection, Result};
use std::collections::BTreeMap;

const EXISTS: &str = "SELECT to_regproc('pg_stat_get_replication_secrets') IS NOT NULL";
const ALL: &str = "SELECT member_id, configured, in_use, is_accepted
    FROM pg_stat_get_replication_secrets() ORDER BY 1";

struct Member {
    id: u16,
    /// `None` if its file can't be used.
    configured: Option<String>,
    in_use: String,
    is_accepted: bool,
}

#[derive(Default)]
pub struct Secrets(Vec<Member>);

impl Secrets {
    pub fn ask(server: &mut Connection) -> Result<Secrets> {
        if !server.query_one(EXISTS)?.is_true(0) {
            return Ok(Secrets::default());
        }
        let members = server.query(ALL)?.into_iter().map(|row| Member {
            id: row.number(0).unwrap_or_default(),
            configured: row.get(1).map(Into::into),
            in_use: row.text(2).into(),
            is_accepted: row.is_true(3),
        });
        Ok(Secrets(members.collect()))
    }

    /// The fingerprint of the secret that a member uses.
    pub fn in_use(&self, id: u16) -> Option<&str> {
        let member = self.0.iter().find(|member| member.id == id)?;
        Some(&member.in_use)
    }

    /// A sentence, unless all members use the one secret that their files have.
    pub fn problem(&self) -> Option<String> {
        let mut camps = BTreeMap::<&str, Vec<String>>::new();
        for Member { id, configured, .. } in &self.0 {
            let Some(configured) = configured else {
                return Some(format!("member {id} can't load its secret"));
            };
            camps.entry(configured).or_default().push(id.to_string());
        }
        if camps.len() > 1 {
            let camp = |(secret, members): (_, Vec<String>)| {
                format!("{secret} on member {}", members.join(", "))
            };
            let camps = Vec::from_iter(camps.into_iter().map(camp)).join("; ");
            return Some(format!("members differ in their secret: {camps}"));
        }
        let is_unsettled = |m: &&Member| !m.is_accepted || m.configured.as_ref() != Some(&m.in_use);
        let id = self.0.iter().find(is_unsettled)?.id;
        Some(format!(
            "the change of the secret has not ended on member {id}; each member must reload its configuration"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_sound_only_if_all_use_what_all_files_have() {
        let problem = |all: [(Option<&str>, &str); 2]| {
            let member = |(id, (configured, in_use)): (u16, (Option<&str>, &str))| Member {
                id,
                configured: configured.map(Into::into),
                in_use: in_use.into(),
                is_accepted: true,
            };
            Secrets((1..).zip(all).map(member).collect()).problem()
        };
        let (old, new) = ((Some("a"), "a"), (Some("b"), "a"));
        assert_eq!(problem([old, old]), None);
        let differ = "members differ in their secret: a on member 1; b on member 2";
        assert_eq!(problem([old, new]).as_deref(), Some(differ));
        assert!(problem([new, new]).is_some_and(|why| why.contains("must reload")));
        assert!(problem([old, (None, "a")]).is_some_and(|why| why.contains("2 can't load")));
    }
}
