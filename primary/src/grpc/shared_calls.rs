//! Sends the small calls that resting groups make to one peer at the same moment as one request (decision 0120).

use farshore_types::Locked;
use farshore_wire::dial::Dialer;
use farshore_wire::tls::Identity;
use farshore_wire::v1;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// Most calls in one request; a further one fails, like a lost heartbeat (law 27).
pub(super) const CALLS_MAX: usize = 4 * farshore_types::topology::VOLUMES_MAX;
/// How long the first call waits for others.
const GATHER: Duration = Duration::from_millis(1);
/// After so long the unanswered calls of a request fail.
const ANSWER: Duration = Duration::from_secs(2);

type Waiter = oneshot::Sender<Result<Vec<u8>, Status>>;

/// The connections that the groups of a process share. They carry no entries, so no busy group delays them.
pub struct SharedCalls {
    dialer: Dialer,
    /// By address: the calls that have not left yet.
    gathered: Mutex<BTreeMap<String, Vec<(v1::RaftRequest, Waiter)>>>,
}

impl SharedCalls {
    pub fn new(identity: Identity) -> SharedCalls {
        SharedCalls { dialer: Dialer::of_node(identity), gathered: Mutex::default() }
    }

    /// Makes one call. It fails as `Unimplemented` if the peer is of a release with one group.
    pub(super) async fn call(self: &Arc<Self>, address: &str, request: v1::RaftRequest) -> Result<Vec<u8>, Status> {
        let (waiter, answer) = oneshot::channel();
        self.gather(address, request, waiter)?;
        answer.await.unwrap_or_else(|_| Err(Status::unavailable("the peer did not answer")))
    }

    fn gather(self: &Arc<Self>, address: &str, request: v1::RaftRequest, waiter: Waiter) -> Result<(), Status> {
        let mut gathered = self.gathered.locked();
        let calls = gathered.entry(address.to_owned()).or_default();
        if calls.len() >= CALLS_MAX {
            return Err(Status::resource_exhausted("too many calls wait for this peer"));
        }
        if calls.is_empty() {
            tokio::spawn(self.clone().send(address.to_owned()));
        }
        calls.push((request, waiter));
        Ok(())
    }

    async fn send(self: Arc<Self>, address: String) {
        tokio::time::sleep(GATHER).await;
        let calls = self.gathered.locked().remove(&address).unwrap_or_default();
        let (requests, mut waiters): (Vec<_>, Vec<_>) =
            calls.into_iter().map(|(request, waiter)| (request, Some(waiter))).unzip();
        let exchanged = tokio::time::timeout(ANSWER, self.exchange(&address, requests, &mut waiters)).await;
        if let Ok(Err(status)) = exchanged {
            // A caller may have stopped waiting.
            waiters.into_iter().flatten().for_each(|waiter| drop(waiter.send(Err(status.clone()))));
        }
    }

    async fn exchange(
        &self,
        address: &str,
        requests: Vec<v1::RaftRequest>,
        waiters: &mut [Option<Waiter>],
    ) -> Result<(), Status> {
        let mut client = self.dialer.shared_peer(address).map_err(|error| Status::unavailable(error.to_string()))?;
        let mut replies = client.shared(v1::SharedRequests { requests }).await?.into_inner();
        while let Some(reply) = replies.message().await? {
            let Some(waiter) = waiters.get_mut(reply.at as usize).and_then(Option::take) else { continue };
            let answer = if reply.error.is_empty() { Ok(reply.body.to_vec()) } else { Err(Status::unavailable(reply.error)) };
            drop(waiter.send(answer));
        }
        Ok(())
    }
}
