//! Finds the region of a client that names none, by the round trips to the nodes.
//!
//! The primary's region wins unless another one is clearly nearer. A region that is down cannot be measured, so a client that was last found
//! there keeps it. Otherwise a reboot during an outage would send the client's blocks over the far link for as long as it runs.

use crate::config::ClusterEndpoints;
use crate::hints::HintFile;
use farshore_macros::boxed;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::primary::Discovery;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How many calls are made to each node, one after another.
const ROUND_TRIPS: u32 = 4;
/// The primary wins if its calls take at most twice as long as those of the nearest region, and this much more.
const MARGIN: Duration = Duration::from_millis(10 * ROUND_TRIPS as u64);

/// The client's region among `clusters`, unless that is the primary's. `found` is what the search for the primary has just found.
#[boxed]
pub async fn nearer_region(
    client: &AdminClient,
    clusters: &[ClusterEndpoints],
    found: &Discovery,
    hints: &HintFile,
) -> Option<String> {
    let is_here = |node: &String| node.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    if clusters.len() < 2 || clusters.iter().flat_map(|cluster| &cluster.nodes).all(is_here) {
        return None;
    }
    let answers = |node: &&String| found.responsive.contains(node);
    let is_down = |region: &String| clusters.iter().any(|it| it.region == *region && !it.nodes.iter().any(|node| answers(&node)));
    let region = match hints.read().region.filter(is_down) {
        Some(region) => region,
        None => {
            let mut races: Vec<BoxFuture<'_, Option<&str>>> = vec![];
            for cluster in clusters {
                for node in cluster.nodes.iter().filter(answers) {
                    races.push(Box::pin(async move {
                        for _ in 0..ROUND_TRIPS {
                            client.health(node).await.ok()?;
                        }
                        Some(cluster.region.as_str())
                    }));
                }
            }
            let region = winner(races, &found.primary).await?.to_owned();
            hints.remember_region(region.clone()).await;
            region
        }
    };
    (region != found.primary).then_some(region)
}

/// Each race ends with its region, or fails.
async fn winner<'a>(races: Vec<BoxFuture<'a, Option<&'a str>>>, primary: &str) -> Option<&'a str> {
    let (began, mut ended) = (Instant::now(), FuturesUnordered::from_iter(races).filter_map(std::future::ready));
    let first = ended.next().await?;
    let (mut last, end) = (first, began + 2 * began.elapsed() + MARGIN);
    while last != primary {
        let Ok(Some(next)) = timeout_at(end, ended.next()).await else { return Some(first) };
        last = next;
    }
    Some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_primary_wins_unless_another_region_is_clearly_nearer() {
        let after = |millis: u64, region: Option<&'static str>| -> BoxFuture<'static, Option<&'static str>> {
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(millis)).await;
                region
            })
        };
        let won = |races| winner(races, "primary");
        let hour = 3_600_000;
        assert_eq!(won(vec![after(hour, Some("primary")), after(0, None), after(1, Some("near"))]).await, Some("near"));
        assert_eq!(won(vec![after(20, Some("primary")), after(0, Some("near"))]).await, Some("primary"));
        assert_eq!(won(vec![after(400, Some("primary")), after(200, Some("other"))]).await, Some("primary"), "both are far");
        assert_eq!(won(vec![after(0, None)]).await, None);
    }
}
