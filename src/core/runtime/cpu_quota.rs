//! The CPU quota of this process's control group, as containers have one. The files are those of
//! the kernel's `admin-guide/cgroup-v2` and `scheduler/sched-bwc`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const CGROUPS: &str = "/sys/fs/cgroup";
/// A process can be moved, and a quota can change. Both are read again after so many samples.
const SAMPLES_PER_SURVEY: u32 = 10;

/// A quota, in thousandths of a processor.
type Share = u64;

/// Watches the quota of the calling process.
#[derive(Debug, Default)]
pub struct CpuQuota {
    /// The quota, and the folder of its control group.
    found: Option<(Share, PathBuf)>,
    /// Its `cpu.stat`.
    statistics: Option<File>,
    last: Option<Periods>,
    until_survey: u32,
}

/// Periods of a quota in which the control group has run, and those in which it has used the quota
/// up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Periods {
    all: u64,
    throttled: u64,
}

impl CpuQuota {
    /// Takes a sample. Returns the part of the periods since the last one in which the quota was
    /// used up.
    pub fn throttled(&mut self) -> Option<f64> {
        if self.until_survey == 0 {
            self.until_survey = SAMPLES_PER_SURVEY;
            self.survey();
        }
        self.until_survey -= 1;
        // The file has about ten short lines.
        let mut text = [0; 1024];
        let length = self.statistics.as_ref()?.read_at(&mut text, 0).ok()?;
        let now = periods(str::from_utf8(&text[..length]).ok()?)?;
        let before = self.last.replace(now)?;
        let all = now.all.checked_sub(before.all).filter(|all| *all > 0)?;
        Some(now.throttled.saturating_sub(before.throttled) as f64 / all as f64)
    }

    fn survey(&mut self) {
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let found = smallest_quota(Path::new(CGROUPS), &membership);
        // A control group may have been made anew under the same name.
        self.statistics =
            (found.as_ref()).and_then(|(_, dir)| File::open(dir.join("cpu.stat")).ok());
        if found != self.found {
            (self.found, self.last) = (found, None);
        }
    }
}

/// The smallest quota of the control group that `membership` names and of those above it, with its
/// folder. A container may see its own group at the top, and the folders below it not at all.
fn smallest_quota(root: &Path, membership: &str) -> Option<(Share, PathBuf)> {
    let path_for = |controller: &str| {
        membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            (controllers.split(',').any(|c| c == controller)).then_some(Path::new(path))
        })
    };
    let (top, path) = match path_for("cpu") {
        Some(path) => (root.join("cpu"), path),
        None => (root.to_owned(), path_for("")?),
    };
    let dirs = path.ancestors().map(|path| top.join(path));
    dirs.filter_map(|dir| Some((quota(&dir)?, dir))).min()
}

/// Without a quota, version 2 has "max" in its place, and version 1 has -1.
fn quota(dir: &Path) -> Option<Share> {
    let read = |name: &str| fs::read_to_string(dir.join(name)).ok();
    let version_1 = || Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?);
    let text = read("cpu.max").or_else(version_1)?;
    let mut numbers = text.split_whitespace().map(|word| word.parse::<u64>().ok());
    (numbers.next()??.checked_mul(1000)?).checked_div(numbers.next()??)
}

fn periods(statistics: &str) -> Option<Periods> {
    let value = |name: &str| {
        let mut lines = statistics.lines();
        lines.find_map(|line| line.strip_prefix(name)?.parse().ok())
    };
    Some(Periods {
        all: value("nr_periods ")?,
        throttled: value("nr_throttled ")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_quota_on_the_way_to_the_top_counts() {
        let root = std::env::temp_dir().join(format!("pgr-cgroups-{}", std::process::id()));
        for (file, content) in [
            ("a.slice/cpu.max", "150000 100000\n"),
            ("a.slice/b:c/cpu.max", "max 100000\n"),
            ("a.slice/b:c/d/cpu.max", "200000 100000\n"),
            ("a.slice/e/cpu.max", "2500 10000\n"),
            ("free/cpu.max", "max 100000\n"),
            ("cpu/cpu.cfs_quota_us", "50000\n"),
            ("cpu/cpu.cfs_period_us", "100000\n"),
            ("cpu/free/cpu.cfs_quota_us", "-1\n"),
            ("cpu/free/cpu.cfs_period_us", "100000\n"),
        ] {
            let file = root.join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
        }
        for (membership, quarters_and_dir) in [
            ("0::/a.slice/b:c/d\n", Some((6, "a.slice"))),
            ("0::/a.slice/e\n", Some((1, "a.slice/e"))),
            ("0::/free\n", None),
            ("3:cpuset:/\n0::/a.slice\n", Some((6, "a.slice"))),
            ("2:cpu,cpuacct:/free\n0::/a.slice/e\n", Some((2, "cpu"))),
            ("1:cpu:/docker/not-visible\n", Some((2, "cpu"))),
            ("", None),
        ] {
            let wanted = quarters_and_dir.map(|(n, dir)| (250 * n, root.join(dir)));
            assert_eq!(smallest_quota(&root, membership), wanted, "{membership}");
        }
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn periods_are_found_among_other_statistics() {
        let text = "usage_usec 9\nnr_periods 40\nnr_throttled 7\nthrottled_usec 5\n";
        let (all, throttled) = (40, 7);
        assert_eq!(periods(text), Some(Periods { all, throttled }));
        assert_eq!(periods("usage_usec 9\n"), None);
    }
}
