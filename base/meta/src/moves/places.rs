//! Finds the zone of an inode. Each zone that an inode has left keeps a forward, so the forwards lead from its issuing zone to it.

use super::Row;
use crate::header::Header;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::parts::{JUNCTIONS, junctions_at, part_key, top_row};
use crate::quotas::delta::{ancestry, names};
use crate::row::{Dentry, decode};
use crate::txn::SharedRead;
use farshore_types::zone::{MAX_TRANSFER_WEIGHT, ZoneId, top_name};
use farshore_types::{Ino, LogIndex, NodeKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Most names that are read for a page of subdirectories.
const PAGE: usize = 16_384;

pub(crate) fn onward(shared: &impl SharedRead, ino: Ino) -> Result<Option<ZoneId>, StorageError> {
    shared.row(&part_key(JUNCTIONS, ino))?.map_or_else(|| shared.row(&Row::Forward.of(ino.0)), |zone| Ok(Some(zone)))
}

/// The zone to which a junction or a forward of this one points.
pub fn forward_of(kv: &dyn KvRead, ino: Ino) -> Result<Option<ZoneId>, StorageError> {
    onward(&kv, ino)
}

pub(crate) fn next_zone(shared: &impl SharedRead, header: &Header, ino: Ino) -> Result<Option<ZoneId>, StorageError> {
    if header.zones.is_none() || ino == Ino::ROOT {
        return Ok(None);
    }
    Ok(match onward(shared, ino)? {
        None if shared.bytes(&key::inode(ino))?.is_none() => Some(ZoneId::of_id(ino.0)).filter(|zone| *zone != header.zone()),
        zone => zone,
    })
}

/// The zone to ask next for an inode; `None` if this one has it, or knows that it is gone. Each zone has a root of its own. For a moment
/// after the purge of a moved inode, the answers of the zones form a loop.
pub fn elsewhere(kv: &dyn KvRead, ino: Ino) -> Result<Option<ZoneId>, StorageError> {
    next_zone(&kv, &crate::header(kv)?, ino)
}

/// The name that paths show for an inode without a row here, if another zone may have it.
pub(crate) fn name_elsewhere(kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    Ok(elsewhere(kv, ino)?.map(|zone| top_name(zone, ino)))
}

/// The entry that has last changed an inode, or has brought it here.
pub fn changed_at(kv: &dyn KvRead, ino: Ino) -> Result<Option<LogIndex>, StorageError> {
    Ok(kv.row::<Inode>(&key::inode(ino))?.map(|inode| inode.version))
}

/// The entry that has brought an inode here from another zone.
pub fn arrived_at(kv: &dyn KvRead, ino: Ino) -> Result<Option<LogIndex>, StorageError> {
    Ok(kv.row::<Inode>(&key::inode(ino))?.and_then(|inode| inode.moved).map(|moved| moved.arrived))
}

/// What a zone knows of an inode's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// It moves with this `member` of a transfer, which has about so many names.
    Here {
        member: Ino,
        names: usize,
    },
    Elsewhere(ZoneId),
    Nowhere,
}

/// An inode outside the directory `root` is nowhere.
pub fn place_of(kv: &dyn KvRead, ino: Ino, root: Ino) -> Result<Place, StorageError> {
    if let Some(zone) = elsewhere(kv, ino)? {
        return Ok(Place::Elsewhere(zone));
    }
    let (Some(inode), true) = (kv.row::<Inode>(&key::inode(ino))?, crate::is_within(kv, ino, root)?) else {
        return Ok(Place::Nowhere);
    };
    let member = member_for(&kv, ino, &inode)?;
    let all = key::entries(member);
    let names =
        if member == Ino::ROOT { usize::MAX } else { SharedRead::rows(&kv, &all, &all.end())?.take(MAX_TRANSFER_WEIGHT).count() };
    Ok(Place::Here { member, names })
}

/// A directory that names a file. Any other inode stands for itself.
pub(crate) fn member_for(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<Ino, StorageError> {
    Ok(if inode.is_directory() { ino } else { names(shared, ino, inode)?.into_keys().next().unwrap_or(ino) })
}

/// The top of the part that has a directory or a junction, and the zone of that top's junction.
pub fn top_above(kv: &dyn KvRead, ino: Ino) -> Result<Option<(Ino, ZoneId)>, StorageError> {
    let [.., top, Ino::ROOT] = ancestry(&kv, &BTreeMap::new(), ino)?[..] else { return Ok(None) };
    Ok(top_row(&kv, top)?.map(|row| (top, row.above)))
}

/// A page of a directory's subdirectories, each with its zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subdirectories {
    pub found: Vec<(Ino, ZoneId)>,
    /// The name with which the next page begins.
    pub next: Option<Vec<u8>>,
}

/// The subdirectories from a name on whose trees may not lie wholly in the zone `outside`.
pub fn subdirectories(kv: &dyn KvRead, directory: Ino, from: &[u8], outside: ZoneId) -> Result<Subdirectories, StorageError> {
    let (own, all, mut page) = (crate::header(kv)?.zone(), key::entries(directory), Subdirectories::default());
    if own == outside && !crate::spans_zones(kv, directory)? {
        return Ok(page);
    }
    for (count, row) in SharedRead::rows(&kv, &key::entry(directory, from), &all.end())?.enumerate() {
        let (key, value) = row?;
        if count == PAGE {
            page.next = Some(key[all.len()..].to_vec());
            break;
        }
        let Dentry { ino, kind } = decode(key, value)?;
        if kind == NodeKind::Directory && (own != outside || junctions_at(&kv, ino)? > 0) {
            page.found.push((ino, onward(&kv, ino)?.unwrap_or(own)));
        }
    }
    Ok(page)
}
