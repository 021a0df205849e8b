//! Tells a group where the zones of its volume run. Zones, nodes and mirrors are added while the node runs, so the answers come from
//! the topology's file as it is now.

use crate::declared;
use farshore_control::Deployment;
use farshore_control::internal::observe::member_addresses;
use farshore_primary::grpc::GrpcTransport;
use farshore_primary::raft::PeerTransport;
use farshore_primary::zones::ZoneLinks;
use farshore_primary::{Node, NodeConfig, Proposal, local};
use farshore_types::Locked;
use farshore_types::zone::ZoneId;
use farshore_wire::tls::Identity;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// The shortest time between two reads of the file.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The deployment as it was last read, and when. The groups of a process share it.
pub struct Placement(Mutex<(Deployment, Instant)>);

impl Placement {
    pub fn of(deployment: &Deployment) -> Arc<Placement> {
        Arc::new(Placement(Mutex::new((deployment.clone(), Instant::now()))))
    }

    /// The addresses of a zone's nodes in a region; none if the topology lacks one of the two.
    fn addresses(&self, volume: &str, region: &str, zone: ZoneId) -> Vec<String> {
        let (deployment, read_at) = &mut *self.0.locked();
        if read_at.elapsed() >= READ_EVERY {
            *read_at = Instant::now();
            // An operator may be editing the file. The last one that was valid counts meanwhile.
            let is_changed =
                farshore_disk::text::read(&deployment.topology.origin).is_ok_and(|it| it != deployment.topology.text);
            if is_changed && let Ok(now) = declared::read_again(deployment) {
                *deployment = now;
            }
        }
        let topology = &deployment.topology;
        let region = topology.region(region).filter(|_| zone.0 < topology.zones(volume));
        region.map(|region| member_addresses(topology.set_of_zone(region, zone).1)).unwrap_or_default()
    }

    /// Connects a group to the other zones of its volume.
    pub fn link(self: Arc<Self>, node: &Arc<Node>, tls: Identity) {
        if !node.config.zone().is_first() {
            node.host.spawn(self.clone().introduce_clusters(Arc::downgrade(node)));
        }
        node.set_zone_links(Arc::new(Links { placement: self, tls, own: node.config.clone(), transports: Mutex::default() }));
    }

    /// Gives a further zone the first addresses of each cluster that joins. The volume's record has only those of zone 0. This polls, because
    /// the file may get the cluster before or after the record does, and nothing announces an edit.
    async fn introduce_clusters(self: Arc<Self>, node: Weak<Node>) {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            let Some(node) = node.upgrade() else { return };
            let volume = node.consensus.is_leader().then(|| node.state.read(local::known_volume).ok()?).flatten();
            for region in volume.map(|volume| volume.regions).unwrap_or_default() {
                let Some(cluster) = region.cluster.filter(|cluster| *cluster != node.config.cluster) else { continue };
                if !node.state.read(|kv| local::nodes_of(kv, cluster)).is_ok_and(|known| known.is_empty()) {
                    continue;
                }
                let addresses = self.addresses(node.config.volume_name(), &region.name, node.config.zone());
                if !addresses.is_empty() {
                    // The next round repeats a proposal that has failed.
                    let _ = node.consensus.submit(&Proposal::Nodes { cluster, addresses }).await;
                }
            }
        }
    }
}

struct Links {
    placement: Arc<Placement>,
    tls: Identity,
    own: Arc<NodeConfig>,
    transports: Mutex<BTreeMap<ZoneId, Arc<GrpcTransport>>>,
}

impl ZoneLinks for Links {
    fn addresses(&self, zone: ZoneId) -> Vec<String> {
        self.placement.addresses(self.own.volume_name(), &self.own.region, zone)
    }

    fn transport(&self, zone: ZoneId) -> Arc<dyn PeerTransport> {
        let open = || Arc::new(GrpcTransport::new(self.tls.clone(), zone.group_name(self.own.volume_name()), self.own.cluster));
        self.transports.locked().entry(zone).or_insert_with(open).clone()
    }
}
