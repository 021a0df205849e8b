//! Converts the nodes' directories of release 7dc3be6 (format version 0) into directories of volume version 1.
//!
//! That release framed its logs, checkpoints and state files as later ones do, and its buckets need no change. Its rows and log entries
//! differ, and only this crate knows how. [`prepare`] takes these steps, and changes no file of the release:
//!
//! 1. In each cluster it chooses a node that could win an election, and so has every committed entry (`cluster`).
//! 2. It translates that node's state file or checkpoint, and compares the result with the old rows (`rows`, `verify`).
//! 3. It applies the rest of the node's log (`replay`).
//! 4. It ends all sessions, and gives each mirror the primary's state. A mirror's ledger then owes the difference (`finish`).
//! 5. It writes a new directory for each node, with one checkpoint and an empty log, and opens it as the node would (`finish`).
//!
//! [`swap`] then puts the new directories in place, and keeps the old ones.

mod cluster;
mod entry;
mod error;
mod finish;
mod layout;
mod node;
mod packed;
mod replay;
mod rows;
mod verify;

pub use error::Error;
pub use layout::{discard, is_old_node, swap};

use farshore_meta::kv::{Lmdb, Store};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{NodeId, VolumeRecord};
use replay::Replayed;
use serde::Serialize;
use std::path::Path;

/// The release that this crate reads. It is also the name of the directories that keep the original files.
pub const RELEASE: &str = "7dc3be6";

/// A stopped deployment of the release.
pub struct Deployment<'a> {
    pub topology: &'a Topology,
    /// The directory that has one directory for each node.
    pub nodes: &'a Path,
    /// An empty directory for states in between. The caller removes it.
    pub scratch: &'a Path,
    /// Whether `up` has ever finished, so that a volume must exist.
    pub is_founded: bool,
    /// Draws an id for a node whose own id is lost or used up.
    pub draw: fn() -> NodeId,
}

/// What the converted directories hold.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    pub inodes: u64,
    pub bytes: u64,
    /// The digest of the shared state, which all nodes have; `None` if no volume was created.
    pub digest: Option<String>,
    pub regions: Vec<RegionSummary>,
}

#[derive(Clone, Debug, Serialize)]
pub struct RegionSummary {
    pub region: String,
    /// The state file, checkpoint or log that was read first; `None` for a mirror of which nothing could be used.
    pub source: Option<String>,
    /// Log entries that were applied after it.
    pub replayed: u64,
    /// Blocks that the region's bucket lacks; `None` if all blocks will be looked for.
    pub owed_blocks: Option<u64>,
    /// Dropped blocks that wait for their deletion.
    pub pending_deletions: u64,
    /// The nodes and files that could not be used, with the reasons.
    pub skipped: Vec<String>,
}

/// Writes and verifies a new directory inside that of each node. After an error or a crash, [`discard`] removes them.
pub fn prepare(deployment: &Deployment) -> Result<Summary, Error> {
    let Deployment { topology, nodes, is_founded, .. } = *deployment;
    let spec = topology.volumes().first().expect("every topology has a volume");
    // No command of the release moves the primary.
    let (primaries, mirrors): (Vec<_>, Vec<_>) = topology.clusters().partition(|region| region.name == spec.initial_primary);
    let region = *primaries.first().expect("the topology was checked");
    layout::stage(nodes)?;

    let mut skipped = Vec::new();
    let primary = match cluster::recover(deployment, region, &mut skipped)? {
        Some(primary) if primary.has_volume()? => primary,
        _ if is_founded => return Err(Error::Unreadable(format!("no node of {} has the volume", region.name))),
        _ => return Ok(Summary::default()),
    };
    let last = farshore_meta::header(&*primary.store.read()?)?;
    let volume = finish::complete(&primary.store)?;
    let mut regions = vec![finish_region(deployment, region, Some(&primary), &primary.store, &volume, skipped)?];

    for region in mirrors {
        let mut skipped = Vec::new();
        let mirror = match cluster::recover(deployment, region, &mut skipped) {
            // A mirror has no metadata of its own, and its ledger can be rebuilt from its bucket.
            Err(Error::Unreadable(why)) => {
                skipped.push(why);
                None
            }
            mirror => mirror?,
        };
        if let Some(mirror) = &mirror {
            mirror.check_behind(&region.name, &last)?;
        }
        regions.push(finish_region(deployment, region, mirror.as_ref(), &primary.store, &volume, skipped)?);
    }
    let kv = primary.store.read()?;
    let (inodes, bytes) = verify::usage(&*kv)?;
    Ok(Summary { inodes, bytes, digest: Some(format!("{:032x}", farshore_meta::digest(&*kv)?.0)), regions })
}

/// Gives a region's nodes the shared state of `primary`, and the ledger of `own`.
fn finish_region(
    deployment: &Deployment,
    region: &RegionSpec,
    own: Option<&Replayed>,
    primary: &Lmdb,
    volume: &VolumeRecord,
    skipped: Vec<String>,
) -> Result<RegionSummary, Error> {
    let store = match own {
        Some(own) => own.store.clone(),
        None => layout::empty_store(&deployment.scratch.join(&region.name))?,
    };
    let is_primary = region.name == deployment.topology.volumes()[0].initial_primary;
    finish::take_over(&store, Some(primary).filter(|_| !is_primary), region, volume)?;
    finish::write_nodes(deployment, region, &store, farshore_meta::digest(&*primary.read()?)?)?;
    let kv = store.read()?;
    let counters = farshore_syncer::counters(&*kv)?;
    Ok(RegionSummary {
        region: region.name.clone(),
        source: own.map(|own| own.source.display().to_string()),
        replayed: own.map_or(0, |own| own.entries),
        owed_blocks: Some(counters.owed_total().blocks + counters.damaged.blocks).filter(|_| {
            // A ledger whose history is pending has not counted all blocks yet.
            farshore_syncer::history(&*kv).is_ok_and(|history| !history.pending)
        }),
        pending_deletions: counters.deletions.blocks,
        skipped,
    })
}
