//! Judges where the inodes and the slices of the land and of the tenants' site are at each cut (law 44).

use super::census::Usage;
use super::land::Land;
use crate::oracle::or_unreadable;
use crate::scripted::truth::State;
use crate::scripted::world::ZONES;
use farshore_meta::kv::{KvRead, StorageError, Store};
use farshore_meta::{MAX_READ_DIR, PartRole};
use farshore_types::quota::{Amount, QuotaTarget, SPACE_UNIT};
use farshore_types::zone::{TallyLine, ZoneId};
use farshore_types::{Attr, BlockKey, Ino, InodeFlags, NodeKind, Query, QueryReply};
use std::collections::{BTreeMap, BTreeSet};

/// What one zone has.
#[derive(Default)]
pub struct Survey {
    inodes: BTreeMap<Ino, Attr>,
    /// The names of each inode or junction, each after its directory.
    names: BTreeMap<Ino, Vec<(Ino, Vec<u8>)>>,
    /// The zone of each top's junction, and whether the top is held.
    tops: BTreeMap<Ino, (ZoneId, bool)>,
    /// Where the junctions and the forwards point.
    onward: BTreeMap<Ino, ZoneId>,
    /// Each slice of a file is one block.
    blocks: BTreeMap<Ino, Vec<BlockKey>>,
    /// What the zone may still take of each quota without asking.
    spare: BTreeMap<QuotaTarget, Amount>,
}

impl Survey {
    pub fn of_zone(kv: &dyn KvRead, departed: &BTreeSet<Ino>) -> Result<Survey, StorageError> {
        let (mut survey, mut pending, parts) = (Survey::default(), vec![], farshore_meta::parts(kv, None, usize::MAX)?);
        for (ino, role) in &parts {
            if let PartRole::Top { above, is_held } = *role {
                survey.tops.insert(*ino, (above, is_held));
            }
        }
        for ino in departed.iter().chain(parts.iter().map(|(ino, _)| ino)) {
            survey.onward.extend(farshore_meta::forward_of(kv, *ino)?.map(|zone| (*ino, zone)));
        }
        for (target, line) in farshore_meta::tally(kv, &Default::default())?.lines {
            if let TallyLine::Held { holding, .. } = line {
                survey.spare.insert(target, holding.share.minus(holding.used));
            }
        }
        for name in [b"land", b"site"] {
            if let Ok(QueryReply::Attr(attr)) =
                farshore_meta::query(kv, &Query::Lookup { parent: Ino::ROOT, name: name.to_vec() })?
            {
                survey.names.insert(attr.ino, vec![(Ino::ROOT, name.to_vec())]);
                pending.push(attr);
            }
        }
        for &ino in survey.tops.keys().chain(&farshore_meta::orphans(kv, None, usize::MAX)?) {
            if let Ok(QueryReply::Attr(attr)) = farshore_meta::query(kv, &Query::GetAttr { ino })? {
                // The directories of other programs have the group 0, and are large.
                pending.extend((attr.gid != 0).then_some(attr));
            }
        }
        while let Some(attr) = pending.pop() {
            let (ino, kind) = (attr.ino, attr.kind);
            if attr.flags.has_any(InodeFlags::JUNCTION) || survey.inodes.insert(ino, attr).is_some() {
                continue;
            }
            let content = if kind == NodeKind::File {
                Query::Slices { ino, chunk: 0 }
            } else {
                Query::ReadDir { ino, after: None, limit: MAX_READ_DIR }
            };
            match farshore_meta::query(kv, &content)? {
                Ok(QueryReply::Entries { entries, .. }) => {
                    for entry in entries {
                        survey.names.entry(entry.attr.ino).or_default().push((ino, entry.name));
                        pending.push(entry.attr);
                    }
                }
                Ok(QueryReply::Slices(views)) => {
                    let blocks = views.iter().map(|view| BlockKey { slice: view.slice.id, index: 0, size: view.slice.size });
                    survey.blocks.insert(ino, blocks.collect());
                }
                _ => {}
            }
        }
        Ok(survey)
    }
}

/// A transfer leaves no row behind, and no count wrong.
pub fn check_counts(kv: &dyn KvRead) -> Result<(), String> {
    let (zone, found) = (or_unreadable(farshore_meta::header(kv))?.zone(), or_unreadable(farshore_meta::recount(kv, &|_| {}))?);
    found
        .faults
        .first()
        .map_or(Ok(()), |fault| Err(format!("place: a recount of zone {zone} at {} finds {fault:?}", found.index)))
}

/// The surveys of all zones.
pub struct Atlas<'a>(BTreeMap<ZoneId, (State<'a>, &'a Survey)>);

impl<'a> Atlas<'a> {
    /// `None` until each zone has entered a cut after the land was made.
    pub fn of(volume: &[State<'a>]) -> Option<Atlas<'a>> {
        let surveys = ZONES.into_iter().zip(volume).map(|(zone, state)| Some((zone, (*state, state.facts().survey.as_deref()?))));
        surveys.collect::<Option<_>>().map(Atlas)
    }

    pub fn zones_of(&self, ino: Ino) -> Vec<ZoneId> {
        self.0.iter().filter(|(_, (_, survey))| survey.inodes.contains_key(&ino)).map(|(zone, _)| *zone).collect()
    }

    fn names_of(&self, ino: Ino) -> impl Iterator<Item = &(Ino, Vec<u8>)> {
        self.0.values().filter_map(move |(_, survey)| survey.names.get(&ino)).flatten()
    }

    pub fn name_of(&self, ino: Ino) -> Option<(Ino, Vec<u8>)> {
        self.names_of(ino).next().cloned()
    }

    /// The directories above an inode, the nearest first. A loop makes them endless.
    fn above(&self, ino: Ino) -> impl Iterator<Item = Ino> {
        std::iter::successors(Some(ino), |at| self.names_of(*at).next().map(|(parent, _)| *parent)).skip(1)
    }

    /// The nearest of these directories that is a top above an inode.
    pub fn top_above(&self, ino: Ino, among: &[Ino]) -> Option<Ino> {
        self.above(ino)
            .take(among.len())
            .find(|at| among.contains(at) && self.0.values().any(|(_, survey)| survey.tops.contains_key(at)))
    }

    /// Zone 0 soon revokes a share that is too large, so programs seldom get to use it. This finds it even so.
    pub fn check_shares(&self, Usage { target, limit, inodes }: &Usage) -> Result<(), String> {
        let spare = self.0.values().filter_map(|(_, survey)| survey.spare.get(target).copied()).fold(Amount::ZERO, Amount::plus);
        let (used, more) =
            (inodes.len(), if let QuotaTarget::User(_) = target { spare.bytes / SPACE_UNIT } else { spare.inodes });
        if more > limit.saturating_sub(used) as u64 {
            return Err(format!("quota: {target} has {used} of {limit} inodes, and the shares have room for {more} more"));
        }
        Ok(())
    }

    pub fn check(&self, land: &Land) -> Result<(), String> {
        for (zone, (state, survey)) in &self.0 {
            for attr in survey.inodes.values() {
                self.check_place(*zone, attr.ino)?;
                // A held top may have no junction.
                if survey.tops.get(&attr.ino).is_none_or(|(_, is_held)| !is_held) {
                    self.check_names(attr)?;
                }
                survey.blocks.get(&attr.ino).map_or(Ok(()), |blocks| self.check_blocks(attr, blocks))?;
            }
            for junction in &state.facts().junctions {
                let below = survey.onward[junction];
                if self.0[&below].1.tops.get(junction).is_none_or(|(above, _)| above != zone) {
                    return Err(format!(
                        "place: the junction {junction} of zone {zone} and its top in zone {below} do not match"
                    ));
                }
            }
        }
        let lost = land.directories.iter().find(|ino| self.zones_of(**ino).is_empty());
        lost.map_or(Ok(()), |ino| Err(format!("place: {ino} lies in no zone")))
    }

    /// The forwards lead to an inode from its issuing zone, and from each one that it has left.
    fn check_place(&self, zone: ZoneId, ino: Ino) -> Result<(), String> {
        if self.zones_of(ino) != [zone] {
            return Err(format!("place: {ino} lies in the zones {:?}", self.zones_of(ino)));
        }
        let next = |at: &ZoneId| self.0[at].1.onward.get(&ino).copied();
        for first in ZONES.into_iter().filter(|at| *at == ZoneId::of_id(ino.0) || next(at).is_some()) {
            let way = Vec::from_iter(std::iter::successors(Some(first), next).take(ZONES.len() + 1));
            if way.last() != Some(&zone) || way.len() > ZONES.len() {
                return Err(format!("place: {ino} lies in zone {zone}, and its forwards lead through {way:?}"));
            }
        }
        Ok(())
    }

    fn check_names(&self, &Attr { ino, kind, nlink, .. }: &Attr) -> Result<(), String> {
        let (count, due) = (self.names_of(ino).count(), if kind == NodeKind::Directory { nlink.min(1) } else { nlink });
        if count != due as usize {
            return Err(format!("place: {ino} has {count} names instead of {due}"));
        }
        let mut passed = BTreeSet::new();
        self.above(ino).find(|at| !passed.insert(*at)).map_or(Ok(()), |at| Err(format!("loop: {at} lies below itself")))
    }

    /// Each write covers its whole file.
    fn check_blocks(&self, &Attr { ino, size, .. }: &Attr, blocks: &[BlockKey]) -> Result<(), String> {
        if blocks.iter().map(|block| u64::from(block.size)).max().unwrap_or(0) != size {
            return Err(format!("loan: {ino} has {size} bytes, and the blocks {blocks:?}"));
        }
        for block in blocks {
            let (issuer, _) = self.0[&ZoneId::of_id(block.slice.0)];
            if !issuer.branch.model.blocks.get(block).is_some_and(|interval| interval.lives_at(issuer.index)) {
                return Err(format!("loan: {ino} shows {block}, which its issuing zone has dropped"));
            }
        }
        Ok(())
    }

    /// Says what is left of the moves, after the land was cleared. The zones must be at the ends of their histories.
    pub fn check_settled(&self) -> Result<(), String> {
        for (zone, (state, survey)) in &self.0 {
            let kv = or_unreadable(state.branch.model.store.read())?;
            let mut blocks = self.0.values().flat_map(|(state, _)| state.branch.model.blocks.keys());
            let is_lent = |block: &BlockKey| farshore_meta::borrowers(&*kv, block.slice).is_ok_and(|zones| !zones.is_empty());
            let is_purged = |ino: &Ino| !state.facts().junctions.contains(ino) && self.zones_of(*ino).is_empty();
            let left = match () {
                () if state.facts().is_in_transfer => "an open transfer",
                () if !or_unreadable(farshore_meta::visits(&*kv))?.is_empty() => "a visit",
                () if survey.inodes.values().any(|attr| attr.nlink == 0) => "an orphan",
                () if !or_unreadable(farshore_meta::notified_zones(&*kv))?.is_empty() => "a notice",
                () if survey.onward.keys().any(is_purged) => "the forward of a purged inode",
                () if blocks.any(is_lent) => "a loan",
                () => continue,
            };
            return Err(format!("zone {zone} keeps {left}"));
        }
        Ok(())
    }
}
