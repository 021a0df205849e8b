//! The release's log entries. The names of fields and the order of variants are those of the stored bytes.
//!
//! Operations, sessions' descriptions and the ledger's entries have the same bytes in version 1, so today's types decode them.

use crate::Error;
use farshore_types::topology::Topology;
use farshore_types::{
    Chain, ClusterId, Compression, ControlTime, EpochId, GroupId, Incarnation, Ino, LogIndex, LogTime, Op, RegionId, Sequence,
    SessionId, SessionInfo, Slot, Uuid, VolumeRecord,
};
use serde::Deserialize;

/// Decodes all of `bytes`; `None` if they are invalid or some are left.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(value, _)| value)
}

/// The payload of a Raft entry, as far as a replay needs it.
pub enum Proposal<'a> {
    Shared(&'a [u8]),
    Mirrored {
        index: LogIndex,
        previous: Chain,
        canonical: &'a [u8],
    },
    Home(Volume),
    Local(farshore_syncer::LocalOp),
    /// An entry about rows that the conversion does not keep.
    Ignored,
    /// A mirror has replaced its state or has found it wrong, or a test has rewound it.
    Discontinuity,
}

impl Proposal<'_> {
    pub fn decode(payload: &[u8]) -> Option<Proposal<'_>> {
        let [1, variant, rest @ ..] = payload else { return None };
        Some(match (variant, rest) {
            (0, _) => Proposal::Shared(decode(rest)?),
            (1, _) => {
                let (index, previous, _, canonical): (_, _, EpochId, _) = decode(rest)?;
                Proposal::Mirrored { index, previous, canonical }
            }
            (3, _) => Proposal::Home(decode(rest)?),
            // The cluster's own floor and those of others. Floors are promised anew after the conversion.
            (4, [3 | 4, ..]) => Proposal::Ignored,
            (4, _) => Proposal::Local(decode(rest)?),
            // The followed lineage, a snapshot that is still arriving, trimming, and other clusters' addresses.
            (2 | 6 | 7 | 10 | 11, _) => Proposal::Ignored,
            (5 | 8 | 9, _) => Proposal::Discontinuity,
            _ => return None,
        })
    }
}

#[derive(Deserialize)]
pub struct SharedEntry {
    pub epoch: EpochId,
    pub time: LogTime,
    pub body: Body,
}

#[derive(Deserialize)]
pub enum Body {
    Batch(Vec<Run>),
    Control(Control),
}

/// Requests of one session with consecutive sequences.
#[derive(Deserialize)]
pub struct Run {
    pub session: SessionId,
    pub sequence: Sequence,
    pub acknowledged: Sequence,
    pub ops: Vec<Op>,
}

#[derive(Deserialize)]
pub enum Control {
    Format(Volume),
    Start(Epoch, Slot),
    Version(u32),
    Tick(ControlTime),
    OpenSession(SessionId, SessionInfo),
    CloseSession(SessionId),
    Expire(SessionId),
    Purge(Vec<Ino>),
    /// No command of the release proposed this, so its fields are not decoded.
    ReplaceBucket,
    RosterAdd(ClusterId),
    RosterRemove(ClusterId),
    RosterNeedsSnapshot(ClusterId, bool),
}

#[derive(Clone, Copy, Deserialize)]
pub struct Epoch {
    id: EpochId,
    parent: EpochId,
    start: LogIndex,
    chain: Chain,
}

impl From<Epoch> for farshore_types::Epoch {
    fn from(Epoch { id, parent, start, chain }: Epoch) -> Self {
        farshore_types::Epoch { id, parent, start, chain, planned: false, failovers: 0 }
    }
}

#[derive(Deserialize)]
pub struct Volume {
    name: String,
    uuid: Uuid,
    settings: (GroupId, u32, Compression, bool, u32),
    regions: Vec<Region>,
}

#[derive(Deserialize)]
struct Region {
    id: RegionId,
    name: String,
    cluster: Option<ClusterId>,
    incarnation: Incarnation,
    bucket: Uuid,
}

impl Volume {
    /// The record of version 1, which also has the topology's addresses. Fails if the topology declares another volume.
    pub fn convert(&self, topology: &Topology) -> Result<VolumeRecord, Error> {
        let stored = |name: &str| self.regions.iter().find(|region| region.name == name);
        let record = topology.record(&self.name, self.uuid, |region| stored(&region.name).map_or(self.uuid, |it| it.bucket));
        // That release had no trash, whatever a new volume gets by default.
        let record = record.map(|record| VolumeRecord { trash_days: 0, ..record });
        let is_same = |new: &VolumeRecord| {
            let old_regions = self.regions.iter().map(|it| (it.id, &it.name, it.cluster, it.incarnation));
            old_regions.eq(new.regions.iter().map(|it| (it.id, &it.name, it.cluster, it.incarnation)))
                && self.settings == (new.group, new.block_size, new.compression, new.encrypted, new.trash_days)
        };
        let other = || Error::Unreadable(format!("volume {} has other regions or settings than the topology", self.name));
        record.filter(is_same).ok_or_else(other)
    }
}
