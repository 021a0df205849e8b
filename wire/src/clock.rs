//! The clock by which clients and nodes measure the time since their last contact.

use farshore_types::LocalTime;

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

#[cfg(test)]
mod tests {
    use super::boot_us;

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
