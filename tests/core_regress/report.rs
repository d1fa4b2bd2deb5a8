//! Prints results in TAP. `tests/core_isolation` shares this.

#[derive(Default)]
pub struct Report {
    tests: usize,
    failed: usize,
}

impl Report {
    /// Adds a test that has passed with a remark, or failed with an explanation.
    pub fn add(&mut self, name: &str, outcome: Result<String, String>) {
        self.tests += 1;
        match outcome {
            Ok(remark) => println!("ok {} - {name} # {remark}", self.tests),
            Err(fault) => {
                self.failed += 1;
                println!("not ok {} - {name}", self.tests);
                fault.lines().for_each(|line| println!("# {line}"));
            }
        }
    }

    /// Skips a test if a list has a line `NAME: REASON` for it, and returns whether it did.
    pub fn skip_if_listed(&mut self, name: &str, list: &str) -> bool {
        let mut lines = list.lines();
        let reason = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        if let Some(reason) = reason {
            self.add(name, Ok(format!("SKIP {reason}")));
        }
        reason.is_some()
    }

    /// Panics if a test has failed.
    pub fn finish(self) {
        println!("1..{}", self.tests);
        assert_eq!(self.failed, 0, "of {} tests", self.tests);
    }
}

/// The remark for an output that differs for this reason, or not at all.
pub fn remark(reason: Option<String>, seconds: f64) -> String {
    let differs = reason.map(|reason| format!("differs: {reason}, "));
    format!("{}{seconds:.1} s", differs.unwrap_or_default())
}
