//! Lengths of time on the command line, and points in time, which are microseconds since 1970.

use farshore_types::topology::units;
use farshore_wire::wall_us;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Reads a time of RFC 3339, or a duration, which means so long ago.
pub fn parse(text: &str) -> Result<u64, &'static str> {
    let ago = units::parse_duration(text).map(|ago| wall_us().saturating_sub(ago.as_micros().try_into().unwrap_or(u64::MAX)));
    let dated = || u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1000).ok();
    ago.or_else(dated).ok_or("write 2026-12-24T14:00:00Z or 2026-12-24T15:00:00+01:00, or 2h for two hours ago")
}

/// Reads a length of time.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    units::parse_duration(text).ok_or("write for example 30s, 5m or 2h")
}

/// Reads a length of time that is not 0.
pub fn positive_duration(text: &str) -> Result<Duration, &'static str> {
    duration(text).ok().filter(|time| !time.is_zero()).ok_or("write for example 30s, 12h or 30d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone_and_a_duration_counts_back() {
        assert_eq!(parse("1970-01-01T01:00:02.5+01:00"), Ok(2_500_000));
        assert!(parse("1h").is_ok_and(|at| at < wall_us()));
        assert!(["14:00", "2026-12-24T14:00:00", "1969-01-01T00:00:00Z"].iter().all(|text| parse(text).is_err()));
    }
}
