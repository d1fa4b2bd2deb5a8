//! What benchmarks have in common that compare servers side by side.

/// Of every PostgreSQL server.
pub const CONFIGURATION: &str = "shared_buffers = 512MB\nmax_connections = 100\nmax_wal_size = 4GB\ncheckpoint_timeout = 30min\nautovacuum = off\nlog_checkpoints = off\n";

/// Processors for each of so many servers. Four tenths of the machine are for the clients.
pub fn share(servers: usize) -> f64 {
    let processors = std::thread::available_parallelism().map_or(1.0, |n| n.get() as f64);
    0.6 * processors / servers as f64
}

pub fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let values = sorted(values);
    let n = values.len();
    if n == 0 {
        f64::NAN
    } else {
        (values[(n - 1) / 2] + values[n / 2]) / 2.0
    }
}

/// The median, and the range in parentheses.
#[allow(dead_code, reason = "a benchmark without rounds has no range")]
pub fn spread(values: impl Iterator<Item = f64>) -> String {
    let values = sorted(values);
    let (Some(least), Some(most)) = (values.first(), values.last()) else {
        return "–".to_owned();
    };
    let median = median(values.iter().copied());
    format!("{median:.2} ({least:.2}–{most:.2})")
}
