//! What a recount of the metadata finds, and the entry that corrects the counts.
//!
//! The order of the variants of [`Correction`] is part of the persisted and wire formats: append, never reorder.

use crate::{EpochId, ExtentOrder, Ino, LogIndex, SliceId};
use serde::{Deserialize, Serialize};

/// Most rows that one [`Repair`] writes, inclusive. Further corrections wait for the next recount.
pub const MAX_REPAIR_ROWS: usize = 4096;

/// Corrects the counts that were wrong in the state at `index` of `epoch`. Writers have gone on since, so a correction is a difference,
/// or has a condition that apply checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    pub epoch: EpochId,
    pub index: LogIndex,
    pub corrections: Vec<Correction>,
}

/// A change that makes a count agree with the rows that it counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Correction {
    /// Adds to the volume's usage.
    Usage { bytes: i64, inodes: i64 },
    /// Adds to the link count of a directory. This enum can gain no variant, so in a volume with several zones a multiple of 2^32, by which
    /// no link count can be wrong, adds its factor to the count of the junctions in the directory's tree instead.
    Subdirectories { ino: Ino, by: i64 },
    /// Records how many names an inode has in each directory, unless the inode has changed since the recount.
    Names { ino: Ino, parents: Vec<(Ino, u32)> },
    /// Lists an inode for a purge exactly if it has no links.
    Orphan { ino: Ino },
    /// Starts the job that removes the extents and attributes which a purge or a truncation has left.
    Reclaim { ino: Ino },
    /// Lists an extent among the references to a slice exactly if it refers to the slice.
    Reference { slice: SliceId, ino: Ino, chunk: u32, order: ExtentOrder },
    /// Adds to the number of references to a slice.
    References { slice: SliceId, by: i64 },
    /// Starts the job that counts the usage of all quotas again.
    Quotas,
    /// Lists an inode among the imported files exactly if it is one of the tree.
    Import { ino: Ino },
}

impl Correction {
    /// About how many rows the correction writes.
    pub fn rows(&self) -> usize {
        if let Correction::Names { parents, .. } = self { 1 + parents.len() } else { 1 }
    }
}

/// The kind of a [`MetadataFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// A row cannot be decoded, or the rows do not add up to the digest: the store of the node that has counted is damaged.
    Store,
    /// Names and inodes do not form a tree.
    Tree,
    Links,
    /// Extents and the slice index disagree.
    Slices,
    References,
    Usage,
    Quota,
    /// Something takes space although nothing needs it, and nothing would ever free it.
    Leak,
    /// The list of imported files lacks one, or has another inode.
    Imports,
}

impl FaultKind {
    /// The word for the kind, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Store => "store",
            FaultKind::Tree => "tree",
            FaultKind::Links => "links",
            FaultKind::Slices => "slices",
            FaultKind::References => "references",
            FaultKind::Usage => "usage",
            FaultKind::Quota => "quota",
            FaultKind::Leak => "leak",
            FaultKind::Imports => "imports",
        }
    }
}

/// A disagreement between rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataFault {
    pub kind: FaultKind,
    /// The inode that it concerns, if there is one.
    #[serde(default, with = "crate::ino_number")]
    pub inode: Option<Ino>,
    /// A path of that inode, if the tree still gives one.
    pub path: Option<String>,
    /// What is wrong, as a sentence.
    pub what: String,
    /// Whether a repair corrects it.
    pub repairable: bool,
    /// Only the node that has counted knows the correction, so that no caller can make one up.
    #[serde(skip)]
    pub correction: Option<Correction>,
}

/// Bytes of committed slices, by what keeps them. A slice that several files show counts once, in the first field that applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldBytes {
    /// Files of the tree.
    pub files: u64,
    pub snapshots: u64,
    pub trash: u64,
    /// Files without a name, which are open or wait for their purge.
    pub unlinked: u64,
    /// Extents that a job is removing.
    pub removing: u64,
    /// Nothing: only a repair frees these bytes.
    pub leaked: u64,
}

/// The result of a recount of one state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recount {
    pub epoch: EpochId,
    /// The last entry of the state.
    pub index: LogIndex,
    pub inodes: u64,
    pub names: u64,
    pub slices: u64,
    pub quotas: u64,
    /// Bytes of all committed slices.
    pub bytes: u64,
    pub held: HeldBytes,
    /// Whether the slice index cannot be read as a list of the live blocks. A full sync takes an object that the index lacks for garbage.
    pub index_is_broken: bool,
    /// The first faults, in the order in which they must be corrected.
    pub faults: Vec<MetadataFault>,
    /// The number of faults that are not listed.
    pub more_faults: u64,
}

impl Recount {
    /// The number of all faults.
    pub fn fault_count(&self) -> u64 {
        self.faults.len() as u64 + self.more_faults
    }

    /// The entry that corrects the first faults, or with `leaks_only` the first leaks; `None` if nothing can be corrected.
    pub fn repair(&self, leaks_only: bool) -> Option<Repair> {
        let wanted = self.faults.iter().filter(|fault| !leaks_only || fault.kind == FaultKind::Leak);
        let (mut corrections, mut rows) = (Vec::new(), 0);
        for correction in wanted.filter_map(|fault| fault.correction.as_ref()) {
            rows += correction.rows();
            if rows > MAX_REPAIR_ROWS {
                break;
            }
            corrections.push(correction.clone());
        }
        (!corrections.is_empty()).then_some(Repair { epoch: self.epoch, index: self.index, corrections })
    }
}
