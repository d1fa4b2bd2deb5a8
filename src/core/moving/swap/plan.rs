//! From the values of `ALTER DATABASE ... SET REPLICATION GCS` to each member's `replication_gcs`.

use super::message::Settings;
use crate::gcs::options::{self, DEFAULT_SECRET, Network, Options};
use crate::ids::MemberId;
use crate::limits::SWAP_TEXT_BYTES_MAX;
use std::collections::BTreeMap;

/// A value, and the member that it is for. Without a member it is for all that have no other.
pub type Value = (String, Option<i32>);

const FOR_MEMBER: &str = "Write the values as in: 'egcs:listen=10.0.0.1:7501' FOR MEMBER 1, 'egcs:listen=10.0.0.2:7501' FOR MEMBER 2";

/// Why values can't be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlanError {
    /// The cause.
    pub message: String,
    /// What to do.
    pub hint: String,
}

fn wrong<T>(message: impl Into<String>, hint: &str) -> Result<T, PlanError> {
    Err(PlanError {
        message: message.into(),
        hint: hint.into(),
    })
}

/// Gives each member its value. A missing `node` is the member's number.
pub fn settings(values: &[Value], members: &[MemberId]) -> Result<Settings, PlanError> {
    let mut given = BTreeMap::new();
    for (value, member) in values {
        if let Some(number) = member.filter(|n| members.iter().all(|m| i32::from(m.0) != *n)) {
            let message = format!("the replication group has no member {number}");
            return wrong(message, "pg_stat_replication_members lists the members.");
        }
        if given.insert(*member, value).is_some() {
            return wrong("a member has two values", FOR_MEMBER);
        }
    }
    let mut all: BTreeMap<MemberId, Options> = BTreeMap::new();
    for &member in members {
        let Some(value) = given.get(&Some(member.0.into())).or(given.get(&None)) else {
            return wrong(format!("member {member} has no value"), FOR_MEMBER);
        };
        let options = parse(value, member)?;
        let own = &options.network;
        for (other, Options { network, .. }) in &all {
            if (network.engine(), network.group()) != (own.engine(), own.group()) {
                let message = format!("members {other} and {member} would not find each other");
                return wrong(
                    message,
                    "Give all members the same engine and the same group.",
                );
            }
            if own.advertised().is_some() && own.advertised() == network.advertised() {
                let message = format!("members {other} and {member} would have the same address");
                return wrong(message, FOR_MEMBER);
            }
        }
        all.insert(member, options);
    }
    Ok(all
        .into_iter()
        .map(|(member, options)| (member, options.to_string()))
        .collect())
}

fn parse(value: &str, member: MemberId) -> Result<Options, PlanError> {
    let example = format!("Write it as in: {}", options::example(value));
    match options::parse_for(value, member.0, DEFAULT_SECRET) {
        Err(why) => wrong(format!("invalid value \"{value}\": {why}"), &example),
        Ok(None) => wrong("the value names no engine", &example),
        Ok(Some(options)) if options.secret != DEFAULT_SECRET => wrong(
            "option \"secret\" can't be changed by this statement",
            "Leave it out. Each member keeps its file.",
        ),
        Ok(Some(options)) if options.to_string().len() > SWAP_TEXT_BYTES_MAX => wrong(
            format!("a value has more than {SWAP_TEXT_BYTES_MAX} bytes"),
            "Leave out the seeds. Each member gets the others as its seeds.",
        ),
        Ok(Some(options)) => Ok(options),
    }
}

/// A member's network. Without seeds it gets the others as its seeds, which it needs if it ever
/// takes a new copy.
pub fn network(settings: &Settings, me: MemberId) -> Result<Network, String> {
    let of = |member| match settings.get(&member) {
        Some(value) => parse(value, member)
            .map(|o| o.network)
            .map_err(|wrong| wrong.message),
        None => Err(format!("member {member} has no value")),
    };
    let mut network = of(me)?;
    if let Network::Tcp { seeds, .. } = &mut network
        && seeds.is_empty()
    {
        for &other in settings.keys().filter(|member| **member != me) {
            seeds.extend(of(other)?.advertised().cloned());
        }
    }
    Ok(network)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(values: &[(&str, Option<i32>)]) -> Result<Settings, PlanError> {
        let values: Vec<Value> = values.iter().map(|(v, m)| ((*v).into(), *m)).collect();
        settings(&values, &[MemberId(1), MemberId(4)])
    }

    #[test]
    fn members_get_their_numbers_and_seeds() {
        let is = |settings: &Settings, member, value| {
            let wanted = options::parse(value).unwrap().unwrap().network;
            assert_eq!(network(settings, MemberId(member)), Ok(wanted));
        };
        let spread = planned(&[("spread:node=9", Some(1)), ("spread:", None)]).unwrap();
        is(&spread, 1, "spread:node=9");
        is(&spread, 4, "spread:node=4");
        let tcp = planned(&[
            ("egcs:listen=a:1", Some(1)),
            ("egcs:listen=b:1;seeds=c:1", Some(4)),
        ])
        .unwrap();
        is(&tcp, 1, "egcs:listen=a:1;seeds=b:1");
        is(&tcp, 4, "egcs:listen=b:1;seeds=c:1");
    }

    #[test]
    fn wrong_values_are_told_what_is_wrong() {
        let long = format!("egcs:listen=a:1;seeds={}", ["host:1"; 200].join(","));
        for (values, what) in [
            (&[("", None)][..], "names no engine"),
            (&[("galera:", None)], "no engine \"galera\""),
            (&[("corosync:secret=x", None)], "\"secret\""),
            (&[("corosync:", Some(1))], "member 4 has no value"),
            (&[("corosync:", Some(65537))], "no member 65537"),
            (&[("corosync:", None), ("corosync:", None)], "two values"),
            (&[("corosync:", None), ("spread:", Some(4))], "not find"),
            (
                &[("spread:group=a", None), ("spread:", Some(4))],
                "not find",
            ),
            (&[("egcs:listen=a:1", None)], "same address"),
            (&[(&long, None)], "more than 1024 bytes"),
        ] {
            let message = planned(values).expect_err(what).message;
            assert!(message.contains(what), "{values:?}: {message}");
        }
    }
}
