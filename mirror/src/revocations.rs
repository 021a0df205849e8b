//! Repeats the revocations that a failover has undone (law 20). Once for each epoch, the leader of every cluster reads the primary's
//! tokens, and revokes those whose revocation its own cluster has had. The primary's leader asks itself.
//!
//! A mirror also takes revocations from the primary's heartbeats, because their entries may wait behind a backlog or for another zone.

use crate::clusters::{Clusters, running};
use farshore_primary::{Node, Proposal, Stopped, newest_lineage, revocations};
use farshore_types::{ClusterId, Rank, TokenId};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::v1::Beat;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Pause between two rounds, and after a round in which the primary did not answer.
const ROUND: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(1);

pub async fn run(node: Weak<Node>, clusters: Arc<Clusters>) {
    let mut done: Option<Rank> = None;
    while let Some(node) = running(&node) {
        let Ok(rank) = node.state.read(|kv| Ok(newest_lineage(kv)?.rank())) else { return };
        let mut pause = ROUND;
        // A new leader has all revocations only once it has applied an entry of its own.
        let progress = node.consensus.progress();
        if !node.consensus.is_leader() || progress.applied.is_none_or(|applied| applied.leader_id != progress.vote.leader_id) {
            done = None;
        } else if done != Some(rank) {
            done = repeat(&node, &clusters, rank.epoch.cluster).await.map(|()| rank);
            pause = if done.is_some() { ROUND } else { RETRY };
        }
        let pause = node.host.pause(pause);
        drop(node);
        pause.await;
    }
}

/// The entry that records those revocations of a heartbeat which this cluster lacks.
pub fn news_in(node: &Node, beat: &Beat) -> Result<Option<Proposal>, Stopped> {
    let mut ids = Vec::new();
    for id in beat.revoked_tokens.iter().filter_map(|id| id[..].try_into().ok()).map(TokenId) {
        ids.extend((!node.state.read(|kv| revocations::is_revoked(kv, id))?).then_some(id));
    }
    let version = node.state.header()?.version;
    Ok((!ids.is_empty()).then_some(Proposal::Revoked(ids)).filter(|proposal| proposal.since() <= version))
}

/// `None` if it has to be tried again.
async fn repeat(node: &Node, clusters: &Clusters, primary: ClusterId) -> Option<()> {
    if !node.state.read(revocations::has_any).ok()? {
        return Some(());
    }
    let listed = |answer| if let AdminAnswer::Tokens { tokens, .. } = answer { Some(tokens) } else { None };
    for token in clusters.call(node, primary, AdminCall::Tokens, listed).await? {
        let id = token.id;
        if node.state.read(|kv| revocations::is_revoked(kv, id)).ok()? {
            clusters
                .call(node, primary, AdminCall::TokenRevoke { id }, |answer| (answer == AdminAnswer::Done).then_some(()))
                .await?;
            tracing::warn!(token = %id, "the primary had a revoked token again, and has revoked it once more");
        }
    }
    Some(())
}
