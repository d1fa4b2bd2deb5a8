//! Times and durations as users and `pg_waldump` write them.

use jiff::Timestamp;
use jiff::civil::Time;
use std::fmt;
use std::str::FromStr;

const MICROS: i64 = 1_000_000;

/// Seconds since 1970.
pub fn now() -> i64 {
    Timestamp::now().as_second()
}

/// Microseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment(i64);

impl Moment {
    pub fn of_seconds(seconds: i64) -> Moment {
        Moment(seconds.saturating_mul(MICROS))
    }
}

/// A zone is required, because machines and their operators seldom have the same.
impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Moment, Self::Err> {
        // Without its minutes, "14-05" would be an hour and a zone.
        let text = Some(respelled(text)).filter(|text| text.get(13..14) == Some(":"));
        let time = text.and_then(|text| text.parse::<Timestamp>().ok());
        let time = time.ok_or("a time looks like 2027-01-31 14:05:00+01, with its zone")?;
        Ok(Moment(time.as_microsecond()))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = match self.0 % MICROS {
            0 => "%F %T+00",
            _ => "%F %T%.6f+00",
        };
        let time = Timestamp::from_microsecond(self.0).unwrap_or_default();
        time.strftime(format).fmt(f)
    }
}

/// Seconds after midnight.
pub struct TimeOfDay(pub i64);

impl FromStr for TimeOfDay {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TimeOfDay, Self::Err> {
        let time = Time::strptime("%R", text).or_else(|_| Time::strptime("%T", text));
        let time = time.map_err(|_| "a time of day looks like 02:30, and is in UTC")?;
        Ok(TimeOfDay(time.duration_since(Time::midnight()).as_secs()))
    }
}

/// A positive duration, with one of PostgreSQL's units.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seconds(pub i64);

impl FromStr for Seconds {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Seconds, Self::Err> {
        let text = text.to_ascii_lowercase();
        let units = [("s", 1), ("min", 60), ("h", 3600), ("d", 86_400)];
        let with = |(unit, seconds): (&str, i64)| {
            let count: u32 = text.strip_suffix(unit)?.trim().parse().ok()?;
            (count > 0).then_some(Seconds(i64::from(count) * seconds))
        };
        (units.into_iter().find_map(with))
            .ok_or("a duration is a whole number above 0 with s, min, h or d, such as 6h")
    }
}

/// Spells a time as RFC 9557 does. That has no name for UTC, no space before a zone, and no number
/// of one digit.
fn respelled(text: &str) -> String {
    let text = Vec::from_iter(text.trim().to_ascii_uppercase().chars());
    let mut out = String::new();
    for run in text.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        match String::from_iter(run).trim() {
            "" => out.push('T'),
            "UTC" => out.push('Z'),
            digit if matches!(run, ['0'..='9']) && !out.ends_with('.') => out.extend(["0", digit]),
            other => out.push_str(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_psql_date_and_waldump_write_it() {
        for text in [
            "2027-01-31 13:05:00.25+00",
            "2027-01-31 13:05:00.250000 UTC",
            "2027-01-31t13:05:00.250000999z",
            "2027-01-31  18:35:00.25 +0530",
            "2027-01-31T09:35:00.25-03:30",
            "2027-02-01 01:05:00.25+12",
        ] {
            assert_eq!(text.parse(), Ok(Moment(1_801_400_700_250_000)), "{text}");
        }
        let shown = |text: &str| text.parse::<Moment>().map(|moment| moment.to_string());
        assert_eq!(
            shown("2028-03-01 0:30+1"),
            Ok("2028-02-29 23:30:00+00".into())
        );
        assert_eq!(
            shown("2027-1-5 13:05:00.5 utc"),
            Ok("2027-01-05 13:05:00.500000+00".into())
        );
        for text in [
            "2027-01-31 13:05:00",
            "2027-01-31",
            "2027-01-31 13-05",
            "2027-02-29 13:05+00",
            "2027-01-31 13:05 CET",
            "2027-01-31 13:05 UTC+1",
            "2027-01-31 13:05:00.ää+00",
        ] {
            assert!(shown(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_of_day_has_no_zone() {
        let seconds = |text: &str| text.parse::<TimeOfDay>().ok().map(|time| time.0);
        assert_eq!(["2:30", "02:30:05"].map(seconds), [Some(9000), Some(9005)]);
        assert_eq!(["2", "24:00", "02:30+01"].map(seconds), [None; 3]);
    }

    #[test]
    fn a_duration_needs_its_unit() {
        assert_eq!("90 MIN".parse(), Ok(Seconds(5400)));
        assert_eq!("14d".parse(), Ok(Seconds(14 * 86_400)));
        for text in ["14", "0h", "-1d", "1.5h", "1m", "5ms"] {
            assert!(text.parse::<Seconds>().is_err(), "{text}");
        }
    }
}
