//! One quota whose limit zone 0 divides between two zones. Any order and any report can arrive late or again, as from a deposed leader.

use crate::spec::{Spec, Steps};

const LIMIT: u8 = 2;
/// Most orders to one zone.
const ORDERS: usize = 3;

#[derive(Clone, Copy, Debug)]
pub struct Shares {
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// Zone 0 counts room as free when it has ordered a lower share.
    FreedAtOrder,
    /// A zone takes an order that is older than its last one.
    EarlierOrder,
    /// Zone 0 takes a report that does not answer its last order.
    EarlierReport,
    /// A zone gives up room that it has used, or that a journal has reserved.
    BelowUse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    Exceeded,
    /// One zone has had the whole limit as its share, and now the other one uses all of it.
    AllRoomMoved,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Zone 0 commits its next order.
    Order {
        zone: usize,
        share: u8,
    },
    TakeOrder {
        zone: usize,
        number: usize,
    },
    TakeReport {
        zone: usize,
        number: usize,
    },
    Use(usize),
    Free(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Zone {
    /// In zone 0: the most that this zone can have as its share.
    booked: u8,
    orders: [Option<u8>; ORDERS],
    /// The share that the zone had after each order that it has taken.
    reports: [Option<u8>; ORDERS],
    share: u8,
    used: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    zones: [Zone; 2],
}

impl Shares {
    fn first_zone(&self, state: &State, zone: usize, steps: &mut Steps<Self>) {
        let own = state.zones[zone];
        let ordered = own.orders.iter().flatten().count();
        for share in 0..=LIMIT.saturating_sub(state.zones[1 - zone].booked) {
            steps.add(ordered < ORDERS && share != own.booked, Action::Order { zone, share }, |next| {
                next.zones[zone].orders[ordered] = Some(share);
                next.zones[zone].booked = if self.has(Plant::FreedAtOrder) { share } else { share.max(own.booked) };
            });
        }
        for (number, share) in (0..ORDERS).filter_map(|number| Some((number, own.reports[number]?))) {
            steps.add(number + 1 == ordered || self.has(Plant::EarlierReport), Action::TakeReport { zone, number }, |next| {
                next.zones[zone].booked = share;
            });
        }
    }

    fn further_zone(&self, state: &State, zone: usize, steps: &mut Steps<Self>) {
        let own = state.zones[zone];
        for (number, share) in (0..ORDERS).filter_map(|number| Some((number, own.orders[number]?))) {
            let is_new = own.reports[number..].iter().all(Option::is_none);
            steps.add(is_new || self.has(Plant::EarlierOrder), Action::TakeOrder { zone, number }, |next| {
                let share = if self.has(Plant::BelowUse) { share } else { share.max(own.used) };
                (next.zones[zone].share, next.zones[zone].reports[number]) = (share, Some(share));
            });
        }
        steps.add(own.used < own.share, Action::Use(zone), |next| next.zones[zone].used += 1);
        steps.add(own.used > 0, Action::Free(zone), |next| next.zones[zone].used -= 1);
    }
}

impl Spec for Shares {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        for zone in 0..2 {
            self.first_zone(state, zone, steps);
            self.further_zone(state, zone, steps);
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        let [one, other] = state.zones;
        match fact {
            Fact::Exceeded => one.used + other.used > LIMIT,
            Fact::AllRoomMoved => one.reports.contains(&Some(LIMIT)) && other.used == LIMIT,
        }
    }
}
