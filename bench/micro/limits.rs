//! The longest turn of the coordinator's loop at the limits of the manual, in processor time:
//! `cargo bench -p pgr_bench --bench limits`. A member that is silent for a second may lose the
//! lead, and after three its locks. `tests/locks/main.rs` has the same for the lock manager.

#[allow(dead_code)] // the tests need more of it
#[path = "../../tests/loop/memory_group.rs"]
mod memory_group;
#[allow(dead_code)]
#[path = "../../tests/loop/server.rs"]
mod server;

use memory_group::MemoryGroup;
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::certifier::pins::PinStep;
use pgr_core::group_state::GroupState;
use pgr_core::limits::{
    CERTIFIER_KEYS_MAX, CHANGESET_BYTES_MAX, CHANGESET_KEYS_MAX, KEYS_EXACT_MAX,
};
use pgr_core::runtime::choice::Choice;

/// Two members that commit, and one that is stopped at times.
struct Bench {
    group: MemoryGroup,
    next_key: u64,
    transactions: usize,
}

impl Bench {
    fn new() -> Bench {
        let mut group = MemoryGroup::with(Choice::from_env(), GroupParameters::default());
        group.grow(0);
        group.grow(0);
        Bench {
            group,
            next_key: 0,
            transactions: 0,
        }
    }

    /// Commits so many transactions, a hundred at a time.
    fn commit(
        &mut self,
        count: usize,
        keys: usize,
        bytes: usize,
        step: impl Fn(usize) -> Option<PinStep>,
    ) {
        for nth in 0..count {
            let first = self.next_key;
            self.next_key += keys as u64;
            self.group.members[0]
                .server
                .send(first..self.next_key, bytes, step(nth));
            self.transactions += 1;
            if nth % 100 == 99 || nth + 1 == count || keys + bytes > 10_000 {
                self.group.agree(self.transactions);
            }
        }
    }

    /// Commits so much that a checkpoint of any size is due.
    fn checkpoint(&mut self) {
        self.commit(130, 1, 1 << 20, |_| None);
    }

    fn restart(&mut self, meanwhile: impl FnOnce(&mut Bench)) {
        self.group.kill(2);
        meanwhile(self);
        self.group.revive(2);
        self.group
            .until("it is back", |group| group.state(2) == GroupState::Online);
        self.group.agree(self.transactions);
    }

    fn measure(&mut self, what: &str, work: impl FnOnce(&mut Bench)) {
        self.group.longest_turn = Default::default();
        work(self);
        println!("{:>6} ms  {what}", self.group.longest_turn.as_millis());
    }
}

fn prepare(nth: usize) -> Option<PinStep> {
    let name = nth.to_string().into_bytes();
    Some(PinStep::Prepare {
        name,
        owner: Vec::new(),
        limit: u32::MAX,
        locks: Vec::new(),
    })
}

fn main() {
    // `cargo test --benches` passes no --bench.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let (plain, full) = (|_| None, CERTIFIER_KEYS_MAX / KEYS_EXACT_MAX - 1);
    let mut bench = Bench::new();
    bench.measure("the largest changeset", |b| {
        b.commit(1, 1, CHANGESET_BYTES_MAX - 4096, plain)
    });
    bench.measure("a changeset with the most keys", |b| {
        b.commit(1, CHANGESET_KEYS_MAX, 1, plain)
    });
    bench.measure("a backlog of 200,000 changesets", |b| {
        b.restart(|b| b.commit(200_000, 4, 100, plain))
    });
    bench.measure("a backlog of 512 MB", |b| {
        b.restart(|b| b.commit(512, 1, 1 << 20, plain))
    });

    let mut bench = Bench::new();
    bench.group.members[0].server.0.borrow_mut().keeps_horizon = true;
    bench.measure("the certifier fills up", |b| {
        b.commit(full + 4, KEYS_EXACT_MAX, 1, plain)
    });
    bench.measure("its checkpoint", Bench::checkpoint);
    bench.measure("a start from that", |b| b.restart(|_| ()));
    bench.group.members[0].server.0.borrow_mut().keeps_horizon = false;
    bench.measure("it forgets all", |b| b.commit(1000, 1, 1, plain));

    let mut bench = Bench::new();
    bench.measure("the most pins", |b| {
        b.commit(full, KEYS_EXACT_MAX, 1, prepare)
    });
    bench.measure("their checkpoint", Bench::checkpoint);
    bench.measure("a start from that", |b| b.restart(|_| ()));

    Bench::new().measure("100,000 prepared transactions", |b| {
        b.commit(100_000, 4, 1, prepare)
    });
}
