//! Keeps law 9 across zones. Pure.
//!
//! Each zone compares only its own log with what a client has seen. A failover may have lost what the client has read in one zone, while
//! another zone would take a change that depends on it. So in a new epoch the client uses no zone until all that it has used have welcomed it.

use farshore_types::Rank;
use farshore_types::zone::ZoneId;
use std::collections::BTreeMap;

/// The epochs in which the zones have last welcomed a client, since it began its present history.
#[derive(Clone, Debug, Default)]
pub struct Histories {
    first: Option<Rank>,
    further: BTreeMap<ZoneId, Rank>,
}

impl Histories {
    /// Zone 0 has welcomed the client. Returns `false` if the client must leave its history, because a zone that it has used is gone.
    #[must_use]
    pub fn first_welcomed(&mut self, rank: Rank, zone_count: u16) -> bool {
        let has_all = self.further.keys().all(|zone| zone.0 < zone_count);
        self.first = has_all.then_some(rank);
        has_all
    }

    /// A further zone has welcomed the client. Returns `false` if zone 0 has done so in another epoch; the connection must not be used then.
    #[must_use]
    pub fn welcomed(&mut self, zone: ZoneId, rank: Rank) -> bool {
        let is_current = self.first == Some(rank);
        if is_current {
            self.further.insert(zone, rank);
        }
        is_current
    }

    /// The client goes on with the session of another process, which has used this zone.
    pub fn adopted(&mut self, zone: ZoneId, rank: Rank) {
        self.further.insert(zone, rank);
    }

    /// The zones to which the client must say hello again.
    pub fn unchecked(&self) -> impl Iterator<Item = ZoneId> {
        self.further.iter().filter(|(_, rank)| self.first != Some(**rank)).map(|(zone, _)| *zone)
    }

    /// Whether the client may send requests, or repeat them.
    pub fn may_use(&self) -> bool {
        self.first.is_some() && self.unchecked().next().is_none()
    }

    /// The client has left its history in all zones.
    pub fn left(&mut self) {
        *self = Histories::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_9_no_zone_is_used_until_all_used_ones_have_checked_the_client() {
        let [old, new, newer] = [0, 1, 2].map(|failovers| Rank { failovers, ..Rank::default() });
        let mut seen = Histories::default();
        assert!(!seen.may_use() && !seen.welcomed(ZoneId(1), old), "zone 0 comes first");
        assert!(seen.first_welcomed(old, 4) && seen.welcomed(ZoneId(1), old) && seen.welcomed(ZoneId(2), old) && seen.may_use());
        assert!(seen.first_welcomed(new, 4) && seen.welcomed(ZoneId(1), new) && !seen.may_use());
        assert!(!seen.welcomed(ZoneId(2), old), "it has not gone back to the cut yet");
        assert_eq!(seen.unchecked().collect::<Vec<_>>(), [ZoneId(2)]);
        assert!(seen.welcomed(ZoneId(2), new) && seen.may_use(), "zone 3 was never used");
        assert!(!seen.first_welcomed(newer, 2) && !seen.may_use(), "the failover has gone back to before zone 2");
        seen.left();
        assert!(seen.first_welcomed(newer, 2) && seen.may_use());
    }
}
