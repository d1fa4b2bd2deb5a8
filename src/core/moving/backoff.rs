//! Pauses between the attempts of a member that keeps failing.

use std::time::{Duration, Instant};

const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The last pause, and its end.
pub type Last = Option<(Duration, Instant)>;

/// Each pause is twice as long as the last one. After a member has worked for longer than the
/// longest pause, they begin anew.
#[must_use]
pub fn next(last: Last, longest: Duration, now: Instant) -> Duration {
    let recent = last.filter(|(_, end)| now.saturating_duration_since(*end) <= longest);
    recent
        .map_or(FIRST_PAUSE, |(pause, _)| pause * 2)
        .min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_until_the_member_has_worked_for_a_while() {
        let (longest, mut now) = (Duration::from_secs(15), Instant::now());
        let mut last = None;
        let mut seconds = Vec::new();
        for works in [0, 0, 14, 16, 0] {
            let pause = next(last, longest, now);
            seconds.push(pause.as_secs());
            last = Some((pause, now + pause));
            now += pause + Duration::from_secs(works);
        }
        assert_eq!(seconds, [5, 10, 15, 15, 5]);
        assert_eq!(next(None, Duration::from_secs(1), now).as_secs(), 1);
    }
}
