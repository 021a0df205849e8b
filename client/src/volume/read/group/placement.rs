//! Decides which member of a group has a block, by weighted rendezvous hashing. Pure.
//!
//! Each member draws a number for the block from its id, and the best score wins. So a member that joins takes only blocks for itself, and
//! one that leaves gives away only its own. All clients of a group must compute the same, also those of other releases.

use farshore_types::BlockKey;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The members of one weight: the seed of each, and its position. Among them the highest draw wins, which saves a logarithm for each.
type Class = Vec<(u64, usize)>;

#[derive(Debug, Default)]
pub(super) struct Placement(BTreeMap<u32, Class>);

/// The finalizer of SplitMix64.
fn draw(seed: u64, block: u64) -> u64 {
    let mut mixed = seed ^ block;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The highest draw in a class, and the position of its member. Of equal draws the last one wins.
// A test makes billions of draws without optimisation, where a chain of iterators takes several times as long as this loop.
fn highest_draw(mut class: &[(u64, usize)], block: u64, except: Option<usize>) -> Option<(u64, usize)> {
    let (mut highest, mut winner) = (0, None);
    while let [(seed, at), rest @ ..] = class {
        let drawn = draw(*seed, block);
        if drawn >= highest && Some(*at) != except {
            (highest, winner) = (drawn, Some(*at));
        }
        class = rest;
    }
    winner.map(|at| (highest, at))
}

/// A member wins with a probability that is proportional to its weight.
fn score(weight: u32, draw: u64) -> f64 {
    let uniform = ((draw >> 12) as f64 + 0.5) / (1u64 << 52) as f64;
    -f64::from(weight) / uniform.ln()
}

impl Placement {
    /// Takes the id and the weight of each member.
    pub fn new(members: impl IntoIterator<Item = (u64, u32)>) -> Placement {
        let mut classes = BTreeMap::<u32, Class>::new();
        for (position, (id, weight)) in members.into_iter().enumerate() {
            classes.entry(weight).or_default().push((xxh3_64(&id.to_le_bytes()), position));
        }
        Placement(classes)
    }

    /// The position of the member that has the block, or that would have it without the member at `except`.
    pub fn member(&self, block: &BlockKey, except: Option<usize>) -> Option<usize> {
        let block = xxh3_64(&(u128::from(block.slice.0) << 32 | u128::from(block.index)).to_le_bytes());
        let best = self
            .0
            .iter()
            .filter_map(|(weight, class)| highest_draw(class, block, except).map(|(draw, at)| (score(*weight, draw), at)));
        best.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::SliceId;

    fn block(number: u64) -> BlockKey {
        BlockKey { slice: SliceId(number / 16), index: (number % 16) as u32, size: 1 }
    }

    fn owners(members: &[(u64, u32)], blocks: u64) -> Vec<usize> {
        let placement = Placement::new(members.iter().copied());
        (0..blocks).map(|number| placement.member(&block(number), None).unwrap()).collect()
    }

    #[test]
    fn a_thousand_members_are_balanced_and_only_the_share_of_those_who_join_or_leave_moves() {
        const BLOCKS: u64 = 2_000_000;
        let members: Vec<(u64, u32)> = (0..1010).map(|id| (id, [100, 150][id as usize % 2])).collect();
        let share = |of: &[(u64, u32)], all: &[(u64, u32)]| {
            let weight = |members: &[(u64, u32)]| members.iter().map(|(_, weight)| f64::from(*weight)).sum::<f64>();
            BLOCKS as f64 * weight(of) / weight(all)
        };
        let (few, many) = (owners(&members[..1000], BLOCKS), owners(&members, BLOCKS));
        let mut counts = [0.0; 1000];
        few.iter().for_each(|at| counts[*at] += 1.0);
        let deviation = |at: usize| (counts[at] / share(&members[at..=at], &members[..1000]) - 1.0).abs();
        let worst = (0..1000).map(deviation).fold(0.0, f64::max);
        // Read the other way round, this is what moves when the ten leave.
        let moved: Vec<usize> =
            few.iter().zip(&many).filter(|(before, after)| before != after).map(|(_, after)| *after).collect();
        let excess = moved.len() as f64 / share(&members[1000..], &members);
        println!("the worst member is {worst:.3} from its share; {excess:.3} times the least possible has moved");
        assert!(worst <= 0.1 && excess <= 1.1, "{worst} {excess}");
        assert!(moved.iter().all(|to| *to >= 1000), "no block moves between the members that stay");
    }

    #[test]
    fn law_26_the_placement_is_the_same_in_every_release() {
        let members = [(7, 100), (8, 100), (9, 300)];
        assert_eq!(owners(&members, 20), [2, 1, 2, 1, 0, 1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 1, 1, 1, 2, 2]);
        let (all, rest) = (Placement::new(members), Placement::new([members[0], members[1]]));
        for block in (0..100).map(block) {
            assert_eq!(all.member(&block, Some(2)), rest.member(&block, None), "the second is the one that would inherit");
        }
        assert_eq!(Placement::default().member(&block(0), None), None);
    }
}
