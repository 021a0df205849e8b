//! Builds a topology for a client that has no topology file.

use super::{BucketSpec, Credentials, EncryptionSpec, NodeSpec, RegionSpec, Topology, VolumeSpec, parse};
use crate::{BucketUrl, BucketUrlError, RegionRecord, VolumeRecord};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// A node of which only the address is known.
pub(super) fn node_at(address: String) -> NodeSpec {
    NodeSpec {
        name: address.clone(),
        listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        advertise: Some(address),
        metrics: None,
    }
}

impl Topology {
    /// The regions of a volume's record, whose buckets have their keys in the file `token`. Nodes are named by their addresses, and what only
    /// nodes and operators need has its default.
    pub fn of_volume(world: &str, volume: &VolumeRecord, token: &Path) -> Result<Topology, BucketUrlError> {
        let region = |record: &RegionRecord| {
            let (url, credentials) = (BucketUrl::parse(&record.address)?, Credentials::Token(token.to_owned()));
            Ok(RegionSpec {
                name: record.name.clone(),
                cluster: record.cluster,
                nodes: record.nodes.iter().filter(|_| record.cluster.is_some()).cloned().map(node_at).collect(),
                standby: vec![],
                bucket: BucketSpec { declared: url.clone(), url, embedded: None, credentials },
                workers_from: vec![],
            })
        };
        let spec = VolumeSpec {
            name: volume.name.clone(),
            initial_primary: String::new(),
            mirrors: vec![],
            targets: vec![],
            full_sync_every: parse::FULL_SYNC_EVERY,
            scrub: Default::default(),
            block_size: volume.block_size,
            compression: volume.compression,
            encryption: volume.encrypted.then_some(EncryptionSpec { key_file: None }),
            trash_days: volume.trash_days,
            declares_trash_days: false,
            witness: None,
            backup: None,
            audit: None,
            delete_protection: false,
        };
        Ok(Topology {
            name: world.to_owned(),
            origin: format!("volume {}", volume.name).into(),
            text: String::new(),
            data_dir: None,
            console: None,
            anonymous_api: false,
            webhook: None,
            tls: None,
            raft: parse::RAFT_TIMES,
            log: parse::LOG_LIMITS,
            session_lease: parse::SESSION_LEASE,
            regions: volume.present().map(region).collect::<Result<_, _>>()?,
            volumes: vec![spec],
            workers: vec![],
            packing: vec![],
            zones: vec![],
            sets: vec![],
        })
    }
}
