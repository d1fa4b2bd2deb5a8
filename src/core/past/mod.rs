//! What is needed to read the logs, checkpoints and settings of earlier releases. See `README.md`.

pub mod message;
pub mod mode;
pub mod reservation;
pub mod settings;
pub mod stock_keys;
pub mod verdicts;
