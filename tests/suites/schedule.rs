//! Decides which suite begins next. Tests of groups wait much of the time, so several run at once.

use crate::table::Suite;

pub struct Schedule<'a> {
    /// The places of this machine.
    capacity: usize,
    waiting: Vec<&'a Suite>,
    running: Vec<&'a Suite>,
}

impl<'a> Schedule<'a> {
    pub fn new(suites: Vec<&'a Suite>, capacity: usize) -> Schedule<'a> {
        Schedule {
            capacity,
            waiting: suites,
            running: Vec::new(),
        }
    }

    /// Begins the first suite that has what it needs, its lane, and room.
    pub fn begin_next(&mut self) -> Option<&'a Suite> {
        let places = |suite: &Suite| suite.places.min(self.capacity);
        let used: usize = self.running.iter().map(|suite| places(suite)).sum();
        let can_begin = |suite: &&Suite| {
            let is_needed = |other: &&Suite| suite.after.contains(&other.row);
            let shares_lane = |other: &&Suite| suite.lane.is_some() && other.lane == suite.lane;
            !self.waiting.iter().chain(&self.running).any(is_needed)
                && !self.running.iter().any(shares_lane)
                && used + places(suite) <= self.capacity
        };
        let suite = self
            .waiting
            .remove(self.waiting.iter().position(can_begin)?);
        self.running.push(suite);
        Some(suite)
    }

    /// Notes the end of a suite. If it has failed, those that need it never begin.
    pub fn end(&mut self, ended: &Suite, has_passed: bool) {
        self.running.retain(|suite| suite.name != ended.name);
        let mut missing = Vec::from_iter((!has_passed).then_some(ended.row));
        self.waiting.retain(|suite| {
            let can_run = !suite.after.iter().any(|row| missing.contains(row));
            missing.extend((!can_run).then_some(suite.row));
            can_run
        });
    }

    pub fn is_over(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "build - status 9 - - - x
more - status 1 - build - x
a test tap 2 one build - x
b test tap 1 one - - x
c test tap 2 - more - x
idle test tap 0 - - - x";

    fn begun(schedule: &mut Schedule<'_>) -> Vec<&'static str> {
        Vec::from_iter(std::iter::from_fn(|| schedule.begin_next()).map(|suite| suite.row))
    }

    #[test]
    fn suites_wait_for_their_needs_their_lane_and_room() {
        let suites = crate::table::parse(TABLE, 0).expect("a table");
        let mut schedule = Schedule::new(Vec::from_iter(&suites), 4);
        assert_eq!(begun(&mut schedule), ["build", "idle"]);
        schedule.end(&suites[0], true);
        assert_eq!(begun(&mut schedule), ["more", "a"]);
        schedule.end(&suites[1], true);
        assert_eq!(begun(&mut schedule), ["c"]);
        schedule.end(&suites[2], false);
        assert_eq!(begun(&mut schedule), ["b"]);
    }

    #[test]
    fn a_failure_stops_only_the_suites_that_need_it() {
        let suites = crate::table::parse(TABLE, 0).expect("a table");
        let mut schedule = Schedule::new(Vec::from_iter(&suites), 4);
        begun(&mut schedule);
        schedule.end(&suites[0], false);
        assert_eq!(begun(&mut schedule), ["b"]);
        schedule.end(&suites[3], true);
        schedule.end(&suites[5], true);
        assert!(schedule.is_over());
    }
}
