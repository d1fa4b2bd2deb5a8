//! The settings of earlier releases. A server does not start with a setting that it does not know,
//! and a dump does not restore. So these names stay, as `default_with_oids` does in PostgreSQL.
//! `src/pg/settings.dat` declares them.

use std::ffi::CStr;

/// A setting that has no effect any more.
#[derive(Debug)]
pub struct Retired {
    /// Its name.
    pub name: &'static str,
    /// The value that this release behaves as, if there is one.
    pub value: Option<&'static CStr>,
    /// Whether this release honours every value.
    takes_any: bool,
    /// Whether a database or a role could have it, so that dumps may set it.
    pub is_in_dumps: bool,
    /// What holds now.
    pub hint: &'static CStr,
}

impl Retired {
    /// Whether this release behaves as earlier ones did with the value.
    #[must_use]
    pub fn honours(&self, given: &str) -> bool {
        let plain = |text: &str| match text.trim().to_ascii_lowercase().as_str() {
            "true" | "t" | "yes" | "y" | "1" => "on".into(),
            "false" | "f" | "no" | "n" | "0" => "off".into(),
            other => other.to_owned(),
        };
        let is_same = |value: &CStr| plain(&value.to_string_lossy()) == plain(given);
        self.takes_any || self.value.is_some_and(is_same)
    }
}

const fn retired(name: &'static str, value: &'static CStr, hint: &'static CStr) -> Retired {
    Retired {
        name,
        value: Some(value),
        takes_any: false,
        is_in_dumps: false,
        hint,
    }
}

const ALL: [Retired; 8] = [
    // A session that has it turned on gets its id early, as if its database had a reader.
    Retired {
        value: None,
        takes_any: true,
        ..retired("replication_early_xids", c"", c"")
    },
    Retired {
        takes_any: true,
        ..retired("replication_enable_proxy_commit", c"on", c"")
    },
    Retired {
        is_in_dumps: true,
        ..retired(
            "replication_group_xids",
            c"on",
            c"Transaction IDs are the same on all members.",
        )
    },
    Retired {
        takes_any: true,
        ..retired("replication_insecure_network", c"off", c"")
    },
    retired(
        "replication_locks",
        c"group",
        c"Locks span the group. To ask for row locks only at COMMIT, set \"replication_row_locks\" to \"commit\".",
    ),
    Retired {
        value: None,
        ..retired("replication_provider", c"", c"Use \"replication_resync\". Unless that is set, an empty string here turns it off.")
    },
    Retired {
        is_in_dumps: true,
        ..retired(
            "replication_retry",
            c"0",
            c"The server runs no statement twice. Let the application retry after SQLSTATE 40001.",
        )
    },
    Retired {
        is_in_dumps: true,
        ..retired(
            "replication_secret_in_backups",
            c"off",
            c"No base backup has the group's secret.",
        )
    },
];

/// The retired setting with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Retired> {
    ALL.iter().find(|setting| setting.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_honoured_in_every_spelling() {
        let honours = |name, value| find(name).unwrap().honours(value);
        assert!(honours("replication_group_xids", "True") && honours("replication_retry", "0"));
        assert!(honours("replication_locks", "GROUP"));
        assert!(honours("replication_insecure_network", "on"));
        assert!(!honours("replication_group_xids", "0") && !honours("replication_retry", "1"));
        assert!(!honours("replication_locks", "local") && !honours("replication_provider", ""));
    }

    #[test]
    fn the_server_declares_exactly_these() {
        let lines = include_str!("../../pg/settings.dat").lines();
        let declared = lines.filter_map(|line| {
            line.strip_prefix("{ name => '")?
                .strip_suffix("', retired => 1 },")
        });
        assert_eq!(Vec::from_iter(declared), ALL.map(|setting| setting.name));
    }
}
