//! Nodes that answer operators' calls without a cluster, for tests of what commands do with the answers.

use farshore_types::Role;
use farshore_types::topology::Topology;
use farshore_wire::admin::{AdminAnswer, AdminCall, Health};
use farshore_wire::tls::{Holder, Identity};
use farshore_wire::v1::admin_server::{Admin, AdminServer};
use farshore_wire::v1::{AdminReply, AdminRequest};
use farshore_wire::zone::ZoneView;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tonic::transport::server::Server;
use tonic::{Request, Response, Status};

/// The calls that nodes got, each with the node's region. Questions about their health are not among them.
pub type Calls = Arc<Mutex<Vec<(String, AdminCall)>>>;

/// A node that reports its health and its one zone, and answers every other call with `Done`.
struct Node {
    health: Health,
    calls: Calls,
}

#[tonic::async_trait]
impl Admin for Node {
    async fn call(&self, request: Request<AdminRequest>) -> Result<Response<AdminReply>, Status> {
        let answer = match serde_json::from_slice(&request.get_ref().call).unwrap() {
            AdminCall::Zone => AdminAnswer::Zone(Box::new(ZoneView { count: 1, ..ZoneView::default() })),
            AdminCall::Health => AdminAnswer::Health(self.health.clone()),
            call => {
                self.calls.lock().unwrap().push((self.health.region.clone(), call));
                AdminAnswer::Done
            }
        };
        Ok(Response::new(AdminReply { answer: serde_json::to_vec(&answer).unwrap().into() }))
    }
}

/// An identity that these nodes accept.
pub fn operator() -> Identity {
    Identity::sample(Holder::Operator)
}

/// Starts all nodes of a topology on free ports, and returns the topology with these. `says` returns the epoch and the primary that a
/// region's nodes report.
pub async fn start(topology: &Topology, says: impl Fn(&str) -> (u64, &'static str)) -> (Topology, Calls) {
    let (mut moved, calls) = (BTreeMap::new(), Calls::default());
    for member in topology.nodes() {
        let (region, (epoch, primary)) = (member.region.name.clone(), says(&member.region.name));
        let role = if region == primary { Role::Primary } else { Role::Mirror };
        let health = Health { region, epoch, primary: Some(primary.to_owned()), role, is_leader: true, ..Health::default() };
        moved.insert(member.node.listen, serve(health, calls.clone()).await);
    }
    (topology.readdressed(|address| *moved.get(&address).unwrap_or(&address)).unwrap(), calls)
}

/// Starts one node on a free port.
pub async fn serve(health: Health, calls: Calls) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming = farshore_wire::accept::incoming(listener, Identity::sample(Holder::Node));
    tokio::spawn(Server::builder().add_service(AdminServer::new(Node { health, calls })).serve_with_incoming(incoming));
    address
}
