//! The rows of quotas, and what can be read from them (decision 0124). `apply/quotas.rs`, `apply/reservations.rs` and `apply/meter.rs` change them.
//!
//! While a volume has any quota, it keeps the usage of every [`QuotaTarget`]: of itself, of each owner and group, and of the tree below
//! each directory. A target that uses nothing has no row. A volume without a quota has none of these rows.

pub(crate) mod book;
pub(crate) mod delta;
mod recount;
pub(crate) mod scopes;
pub(crate) mod shares;

pub use recount::{Miscount, miscounts};

use crate::inode::Inode;
use crate::journals::holder;
use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, Gauge, Limits, QuotaTarget, SPACE_UNIT, UsageView, space_of};
use farshore_types::{Ino, InodeFlags, NodeKind, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of [`Accounting`].
pub(crate) const ACCOUNTING: &[u8] = &[key::ACCOUNTING_TAG];

/// The second byte of a [`parts_key`], which follows those of the targets.
const PARTS: u8 = 4;

/// How far usage is counted. The order of the variants is part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The job deletes the rows of usage, which mean nothing.
    Clearing,
    /// The rows have the inodes below this number. The job adds the others.
    Counting(Ino),
    Complete,
}

impl Phase {
    /// Whether the rows of usage include this inode.
    pub fn includes(self, ino: Ino) -> bool {
        match self {
            Phase::Clearing => false,
            Phase::Counting(next) => ino < next,
            Phase::Complete => true,
        }
    }
}

/// The row of a volume that has quotas, or still has their rows of usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accounting {
    pub phase: Phase,
    /// The sum of the reservations without a scope. Each of them is taken from every quota.
    pub reserved: Amount,
    /// Whether such a reservation was made since their last recall.
    pub has_unrecalled: bool,
}

/// The room that a journal has for changes which its client keeps back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reservation {
    pub left: Amount,
    /// Whether the journal must end. It gets no more leases.
    pub is_recalled: bool,
}

/// The usage of a target. A few sparse files can be longer together than 64 bits count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Used {
    pub bytes: u128,
    pub inodes: u128,
}

impl Used {
    pub fn amount(self) -> Amount {
        let cut = |count: u128| u64::try_from(count).unwrap_or(u64::MAX);
        Amount { bytes: cut(self.bytes), inodes: cut(self.inodes) }
    }
}

fn with_target(prefix: Key, target: QuotaTarget) -> Key {
    let (kind, id) = match target {
        QuotaTarget::Volume => (0, 0),
        QuotaTarget::Directory(ino) => (1, ino.0),
        QuotaTarget::User(uid) => (2, u64::from(uid)),
        QuotaTarget::Group(gid) => (3, u64::from(gid)),
    };
    prefix.with(&[kind]).with(&crate::packed::id(id))
}

pub(crate) fn quota_key(target: QuotaTarget) -> Key {
    with_target(Key::tag(key::QUOTA_TAG), target)
}

pub(crate) fn used_key(target: QuotaTarget) -> Key {
    with_target(Key::tag(key::USED_TAG), target)
}

/// The key of what this zone's parts below an anchor use. The directories above the anchor do not count that, so it has a row of its own.
pub(crate) fn parts_key(anchor: Ino) -> Key {
    Key::tag(key::USED_TAG).with(&[PARTS]).with(&crate::packed::id(anchor.0))
}

pub(crate) fn reservation_key(journal: Uuid) -> Key {
    Key::tag(key::ACCOUNTING_TAG).with(&journal.0)
}

/// The target in the key of a quota or of its usage.
fn target_of(key: &[u8]) -> Result<QuotaTarget, StorageError> {
    let id = key_id(key, 2)?;
    let target = match key.get(1) {
        Some(0) => Some(QuotaTarget::Volume),
        Some(1 | &PARTS) => Some(QuotaTarget::Directory(Ino(id))),
        Some(2) => u32::try_from(id).ok().map(QuotaTarget::User),
        Some(3) => u32::try_from(id).ok().map(QuotaTarget::Group),
        _ => None,
    };
    target.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key names nothing that a quota can limit"))
}

pub(crate) fn used(shared: &impl SharedRead, target: QuotaTarget) -> Result<Used, StorageError> {
    Ok(shared.row::<Used>(&used_key(target))?.unwrap_or_default())
}

/// All that counts for a quota in this zone.
pub(crate) fn charged(shared: &impl SharedRead, target: QuotaTarget) -> Result<Amount, StorageError> {
    let in_parts = if let QuotaTarget::Directory(anchor) = target { shared.row::<Used>(&parts_key(anchor))? } else { None };
    Ok(used(shared, target)?.amount().plus(in_parts.unwrap_or_default().amount()))
}

/// A quota, and its usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaRecord {
    pub target: QuotaTarget,
    pub limits: Limits,
    pub used: Amount,
}

/// All quotas of a volume, or those that one of its zones lists. Their usage includes what that has last heard of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    /// In order of their targets.
    pub quotas: Vec<QuotaRecord>,
    /// Whether usage is still being counted, so that the figures are too low.
    pub is_counting: bool,
    /// The most that journals have reserved from one quota.
    pub reserved: Amount,
    /// How many journals were recalled and have not ended yet, although their clients are at work.
    pub recalled_journals: u64,
}

pub fn quotas(kv: &dyn KvRead) -> Result<Quotas, StorageError> {
    let Some(accounting) = kv.row::<Accounting>(ACCOUNTING)? else { return Ok(Quotas::default()) };
    let quotas = records(&kv, accounting.phase)?;
    if quotas.is_empty() {
        return Ok(Quotas::default());
    }
    let mut recalled_journals = 0;
    for journal in journal_ids(&kv)? {
        let is_recalled = kv.row::<Reservation>(&reservation_key(journal))?.is_none_or(|row| row.is_recalled);
        recalled_journals += u64::from(is_recalled && holder(&kv, journal)?.is_some());
    }
    let mut most = Amount::ZERO;
    for quota in &quotas {
        let Amount { bytes, inodes } = scopes::reserved_from(&kv, quota.target)?;
        most = Amount { bytes: most.bytes.max(bytes), inodes: most.inodes.max(inodes) };
    }
    let reserved = accounting.reserved.plus(most);
    let (header, mut listed) = (crate::header(kv)?, Vec::new());
    for quota in quotas {
        if shares::is_listed(&kv, &header, quota.target)? {
            listed.push(QuotaRecord { used: quota.used.plus(shares::share_row(&kv, quota.target)?.elsewhere), ..quota });
        }
    }
    Ok(Quotas { quotas: listed, is_counting: accounting.phase != Phase::Complete, reserved, recalled_journals })
}

/// The directories that have a quota, also those that another zone lists.
pub fn quota_directories(kv: &dyn KvRead) -> Result<Vec<Ino>, StorageError> {
    let (all, mut found) = (Key::tag(key::QUOTA_TAG), Vec::new());
    for row in SharedRead::rows(&kv, &all, &all.end())? {
        if let QuotaTarget::Directory(ino) = target_of(row?.0)? {
            found.push(ino);
        }
    }
    Ok(found)
}

pub(crate) fn records(shared: &impl SharedRead, phase: Phase) -> Result<Vec<QuotaRecord>, StorageError> {
    let (all, mut found) = (Key::tag(key::QUOTA_TAG), Vec::new());
    for row in shared.rows(&all, &all.end())? {
        let (key, value) = row?;
        let target = target_of(key)?;
        let used = if phase == Phase::Clearing { Amount::ZERO } else { charged(shared, target)? };
        found.push(QuotaRecord { target, limits: decode(key, value)?, used });
    }
    Ok(found)
}

pub(crate) fn journal_ids(shared: &impl SharedRead) -> Result<Vec<Uuid>, StorageError> {
    let (all, mut found) = (Key::tag(key::JOURNAL_TAG), Vec::new());
    for row in shared.rows(&all, &all.end())? {
        let (key, _) = row?;
        let id = key[1..].try_into().map_err(|_| StorageError::damaged(Space::Shared, key, "the key names no journal"))?;
        found.push(Uuid(id));
    }
    Ok(found)
}

/// The targets that count an inode, or what is made in it, and how often each does.
pub(crate) fn counting(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<BTreeMap<QuotaTarget, u64>, StorageError> {
    let mut targets: BTreeMap<QuotaTarget, u64> = delta::owners(inode).into_iter().map(|target| (target, 1)).collect();
    let directories = if inode.is_directory() { BTreeMap::from([(ino, 1)]) } else { delta::names(shared, ino, inode)? };
    for (directory, names) in directories {
        let mut way = delta::ancestry(shared, &BTreeMap::new(), directory)?;
        if let [.., top, Ino::ROOT] = way[..] {
            way.extend(crate::anchors::of_top(shared, top)?);
        }
        for above in way {
            *targets.entry(QuotaTarget::Directory(above)).or_default() += u64::from(names);
        }
    }
    Ok(targets)
}

/// What the quotas mean for an inode.
pub(crate) fn usage_view(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<UsageView, StorageError> {
    let Some(Accounting { phase, .. }) = shared.row::<Accounting>(ACCOUNTING)? else { return Ok(UsageView::default()) };
    let mut view = UsageView { has_quotas: true, ..UsageView::default() };
    if phase == Phase::Clearing {
        return Ok(view);
    }
    if inode.is_directory() && phase == Phase::Complete && !inode.flags.has_any(InodeFlags::SNAPSHOT) {
        view.tree = Some(used(shared, QuotaTarget::Directory(ino))?.amount());
    }
    for (target, times) in counting(shared, ino, inode)? {
        let Some(limits) = shared.row::<Limits>(&quota_key(target))? else { continue };
        let here = charged(shared, target)?;
        // The figure of the other zones may be outdated, so no write is refused for it.
        if let Some(limit) = limits.bytes.filter(|_| inode.kind() == NodeKind::File) {
            let length = space_of(inode.size()).saturating_add(room_to_grow(limit, here, times));
            if view.max_length.is_none_or(|(least, _)| length < least) {
                view.max_length = Some((length, target.refusal()));
            }
        }
        if matches!(target, QuotaTarget::Volume | QuotaTarget::Directory(_)) {
            let used = here.plus(shares::share_row(shared, target)?.elsewhere);
            view.space = fuller(view.space, limits.bytes.map(|limit| Gauge { limit, used: used.bytes }));
            view.inodes = fuller(view.inodes, limits.inodes.map(|limit| Gauge { limit, used: used.inodes }));
        }
    }
    Ok(view)
}

/// For a file that a quota counts so many `times`.
fn room_to_grow(limit: u64, used: Amount, times: u64) -> u64 {
    limit.saturating_sub(used.bytes) / times / SPACE_UNIT * SPACE_UNIT
}

/// The quota that sets a file's [`UsageView::max_length`].
pub fn tightest_quota(kv: &dyn KvRead, ino: Ino) -> Result<Option<QuotaTarget>, StorageError> {
    let Some(inode) = kv.row::<Inode>(&key::inode(ino))? else { return Ok(None) };
    let mut rooms = Vec::new();
    for (target, times) in counting(&kv, ino, &inode)? {
        if let Some(Limits { bytes: Some(limit), .. }) = kv.row(&quota_key(target))? {
            rooms.push((room_to_grow(limit, charged(&kv, target)?, times), target));
        }
    }
    Ok(rooms.into_iter().min().map(|(_, target)| target))
}

/// Whether the volume, a user or a group has a quota. These count an inode until it is purged.
pub fn quotas_count_orphans(kv: &dyn KvRead) -> Result<bool, StorageError> {
    let mut of_owners = SharedRead::rows(&kv, &quota_key(QuotaTarget::User(0)), &Key::tag(key::QUOTA_TAG).end())?;
    Ok(of_owners.next().transpose()?.is_some() || kv.bytes(&quota_key(QuotaTarget::Volume))?.is_some())
}

fn fuller(one: Option<Gauge>, other: Option<Gauge>) -> Option<Gauge> {
    one.into_iter().chain(other).min_by_key(|gauge| gauge.free())
}
