//! Another member, as a reader uses it: a pool of connections, and a rest after it has failed.

use super::protocol::{self, Action, IDLE_MAX, Reply, Request, SILENCE_MAX, within};
use crate::backoff;
use bytes::Bytes;
use farshore_types::Locked;
use farshore_wire::pinned::{Fingerprint, PeerKey, PinnedStream};
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};

/// Most requests at once for whole blocks, and as many again for parts, which must not wait behind readahead.
const REQUESTS_MAX: usize = 16;
/// The first and the longest rest.
const REST_FIRST: Duration = Duration::from_secs(5);
const REST_MAX: Duration = Duration::from_secs(60);
/// How long a member may say that it is at work. It may wait for a far bucket, which would be no faster for the reader.
const WORK_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Rest {
    until: Option<Instant>,
    failures: u32,
}

#[derive(Debug)]
pub(super) struct Peer {
    pub address: SocketAddr,
    pub fingerprint: Fingerprint,
    idle: Mutex<Vec<(Instant, PinnedStream)>>,
    for_blocks: Semaphore,
    for_parts: Semaphore,
    rest: Mutex<Rest>,
    /// Ends all requests when one has failed, so that a member costs its readers one delay.
    failed: Notify,
}

impl Peer {
    pub fn new(address: SocketAddr, fingerprint: Fingerprint) -> Peer {
        let (for_blocks, for_parts) = (Semaphore::new(REQUESTS_MAX), Semaphore::new(REQUESTS_MAX));
        Peer {
            address,
            fingerprint,
            idle: Mutex::default(),
            for_blocks,
            for_parts,
            rest: Mutex::default(),
            failed: Notify::new(),
        }
    }

    pub fn is_resting(&self) -> bool {
        self.rest.locked().until.is_some_and(|until| Instant::now() < until)
    }

    /// Leaves the member alone for a while.
    pub fn fail(&self, why: &str) {
        let (mut rest, now) = (self.rest.locked(), Instant::now());
        if rest.until.is_some_and(|until| now < until) {
            return;
        }
        let failures = if rest.until.is_some_and(|until| now < until + REST_MAX) { rest.failures } else { 0 };
        let pause = backoff::delay(REST_FIRST, REST_MAX, failures);
        *rest = Rest { until: Some(now + pause), failures: failures + 1 };
        drop(rest);
        tracing::warn!(
            "the cache member {} is left alone for {} s, and the bucket is read: {why}",
            self.address,
            pause.as_secs()
        );
        self.idle.locked().clear();
        self.failed.notify_waiters();
    }

    /// Closes the connections that the member will close soon.
    pub fn close_idle(&self) {
        self.idle.locked().retain(|(since, _)| since.elapsed() < IDLE_MAX / 2);
    }

    /// The member's last reply, with the bytes that follow it. `None` if it has failed, now or a moment ago.
    pub async fn ask(&self, key: &PeerKey, request: &Request) -> Option<(Reply, Bytes)> {
        let failed = self.failed.notified();
        if self.is_resting() {
            return None;
        }
        let is_large = matches!(request.action, Action::Read { range: None, .. } | Action::Keep);
        let exchange = async {
            let _turn = if is_large { &self.for_blocks } else { &self.for_parts }.acquire().await;
            self.exchange(key, request).await
        };
        tokio::select! {
            () = failed => None,
            answer = exchange => answer.inspect_err(|error| self.fail(&error.to_string())).ok(),
        }
    }

    async fn exchange(&self, key: &PeerKey, request: &Request) -> io::Result<(Reply, Bytes)> {
        let idle = self.idle.locked().pop();
        let mut stream = match idle {
            Some((_, stream)) => stream,
            None => within(SILENCE_MAX, key.connect(self.address, self.fingerprint)).await?,
        };
        within(SILENCE_MAX, protocol::send(&mut stream, request, &[])).await?;
        let last = async {
            loop {
                match within(SILENCE_MAX, protocol::receive(&mut stream)).await? {
                    Reply::Wait => {}
                    reply => return Ok(reply),
                }
            }
        };
        let reply = within(WORK_MAX, last).await?;
        let length = if matches!(reply, Reply::Data { .. }) { request.length() } else { 0 };
        let body = protocol::receive_body(&mut stream, length).await?;
        // A member closes the connection of a reader that it refuses.
        if reply != Reply::Denied {
            self.idle.locked().push((Instant::now(), stream));
        }
        Ok((reply, body))
    }
}
