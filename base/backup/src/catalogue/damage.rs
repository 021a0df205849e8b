//! The checkpoints and segments that a scrub has found damaged, and could not repair. Each gets a mark beside it, so that no moment is
//! listed or restored from it. Nothing is deleted for that reason, because the fault may lie on the way to the bucket.

use super::{Catalogue, Checkpoint, Segment};
use serde::{Deserialize, Serialize};

pub(super) const DAMAGED: &str = "damaged";

/// A piece of a backup's metadata, which is of use only as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Item {
    Checkpoint(Checkpoint),
    Segment(Segment),
}

impl Item {
    /// The name of the object that marks it as damaged.
    pub fn damage_mark(&self, root: &str) -> String {
        match self {
            Item::Checkpoint(checkpoint) => checkpoint.name_of(root, DAMAGED),
            Item::Segment(segment) => format!("{}-{DAMAGED}", segment.name(root)),
        }
    }

    /// Whether no state from a checkpoint on needs it.
    pub(super) fn ends_before(&self, oldest: Checkpoint) -> bool {
        match self {
            Item::Checkpoint(checkpoint) => *checkpoint < oldest,
            Item::Segment(segment) => (segment.failovers, segment.last) <= (oldest.failovers, oldest.index),
        }
    }
}

impl Catalogue {
    /// All complete checkpoints and all segments of this zone, in order.
    pub fn items(&self) -> impl Iterator<Item = Item> {
        self.checkpoints.iter().copied().map(Item::Checkpoint).chain(self.segments.iter().copied().map(Item::Segment))
    }

    pub fn is_damaged(&self, item: Item) -> bool {
        self.damaged.contains(&item)
    }

    /// Whether a history's newest checkpoint and the segments after it are intact, and reach an index.
    pub fn ends_intact(&self, failovers: u32, index: u64) -> bool {
        let Some(&newest) = self.checkpoints.iter().rfind(|checkpoint| checkpoint.failovers == failovers) else { return false };
        let mut needed = self.after(newest).into_iter().map(Item::Segment).chain([Item::Checkpoint(newest)]);
        self.end(failovers) >= Some(index) && !needed.any(|item| self.is_damaged(item))
    }

    /// The gaps in the log after the oldest checkpoint of each history, as segments without a time.
    pub fn gaps(&self) -> Vec<Segment> {
        let (mut gaps, mut reached) = (vec![], None);
        for &Segment { failovers, first, last, .. } in &self.segments {
            let oldest = self.checkpoints.iter().find(|checkpoint| checkpoint.failovers == failovers);
            let Some(oldest) = oldest.map(|oldest| (failovers, oldest.index)) else { continue };
            let (_, end) = reached.unwrap_or(oldest).max(oldest);
            gaps.extend((end + 1 < first).then(|| Segment { failovers, first: end + 1, last: first - 1, time_us: 0 }));
            reached = Some((failovers, end.max(last)));
        }
        gaps
    }

    /// The segments that together have all entries of one in another bucket, which may be cut elsewhere.
    pub fn covering(&self, Segment { failovers, first, last, .. }: Segment) -> Option<Vec<Segment>> {
        let mut after = self.after(Checkpoint { failovers, index: first.saturating_sub(1), time_us: 0 });
        after.truncate(after.iter().position(|segment| segment.last >= last)? + 1);
        Some(after)
    }

    /// The catalogue from which moments are restored.
    pub fn without_damaged(mut self) -> Catalogue {
        self.checkpoints.retain(|checkpoint| !self.damaged.contains(&Item::Checkpoint(*checkpoint)));
        self.segments.retain(|segment| !self.damaged.contains(&Item::Segment(*segment)));
        self.further = self.further.into_iter().map(Catalogue::without_damaged).collect();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: &str = "0/state/10-100/complete 0/log/11-20-200 0/state/20-200/complete 0/log/21-30-300 0/log/31-40-400";

    fn with(mark: &str) -> Catalogue {
        let mut catalogue = Catalogue::default();
        NAMES.split(' ').chain([mark]).for_each(|name| catalogue.add(name).unwrap());
        catalogue
    }

    fn windows(mark: &str) -> Vec<(u64, u64)> {
        with(mark).without_damaged().windows().iter().map(|window| (window.from_us, window.until_us)).collect()
    }

    #[test]
    fn only_the_moments_that_need_a_damaged_item_are_lost() {
        assert_eq!(windows("0/state/20-200/damaged"), [(100, 400)]);
        assert_eq!(windows("0/state/10-100/damaged"), [(200, 400)]);
        assert_eq!(windows("0/log/11-20-200-damaged"), [(100, 100), (200, 400)]);
        assert_eq!(windows("0/log/31-40-400-damaged"), [(100, 300)]);
    }

    #[test]
    fn damage_from_the_newest_checkpoint_on_calls_for_another_one() {
        let marks = ["0/state/10-100/damaged", "0/log/11-20-200-damaged", "0/state/20-200/damaged", "0/log/21-30-300-damaged"];
        assert_eq!(marks.map(|mark| with(mark).ends_intact(0, 40)), [true, true, false, false]);
        assert!(!with(marks[0]).ends_intact(0, 41), "the last segment is gone");
    }

    #[test]
    fn a_gap_is_covered_by_segments_that_are_cut_elsewhere() {
        let gap = Segment { failovers: 0, first: 41, last: 54, time_us: 0 };
        assert_eq!(
            (with("0/log/55-60-600").gaps(), with("0/log/35-60-600").gaps(), with("0/log/1-5-50").gaps()),
            (vec![gap], vec![], vec![])
        );
        let covering = |first, last| {
            Some(Vec::from_iter(with("0/log/55-60-600").covering(Segment { first, last, ..gap })?.iter().map(|it| it.last)))
        };
        assert_eq!([covering(15, 25), covering(21, 30), covering(35, 56)], [Some(vec![20, 30]), Some(vec![30]), None]);
    }

    #[test]
    fn law_26_a_mark_has_a_golden_name_and_expires_with_its_item() {
        let mark = "v/backup/0000000000/log/00000000000000000011-00000000000000000020-00000000000000000200-damaged";
        let of_checkpoint = "v/backup/0000000000/state/00000000000000000010-00000000000000000100/damaged";
        for mark in [mark, of_checkpoint] {
            let catalogue = with(mark.strip_prefix("v/backup/").unwrap());
            assert_eq!(catalogue.surplus("v", 100).unwrap().1, [""; 0]);
            assert_eq!(catalogue.surplus("v", 200).unwrap().1.last().unwrap(), mark);
        }
    }
}
