//! Notices that a cluster has no majority, so that a change of its members does not wait for a leader that cannot come.

use crate::Deployment;
use crate::caller::addresses;
use crate::error::{Error, IS_SET_LOST};
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::Health;
use farshore_wire::admin_client::AdminClient;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node may take to answer.
const CALL_DEADLINE: Duration = Duration::from_secs(3);
/// How long a majority may be missing. A node restarts in less.
const MISSING_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Runs a change of the cluster that has or declares the node `name`, and ends it if that cluster has no majority.
pub async fn needed<T>(deployment: &Deployment, name: &str, change: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::select! {
        biased;
        done = change => done,
        // If the token cannot be read, the change says so itself.
        Some(error) = Box::pin(missing(deployment, name)) => Err(error),
    }
}

/// A cluster of which some voters answer, but no majority.
struct Lack {
    region: String,
    /// The names of the voters that do not answer.
    absent: String,
    /// The node that has the most entries; `None` if all nodes of a further set are empty.
    best: Option<String>,
}

async fn missing(deployment: &Deployment, name: &str) -> Option<Error> {
    let zone = deployment.topology.zones_on(name, &deployment.volume(None).ok()?.name).first().copied();
    let deployment = &deployment.for_zone(zone.unwrap_or_default()).ok()?;
    let (client, context) = (deployment.admin(CALL_DEADLINE).ok()?, &deployment.context);
    let volume = &deployment.volume(None).ok()?.name;
    let look = || async {
        let lacking = join_all(deployment.topology.clusters().map(|region| lack(deployment, &client, region, name))).await;
        lacking.into_iter().flatten().next()
    };
    loop {
        let mut found = look().await;
        if let Some(first) = &found {
            let within = context.limit(MISSING_MAX).min(MISSING_MAX);
            let wait = context.wait(format!("a majority of the nodes of {}", first.region), within);
            while let Some(Lack { region, absent, best }) = found {
                if wait.pause(format!("missing: {absent}"), POLL_EVERY).await.is_err() {
                    let what = format!("{region} has no majority, so its members cannot change; missing: {absent}");
                    let Some(best) = best else {
                        return Some(Error::unavailable(
                            format!("no node of {region} has its data; empty: {absent}"),
                            IS_SET_LOST,
                        ));
                    };
                    let fix = format!(
                        "start them; if they are lost for good: `farshore node recover {best} --dry-run --volume {volume}`"
                    );
                    return Some(Error::unavailable(what, fix));
                }
                found = wait.noting(look()).await;
            }
        }
        // While the cluster has its majority, nothing is waited for here: the change has waits of its own.
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// What the cluster of `region` lacks, if it is the cluster of the node `name`.
async fn lack(deployment: &Deployment, client: &AdminClient, region: &RegionSpec, name: &str) -> Option<Lack> {
    let declared: Vec<Health> = client.health_of_all(&addresses(region)).await.into_iter().flatten().collect();
    let is_declared = deployment.topology.node(name).is_some_and(|node| node.region.name == region.name);
    let empty: Vec<&str> = declared.iter().filter(|node| !node.initialized).map(|node| node.name.as_str()).collect();
    if is_declared && !deployment.zone().is_first() && empty.len() == region.members().count() {
        return Some(Lack { region: deployment.place(region), absent: empty.join(", "), best: None });
    }
    let best = declared.iter().filter(|node| !node.members.is_empty()).max_by_key(|node| (node.failovers, node.applied))?;
    if !is_declared && best.members.iter().all(|member| member.name != name) {
        return None;
    }
    // The topology may have lost the line of a member that still runs.
    let voters: Vec<_> = best.members.iter().filter(|member| member.voter).collect();
    let declared_at = addresses(region);
    let unasked: Vec<String> = voters.iter().map(|voter| voter.address.clone()).filter(|at| !declared_at.contains(at)).collect();
    let undeclared = client.health_of_all(&unasked).await;
    let all = declared.iter().chain(undeclared.iter().flatten());
    let voting: BTreeSet<u64> = all.filter(|node| node.trouble.is_none()).map(|node| node.node).collect();
    let absent: Vec<&str> = voters.iter().filter(|voter| !voting.contains(&voter.id)).map(|voter| voter.name.as_str()).collect();
    (2 * absent.len() >= voters.len() && !absent.is_empty()).then(|| Lack {
        region: deployment.place(region),
        absent: absent.join(", "),
        best: Some(best.name.clone()),
    })
}
