//! The volume record: what `format` fixes for the life of a volume.

use crate::{ClusterId, GroupId, Incarnation, LogIndex, RegionId, Uuid};
use serde::{Deserialize, Serialize};

/// How new blocks are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compression {
    #[default]
    None,
    Lz4,
    Zstd,
}

impl Compression {
    pub const ALL: [Compression; 3] = [Compression::None, Compression::Lz4, Compression::Zstd];

    /// Its name in a topology.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    pub fn named(name: &str) -> Option<Compression> {
        Compression::ALL.into_iter().find(|method| method.name() == name)
    }
}

/// Whether a region takes part in a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionState {
    #[default]
    Active,
    /// No session begins to write to the region's bucket, which may still be the only one with some blocks. `since` is the entry that
    /// released it, or the last one with which a writer left it or any bucket was replaced.
    Leaving { since: LogIndex },
    /// The region is gone. Its record stays, so that its numbers keep their meaning and are never given again (law 23).
    Removed,
}

/// A bucket that another one has replaced, and that may still be the only one with some blocks. It is read and never written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerBucket {
    pub incarnation: Incarnation,
    pub address: String,
    /// The last entry that replaced it or any other bucket.
    pub since: LogIndex,
}

/// A region of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionRecord {
    pub id: RegionId,
    pub name: String,
    /// The metadata cluster of this region; `None` for a region that has only a bucket.
    pub cluster: Option<ClusterId>,
    /// The bucket's present incarnation and the uuid in its identity object (law 12).
    pub incarnation: Incarnation,
    pub bucket: Uuid,
    /// Number of the region's ledger in shared state, from 1; 0 if it has no rows there (law 15).
    pub ledger: u32,
    /// Regions whose workers copy into this bucket, besides its own. Empty: those of every region.
    pub workers_from: Vec<RegionId>,
    /// URL of the bucket, without keys (law 31). Running clients open it when the region joins or gets another bucket.
    pub address: String,
    pub state: RegionState,
    /// Earlier buckets, the oldest first.
    pub former: Vec<FormerBucket>,
    /// The region to whose bucket the clients of this one write first; `None`: their own.
    pub writes_to: Option<RegionId>,
    /// `host:port` of the nodes with which the cluster began. In the record that a node hands out, they are the present members.
    pub nodes: Vec<String>,
    /// Clusters that the region had before. Their numbers are not given again (law 23).
    pub retired: Vec<ClusterId>,
}

impl RegionRecord {
    /// A new region with its first bucket, whose identity object has the uuid `bucket`. Without a cluster, the region's ledger is
    /// shared state.
    pub fn first(id: RegionId, name: &str, cluster: Option<ClusterId>, bucket: Uuid) -> RegionRecord {
        RegionRecord {
            id,
            name: name.to_owned(),
            cluster,
            incarnation: Incarnation(0),
            bucket,
            ledger: u32::from(cluster.is_none()),
            workers_from: vec![],
            address: String::new(),
            state: RegionState::Active,
            former: vec![],
            writes_to: None,
            nodes: vec![],
            retired: vec![],
        }
    }

    /// Whether the region still has a part in the volume.
    pub fn is_there(&self) -> bool {
        self.state != RegionState::Removed
    }

    /// Whether shared state still has rows of a ledger that nobody keeps: the region was removed, or has got a cluster.
    pub fn has_stale_ledger(&self) -> bool {
        self.ledger > 0 && (self.cluster.is_some() || !self.is_there())
    }
}

/// A change of a volume's regions. Each can be repeated without effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionChange {
    /// A region joins, with an empty bucket. Apply gives it its numbers.
    Add {
        name: String,
        /// `host:port` of the nodes of its metadata cluster; empty if it has only a bucket.
        nodes: Vec<String>,
        /// Uuid in the identity object of the bucket (law 12).
        bucket: Uuid,
        address: String,
        workers_from: Vec<RegionId>,
    },
    /// Other regions' workers copy into the bucket from now on.
    Workers { region: RegionId, from: Vec<RegionId> },
    /// The region's bucket is the same bucket at a new address.
    Address { region: RegionId, address: String },
    /// Clients of the region write to the bucket of another one first; `None`: to their own.
    WriteTo { region: RegionId, to: Option<RegionId> },
    /// The region's former buckets that were replaced at or before `horizon` are not needed any more: all blocks of that state are in the
    /// present bucket, and in that of every cluster on the roster.
    LetGo { region: RegionId, horizon: LogIndex },
    /// No session begins to write to the region's bucket any more.
    Release { region: RegionId },
    /// A released region ends. Every cluster on the roster has promised not to return to a state below `horizon` and has all blocks of
    /// that state in its own bucket (law 14).
    Remove { region: RegionId, horizon: LogIndex },
    /// Removes some rows of a ledger that nobody keeps any more.
    Sweep { region: RegionId },
    /// A region that has only a bucket gets a cluster on these nodes, which keeps its ledger from now on (law 15).
    AddCluster { region: RegionId, nodes: Vec<String> },
    /// A mirror's cluster leaves the roster, and its region keeps only the bucket. The caller knows that the cluster has committed its own
    /// retirement, or that it is destroyed (law 14).
    RetireCluster { cluster: ClusterId },
    /// As `AddCluster`, with the number that the cluster has in other volumes. This volume must not have used it. Since version 2.
    AddNumberedCluster { region: RegionId, nodes: Vec<String>, cluster: ClusterId },
}

/// The settings of a volume, which every cluster stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRecord {
    pub name: String,
    pub uuid: Uuid,
    pub group: GroupId,
    /// Bytes in a full block: a power of two, MIN_BLOCK_SIZE..=MAX_BLOCK_SIZE.
    pub block_size: u32,
    pub compression: Compression,
    /// Whether blocks are encrypted. Then the volume has a [`crate::Keyring`].
    pub encrypted: bool,
    /// Days that removed files are kept in the trash. With 0 they are gone at once, as they always are in version 1.
    pub trash_days: u32,
    /// How often the regions, `compression` or `trash_days` were changed. Of two records the one with the higher revision is newer.
    pub revision: u32,
    pub regions: Vec<RegionRecord>,
}

impl VolumeRecord {
    /// The record of a volume for tests and measurements: plain blocks of 4 MiB, and in each of `regions` a cluster and a first
    /// bucket, numbered in order. The record that `format` writes comes from a topology.
    #[cfg(feature = "test-support")]
    pub fn sample(name: &str, regions: &[&str]) -> VolumeRecord {
        let region = |(id, name): (u8, &&str)| RegionRecord::first(RegionId(id), name, Some(ClusterId(id)), Uuid([id + 1; 16]));
        VolumeRecord {
            name: name.to_owned(),
            uuid: Uuid([9; 16]),
            group: GroupId(5),
            block_size: 4 << 20,
            compression: Compression::None,
            encrypted: false,
            trash_days: 0,
            revision: 0,
            regions: (0..).zip(regions).map(region).collect(),
        }
    }

    /// The region with this name. Skips removed regions, which may have had the same name.
    pub fn region(&self, name: &str) -> Option<&RegionRecord> {
        self.present().find(|region| region.name == name)
    }

    /// The region to whose bucket clients of the region `name` write first: its own, or another one that an operator has named, or any
    /// while their own leaves. `None` if no region takes writers.
    pub fn first_bucket_of(&self, name: &str) -> Option<&RegionRecord> {
        let takes_writers = |region: &&RegionRecord| region.state == RegionState::Active;
        let own = self.region(name);
        let named = own.and_then(|own| own.writes_to).and_then(|id| self.region_by_id(id));
        named.filter(takes_writers).or(own.filter(takes_writers)).or_else(|| self.regions.iter().find(takes_writers))
    }

    /// The regions that are not removed.
    pub fn present(&self) -> impl Iterator<Item = &RegionRecord> {
        self.regions.iter().filter(|region| region.is_there())
    }

    /// The region with this id, also if it is removed.
    pub fn region_by_id(&self, id: RegionId) -> Option<&RegionRecord> {
        self.regions.iter().find(|region| region.id == id)
    }

    /// The region in which a cluster lives, or has lived.
    pub fn region_of(&self, cluster: ClusterId) -> Option<&RegionRecord> {
        self.regions.iter().find(|region| region.cluster == Some(cluster) || region.retired.contains(&cluster))
    }

    /// Whether a cluster has left the volume.
    pub fn is_retired(&self, cluster: ClusterId) -> bool {
        self.regions.iter().any(|region| region.retired.contains(&cluster))
    }

    /// The regions that have only a bucket. Their ledgers are shared state (law 15).
    pub fn data_regions(&self) -> impl Iterator<Item = &RegionRecord> {
        self.present().filter(|region| region.cluster.is_none())
    }
}

/// The content of a bucket's identity object (law 12), stored as JSON at [`BucketIdentity::OBJECT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketIdentity {
    pub volume: Uuid,
    pub region: String,
    pub incarnation: u32,
    pub bucket: Uuid,
}

impl BucketIdentity {
    /// The identity object's name below the volume's prefix.
    pub const OBJECT: &'static str = "farshore_identity";

    /// The identity object's whole name in a bucket.
    pub fn object_of(volume: &str) -> String {
        format!("{volume}/{}", BucketIdentity::OBJECT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_15_a_region_without_a_cluster_has_its_ledger_in_shared_state() {
        let mut volume = VolumeRecord::sample("v", &["us", "eu"]);
        let ap = RegionRecord::first(RegionId(2), "ap", None, Uuid([9; 16]));
        volume.regions.push(ap.clone());
        assert_eq!(volume.data_regions().collect::<Vec<_>>(), [&ap]);
    }
}
