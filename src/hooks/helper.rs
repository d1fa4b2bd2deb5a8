//! Main functions of helpers, and of the other background workers.

use crate::apply::{helper, maintenance_worker, rebuild};
use crate::commands::add_database;
use crate::member;
use crate::member::system_views;
use crate::pg::background::{self, Background};
use crate::pg::guard::boundary;
use crate::pg::sys;
use crate::upgrade::completion;

/// This process applies changes of other members.
#[unsafe(no_mangle)]
pub static mut pgr_is_helper: bool = false;

#[unsafe(no_mangle)]
extern "C" fn PgrHelperMain(number: sys::Datum) {
    boundary(|| {
        background::take_signals();
        let Some(kind) = Background::of(number as u32) else {
            return helper::main(number as u32);
        };
        match kind {
            Background::IndexBuilder => rebuild::main(),
            Background::MaintenanceWorker => maintenance_worker::main(),
            Background::Upgrader => completion::main(),
            Background::ViewMaker => system_views::main(),
            Background::CollationSurvey => member::collations::main(),
            Background::RowChecker => member::row_check::main(),
            Background::Sender => member::resync::processes::sender(),
            Background::Receiver => member::resync::processes::receiver(),
            Background::Inspector => member::resync::own_data::inspector(),
            Background::SnapshotKeeper => member::snapshot_keeper::main(),
            Background::TemplateCopier => member::template_copier::main(),
            Background::RestoredIndexer => member::restored::indexer(),
            Background::SlotKeeper => member::failover::keeper::main(),
            Background::SlotCopier => member::failover::copier::main(),
            Background::DatabaseChecker
            | Background::DatabaseAdder
            | Background::UnloggedLister => add_database::visitor(kind),
        }
    });
}
