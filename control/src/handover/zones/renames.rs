//! Follows junctions through the renames and transfers that a failover has lost. The zones below them know nothing of those.

use crate::zones::paths::{AskZone, PathNames};
use farshore_types::loss::{LossRecord, LostOperation, Verb};
use farshore_types::zone::{Climb, ZoneId};
use farshore_types::{EpochId, Ino, Lineage, LogIndex, LogTime, Rank, Sequence, SessionId};
use std::collections::BTreeMap;

/// The paths of a junction within its zone, each with the time from which it had it.
type Course = Vec<(LogTime, Vec<u8>)>;

/// The paths that a junction had where tails begin, by that index and the tail's last epoch.
type Starts = BTreeMap<(LogIndex, Rank), Vec<u8>>;

/// What the tails of one zone say about its junctions.
#[derive(Default)]
pub(super) struct Junctions {
    lineages: BTreeMap<Rank, Lineage>,
    starts: BTreeMap<Ino, Starts>,
    /// The renames and the new junctions. Unlike a manifest, this includes those that a client has repeated.
    steps: BTreeMap<(LogIndex, EpochId, SessionId, Sequence), LostOperation>,
    /// Where and when the zone has made its own directories. Zone 0 names those like junctions when it carries a file.
    made: BTreeMap<Ino, (LogIndex, Vec<u8>)>,
}

impl Junctions {
    pub fn new<'a>(zone: ZoneId, records: impl IntoIterator<Item = &'a LossRecord>) -> Junctions {
        let mut all = Junctions::default();
        let places = |op: &LostOperation| op.verb == Verb::Mkdir && op.ino.is_some_and(|ino| ZoneId::of_id(ino.0) != zone);
        for record in records {
            match record {
                LossRecord::Tail(tail) => drop(all.lineages.insert(tail.lineage.rank(), tail.lineage.clone())),
                LossRecord::Xattrs(of) if of.xattrs.is_empty() => {
                    all.starts.entry(of.ino).or_default().extend(of.path.clone().map(|path| ((of.end.1, of.end.0), path)));
                }
                LossRecord::Operation(op)
                    if op.is_of_transfer() || places(op) || matches!(op.verb, Verb::Rename | Verb::Whiteout) =>
                {
                    all.steps.insert((op.index, op.epoch, op.session, op.sequence), op.clone());
                }
                LossRecord::Operation(LostOperation { verb: Verb::Mkdir, ino: Some(ino), path: Some(path), index, .. }) => {
                    all.made.insert(*ino, (*index, path.clone()));
                }
                _ => {}
            }
        }
        all
    }

    /// A junction's course in an epoch. It begins with `present` if the tails have no path of the junction, and is empty without either.
    fn course(&self, junction: Ino, epoch: EpochId, present: Option<&[u8]>) -> Course {
        let has_epoch = |lineage: &Lineage| lineage.0.iter().any(|it| it.id == epoch);
        // The tails of later failovers have the epoch too, but begin later.
        let mut starts = self.starts.get(&junction).into_iter().flatten();
        let start = starts.find(|((_, rank), _)| self.lineages.get(rank).is_some_and(has_epoch));
        let start = start.map(|((index, _), path)| (index, path)).or(self.made.get(&junction).map(|(index, path)| (index, path)));
        let (after, first) = start.map_or((LogIndex(0), present), |(index, path)| (*index, Some(path.as_slice())));
        let lineage = self.lineages.values().find(|lineage| has_epoch(lineage));
        let is_earlier = |op: &LostOperation| op.epoch < epoch && lineage.is_some_and(|it| it.has(op.epoch, op.index));
        let mut course = Course::from_iter(first.map(|path| (LogTime(0), path.to_vec())));
        for op in self.steps.values().filter(|op| op.index > after && (op.epoch == epoch || is_earlier(op))) {
            let next = match (&op.path, &op.to, course.last()) {
                _ if op.ino == Some(junction) => op.path.clone(),
                // A junction below a rename's target is exchanged. But its present name may lie there because the rename was repeated.
                (Some(from), Some(to), Some((_, path))) => {
                    moved(path, from, to).or_else(|| moved(path, to, from).filter(|_| present.is_none() && !op.is_of_transfer()))
                }
                _ => None,
            };
            course.extend(next.map(|next| (op.time, next)));
        }
        course
    }
}

/// Without any zone's tails, it uses the present names.
#[derive(Default)]
pub(in crate::handover) struct Renames {
    zones: BTreeMap<ZoneId, Junctions>,
    courses: BTreeMap<(EpochId, ZoneId, Ino), Course>,
}

impl Renames {
    pub(super) fn add(&mut self, zone: ZoneId, junctions: Junctions) {
        self.zones.insert(zone, junctions);
    }

    /// The volume's path for one that `zone` had at this time of a lost tail.
    pub async fn path_at(
        &mut self,
        names: &mut PathNames<impl AskZone>,
        zone: ZoneId,
        path: &[u8],
        (epoch, time): (EpochId, LogTime),
    ) -> Vec<u8> {
        let mut climb = Climb::new(zone, path.to_vec());
        while let Some((above, top)) = climb.junction() {
            let junctions = self.zones.entry(above).or_default();
            let course = self.courses.entry((epoch, above, top)).or_insert_with(|| junctions.course(top, epoch, None));
            if course.is_empty()
                && let Some(present) = names.of_junction(above, top).await
            {
                *course = junctions.course(top, epoch, Some(present));
            }
            let Some((_, path)) = course.get(course.partition_point(|(from, _)| *from <= time).saturating_sub(1)) else { break };
            climb.cross(path);
        }
        climb.finish().unwrap_or_else(|unfinished| unfinished)
    }
}

/// Where a rename takes a path; `None` if it does not concern it.
fn moved(path: &[u8], from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    path.strip_prefix(from).filter(|rest| rest.first().is_none_or(|next| *next == b'/')).map(|rest| [to, rest].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::loss::LostXattrs;
    use farshore_types::{ClusterId, Epoch};

    #[test]
    fn law_22_a_junction_starts_where_its_epoch_was_left_and_follows_an_exchange() {
        let (ino, [old, new]) = (ZoneId(1).root(), [1, 2].map(|number| EpochId { number, cluster: ClusterId(0) }));
        let epochs = [(old, 0), (new, 5)].map(|(id, start)| Epoch { id, start: LogIndex(start), ..Epoch::default() });
        let start = |epoch: Epoch, index, path: &str| {
            LossRecord::Xattrs(LostXattrs { end: (epoch.rank(), LogIndex(index)), ino, path: Some(path.into()), xattrs: vec![] })
        };
        let exchange = LossRecord::Operation(LostOperation {
            epoch: old,
            index: LogIndex(9),
            time: LogTime(7),
            session: SessionId([1; 16]),
            sequence: Sequence(1),
            host: String::new(),
            acknowledged: true,
            verb: Verb::Rename,
            ino: None,
            path: Some("/a".into()),
            to: Some("/b".into()),
            ranges: vec![],
        });
        let LossRecord::Operation(rename) = exchange.clone() else { unreachable!() };
        let (own, path) = (Some(Ino(9)), Some("/a/own".into()));
        let mkdir =
            LossRecord::Operation(LostOperation { index: LogIndex(8), verb: Verb::Mkdir, ino: own, path, to: None, ..rename });
        let records = [mkdir, start(epochs[1], 8, "/b/later"), start(epochs[0], 5, "/b/j"), exchange.clone(), exchange];
        let mut junctions = Junctions::new(ZoneId::FIRST, &records);
        junctions.lineages.extend([0, 1].map(|last| (epochs[last].rank(), Lineage(epochs[..=last].to_vec()))));
        assert_eq!(junctions.course(ino, old, None), [(LogTime(0), b"/b/j".to_vec()), (LogTime(7), b"/a/j".to_vec())]);
        assert_eq!(junctions.course(ino, new, None), [(LogTime(0), b"/b/later".to_vec())]);
        assert_eq!(junctions.course(Ino(9), old, None), [(LogTime(0), b"/a/own".to_vec()), (LogTime(7), b"/b/own".to_vec())]);
    }
}
