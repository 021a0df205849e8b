//! Asks every region's cluster, and merges the answers into one view.
//!
//! An [`Observer`] keeps each region's last answer with its time. So a region that stops answering is still shown, with its last
//! figures and a growing age. Merging is pure ([`merge_lag`], [`merge_status`]), and so is the verdict ([`judge`]).

mod buckets;
mod lag;
mod status;
#[cfg(test)]
mod tests;
mod verdict;

pub use buckets::bucket_health;
pub use farshore_wire::view::DATA_ROLE;
pub use lag::{HEARD_SECONDS_MAX, LagAnswer, merge_lag};
pub use status::{Member, RegionProbe, merge_status};
pub use verdict::{is_broken, judge, overall};

use farshore_types::topology::{RegionSpec, Topology};
use farshore_wire::admin::{AdminAnswer, AdminCall, ClusterStatus, Health};
use farshore_wire::admin_client::{AdminClient, AdminError, unexpected};
use farshore_wire::tls::Identity;
use farshore_wire::view::{LagView, NodeView, ReplicationView, StatusView};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long one node may take to answer an observer. It may be far, on a line that is full of block copies.
pub const CALL_DEADLINE: Duration = Duration::from_secs(5);

/// `replication status --json`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReplicationStatus {
    pub volume: String,
    pub regions: Vec<RegionReplication>,
}

/// One region's answer, or why there is none.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum RegionReplication {
    Known(Box<ReplicationView>),
    Unknown { region: String, state: &'static str, figures: Option<u64>, error: String },
}

impl RegionReplication {
    pub fn region(&self) -> &str {
        match self {
            RegionReplication::Known(view) => &view.region,
            RegionReplication::Unknown { region, .. } => region,
        }
    }
}

/// Asks the clusters of one topology about one volume.
#[derive(Debug)]
pub struct Observer {
    topology: Topology,
    volume: String,
    client: AdminClient,
    heard: Mutex<BTreeMap<String, (Instant, LagView)>>,
    /// By region: the members that its cluster has last reported. The topology may be outdated, since nodes come and go.
    reported_members: Mutex<BTreeMap<String, Vec<Member>>>,
}

impl Observer {
    pub fn new(identity: Identity, topology: Topology, volume: impl Into<String>) -> Observer {
        let volume = volume.into();
        let client = AdminClient::new(identity, volume.clone(), CALL_DEADLINE);
        Observer { topology, volume, client, heard: Mutex::default(), reported_members: Mutex::default() }
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub fn volume(&self) -> &str {
        &self.volume
    }

    /// Asks all clusters for the lag. A cluster that does not answer keeps its last figures.
    pub async fn poll_lag(&self) -> LagView {
        let asked = self.topology.clusters().map(|region| async move {
            (region.name.clone(), self.client.call_leader(&self.addresses(region), &AdminCall::Lag).await)
        });
        let answers = futures::future::join_all(asked).await;
        let now = Instant::now();
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        for (region, answer) in answers {
            if let Ok((_, AdminAnswer::Lag(view))) = answer {
                heard.insert(region, (now, view));
            }
        }
        drop(heard);
        self.lag()
    }

    /// Merges the last answers, with their ages as of now.
    pub fn lag(&self) -> LagView {
        let now = Instant::now();
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let answers: Vec<LagAnswer> = heard
            .iter()
            .map(|(region, (at, view))| LagAnswer { region: region.clone(), view: view.clone(), age: now.duration_since(*at) })
            .collect();
        merge_lag(&self.topology, &self.volume, &answers, crate::clock::now_us())
    }

    /// Seconds since each region's cluster answered last; `None`: never.
    pub fn heard_seconds(&self) -> Vec<(String, Option<f64>)> {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let age = |region: &RegionSpec| heard.get(&region.name).map(|(at, _)| at.elapsed().as_secs_f64());
        self.topology.clusters().map(|region| (region.name.clone(), age(region))).collect()
    }

    /// Asks every node and cluster now, also for the lag. `pid_of` returns a bucket server's process id by the process's name.
    pub async fn status(&self, pid_of: impl Fn(&str) -> Option<u32>) -> StatusView {
        let probes = self.topology.clusters().map(|region| self.probe(region));
        let (probes, lag) = futures::future::join(futures::future::join_all(probes), self.poll_lag()).await;
        let mut view = merge_status(&self.topology, &probes, &lag, pid_of);
        view.notices.extend(status::ending_certificates(&view.nodes, crate::clock::now_us() / 1_000_000));
        view
    }

    /// Asks about the ledger of each region. Each answer lists at most `limit` owed blocks.
    pub async fn replication(&self, limit: u32) -> ReplicationStatus {
        let asked = self.topology.regions().iter().map(|region| async move {
            match self.ask_keeper(region, |region| AdminCall::ReplicationStatus { limit, region }).await {
                Ok(AdminAnswer::Replication(view)) => RegionReplication::Known(Box::new(view)),
                Ok(other) => unknown(&region.name, &unexpected(&region.name, &other)),
                Err(error) => unknown(&region.name, &error),
            }
        });
        ReplicationStatus { volume: self.volume.clone(), regions: futures::future::join_all(asked).await }
    }

    /// Calls the leader that keeps a region's ledger: that of the region's own cluster, or the primary's if the region has only a
    /// bucket. `call` gets the region that the call must name: `None` for a cluster's own.
    pub async fn ask_keeper(
        &self,
        region: &RegionSpec,
        call: impl Fn(Option<String>) -> AdminCall,
    ) -> Result<AdminAnswer, AdminError> {
        let (keeper, call) = if region.nodes.is_empty() {
            let nodes: Vec<String> = self.topology.clusters().flat_map(|region| self.addresses(region)).collect();
            (primary(&self.client, &self.topology, &nodes).await?, call(Some(region.name.clone())))
        } else {
            (region, call(None))
        };
        self.client.call_leader(&self.addresses(keeper), &call).await.map(|(_, answer)| answer)
    }

    async fn probe(&self, region: &RegionSpec) -> RegionProbe {
        let addresses = self.addresses(region);
        // At the same time, because a node that hangs is waited for.
        let health = self.client.health_of_all(&addresses);
        let (health, status) = futures::future::join(health, self.client.call_leader(&addresses, &AdminCall::Status)).await;
        let status = match status {
            Ok((_, AdminAnswer::Status(status))) => Some(status),
            _ => None::<ClusterStatus>,
        };
        let answers = addresses.iter().zip(health).filter_map(|(address, health)| Some((address.clone(), health.ok()?)));
        let mut health: BTreeMap<String, Health> = answers.collect();
        let of_node = |node: &NodeView| Member { name: node.name.clone(), address: node.address.clone() };
        let members = status.as_ref().map(|status| status.nodes.iter().map(of_node).collect::<Vec<_>>());
        // Also asks nodes that joined since the last probe.
        for Member { address, .. } in members.iter().flatten() {
            if !addresses.contains(address)
                && let Ok(known) = self.client.health(address).await
            {
                health.insert(address.clone(), known);
            }
        }
        let mut reported = self.reported_members();
        if let Some(members) = members {
            reported.insert(region.name.clone(), members);
        }
        RegionProbe { region: region.name.clone(), health, status, members: reported.get(&region.name).cloned() }
    }

    fn reported_members(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Member>>> {
        self.reported_members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Addresses of a region's nodes: first those that its cluster has last reported, then those in the topology.
    fn addresses(&self, region: &RegionSpec) -> Vec<String> {
        let mut all: Vec<String> =
            self.reported_members().get(&region.name).into_iter().flatten().map(|member| member.address.clone()).collect();
        let declared = addresses(region).into_iter().filter(|address| !all.contains(address)).collect::<Vec<_>>();
        all.extend(declared);
        all
    }
}

/// Addresses at which others reach a region's nodes, in the order of the topology.
pub fn addresses(region: &RegionSpec) -> Vec<String> {
    region.nodes.iter().map(|node| node.address()).collect()
}

/// The region that is primary now, by the word of `nodes`, which are those of all clusters.
pub async fn primary<'t>(client: &AdminClient, topology: &'t Topology, nodes: &[String]) -> Result<&'t RegionSpec, AdminError> {
    let name = client.primary(nodes, None).await?;
    topology.region(&name).ok_or_else(|| AdminError::Failed {
        address: nodes.join(", "),
        message: format!("the primary is {name}, which the topology does not declare"),
    })
}

fn unknown(region: &str, error: &AdminError) -> RegionReplication {
    RegionReplication::Unknown { region: region.to_owned(), state: "unknown", figures: None, error: error.to_string() }
}
