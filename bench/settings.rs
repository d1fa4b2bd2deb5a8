//! Settings of a benchmark, from the environment.

use std::path::PathBuf;

/// A value, or its default.
pub fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().map_or(default, |v| {
        v.parse()
            .unwrap_or_else(|_| panic!("{name}={v} is no such value"))
    })
}

/// Values with commas between them.
#[allow(dead_code, reason = "not all benchmarks take lists")]
pub fn list<T: std::str::FromStr>(name: &str, default: &str) -> Vec<T> {
    let text: String = setting(name, default.to_owned());
    text.split(',')
        .map(|v| v.trim().parse().unwrap_or_else(|_| panic!("{name}: {v}")))
        .collect()
}

/// Makes the folder for the results.
#[allow(dead_code, reason = "some benchmarks only print")]
pub fn results() -> PathBuf {
    let usual = support::checkout().join("build/bench");
    let folder = setting("BENCH_OUT", usual);
    std::fs::create_dir_all(&folder).expect("folder for the results");
    folder
}
