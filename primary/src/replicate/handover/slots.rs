//! Chooses the slot of a new epoch (law 7).
//!
//! The positions of a cluster's stripe are divided among the generations: the first half belongs to generation 0, half of the rest to
//! generation 1, and so on. An epoch stays in the newest generation that its cluster knows, and only `farshore node recover` opens the
//! next one. So a recovery finds its slots unused, however many epochs it has missed (decision 0099).

use crate::machine::local::Counters;
use farshore_meta::Header;
use farshore_types::{ClusterId, SLOT_STRIPES, Slot};
use farshore_wire::recovery::{first_epoch, generation_of_epoch};

/// Bits of a position in a stripe.
const POSITION_BITS: u32 = 11;
const POSITIONS: u16 = 1 << POSITION_BITS;

fn first_position(generation: u32) -> u16 {
    POSITIONS - (POSITIONS >> generation.min(POSITION_BITS))
}

fn generation_of_position(position: u16) -> u32 {
    (position << (u16::BITS - POSITION_BITS)).leading_ones()
}

/// The highest generation of which a cluster knows an epoch or a slot.
pub fn highest_generation(header: &Header, counters: Counters) -> u32 {
    let position = counters.starts.saturating_sub(1).max(header.slot.0 / SLOT_STRIPES);
    generation_of_position(position).max(generation_of_epoch(counters.heard))
}

/// The slot for the epoch with this number that the cluster `own` starts; `None` if its generation has none left.
pub fn next(header: &Header, counters: Counters, own: ClusterId, number: u64, has_halted: bool) -> Option<Slot> {
    let generation = highest_generation(header, counters).max(generation_of_epoch(number));
    // An older copy of the disks does not know the epochs that began after it was made. Each of this generation may have taken a slot.
    let forgotten = if has_halted { number.saturating_sub((counters.heard + 1).max(first_epoch(generation))) } else { 0 };
    let known = counters.starts.max(header.slot.0 / SLOT_STRIPES).max(first_position(generation));
    let first = known.saturating_add(u16::try_from(forgotten).unwrap_or(u16::MAX));
    let mut unused = (first..first_position(generation.saturating_add(1))).filter_map(|position| Slot::of(own, position));
    // Slots grow along a lineage, because a session closes its ids in ascending order.
    unused.find(|slot| header.slots.is_empty() || *slot > header.slot)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::recovery::GENERATION_MAX;

    const OWN: ClusterId = ClusterId(3);

    /// The slots of all epochs that a cluster can start by itself, from the one with this number on.
    fn all_slots(mut number: u64) -> Vec<Slot> {
        let (mut header, mut counters) = (Header::default(), Counters::default());
        while let Some(slot) = next(&header, counters, OWN, number, false) {
            header.slots.push((slot, 0));
            header.slot = slot;
            counters = Counters { starts: slot.0 / SLOT_STRIPES + 1, heard: number };
            number += 1;
        }
        header.slots.into_iter().map(|(slot, _)| slot).collect()
    }

    #[test]
    fn law_7_no_number_of_epochs_reaches_the_slots_of_the_next_recovery() {
        let generations: Vec<_> = (0..=GENERATION_MAX).map(|generation| all_slots(first_epoch(generation).max(1))).collect();
        assert_eq!(generations.iter().map(Vec::len).collect::<Vec<_>>(), [1024, 512, 256, 128, 64, 32, 16, 8]);
        assert_eq!((generations[0][0], generations[1][0]), (Slot(3), Slot(16_387)));
        assert!(generations.concat().is_sorted_by(|one, other| one < other));
    }

    #[test]
    fn law_7_an_older_copy_skips_a_slot_for_each_epoch_of_the_generation_that_it_has_missed() {
        let after_halt = |number| next(&Header::default(), Counters { starts: 1, heard: 1 }, OWN, number, true);
        let expected = [1, 3, 1024, 1026].map(|position| Slot::of(OWN, position));
        assert_eq!([2, 4, first_epoch(1), first_epoch(1) + 2].map(after_halt), expected);
    }
}
