//! What the zones tell each other about a quota (law 43). Each grows only within its *share* of the limits, which it gets from zone 0.

use super::ZoneId;
use crate::LogIndex;
use crate::quota::{Amount, QuotaTarget};
use serde::{Deserialize, Serialize};

/// What one zone has of one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub share: Amount,
    pub used: Amount,
    /// By its journals.
    pub reserved: Amount,
}

impl Holding {
    pub fn taken(&self) -> Amount {
        self.used.plus(self.reserved)
    }
}

/// A request waits for a larger share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// The entry of its zone since which it waits.
    pub since: LogIndex,
    /// The share that it needs. A part in which it does not grow is 0.
    pub share: Amount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TallyLine {
    /// `is_alone` says that the quota's whole tree lies in this zone.
    Held { holding: Holding, demand: Option<Demand>, is_alone: bool },
    /// The quota's directory was removed for good.
    Gone,
}

/// A zone's report to zone 0, from the state at `index`, in which it had carried out so many `orders`. It may arrive late or twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub zone: ZoneId,
    pub index: LogIndex,
    pub orders: u64,
    pub lines: Vec<(QuotaTarget, TallyLine)>,
}

/// Zone 0 has collected all free room after the tally at `index`, and the zone could then have had this much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    pub index: LogIndex,
    pub most: Amount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareOrder {
    /// Raises the share to this amount.
    Grant(Amount),
    /// Takes the share away, except for the room that waiting requests have just got.
    Recall,
    /// Takes all of the share away.
    Revoke,
    Refuse(Shortage),
    /// Deletes the quota, because its directory is gone.
    End,
}

/// What zone 0 has on record about one zone and one quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub holding: Holding,
    /// The [`Demand::since`] of the zone's open demand.
    pub demand: Option<LogIndex>,
    /// The number of the last order about this quota, and whether zone 0 needs a tally from after it.
    pub order: u64,
    pub is_awaited: bool,
    /// What the other zones use.
    pub elsewhere: Amount,
    /// Of the other zones that have not given their shares back, the one whose last tally is the oldest.
    pub debtor: Option<ZoneId>,
}
