//! Notices that a cluster has no majority, so that a change of its members does not wait for a leader that cannot come.

use crate::deployment_args::DeploymentArgs;
use crate::error::CliError;
use farshore_control::Deployment;
use farshore_control::observe::addresses;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::Health;
use farshore_wire::admin_client::AdminClient;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node may take to answer.
const CALL_DEADLINE: Duration = Duration::from_secs(3);
/// How long a majority may be missing. A node restarts in less.
const MISSING_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Runs a change of the cluster that has or declares the node `name`, and ends it if that cluster has no majority.
pub async fn needed<T>(
    world: &DeploymentArgs,
    name: &str,
    change: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    tokio::select! {
        biased;
        done = change => done,
        // If the topology or the token cannot be read, the change says so itself.
        Some(error) = Box::pin(missing(world, name)) => Err(error),
    }
}

async fn missing(world: &DeploymentArgs, name: &str) -> Option<CliError> {
    let world = world.location().declared().ok()?;
    let (client, mut since) = (world.admin(CALL_DEADLINE).ok()?, None);
    loop {
        let asked = Instant::now();
        let lacking = join_all(world.topology.clusters().map(|region| lack(&world, &client, region, name))).await;
        let error = lacking.into_iter().flatten().next();
        since = error.as_ref().and(since.or(Some(asked)));
        if since.is_some_and(|since| asked - since >= MISSING_MAX) {
            return error;
        }
        sleep(POLL_EVERY).await;
    }
}

/// The error, if this is the node's cluster, and some of its voters answer but no majority.
async fn lack(world: &Deployment, client: &AdminClient, region: &RegionSpec, name: &str) -> Option<CliError> {
    let declared: Vec<Health> = client.health_of_all(&addresses(region)).await.into_iter().flatten().collect();
    let best = declared.iter().filter(|node| !node.members.is_empty()).max_by_key(|node| (node.failovers, node.applied))?;
    let is_declared = world.topology.node(name).is_some_and(|node| node.region.name == region.name);
    if !is_declared && best.members.iter().all(|member| member.name != name) {
        return None;
    }
    // The topology may have lost the line of a member that still runs.
    let voters: Vec<_> = best.members.iter().filter(|member| member.voter).collect();
    let unasked = voters.iter().map(|voter| voter.address.clone()).filter(|address| !addresses(region).contains(address));
    let undeclared = client.health_of_all(&unasked.collect::<Vec<_>>()).await;
    let all = declared.iter().chain(undeclared.iter().flatten());
    let voting: BTreeSet<u64> = all.filter(|node| node.trouble.is_none()).map(|node| node.node).collect();
    let absent: Vec<&str> = voters.iter().filter(|voter| !voting.contains(&voter.id)).map(|voter| voter.name.as_str()).collect();
    (2 * absent.len() >= voters.len() && !absent.is_empty()).then(|| {
        let what = format!("{} has no majority, so its members cannot change; missing: {}", region.name, absent.join(", "));
        let mend = format!("start them; if they are lost for good: `farshore node recover {} --dry-run`", best.name);
        CliError::failed(what, mend)
    })
}
