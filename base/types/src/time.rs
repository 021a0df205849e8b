//! Compares readings of wall clocks, and formats them for people.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

/// A civil time, since jiff's timestamps stop a day before the year 9999 does. A certificate that never expires has its last second.
const UNIX_EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Readings of wall clocks that differ by more microseconds mean that a clock is wrong, or has jumped. Apply depends on it (law 4).
pub const CLOCK_JUMP_US: u64 = 10_000_000;

/// Whether a time that came before `now_us` is so much later than it that a wrong clock has made one of the two.
pub fn is_far_ahead(earlier_us: u64, now_us: u64) -> bool {
    earlier_us.saturating_sub(now_us) > CLOCK_JUMP_US
}

/// Microseconds since 1970 in UTC, to the second: `2026-11-20T14:02:31Z`. A time after the year 9999 is printed as that year's last second.
pub fn rfc3339(us: u64) -> String {
    let since = SignedDuration::from_secs((us / 1_000_000).cast_signed());
    UNIX_EPOCH.saturating_add(since).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::rfc3339;

    #[test]
    fn times_are_printed_in_utc() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(951_782_399_000_000), "2000-02-28T23:59:59Z");
        assert_eq!(rfc3339(951_782_400_000_000), "2000-02-29T00:00:00Z");
        assert_eq!(rfc3339(951_782_400_999_999), "2000-02-29T00:00:00Z");
        assert_eq!(rfc3339(1_795_183_351_000_000), "2026-11-20T14:02:31Z");
        assert_eq!(rfc3339(1_795_183_351_999_999), "2026-11-20T14:02:31Z");
        assert_eq!(rfc3339(4_107_542_399_000_000), "2100-02-28T23:59:59Z");
        assert_eq!(rfc3339(253_402_300_798_000_000), "9999-12-31T23:59:58Z");
        assert_eq!(rfc3339(u64::MAX), "9999-12-31T23:59:59Z");
    }
}
