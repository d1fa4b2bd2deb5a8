//! Times and durations as users and `pg_waldump` write them.

use std::fmt;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};
use time::{Date, Month, OffsetDateTime, Time, UtcOffset};

const MICROS: i64 = 1_000_000;

/// Seconds since 1970.
pub fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs().cast_signed())
}

/// Microseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment(i64);

impl Moment {
    pub fn of_seconds(seconds: i64) -> Moment {
        Moment(seconds.saturating_mul(MICROS))
    }

    fn parse(text: &str) -> Option<Moment> {
        let text = text.to_ascii_uppercase();
        let (date, rest) = text.split_once([' ', 'T'])?;
        let rest = rest.trim_start();
        let (clock, zone) = rest.split_at(rest.find([' ', '+', '-', 'Z', 'U'])?);
        let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
        let [year, month, day] = numbers(date, '-', 3)?;
        let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
        let date = Date::from_calendar_date(year.into(), month, day.try_into().ok()?).ok()?;
        let fraction = format!("{fraction:0<6}");
        let micros = is_digits(&fraction).then(|| fraction[..6].parse().ok())??;
        let clock = time_of_day(clock)?.replace_microsecond(micros).ok()?;
        let moment = OffsetDateTime::new_in_offset(date, clock, offset(zone.trim())?);
        Some(Moment(moment.unix_timestamp() * MICROS + i64::from(micros)))
    }
}

/// A zone is required, because machines and their operators seldom have the same.
impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Moment, Self::Err> {
        Moment::parse(text).ok_or("a time looks like 2027-01-31 14:05:00+01, with its zone")
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = OffsetDateTime::from_unix_timestamp(self.0.div_euclid(MICROS))
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let (hour, minute, second) = at.to_hms();
        write!(f, "{} {hour:02}:{minute:02}:{second:02}", at.date())?;
        match self.0.rem_euclid(MICROS) {
            0 => f.write_str("+00"),
            micros => write!(f, ".{micros:06}+00"),
        }
    }
}

/// Seconds after midnight.
pub struct TimeOfDay(pub i64);

impl FromStr for TimeOfDay {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TimeOfDay, Self::Err> {
        let time = time_of_day(text).ok_or("a time of day looks like 02:30, and is in UTC")?;
        Ok(TimeOfDay((time - Time::MIDNIGHT).whole_seconds()))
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

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// From `least` to three numbers. Those that are missing are 0.
fn numbers(text: &str, separator: char, least: usize) -> Option<[u16; 3]> {
    let (parts, mut all) = (Vec::from_iter(text.split(separator)), [0; 3]);
    for (place, part) in all.iter_mut().zip(&parts) {
        *place = is_digits(part).then(|| part.parse().ok())??;
    }
    (least..=3).contains(&parts.len()).then_some(all)
}

fn time_of_day(text: &str) -> Option<Time> {
    let [hour, minute, second] = numbers(text, ':', 2)?.map(|part| u8::try_from(part).ok());
    Time::from_hms(hour?, minute?, second?).ok()
}

fn offset(zone: &str) -> Option<UtcOffset> {
    let (sign, rest) = match zone.split_at_checked(1)? {
        _ if matches!(zone, "Z" | "UTC") => return Some(UtcOffset::UTC),
        ("+", rest) => (1, rest),
        ("-", rest) => (-1, rest),
        _ => return None,
    };
    let [hours, minutes, seconds] = match numbers(rest, ':', 1)? {
        [both, ..] if rest.len() == 4 && is_digits(rest) => [both / 100, both % 100, 0],
        parts => parts,
    }
    .map(|part| i8::try_from(part).ok().map(|part| sign * part));
    UtcOffset::from_hms(hours?, minutes?, seconds?).ok()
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
        for text in [
            "2027-01-31 13:05:00",
            "2027-01-31",
            "2027-02-29 13:05+00",
            "2027-01-31 13:05 CET",
            "2027-01-31 13:05 UTC+1",
            "2027-01-31 13:05:00.ää+00",
        ] {
            assert!(shown(text).is_err(), "{text}");
        }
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
