//! The moments of a volume with several zones: the cuts that the backups of all zones have (law 42).
//!
//! Each zone writes its own backup, and marks one of its cuts after each upload. It has all cuts between two marks if it has all states
//! between them. Within a history, a cut is named by its index in zone 0, whose log also gives each moment its time.

use super::{Catalogue, Checkpoint};
use crate::spans::{Span, joined};
use farshore_objects::{Bucket, BucketError};
use farshore_types::zone::ZoneId;

/// What stands for the volume in the names of a zone's backup.
pub fn zone_root(volume: &str, zone: ZoneId) -> String {
    if zone.is_first() { volume.to_owned() } else { format!("{volume}/zones/{:04}", zone.0) }
}

/// The zones other than zone 0 that have objects in a bucket.
pub async fn further_zones(bucket: &dyn Bucket, volume: &str) -> Result<Vec<ZoneId>, BucketError> {
    let (prefix, mut zones, mut after) = (format!("{volume}/zones/"), vec![], None);
    while let Some(object) = bucket.list(&prefix, after.as_deref(), 1).await?.objects.pop() {
        let folder = object.name.strip_prefix(&prefix).and_then(|name| name.split('/').next()).unwrap_or_default();
        zones.extend(folder.parse().map(ZoneId));
        // The tilde sorts after all names of a backup.
        after = Some(format!("{prefix}{folder}/~").max(object.name));
    }
    Ok(zones)
}

/// A fact about a zone's log, which consists of an object's name alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ZoneMark {
    /// In zone 0: the entry `index` brings the volume to `count` zones. It is written before any object that has this entry.
    Count { failovers: u32, index: u64, count: u16 },
    /// The state after the entry `index` is the zone at `cut`. That may be later than the cut which it has entered, if the zone was idle since.
    Cut { failovers: u32, index: u64, cut: u64 },
}

impl ZoneMark {
    pub fn name(&self, root: &str) -> String {
        match self {
            ZoneMark::Count { failovers, index, count } => format!("{root}/backup/{failovers:010}/count/{index:020}-{count:04}"),
            ZoneMark::Cut { failovers, index, cut } => format!("{root}/backup/{failovers:010}/cut/{index:020}-{cut:020}"),
        }
    }

    /// Whether it says nothing about the states from a checkpoint on.
    pub(super) fn ends_before(&self, checkpoint: Checkpoint) -> bool {
        match *self {
            ZoneMark::Count { failovers, .. } => failovers < checkpoint.failovers,
            ZoneMark::Cut { failovers, index, .. } => (failovers, index) < (checkpoint.failovers, checkpoint.index),
        }
    }
}

/// The states that both lists have.
fn common(one: &[Span], other: &[Span]) -> Vec<Span> {
    let pairs = one.iter().flat_map(|one| other.iter().map(move |other| (one, other)));
    let pairs = pairs.filter(|(one, other)| one.failovers == other.failovers);
    let both = pairs.map(|(one, other)| Span { first: one.first.max(other.first), last: one.last.min(other.last), ..*one });
    both.filter(|span| span.first <= span.last).collect()
}

impl Catalogue {
    /// Adds the other zones' catalogues to that of zone 0. Without them it has only the moments at which the volume had one zone.
    pub async fn with_zones(mut self, bucket: &dyn Bucket, volume: &str) -> Result<Catalogue, BucketError> {
        for zone in (1..self.most_zones()).map(ZoneId) {
            let catalogue = Catalogue::of(bucket, &zone_root(volume, zone)).await?;
            self.bytes += catalogue.bytes;
            self.further.push(catalogue);
        }
        Ok(self)
    }

    pub fn zone(&self, zone: ZoneId) -> Option<&Catalogue> {
        usize::from(zone.0).checked_sub(1).map_or(Some(self), |at| self.further.get(at))
    }

    fn counts(&self) -> impl Iterator<Item = (u32, u64, u16)> {
        self.marks.iter().map_while(|mark| match *mark {
            ZoneMark::Count { failovers, index, count } => Some((failovers, index, count)),
            ZoneMark::Cut { .. } => None,
        })
    }

    fn most_zones(&self) -> u16 {
        self.counts().map(|(.., count)| count).max().unwrap_or(1)
    }

    /// The marked cuts among some states, each after the zone's index at it.
    fn cuts(&self, Span { failovers, first, last }: Span) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        let range = ZoneMark::Cut { failovers, index: first, cut: 0 }..=ZoneMark::Cut { failovers, index: last, cut: u64::MAX };
        self.marks.range(range).filter_map(|mark| match *mark {
            ZoneMark::Cut { index, cut, .. } => Some((index, cut)),
            ZoneMark::Count { .. } => None,
        })
    }

    /// The last checkpoint that is known not to be later than this zone at a cut.
    pub fn checkpoint_for(&self, failovers: u32, cut: u64) -> Option<Checkpoint> {
        let (index, _) = self.cuts(Span { failovers, first: 0, last: u64::MAX }).rfind(|(_, marked)| *marked <= cut)?;
        self.checkpoint_up_to(failovers, index)
    }

    /// Whether the state after the entry `index` is marked for this cut or a later one.
    pub fn stands_for(&self, (failovers, index): (u32, u64), cut: u64) -> bool {
        self.cuts(Span { failovers, first: index, last: index }).any(|(_, marked)| marked >= cut)
    }

    /// The last checkpoint that has no entry after `index`.
    pub fn checkpoint_up_to(&self, failovers: u32, index: u64) -> Option<Checkpoint> {
        self.checkpoints.iter().copied().rfind(|checkpoint| checkpoint.failovers == failovers && checkpoint.index <= index)
    }

    /// The states to which this zone's checkpoints and segments lead.
    fn logged(&self) -> Vec<Span> {
        let mut spans = Vec::<Span>::new();
        for &checkpoint @ Checkpoint { failovers, index, .. } in &self.checkpoints {
            if spans.last().is_none_or(|span| (span.failovers, span.last) < (failovers, index)) {
                spans.push(Span { failovers, first: index, last: self.after(checkpoint).last().map_or(index, |last| last.last) });
            }
        }
        spans
    }

    /// The states of zone 0 for whose last cut all zones have their metadata, in order.
    pub fn logged_in_all_zones(&self) -> Vec<Span> {
        self.in_all_zones(Catalogue::logged)
    }

    pub(super) fn confirmed_in_all_zones(&self) -> Vec<Span> {
        let confirmed = |zone: &Catalogue| joined(zone.spans.stored.iter().copied(), 0);
        if self.most_zones() == 1 { confirmed(self) } else { self.in_all_zones(|zone| common(&confirmed(zone), &zone.logged())) }
    }

    /// The states of zone 0 at whose last cut each zone that existed then is in one of its `states`.
    fn in_all_zones(&self, states: impl Fn(&Catalogue) -> Vec<Span>) -> Vec<Span> {
        let mut all = states(self);
        for zone in (0..self.most_zones()).map(ZoneId) {
            let mut spans: Vec<Span> = all.iter().filter_map(|span| self.before_cuts(zone, span.failovers)).collect();
            if let Some(own) = self.zone(zone) {
                let cuts = |span| Some(Span { first: own.cuts(span).next()?.1, last: own.cuts(span).next_back()?.1, ..span });
                spans.extend(states(own).into_iter().filter_map(cuts));
            }
            all = common(&all, &joined(spans, 0));
        }
        all
    }

    /// The states of a history in which a zone has no cuts: it is not added yet, or it is the only one.
    fn before_cuts(&self, zone: ZoneId, failovers: u32) -> Option<Span> {
        let added = self.counts().find(|(of, _, count)| *of == failovers && *count > zone.0);
        Some(Span { failovers, first: 0, last: added.map_or(Some(u64::MAX), |(_, index, _)| index.checked_sub(1))? })
    }

    /// As [`Catalogue::surplus`], for a further zone. It keeps every cut that zone 0 still has, whose catalogue is `first`.
    pub fn surplus_beside(&self, root: &str, first: &Catalogue) -> Option<(u64, Vec<String>)> {
        let needed = first.checkpoints.first().and_then(|kept| {
            let of_history = self.checkpoints.iter().copied().find(|own| own.failovers >= kept.failovers);
            self.checkpoint_for(kept.failovers, kept.index).or(of_history)
        });
        self.surplus_before(root, needed.or(self.checkpoints.first().copied())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Zone 0 adds zone 1 with its entry 15. Its entry N is of the time 10 N.
    const FIRST: &str = "0/state/10-100/complete 0/state/25-250/complete 0/state/35-350/complete 0/count/15-2 0/log/11-14-140
        0/log/15-20-200 0/log/21-30-300 0/log/31-40-400 0/log/41-50-500 0/cut/20-20 0/cut/30-30 0/cut/40-40 0/cut/50-50";
    const SECOND: &str = "0/state/3-1/complete 0/state/5-2/complete 0/state/7-3/complete 0/log/4-5-2 0/log/6-9-4
        0/cut/4-18 0/cut/6-24 0/cut/8-30 0/cut/9-40";

    fn zone(names: &str, confirmed: u64) -> Catalogue {
        let mut catalogue = Catalogue::default();
        names.split_whitespace().for_each(|name| catalogue.add(name).unwrap());
        catalogue.spans.stored.push(Span { failovers: 0, first: 0, last: confirmed });
        catalogue
    }

    fn times(first: &str, second: Option<Catalogue>) -> Vec<(u64, u64)> {
        let whole = Catalogue { further: Vec::from_iter(second), ..zone(first, 50) };
        whole.confirmed().iter().map(|window| (window.from_us, window.until_us)).collect()
    }

    #[test]
    fn law_26_the_names_of_marks_are_golden() {
        let count = ZoneMark::Count { failovers: 1, index: 2, count: 3 }.name(&zone_root("v", ZoneId::FIRST));
        assert_eq!(count, "v/backup/0000000001/count/00000000000000000002-0003");
        let cut = ZoneMark::Cut { failovers: 1, index: 2, cut: 3 }.name(&zone_root("v", ZoneId(4)));
        assert_eq!(cut, "v/zones/0004/backup/0000000001/cut/00000000000000000002-00000000000000000003");
    }

    #[test]
    fn law_42_a_moment_needs_the_log_and_the_blocks_of_every_zone() {
        assert_eq!(times(FIRST, None), [(100, 140)]);
        assert_eq!(times(FIRST, Some(zone(SECOND, 9))), [(100, 140), (200, 400)]);
        assert_eq!(times(FIRST, Some(zone(SECOND, 8))), [(100, 140), (200, 300)]);
        assert_eq!(times(FIRST, Some(zone(&SECOND.replace("0/log/6-9-4", "0/log/8-9-4"), 9))), [(100, 140), (300, 400)]);
        assert_eq!(times(FIRST, Some(zone(&SECOND.replace("0/cut", "1/cut"), 9))), [(100, 140)], "cuts of another history");
    }

    #[test]
    fn law_42_pruning_keeps_the_cut_of_the_oldest_moment_in_every_zone() {
        let (lowest, surplus) = zone(FIRST, 50).surplus("v", 360).unwrap();
        assert_eq!(lowest, 25, "the checkpoint at 35 is later than the cut 30");
        assert!(surplus.contains(&ZoneMark::Cut { failovers: 0, index: 20, cut: 20 }.name("v")));
        assert!(!surplus.iter().any(|name| name.contains("/count/")));
        let kept_beside = |first: &str| zone(SECOND, 9).surplus_beside("v", &zone(first, 50)).unwrap().0;
        assert_eq!(
            ["", FIRST, "0/state/25-1/complete", "0/state/35-1/complete", "1/state/35-1/complete"].map(kept_beside),
            [3, 3, 5, 7, 3]
        );
    }
}
