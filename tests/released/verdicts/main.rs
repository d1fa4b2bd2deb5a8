//! The present coordinator gives the logs of earlier releases the verdicts that these gave them.
//! See `../README.md`.

mod contents;
mod member;
mod recording;

use member::Member;
use pgr_core::ids::Gid;
use recording::{Decision, Log, Step};

#[test]
fn release_0_1_0() {
    check("0.1.0");
}

#[test]
fn release_0_2_0() {
    check("0.2.0");
}

#[test]
fn release_0_3_0() {
    check("0.3.0");
}

#[test]
fn release_0_4_0() {
    check("0.4.0");
}

#[test]
fn release_0_5_0() {
    check("0.5.0");
}

#[test]
fn release_0_6_0() {
    check("0.6.0");
}

fn check(release: &str) {
    let logs = recording::read(release);
    contents::check(release, &logs);
    for log in &logs {
        let name = format!("{release}, log {}", log.name);
        let mut member = Member::new(log, Gid::ZERO);
        for step in &log.steps {
            compare(
                &name,
                step,
                &member.decide(step.event.clone()),
                &step.decisions,
            );
        }
        for at in 0..log.steps.len() {
            replay_from_checkpoint(&name, log, &log.steps[at..]);
        }
    }
}

/// If the release has taken a checkpoint before the first step, begins there. Two more equal
/// checkpoints show that the member has the state of one that has read the whole log.
fn replay_from_checkpoint(name: &str, log: &Log, steps: &[Step]) {
    let Some(Decision::Checkpoint(start)) = steps[0].decisions.first() else {
        return;
    };
    let name = format!("{name} from its checkpoint at position {}", start.seq);
    // No commit needs to wait for what the checkpoint has.
    let after_start = |decision: &Decision| match *decision {
        Decision::Checkpoint(ref checkpoint) if checkpoint == start => None,
        Decision::Commit {
            gid,
            depends_on,
            time,
        } => {
            let depends_on = depends_on.max(start.gid);
            Some(Decision::Commit {
                gid,
                depends_on,
                time,
            })
        }
        _ => Some(decision.clone()),
    };
    let (mut member, mut checkpoints) = (Member::restored(log, start), 0);
    for step in steps {
        let present = Vec::from_iter(
            member
                .decide(step.event.clone())
                .iter()
                .filter_map(after_start),
        );
        let recorded = Vec::from_iter(step.decisions.iter().filter_map(after_start));
        compare(&name, step, &present, &recorded);
        checkpoints += u32::from(matches!(recorded[..], [Decision::Checkpoint(_), ..]));
        if checkpoints == 2 {
            break;
        }
    }
}

fn compare(name: &str, step: &Step, present: &[Decision], recorded: &[Decision]) {
    let Step { line, kind, .. } = step;
    assert!(
        present == recorded,
        "{name}, line {line} ({kind}):\n  recorded: {recorded:?}\n  present:  {present:?}"
    );
}
