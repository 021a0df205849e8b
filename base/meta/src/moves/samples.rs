//! Shows the balancer in which trees some of a zone's inodes lie.

use super::places::member_for;
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::quotas::delta::ancestry;
use crate::row::{Usage, key_id};
use crate::txn::SharedRead;
use farshore_types::{Ino, InodeFlags};
use std::collections::BTreeMap;

/// Most directories of a [`Way`].
const DEPTH_MAX: usize = 32;
/// So many inodes are passed for one page of a sample, or else one stride.
const PAGE_INODES: usize = 1 << 17;

/// The directories that would take an inode along, from the top of its part down. It is empty if the inode has to stay.
pub type Way = Vec<Ino>;

/// The zone's inodes, with those of its trash and its snapshots.
pub fn inode_count(kv: &dyn KvRead) -> Result<u64, StorageError> {
    Ok(kv.row::<Usage>(key::USAGE)?.unwrap_or_default().inodes)
}

pub fn way_to(kv: &dyn KvRead, ino: Ino) -> Result<Way, StorageError> {
    let fixed = InodeFlags::SNAPSHOT.with(InodeFlags::TRASH).with(InodeFlags::JUNCTION);
    let Some(inode) = kv.row::<Inode>(&key::inode(ino))?.filter(|inode| !inode.flags.has_any(fixed)) else {
        return Ok(Way::new());
    };
    let directory = member_for(&kv, ino, &inode)?;
    Ok(match &ancestry(&kv, &BTreeMap::new(), directory)?[..] {
        [up @ .., Ino::ROOT] if !crate::is_pinned(kv, directory)? => up.iter().rev().take(DEPTH_MAX).copied().collect(),
        _ => Way::new(),
    })
}

/// One page of the ways to one in `stride` inodes, and the inode with which the next page begins.
pub fn sample_inodes(kv: &dyn KvRead, from: Ino, stride: usize) -> Result<(Vec<Way>, Option<Ino>), StorageError> {
    let (stride, mut ways) = (stride.max(1), Vec::new());
    for row in SharedRead::rows(&kv, &key::inode(from), &Key::tag(key::INODE_TAG).end())?.step_by(stride) {
        let ino = Ino(key_id(row?.0, 1)?);
        if ways.len() * stride >= PAGE_INODES {
            return Ok((ways, Some(ino)));
        }
        ways.push(way_to(kv, ino)?);
    }
    Ok((ways, None))
}
