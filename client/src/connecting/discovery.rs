//! Asks nodes for a volume's regions, and decides which cluster and which nodes a client uses.

use super::TokenAccess;
use crate::config::{ClusterEndpoints, MetadataChoice};
use crate::session::streams::Consistency;
use farshore_macros::boxed;
use farshore_types::VolumeRecord;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::primary::Discovery;
use futures::stream::{FuturesUnordered, StreamExt};

/// Returns the address of the first leader that is found through these nodes, and that leader's record of the volume.
#[boxed]
pub async fn any_volume(client: &AdminClient, nodes: &[String]) -> Result<(String, VolumeRecord), AdminError> {
    let mut answers: FuturesUnordered<_> = nodes.iter().map(|node| volume_through(client, node)).collect();
    let mut failure = AdminError::NoLeader { asked: "the nodes".to_owned(), detail: "no node was named".to_owned() };
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(found) => return Ok(found),
            // A refusal explains more than an unreachable node.
            Err(error) if failure.is_transient() || !error.is_transient() => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

async fn volume_through(client: &AdminClient, node: &str) -> Result<(String, VolumeRecord), AdminError> {
    let (address, answer) = client.call_leader(&[node.to_owned()], &AdminCall::Volume).await?;
    Ok((address, answer.try_into()?))
}

/// The volume's record, as [`any_volume`] finds it. Its nodes are remembered.
#[boxed]
pub async fn volume_record(client: &AdminClient, access: &TokenAccess) -> Result<VolumeRecord, AdminError> {
    let (_, record) = any_volume(client, &access.nodes).await?;
    access.hints.remember_nodes(&record).await;
    Ok(record)
}

/// Puts the primary, its leader and the responsive nodes first. A client tries the nodes in order. Each follower costs three round trips, and
/// each node that hangs a timeout.
pub fn responsive_first(clusters: &mut [ClusterEndpoints], found: &Discovery) {
    clusters.sort_by_key(|cluster| cluster.region != found.primary);
    for cluster in clusters {
        cluster.nodes.sort_by_key(|node| (found.leader.as_ref() != Some(node), !found.responsive.contains(node)));
    }
}

/// Where a client is, and what it wants to do there.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// The region whose bucket the client uses first.
    pub region: &'a str,
    /// Whether the user has named the region. Otherwise it was derived from the present primary.
    pub is_named: bool,
    /// Whether the region has metadata nodes, and not only a bucket.
    pub has_cluster: bool,
    /// Whether the client only reads.
    pub read_only: bool,
    /// Whether the client uses the primary's metadata wherever it is, as `farshore mount --flip` does.
    pub flip: bool,
}

impl Placement<'_> {
    /// Where the client gets metadata with this consistency; `None` if it cannot have that one. A client that reads in its region stays
    /// there after a switchover.
    pub fn choice(&self, consistency: Consistency) -> Option<MetadataChoice> {
        let (region, is_local) = (self.region.to_owned(), self.is_named && self.has_cluster && !self.flip);
        match consistency {
            _ if is_local && !self.read_only => Some(MetadataChoice::Region { region, consistency }),
            // A mirror can vouch for its state only under promises, which the primary gives for the sessions of writers.
            Consistency::CloseToOpen => Some(MetadataChoice::Primary),
            Consistency::Region => is_local.then_some(MetadataChoice::Mirror { region }),
        }
    }
}

/// This machine's name, for operators.
pub fn hostname() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_tries_the_responsive_nodes_of_the_primary_first() {
        let cluster =
            |region: &str| ClusterEndpoints { region: region.into(), nodes: vec![format!("{region}1"), format!("{region}2")] };
        let mut clusters = ["a", "b"].map(cluster);
        let responsive = vec!["a1".into(), "b2".into()];
        let found = Discovery { primary: "b".into(), rank: Default::default(), responsive, leader: None };
        responsive_first(&mut clusters, &found);
        assert_eq!(clusters.clone().map(|cluster| cluster.nodes).concat(), ["b2", "b1", "a1", "a2"]);
        let responsive = vec!["b1".into(), "b2".into()];
        responsive_first(&mut clusters, &Discovery { responsive, leader: Some("b1".into()), ..found });
        assert_eq!(clusters[0].nodes, ["b1", "b2"]);
    }
}
