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
impl Deployment {
    /// An observer that asks the nodes about the volume of this name; `None` means the only one.
    #[doc(hidden)]
    pub fn observer(&self, volume: Option<&str>) -> Result<Observer, Error> {
        let part = self.for_volume(volume)?;
        Ok(Observer::of(part.caller(CALL_DEADLINE)?).knowing(&part))
    }
}

#[cfg(test)]
mod tests;
mod unheard;
mod verdict;
mod watermarks;
pub(crate) mod zones;

pub use lag::HEARD_SECONDS_MAX;
pub use status::{RegionProbe, merge_status};
pub(crate) use status::{redirection, vacancy_notice};
pub use summary::{VolumeSummary, VolumeVerdict, nobody_copies};
pub use verdict::{has_only_time, is_broken, overall, region_verdicts, why_not_serving};
pub use zones::leaderless_zones;

use crate::caller::Caller;
use crate::caller::{CALL_DEADLINE, Member};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Locked;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall, Health, MembersView};
use farshore_wire::admin_client::AdminError;
use farshore_wire::health::{Outage, OutageKind};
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
    /// Its zone gets single calls. The views of the observer of zone 0 cover all zones.
    pub caller: Caller,
    /// For a caller who need not be an operator: whether a cluster has refused it the whole lag, so that it asks for the watermarks.
    is_client: Option<AtomicBool>,
    /// By region: when its cluster has last said that it has one zone.
    single_at: Mutex<BTreeMap<String, Instant>>,
    last_views: Mutex<BTreeMap<String, LastLagView>>,
    /// By region: why the last question about the lag has failed, if it has.
    outages: Mutex<BTreeMap<String, Outage>>,
}

impl Observer {
    pub fn new(identity: Identity, topology: Topology, volume: impl Into<String>) -> Observer {
        Observer::of(Caller::new(identity, topology, &volume.into(), CALL_DEADLINE))
    }

    pub(crate) fn of(caller: Caller) -> Observer {
        Observer { caller, is_client: None, single_at: Mutex::default(), last_views: Mutex::default(), outages: Mutex::default() }
    }

    /// An observer of a changed topology, which begins with the answers that this one has.
    pub fn with_topology(&self, topology: Topology) -> Observer {
        let mut last_views = self.last_views.locked().clone();
        last_views.retain(|name, _| topology.clusters().any(|region| region.name == *name));
        Observer {
            last_views: last_views.into(),
            ..Observer::new(self.caller.client().identity().clone(), topology, self.caller.zone().group_name(self.volume()))
        }
    }

    pub fn topology(&self) -> &Topology {
        self.caller.topology()
    }

    pub fn volume(&self) -> &str {
        self.caller.volume()
    }

    /// Asks all clusters for the lag. A cluster that does not answer keeps its last figures.
    #[boxed]
    pub async fn poll_lag(&self) -> LagView {
        let asked = self.topology().clusters().map(|region| async move {
            tokio::select! {
                answer = self.ask_lag(region) => (region, answer),
                cause = unheard::region(self, region) => (region, Err(Outage { kind: OutageKind::Unreachable, cause })),
            }
        });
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
        let addresses = self.caller.addresses(region);
        let asked = async {
            let (answer, further) = join(self.ask(region, &AdminCall::Lag), self.further_zones(region)).await;
            Ok::<(LagView, _), AdminError>((answer?.try_into()?, further?))
        };
        let asked = asked.shared();
        let examined = async {
            let _ = tokio::time::timeout(EXAMINE_AFTER, asked.clone()).await;
            self.caller.client().health_of_all(&addresses).await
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

    /// As [`Caller::ask`].
    pub async fn ask(&self, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        self.ask_in(self.caller.zone(), region, call).await
    }

    /// Merges the last answers, with their ages as of now.
    pub fn lag(&self) -> LagView {
        let now = Instant::now();
        let last_views = self.last_views.locked();
        let answers: Vec<LagAnswer> = last_views
            .iter()
            .map(|(region, last)| LagAnswer { region: region.clone(), view: last.view.clone(), age: last.age(now) })
            .collect();
        lag::merge_with_outages(self.topology(), self.volume(), &answers, &self.outages.locked(), wall_us())
    }

    /// Seconds since each region's cluster answered last; `None`: never.
    pub fn heard_seconds(&self) -> Vec<(String, Option<f64>)> {
        let last_views = self.last_views.locked();
        let age = |region: &RegionSpec| last_views.get(&region.name).map(|last| last.at.elapsed().as_secs_f64());
        self.topology().clusters().map(|region| (region.name.clone(), age(region))).collect()
    }

    /// Asks every node and cluster now, also for the lag. `pid_of` returns a bucket server's process id by the process's name.
    pub async fn status(&self, pid_of: impl Fn(&str) -> Option<u32>) -> StatusView {
        let probes = self.topology().clusters().map(|region| async move {
            let silent = |cause: String| {
                let errors = self.caller.addresses(region).into_iter().map(|address| (address, cause.clone())).collect();
                let members = self.caller.note_members(region, None);
                RegionProbe { region: region.name.clone(), errors, members, ..RegionProbe::default() }
            };
            tokio::select! {
                probe = self.probe(region) => probe,
                cause = unheard::region(self, region) => silent(cause),
            }
        });
        let (probes, lag) = join(join_all(probes), self.poll_lag()).await;
        merge_status(self.topology(), &probes, &lag, pid_of, wall_us())
    }

    /// The declared voters of a region that its cluster lacks. There are none while its leader does not answer.
    pub(crate) async fn vacancies(&self, region: &RegionSpec) -> Vec<String> {
        let members = self.ask(region, &AdminCall::Members).await.and_then(MembersView::try_from).map(|view| view.members);
        let members = members.map(|all| Vec::from_iter(all.into_iter().map(|it| Member { name: it.name, address: it.address })));
        members.map(|members| status::vacancies(region, &members)).unwrap_or_default()
    }

    /// Asks about the ledger of each region. Each answer lists at most `limit` owed blocks.
    #[boxed]
    pub async fn replication(&self, limit: u32) -> ReplicationStatus {
        let primary = self.caller.primary().shared();
        let asked = self.topology().regions().iter().map(|region| {
            let primary = primary.clone();
            async move {
                match if region.nodes.is_empty() { primary.await } else { Ok(region) } {
                    Ok(keeper) => self.replication_of(region, keeper, limit).await,
                    Err(error) => unknown(&region.name, &error),
                }
            }
        });
        ReplicationStatus { volume: self.volume().to_owned(), regions: join_all(asked).await }
    }

    /// Asks the cluster of `keeper` about one region's ledger.
    #[boxed]
    pub async fn replication_of(&self, region: &RegionSpec, keeper: &RegionSpec, limit: u32) -> RegionReplication {
        let name = region.nodes.is_empty().then(|| region.name.clone());
        let asked = async {
            let mut view =
                self.ask_zones(keeper, &AdminCall::ReplicationStatus { limit, region: name.clone() }).await?.try_into()?;
            self.list_owed(&mut view, (keeper, name), limit as usize).await.map(|()| view)
        };
        asked.await.map_or_else(|error| unknown(&region.name, &error), |view| RegionReplication::Known(Box::new(view)))
    }

    /// The sessions of each cluster, or the error of the call.
    pub async fn sessions(&self) -> Vec<(&RegionSpec, Result<Vec<SessionView>, AdminError>)> {
        let ask =
            |region| async move { (region, self.ask_zones(region, &AdminCall::Sessions).await.and_then(TryInto::try_into)) };
        join_all(self.topology().clusters().map(ask)).await
    }

    /// A node's health, and how far its clock is at least from this machine's.
    async fn health(&self, zone: ZoneId, region: &RegionSpec, address: &str) -> Result<(Health, Option<f64>), AdminError> {
        let (caller, before) = (self.caller.for_zone(zone), wall_us());
        let health = tokio::select! {
            health = caller.client().health(address) => health?,
            error = unheard::node(&caller, region, address) => return Err(error),
        };
        let nearest = health.wall_us.clamp(before, wall_us().max(before));
        let offset = (health.wall_us > 0).then(|| (health.wall_us as f64 - nearest as f64) / 1e6);
        Ok((health, offset))
    }

    #[boxed]
    async fn probe_in(&self, zone: ZoneId, region: &RegionSpec) -> RegionProbe {
        let caller = self.caller.for_zone(zone);
        let addresses = caller.addresses(region);
        // Asks concurrently, because a node that hangs costs a whole timeout.
        let ask = |address: String| async move {
            let health = self.health(zone, region, &address).await;
            (address, health)
        };
        let health = join_all(addresses.iter().cloned().map(ask));
        let (mut answers, status) = join(health, self.ask_in(zone, region, &AdminCall::Status)).await;
        let status = if let Ok(AdminAnswer::Status(status)) = status { Some(status) } else { None };
        let of_node = |node: &NodeView| Member { name: node.name.clone(), address: node.address.clone() };
        let members = status.as_ref().map(|status| status.nodes.iter().map(of_node).collect::<Vec<_>>());
        // Also asks nodes that joined since the last probe.
        for Member { address, .. } in members.iter().flatten().filter(|member| !addresses.contains(&member.address)) {
            answers.push(ask(address.clone()).await);
        }
        let members = caller.note_members(region, members);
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
}

/// The notice of a primary that has halted. It serves nobody until an operator decides, so nothing waits for it.
pub(crate) fn halt(health: &Health) -> Option<&String> {
    health.notices.iter().find(|notice| notice.ends_with("runbooks/older-copy.md"))
}

pub fn unknown(region: &str, error: &dyn std::fmt::Display) -> RegionReplication {
    RegionReplication::Unknown { region: region.to_owned(), state: "unknown", figures: None, error: error.to_string() }
}
