//! Which version has introduced each entry and message of zones (law 4).

use super::{MeetingKind, MoveChange, MoveEnd, Obstacle, Order, PartOp, Premise, TransferOrder, ZONES_SINCE, ZoneChange};

/// The version from which a transfer can carry a renamed file.
pub const CARRIES_SINCE: u32 = 4;

impl ZoneChange {
    pub fn since(&self) -> u32 {
        match self {
            ZoneChange::Move(MoveChange::Carry { .. } | MoveChange::Ready { .. }) => CARRIES_SINCE,
            ZoneChange::Obey { order: Order::Transfer(TransferOrder::Room(_)), .. } => CARRIES_SINCE,
            ZoneChange::Move(MoveChange::End { end: MoveEnd::Done { stayed, .. }, .. }) => {
                stayed.iter().map(|(.., obstacle)| obstacle.since()).fold(ZONES_SINCE, u32::max)
            }
            _ => ZONES_SINCE,
        }
    }
}

impl PartOp {
    pub fn since(&self) -> u32 {
        match self {
            PartOp::Carry(_) => CARRIES_SINCE,
            _ => ZONES_SINCE,
        }
    }
}

impl Premise {
    pub fn since(&self) -> u32 {
        match self {
            Premise::Carried(_) => CARRIES_SINCE,
            _ => ZONES_SINCE,
        }
    }
}

impl Obstacle {
    fn since(self) -> u32 {
        match self {
            Obstacle::Refused(_) => CARRIES_SINCE,
            _ => ZONES_SINCE,
        }
    }
}

impl MeetingKind {
    pub fn since(self) -> u32 {
        match self {
            MeetingKind::IfSmall => CARRIES_SINCE,
            _ => ZONES_SINCE,
        }
    }
}
