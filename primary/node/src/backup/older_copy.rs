//! Compares the end of a bucket's backup with the primary's history. A primary that runs on an older copy of its disks lacks that entry,
//! and must neither serve nor continue or prune the backup (law 19).

use super::upload::Failure;
use bytes::Bytes;
use farshore_backup::{Catalogue, Entries};
use farshore_changelog::extend;
use farshore_objects::{Bucket, BucketError};
use farshore_primary::Node;
use farshore_primary::handover::history::{Evidence, Mark};
use farshore_types::Rank;

/// Fails if the primary has halted, now or before.
pub async fn check(node: &Node, bucket: &dyn Bucket, catalogue: &Catalogue, failovers: u32) -> Result<(), Failure> {
    let mut checkpoints = catalogue.checkpoints.iter().rev().filter(|checkpoint| checkpoint.failovers == failovers);
    if let Some(segment) = checkpoints.find_map(|checkpoint| catalogue.after(*checkpoint).pop()) {
        // A damaged segment proves nothing, and must not hold up the backup.
        let bytes = match bucket.get(&segment.name(&super::zones::root(node))).await {
            Err(BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => Bytes::new(),
            read => read?.0,
        };
        let mark = match farshore_codec::backup_label(&bytes) {
            Some(label) => mark_in(label),
            None => Entries::decode(bytes).and_then(|entries| last_entry(&entries, failovers)),
        };
        if let Some(mark) = mark {
            node.check_mark(mark, Evidence::Backup).await?;
        }
    }
    if node.has_halted()? { Err("the primary runs on an older copy of its disks".into()) } else { Ok(()) }
}

/// The label of an encrypted segment, which a node cannot read again: the place of its last entry in the history.
pub fn label(entries: &Entries, failovers: u32) -> Bytes {
    let mark = last_entry(entries, failovers);
    mark.map(|Mark { rank, index, chain }| farshore_wire::encode(&(rank, index, chain))).unwrap_or_default()
}

pub fn mark_in(label: &[u8]) -> Option<Mark> {
    farshore_wire::decode(label).ok().map(|(rank, index, chain)| Mark { rank, index, chain })
}

fn last_entry(entries: &Entries, failovers: u32) -> Option<Mark> {
    let ((index, before), canonical) = entries.indexed().last()?;
    let epoch = farshore_meta::epoch_of_entry(canonical)?;
    Some(Mark { rank: Rank { failovers, epoch }, index, chain: Some(extend(&before, index, canonical)) })
}
