//! Turns the requests of all clients into rates. Rates can be added over zones and across elections, which counters cannot.

use farshore_wire::usage::{Activity, Traffic};

/// The shortest time over which a rate is averaged.
const WINDOW_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct Meter {
    began_us: u64,
    counted: Activity,
    last: Traffic,
}

impl Meter {
    pub fn count(&mut self, now_us: u64, more: Activity) {
        self.rates(now_us);
        self.counted.count(more);
    }

    /// The rates of the last window that has ended.
    pub fn rates(&mut self, now_us: u64) -> Traffic {
        let span_us = now_us.saturating_sub(self.began_us);
        if span_us >= WINDOW_US {
            let Activity { changes, queries, written_bytes, .. } = std::mem::take(&mut self.counted);
            let [changes, queries, written_bytes] =
                [changes, queries, written_bytes].map(|count| count as f64 * 1e6 / span_us as f64);
            (self.began_us, self.last) = (now_us, Traffic { changes, queries, written_bytes });
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_that_of_the_last_window_and_falls_to_zero_without_requests() {
        let mut meter = Meter::default();
        (0..50)
            .for_each(|tenth| meter.count(tenth * 100_000, Activity { changes: 2, written_bytes: 100, ..Activity::default() }));
        assert_eq!(meter.rates(WINDOW_US), Traffic { changes: 20.0, queries: 0.0, written_bytes: 1000.0 });
        assert_eq!(meter.rates(2 * WINDOW_US), Traffic::default());
    }
}
