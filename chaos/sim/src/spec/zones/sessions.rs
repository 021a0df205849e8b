//! A session that holds a lock in one zone and writes in another, while zone 0 ends it and the volume fails over (laws 9 and 33).

use crate::spec::{Spec, Steps};

#[derive(Clone, Copy, Debug)]
pub struct Sessions {
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// The lock's zone ends a silent session by itself.
    ZoneExpires,
    /// The lock's zone frees the lock as soon as it copies the beginning of the end.
    FreedAtOnce,
    /// A client joins a zone without zone 0.
    JoinUnrecorded,
    /// Zone 0 lets a session join a zone after its end has begun.
    JoinWhileEnding,
    /// The client carries the join from zone 0 to the zone, so it may arrive after the end.
    JoinCarried,
    /// A zone checks the session when a request arrives, and not in apply.
    CheckedOnArrival,
    /// A client tells each zone only what it has seen in that zone.
    SeenByZone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The write was applied while the session did not have its lock.
    WriteWithoutLock,
    WriteAfterFailover,
    /// The lock was freed while the write was on its way.
    WriteFenced,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Lock,
    /// Zone 0 records that the session joins the write's zone, which copies that.
    Join,
    CopyJoin,
    Send,
    Apply,
    /// Zone 0 begins the session's end, the write's zone copies that, zone 0 finishes it, and the lock's zone copies that.
    BeginEnd,
    CopyEnd,
    FinishEnd,
    Free,
    /// The mirror closes a cut with all that has happened so far.
    Mirror,
    Failover,
    Reconnect,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Life {
    #[default]
    Alive,
    Ending,
    Ended,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Lock {
    #[default]
    Untaken,
    Held,
    Freed,
}

/// The shared state of the three zones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Volume {
    life: Life,
    has_joined: bool,
    lock: Lock,
    /// Whether the write's zone has a row for the session. It keeps none for one that has ended.
    is_known: bool,
    /// Whether that zone has copied zone 0's changes up to the beginning of the end.
    has_copied_end: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    primary: Volume,
    mirror: Volume,
    has_failed_over: bool,
    /// What the client has seen: its lock, and its row in the write's zone.
    has_seen_lock: bool,
    has_seen_join: bool,
    is_disconnected: bool,
    is_sent: bool,
    /// The lock at the time when the write was applied in the present epoch.
    written_under: Option<Lock>,
}

impl Sessions {
    fn client(&self, state: &State, steps: &mut Steps<Self>) {
        let (volume, is_connected) = (state.primary, !state.is_disconnected);
        steps.add(is_connected && !state.has_seen_lock && volume.lock == Lock::Untaken, Action::Lock, |next| {
            (next.primary.lock, next.has_seen_lock) = (Lock::Held, true);
        });
        let may_join = volume.life == Life::Alive || self.has(Plant::JoinWhileEnding);
        steps.add(is_connected && may_join, Action::Join, |next| next.primary.has_joined = true);
        steps.add(is_connected && state.has_seen_lock && volume.is_known, Action::Send, |next| {
            (next.is_sent, next.has_seen_join) = (true, true);
        });
        let lacks_lock = state.has_seen_lock && state.mirror.lock == Lock::Untaken && !self.has(Plant::SeenByZone);
        let lacks_join = state.has_seen_join && !state.mirror.is_known;
        steps.add(!lacks_lock && !lacks_join, Action::Reconnect, |next| next.is_disconnected = false);
    }

    fn zones(&self, state: &State, steps: &mut Steps<Self>) {
        let volume = state.primary;
        let is_next = !volume.has_copied_end || self.has(Plant::JoinCarried);
        let is_recorded = volume.has_joined || self.has(Plant::JoinUnrecorded);
        steps.add(is_recorded && is_next, Action::CopyJoin, |next| next.primary.is_known = true);
        steps.add(state.is_sent && (volume.is_known || self.has(Plant::CheckedOnArrival)), Action::Apply, |next| {
            (next.is_sent, next.written_under) = (false, Some(volume.lock));
        });
        steps.add(volume.life == Life::Alive, Action::BeginEnd, |next| next.primary.life = Life::Ending);
        steps.add(volume.life != Life::Alive && volume.has_joined, Action::CopyEnd, |next| {
            (next.primary.is_known, next.primary.has_copied_end) = (false, true);
        });
        let is_fenced = !volume.has_joined || volume.has_copied_end;
        steps.add(volume.life == Life::Ending && is_fenced, Action::FinishEnd, |next| next.primary.life = Life::Ended);
        let may_free = match volume.life {
            Life::Alive => self.has(Plant::ZoneExpires),
            Life::Ending => self.has(Plant::FreedAtOnce),
            Life::Ended => true,
        };
        steps.add(may_free, Action::Free, |next| next.primary.lock = Lock::Freed);
    }
}

impl Spec for Sessions {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        self.client(state, steps);
        self.zones(state, steps);
        steps.add(!state.has_failed_over, Action::Mirror, |next| next.mirror = state.primary);
        steps.add(!state.has_failed_over, Action::Failover, |next| {
            (next.primary, next.has_failed_over, next.is_disconnected) = (state.mirror, true, true);
            (next.is_sent, next.written_under) = (false, None);
        });
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        match fact {
            Fact::WriteWithoutLock => state.written_under.is_some_and(|lock| lock != Lock::Held),
            Fact::WriteAfterFailover => state.has_failed_over && state.mirror.lock == Lock::Held && state.written_under.is_some(),
            Fact::WriteFenced => state.is_sent && state.primary.lock == Lock::Freed,
        }
    }
}
