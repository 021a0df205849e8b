//! Asks every region's cluster, and merges the answers into one view.
//!
//! An [`Observer`] keeps each region's last answer with its time. So a region that stops answering is still shown, with its last
//! figures and a growing age. Merging is pure ([`lag::merge_with_outages`], [`merge_status`]), and so is the verdict ([`region_verdicts`]).

mod buckets;
mod lag;
mod node_log;
mod outage;
mod owed;
mod status;
mod summary;
#[cfg(test)]
mod tests;
mod verdict;
mod watermarks;
pub(crate) mod zones;

pub use lag::HEARD_SECONDS_MAX;
pub use status::{Member, RegionProbe, merge_status};
pub use summary::{VolumeSummary, VolumeVerdict};
pub use verdict::{has_only_time, is_broken, overall, region_verdicts, why_not_serving};
pub use zones::leaderless_zones;

use farshore_macros::boxed;
use farshore_types::Locked;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall, ExtendedAnswer, ExtendedCall, Health};
use farshore_wire::admin_client::{AdminClient, AdminError, unexpected};
use farshore_wire::health::Outage;
use farshore_wire::tls::Identity;
use farshore_wire::view::{LagView, NodeView, ReplicationView, SessionView, StatusView};
use farshore_wire::wall_us;
use futures::FutureExt;
use futures::future::{join, join_all};
use lag::LagAnswer;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// How long one node may take to answer an observer. It may be far, on a line that is full of block copies.
pub const CALL_DEADLINE: Duration = Duration::from_secs(5);

/// A cluster is asked about every second. After this time the next answer of a second primary is overdue.
const RIVAL_FOR: Duration = Duration::from_secs(3);

/// When a leader has not answered for this long, its nodes are asked meanwhile, so that the cause is known as soon as the call fails.
const EXAMINE_AFTER: Duration = Duration::from_millis(500);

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
    pub fn known(&self) -> Option<&ReplicationView> {
        if let RegionReplication::Known(view) = self { Some(view) } else { None }
    }

    pub fn region(&self) -> &str {
        match self {
            RegionReplication::Known(view) => &view.region,
            RegionReplication::Unknown { region, .. } => region,
        }
    }
}

/// A cluster's last answer about the lag.
#[derive(Clone, Debug)]
struct LastLagView {
    at: Instant,
    view: LagView,
    /// Whether this cluster claimed to be the primary after another cluster had reported a newer epoch.
    is_rival: bool,
}

impl LastLagView {
    /// The verdict treats an old primary as gone if the new primary has answered later. Two live primaries answer in turn, so a rival's
    /// answer has age 0 until its next answer is overdue.
    fn age(&self, now: Instant) -> Duration {
        Some(now.duration_since(self.at)).filter(|age| !self.is_rival || *age > RIVAL_FOR).unwrap_or_default()
    }
}

/// Asks the clusters of one topology about one volume.
#[derive(Debug)]
pub struct Observer {
    topology: Topology,
    volume: String,
    /// The zone that gets single calls. The views of the observer of zone 0 cover all zones.
    pub(crate) zone: ZoneId,
    /// For a caller who need not be an operator: whether a cluster has refused it the whole lag, so that it asks for the watermarks.
    is_client: Option<AtomicBool>,
    /// By region: when its cluster has last said that it has one zone.
    single_at: Mutex<BTreeMap<String, Instant>>,
    /// By region: the addresses that its zone 0 has last named for each further zone.
    zone_addresses: Mutex<BTreeMap<String, Vec<Vec<String>>>>,
    client: AdminClient,
    last_views: Mutex<BTreeMap<String, LastLagView>>,
    /// By region: why the last question about the lag has failed, if it has.
    outages: Mutex<BTreeMap<String, Outage>>,
    /// By region and zone: the address at which its leader has last answered a question.
    leaders: Mutex<BTreeMap<(String, ZoneId), String>>,
    /// By region and zone: the members that its cluster has last reported. The topology may be outdated, since nodes come and go.
    reported_members: Mutex<BTreeMap<(String, ZoneId), Vec<Member>>>,
}

impl Observer {
    pub fn new(identity: Identity, topology: Topology, volume: impl Into<String>) -> Observer {
        let group = volume.into();
        let (client, (volume, zone)) = (AdminClient::new(identity, group.clone(), CALL_DEADLINE), ZoneId::of_group(&group));
        Observer {
            topology,
            volume: volume.to_owned(),
            zone,
            is_client: None,
            single_at: Mutex::default(),
            zone_addresses: Mutex::default(),
            client,
            last_views: Mutex::default(),
            outages: Mutex::default(),
            leaders: Mutex::default(),
            reported_members: Mutex::default(),
        }
    }

    /// An observer of a changed topology, which begins with the answers that this one has.
    pub fn with_topology(&self, topology: Topology) -> Observer {
        let mut last_views = self.last_views.locked().clone();
        last_views.retain(|name, _| topology.clusters().any(|region| region.name == *name));
        Observer {
            last_views: last_views.into(),
            ..Observer::new(self.client.identity().clone(), topology, self.zone.group_name(&self.volume))
        }
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub fn volume(&self) -> &str {
        &self.volume
    }

    /// Asks all clusters for the lag. A cluster that does not answer keeps its last figures.
    #[boxed]
    pub async fn poll_lag(&self) -> LagView {
        let asked = self.topology.clusters().map(|region| async move { (region, self.ask_lag(region).await) });
        // All answers get the same time, so that a slow cluster does not make the others' answers old.
        let (answers, now) = (join_all(asked).await, Instant::now());
        for (region, answer) in answers {
            self.record_lag(region, answer, now);
        }
        self.lag()
    }

    /// Asks a cluster's leader for the lag. If that fails, the answers of its nodes explain why.
    #[boxed]
    pub async fn ask_lag(&self, region: &RegionSpec) -> Result<LagView, Outage> {
        let (view, further) = self.ask_own_lag(region).await?;
        self.add_lag(region, view, &further).await
    }

    /// The lag in the observer's own zone, and the further zones.
    async fn ask_own_lag(&self, region: &RegionSpec) -> Result<(LagView, Vec<ZoneId>), Outage> {
        let addresses = self.addresses(region);
        let asked = async {
            let (answer, further) = join(self.ask(region, &AdminCall::Lag), self.further_zones(region)).await;
            match answer? {
                AdminAnswer::Lag(view) => Ok((view, further?)),
                other => Err(unexpected(&region.name, &other)),
            }
        };
        let asked = asked.shared();
        let examined = async {
            let _ = tokio::time::timeout(EXAMINE_AFTER, asked.clone()).await;
            self.client.health_of_all(&addresses).await
        };
        let health = tokio::select! {
            biased;
            Ok(view) = asked.clone() => return Ok(view),
            health = examined => health,
        };
        asked.await.map_err(|error| outage::explain(region, &addresses, &health, &error))
    }

    /// Why a cluster has not answered the last question about the lag; `None` if it has.
    pub fn outage(&self, region: &str) -> Option<Outage> {
        self.outages.locked().get(region).cloned()
    }

    /// Keeps a cluster's answer about the lag, or why there is none. Returns whether that cluster takes writes.
    pub fn record_lag(&self, region: &RegionSpec, answer: Result<LagView, Outage>, at: Instant) -> bool {
        let view = match answer {
            Ok(view) => view,
            Err(outage) => {
                self.outages.locked().insert(region.name.clone(), outage);
                return false;
            }
        };
        self.outages.locked().remove(&region.name);
        let is_primary = view.primary == region.name;
        let (mut last_views, rank) = (self.last_views.locked(), |view: &LagView| (view.failovers, view.epoch));
        let is_rival = is_primary && last_views.values().any(|other| rank(&other.view) > rank(&view));
        last_views.insert(region.name.clone(), LastLagView { at, view, is_rival });
        is_primary
    }

    /// Sends a read-only call to the leader of a region's cluster. Searches for the leader only if the last known one does not answer.
    #[boxed]
    pub async fn ask(&self, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        self.ask_in(self.zone, region, call).await
    }

    async fn ask_leader(&self, zone: ZoneId, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        let (client, group) = (self.client.for_zone(zone), (region.name.clone(), zone));
        let known = self.leaders.locked().get(&group).cloned();
        if let Some(address) = known {
            match client.call(&address, call).await {
                Err(AdminError::Unreachable { .. } | AdminError::NotLeader { .. }) => self.leaders.locked().remove(&group),
                answer => return answer,
            };
        }
        let (address, answer) = client.call_leader(&self.addresses_in(zone, region), call).await?;
        self.note_leader(zone, region, address);
        Ok(answer)
    }

    /// As [`Observer::ask`] in any zone, for a call that nodes of an earlier release may not know.
    #[boxed]
    pub async fn ask_extended_in(
        &self,
        zone: ZoneId,
        region: &RegionSpec,
        call: &ExtendedCall,
    ) -> Result<ExtendedAnswer, AdminError> {
        let (client, group) = (self.client.for_zone(zone), (region.name.clone(), zone));
        let known = self.leaders.locked().get(&group).cloned();
        if let Some(address) = known {
            match client.call_extended(&address, call).await {
                Err(AdminError::Unreachable { .. } | AdminError::NotLeader { .. }) => self.leaders.locked().remove(&group),
                answer => return answer,
            };
        }
        client.call_leader_extended(&self.addresses_in(zone, region), call).await
    }

    pub(crate) fn note_leader(&self, zone: ZoneId, region: &RegionSpec, address: String) {
        self.leaders.locked().insert((region.name.clone(), zone), address);
    }

    /// The region that is primary now, according to all clusters.
    pub async fn primary(&self) -> Result<&RegionSpec, AdminError> {
        let nodes: Vec<String> = self.topology.clusters().flat_map(|region| self.addresses(region)).collect();
        primary(&self.client, &self.topology, &nodes).await
    }

    /// Merges the last answers, with their ages as of now.
    pub fn lag(&self) -> LagView {
        let now = Instant::now();
        let last_views = self.last_views.locked();
        let answers: Vec<LagAnswer> = last_views
            .iter()
            .map(|(region, last)| LagAnswer { region: region.clone(), view: last.view.clone(), age: last.age(now) })
            .collect();
        lag::merge_with_outages(&self.topology, &self.volume, &answers, &self.outages.locked(), wall_us())
    }

    /// Seconds since each region's cluster answered last; `None`: never.
    pub fn heard_seconds(&self) -> Vec<(String, Option<f64>)> {
        let last_views = self.last_views.locked();
        let age = |region: &RegionSpec| last_views.get(&region.name).map(|last| last.at.elapsed().as_secs_f64());
        self.topology.clusters().map(|region| (region.name.clone(), age(region))).collect()
    }

    /// Asks every node and cluster now, also for the lag. `pid_of` returns a bucket server's process id by the process's name.
    pub async fn status(&self, pid_of: impl Fn(&str) -> Option<u32>) -> StatusView {
        let probes = self.topology.clusters().map(|region| self.probe(region));
        let (probes, lag) = join(join_all(probes), self.poll_lag()).await;
        merge_status(&self.topology, &probes, &lag, pid_of, wall_us())
    }

    /// Asks about the ledger of each region. Each answer lists at most `limit` owed blocks.
    #[boxed]
    pub async fn replication(&self, limit: u32) -> ReplicationStatus {
        let primary = self.primary().shared();
        let asked = self.topology.regions().iter().map(|region| {
            let primary = primary.clone();
            async move {
                match if region.nodes.is_empty() { primary.await } else { Ok(region) } {
                    Ok(keeper) => self.replication_of(region, keeper, limit).await,
                    Err(error) => unknown(&region.name, &error),
                }
            }
        });
        ReplicationStatus { volume: self.volume.clone(), regions: join_all(asked).await }
    }

    /// Asks the cluster of `keeper` about one region's ledger.
    #[boxed]
    pub async fn replication_of(&self, region: &RegionSpec, keeper: &RegionSpec, limit: u32) -> RegionReplication {
        let name = region.nodes.is_empty().then(|| region.name.clone());
        match self.ask_zones(keeper, &AdminCall::ReplicationStatus { limit, region: name.clone() }).await {
            Ok(AdminAnswer::Replication(mut view)) => match self.list_owed(&mut view, (keeper, name), limit as usize).await {
                Ok(()) => RegionReplication::Known(Box::new(view)),
                Err(error) => unknown(&region.name, &error),
            },
            Ok(other) => unknown(&region.name, &unexpected(&region.name, &other)),
            Err(error) => unknown(&region.name, &error),
        }
    }

    /// The sessions of each cluster, or the error of the call.
    pub async fn sessions(&self) -> Vec<(&RegionSpec, Result<Vec<SessionView>, AdminError>)> {
        let ask = |region| async move {
            let sessions = self.ask_zones(region, &AdminCall::Sessions).await.and_then(|answer| match answer {
                AdminAnswer::Sessions { sessions } => Ok(sessions),
                other => Err(unexpected(&region.name, &other)),
            });
            (region, sessions)
        };
        join_all(self.topology.clusters().map(ask)).await
    }

    /// Calls the leader that keeps a region's ledger: that of the region's own cluster, or the primary's if the region has only a
    /// bucket. `call` gets the region that the call must name: `None` for a cluster's own.
    pub async fn ask_keeper(
        &self,
        region: &RegionSpec,
        call: impl Fn(Option<String>) -> AdminCall,
    ) -> Result<AdminAnswer, AdminError> {
        self.ask_keeper_in(self.zone, region, call).await
    }

    /// As [`Observer::ask_keeper`], in any zone.
    pub(crate) async fn ask_keeper_in(
        &self,
        zone: ZoneId,
        region: &RegionSpec,
        call: impl Fn(Option<String>) -> AdminCall,
    ) -> Result<AdminAnswer, AdminError> {
        let (keeper, name) = self.keeper(region).await?;
        let (client, call) = (self.client.for_zone(zone), call(name));
        client
            .call_leader(&self.addresses_in(zone, keeper), &call)
            .await
            .map(|(_, answer)| answer)
            .map_err(|error| zones::named(zone, error))
    }

    /// The cluster that keeps a region's ledger, and the region as a call to that cluster names it.
    pub(crate) async fn keeper<'a>(&'a self, region: &'a RegionSpec) -> Result<(&'a RegionSpec, Option<String>), AdminError> {
        Ok(if region.nodes.is_empty() { (self.primary().await?, Some(region.name.clone())) } else { (region, None) })
    }

    /// As [`Observer::ask_keeper`], for a call that nodes of an earlier release may not know.
    pub(crate) async fn ask_keeper_extended(
        &self,
        region: &RegionSpec,
        call: &ExtendedCall,
    ) -> Result<ExtendedAnswer, AdminError> {
        let (keeper, _) = self.keeper(region).await?;
        self.client.call_leader_extended(&self.addresses(keeper), call).await
    }

    /// A node's health, and how far its clock is at least from this machine's.
    async fn health(&self, zone: ZoneId, address: &str) -> Result<(Health, Option<f64>), AdminError> {
        let before = wall_us();
        let health = self.client.for_zone(zone).health(address).await?;
        let nearest = health.wall_us.clamp(before, wall_us().max(before));
        let offset = (health.wall_us > 0).then(|| (health.wall_us as f64 - nearest as f64) / 1e6);
        Ok((health, offset))
    }

    #[boxed]
    pub async fn probe(&self, region: &RegionSpec) -> RegionProbe {
        let (mut probe, further) = join(self.probe_in(self.zone, region), self.further_zones(region)).await;
        self.probe_zones(region, &mut probe, further.ok()).await;
        probe
    }

    #[boxed]
    async fn probe_in(&self, zone: ZoneId, region: &RegionSpec) -> RegionProbe {
        let (addresses, group) = (self.addresses_in(zone, region), (region.name.clone(), zone));
        // Asks concurrently, because a node that hangs costs a whole timeout.
        let health = join_all(addresses.iter().map(|address| async move { (address.clone(), self.health(zone, address).await) }));
        let (mut answers, status) = join(health, self.ask_in(zone, region, &AdminCall::Status)).await;
        let status = if let Ok(AdminAnswer::Status(status)) = status { Some(status) } else { None };
        let of_node = |node: &NodeView| Member { name: node.name.clone(), address: node.address.clone() };
        let members = status.as_ref().map(|status| status.nodes.iter().map(of_node).collect::<Vec<_>>());
        // Also asks nodes that joined since the last probe.
        for Member { address, .. } in members.iter().flatten().filter(|member| !addresses.contains(&member.address)) {
            answers.push((address.clone(), self.health(zone, address).await));
        }
        if let Some(members) = members {
            self.reported_members.locked().insert(group.clone(), members);
        }
        let members = self.reported_members.locked().get(&group).cloned();
        let mut probe = RegionProbe { region: region.name.clone(), status, members, ..RegionProbe::default() };
        for (address, answer) in answers {
            match answer {
                Ok((health, offset)) => {
                    probe.clock_offsets.extend(offset.map(|offset| (address.clone(), offset)));
                    probe.health.insert(address, health);
                }
                Err(error) => drop(probe.errors.insert(address, outage::cause(&error))),
            }
        }
        probe
    }

    /// Addresses of a region's nodes: first those that its cluster has last reported, then those in the topology.
    fn addresses(&self, region: &RegionSpec) -> Vec<String> {
        self.addresses_in(self.zone, region)
    }

    fn addresses_in(&self, zone: ZoneId, region: &RegionSpec) -> Vec<String> {
        let reported = self.reported_members.locked().get(&(region.name.clone(), zone)).cloned().unwrap_or_default();
        let named =
            usize::from(zone.0).checked_sub(1).and_then(|at| self.zone_addresses.locked().get(&region.name)?.get(at).cloned());
        let mut all = Vec::from_iter(reported.into_iter().map(|member| member.address));
        for address in named.into_iter().flatten().chain(member_addresses(self.nodes_of(zone, region))) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }
}

/// Addresses at which others reach a region's voters, in the order of the topology.
pub fn addresses(region: &RegionSpec) -> Vec<String> {
    region.nodes.iter().map(|node| node.address()).collect()
}

/// Addresses at which a region's leader is looked for. A hot standby node leads if its cluster was recovered from it.
pub fn member_addresses(region: &RegionSpec) -> Vec<String> {
    region.members().map(|node| node.address()).collect()
}

/// The [`member_addresses`] of all regions.
pub fn all_addresses(topology: &Topology) -> Vec<String> {
    topology.clusters().flat_map(member_addresses).collect()
}

/// The notice of a primary that has halted. It serves nobody until an operator decides, so nothing waits for it.
pub(crate) fn halt(health: &Health) -> Option<&String> {
    health.notices.iter().find(|notice| notice.ends_with("runbooks/older-copy.md"))
}

/// The region that is primary now, according to `nodes`, which are those of all clusters.
#[boxed]
pub async fn primary<'t>(client: &AdminClient, topology: &'t Topology, nodes: &[String]) -> Result<&'t RegionSpec, AdminError> {
    let name = client.primary(nodes, None).await?;
    topology.region(&name).ok_or_else(|| AdminError::Failed {
        address: nodes.join(", "),
        message: format!("the primary is {name}, which the topology does not declare"),
    })
}

pub fn unknown(region: &str, error: &dyn std::fmt::Display) -> RegionReplication {
    RegionReplication::Unknown { region: region.to_owned(), state: "unknown", figures: None, error: error.to_string() }
}
