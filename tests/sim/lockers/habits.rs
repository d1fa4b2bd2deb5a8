//! What a seed decides about the sessions that take the group's locks.

use crate::scenario::Plant;
use support::rng::Rng;

/// Rates are per thousand steps or transactions.
#[derive(Clone, Debug)]
pub struct Habits {
    /// Whether anything can happen that may cost a member its locks.
    pub has_faults: bool,
    /// All transactions lock in one order, so there is no deadlock.
    pub has_order: bool,
    /// All transactions take one advisory lock, and nothing else.
    pub elects: bool,
    /// Steps in which a session is idle in its transaction.
    pub dawdling: u64,
    /// Steps in which a session that waits is cancelled.
    pub cancelling: u64,
    /// Requests ahead that take only the first free rows.
    pub skipping: u64,
    /// Requests that ask for the home of their relation.
    pub fetching: u64,
    /// Whether only the sequence is asked for in that way, so that the table stays with the leader.
    pub leaves_table: bool,
    /// Statements that draw a value of the sequence, in place of a transaction.
    pub drawing: u64,
    /// Those of them that get an id first, and draw in the order of ids.
    pub lining_up: u64,
    /// The values that the home of the sequence gets at a time.
    pub stock: u64,
    /// Transactions that ask for their locks ahead.
    pub guessing: u64,
    /// Statements before which a session asks for another loan.
    pub borrowing: u64,
    /// Transactions that are prepared.
    pub preparing: u64,
    /// Transactions that commit on foreign servers.
    pub holding: u64,
    /// Transactions that change the schema.
    pub migrating: u64,
    /// Transactions with keys of whole tables or of equal rows.
    pub blurring: u64,
    /// Transactions that use a row without the group's lock.
    pub trespassing: u64,
    /// Transactions that ask for their row locks only at COMMIT.
    pub optimism: u64,
    /// Steps of a foreign commit in which its member gives up all locks.
    pub resigning: u64,
    /// Statements between transactions that read a row, and wait until they may answer.
    pub reading: u64,
    /// Those of them whose row is older than the last start of its server.
    pub reading_old: u64,
    /// Whether these sessions do nothing but read.
    pub only_reads: bool,
    /// Locks after which a statement ends, and answers.
    pub telling: u64,
    /// Statements that look for the open writers of all members.
    pub surveying: u64,
    /// Commits that wait for no promise.
    pub hurrying: u64,
    /// Whether a client reads on all members as soon as it learns of a commit.
    pub pursues: bool,
    /// The site that wants no read lease until the faults end.
    pub declining: Option<usize>,
}

impl Habits {
    /// Those of a seed. A plant turns on the habits without which it can't show.
    pub fn of(rng: &mut Rng, has_faults: bool, plant: Plant) -> Habits {
        let any = Habits::random(rng, has_faults);
        let busy = Habits {
            dawdling: any.dawdling.min(900),
            trespassing: 0,
            blurring: 900,
            ..any
        };
        let curious = Habits {
            dawdling: any.dawdling.min(500),
            elects: false,
            drawing: 0,
            reading: 300,
            telling: 1000,
            surveying: 300,
            hurrying: 1000,
            pursues: true,
            ..any
        };
        match plant {
            Plant::AnswersAtOnce
            | Plant::GrantIsNotMet
            | Plant::OwnHolderIsNotMet
            | Plant::SurveyGivesUp
            | Plant::PromisesNothingItself => curious,
            // Any held answer would get the promises made.
            Plant::ForgetsInherited => Habits {
                reading_old: 1000,
                telling: 0,
                surveying: 0,
                drawing: 950,
                declining: None,
                ..curious
            },
            // Its control has a writer whose member is expelled while the survey waits for it.
            Plant::SurveyIsNotMet => Habits {
                reading: 0,
                telling: 0,
                surveying: 200,
                dawdling: 0,
                declining: None,
                ..curious
            },
            Plant::HoldsOnlyWithLease => Habits {
                declining: Some(1),
                ..curious
            },
            Plant::EarlyAcknowledgement => Habits { hurrying: 0, ..any },
            Plant::TrustsPrepared | Plant::TrustsTwins => Habits {
                preparing: 200,
                ..busy
            },
            Plant::TrustsExpelled => Habits {
                preparing: 0,
                holding: 500,
                resigning: 30,
                ..busy
            },
            Plant::ValuesWithoutLease => Habits {
                drawing: 1000,
                lining_up: 0,
                stock: 5000,
                ..any
            },
            Plant::LoanWithoutList
            | Plant::LoanWithoutGid
            | Plant::ReturnWithoutLocks
            | Plant::ReturnWithoutGid
            | Plant::ReturnsUsedValue => Habits {
                borrowing: 1000,
                guessing: 0,
                drawing: 250,
                dawdling: any.dawdling.min(900),
                ..any
            },
            Plant::DrawsOutOfLine => Habits {
                drawing: 950,
                lining_up: 1000,
                borrowing: 0,
                ..any
            },
            Plant::NoTimer => Habits {
                elects: true,
                dawdling: 995,
                drawing: 0,
                cancelling: 0,
                ..any
            },
            Plant::GivesNoNotice => Habits {
                skipping: 900,
                cancelling: 20,
                elects: false,
                drawing: 0,
                guessing: 1000,
                borrowing: 0,
                optimism: 0,
                dawdling: 900,
                ..any
            },
            Plant::KeepsPrefetched => Habits {
                has_order: true,
                guessing: 1000,
                ..any
            },
            Plant::IgnoresOldMembers | Plant::GrantsAllEnclosed => Habits {
                optimism: 500,
                elects: false,
                borrowing: 0,
                drawing: 0,
                fetching: 100,
                dawdling: any.dawdling.min(900),
                ..any
            },
            Plant::TrustsFormerHome => Habits {
                optimism: 500,
                fetching: 1000,
                leaves_table: true,
                has_faults,
                stock: 8,
                guessing: 0,
                borrowing: 0,
                ..Habits::brisk(rng)
            },
            _ => any,
        }
    }

    /// Short transactions that keep no other member waiting.
    pub fn brisk(rng: &mut Rng) -> Habits {
        Habits {
            has_order: true,
            elects: false,
            dawdling: 0,
            drawing: 250,
            preparing: 0,
            holding: 0,
            migrating: 0,
            blurring: 0,
            trespassing: 0,
            optimism: 0,
            lining_up: 0,
            reading: 100,
            telling: 0,
            surveying: 0,
            hurrying: 0,
            declining: None,
            ..Habits::random(rng, false)
        }
    }

    fn random(rng: &mut Rng, has_faults: bool) -> Habits {
        Habits {
            has_faults,
            has_order: rng.per_mille(300),
            elects: rng.per_mille(30),
            dawdling: rng.pick(&[0, 500, 900, 995]),
            cancelling: rng.pick(&[0, 0, 20]),
            skipping: 200,
            fetching: rng.pick(&[0, 100]),
            leaves_table: false,
            drawing: rng.pick(&[250, 250, 250, 950]),
            lining_up: rng.pick(&[0, 0, 500, 1000]),
            stock: rng.pick(&[8, 8, 500]),
            guessing: rng.pick(&[0, 300, 1000]),
            borrowing: rng.pick(&[0, 200, 1000]),
            preparing: rng.pick(&[0, 0, 200]),
            holding: rng.pick(&[0, 500]),
            migrating: rng.pick(&[0, 200]),
            blurring: rng.pick(&[0, 300, 900]),
            trespassing: rng.pick(&[0, 0, 0, 100]),
            optimism: rng.pick(&[0, 0, 300, 700]),
            resigning: rng.pick(&[0, 30]),
            reading: rng.pick(&[0, 100, 300]),
            reading_old: 100,
            only_reads: false,
            telling: rng.pick(&[0, 100, 1000]),
            surveying: rng.pick(&[0, 0, 100]),
            hurrying: rng.pick(&[0, 0, 500, 1000]),
            pursues: rng.per_mille(500),
            declining: rng.pick(&[None, None, None, Some(0), Some(1)]),
        }
    }
}
