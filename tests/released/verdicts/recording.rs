//! Reads `RELEASE.xz`, which has lines of text. Bytes are hexadecimal.
//!
//! | line | meaning |
//! |---|---|
//! | `log NAME LEVEL NUMBERS…` | a group begins: the level of its release, and its parameters |
//! | `birth BYTES` | its first checkpoint |
//! | `view 1 2 3?` | its members change; `?` marks one that does not vote |
//! | `entry MEMBER INCARNATION BYTES` | a message is delivered, the first of a log entry |
//! | `and MEMBER INCARNATION BYTES` | another message of that entry |
//! | `= …` | a [`Decision`] that the release has made of the last view or message |
//! | `# …` | the kind of that event, and the name of its verdict |

use bytes::Bytes;
use pgr_core::certifier::open_transactions::Bounds;
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::gcs::{Delivery, Event, MemberInfo, View};
use pgr_core::ids::{Gid, Incarnation, MemberId, MessageId};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::process::Command;
use std::str::{FromStr, Split};

/// The order of one group, and what a release has made of it.
pub struct Log {
    pub name: String,
    pub level: u8,
    pub parameters: GroupParameters,
    pub steps: Vec<Step>,
}

/// An event of the order.
pub struct Step {
    /// Its line in the file.
    pub line: usize,
    pub event: Event,
    pub decisions: Vec<Decision>,
    pub kind: String,
}

/// What a member makes of the order. A changeset without a `Commit` has not passed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    Checkpoint(Checkpoint),
    Commit {
        gid: Gid,
        depends_on: Gid,
        time: i64,
    },
    /// The low bits of the running digest, if it has changed. It tells the kinds of failures apart,
    /// and names the winner of a conflict. Checkpoints have all of it.
    Digest(u16),
    /// A question about a late writer begins, or ends.
    Opened(u64),
    Closed(u64),
}

#[derive(Clone, PartialEq, Eq)]
pub struct Checkpoint {
    pub seq: u64,
    pub gid: Gid,
    pub state: Bytes,
}

impl std::fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (seq, gid, size) = (self.seq, self.gid, self.state.len());
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.state);
        write!(f, "position {seq}, GID {gid}, {size} bytes, hash {hash:x}")
    }
}

/// The logs of a release.
pub fn read(release: &str) -> Vec<Log> {
    let file = support::checkout().join(format!("tests/released/verdicts/{release}.xz"));
    let output = Command::new("xz")
        .arg("-dc")
        .arg(&file)
        .output()
        .expect("xz runs");
    assert!(output.status.success(), "{}: {output:?}", file.display());
    let mut logs: Vec<Log> = Vec::new();
    // The position of the last message, and the index of the last log entry.
    let (mut seq, mut index) = (0, 0);
    for (line, text) in (1..).zip(str::from_utf8(&output.stdout).expect("text").lines()) {
        let (first, rest) = text.split_once(' ').expect("two words");
        let mut words = Words(rest.split(' '));
        if first == "log" {
            (seq, index) = (0, 0);
            logs.push(words.log());
            continue;
        }
        let steps = &mut logs.last_mut().expect("a log").steps;
        let event = match first {
            "birth" => Event::Restore {
                seq,
                gid: Gid::ZERO,
                state: words.bytes(),
            },
            "view" => {
                index += 1;
                Event::View(View {
                    seq,
                    members: words.0.map(member).collect(),
                })
            }
            "entry" | "and" => {
                (seq, index) = (seq + 1, index + u64::from(first == "entry"));
                Event::Deliver(words.delivery(seq, index))
            }
            "=" => {
                steps
                    .last_mut()
                    .expect("an event")
                    .decisions
                    .push(words.decision());
                continue;
            }
            "#" => {
                steps.last_mut().expect("an event").kind = rest.into();
                continue;
            }
            _ => panic!("line {line} begins with {first}"),
        };
        steps.push(Step {
            line,
            event,
            decisions: Vec::new(),
            kind: first.into(),
        });
    }
    logs
}

fn member(word: &str) -> MemberInfo {
    MemberInfo {
        id: MemberId(word.trim_end_matches('?').parse().expect("a member")),
        address: String::new(),
        voter: !word.ends_with('?'),
    }
}

struct Words<'a>(Split<'a, char>);

impl<'a> Words<'a> {
    fn log(&mut self) -> Log {
        Log {
            name: self.word().into(),
            level: self.number(),
            parameters: GroupParameters {
                checkpoint_messages: self.number(),
                checkpoint_bytes: self.number(),
                digest_gids: self.number(),
                keys_max: self.number(),
                open: Bounds {
                    admit: self.number(),
                    all: self.number(),
                    silent: self.number(),
                    ..GroupParameters::default().open
                },
                ..GroupParameters::default()
            },
            steps: Vec::new(),
        }
    }

    fn delivery(&mut self, seq: u64, index: u64) -> Delivery {
        let id = MessageId {
            member: MemberId(self.number()),
            incarnation: Incarnation(self.number()),
            number: seq,
        };
        Delivery {
            seq,
            index,
            id,
            payload: self.bytes(),
        }
    }

    fn decision(&mut self) -> Decision {
        match self.word() {
            "checkpoint" => Decision::Checkpoint(Checkpoint {
                seq: self.number(),
                gid: Gid(self.number()),
                state: self.bytes(),
            }),
            "commit" => Decision::Commit {
                gid: Gid(self.number()),
                depends_on: Gid(self.number()),
                time: self.number(),
            },
            "digest" => Decision::Digest(u16::from_str_radix(self.word(), 16).expect("a digest")),
            "opened" => Decision::Opened(self.number()),
            "closed" => Decision::Closed(self.number()),
            other => panic!("{other} is no decision"),
        }
    }

    fn word(&mut self) -> &'a str {
        self.0.next().expect("another word")
    }

    fn number<T: FromStr>(&mut self) -> T {
        let word = self.word();
        word.parse()
            .unwrap_or_else(|_| panic!("{word} is no number"))
    }

    fn bytes(&mut self) -> Bytes {
        let word = self.word();
        let byte = |at| u8::from_str_radix(&word[at..at + 2], 16).expect("a byte");
        (0..word.len()).step_by(2).map(byte).collect()
    }
}
