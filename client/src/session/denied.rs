//! Follows what the client's token allows. While the cluster denies the token, calls fail at once and nothing is answered from caches.
//! The driver keeps asking, because somebody may put a new token into the file.

use super::OpError;
use super::driver::Driver;
use super::link::{Link, LinkError};
use super::streams::Streams;
use farshore_types::{Grant, Locked};
use farshore_wire::v1;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause between two attempts with a token that was denied.
const DENIED_PAUSE: Duration = Duration::from_secs(1);

/// What a node has last answered to a hello.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    Nothing,
    LacksVolume,
    HasVolume,
}

impl Driver {
    /// Adopts the access rights that a welcome grants.
    pub(super) fn granted(&mut self, grant: Grant) {
        self.is_denied = false;
        self.shared.common.root.store(grant.root.0, Ordering::Release);
        *self.shared.common.grant.locked() = grant;
    }

    /// Takes a node's answer to a hello. Returns whether most of the nodes that have served the volume lack it now, and all others lack it
    /// too or are silent. A mirror's reader goes to the primary instead.
    pub(super) fn is_destroyed(&self, last: &mut BTreeMap<String, Heard>, node: &str, answer: &Result<Link, LinkError>) -> bool {
        let heard = match answer {
            Err(LinkError::Refused(why)) if why.kind() == v1::refused::Kind::Invalid => Heard::LacksVolume,
            Ok(_) | Err(LinkError::Refused(_)) => Heard::HasVolume,
            Err(_) => Heard::Nothing,
        };
        last.insert(node.to_owned(), heard);
        let lacking = self.members.iter().filter(|member| last.get(*member) == Some(&Heard::LacksVolume)).count();
        let none_has_it = self.finder.nodes().iter().all(|node| last.get(node).is_some_and(|heard| *heard != Heard::HasVolume));
        self.config.mirror.is_none() && none_has_it && 2 * lacking > self.members.len()
    }

    /// A node only closes the connection of a client whose certificate has expired. Calls wait, because a new certificate lets them go on.
    pub(super) fn tell_of_expiry(&mut self) {
        let end = self.config.identity.expires();
        if end < farshore_wire::wall_us() / 1_000_000 && std::mem::replace(&mut self.told_expiry, end) != end {
            let (volume, end) = (&self.config.volume, farshore_types::rfc3339(end * 1_000_000));
            tracing::error!(
                volume,
                "the client's certificate expired at {end}; calls wait until its token file or its files have a new one"
            );
        }
    }

    /// Ends the session, and refuses all calls for a while.
    pub(super) async fn denied(&mut self, why: &str) {
        self.tell_streams(Streams::denied);
        if !std::mem::replace(&mut self.is_denied, true) {
            tracing::warn!(volume = self.config.volume, "access is denied: {why}");
            self.lose_session(why);
            self.announce_denial();
        }
        self.refuse_all(OpError::Denied, tokio::time::sleep(DENIED_PAUSE)).await;
    }

    /// Fails all calls until `pause` ends. The session must not be open in this zone, because its sequences begin anew.
    pub(super) async fn refuse_all(&mut self, error: OpError, pause: impl Future<Output = ()>) {
        self.ties.taken.drain(..).for_each(|request| drop(request.waiter.answer.send(Err(error))));
        self.window.abandon().into_iter().for_each(|abandoned| drop(abandoned.waiter.answer.send(Err(error))));
        std::mem::take(&mut self.asked).into_values().for_each(|waiter| drop(waiter.answer.send(Err(error))));
        let mut pause = std::pin::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => return,
                Some(request) = self.ops.recv() => drop(request.waiter.answer.send(Err(error))),
                Some(request) = self.queries.recv() => drop(request.answer.send(Err(error))),
            }
        }
    }
}
