//! Estimates the cluster's clock. Changes that the client sends later, such as written data, get their timestamps from this
//! estimate and not from the local wall clock.
//!
//! Every frame carries its send time on the leader's clock. The leader's clock shows that time or a later one when the frame arrives.
//! So the estimate is behind the leader's clock by the shortest delay of the last frames. It is never ahead of that clock, and
//! never behind an answer that has arrived. When that clock goes far back, the estimate begins anew (law 6).

use farshore_types::{Locked, LogTime, Timestamp, is_far_ahead};
use std::sync::Mutex;

/// Length of a sampling period, in microseconds. A frame's sample counts for one to two periods. Two clocks drift apart by some
/// milliseconds in this time.
const PERIOD_US: u64 = 60_000_000;

/// The leader's clock less the boot clock, in microseconds.
type Difference = i64;

#[derive(Debug, Default)]
struct State {
    /// The greatest difference in the present period, which began at `began_us`, and in the one before.
    now: Option<Difference>,
    before: Option<Difference>,
    began_us: u64,
    /// The latest timestamp that this clock has issued or observed.
    last: u64,
    /// The time of the last frame.
    leader_us: u64,
}

impl State {
    fn follow(&mut self, leader_us: u64) {
        if leader_us == 0 {
            return;
        }
        if is_far_ahead(self.leader_us, leader_us) {
            *self = State { began_us: self.began_us, ..State::default() };
        }
        self.leader_us = leader_us;
    }

    fn estimate(&self, boot_us: u64) -> Option<u64> {
        self.now.max(self.before).map(|difference| boot_us.saturating_add_signed(difference))
    }
}

/// The estimate of the leader's clock. Callers pass the current boot clock time.
#[derive(Debug, Default)]
pub(super) struct ClusterClock(Mutex<State>);

impl ClusterClock {
    /// Begins a connection, whose leader may have another clock than the last one.
    pub fn begin(&self, leader_us: u64, boot_us: u64) {
        let mut state = self.0.locked();
        state.follow(leader_us);
        (state.now, state.before, state.began_us) = (difference(leader_us, boot_us), None, boot_us);
    }

    /// Records the timestamp of a frame that has just arrived.
    pub fn on_frame(&self, leader_us: u64, boot_us: u64) {
        let mut state = self.0.locked();
        state.follow(leader_us);
        if boot_us.saturating_sub(state.began_us) >= PERIOD_US {
            (state.before, state.now, state.began_us) = (state.now, None, boot_us);
        }
        state.now = state.now.max(difference(leader_us, boot_us));
    }

    /// Records the time of a change that the cluster has answered. This client's next changes come after that time.
    pub fn observe(&self, changed: Timestamp) {
        if let Some(time) = changed.to_log_time() {
            let mut state = self.0.locked();
            state.last = state.last.max(time.0);
        }
    }

    /// The time of a change that is made now. Results increase strictly.
    pub fn now(&self, boot_us: u64) -> LogTime {
        let mut state = self.0.locked();
        // Nothing can be changed before the first frame, so the wall clock is never asked.
        let estimate = state.estimate(boot_us).unwrap_or_else(farshore_wire::wall_us);
        state.last = if is_far_ahead(state.last, estimate) { estimate } else { estimate.max(state.last + 1) };
        LogTime(state.last)
    }
}

/// `None` for a frame without a time.
fn difference(leader_us: u64, boot_us: u64) -> Option<Difference> {
    (leader_us > 0).then(|| (leader_us as Difference).saturating_sub(boot_us as Difference))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    /// The leader's clock when the boot clock shows 0.
    const LEADER: u64 = 1_790_000_000 * SECOND;

    #[test]
    fn law_6_the_quickest_frame_says_what_time_it_is_at_the_leader() {
        let clock = ClusterClock::default();
        clock.begin(LEADER, 300);
        assert_eq!(clock.now(500).0, LEADER + 200);
        clock.on_frame(LEADER + 1000, 1020);
        clock.on_frame(LEADER + 2000, 9000);
        assert_eq!(clock.now(10_000).0, LEADER + 9980, "the second frame took 20 µs");
        assert_eq!(clock.now(10_000).0, LEADER + 9981, "no two changes have the same time");
        clock.on_frame(0, 10_000);
        assert_eq!(clock.now(20_000).0, LEADER + 19_980, "a frame without a time says nothing");
    }

    #[test]
    fn clocks_that_drift_apart_are_compared_anew() {
        let clock = ClusterClock::default();
        clock.begin(LEADER, 0);
        for period in 1..=3 {
            // This machine's clock is fast by a millisecond a period.
            let boot = period * PERIOD_US;
            clock.on_frame(LEADER + boot - period * 1000, boot);
        }
        assert_eq!(clock.now(3 * PERIOD_US).0, LEADER + 3 * PERIOD_US - 2000);
    }

    #[test]
    fn what_is_done_comes_after_what_was_answered_also_at_a_leader_whose_clock_is_behind() {
        let clock = ClusterClock::default();
        clock.begin(LEADER, 0);
        let before = clock.now(SECOND);
        clock.begin(LEADER - 3 * SECOND, SECOND);
        assert_eq!(clock.now(SECOND).0, before.0 + 1);
        clock.observe(Timestamp::from_log_time(LogTime(LEADER + 5 * SECOND)));
        clock.observe(Timestamp { secs: -1, nanos: 1 });
        assert_eq!(clock.now(SECOND).0, LEADER + 5 * SECOND + 1);
    }

    #[test]
    fn law_6_times_are_right_again_when_the_leader_s_clock_is() {
        let (clock, ahead) = (ClusterClock::default(), LEADER + 2_592_000 * SECOND);
        clock.begin(LEADER, 0);
        clock.on_frame(ahead, SECOND);
        assert_eq!(clock.now(SECOND).0, ahead);
        clock.on_frame(LEADER + 2 * SECOND, 2 * SECOND);
        clock.observe(Timestamp::from_log_time(LogTime(ahead)));
        assert_eq!(clock.now(3 * SECOND).0, LEADER + 3 * SECOND);
    }
}
