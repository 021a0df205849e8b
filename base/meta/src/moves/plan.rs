//! Chooses what a source freezes. A directory moves with all its files, and with the directories that share hard links with it.

use super::Prepared;
use super::places::onward;
use crate::clones::InUse;
use crate::inode::{Body, Inode};
use crate::journals::{LeaseRow, holder};
use crate::key;
use crate::kv::StorageError;
use crate::parts::{PINS, part_key, pinned, top_row};
use crate::quotas::{counting, delta, quota_key};
use crate::row::{Dentry, decode};
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, QuotaTarget, space_of};
use farshore_types::zone::{MAX_TRANSFER_WEIGHT, Obstacle, Purpose, Transfer, Waybill, ZoneId};
use farshore_types::{Ino, InodeFlags, LockTable, NodeKind, SessionId, Timestamp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A transfer takes further directories only up to this weight.
const USUAL_WEIGHT: usize = 2048;
/// So many bytes of a row weigh as much as a name.
const BYTES_PER_WEIGHT: usize = 256;

/// Directories that move together, and what belongs to them.
#[derive(Default)]
struct Load {
    members: BTreeMap<Ino, Inode>,
    files: BTreeMap<Ino, Inode>,
    /// What the names in each member count for the quotas at and above it.
    named: BTreeMap<Ino, Amount>,
    subdirectories: Vec<Ino>,
    weight: usize,
}

pub(crate) struct Planner<'a, S> {
    shared: &'a S,
    purpose: Purpose,
    asked: &'a [Ino],
    clones: InUse,
    taken: Load,
    /// The weight of all that was looked at.
    work: usize,
    /// The leases that are in the way, and the members that they concern.
    pub recalls: Vec<(SessionId, Ino)>,
    pub claimed: Vec<Ino>,
}

pub(crate) fn amount_of(size: u64) -> Amount {
    Amount { bytes: space_of(size), inodes: 1 }
}

impl<'a, S: SharedRead> Planner<'a, S> {
    pub fn new(shared: &'a S, purpose: Purpose, asked: &'a [Ino]) -> Result<Self, StorageError> {
        let (clones, taken) = (InUse::read(shared)?, Load::default());
        Ok(Planner { shared, purpose, asked, clones, taken, work: 0, recalls: Vec::new(), claimed: Vec::new() })
    }

    /// A directory that was asked for, and is neither a member nor has an obstacle, has found no room.
    pub fn plan(&mut self, transfer: Transfer) -> Result<Prepared, StorageError> {
        let (mut queue, mut obstacles) = (VecDeque::from(self.asked.to_vec()), Vec::new());
        // A directory of a return that found no room would stay for good.
        let most = if let Purpose::Return { .. } = self.purpose { MAX_TRANSFER_WEIGHT } else { USUAL_WEIGHT };
        while let Some(next) = queue.pop_front().filter(|_| self.work < most) {
            let (mut load, is_first) = (Load::default(), self.taken.members.is_empty());
            let obstacle = self.gather(next, &mut load, if is_first { MAX_TRANSFER_WEIGHT } else { most - self.work })?;
            self.work += load.weight + 1;
            match obstacle {
                None => queue.extend(self.take(load)?),
                Some(Obstacle::TooLarge) if !is_first => {}
                Some(obstacle) => obstacles.extend(self.asked.contains(&next).then_some((next, obstacle))),
            }
        }
        let mut left = Vec::new();
        for ino in self.taken.subdirectories.iter().filter(|ino| !self.taken.members.contains_key(ino)) {
            left.push((*ino, onward(self.shared, *ino)?.unwrap_or(transfer.from)));
        }
        Ok(Prepared { waybill: self.waybill(transfer, &left)?, left, obstacles })
    }

    /// What keeps a carry from changing a name of this directory, which `file` has now.
    pub fn obstacle_to_carry(&mut self, directory: Ino, file: Option<Ino>) -> Result<Option<Obstacle>, StorageError> {
        if top_row(self.shared, directory)?.is_some_and(|row| row.hold.is_some()) {
            return Ok(Some(Obstacle::Busy));
        }
        let with_row = |ino| crate::inode::named(self.shared, ino).map(|inode| (ino, inode));
        let (members, files) = ([with_row(directory)?].into(), file.map(with_row).into_iter().collect::<Result<_, _>>()?);
        self.check_use(&Load { members, files, ..Load::default() })
    }

    /// The waybill of a file that is carried; `None` if it is too heavy.
    pub fn carry(&mut self, transfer: Transfer, ino: Ino, file: Inode) -> Result<Option<Waybill>, StorageError> {
        let fits = self.weigh(ino, &file)? <= MAX_TRANSFER_WEIGHT;
        self.taken.named.insert(ino, amount_of(file.size()));
        self.taken.members.insert(ino, file);
        fits.then(|| self.waybill(transfer, &[])).transpose()
    }

    /// Returns the subdirectories that may go along.
    fn take(&mut self, load: Load) -> Result<Vec<Ino>, StorageError> {
        let mut further = Vec::new();
        let descends = match self.purpose {
            Purpose::Move(_) | Purpose::Balance(_) => true,
            Purpose::Visit => false,
            // The names of such subdirectories have chosen their zone.
            Purpose::Return { .. } => !load.members.values().any(|member| member.flags.has_any(InodeFlags::SPREADS)),
        };
        for ino in load.subdirectories.iter().filter(|_| descends) {
            further.extend(self.shared.row(&key::inode(*ino))?.filter(|inode| self.may_go(*ino, inode)).map(|_| *ino));
        }
        self.taken.members.extend(load.members);
        self.taken.files.extend(load.files);
        self.taken.named.extend(load.named);
        self.taken.subdirectories.extend(load.subdirectories);
        Ok(further)
    }

    fn may_go(&self, ino: Ino, directory: &Inode) -> bool {
        let Purpose::Return { since } = self.purpose else { return true };
        self.asked.contains(&ino) || (directory.moved.is_none() && directory.btime >= Some(Timestamp::from_log_time(since)))
    }

    /// Fills `load` with a directory and all that must go with it, up to this weight.
    fn gather(&mut self, first: Ino, load: &mut Load, room: usize) -> Result<Option<Obstacle>, StorageError> {
        let mut open = BTreeSet::from([first]);
        while let Some(member) = open.pop_first() {
            if load.members.contains_key(&member) || self.taken.members.contains_key(&member) {
                continue;
            }
            let Some(inode) = self.shared.row::<Inode>(&key::inode(member))? else { return Ok(Some(Obstacle::Gone)) };
            if let obstacle @ Some(_) = self.obstacle_of(member, &inode)? {
                return Ok(obstacle);
            }
            load.weight += self.weigh(member, &inode)?;
            load.members.insert(member, inode);
            open.extend(self.add_names(member, load, room)?);
            if load.weight > room {
                return Ok(Some(Obstacle::TooLarge));
            }
        }
        self.check_use(load)
    }

    /// Returns the directories in which its files have further names.
    fn add_names(&self, member: Ino, load: &mut Load, room: usize) -> Result<Vec<Ino>, StorageError> {
        let (all, mut linked, mut named) = (key::entries(member), Vec::new(), Amount::ZERO);
        for row in self.shared.rows(&all, &all.end())? {
            let Dentry { ino, kind } = row.and_then(|(key, value)| decode(key, value))?;
            load.weight += 1;
            if load.weight > room {
                break;
            }
            if kind == NodeKind::Directory {
                load.subdirectories.push(ino);
            } else if !load.files.contains_key(&ino) {
                let file = crate::inode::named(self.shared, ino)?;
                linked.extend(delta::names(self.shared, ino, &file)?.into_keys().filter(|other| *other != member));
                load.weight += self.weigh(ino, &file)?;
                load.files.insert(ino, file);
            }
            named = named.plus(amount_of(load.files.get(&ino).map_or(0, Inode::size)));
        }
        load.named.insert(member, named);
        Ok(linked)
    }

    /// The weight of an inode's extents and extended attributes.
    fn weigh(&self, ino: Ino, inode: &Inode) -> Result<usize, StorageError> {
        let mut weight = 0;
        for all in
            [Some(key::extents(ino)), inode.flags.has_any(InodeFlags::XATTRS).then(|| key::xattrs(ino))].into_iter().flatten()
        {
            for row in self.shared.rows(&all, &all.end())?.take(MAX_TRANSFER_WEIGHT + 1) {
                weight += 1 + row?.1.len() / BYTES_PER_WEIGHT;
            }
        }
        Ok(weight)
    }

    fn obstacle_of(&self, member: Ino, inode: &Inode) -> Result<Option<Obstacle>, StorageError> {
        let is_fixed = member == Ino::ROOT || inode.flags.has_any(InodeFlags::SNAPSHOT.with(InodeFlags::TRASH_DIRECTORY));
        Ok(if inode.unnamed.is_some() {
            (self.purpose != Purpose::Visit).then_some(Obstacle::Gone)
        } else if !inode.is_directory() || inode.is_removed() || inode.is_junction() {
            Some(Obstacle::Gone)
        } else if is_fixed {
            Some(Obstacle::Fixed)
        } else if !self.may_go(member, inode) {
            Some(Obstacle::Linked)
        } else if self.stays_pinned(member)? {
            Some(Obstacle::Pinned)
        } else {
            top_row(self.shared, member)?.and_then(|row| row.hold).map(|_| Obstacle::Busy)
        })
    }

    fn stays_pinned(&self, directory: Ino) -> Result<bool, StorageError> {
        match self.purpose {
            Purpose::Balance(_) => pinned(self.shared, directory),
            Purpose::Return { .. } if !self.asked.contains(&directory) => {
                Ok(self.shared.bytes(&part_key(PINS, directory))?.is_some())
            }
            _ => Ok(false),
        }
    }

    /// Looks for leases, for clones, and for extents that a job is about to remove.
    fn check_use(&mut self, load: &Load) -> Result<Option<Obstacle>, StorageError> {
        let mut recalls = Vec::new();
        for (ino, inode) in load.members.iter().chain(&load.files) {
            if !inode.cuts.is_empty() || self.clones.contains(self.shared, *ino, inode)? {
                return Ok(Some(Obstacle::Busy));
            }
            if let Some(LeaseRow { journal, .. }) = self.shared.row(&key::journal_lease(*ino))? {
                let Some(holder) = holder(self.shared, journal)? else { return Ok(Some(Obstacle::Stranded)) };
                recalls.push((holder, *ino));
            }
            if let Body::Directory { lease: Some(lease) } = inode.body {
                recalls.extend(self.shared.bytes(&key::window(lease.holder))?.map(|_| (lease.holder, *ino)));
            }
        }
        if recalls.is_empty() {
            return Ok(None);
        }
        self.recalls.extend(recalls);
        self.claimed.extend(load.members.keys());
        Ok(Some(Obstacle::Leased))
    }

    fn waybill(&self, Transfer { from, to, .. }: Transfer, left: &[(Ino, ZoneId)]) -> Result<Waybill, StorageError> {
        let (Load { members, files, .. }, mut sessions) = (&self.taken, BTreeSet::new());
        for ino in members.keys().chain(files.keys()) {
            let LockTable { held, waiting } = self.shared.row(&key::locks(*ino))?.unwrap_or_default();
            sessions.extend(held.iter().chain(&waiting).map(|lock| lock.session));
        }
        let (mut halves, mut neighbours) = (left.to_vec(), BTreeMap::<ZoneId, Vec<Ino>>::new());
        for member in members.keys() {
            halves.extend(top_row(self.shared, *member)?.map(|row| (*member, row.above)));
        }
        for (ino, zone) in halves.into_iter().filter(|(_, zone)| ![from, to].contains(zone)) {
            neighbours.entry(zone).or_default().push(ino);
        }
        Ok(Waybill {
            members: members.keys().copied().collect(),
            inodes: (members.len() + files.len()) as u64,
            usage: self.usage()?,
            sessions: Vec::from_iter(sessions),
            neighbours: Vec::from_iter(neighbours),
        })
    }

    fn usage(&self) -> Result<Vec<(QuotaTarget, Amount)>, StorageError> {
        let (Load { members, files, named, .. }, mut all, mut limited) = (&self.taken, BTreeMap::new(), Vec::new());
        let mut add = |target, amount: Amount| all.insert(target, amount.plus(all.get(&target).copied().unwrap_or_default()));
        for inode in members.values().chain(files.values()) {
            for target in delta::owners(inode) {
                add(target, amount_of(inode.size()));
            }
        }
        for (member, inode) in members {
            for target in counting(self.shared, *member, inode)?.into_keys().filter(|it| matches!(it, QuotaTarget::Directory(_)))
            {
                add(target, named[member]);
            }
        }
        for (target, amount) in all.into_iter().filter(|(_, amount)| *amount != Amount::ZERO) {
            limited.extend(self.shared.bytes(&quota_key(target))?.map(|_| (target, amount)));
        }
        Ok(limited)
    }
}
