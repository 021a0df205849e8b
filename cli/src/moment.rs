//! Lengths of time on the command line, and points in time, which are microseconds since 1970.

use farshore_types::topology::units;
use farshore_wire::wall_us;
use jiff::civil::date;
use jiff::fmt::temporal::Pieces;
use std::time::Duration;

/// A longer wait is cut to this length, so that a clock can always hold its end: a hundred years.
const WAIT_SECONDS_MAX: u64 = 36_500 * 86_400;
/// Most digits of a second's fraction that jiff reads.
const FRACTION_DIGITS_MAX: usize = 9;

/// Reads a time with its zone, `now`, `yesterday`, or a duration, which means so long ago.
pub fn parse(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    let ago = units::parse_duration(match text {
        "now" => "0s",
        "yesterday" => "1d",
        _ => text.strip_suffix(" ago").unwrap_or(text),
    });
    if let Some(ago) = ago {
        return Ok(wall_us().saturating_sub(ago.as_micros().try_into().unwrap_or(u64::MAX)));
    }
    let text = as_iso_8601(text);
    let pieces = Pieces::parse(&text).map_err(|_| "write 2026-12-24T14:00:00Z, 2026-12-24T15:00+01:00, or `2h ago`")?;
    let (time, offset) = pieces.time().zip(pieces.to_numeric_offset()).ok_or(match pieces.time() {
        Some(_) => "it has no time zone; add Z for UTC, or an offset such as +01:00",
        None => "it has no time of day and no time zone; write for example 2026-12-24T00:00Z",
    })?;
    let local = pieces.date().to_datetime(time).duration_since(date(1970, 1, 1).at(0, 0, 0, 0));
    u64::try_from(local.as_micros() - i128::from(offset.seconds()) * 1_000_000).map_err(|_| "it is before 1970")
}

/// Rewrites the zones that `date` and git print, such as ` UTC` and ` +0100`, and drops the digits below a nanosecond.
fn as_iso_8601(text: &str) -> String {
    let mut text = match text.rsplit_once(' ') {
        Some((time, zone)) if time.contains(':') && ["UTC", "GMT", "Z"].contains(&zone.to_uppercase().as_str()) => {
            format!("{time}Z")
        }
        Some((time, zone)) if zone.starts_with(['+', '-']) => format!("{time}{zone}"),
        _ => text.to_owned(),
    };
    if let Some(start) = text.find('.').map(|point| point + 1) {
        let digits = text[start..].bytes().take_while(u8::is_ascii_digit).count();
        text.replace_range(start + digits.min(FRACTION_DIGITS_MAX)..start + digits, "");
    }
    text
}

/// Reads how long to wait. A bare number counts seconds.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let with_unit = if text.trim().parse::<f64>().is_ok() { format!("{text}s") } else { text.to_owned() };
    let whole = text.parse().ok().map(|seconds: u64| Duration::from_secs(seconds.min(WAIT_SECONDS_MAX)));
    whole.or_else(|| units::parse_duration(&with_unit)).ok_or("write for example 30s, 5m or 1h30m; a bare number counts seconds")
}

/// Reads how long to wait, which must not be 0. A bare number counts seconds.
pub fn positive_wait(text: &str) -> Result<Duration, &'static str> {
    Some(duration(text)?).filter(|time| !time.is_zero()).ok_or("it must be longer than 0; write for example 30s")
}

/// Reads a lifetime, which must not be 0. It needs its unit, because a bare number may be meant as days.
pub fn positive_duration(text: &str) -> Result<Duration, &'static str> {
    units::parse_duration(text).filter(|time| !time.is_zero()).ok_or("write for example 30s, 12h or 30d")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{bytes, seconds};
    use farshore_types::rfc3339;

    #[test]
    fn a_time_needs_its_zone() {
        for text in [
            "2026-01-01T14:00:00Z",
            "2026-01-01t14:00:00.0000000000001z",
            "2026-01-01T14:00Z",
            "2026-01-01 14:00 UTC",
            "2026-01-01T14:00:00 UTC",
            "2026-01-01T15:00+01:00",
            "2026-01-01 09:00:00 -0500",
        ] {
            assert_eq!(parse(text), Ok(1_767_276_000_000_000), "{text}");
        }
        assert_eq!(parse("1970-01-01T01:00:02.5+01:00"), Ok(2_500_000));
        assert_eq!(parse("9999-12-31T23:59:59Z"), Ok(253_402_300_799_000_000));
        for text in ["2026-12-24T14:00:00", "2026-12-24 14:00", "2026-12-24"] {
            assert!(parse(text).unwrap_err().contains("no time zone"), "{text}");
        }
        for text in ["14:00", "14:00:00", "30", "2026-12-24 14:00 CET", "1969-01-01T00:00:00Z"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_counts_back() {
        for (text, hours) in [("2h", 2), ("2h ago", 2), ("1 day ago", 24), ("yesterday", 24), ("now", 0)] {
            let (before, at) = (wall_us(), parse(text).unwrap());
            assert!((before..=wall_us()).contains(&(at + hours * 3_600_000_000)), "{text}");
        }
    }

    #[test]
    fn a_bare_wait_counts_seconds_and_a_bare_lifetime_is_refused() {
        assert_eq!(["30", "30s", "0.5min", "30.0"].map(duration), [Ok(Duration::from_secs(30)); 4]);
        assert_eq!(duration(&u64::MAX.to_string()), Ok(Duration::from_secs(WAIT_SECONDS_MAX)));
        assert!(duration("-1").is_err() && duration("inf").is_err() && positive_wait("0").is_err());
        assert!(positive_duration("30").is_err());
    }

    /// What is printed is rounded, so it is compared in its printed form.
    #[test]
    fn what_is_printed_is_read() {
        for figure in (0..50).flat_map(|power| [1_u64 << power, 3 << power, 1000 << power]) {
            let size = units::parse_size(&bytes(figure)).unwrap();
            assert!(size.0.abs_diff(figure) <= figure / 20, "{figure}");
            assert_eq!(units::parse_rate(&format!("{}/s", bytes(figure))), Some(size));
        }
        for age in [0.0, 0.12, 9.5, 41.7, 192.0, 3600.0, 7290.0, 40_000_000.0] {
            assert_eq!(seconds(duration(&seconds(age)).unwrap().as_secs_f64()), seconds(age));
            let exact = Duration::from_secs_f64(age);
            assert_eq!(duration(&format!("{exact:?}")), Ok(exact));
        }
        for at in [0, 951_782_400_000_000, 1_795_183_351_000_000] {
            assert_eq!(parse(&rfc3339(at)), Ok(at));
        }
    }
}
