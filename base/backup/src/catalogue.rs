//! The catalogue of a volume's backup in one bucket, built from the names of its objects alone.

mod damage;
mod zones;

pub use damage::Item;
pub use zones::{ZoneMark, further_zones, zone_root};

use crate::listing::Listing;
use crate::misdated::are_right;
use crate::spans::{Span, Spans};
use damage::DAMAGED;
use farshore_objects::{Bucket, BucketError};
use farshore_types::is_far_ahead;
use farshore_types::zone::MAX_ZONES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const COMPLETE: &str = "complete";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Checkpoint {
    pub failovers: u32,
    pub index: u64,
    pub time_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Segment {
    pub failovers: u32,
    pub first: u64,
    pub last: u64,
    pub time_us: u64,
}

impl Checkpoint {
    /// The object name of a part. With `None`, the name of the marker that says that all parts are uploaded.
    pub fn name(&self, volume: &str, part: Option<u32>) -> String {
        self.name_of(volume, &part.map_or(COMPLETE.to_owned(), |part| format!("{part:06}")))
    }

    fn name_of(&self, volume: &str, part: &str) -> String {
        format!("{volume}/backup/{:010}/state/{:020}-{:020}/{part}", self.failovers, self.index, self.time_us)
    }
}

impl Segment {
    pub fn name(&self, volume: &str) -> String {
        format!("{volume}/backup/{:010}/log/{:020}-{:020}-{:020}", self.failovers, self.first, self.last, self.time_us)
    }
}

/// A span of time in one history. Both ends are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub failovers: u32,
    pub from_us: u64,
    pub until_us: u64,
}

#[derive(Debug, Default)]
pub struct Catalogue {
    /// The checkpoints that are complete.
    pub checkpoints: BTreeSet<Checkpoint>,
    /// The parts of all checkpoints, including those of interrupted uploads.
    parts: BTreeSet<(Checkpoint, u32)>,
    segments: BTreeSet<Segment>,
    /// The checkpoints and segments whose times a wrong clock has made. No moment is restored from them, except the last of all.
    misdated: (BTreeSet<Checkpoint>, BTreeSet<Segment>),
    damaged: BTreeSet<Item>,
    spans: Spans,
    marks: BTreeSet<ZoneMark>,
    /// In zone 0, after [`Catalogue::with_zones`]: the catalogues of the other zones, from zone 1 on.
    further: Vec<Catalogue>,
    pub bytes: u64,
}

impl Catalogue {
    pub async fn of(bucket: &dyn Bucket, volume: &str) -> Result<Catalogue, BucketError> {
        Catalogue::read_at(bucket, volume, None).await
    }

    /// Also compares the newest objects with the reader's clock. They have no later ones yet that could show their times to be wrong.
    pub async fn read_at(bucket: &dyn Bucket, volume: &str, now_us: Option<u64>) -> Result<Catalogue, BucketError> {
        let mut catalogue = Catalogue { spans: Spans::of(bucket, volume).await?, ..Catalogue::default() };
        let prefix = format!("{volume}/backup/");
        let mut listing = Listing::of(bucket, &prefix);
        while let Some(object) = listing.next().await? {
            catalogue.bytes += object.name.strip_prefix(&prefix).and_then(|name| catalogue.add(name)).map_or(0, |()| object.size);
        }
        catalogue.find_misdated(now_us);
        Ok(catalogue)
    }

    fn find_misdated(&mut self, now_us: Option<u64>) {
        let newest = self.checkpoints.last().map(|checkpoint| checkpoint.failovers);
        for failovers in self.checkpoints.iter().map(|checkpoint| checkpoint.failovers).collect::<BTreeSet<_>>() {
            let mut segments: Vec<Segment> = self.segments.iter().filter(|it| it.failovers == failovers).copied().collect();
            segments.sort_by_key(|segment| segment.last);
            let mut times: Vec<u64> = segments.iter().map(|segment| segment.time_us).collect();
            let last_us = times.last().copied().unwrap_or(0);
            times.extend(now_us.filter(|now_us| newest == Some(failovers) || is_far_ahead(last_us, *now_us)));
            let (right, wrong): (Vec<_>, Vec<_>) =
                segments.into_iter().zip(are_right(&times)).partition(|(_, is_right)| *is_right);
            self.misdated.1.extend(wrong.into_iter().map(|(segment, _)| segment));
            let mut next_us = now_us.unwrap_or(u64::MAX);
            for checkpoint in self.checkpoints.iter().rev().filter(|checkpoint| checkpoint.failovers == failovers) {
                let last = right[..right.partition_point(|(segment, _)| segment.last <= checkpoint.index)].last();
                let is_early = last.is_some_and(|(segment, _)| is_far_ahead(segment.time_us, checkpoint.time_us));
                if is_early || is_far_ahead(checkpoint.time_us, next_us) {
                    self.misdated.0.insert(*checkpoint);
                } else {
                    next_us = checkpoint.time_us;
                }
            }
        }
    }

    fn dated_checkpoints(&self) -> impl DoubleEndedIterator<Item = Checkpoint> + Clone {
        self.checkpoints.iter().filter(|checkpoint| !self.misdated.0.contains(checkpoint)).copied()
    }

    /// As [`Catalogue::after`], up to the first segment whose times a wrong clock has made.
    pub fn dated_after(&self, checkpoint: Checkpoint) -> Vec<Segment> {
        self.after(checkpoint).into_iter().take_while(|segment| !self.misdated.1.contains(segment)).collect()
    }

    /// Adds an object by its name. Returns `None` if the name is not that of a backup object.
    fn add(&mut self, name: &str) -> Option<()> {
        let words: Vec<&str> = name.split(['/', '-']).collect();
        let (failovers, number) = (words.first()?.parse().ok()?, |at: usize| words.get(at)?.parse::<u64>().ok());
        let checkpoint = || Some(Checkpoint { failovers, index: number(2)?, time_us: number(3)? });
        let segment = || Some(Segment { failovers, first: number(2)?, last: number(3)?, time_us: number(4)? });
        match words[1..] {
            ["log", _, _, _] => self.segments.insert(segment()?),
            ["log", _, _, _, DAMAGED] => self.damaged.insert(Item::Segment(segment()?)),
            ["state", _, _, DAMAGED] => self.damaged.insert(Item::Checkpoint(checkpoint()?)),
            ["state", _, _, COMPLETE] => self.checkpoints.insert(checkpoint()?),
            ["state", _, _, part] => self.parts.insert((checkpoint()?, part.parse().ok()?)),
            ["cut", _, _] => self.marks.insert(ZoneMark::Cut { failovers, index: number(2)?, cut: number(3)? }),
            ["count", _, count] => {
                let count = count.parse().ok().filter(|count| (2..=MAX_ZONES).contains(count))?;
                self.marks.insert(ZoneMark::Count { failovers, index: number(2)?, count })
            }
            _ => return None,
        };
        Some(())
    }

    /// Whether the object of this name was written before one in this catalogue that is useless without it: it is a part of one of the
    /// checkpoints, or a segment that another object follows. Each [`ZoneMark`] counts too.
    pub fn builds_on(&self, volume: &str, name: &str) -> bool {
        let mut other = Catalogue::default();
        name.strip_prefix(&format!("{volume}/backup/")).and_then(|name| other.add(name));
        let is_followed = |segment: &Segment| {
            self.segments.range(segment..).next().is_some_and(|next| next.failovers == segment.failovers)
                || self.checkpoints.iter().any(|next| next.failovers == segment.failovers && next.index >= segment.first)
        };
        other.parts.iter().any(|(of, _)| self.checkpoints.contains(of))
            || other.segments.iter().any(is_followed)
            || !other.marks.is_empty()
    }

    /// The segments that continue a checkpoint, up to the first gap. They may overlap, since two leaders may have written them.
    pub fn after(&self, checkpoint: Checkpoint) -> Vec<Segment> {
        let (mut reached, mut found) = (checkpoint.index, vec![]);
        for segment in self.segments.iter().filter(|segment| segment.failovers == checkpoint.failovers) {
            if segment.first.saturating_sub(1) <= reached && reached < segment.last {
                reached = segment.last;
                found.push(*segment);
            }
        }
        found
    }

    /// The last index that a history's newest checkpoint and the segments after it reach; `None` without a checkpoint.
    pub fn end(&self, failovers: u32) -> Option<u64> {
        let newest = *self.checkpoints.iter().rfind(|checkpoint| checkpoint.failovers == failovers)?;
        Some(self.after(newest).last().map_or(newest.index, |last| last.last))
    }

    /// The checkpoint from which a moment is restored. `u64::MAX` stands for the last moment.
    pub fn before(&self, time_us: u64) -> Option<Checkpoint> {
        if time_us == u64::MAX {
            return self.checkpoints.last().copied();
        }
        self.dated_checkpoints().rfind(|checkpoint| checkpoint.time_us <= time_us)
    }

    /// Whether the backup's writer has recorded which moments have their blocks in the bucket.
    pub fn is_checked(&self) -> bool {
        self.spans.are_recorded
    }

    /// The last confirmed index of a history.
    pub fn confirmed_until(&self, failovers: u32) -> Option<u64> {
        self.spans.stored.iter().filter(|span| span.failovers == failovers).map(|span| span.last).max()
    }

    /// The time spans in which every moment can be restored from this bucket alone, oldest first.
    pub fn confirmed(&self) -> Vec<Window> {
        let (logged, mut confirmed) = (self.windows(), vec![]);
        for times in self.confirmed_in_all_zones().into_iter().filter_map(|span| self.times(span)) {
            let both = logged.iter().filter(|window| window.failovers == times.failovers).map(|window| Window {
                from_us: window.from_us.max(times.from_us),
                until_us: window.until_us.min(times.until_us),
                ..times
            });
            confirmed.extend(both.filter(|window| window.from_us <= window.until_us));
        }
        confirmed
    }

    /// The moments whose states lie in a span, as far as the names of the objects tell.
    fn times(&self, Span { failovers, first, last }: Span) -> Option<Window> {
        let segments =
            self.segments.iter().filter(|segment| segment.failovers == failovers && !self.misdated.1.contains(segment));
        let segments = segments.map(|segment| (segment.last, segment.time_us));
        let checkpoints = self.dated_checkpoints().filter(|checkpoint| checkpoint.failovers == failovers);
        let all = segments.clone().chain(checkpoints.map(|checkpoint| (checkpoint.index, checkpoint.time_us)));
        let from_us = all.clone().filter(|(index, _)| *index >= first).map(|(_, time_us)| time_us).min()?;
        // A checkpoint's time is no end, because entries after its index may be earlier than that.
        let until_us = if all.clone().all(|(index, _)| index <= last) {
            u64::MAX
        } else {
            segments.filter(|(index, _)| *index <= last).map(|(_, time_us)| time_us).max()?
        };
        // A moment is restored from the latest history that has begun by then.
        let next = self.dated_checkpoints().find(|checkpoint| checkpoint.failovers > failovers);
        Some(Window { failovers, from_us, until_us: next.map_or(until_us, |next| until_us.min(next.time_us.saturating_sub(1))) })
    }

    /// The time spans for which the bucket has the metadata, oldest first.
    pub fn windows(&self) -> Vec<Window> {
        let (mut windows, mut reached) = (Vec::<Window>::new(), None);
        for checkpoint in self.dated_checkpoints() {
            let is_reached =
                reached.is_some_and(|(failovers, index)| failovers == checkpoint.failovers && index >= checkpoint.index);
            if let Some(window) = windows.last_mut().filter(|_| is_reached) {
                window.until_us = window.until_us.max(checkpoint.time_us);
                continue;
            }
            let (index, time_us) =
                self.dated_after(checkpoint).last().map_or((checkpoint.index, 0), |last| (last.last, last.time_us));
            let Checkpoint { failovers, time_us: from_us, .. } = checkpoint;
            windows.push(Window { failovers, from_us, until_us: time_us.max(from_us) });
            reached = Some((checkpoint.failovers, index));
        }
        windows
    }

    /// For restores of moments from `from_us` on, returns the lowest checkpoint index that they use, and the objects that they do not need,
    /// in a safe order for deletion. `None` without a checkpoint.
    pub fn surplus(&self, volume: &str, from_us: u64) -> Option<(u64, Vec<String>)> {
        let oldest = self.before(from_us).or(self.checkpoints.first().copied())?;
        // The moments just after a checkpoint belong to the cut before it.
        self.surplus_before(volume, self.checkpoint_for(oldest.failovers, oldest.index).unwrap_or(oldest))
    }

    fn surplus_before(&self, volume: &str, oldest: Checkpoint) -> Option<(u64, Vec<String>)> {
        let newest = self.checkpoints.last()?;
        let is_surplus =
            |checkpoint: &Checkpoint| *checkpoint < oldest || (checkpoint < newest && !self.checkpoints.contains(checkpoint));
        let marks = self.checkpoints.range(..oldest).map(|checkpoint| checkpoint.name(volume, None));
        let parts = self.parts.iter().filter(|(of, _)| is_surplus(of)).map(|(of, part)| of.name(volume, Some(*part)));
        let segments = self
            .segments
            .iter()
            .filter(|segment| Item::Segment(**segment).ends_before(oldest))
            .map(|segment| segment.name(volume));
        let of_damage = self.damaged.iter().filter(|item| item.ends_before(oldest)).map(|item| item.damage_mark(volume));
        let lowest = self.checkpoints.range(oldest..).map(|checkpoint| checkpoint.index).min()?;
        let of_zones = self.marks.iter().filter(|mark| mark.ends_before(oldest)).map(|mark| mark.name(volume));
        Some((lowest, marks.chain(parts).chain(segments).chain(of_zones).chain(of_damage).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalogue(names: &str) -> Catalogue {
        catalogue_at(names, None)
    }

    fn catalogue_at(names: &str, now_us: Option<u64>) -> Catalogue {
        let mut catalogue = Catalogue::default();
        names.split_whitespace().for_each(|name| catalogue.add(name).unwrap());
        catalogue.find_misdated(now_us);
        catalogue
    }

    const MINUTE: u64 = 60_000_000;

    /// Entry N is of the time 10 N. The entries 31 to 39 are missing, the upload at 25 was broken off, and a failover went back to 42.
    const NAMES: &str = "0/state/10-100/0 0/state/10-100/complete 0/log/5-12-120 0/log/13-20-200 0/log/13-22-220 0/log/21-30-300
        0/state/20-200/0 0/state/20-200/complete 0/state/25-250/0 0/log/40-45-450 0/state/44-440/complete 1/state/43-500/complete 1/state/50-600/0";

    #[test]
    fn a_gap_and_a_failover_end_a_window() {
        let catalogue = catalogue(NAMES);
        let windows: Vec<_> = catalogue.windows().iter().map(|window| (window.from_us, window.until_us)).collect();
        assert_eq!(windows, [(100, 300), (440, 450), (500, 500)]);
        assert_eq!([0, 1, 2].map(|failovers| catalogue.end(failovers)), [Some(45), Some(43), None]);
        assert_eq!(
            [99, 199, 260, 999].map(|time| catalogue.before(time).map(|found| found.index)),
            [None, Some(10), Some(20), Some(43)]
        );
    }

    #[test]
    fn law_6_the_moments_of_a_wrong_clock_are_left_out_and_those_around_them_stay() {
        for wrong in [900, 100] {
            let names = format!(
                "0/state/10-500/complete 0/log/11-20-501 0/log/21-21-{wrong} 0/state/21-{wrong}/complete 0/log/22-30-{}
                 0/log/31-31-504 0/state/31-505/complete 0/log/32-40-506",
                wrong + 1
            );
            let in_minutes = |name: &str| {
                let (head, rest) = name.rsplit_once('-').unwrap();
                let (minutes, end) = rest.split_at(3);
                format!("{head}-{}{end} ", minutes.parse::<u64>().unwrap() * MINUTE)
            };
            let first =
                |count, now_us| catalogue_at(&names.split_whitespace().take(count).map(in_minutes).collect::<String>(), now_us);
            let windows =
                |of: &Catalogue| Vec::from_iter(of.windows().iter().map(|it| (it.from_us / MINUTE, it.until_us / MINUTE)));
            assert_eq!(windows(&first(5, Some(504 * MINUTE))), [(500, 501)], "before any later object");
            let catalogue = first(8, None);
            assert_eq!(windows(&catalogue), [(500, 501), (505, 506)]);
            let indexes = [499, 503, 505, 999].map(|minute| catalogue.before(minute * MINUTE).map(|found| found.index));
            assert_eq!(indexes, [None, Some(10), Some(31), Some(31)]);
        }
    }

    #[test]
    fn only_moments_with_log_and_blocks_are_confirmed() {
        let confirmed = |spans: &[(u32, u64, u64)]| {
            let mut catalogue = catalogue(NAMES);
            catalogue.spans.stored = spans.iter().map(|&(failovers, first, last)| Span { failovers, first, last }).collect();
            catalogue.confirmed().iter().map(|window| (window.from_us, window.until_us)).collect::<Vec<_>>()
        };
        assert_eq!(confirmed(&[]), []);
        assert_eq!(confirmed(&[(0, 10, 45), (1, 43, 43)]), [(100, 300), (440, 450), (500, 500)]);
        assert_eq!(confirmed(&[(0, 10, 29)]), [(100, 220)], "the blocks of the newest entries are owed");
        assert_eq!(confirmed(&[(0, 10, 13), (0, 21, 44)]), [(100, 120), (220, 300)], "a block is lost");
        assert_eq!(confirmed(&[(0, 10, 11), (1, 44, 45)]), []);
    }

    #[test]
    fn what_the_oldest_moment_needs_stays_and_so_does_an_upload_under_way() {
        let surplus = |from| {
            let (lowest, names) = catalogue(NAMES).surplus("v", from).unwrap();
            let short = |name: &String| {
                name.split_inclusive(['/', '-']).skip(3).map(|word| word.trim_start_matches('0')).collect::<String>()
            };
            (lowest, names.iter().map(short).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(surplus(0), (10, "state/25-250/".to_owned()));
        assert_eq!(surplus(299), (20, "state/10-100/complete state/10-100/ state/25-250/ log/5-12-120 log/13-20-200".to_owned()));
        assert_eq!(surplus(440).0, 43);
        assert!(!surplus(999).1.contains("600"));
    }

    #[test]
    fn law_26_names_are_golden_and_others_are_left_alone() {
        let segment = Segment { failovers: 1, first: 2, last: 3, time_us: 4 }.name("v");
        assert_eq!(segment, "v/backup/0000000001/log/00000000000000000002-00000000000000000003-00000000000000000004");
        let mark = Checkpoint { failovers: 1, index: 2, time_us: 3 }.name("v", None);
        assert_eq!(mark, "v/backup/0000000001/state/00000000000000000002-00000000000000000003/complete");
        assert!(["", "0", "notes.txt", "0/log/1-2", "0/state/1-2/x"].iter().all(|name| Catalogue::default().add(name).is_none()));
        for name in [segment, mark] {
            let name = name.strip_prefix("v/backup/").unwrap().as_bytes();
            farshore_mutate::some(farshore_mutate::count() / 2, name, |name| {
                Catalogue::default().add(&String::from_utf8_lossy(name)).is_some()
            });
        }
    }
}
