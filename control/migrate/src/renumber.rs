//! Moves the ids of all zones into the counters of zone 0, so that a loaded volume can get zones of its own (law 7).
//!
//! Each zone's counters follow those of the zone before it. A dump renumbers its inodes. Its slices keep their ids, which name their
//! objects, until a load copies these.

use crate::input::Head;
use crate::plan::{SliceRow, counter_of};
use crate::spool::Reader;
use farshore_types::SliceId;
use farshore_types::zone::ZoneId;
use std::collections::BTreeMap;
use std::path::Path;

pub(crate) struct Renumbering {
    /// By how much the ids of each zone decrease.
    shifts: BTreeMap<ZoneId, u64>,
    /// Above all new counters.
    pub next: u64,
}

impl Renumbering {
    /// `ends` has a counter for each zone that is above all of its ids.
    pub fn new(mut ends: BTreeMap<ZoneId, u64>) -> Renumbering {
        // The counter 0 is no id.
        let (mut shifts, mut next) = (BTreeMap::new(), ends.remove(&ZoneId::FIRST).unwrap_or(1));
        for (zone, end) in ends {
            let shift = zone.counters().start - next;
            shifts.insert(zone, shift);
            next = end - shift;
        }
        Renumbering { shifts, next }
    }

    /// For the file of a plan's slices; `None` if they keep their ids.
    pub fn of_slices(head: &Head, slices: &Path) -> std::io::Result<Option<Renumbering>> {
        if !head.has_zones() {
            return Ok(None);
        }
        let mut ends = BTreeMap::<ZoneId, u64>::new();
        for slice in Reader::<SliceRow>::open(slices)? {
            let id = slice?.id;
            if id.foreign().is_none() {
                let end = ends.entry(ZoneId::of_id(id.0)).or_default();
                *end = (counter_of(id.0) + 1).max(*end);
            }
        }
        Ok(Some(Renumbering::new(ends)))
    }

    pub fn id(&self, id: u64) -> u64 {
        id - self.shifts.get(&ZoneId::of_id(id)).unwrap_or(&0)
    }

    pub fn slice(&self, id: SliceId) -> SliceId {
        SliceId(self.id(id.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{RESERVED_SLOT, Slot};

    #[test]
    fn law_7_ids_stay_apart_and_keep_their_slots() {
        let id = |zone, counter| ZoneId(zone).counters().start + counter;
        let ids = Renumbering::new([0, 2, 1023].map(|zone| (ZoneId(zone), id(zone, 10))).into());
        assert_eq!([id(0, 9), id(2, 0), id(2, 9), id(1023, 0), id(1023, 9)].map(|old| ids.id(old)), [9, 10, 19, 20, 29]);
        assert_eq!((ids.next, ids.id(Slot(7).id(id(2, 3)))), (30, Slot(7).id(13)));
        assert_eq!(ids.id(RESERVED_SLOT.id(id(2, 3))), RESERVED_SLOT.id(id(2, 3)));
    }
}
