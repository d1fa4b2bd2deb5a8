//! Processor time that the host of a virtual machine gives to others. A run that loses much of it
//! measures the host.

/// Above this part of all processor time, a run counts as disturbed.
pub const DISTURBED: f64 = 0.05;

/// Ticks of all processors since the machine started.
#[derive(Clone, Copy)]
pub struct Ticks {
    stolen: u64,
    all: u64,
}

impl Ticks {
    pub fn now() -> Ticks {
        let stat = std::fs::read_to_string("/proc/stat").expect("/proc/stat");
        // proc_stat(5): "cpu", user, nice, system, idle, iowait, irq, softirq, steal.
        let numbers = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = numbers.map(|n| n.parse().expect("ticks")).collect();
        Ticks {
            stolen: ticks[7],
            all: ticks.iter().sum(),
        }
    }

    /// The part of all processor time that was stolen since then.
    pub fn stolen_since(self) -> f64 {
        let now = Ticks::now();
        (now.stolen - self.stolen) as f64 / now.all.saturating_sub(self.all).max(1) as f64
    }
}

/// A line for a report, from the stolen part of each of the `periods`.
pub fn describe(stolen: impl Iterator<Item = f64>, periods: &str) -> String {
    let stolen: Vec<f64> = stolen.collect();
    let disturbed = stolen.iter().filter(|part| **part > DISTURBED).count();
    format!(
        "the host took more than {:.0} % of the processors in {disturbed} of {} {periods}, at most {:.0} %",
        100.0 * DISTURBED,
        stolen.len(),
        100.0 * stolen.iter().copied().fold(0.0, f64::max)
    )
}
