//! The header: the position of a state in the history, and the counters that the next entry continues.

use crate::field::Field;
use crate::key;
use crate::kv::{KvRead, KvWrite, Space, StorageError};
use crate::packed::Unpack;
use crate::row::Value;
use crate::row::{decode, encode};
use farshore_types::zone::{ZoneHeader, ZoneId};
use farshore_types::{
    COUNTER_BITS, Chain, ClusterId, ControlTime, Digest, Epoch, FIRST_VERSION, Freeze, Lineage, LogIndex, LogTime, SliceId, Slot,
    VolumeRecord,
};
use serde::{Deserialize, Serialize};

/// First counter of inode numbers: 0 is no inode, 1 is the root.
const FIRST_INO: u64 = 2;
/// First counter of slice ids: 0 is the hole.
const FIRST_SLICE: u64 = 1;

/// The position of a state, and the fields that every entry needs. Decoded once for each entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The last entry applied; 0 for the empty history.
    pub index: LogIndex,
    /// The chain at `index`.
    pub chain: Chain,
    pub lineage: Lineage,
    /// The slot of each epoch of the lineage, and the slice counter at which it started.
    pub slots: Vec<(Slot, u64)>,
    /// The version of the state machine that is in force.
    pub version: u32,
    /// The largest time of an entry so far.
    pub time: LogTime,
    pub control: ControlTime,
    /// While this is set, only the start of an epoch is admissible (law 21).
    pub frozen: Option<Freeze>,
    /// The slot of new ids: that of the lineage's head (law 7).
    pub slot: Slot,
    /// Counter of the next inode number.
    pub next_ino: u64,
    /// Counter of the next slice id.
    pub next_slice: u64,
    /// Number of open sessions.
    pub sessions: u32,
    /// `None` in a volume with one zone.
    pub zones: Option<ZoneHeader>,
}

impl Default for Header {
    fn default() -> Self {
        Header {
            index: LogIndex(0),
            chain: Chain::default(),
            lineage: Lineage::default(),
            slots: Vec::new(),
            version: FIRST_VERSION,
            time: LogTime(0),
            control: ControlTime(0),
            frozen: None,
            slot: Slot(0),
            next_ino: FIRST_INO,
            next_slice: FIRST_SLICE,
            sessions: 0,
            zones: None,
        }
    }
}

/// The header, without the fields that change only at the start of an epoch.
#[derive(Serialize, Deserialize)]
struct HeaderBody {
    index: LogIndex,
    chain: Chain,
    version: u32,
    time: LogTime,
    control: ControlTime,
    frozen: Option<Freeze>,
    next_ino: u64,
    next_slice: u64,
    sessions: u32,
}

struct HeaderRow {
    body: HeaderBody,
    zones: Option<ZoneHeader>,
}

impl Value for HeaderRow {
    fn fields(&self) -> Vec<Field> {
        self.zones.into_iter().map(|zones| Field::Zones(Box::new(zones))).collect()
    }

    fn set(&mut self, field: Field) -> Option<()> {
        let Field::Zones(zones) = field else { return None };
        self.zones = Some(*zones);
        Some(())
    }

    fn write(&self, to: &mut Vec<u8>) {
        self.body.write(to);
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<HeaderRow> {
        Some(HeaderRow { body: HeaderBody::read(low_bits, from)?, zones: None })
    }
}

/// Each epoch with its slot, and the slice counter at which it started.
#[derive(Serialize, Deserialize)]
struct LineageRow {
    epochs: Vec<(Epoch, Slot, u64)>,
}

impl Header {
    pub fn zone(&self) -> ZoneId {
        self.zones.map_or(ZoneId::FIRST, |own| own.zone)
    }

    /// The number of the volume's zones; 0 in a further zone that is not ready.
    pub fn zone_count(&self) -> u16 {
        self.zones.map_or(1, |own| own.count)
    }

    /// Whether the last entry has entered a cut, so that nothing has changed in it (law 42).
    pub fn is_at_boundary(&self) -> bool {
        self.zones.is_some_and(|own| own.entered.index == self.index)
    }

    /// Whether all ids so far are among those of zone 0.
    pub fn leaves_ids_for_zones(&self) -> bool {
        self.next_ino.max(self.next_slice) <= ZoneId::FIRST.counters().end
    }

    /// Whether a slice id is one of this zone's. A slice with any other is borrowed.
    pub fn owns_slice(&self, id: SliceId) -> bool {
        self.zones.is_none_or(|own| ZoneId::of_id(id.0) == own.zone)
    }

    /// Whether ids issued under `slot` may still be used: all starts since then were planned (law 10).
    pub fn slot_is_open(&self, slot: Slot) -> bool {
        let at = self.slots.iter().rposition(|(of_epoch, _)| *of_epoch == slot);
        at.is_some_and(|at| self.lineage.0[at + 1..].iter().all(|epoch| epoch.planned))
    }

    /// The epoch that has this slot.
    pub(crate) fn epoch_of(&self, slot: Slot) -> Option<&Epoch> {
        self.lineage.0.iter().zip(&self.slots).find(|(_, (of_epoch, _))| *of_epoch == slot).map(|(epoch, _)| epoch)
    }

    /// Whether this history has issued the slice id.
    pub fn has_issued(&self, id: SliceId) -> bool {
        let (slot, counter) = (id.slot(), id.0 & ((1 << COUNTER_BITS) - 1));
        let ends = self.slots.iter().skip(1).map(|(_, first)| *first).chain([self.next_slice]);
        self.owns_slice(id)
            && self.slots.iter().zip(ends).any(|((of_epoch, first), end)| *of_epoch == slot && (*first..end).contains(&counter))
    }

    pub(crate) fn row(&self) -> Vec<u8> {
        let body = HeaderBody {
            index: self.index,
            chain: self.chain,
            version: self.version,
            time: self.time,
            control: self.control,
            frozen: self.frozen,
            next_ino: self.next_ino,
            next_slice: self.next_slice,
            sessions: self.sessions,
        };
        encode(&HeaderRow { body, zones: self.zones })
    }

    pub(crate) fn lineage_row(&self) -> Vec<u8> {
        let epochs = self.lineage.0.iter().zip(&self.slots).map(|(epoch, (slot, first))| (*epoch, *slot, *first)).collect();
        encode(&LineageRow { epochs })
    }
}

/// The header of a state. For an empty store, the header of the empty history.
pub fn header(kv: &dyn KvRead) -> Result<Header, StorageError> {
    let Some(bytes) = kv.get(Space::Shared, key::HEADER)? else {
        return Ok(Header::default());
    };
    let HeaderRow { body: row, zones } = decode(key::HEADER, bytes)?;
    let epochs = match kv.get(Space::Shared, key::LINEAGE)? {
        Some(bytes) => decode::<LineageRow>(key::LINEAGE, bytes)?.epochs,
        None => Vec::new(),
    };
    Ok(Header {
        index: row.index,
        chain: row.chain,
        slot: epochs.last().map_or(Slot(0), |(_, slot, _)| *slot),
        slots: epochs.iter().map(|(_, slot, first)| (*slot, *first)).collect(),
        lineage: Lineage(epochs.into_iter().map(|(epoch, ..)| epoch).collect()),
        version: row.version,
        time: row.time,
        control: row.control,
        frozen: row.frozen,
        next_ino: row.next_ino,
        next_slice: row.next_slice,
        sessions: row.sessions,
        zones,
    })
}

/// The chain at an index, from before-images; `None` if they do not reach it, or if it is not applied yet.
pub fn chain_at(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Chain>, StorageError> {
    let present = header(kv)?;
    if index == present.index {
        return Ok(Some(present.chain));
    }
    let Some(images) = crate::undo::images_of(kv, index.next())? else {
        return Ok(crate::skips(kv)?.iter().find(|skip| skip.from == index).map(|skip| skip.chain));
    };
    match images.iter().find(|image| image.key == key::HEADER).and_then(|image| image.value) {
        Some(row) => Ok(Some(decode::<HeaderRow>(key::HEADER, row)?.body.chain)),
        None => Ok(Some(Chain::default())),
    }
}

/// The time in a row of the header, such as a before-image.
pub(crate) fn time_in(row: &[u8]) -> Result<LogTime, StorageError> {
    Ok(decode::<HeaderRow>(key::HEADER, row)?.body.time)
}

/// The index after which no dropped block may be deleted, if the volume has backups.
pub fn blocks_kept_from(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    crate::txn::SharedRead::row(&kv, key::BLOCKS_KEPT)
}

/// The volume record; `None` before the volume is formatted.
pub fn volume(kv: &dyn KvRead) -> Result<Option<VolumeRecord>, StorageError> {
    kv.get(Space::Shared, key::VOLUME)?.map(|bytes| decode(key::VOLUME, bytes)).transpose()
}

/// A cluster on the roster: it tails the changelog, and deletions wait for its floor (law 14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RosterMember {
    pub cluster: ClusterId,
    /// The log no longer waits for the cluster, but deletions still do (law 25).
    pub needs_snapshot: bool,
}

/// The roster in order of cluster ids.
pub fn roster(kv: &dyn KvRead) -> Result<Vec<RosterMember>, StorageError> {
    let all = key::Key::tag(key::ROSTER_TAG);
    let mut members = Vec::new();
    for row in kv.scan(Space::Shared, &all, Some(&all.end()))? {
        let (key, value) = row?;
        let Some(cluster) = key.get(1) else {
            return Err(StorageError::damaged(Space::Shared, key, "the key is too short"));
        };
        members.push(RosterMember { cluster: ClusterId(*cluster), needs_snapshot: decode(key, value)? });
    }
    Ok(members)
}

/// The stored digest of the shared state. [`crate::digest_of`] computes it afresh.
pub fn digest(kv: &dyn KvRead) -> Result<Digest, StorageError> {
    Ok(kv.get(Space::Shared, key::DIGEST)?.map(|bytes| decode(key::DIGEST, bytes)).transpose()?.unwrap_or_default())
}

pub(crate) fn put_digest(kv: &mut dyn KvWrite, digest: Digest) -> Result<(), StorageError> {
    kv.put(Space::Shared, key::DIGEST, &encode(&digest))
}
