//! Members with a past, and the checks that they must pass. `tests/core_regress` shares this.

pub mod checks;
pub mod past;
pub mod session;
pub mod template;

/// What went wrong. The first line says which kind of fault it is, and further lines give details.
pub type Fault = String;

/// The result of a step or a check.
pub type Checked<T = ()> = Result<T, Fault>;
