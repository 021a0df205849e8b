//! The number under which programs and people see an inode (law 7).
//!
//! An id has 63 bits, and a program in JavaScript tells only numbers below 2^53 apart. An id below that is its own number. Any other has
//! its slot, its zone and its count packed by the first [layout](LAYOUTS) that fits them, into a range that small ids leave free: the one
//! of the zones from 256 on. An id that fits no layout stays as it is. So the conversion needs no table, is the same on every client, and
//! never gives two inodes one number.
//!
//! The layouts must not change, because programs store these numbers.

use crate::zone::LOW_BITS;
use crate::{COUNTER_BITS, Ino};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// A double holds every integer of so many bits.
const EXACT_BITS: u32 = 53;
/// A deployment has at most 256 zones, so no zone issues an id with a bit from here up to the slot.
const FREE_AT: u32 = LOW_BITS + 8;
/// The bits that a layout divides among the slot, the zone and the count.
const PACKED_BITS: u32 = 50;
/// The widths of the slot and of the zone. The count has the rest.
const LAYOUTS: [(u32, u32); 6] = [(9, 0), (9, 4), (9, 8), (15, 0), (15, 4), (15, 8)];
/// A load can bring in a small id that lies in the free range. Its number has this bit, which no id has.
const DISPLACED: u64 = 1 << 63;

/// The bits of `value` from `at` on.
fn field(value: u64, at: u32, width: u32) -> u64 {
    value >> at & ((1 << width) - 1)
}

/// The bits of a number that are 0 outside the free range. With the top bit of the number, they select the layout.
fn free_bits(number: u64) -> u64 {
    if number >> EXACT_BITS == 0 { field(number, FREE_AT, COUNTER_BITS - FREE_AT) } else { 0 }
}

fn pack(id: u64) -> Option<u64> {
    let (slot, zone, count) = (id >> COUNTER_BITS, field(id, LOW_BITS, COUNTER_BITS - LOW_BITS), field(id, 0, LOW_BITS));
    (0..).zip(LAYOUTS).find_map(|(layout, (slot_bits, zone_bits)): (u64, _)| {
        let count_bits = PACKED_BITS - slot_bits - zone_bits;
        let packed = (layout % 2) << PACKED_BITS | (slot << zone_bits | zone) << count_bits | count;
        let number = (packed >> FREE_AT) << COUNTER_BITS | (layout / 2 + 1) << FREE_AT | field(packed, 0, FREE_AT);
        (slot >> slot_bits == 0 && zone >> zone_bits == 0 && count >> count_bits == 0).then_some(number)
    })
}

/// The inverse of [`pack`], for a number in the free range.
fn unpack(number: u64) -> u64 {
    let packed = (number >> COUNTER_BITS) << FREE_AT | field(number, 0, FREE_AT);
    let (slot_bits, zone_bits) = LAYOUTS[((free_bits(number) - 1) * 2 + (packed >> PACKED_BITS)) as usize];
    let count_bits = PACKED_BITS - slot_bits - zone_bits;
    let (slot, zone) = (field(packed, count_bits + zone_bits, slot_bits), field(packed, count_bits, zone_bits));
    slot << COUNTER_BITS | zone << LOW_BITS | field(packed, 0, count_bits)
}

impl Ino {
    /// What `stat` shows as `st_ino`, and what commands print.
    pub fn number(self) -> u64 {
        match self.0 {
            id if id >> EXACT_BITS != 0 => pack(id).unwrap_or(id),
            id if free_bits(id) != 0 => id | DISPLACED,
            id => id,
        }
    }

    /// The inverse of [`Ino::number`]. It also takes an id of 2^53 or more, which earlier releases showed.
    pub fn from_number(number: u64) -> Ino {
        Ino(if free_bits(number) != 0 { unpack(number) } else { number & !DISPLACED })
    }
}

/// Shows the number. A name that is stored or parsed must have the id instead.
impl fmt::Display for Ino {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

pub(crate) fn serialize<S: Serializer>(ino: &Option<Ino>, to: S) -> Result<S::Ok, S::Error> {
    ino.map(Ino::number).serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Ino>, D::Error> {
    Ok(Option::deserialize(from)?.map(Ino::from_number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trash::name_in_trash;
    use crate::zone::{ZoneId, top_name};
    use crate::{RESERVED_SLOT, Slot};

    fn ino(slot: u16, zone: u16, count: u64) -> Ino {
        Ino(Slot(slot).id(ZoneId(zone).counters().start + count))
    }

    #[test]
    fn law_7_every_slot_and_zone_has_numbers_of_its_own_below_2_to_the_53() {
        for slot in 0..RESERVED_SLOT.0 {
            for (zone, early, late) in [(0, 38, 35), (1, 37, 31), (15, 37, 31), (16, 33, 27), (255, 33, 27)] {
                let last = (1 << if slot < 512 { early } else { late }) - 1;
                for ino in [ino(slot, zone, 2), ino(slot, zone, last)] {
                    assert!(ino.number() < 1 << 53 && Ino::from_number(ino.number()) == ino, "{ino:?}");
                    assert!(slot >= 32 || ino.number() == ino.0, "{ino:?} has changed its number");
                }
            }
        }
    }

    #[test]
    fn an_id_that_fits_no_layout_keeps_a_number_of_its_own() {
        for ino in [ino(512, 0, 1 << 35), ino(32, 16, 1 << 33), ino(32, 256, 2), ino(0, 256, 2), ino(31, 1023, 2)] {
            assert!(ino.number() >= 1 << 53 && Ino::from_number(ino.number()) == ino, "{ino:?}");
        }
    }

    #[test]
    fn law_26_numbers_never_change_and_stored_names_keep_the_ids() {
        let (switched, recovered) = (ino(32, 0, 5), ino(16_384, 17, 5));
        assert_eq!([switched, recovered].map(Ino::number), [0x0001_4000_0000_0005, 0x0018_C000_8800_0005]);
        assert_eq!((switched.to_string(), Ino::from_number(switched.0)), ("351843720888325".to_owned(), switched));
        assert_eq!(name_in_trash(switched, switched, b"f"), b"9007199254740997-9007199254740997-f");
        assert_eq!(top_name(ZoneId(1), switched), b"@1-9007199254740997");
    }
}
