//! Ends the wait for nodes that their peers do not hear either. So only a node that is far gets the whole deadline of a call.

use super::Observer;
use crate::caller::Caller;
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::dial::Obstacle;
use farshore_wire::view::LagView;
use futures::future::{join, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// After this time without an answer, the peers are asked.
const SLOW: Duration = Duration::from_secs(1);

/// Returns once a node's leader does not hear it.
pub(super) async fn node(caller: &Caller, region: &RegionSpec, address: &str) -> AdminError {
    loop {
        sleep(SLOW).await;
        if let Some(leader) = caller.leader_in(region)
            && let Ok(health) = caller.client().health(&leader).await
            && health.members.iter().any(|member| member.address == address && member.answers == Some(false))
        {
            let detail = "no answer, and its leader does not hear it".to_owned();
            return AdminError::Unreachable { address: address.to_owned(), obstacle: Obstacle::Other, detail };
        }
    }
}

/// Returns the cause once no node of a region answers, and another cluster does not hear the region either. Never returns if one of its nodes
/// has answered, because only a region without any may be lost.
#[boxed]
pub(super) async fn region(observer: &Observer, region: &RegionSpec) -> String {
    sleep(SLOW).await;
    let caller = &observer.caller;
    let addresses = caller.addresses(region);
    let answers = FuturesUnordered::from_iter(addresses.iter().map(|address| caller.client().health(address)));
    let mut answers = answers.filter(|answer| ready(!matches!(answer, Err(AdminError::Unreachable { .. }))));
    loop {
        match join(timeout(SLOW, answers.next()), deaf_peer(observer, region)).await {
            (Err(_), Some(peer)) => return format!("no answer, and {peer} does not hear it"),
            (Err(_), None) => {}
            (Ok(_), _) => return std::future::pending().await,
        }
    }
}

/// The first other cluster to say that it does not hear this one.
async fn deaf_peer<'a>(observer: &'a Observer, region: &RegionSpec) -> Option<&'a str> {
    let others = observer.topology().clusters().filter(|other| other.name != region.name);
    let mut asked = FuturesUnordered::from_iter(others.map(|other| async move {
        let view = LagView::try_from(observer.ask(other, &AdminCall::Lag).await.ok()?).ok()?;
        let is_unheard = match view.regions.iter().find(|line| line.region == region.name) {
            Some(line) => line.age_seconds.is_none_or(|age| age > SLOW.as_secs_f64()),
            None => view.primary == region.name,
        };
        is_unheard.then_some(other.name.as_str())
    }));
    while let Some(peer) = asked.next().await {
        if peer.is_some() {
            return peer;
        }
    }
    None
}
