//! Copies of templates that this server makes ahead of their CREATE DATABASE
//! (`member/template_copier.rs`).

use super::members::Text;
use super::sync::{Array, AtomicU32, AtomicU64, Ordering::SeqCst};
use crate::limits::TEMPLATE_COPIES_MAX;

/// What is copied where.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyTarget {
    /// OID of the new database.
    pub database: u32,
    /// OID of its template.
    pub template: u32,
    /// Its tablespace; 0 for that of the template.
    pub tablespace: u32,
}

/// How far a copy is. It never returns to an earlier stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub enum TemplateCopyStage {
    /// Its process has not begun.
    Claimed,
    /// The process is at work.
    Copying,
    /// The files are complete, and the template has not changed since they were begun.
    Ready,
    /// The process has removed them after an error.
    Failed,
    /// They belong to CREATE DATABASE.
    Taken,
    /// The process is to remove them, and to end.
    CalledOff,
}

impl TemplateCopyStage {
    const ALL: [TemplateCopyStage; 6] = [
        Self::Claimed,
        Self::Copying,
        Self::Ready,
        Self::Failed,
        Self::Taken,
        Self::CalledOff,
    ];
}

/// The place of a copy. A helper claims it, and frees it if no process begins. Otherwise that
/// process does.
#[repr(C)]
#[derive(Debug, Default)]
pub struct TemplateCopy {
    /// 0 if the place is free.
    database: AtomicU32,
    template: AtomicU32,
    tablespace: AtomicU32,
    stage: AtomicU32,
    /// The process, soon after it has begun; else 0.
    pub pid: AtomicU32,
    /// When the session has last asked for it, in µs of the monotonic clock.
    pub asked_at: AtomicU64,
    /// SQLSTATE and message of [`TemplateCopyStage::Failed`].
    pub error: (Text<1>, Text),
}

impl TemplateCopy {
    /// What it is of.
    pub fn target(&self) -> CopyTarget {
        CopyTarget {
            database: self.database.load(SeqCst),
            template: self.template.load(SeqCst),
            tablespace: self.tablespace.load(SeqCst),
        }
    }

    /// How far it is.
    pub fn stage(&self) -> TemplateCopyStage {
        TemplateCopyStage::ALL[self.stage.load(SeqCst) as usize]
    }

    /// Moves it to the stage `to`. Returns false if it is not at `from`.
    pub fn advance(&self, from: TemplateCopyStage, to: TemplateCopyStage) -> bool {
        (self.stage)
            .compare_exchange(from as u32, to as u32, SeqCst, SeqCst)
            .is_ok()
    }

    /// Calls off a copy that has begun. Returns false if it is taken, or was called off before.
    pub fn call_off(&self) -> bool {
        [
            TemplateCopyStage::Copying,
            TemplateCopyStage::Ready,
            TemplateCopyStage::Failed,
        ]
        .into_iter()
        .any(|from| self.advance(from, TemplateCopyStage::CalledOff))
    }

    /// Gives the place back.
    pub fn free(&self) {
        self.pid.store(0, SeqCst);
        self.template.store(0, SeqCst);
        self.database.store(0, SeqCst);
    }
}

/// All places.
#[repr(C)]
#[derive(Debug, Default)]
pub struct TemplateCopies(Array<TemplateCopy, TEMPLATE_COPIES_MAX>);

impl TemplateCopies {
    /// Takes a place, if one is free. One helper at a time may call this.
    pub fn claim(&self, target: CopyTarget) -> Option<&TemplateCopy> {
        let place = self.find(0)?;
        place.stage.store(TemplateCopyStage::Claimed as u32, SeqCst);
        place.tablespace.store(target.tablespace, SeqCst);
        place.template.store(target.template, SeqCst);
        place.database.store(target.database, SeqCst);
        Some(place)
    }

    /// The copy for a new database.
    pub fn find(&self, database: u32) -> Option<&TemplateCopy> {
        (self.0.iter()).find(|place| place.database.load(SeqCst) == database)
    }

    /// The copies of a template.
    pub fn of(&self, template: u32) -> impl Iterator<Item = &TemplateCopy> {
        (self.0.iter()).filter(move |place| place.template.load(SeqCst) == template)
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    const fn target(database: u32) -> CopyTarget {
        CopyTarget {
            database,
            template: 7,
            tablespace: 0,
        }
    }

    #[test]
    fn a_copy_is_either_taken_or_called_off() {
        let all = TemplateCopies::default();
        let [taken, spoilt] = [1, 2].map(|oid| all.claim(target(oid)).expect("a place"));
        for copy in [taken, spoilt] {
            assert!(copy.advance(TemplateCopyStage::Claimed, TemplateCopyStage::Copying));
            assert!(copy.advance(TemplateCopyStage::Copying, TemplateCopyStage::Ready));
        }
        assert!(
            taken.advance(TemplateCopyStage::Ready, TemplateCopyStage::Taken) && !taken.call_off()
        );
        assert!(
            spoilt.call_off()
                && !spoilt.advance(TemplateCopyStage::Ready, TemplateCopyStage::Taken)
        );
    }

    #[test]
    fn a_place_that_was_freed_guards_no_template_and_begins_anew() {
        let all = TemplateCopies::default();
        let claimed = (1..).map_while(|oid| all.claim(target(oid)));
        assert_eq!(claimed.count(), TEMPLATE_COPIES_MAX);
        let place = all.find(3).expect("it was claimed");
        assert!(place.advance(TemplateCopyStage::Claimed, TemplateCopyStage::Copying));
        place.free();
        assert_eq!(all.of(7).count(), TEMPLATE_COPIES_MAX - 1);
        let next = all.claim(target(99)).expect("the free place");
        assert_eq!(
            (next.target(), next.stage()),
            (target(99), TemplateCopyStage::Claimed)
        );
    }
}
