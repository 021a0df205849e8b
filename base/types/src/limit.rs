//! Decides how many transfers run at once, from the measured throughput. Clients use it for their own transfers, and a cluster's leader for
//! the copies of all its workers together. Pure.
//!
//! The limit starts at two transfers. Each short transfer that has met no queue adds one, as in TCP's slow start. Beyond that the limit
//! measures the total rate, lets more run, and measures again:
//! - While the rate grows almost in proportion, as it does where each transfer mostly waits for answers, the limit doubles.
//! - Where the rate grows less, the link saturated between the two limits, and the two rates give an estimate of that point.
//! - Where the rate grows by less than a tenth, the limit goes back, and the next attempt comes later.
//!
//! After a broken connection or throttling, the limit halves. Few transfers fill most lines; each one more would only delay the others and
//! all other traffic.
//!
//! Transfers that begin together share the line and end together. A far line is then idle while all of them wait for their answers, however
//! many they are. So long transfers are paced, as TCP paces its packets ([`AdaptiveLimit::pace`]).

use std::time::Duration;

/// A transfer's overhead on a line, counted in bytes: headers, and waiting. Without it the rate of very small blocks would be all noise.
pub const TRANSFER_COST: u64 = 4 << 10;
/// Transfers that run before anything was measured.
const FIRST: u32 = 2;
/// Growth of the rate that justifies more transfers.
const GROWTH: f64 = 1.1;
/// Growth of the rate, after doubling the limit, that justifies doubling it again.
const STEEP: f64 = 1.4;
/// Factor above the number of transfers that seems to saturate the link. Growth below [`GROWTH`] is not detected, so only this headroom
/// gains the last tenth of the bandwidth.
const HEADROOM: f64 = 1.5;
/// The longest pause between the beginnings of two transfers.
const GAP_MAX: Duration = Duration::from_millis(100);
/// Each transfer's duration has weight 1/`SMOOTHING` in the moving average, like a round trip in TCP (RFC 6298).
const SMOOTHING: u32 = 8;
/// How long a new limit acts before it is measured, and how long the measurement takes.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURE: Duration = Duration::from_secs(2);
/// Long transfers are acknowledged in waves. So a growth as small as [`GROWTH`] is measured over several of them, up to a bound.
const MEASURED_TRANSFERS: u32 = 4;
const MEASURE_MAX: Duration = Duration::from_secs(12);
/// The pause after a probe that gained nothing. Each further such probe doubles the pause.
const REST_MIN: Duration = Duration::from_secs(5);
const REST_MAX: Duration = Duration::from_secs(60);
/// Transfers that take less than [`QUICK`] cannot clog a line. Up to [`QUICK_MAX`] of them run without a measurement, so that a near
/// bucket is used fully at once.
const QUICK: Duration = Duration::from_millis(250);
const QUICK_MAX: u32 = 16;
/// A transfer has met no queue if it took less than this factor of the shortest one. That counts only for those that took less than
/// [`SHORT`], because on a thin link even the shortest one has waited for others.
const UNQUEUED: f64 = 1.25;
const SHORT: Duration = Duration::from_secs(1);

/// The adaptive limit. All times count from one arbitrary origin.
#[derive(Clone, Debug)]
pub struct AdaptiveLimit {
    limit: u32,
    max: u32,
    /// The limit before it was raised, and the rate then. `None` unless a higher limit is being probed.
    before: Option<(u32, f64)>,
    /// When the measurement began, and the work that was done by then.
    measured: Option<(Duration, u64)>,
    /// No measurement begins earlier.
    measure_from: Duration,
    rest: Duration,
    doubles: bool,
    /// Failures before this time count as part of the previous failure.
    broken_until: Duration,
    /// Smoothed time and size of a transfer. The size includes [`TRANSFER_COST`].
    took: Duration,
    bytes: u64,
    /// The time of the shortest transfer since the limit last held none back.
    shortest: Duration,
    /// When the next paced transfer may begin.
    next_begin: Duration,
}

impl AdaptiveLimit {
    /// For a link of unknown capacity. The limit is never above `max`.
    pub fn new(max: u32) -> AdaptiveLimit {
        AdaptiveLimit::beginning_with(FIRST, max)
    }

    /// For a link that is known to sustain `first` concurrent transfers.
    pub fn beginning_with(first: u32, max: u32) -> AdaptiveLimit {
        assert!(first > 0 && max > 0, "a limit of no transfers stops everything");
        AdaptiveLimit {
            limit: first.min(max),
            max,
            before: None,
            measured: None,
            measure_from: Duration::ZERO,
            rest: REST_MIN,
            doubles: true,
            broken_until: Duration::ZERO,
            took: Duration::ZERO,
            bytes: TRANSFER_COST,
            shortest: Duration::MAX,
            next_begin: Duration::ZERO,
        }
    }

    /// How many transfers may run at once.
    pub fn get(&self) -> u32 {
        self.limit
    }

    /// How long a transfer of so many bytes should wait, so that all that may run at once are spread over the time that one takes. One that is
    /// smaller than the recent ones delays the next by so much less.
    pub fn pace(&mut self, now: Duration, bytes: u64) -> Duration {
        if self.took < QUICK {
            return Duration::ZERO;
        }
        let (begin, share) = (self.next_begin.max(now), ((bytes + TRANSFER_COST) as f64 / self.bytes as f64).min(1.0));
        self.next_begin = begin + (self.took / self.limit).min(GAP_MAX).mul_f64(share);
        begin - now
    }

    /// To be called about every second. `work` is all that was moved so far. `is_full` says whether the limit holds transfers back;
    /// otherwise the rate says nothing about the line.
    pub fn look(&mut self, now: Duration, work: u64, is_full: bool) {
        if !is_full {
            if let Some((limit, _)) = self.before {
                self.set(limit, now + WARM_UP);
            }
            (self.measured, self.doubles, self.rest, self.shortest) = (None, true, REST_MIN, Duration::MAX);
            return;
        }
        match self.measured {
            None if now >= self.measure_from => self.measured = Some((now, work)),
            Some((since, done)) if now >= since + self.measurement() => {
                let rate = work.saturating_sub(done) as f64 / (now - since).as_secs_f64();
                self.adapt(rate, now);
            }
            _ => {}
        }
    }

    /// Discards the current measurement, because something other than this limit held transfers back. The next periodic call starts a new
    /// one.
    pub fn interrupt(&mut self) {
        self.measured = None;
    }

    /// How long a measurement takes.
    fn measurement(&self) -> Duration {
        if self.doubles { MEASURE } else { (self.took * MEASURED_TRANSFERS).clamp(MEASURE, MEASURE_MAX) }
    }

    fn adapt(&mut self, rate: f64, now: Duration) {
        let growth = self.before.map(|(_, before)| rate / before.max(1.0));
        match (self.before, growth) {
            // Many transfers indicate a high-latency link, to which the next arm gives headroom.
            (Some((limit, _)), Some(growth)) if growth < GROWTH && !(self.doubles && limit > QUICK_MAX) => {
                self.pause_probing(limit, now)
            }
            (Some((limit, _)), Some(growth)) if growth < STEEP && self.doubles => {
                let full = (f64::from(limit) * growth.max(1.0) * HEADROOM).ceil() as u32;
                self.pause_probing(full.min(self.limit), now);
            }
            _ => {
                let more = if self.doubles { self.limit } else { (self.limit / 2).max(1) };
                let before = (self.limit, rate);
                self.set((self.limit + more).min(self.max), now + WARM_UP);
                self.before = Some(before);
            }
        }
    }

    /// Sets the limit and stops probing for a while.
    fn pause_probing(&mut self, limit: u32, now: Duration) {
        self.set(limit, now + self.rest);
        self.doubles = false;
        self.rest = (self.rest * 2).min(REST_MAX);
    }

    fn set(&mut self, limit: u32, measure_from: Duration) {
        (self.limit, self.measure_from, self.before, self.measured) = (limit, measure_from, None, None);
    }

    /// A transfer of so many bytes has succeeded.
    pub fn succeeded(&mut self, now: Duration, (bytes, took): (u64, Duration), is_full: bool) {
        self.took = (self.took * (SMOOTHING - 1) + took) / SMOOTHING;
        self.bytes = (self.bytes * u64::from(SMOOTHING - 1) + bytes + TRANSFER_COST) / u64::from(SMOOTHING);
        self.shortest = self.shortest.min(took);
        let is_unqueued = self.doubles && took < SHORT && took < self.shortest.mul_f64(UNQUEUED);
        if is_full && self.limit < self.max && (is_unqueued || (took < QUICK && self.limit < QUICK_MAX)) {
            self.set(self.limit + 1, now + WARM_UP);
        }
    }

    /// A connection broke, or the bucket asked to slow down.
    pub fn broke(&mut self, now: Duration) {
        if now >= self.broken_until {
            self.set((self.limit / 2).max(1), now + REST_MIN);
            self.doubles = false;
            self.broken_until = now + REST_MIN;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(10);
    /// The most that one connection has on the way, as with Linux's usual buffers.
    const WINDOW: f64 = (4 << 20) as f64;
    const MAX: u32 = 128;

    /// Transfers of one block each over a line that they share.
    struct Line {
        bytes_per_second: f64,
        delay: Duration,
        block: f64,
    }

    impl Line {
        /// Time of a transfer that is not spent on sending: the next lease, and the answer.
        fn overhead(&self) -> Duration {
            self.delay * 2 + Duration::from_millis(50)
        }

        /// The bytes a second that [`MAX`] transfers could move.
        fn possible(&self) -> f64 {
            // Beside the overhead, the mean of what `run` adds to it, and the step in which the end is noticed.
            let each = (self.overhead() + 3 * STEP).as_secs_f64() + self.block * self.delay.as_secs_f64() / WINDOW;
            self.bytes_per_second.min(f64::from(MAX) * self.block / each)
        }

        /// Runs transfers for two minutes. Returns the bytes a second of the second minute, and the limit at its end.
        fn run(&self, limit: &mut AdaptiveLimit) -> (f64, u32) {
            const MINUTE: Duration = Duration::from_secs(60);
            let mut running: Vec<(Duration, f64, Duration)> = vec![];
            let (mut now, mut look) = (Duration::ZERO, Duration::ZERO);
            let (mut done, mut first_minute) = (0.0, 0.0);
            while now < 2 * MINUTE {
                while running.len() < limit.get() as usize {
                    // Blocks do not begin all at the same moment.
                    let jitter = STEP * (running.len() as u32 * 7 % 5);
                    let began = now + limit.pace(now, self.block as u64);
                    running.push((began + self.overhead() + jitter, self.block, began));
                }
                let mut left = self.bytes_per_second * STEP.as_secs_f64();
                let mut sending = running.iter().filter(|(from, ..)| *from <= now).count() as f64;
                for (_, block, _) in running.iter_mut().filter(|(from, ..)| *from <= now) {
                    let window = WINDOW * STEP.as_secs_f64() / self.delay.as_secs_f64().max(0.001);
                    let part = (left / sending).min(window).min(*block);
                    (*block, left, sending, done) = (*block - part, left - part, sending - 1.0, done + part);
                }
                now += STEP;
                running.retain(|(_, block, began)| {
                    if *block < 1.0 {
                        // The worker does not count the way of the lease.
                        limit.succeeded(now, (self.block as u64, now - *began - self.delay - Duration::from_millis(50)), true);
                    }
                    *block >= 1.0
                });
                if now >= look {
                    look += Duration::from_secs(1);
                    limit.look(now, done as u64, true);
                }
                if now == MINUTE {
                    first_minute = done;
                }
            }
            ((done - first_minute) / MINUTE.as_secs_f64(), limit.get())
        }
    }

    #[test]
    fn after_a_minute_every_line_is_nine_tenths_full() {
        for bytes_per_second in [64 << 10, 1 << 20, 100 << 20] {
            for delay in [0, 80, 250, 500] {
                for block in [4 << 10, 4 << 20] {
                    let line = Line {
                        bytes_per_second: f64::from(bytes_per_second),
                        delay: Duration::from_millis(delay),
                        block: f64::from(block),
                    };
                    let (rate, limit) = line.run(&mut AdaptiveLimit::new(MAX));
                    let share = rate / line.possible();
                    let what = format!("{bytes_per_second} B/s, {delay} ms, blocks of {block}: {share:.2}, {limit} at once");
                    assert!(share >= 0.9, "{what}");
                    assert!(limit <= 8 || block < 1 << 20 || bytes_per_second > 1 << 20, "{what}: far more than the line needs");
                }
            }
        }
    }

    #[test]
    fn waves_of_acknowledgements_on_a_full_line_are_not_taken_for_growth() {
        for period in [3.1, 3.7, 4.3, 4.9] {
            let mut limit =
                AdaptiveLimit { took: Duration::from_secs(3), doubles: false, ..AdaptiveLimit::beginning_with(48, MAX) };
            for second in 1..3600 {
                // The rate swings by 30 % around that of the line.
                let (time, angular) = (second as f64, std::f64::consts::TAU / period);
                limit.look(Duration::from_secs(second), (1e8 * (time + 0.3 * (time * angular).sin() / angular)) as u64, true);
                assert!(limit.get() <= 72, "{} at second {second}, with waves of {period} s", limit.get());
            }
        }
    }

    #[test]
    fn a_break_halves_the_limit_once_however_many_transfers_it_ends() {
        let mut limit = AdaptiveLimit { limit: 64, ..AdaptiveLimit::new(MAX) };
        let at = Duration::from_secs;
        for transfer in 0..64 {
            limit.broke(at(100) + Duration::from_millis(transfer));
        }
        assert_eq!(limit.get(), 32);
        for second in 1..100 {
            limit.broke(at(100 + 5 * second));
        }
        assert_eq!(limit.get(), 1, "something always runs");
        limit.succeeded(at(700), (0, Duration::from_millis(5)), true);
        assert_eq!(limit.get(), 2);
    }

    #[test]
    fn an_attempt_during_which_the_work_ran_out_is_taken_back() {
        let mut limit = AdaptiveLimit::new(MAX);
        let at = Duration::from_secs;
        (1..=3).for_each(|second| limit.look(at(second), second << 20, true));
        assert_eq!(limit.get(), 4);
        limit.look(at(4), 4 << 20, false);
        assert_eq!(limit.get(), 2);
    }

    #[test]
    fn long_transfers_begin_one_after_another_and_quick_ones_at_once() {
        let waits = |took_ms| {
            let mut limit = AdaptiveLimit { took: Duration::from_millis(took_ms), ..AdaptiveLimit::beginning_with(40, MAX) };
            [0, 0, 0, 9].map(|second| limit.pace(Duration::from_secs(second), 0).as_millis())
        };
        assert_eq!([20, 2000, 60_000].map(waits), [[0; 4], [0, 50, 100, 0], [0, 100, 200, 0]]);
    }

    #[test]
    fn small_transfers_after_large_ones_hardly_wait() {
        let mut limit = AdaptiveLimit::beginning_with(16, MAX);
        (0..20).for_each(|_| limit.succeeded(Duration::ZERO, (4 << 20, Duration::from_secs(3)), false));
        assert!((0..100).map(|_| limit.pace(Duration::ZERO, 4 << 10)).max().unwrap() < GAP_MAX);
    }

    #[test]
    fn each_short_transfer_adds_one_until_they_queue() {
        // Each transfer takes its round trips, or its share of a line that carries so many in that time.
        let reached = |trips_ms: u64, carried: u32| {
            let mut limit = AdaptiveLimit::new(MAX);
            for _ in 0..MAX {
                let took = Duration::from_millis(trips_ms) * limit.get().max(carried) / carried;
                limit.succeeded(Duration::ZERO, (4 << 10, took), true);
            }
            limit.get()
        };
        assert_eq!([reached(300, 1000), reached(300, 40), reached(5, 1), reached(2000, 1000)], [MAX, 50, QUICK_MAX, FIRST]);
    }
}
