//! Before a cluster is promoted without force, its leader compares it with the other clusters (law 22).

use crate::clusters::Clusters;
use crate::gossip::roster;
use farshore_primary::handover::FailoverRequest;
use farshore_primary::{Node, Stopped, local, newest_lineage};
use farshore_wire::handover::{At, HandoverCall};
use futures::future::join_all;
use std::time::Duration;

/// How long a promotion waits for other clusters. Writers wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks the other clusters where they stand. The primary is left out, because it is usually lost, and is no alternative to this cluster.
pub async fn ask_others(node: &Node, clusters: &Clusters) -> Result<(), Stopped> {
    let mut others = roster(node)?;
    others.remove(&node.state.read(newest_lineage)?.head_id().cluster);
    let asked = join_all(others.into_iter().map(|other| clusters.standing(node, other, HandoverCall::Standing { heard: None })));
    node.host.timeout(PATIENCE, asked).await;
    Ok(())
}

/// Refuses the pending request, or lets its promotion begin.
pub fn decide(node: &Node, clusters: &Clusters) -> Result<(), Stopped> {
    let Some(order) = node.observations.failover_request().pending() else { return Ok(()) };
    let objection = objection(node, clusters, order.at)?;
    let (mut memory, mut request) = (node.observations.handover(), node.observations.failover_request());
    if request.pending() == Some(order) {
        *request = match objection {
            Some(why) => FailoverRequest::Refused(order, why),
            None => {
                memory.promotion.get_or_insert(order);
                FailoverRequest::None
            }
        };
    }
    Ok(())
}

/// This cluster's standing is read after those of the others. So entries that a living primary sends meanwhile do not count against it.
fn objection(node: &Node, clusters: &Clusters, at: At) -> Result<Option<String>, Stopped> {
    let others = clusters.recent_standings(node);
    let (here, volume) =
        node.state.read(|kv| Ok((node.observations.zones.standing(kv, node.config.cluster)?, local::known_volume(kv)?)))?;
    let name = |cluster| {
        let region = volume.as_ref().and_then(|volume| volume.region_of(cluster));
        region.map_or_else(|| format!("cluster {cluster}"), |region| region.name.clone())
    };
    Ok(here.objection(&others, &here.newest, at, name))
}
