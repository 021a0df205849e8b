//! Turns the replayed states into directories from which today's nodes start.
//!
//! Every cluster begins like a mirror after a snapshot: with the primary's shared state, without before-images, and without floors. So no
//! cluster can be promoted to an earlier state, and no block is deleted until all clusters have promised new floors (law 14). The
//! header's counters and the lineage are kept, so no id is issued twice (law 7).

use crate::layout::CONVERTED;
use crate::{Deployment, Error, node, replay, rows};
use farshore_meta::kv::{KvWrite, Lmdb, Space, StorageError, Store};
use farshore_primary::boot::{self, Identity};
use farshore_primary::local::{self, Counters, RaftApplied};
use farshore_primary::raft::log::RaftLog;
use farshore_primary::raft::types::{LeaderId, LogId, Membership, StoredMembership, Vote};
use farshore_primary::raft::{Member, stored};
use farshore_primary::voting::{PURGED, VOTE};
use farshore_syncer::{Home, LocalTxn};
use farshore_types::topology::RegionSpec;
use farshore_types::{Control, Digest, NodeId, SLOT_STRIPES, SharedBody, SharedEntry, VolumeRecord};
use std::collections::BTreeMap;
use std::path::Path;

/// Tells the ledger which region it belongs to.
pub fn set_home(kv: &mut dyn KvWrite, region: &RegionSpec, volume: &VolumeRecord) -> Result<(), StorageError> {
    let record = volume.region(&region.name).expect("the record was made from the topology");
    let home =
        Home { cluster: record.cluster, region: record.id, incarnation: record.incarnation, block_size: volume.block_size };
    farshore_syncer::set_home(&mut LocalTxn::new(kv), &home)
}

/// Completes the primary's shared state. All sessions end, because no client of the release can connect again. The first leader then
/// purges the files that they held open.
pub fn complete(store: &Lmdb) -> Result<VolumeRecord, Error> {
    let mut kv = store.write()?;
    let header = farshore_meta::header(&*kv)?;
    for session in farshore_meta::session_ids(&*kv)? {
        let body = SharedBody::Control(Control::CloseSession { session });
        let entry = SharedEntry { epoch: header.lineage.head_id(), time: header.time, body };
        replay::apply(&mut *kv, &entry, &farshore_meta::encode_entry(&entry))?;
    }
    rows::mark_crowded(&mut *kv)?;
    let after = farshore_meta::header(&*kv)?;
    if (after.version, after.sessions) != (1, 0) {
        return Err(Error::Mismatch(format!("it has version {} and {} sessions", after.version, after.sessions)));
    }
    let volume = farshore_meta::volume(&*kv)?.ok_or_else(|| Error::Mismatch("it has an epoch and no volume".to_owned()))?;
    kv.commit()?;
    Ok(volume)
}

/// Gives a cluster's state its local rows. A mirror also takes the shared state of `primary`, and its ledger gets the difference.
pub fn take_over(store: &Lmdb, primary: Option<&Lmdb>, region: &RegionSpec, volume: &VolumeRecord) -> Result<(), Error> {
    let old = store.read_through()?;
    let mut kv = store.write()?;
    kv.clear(Space::Undo)?;
    if let Some(primary) = primary {
        kv.clear(Space::Shared)?;
        for row in primary.read_through()?.scan(Space::Shared, &[], None)? {
            let (key, value) = row?;
            kv.put(Space::Shared, key, value)?;
        }
    }
    let header = farshore_meta::header(&*kv)?;
    // Without an earlier state of this volume, the ledger looks for every block in the bucket.
    let knows_bucket = farshore_meta::volume(&*old)?.is_some_and(|own| own.uuid == volume.uuid);
    set_home(&mut *kv, region, volume)?;
    farshore_syncer::after_reset(&mut LocalTxn::new(&mut *kv), Some(&*old).filter(|_| knows_bucket), header.index)?;

    let epochs = header.lineage.0.iter().zip(&header.slots);
    let own: Vec<_> = epochs.filter(|(epoch, _)| Some(epoch.id.cluster) == region.cluster).collect();
    let starts = own.last().map_or(0, |(_, (slot, _))| slot.0 / SLOT_STRIPES + 1);
    local::set_counters(&mut *kv, &Counters { starts, heard: header.lineage.head_id().number })?;
    if let Some((first, _)) = own.first() {
        local::store_first_start(&mut *kv, first.id.number)?;
    }
    local::set_followed(&mut *kv, &header.lineage)?;
    local::set_home_volume(&mut *kv, volume)?;
    Ok(kv.commit()?)
}

/// Writes the new directory of every node that the region declares. All of them vote, and all have the state of `store`, which must
/// have this digest.
pub fn write_nodes(deployment: &Deployment, region: &RegionSpec, store: &Lmdb, digest: Digest) -> Result<(), Error> {
    let mut members = BTreeMap::new();
    for spec in &region.nodes {
        let own = node::usable_id(&deployment.nodes.join(&spec.name)).filter(|id| !members.contains_key(&id.0));
        members.insert(own.unwrap_or_else(deployment.draw).0, Member::new(&spec.name, &spec.address()));
    }
    let membership = Membership::new(vec![members.keys().copied().collect()], members.clone()).expect("every voter is a member");
    // Raft begins anew. Its positions never leave their cluster (law 1), and no node has the id 0.
    let at = LogId::new(LeaderId { term: 1, node_id: 0 }, 1);
    let mut kv = store.write()?;
    local::set_applied(&mut *kv, &RaftApplied { log_id: Some(at), membership: StoredMembership::new(Some(at), membership) })?;
    kv.commit()?;

    let (volume, cluster) = (&deployment.topology.volumes()[0].name, region.cluster.expect("a region with nodes has a cluster"));
    for (id, Member { name, .. }) in members {
        let directory = deployment.nodes.join(&name).join(CONVERTED);
        let identity = Identity { volume: volume.clone(), cluster, node: NodeId(id), name };
        write_node(&directory, &identity, store, at).map_err(|error| Error::unwritable(&directory, error))?;
        // Without its mark the state is rebuilt from the checkpoint, as after a reboot.
        boot::distrust(&directory);
        let opened = boot::open(&directory, &identity, false, true).map_err(|error| Error::unwritable(&directory, error))?;
        let kv = opened.store.read_through()?;
        if (farshore_meta::digest_of(&*kv)?, local::applied(&*kv)?.log_id) != (digest, Some(at)) {
            return Err(Error::Mismatch(format!("{} does not open with the digest {digest}", directory.display())));
        }
    }
    Ok(())
}

fn write_node(directory: &Path, identity: &Identity, store: &Lmdb, at: LogId) -> Result<(), Box<dyn std::error::Error>> {
    let node = boot::open(directory, identity, true, true)?;
    node.checkpoints.take(store)?;
    node.log.store_small(VOTE, &postcard::to_stdvec(&Vote::new(at.leader_id.term, at.leader_id.node_id))?)?;
    node.log.store_small(PURGED, &postcard::to_stdvec(&at)?)?;
    Ok(node.log.purge(stored(at.index))?)
}
