//! The client with which the command line and the console call the nodes of a cluster.
//!
//! Every call has a deadline, which this client measures (law 6). After a timeout it is unknown whether the call took effect. The
//! client does not retry a failed call. It only follows redirects to the leader, at most [`HOPS_MAX`] times.

use crate::admin::{AdminAnswer, AdminCall, Health};
use crate::dial::{Dialer, Obstacle, innermost};
use crate::host_call::HostMessage;
use crate::tls::Identity;
use crate::{header, v1};
use farshore_macros::boxed;
use farshore_types::zone::ZoneId;
use futures::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::time::Duration;

/// How often a call follows `NotLeader` before it gives up.
pub const HOPS_MAX: usize = 3;

/// How a node's refusal of a call that it cannot decode begins. It is the same in all releases.
pub const UNKNOWN_CALL: &str = "this node does not know the call";
/// How the refusal of a call begins whose path does not exist.
pub const NO_SUCH_PATH: &str = "the volume has no";

/// How a node's refusal of a caller who is no operator begins. It is the same in all releases.
pub const FOR_OPERATORS: &str = "this is for operators";

/// The gRPC header by which a caller says that it knows zones. A node refuses a call without it.
#[doc(hidden)]
pub const KNOWS_ZONES: &str = "farshore-zones";

/// How long other nodes may take to contradict a node that claims to lead. So a hung node does not stall the call.
const CONTRADICTION: Duration = Duration::from_millis(500);

/// Why a call did not get the expected answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// Nothing listens at the address, or no answer came in time. Whether the call took effect is unknown.
    #[error("{address} does not answer: {detail}")]
    Unreachable { address: String, obstacle: Obstacle, detail: String },
    #[error("{address} is not the leader")]
    NotLeader { address: String, leader: Option<String> },
    /// No node of the cluster says that it leads.
    #[error("none of {asked} leads the cluster: {detail}")]
    NoLeader { asked: String, detail: String },
    /// No node of any region knows which region is primary.
    #[error("none of {asked} says which region is primary: {detail}")]
    NoPrimary { asked: String, detail: String },
    /// The leader is still working on it, or waits for something.
    #[error("{message}")]
    NotYet { address: String, message: String },
    /// The node refused the call or failed. `message` is its own explanation.
    #[error("{message}")]
    Failed { address: String, message: String },
    #[error(
        "{address} answers in a way that this version does not understand: {detail}; check that both programs have the same version"
    )]
    Malformed { address: String, detail: String },
}

impl AdminError {
    /// Whether the node is of a release that does not have the call.
    pub fn is_unknown_call(&self) -> bool {
        matches!(self, AdminError::Failed { message, .. } if message.starts_with(UNKNOWN_CALL))
    }

    /// Whether the call names a path that the volume does not have.
    pub fn is_missing_path(&self) -> bool {
        matches!(self, AdminError::Failed { message, .. } if message.starts_with(NO_SUCH_PATH))
    }

    /// Whether the call was refused because the caller's token is valid, but no operator's.
    pub fn is_for_operators(&self) -> bool {
        matches!(self, AdminError::Failed { message, .. } if message.starts_with(FOR_OPERATORS))
    }

    /// Whether the same call may succeed later, unchanged.
    pub fn is_transient(&self) -> bool {
        use AdminError::{NoLeader, NoPrimary, NotLeader, NotYet, Unreachable};
        // A retry cannot fix an untrusted certificate.
        let is_untrusted = matches!(self, Unreachable { obstacle: Obstacle::Untrusted, .. });
        !is_untrusted
            && matches!(self, Unreachable { .. } | NotLeader { .. } | NoLeader { .. } | NoPrimary { .. } | NotYet { .. })
    }
}

/// Calls nodes on behalf of one volume.
#[derive(Clone, Debug)]
pub struct AdminClient {
    volume: String,
    group: u64,
    deadline: Duration,
    pub(crate) dialer: Arc<Dialer>,
}

impl AdminClient {
    /// `deadline` bounds each call to one node.
    pub fn new(identity: Identity, volume: impl Into<String>, deadline: Duration) -> AdminClient {
        AdminClient { volume: volume.into(), group: 0, deadline, dialer: Arc::new(Dialer::of_operator(identity, deadline)) }
    }

    pub fn identity(&self) -> &Identity {
        self.dialer.identity()
    }

    /// Nodes of another volume with the same name refuse this client. 0 is any group.
    pub fn of_group(self, group: u64) -> AdminClient {
        AdminClient { group, ..self }
    }

    /// The same client and connections, with another bound for each call.
    pub fn with_deadline(self, deadline: Duration) -> AdminClient {
        AdminClient { deadline, ..self }
    }

    /// A client for a zone of the same volume, which uses the same connections.
    #[doc(hidden)]
    pub fn for_zone(&self, zone: ZoneId) -> AdminClient {
        AdminClient { volume: zone.group_name(ZoneId::of_group(&self.volume).0), dialer: self.dialer.clone(), ..*self }
    }

    /// Makes one call to one node.
    #[boxed]
    pub async fn call(&self, address: &str, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        let answer = self.exchange(address, body_of(call)).await?;
        successful(address, &answer)
    }

    /// Makes a call about a node's host.
    #[doc(hidden)]
    #[boxed]
    pub async fn call_host(&self, address: &str, request: serde_json::Value) -> Result<serde_json::Value, AdminError> {
        let answer = self.exchange(address, body_of(&HostMessage { host: request })).await?;
        match serde_json::from_slice(&answer) {
            Ok(HostMessage { host }) => Ok(host),
            Err(_) => Err(unexpected(&successful(address, &answer)?)),
        }
    }

    async fn exchange(&self, address: &str, body: Vec<u8>) -> Result<bytes::Bytes, AdminError> {
        let unreachable = |obstacle, detail| AdminError::Unreachable { address: address.to_owned(), obstacle, detail };
        let mut client = self.dialer.admin(address).map_err(|error| unreachable(Obstacle::Other, error.to_string()))?;
        let header = v1::Header { token: self.dialer.identity().token(), ..header(&self.volume, self.group) };
        let mut request = crate::dial::request(self.identity(), v1::AdminRequest { header: Some(header), call: body.into() });
        request.metadata_mut().insert(KNOWS_ZONES, tonic::metadata::MetadataValue::from_static("1"));
        match tokio::time::timeout(self.deadline, client.call(request)).await {
            Err(_) => Err(unreachable(Obstacle::Other, format!("no answer within {:?}", self.deadline))),
            Ok(Ok(reply)) => Ok(reply.into_inner().answer),
            Ok(Err(status)) if is_refusal(&status) => {
                Err(AdminError::Failed { address: address.to_owned(), message: status.message().to_owned() })
            }
            Ok(Err(status)) => Err(unreachable(Obstacle::of(&status), text_of(&status))),
        }
    }

    /// Asks a node for its health.
    #[boxed]
    pub async fn health(&self, address: &str) -> Result<Health, AdminError> {
        self.call(address, &AdminCall::Health).await?.try_into()
    }

    /// Asks all nodes for their health at the same time. Returns one result for each address, in order.
    #[boxed]
    pub async fn health_of_all(&self, addresses: &[String]) -> Vec<Result<Health, AdminError>> {
        futures::future::join_all(addresses.iter().map(|address| self.health(address))).await
    }

    /// Asks all nodes for their health, until one says that it leads, and a majority has confirmed that or has had time to contradict it.
    async fn search_leader(&self, addresses: &[String]) -> Vec<Result<Health, AdminError>> {
        let unheard = |address: &String| AdminError::Unreachable {
            address: address.clone(),
            obstacle: Obstacle::Other,
            detail: "no answer yet".to_owned(),
        };
        let mut answers: Vec<_> = addresses.iter().map(|address| (address.clone(), Err(unheard(address)))).collect();
        let ask = |(at, address)| async move { (at, self.health(address).await) };
        let mut asked: FuturesUnordered<_> = addresses.iter().map(String::as_str).enumerate().map(ask).collect();
        // Each health call has its own deadline.
        let mut patience = 2 * self.deadline;
        while let Ok(Some((at, answer))) = tokio::time::timeout(patience, asked.next()).await {
            if answer.as_ref().is_ok_and(|node| node.is_leader) {
                patience = CONTRADICTION;
            }
            answers[at].1 = answer;
            if crate::primary::has_quorum(&answers, &addresses[at]) {
                break;
            }
        }
        answers.into_iter().map(|(_, health)| health).collect()
    }

    /// Calls the leader of the cluster whose nodes are `addresses`. Returns the leader's address with the answer.
    #[boxed]
    pub async fn call_leader(&self, addresses: &[String], call: &AdminCall) -> Result<(String, AdminAnswer), AdminError> {
        let health = self.search_leader(addresses).await;
        let mut address = leader_among(addresses, &health).ok_or_else(|| no_leader(addresses, &health))?;
        for _ in 0..HOPS_MAX {
            match self.call(&address, call).await {
                Ok(answer) => return Ok((address, answer)),
                Err(AdminError::NotLeader { leader: Some(leader), .. }) if leader != address => address = leader,
                Err(error) => return Err(error),
            }
        }
        Err(AdminError::NoLeader { asked: addresses.join(", "), detail: "each node names another one as leader".to_owned() })
    }
}

fn body_of(call: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(call).expect("a call is plain data")
}

/// Decodes an answer, unless it says that the call has not succeeded.
fn successful(address: &str, answer: &[u8]) -> Result<AdminAnswer, AdminError> {
    let address = address.to_owned();
    match serde_json::from_slice(answer) {
        Err(error) => Err(AdminError::Malformed { address, detail: error.to_string() }),
        Ok(AdminAnswer::Failed { message }) => Err(AdminError::Failed { address, message }),
        Ok(AdminAnswer::NotYet { message }) => Err(AdminError::NotYet { address, message }),
        Ok(AdminAnswer::NotLeader { leader }) => Err(AdminError::NotLeader { address, leader }),
        Ok(answer) => Ok(answer),
    }
}

/// Whether the status comes from the node itself, and not from the transport.
fn is_refusal(status: &tonic::Status) -> bool {
    use tonic::Code;
    matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied | Code::Unimplemented)
}

/// The innermost cause of a transport error, or else the message of the status.
fn text_of(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), innermost)
}

/// The error for an answer that does not belong to the call.
pub fn unexpected(answer: &AdminAnswer) -> AdminError {
    let kind = format!("{answer:?}");
    let kind = kind.split(['(', ' ', '{']).next().unwrap_or_default();
    AdminError::Malformed { address: "a node".to_owned(), detail: format!("unexpected answer {kind}") }
}

/// Address of the node that says it leads, or else of the node that most others name as leader.
fn leader_among(addresses: &[String], health: &[Result<Health, AdminError>]) -> Option<String> {
    assert_eq!(addresses.len(), health.len(), "one answer for each address");
    let alive = || addresses.iter().zip(health).filter_map(|(address, health)| health.as_ref().ok().map(|h| (address, h)));
    // After an election, a deposed leader may still believe for a moment that it leads. The one that has applied more is newer.
    if let Some((address, _)) = alive().filter(|(_, h)| h.is_leader).max_by_key(|(_, h)| (h.ready, h.applied)) {
        return Some(address.clone());
    }
    let named: Vec<&String> = alive().filter_map(|(_, h)| h.leader_address.as_ref()).collect();
    named.iter().max_by_key(|name| named.iter().filter(|other| other == name).count()).map(|name| (*name).clone())
}

fn no_leader(addresses: &[String], health: &[Result<Health, AdminError>]) -> AdminError {
    // Other nodes would refuse a retry in the same way.
    if let Some(Err(error)) =
        health.first().filter(|_| health.iter().all(|node| node.as_ref().is_err_and(|error| !error.is_transient())))
    {
        return error.clone();
    }
    AdminError::NoLeader { asked: addresses.join(", "), detail: describe_failure(health, "and know no leader") }
}

/// Says how many nodes answer without being able to help, or why none answers.
pub(crate) fn describe_failure(health: &[Result<Health, AdminError>], and: &str) -> String {
    let alive = health.iter().filter(|health| health.is_ok()).count();
    match health.iter().find_map(|health| health.as_ref().err()) {
        Some(error) if alive == 0 => error.to_string(),
        Some(error) => format!("{alive} of {} nodes answer {and}; {error}", health.len()),
        None => format!("{alive} of {} nodes answer {and}", health.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Holder;

    fn health(is_leader: bool, applied: u64, names: Option<&str>) -> Result<Health, AdminError> {
        Ok(Health { is_leader, applied, leader_address: names.map(str::to_owned), ..Health::default() })
    }

    fn down() -> Result<Health, AdminError> {
        Err(AdminError::Unreachable { address: "c".into(), obstacle: Obstacle::Refused, detail: "refused".into() })
    }

    #[test]
    fn the_leader_is_who_says_so_and_else_whom_most_name() {
        let addresses = ["a", "b", "c"].map(str::to_owned);
        let own_word = [health(false, 5, Some("c")), health(true, 5, None), down()];
        assert_eq!(leader_among(&addresses, &own_word).as_deref(), Some("b"));
        let two = [health(true, 5, None), health(true, 9, None), down()];
        assert_eq!(leader_among(&addresses, &two).as_deref(), Some("b"));
        let named = [health(false, 5, Some("c")), health(false, 5, Some("c")), health(false, 5, Some("a"))];
        assert_eq!(leader_among(&addresses, &named).as_deref(), Some("c"));
        assert_eq!(leader_among(&addresses, &[down(), down(), down()]), None);
        assert!(no_leader(&addresses, &[down(), down(), down()]).to_string().contains("refused"));
        assert!(no_leader(&addresses, &[health(false, 0, None), down(), down()]).to_string().contains("1 of 3"));
    }

    /// A node that leads, and does whatever it is asked to.
    struct Leader;

    #[tonic::async_trait]
    impl v1::admin_server::Admin for Leader {
        async fn call(
            &self,
            request: tonic::Request<v1::AdminRequest>,
        ) -> Result<tonic::Response<v1::AdminReply>, tonic::Status> {
            let answer = match serde_json::from_slice(&request.into_inner().call).unwrap() {
                AdminCall::Health => AdminAnswer::Health(Health { is_leader: true, ..Health::default() }),
                _ => AdminAnswer::Done,
            };
            Ok(tonic::Response::new(v1::AdminReply { answer: serde_json::to_vec(&answer).unwrap().into() }))
        }
    }

    #[tokio::test]
    async fn a_node_that_hangs_holds_up_no_call_to_its_leader() {
        let bind = || async { tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap() };
        // It takes connections, and never answers.
        let (hangs, leads) = (bind().await, bind().await);
        let addresses = [&hangs, &leads].map(|listener| listener.local_addr().unwrap().to_string());
        let node = v1::admin_server::AdminServer::new(Leader);
        let incoming = crate::accept::incoming(leads, Identity::sample(Holder::Node));
        tokio::spawn(tonic::transport::Server::builder().add_service(node).serve_with_incoming(incoming));
        let client = AdminClient::new(Identity::sample(Holder::Operator), "demo", Duration::from_secs(24 * 3600));
        let called = client.call_leader(&addresses, &AdminCall::ReplicationResume { region: None }).await;
        assert_eq!(called, Ok((addresses[1].clone(), AdminAnswer::Done)));
    }

    #[tokio::test]
    async fn a_call_to_an_impostor_is_not_worth_repeating() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(crate::accept::incoming(listener, Identity::sample(Holder::Client)).count());
        let client = AdminClient::new(Identity::sample(Holder::Operator), "demo", Duration::from_secs(60));
        let error = client.health(&address).await.unwrap_err();
        assert!(matches!(error, AdminError::Unreachable { obstacle: Obstacle::Untrusted, .. }), "{error}");
        assert!(!error.is_transient());
    }

    #[tokio::test]
    async fn a_port_without_listener_is_unreachable_in_time() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let client = AdminClient::new(Identity::sample(Holder::Operator), "demo", Duration::from_secs(5));
        let error = client.health(&free).await.unwrap_err();
        assert!(matches!(error, AdminError::Unreachable { obstacle: Obstacle::Refused, .. }), "{error}");
        assert!(error.is_transient() && error.to_string().contains(&free));
        let error = client.call_leader(&[free], &AdminCall::Lag).await.unwrap_err();
        assert!(matches!(error, AdminError::NoLeader { .. }), "{error}");
    }
}
