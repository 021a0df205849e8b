//! Makes counts wrong on purpose, for the tests of a recount. The digest follows, as it does when apply itself miscounts.

use crate::header::put_digest;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, KvWrite, Space, StorageError};
use crate::moves::Row;
use crate::parts::{COUNTS, JUNCTIONS, part_key};
use crate::quotas::{Used, used_key};
use crate::row::{Usage, Value, encode};
use crate::slice_index::{SliceIndexRow, index_row_of};
use crate::txn::SharedRead;
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, JobId, SliceId};

/// A fault to plant.
#[derive(Clone, Copy, Debug)]
pub enum PlantedFault<'a> {
    /// Adds to the volume's usage.
    Usage {
        bytes: u64,
        inodes: u64,
    },
    /// Adds bytes to the usage that quotas are checked against.
    Charge(QuotaTarget, u64),
    /// Sets an inode's link count.
    Links(Ino, u32),
    /// Sets an inode's parent.
    Parent(Ino, Ino),
    /// Sets the number of references to a slice.
    References(SliceId, u32),
    /// Deletes the first row that lists a reference to a slice.
    LostReference(SliceId),
    /// Deletes the first row of a file's extents.
    LostExtent(Ino),
    LostEntry(Ino, &'a str),
    LostInode(Ino),
    /// Deletes the row that lists an inode for a purge.
    LostOrphan(Ino),
    /// Deletes the job that removes a file's extents.
    LostReclaim(Ino),
    /// Deletes the row that lists an imported file.
    LostImport(Ino),
    /// Lists any inode as an imported file.
    FalseImport(Ino),
    /// Sets the number of junctions at and below any inode.
    Junctions(Ino, u64),
    /// Deletes the row that says to which zones a slice is lent.
    LostLoan(SliceId),
    /// Sets the zone to which a junction points.
    JunctionTo(Ino, ZoneId),
}

/// Plants a fault. It does nothing if the row that it would change is absent.
pub fn plant_fault(kv: &mut dyn KvWrite, fault: PlantedFault<'_>) -> Result<(), StorageError> {
    match fault {
        PlantedFault::Usage { bytes, inodes } => change(kv, key::USAGE, |usage: &mut Usage| {
            *usage = Usage { bytes: usage.bytes + bytes, inodes: usage.inodes + inodes };
        }),
        PlantedFault::Charge(target, bytes) => change(kv, &used_key(target), |used: &mut Used| used.bytes += u128::from(bytes)),
        PlantedFault::Links(ino, links) => change(kv, &key::inode(ino), |inode: &mut Inode| inode.nlink = links),
        PlantedFault::Parent(ino, parent) => change(kv, &key::inode(ino), |inode: &mut Inode| inode.parent = parent),
        PlantedFault::References(id, references) => {
            let (number, at) = index_row_of(id);
            change(kv, &key::slice_index(number), |row: &mut SliceIndexRow| {
                if let Some(mut location) = row.get(at) {
                    location.sharing.references = references;
                    row.put(at, location);
                }
            })
        }
        PlantedFault::LostReference(id) => delete_first(kv, key::references(id)),
        PlantedFault::LostLoan(id) => kv.delete(Space::Shared, &Row::Borrowers.of(id.0)),
        PlantedFault::JunctionTo(ino, to) => change(kv, &part_key(JUNCTIONS, ino), |zone: &mut ZoneId| *zone = to),
        PlantedFault::LostExtent(ino) => delete_first(kv, key::extents(ino)),
        PlantedFault::LostEntry(parent, name) => kv.delete(Space::Shared, &key::entry(parent, name.as_bytes())),
        PlantedFault::LostInode(ino) => kv.delete(Space::Shared, &key::inode(ino)),
        PlantedFault::LostOrphan(ino) => kv.delete(Space::Shared, &key::orphan(ino)),
        PlantedFault::LostReclaim(ino) => kv.delete(Space::Shared, &key::job(JobId::Reclaim(ino))),
        PlantedFault::LostImport(ino) => kv.delete(Space::Shared, &key::imported(ino)),
        PlantedFault::FalseImport(ino) => kv.put(Space::Shared, &key::imported(ino), &encode(&())),
        PlantedFault::Junctions(ino, count) => kv.put(Space::Shared, &part_key(COUNTS, ino), &encode(&count)),
    }?;
    let digest = crate::digest_of(&*kv)?;
    put_digest(kv, digest)
}

fn change<T: Value>(kv: &mut dyn KvWrite, key: &[u8], edit: impl FnOnce(&mut T)) -> Result<(), StorageError> {
    let shared: &dyn KvRead = &*kv;
    let Some(mut row) = shared.row::<T>(key)? else { return Ok(()) };
    edit(&mut row);
    kv.put(Space::Shared, key, &encode(&row))
}

fn delete_first(kv: &mut dyn KvWrite, prefix: key::Key) -> Result<(), StorageError> {
    let end = prefix.end();
    let first = kv.scan(Space::Shared, &prefix, Some(&end[..]))?.next().transpose()?.map(|(key, _)| key.to_vec());
    first.map_or(Ok(()), |key| kv.delete(Space::Shared, &key))
}
