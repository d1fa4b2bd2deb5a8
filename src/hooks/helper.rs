//! Main functions of helpers, and of the processes that rebuild indexes and create views.

use crate::apply::{helper, rebuild};
use crate::commands::{accepting, add_database};
use crate::member;
use crate::member::helpers::system_views;
use crate::pg::guard::boundary;
use crate::pg::rebuild::NUMBER;
use crate::pg::{copy, healing, row_check, slots, sys};

/// This process applies changes of other members.
#[unsafe(no_mangle)]
pub static mut pgr_is_helper: bool = false;

#[unsafe(no_mangle)]
extern "C" fn PgrHelperMain(number: sys::Datum) {
    boundary(|| match number as u32 {
        NUMBER => rebuild::main(),
        system_views::NUMBER => system_views::main(),
        system_views::FOR_ONE => system_views::main_for_one(),
        member::collations::NUMBER => member::collations::main(),
        row_check::NUMBER => member::row_check::main(),
        work @ (add_database::CHECKS
        | add_database::ADDS
        | add_database::LISTS
        | add_database::INSPECTS) => add_database::visitor(work),
        copy::NUMBER => accepting::copier(),
        healing::SENDER => member::healing::processes::sender(),
        healing::RECEIVER => member::healing::processes::receiver(),
        healing::INSPECTOR => member::healing::own_data::inspector(),
        slots::KEEPER => member::failover::keeper::main(),
        slots::COPIER => member::failover::copier::main(),
        number => helper::main(number),
    });
}
