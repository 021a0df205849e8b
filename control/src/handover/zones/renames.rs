//! Follows junctions through the renames that a failover has lost. The zones below them know nothing of those.

use crate::zones::paths::{AskZone, PathNames};
use farshore_types::loss::{LostOperation, Verb};
use farshore_types::zone::{Climb, ZoneId};
use farshore_types::{EpochId, Ino, LogTime};
use std::collections::BTreeMap;

/// The paths of a junction within its zone, each with the time from which it had it.
type Course = Vec<(LogTime, Vec<u8>)>;

#[derive(Default)]
pub(super) struct Renames {
    /// Each zone's renames and new junctions, in the order of its log.
    steps: BTreeMap<(EpochId, ZoneId), Vec<LostOperation>>,
    courses: BTreeMap<(EpochId, Ino), Course>,
}

impl Renames {
    /// Takes a zone's lost operations, and gives `names` the path with which each lost junction was made.
    pub fn add(&mut self, names: &mut PathNames<impl AskZone>, zone: ZoneId, operations: &[LostOperation]) {
        for op in operations {
            match (op.verb, op.ino.zip(op.path.as_ref())) {
                (Verb::Mkdir, Some((ino, path))) if ZoneId::of_id(ino.0) != zone => names.supply(ino, path.clone()),
                (Verb::Rename | Verb::Whiteout, _) => {}
                _ => continue,
            }
            self.steps.entry((op.epoch, zone)).or_default().push(op.clone());
        }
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
            let Some(first) = names.of_junction(above, top).await else { break };
            let steps = self.steps.get(&(epoch, above)).map_or(&[][..], Vec::as_slice);
            let course = self.courses.entry((epoch, top)).or_insert_with(|| course(top, first, steps));
            climb.cross(&course[course.partition_point(|(from, _)| *from <= time).saturating_sub(1)].1);
        }
        climb.finish().unwrap_or_else(|unfinished| unfinished)
    }
}

fn course(junction: Ino, first: &[u8], steps: &[LostOperation]) -> Course {
    let made = steps.iter().position(|op| op.ino == Some(junction));
    let mut course = vec![(LogTime(0), first.to_vec())];
    for op in &steps[made.unwrap_or(0)..] {
        let (Some(from), Some(to), Some((_, path))) = (&op.path, &op.to, course.last()) else { continue };
        // A junction below a rename's target is exchanged. But one that has survived may lie there because somebody has repeated the rename.
        let next = moved(path, from, to).or_else(|| made.and_then(|_| moved(path, to, from)));
        course.extend(next.map(|next| (op.time, next)));
    }
    course
}

/// Where a rename takes a path; `None` if it does not concern it.
fn moved(path: &[u8], from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    path.strip_prefix(from).filter(|rest| rest.first().is_none_or(|next| *next == b'/')).map(|rest| [to, rest].concat())
}
