//! Answers clients' requests for promises (law 29). All queued requests share one proof of lead.
//!
//! The primary commits a client to its list of holders before it gives the client a promise, so that the next leader waits for it. Only
//! this task changes the list, and it renews nothing while a change is undecided.

use super::registry::Renewal;
use crate::consensus::raft::ProposeError;
use crate::machine::local;
use crate::machine::proposal::Proposal;
use crate::machine::role::{self, Tenure};
use crate::machine::state::Stopped;
use crate::node::Node;
use crate::plant::{self, PromiseFault};
use crate::serve::promises::{DIRECTORIES_MAX, KEPT_US, Terms};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::promise::CLIENT_PROMISES_SINCE;
use farshore_types::{Grant, Ino, Role, SessionId};
use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;

/// Most requests that share a proof.
const BATCH: usize = 256;
const SWEEP_EVERY: Duration = Duration::from_secs(2);
/// A client stays on the list for so long after its promises have expired, in microseconds. So short pauses cost no entries.
const LISTED_US: u64 = 10_000_000;
/// From this version on, all leaders recall promises ahead of what other zones could build on.
const IN_ZONES_SINCE: u32 = 4;
/// A confined client gets no promise for a directory that lies deeper below its root.
const DEPTH_MAX: usize = 64;

/// A request that waits for its answer.
pub(super) struct QueuedRenewal {
    pub terms: Terms,
    pub directories: Vec<u64>,
    pub grant: Grant,
    /// The tenure in which the client was admitted.
    pub tenure: Tenure,
}

impl Node {
    /// An audit log of reads would miss those that clients answer themselves.
    pub(super) fn gives_promises(&self) -> bool {
        self.audit_log().is_none_or(|log| !log.has_reads())
    }

    /// In zone 0: whether another zone may renew the promises that its clients have asked for before this call. A handover begins here.
    pub(crate) async fn lends_promises(&self) -> Result<bool, ProposeError> {
        let settled = list_holders(self, Vec::new()).await?;
        self.consensus.prove_lead().await?;
        self.check_grace()?;
        let tenure = self.state.tenure()?;
        Ok(tenure.role == Role::Primary && serves_on(self, tenure) && self.registry.lend_promises(settled))
    }
}

/// Empties the queue until the node is dropped.
pub(super) async fn run(node: Weak<Node>, mut queue: mpsc::Receiver<QueuedRenewal>) {
    let Some(host) = node.upgrade().map(|node| node.host.clone()) else { return };
    let (mut batch, mut swept_us) = (Vec::new(), host.boot_us());
    while host.timeout(SWEEP_EVERY, queue.recv_many(&mut batch, BATCH)).await != Some(0) {
        let Some(node) = node.upgrade().filter(|node| node.registry.stop_reason().is_none()) else { return };
        let is_proven = prepare(&node, &batch).await.is_ok();
        let settled = node.ingress.settled.load(Ordering::Acquire);
        if batch.drain(..).try_for_each(|asked| answer(&node, &asked, is_proven, settled)).is_err() {
            return;
        }
        if Duration::from_micros(host.boot_us().saturating_sub(swept_us)) >= SWEEP_EVERY {
            swept_us = host.boot_us();
            node.registry.sweep_promises();
            if let Err(error) = shorten_list(&node).await {
                tracing::debug!(%error, "former holders of promises stay on the list for now");
            }
        }
    }
}

/// Commits further holders. The entry also follows a `Freeze` whose caller has not awaited it, so that the state shows the outcome. Returns
/// the number of suspensions for which that is done.
async fn list_holders(node: &Node, added: Vec<SessionId>) -> Result<u64, ProposeError> {
    let ended = node.registry.ended_suspensions();
    if !added.is_empty() || ended > node.ingress.settled.load(Ordering::Acquire) {
        node.consensus.propose(&Proposal::Holders { added, removed: Vec::new() }).await?;
        node.ingress.settled.fetch_max(ended, Ordering::AcqRel);
    }
    Ok(ended)
}

/// Lists the clients of the primary, and proves its lead.
async fn prepare(node: &Node, batch: &[QueuedRenewal]) -> Result<(), ProposeError> {
    if batch.is_empty() {
        return Ok(());
    }
    let bound: BTreeSet<SessionId> =
        batch.iter().filter(|asked| asked.terms.is_binding).map(|asked| asked.terms.session).collect();
    let added: Vec<SessionId> = bound.difference(&node.state.read(local::holders)?).copied().collect();
    list_holders(node, added).await?;
    if !bound.is_empty() && !node.config.zone().is_first() {
        node.shared_log.link.ask_for_promises().await?;
    }
    if !bound.is_empty() && !plant::has(PromiseFault::RenewalUnproven) {
        node.consensus.prove_lead().await?;
        // Another leader may have shortened the list in between.
        if !bound.is_subset(&node.state.read(local::holders)?) {
            return Err(ProposeError::NotLeader { leader: None });
        }
    }
    Ok(node.check_grace()?)
}

fn answer(node: &Node, asked: &QueuedRenewal, is_proven: bool, settled: u64) -> Result<(), Stopped> {
    let may_promise = is_proven && node.gives_promises() && serves_on(node, asked.tenure);
    let renewal = node.state.read(|kv| {
        let header = farshore_meta::header(kv)?;
        let renews = may_promise
            && header.version >= CLIENT_PROMISES_SINCE
            && (header.zones.is_none() || header.version >= IN_ZONES_SINCE)
            && role::tenure(kv, node.config.cluster)? == asked.tenure;
        Ok(Renewal { terms: asked.terms, wanted: renews.then(|| within_reach(kv, asked)).transpose()?, index: header.index })
    })?;
    node.registry.renew_promises(renewal, settled);
    Ok(())
}

/// Whether this node serves in this tenure, and no witness can promote another cluster before a new promise has expired.
fn serves_on(node: &Node, tenure: Tenure) -> bool {
    match tenure.role {
        Role::Mirror => node.consensus.hears_quorum(),
        Role::Primary => {
            node.closed(tenure.rank).is_none() && node.observations.handover().gate.lasts_until(node.host.boot_us() + KEPT_US)
        }
        _ => false,
    }
}

/// The wanted directories that the client may read. For a confined client each comes with its ancestors.
fn within_reach(kv: &dyn KvRead, asked: &QueuedRenewal) -> Result<Vec<(Ino, Vec<Ino>)>, StorageError> {
    let mut wanted = Vec::new();
    for directory in asked.directories.iter().take(DIRECTORIES_MAX).copied().map(Ino) {
        let ancestors = if asked.grant.is_confined() {
            farshore_meta::directories_above(kv, directory, asked.grant.root, DEPTH_MAX)?
        } else {
            Some(Vec::new())
        };
        wanted.extend(ancestors.map(|ancestors| (directory, ancestors)));
    }
    Ok(wanted)
}

/// Takes the clients off the list whose promises have long expired.
async fn shorten_list(node: &Node) -> Result<(), ProposeError> {
    let former = || {
        let holders = node.registry.client_grantor(|grantor, now| grantor.holders(now.saturating_sub(LISTED_US)));
        node.state.read(local::holders).map(|listed| listed.difference(&holders).copied().collect::<Vec<_>>())
    };
    if !node.consensus.is_leader() || former()?.is_empty() {
        return Ok(());
    }
    // The holders of the last leader's promises count only after this.
    node.consensus.confirm_lead().await?;
    node.check_grace()?;
    node.consensus.propose(&Proposal::Holders { added: Vec::new(), removed: former()? }).await.map(drop)
}
