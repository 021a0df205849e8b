//! Derives the changes of usage from the rows of inodes and links that were written. So no operation has to say what it charges, and
//! none can charge twice.
//!
//! An inode counts once for the volume, its owner and its group, until it is purged. Each of its names counts for the directory that has
//! the name, and for all directories above that. A directory that moves takes its totals along, so a move costs the same for any tree.
//!
//! Of a directory in another zone than its parent, the top counts as the inode and the junction as the name. What a part has below its top
//! also counts for the top's [`crate::anchors`].

use super::{Phase, Used, used};
use crate::anchors;
use crate::header::Header;
use crate::inode::Inode;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::{decode, key_id};
use crate::txn::{Recent, SharedRead};
use farshore_types::quota::{Amount, QuotaTarget, space_of};

use farshore_types::{Ino, InodeFlags};
use std::collections::{BTreeMap, BTreeSet};

/// Most directories above an inode. No program nests so many, so a longer chain is a circle, which is damage.
const MAX_ANCESTORS: usize = 1 << 26;

/// How many names an inode has in each directory.
pub(crate) type Names = BTreeMap<Ino, u32>;
/// Parents of directories that count instead of those in their rows.
type Parents = BTreeMap<Ino, Option<Ino>>;

/// A change of usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delta {
    bytes: i128,
    inodes: i128,
}

impl From<Used> for Delta {
    fn from(Used { bytes, inodes }: Used) -> Delta {
        Delta { bytes: bytes as i128, inodes: inodes as i128 }
    }
}

impl Delta {
    fn add(&mut self, other: Delta, times: i128) {
        self.bytes += other.bytes * times;
        self.inodes += other.inodes * times;
    }

    /// The parts that grow.
    pub fn growth(self) -> Amount {
        self.applied_to(Used::default()).amount()
    }

    /// A count that was too low stops at 0. A recount repairs that, so it is no reason to stop a node.
    pub fn applied_to(self, used: Used) -> Used {
        Used { bytes: used.bytes.saturating_add_signed(self.bytes), inodes: used.inodes.saturating_add_signed(self.inodes) }
    }
}

/// Whether an inode counts at all. The trash's own directories do not, so a removal never takes more room. Nor do
/// snapshots, which a user can neither prevent nor delete.
pub(crate) fn is_charged(ino: Ino, inode: &Inode) -> bool {
    ino != Ino::ROOT && !inode.is_trash_directory() && !inode.flags.has_any(InodeFlags::SNAPSHOT)
}

/// The targets that count an inode once, whatever names it has.
pub(crate) fn owners(inode: &Inode) -> [QuotaTarget; 3] {
    [QuotaTarget::Volume, QuotaTarget::User(inode.uid), QuotaTarget::Group(inode.gid)]
}

fn has_link_rows(inode: &Inode) -> bool {
    !inode.is_directory() && inode.nlink > 1
}

/// The directory of an inode that has exactly one name.
pub(crate) fn only_parent(ino: Ino, inode: &Inode) -> Option<Ino> {
    (inode.nlink > 0 && !has_link_rows(inode) && inode.parent != ino).then_some(inode.parent)
}

/// The names of an inode, of which `shared` has the link rows.
pub(crate) fn names(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<Names, StorageError> {
    let mut names: Names = only_parent(ino, inode).into_iter().map(|parent| (parent, 1)).collect();
    if has_link_rows(inode) {
        let all = key::links(ino);
        for row in shared.rows(&all, &all.end())? {
            let (key, value) = row?;
            names.insert(Ino(key_id(key, all.len())?), decode(key, value)?);
        }
    }
    Ok(names)
}

/// The names that an inode had before the recent writes.
fn former_names(shared: &impl SharedRead, recent: &Recent, ino: Ino, former: &Inode) -> Result<Names, StorageError> {
    let mut names = names(shared, ino, former)?;
    if has_link_rows(former) {
        let all = key::links(ino);
        for (key, value) in recent.range(all.to_vec()..all.end().to_vec()) {
            let parent = Ino(key_id(key, all.len())?);
            match value {
                Some(value) => names.insert(parent, decode(key, value)?),
                None => names.remove(&parent),
            };
        }
    }
    Ok(names)
}

/// The names before and after the recent writes, in those directories only whose link rows were written.
fn changed_names(shared: &impl SharedRead, recent: &Recent, ino: Ino) -> Result<[Names; 2], StorageError> {
    let (all, mut before, mut after) = (key::links(ino), Names::new(), Names::new());
    for (key, value) in recent.range(all.to_vec()..all.end().to_vec()) {
        let parent = Ino(key_id(key, all.len())?);
        before.extend(value.as_deref().map(|value| decode::<u32>(key, value)).transpose()?.map(|count| (parent, count)));
        after.extend(shared.row::<u32>(key)?.map(|count| (parent, count)));
    }
    Ok([before, after])
}

/// The names for which the former row of an inode stops counting, and those for which its present row begins to. It leaves out the names that
/// count as before, so that a file's further links cost nothing unless its space changes.
fn recounted_names(
    shared: &impl SharedRead,
    recent: &Recent,
    ino: Ino,
    (former, now): (Option<&Inode>, Option<&Inode>),
) -> Result<[Names; 2], StorageError> {
    let charge = |inode: &Inode| has_link_rows(inode).then(|| (is_charged(ino, inode), space_of(inode.size())));
    if former.and_then(charge).is_some_and(|before| now.and_then(charge) == Some(before)) {
        return changed_names(shared, recent, ino);
    }
    let before = former.map(|former| former_names(shared, recent, ino, former)).transpose()?;
    let after = now.map(|now| names(shared, ino, now)).transpose()?;
    Ok([before, after].map(Option::unwrap_or_default))
}

/// A directory, and all that are above it.
pub(crate) fn ancestry(shared: &impl SharedRead, parents: &Parents, directory: Ino) -> Result<Vec<Ino>, StorageError> {
    way_up(shared, parents, directory, &BTreeSet::new())
}

/// As [`ancestry`], but the way ends with the first directory that is `known`.
fn way_up(shared: &impl SharedRead, parents: &Parents, directory: Ino, known: &BTreeSet<Ino>) -> Result<Vec<Ino>, StorageError> {
    let (mut found, mut next) = (Vec::new(), Some(directory));
    while let Some(at) = next {
        // In a circle, the walk meets the directory that it had reached after half as many steps (Floyd's method).
        if found.get(found.len() / 2) == Some(&at) || found.len() == MAX_ANCESTORS {
            return Err(StorageError::damaged(Space::Shared, &key::inode(directory), "its ancestors form a circle"));
        }
        found.push(at);
        next = match parents.get(&at) {
            _ if known.contains(&at) => None,
            Some(parent) => *parent,
            None if at == Ino::ROOT => None,
            None => shared.row::<Inode>(&key::inode(at))?.and_then(|inode| only_parent(at, &inode)),
        };
    }
    Ok(found)
}

/// The changes of usage that some writes have caused.
#[derive(Default)]
pub(crate) struct Deltas {
    targets: BTreeMap<QuotaTarget, Delta>,
    /// Changes in directories that have not been passed up yet. Many inodes of one directory need one walk to the root.
    direct: BTreeMap<Ino, Delta>,
    /// For each anchor, the changes in this zone's parts below it.
    parts: BTreeMap<Ino, Delta>,
    has_zones: bool,
    /// Directories whose rows are gone.
    pub purged: Vec<Ino>,
}

impl Deltas {
    pub fn new(header: &Header) -> Deltas {
        Deltas { has_zones: header.zones.is_some(), ..Deltas::default() }
    }

    /// Takes the totals of a top from its former anchors, and adds them to its new ones.
    pub fn of_anchoring(shared: &impl SharedRead, top: Ino, former: &[Ino], new: &[Ino]) -> Result<Deltas, StorageError> {
        let (mut deltas, totals) = (Deltas::default(), used(shared, QuotaTarget::Directory(top))?.into());
        for (anchors, sign) in [(former, -1), (new, 1)] {
            anchors.iter().for_each(|anchor| deltas.parts.entry(*anchor).or_default().add(totals, sign));
        }
        Ok(deltas)
    }

    /// Compares the inodes that were written with what they were before.
    pub fn of(shared: &impl SharedRead, header: &Header, recent: &Recent, phase: Phase) -> Result<Deltas, StorageError> {
        let mut inos = BTreeSet::new();
        for key in recent.keys().filter(|key| matches!(key.first(), Some(&(key::INODE_TAG | key::LINK_TAG)))) {
            inos.insert(Ino(key_id(key, 1)?));
        }
        let (mut deltas, mut parents) = (Deltas::new(header), Parents::new());
        let (mut moves, mut added) = (Vec::new(), Vec::new());
        for ino in inos {
            let row = key::inode(ino);
            let now: Option<Inode> = shared.row(&row)?;
            let former: Option<Inode> = match recent.get(&*row) {
                Some(value) => value.as_deref().map(|value| decode(&row, value)).transpose()?,
                None => now.clone(),
            };
            if former.iter().chain(&now).any(Inode::is_directory) {
                let [from, to] = [&former, &now].map(|inode| inode.as_ref().and_then(|inode| only_parent(ino, inode)));
                if from != to {
                    parents.insert(ino, from);
                    moves.push((ino, from, to));
                }
                deltas.purged.extend(now.is_none().then_some(ino));
            }
            if !phase.includes(ino)
                || former.as_ref().zip(now.as_ref()).is_some_and(|(former, now)| counts_alike(ino, former, now))
            {
                continue;
            }
            let [before, after] = recounted_names(shared, recent, ino, (former.as_ref(), now.as_ref()))?;
            if let Some(former) = former {
                deltas.count(ino, &former, &before, -1);
            }
            added.extend(now.map(|now| (ino, now, after)));
        }
        deltas.pass_up(shared, &parents)?;
        // All moved directories leave before any arrives, so that the tree between the steps has no circle.
        for (ino, from, _) in &moves {
            deltas.carry(shared, &parents, (*ino, *from), -1)?;
            parents.insert(*ino, None);
        }
        for (ino, _, to) in &moves {
            deltas.carry(shared, &parents, (*ino, *to), 1)?;
            parents.insert(*ino, *to);
        }
        added.iter().for_each(|(ino, inode, names)| deltas.count(*ino, inode, names, 1));
        deltas.pass_up(shared, &Parents::new())?;
        Ok(deltas)
    }

    /// Adds inodes as they are now.
    pub fn include(&mut self, shared: &impl SharedRead, inodes: &[(Ino, Inode)]) -> Result<(), StorageError> {
        for (ino, inode) in inodes {
            self.count(*ino, inode, &names(shared, *ino, inode)?, 1);
        }
        self.pass_up(shared, &Parents::new())
    }

    /// The targets whose usage changes.
    pub fn changed(&self) -> impl Iterator<Item = (QuotaTarget, Delta)> {
        self.targets.iter().map(|(target, delta)| (*target, *delta)).filter(|(_, delta)| *delta != Delta::default())
    }

    /// The anchors for which the usage of parts changes.
    pub fn changed_parts(&self) -> impl Iterator<Item = (Ino, Delta)> {
        self.parts.iter().map(|(anchor, delta)| (*anchor, *delta)).filter(|(_, delta)| *delta != Delta::default())
    }

    /// The targets that grow in this zone, with their parts.
    pub fn growth(&self) -> impl Iterator<Item = (QuotaTarget, Amount)> + use<> {
        let mut all = self.targets.clone();
        self.changed_parts().for_each(|(anchor, delta)| all.entry(QuotaTarget::Directory(anchor)).or_default().add(delta, 1));
        all.into_iter().map(|(target, delta)| (target, delta.growth())).filter(|(_, growth)| *growth != Amount::ZERO)
    }

    fn count(&mut self, ino: Ino, inode: &Inode, names: &Names, sign: i128) {
        if !is_charged(ino, inode) {
            return;
        }
        let one = Delta { bytes: i128::from(space_of(inode.size())), inodes: 1 };

        for target in owners(inode).into_iter().filter(|_| !inode.is_junction()) {
            self.targets.entry(target).or_default().add(one, sign);
        }
        for (directory, count) in names {
            self.direct.entry(*directory).or_default().add(one, sign * i128::from(*count));
        }
    }

    /// Reads each directory once, however many of those below it have changed.
    fn pass_up(&mut self, shared: &impl SharedRead, parents: &Parents) -> Result<(), StorageError> {
        let (mut sums, mut known, mut ways) = (std::mem::take(&mut self.direct), BTreeSet::new(), Vec::new());
        for directory in sums.keys() {
            let way = way_up(shared, parents, *directory, &known)?;
            known.extend(way.iter().copied());
            ways.push(way);
        }
        // A way ends at a directory of an earlier one, so the later ways come first.
        for &[below, above] in ways.iter().rev().flat_map(|way| way.array_windows()) {
            let delta = sums.get(&below).copied().unwrap_or_default();
            sums.entry(above).or_default().add(delta, 1);
            if self.has_zones && above == Ino::ROOT {
                anchors::of_top(shared, below)?
                    .into_iter()
                    .for_each(|anchor| self.parts.entry(anchor).or_default().add(delta, 1));
            }
        }
        for (directory, delta) in sums {
            self.targets.entry(QuotaTarget::Directory(directory)).or_default().add(delta, 1);
        }
        Ok(())
    }

    /// Adds the totals of a directory's tree to a parent, or takes them from it.
    fn carry(
        &mut self,
        shared: &impl SharedRead,
        parents: &Parents,
        (directory, parent): (Ino, Option<Ino>),
        sign: i128,
    ) -> Result<(), StorageError> {
        let target = QuotaTarget::Directory(directory);
        let totals = self.targets.get(&target).copied().unwrap_or_default().applied_to(used(shared, target)?);
        if let Some(parent) = parent.filter(|_| totals.inodes > 0) {
            self.direct.entry(parent).or_default().add(totals.into(), sign);
        }
        self.pass_up(shared, parents)
    }
}

/// Whether two rows of an inode with at most one name count for the same.
fn counts_alike(ino: Ino, former: &Inode, now: &Inode) -> bool {
    let facts = |inode: &Inode| {
        (is_charged(ino, inode), inode.is_junction(), owners(inode), space_of(inode.size()), only_parent(ino, inode))
    };
    !has_link_rows(former) && !has_link_rows(now) && facts(former) == facts(now)
}
