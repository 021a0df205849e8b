//! The clock by which clients and nodes measure the time since their last contact, and the wall clock, whose jumps that one shows.

use farshore_types::{CLOCK_JUMP_US, LocalTime, counted};

/// A wall clock that has jumped, and has not gone back, counts as right after so long.
const SETTLES_US: u64 = 600_000_000;
/// A jump is told for so long.
const TOLD_US: u64 = 3_600_000_000;

/// Microseconds on CLOCK_BOOTTIME, which counts the time for which the machine was suspended and never goes back (law 6).
pub fn boot_us() -> LocalTime {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a valid timespec for the call to fill.
    let failed = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut time) };
    assert_eq!(failed, 0, "CLOCK_BOOTTIME exists since Linux 2.6.39");
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// Microseconds since 1970 on the wall clock. It can jump, so leases and delays are never counted on it (law 6). It serves stamps,
/// display, and dates: a token's expiry, and the ages of backups.
pub fn wall_us() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64)
}

/// Finds the jumps of a wall clock by comparing it with the boot clock.
#[derive(Clone, Debug, Default)]
pub struct JumpWatch {
    /// The wall clock less the boot clock: at the last reading, and when the clock last counted as right.
    offsets: Option<(i64, i64)>,
    /// When the clock last jumped, and how far it was then or before from the time that counted as right.
    last: Option<(LocalTime, i64)>,
    jumps: u64,
}

impl JumpWatch {
    /// Takes a reading of both clocks.
    pub fn read(&mut self, wall_us: u64, boot_us: LocalTime) {
        let offset = wall_us.cast_signed().wrapping_sub(boot_us.cast_signed());
        let (before, mut right) = self.offsets.unwrap_or((offset, offset));
        let is_away = offset.abs_diff(right) > CLOCK_JUMP_US;
        if offset.abs_diff(before) > CLOCK_JUMP_US {
            self.last = Some((boot_us, if is_away { offset } else { before }.wrapping_sub(right)));
            self.jumps += 1;
        }
        if !is_away || self.last.is_none_or(|(at, _)| boot_us.saturating_sub(at) > SETTLES_US) {
            right = offset;
        }
        self.offsets = Some((offset, right));
    }

    /// How many jumps it has seen.
    pub fn jumps(&self) -> u64 {
        self.jumps
    }

    /// Whether the clock has jumped a short while ago, and has not gone back.
    pub fn is_in_doubt(&self) -> bool {
        self.offsets.is_some_and(|(offset, right)| offset != right)
    }

    /// What an operator should know about the last jump, as the rest of a sentence about the clock.
    pub fn told(&self, boot_us: LocalTime) -> Option<String> {
        let (_, by_us) = self.last.filter(|(at, _)| boot_us.saturating_sub(*at) < TOLD_US)?;
        let seconds = (by_us.unsigned_abs() + 500_000) / 1_000_000;
        let units = [(86_400, "day"), (3600, "hour"), (60, "minute")];
        let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "second"));
        let (far, direction) = (counted((seconds + length / 2) / length, unit), if by_us > 0 { "ahead" } else { "back" });
        Some(format!("has jumped {far} {direction} within the last hour; check its time service"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const MONTH: u64 = 30 * 86_400 * SECOND;

    #[test]
    fn law_6_a_clock_that_jumps_is_in_doubt_until_it_returns_or_has_stayed() {
        let mut watch = JumpWatch::default();
        let mut read = |offset: u64, boot: u64| {
            watch.read(offset + boot, boot);
            (watch.is_in_doubt(), watch.jumps(), watch.told(boot).map(|told| told.split(" within").next().unwrap().to_owned()))
        };
        let told = |text: &str| Some(format!("has jumped {text}"));
        assert_eq!(read(9 * MONTH, 0), (false, 0, None));
        assert_eq!(read(9 * MONTH + 2 * SECOND, SECOND), (false, 0, None), "a time service corrects a little");
        assert_eq!(read(10 * MONTH, 2 * SECOND), (true, 1, told("30 days ahead")));
        assert_eq!(read(9 * MONTH, 7 * SECOND), (false, 2, told("30 days ahead")));
        assert_eq!(read(9 * MONTH - 90 * SECOND, 8 * SECOND), (true, 3, told("90 seconds back")));
        assert_eq!(read(9 * MONTH - 90 * SECOND, 9 * SECOND + SETTLES_US), (false, 3, told("90 seconds back")));
        assert_eq!(read(9 * MONTH - 90 * SECOND, 8 * SECOND + TOLD_US), (false, 3, None));
    }

    #[test]
    fn law_6_the_clock_runs_and_never_goes_back() {
        let began = boot_us();
        let mut last = began;
        while last < began + 1000 {
            let now = boot_us();
            assert!(now >= last);
            last = now;
        }
    }
}
