//! Asks all zones of a cluster, and gives one answer with the volume's paths.
//!
//! Each cluster says itself how many zones it has, so this needs neither the primary nor a current topology. If a zone does not answer,
//! the cluster's figures are unknown, and the error names the zone (law 28).

pub(super) mod sessions;
pub(crate) mod sum;
#[cfg(test)]
mod tests;
mod tree;

use super::{Observer, RegionProbe, outage};
use crate::caller::named;
use crate::zones::paths::{AskZone, PathNames, locate_with};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Locked;
use farshore_types::name::text;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminError;
use farshore_wire::health::{Outage, OutageKind};
use farshore_wire::view::{LagView, ReplicationView};
use futures::future::{BoxFuture, join, join_all};
use std::time::{Duration, Instant};

/// How long a cluster's word counts that it has one zone, if the topology says the same.
const SINGLE_FOR: Duration = Duration::from_secs(5);
/// How the cause of an outage begins that concerns only further zones.
const IN_ZONE: &str = "in zone ";
/// Most zones whose outages are explained.
const EXPLAINED_MAX: usize = 3;

/// The zones of one cluster.
pub(crate) struct ClusterZones<'a>(&'a Observer, &'a RegionSpec);

impl AskZone for ClusterZones<'_> {
    fn ask_zone(&self, zone: ZoneId, call: AdminCall) -> BoxFuture<'_, Result<AdminAnswer, Error>> {
        Box::pin(async move { Ok(self.0.ask_in(zone, self.1, &call).await.map_err(|error| named(zone, error))?) })
    }
}

/// Puts the volume's path into an error that names the one `within` a zone.
pub(crate) fn with_path(error: AdminError, within: &[u8], path: &[u8]) -> AdminError {
    match error {
        AdminError::Failed { address, message } => {
            AdminError::Failed { address, message: message.replace(&text(within), &text(path)) }
        }
        other => other,
    }
}

/// Whether zone 0 has answered, and another zone has not.
pub(super) fn is_of_zones(outage: &Outage) -> bool {
    outage.kind == OutageKind::NoLeader && outage.cause.starts_with(IN_ZONE)
}

/// If only further zones of the primary have no leader, names them with the causes: `in zone 2: ...`.
pub fn leaderless_zones(view: &LagView) -> Option<&str> {
    let outage = view.regions.iter().find(|line| line.region == view.primary)?.outage.as_ref()?;
    is_of_zones(outage).then_some(outage.cause.as_str())
}

impl Observer {
    /// The zones that a cluster has besides zone 0. The observer of a further zone covers no others.
    #[boxed]
    pub(crate) async fn further_zones(&self, cluster: &RegionSpec) -> Result<Vec<ZoneId>, AdminError> {
        if !self.caller.zone().is_first()
            || self.single_at.locked().get(&cluster.name).is_some_and(|at| at.elapsed() < SINGLE_FOR)
        {
            return Ok(vec![]);
        }
        let count = self.caller.zone_view(cluster).await?.count;
        if count.max(self.topology().zones(self.volume())) == 1 {
            self.single_at.locked().insert(cluster.name.clone(), Instant::now());
        }
        Ok((1..count).map(ZoneId).collect())
    }

    /// Saves a short command the question for the zones, if this machine's record shows that the volume has one.
    pub(crate) fn knowing(self, part: &Deployment) -> Observer {
        if self.topology().zones(self.volume()) == 1 && part.recorded_zones() == Some(1) {
            self.single_at.locked().extend(self.topology().clusters().map(|cluster| (cluster.name.clone(), Instant::now())));
        }
        self
    }

    /// The observer's own zone, and the further ones.
    pub(crate) async fn zones(&self, cluster: &RegionSpec) -> Result<Vec<ZoneId>, AdminError> {
        Ok([vec![self.caller.zone()], self.further_zones(cluster).await?].concat())
    }

    /// The zone in which a path ends in a cluster with so many zones, and the path within it.
    pub(crate) async fn locate(&self, cluster: &RegionSpec, zones: usize, path: &[u8]) -> Result<(ZoneId, Vec<u8>), AdminError> {
        let found = locate_with(&ClusterZones(self, cluster), zones, path).await;
        found.map_err(|error| AdminError::NotYet { address: String::new(), message: error.what })
    }

    /// Translates paths by the junctions that this cluster has.
    pub(crate) fn path_names<'a>(&'a self, cluster: &'a RegionSpec) -> PathNames<ClusterZones<'a>> {
        PathNames::asking(ClusterZones(self, cluster))
    }

    /// As [`Observer::ask`], for all zones together.
    #[boxed]
    pub async fn ask_zones(&self, cluster: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        let (first, further) = join(self.ask(cluster, call), self.further_zones(cluster)).await;
        self.add_zones(cluster, call, first?, &further?).await
    }

    /// As [`crate::caller::Caller::ask_keeper`], for a read-only call to all zones together.
    pub async fn ask_keepers(
        &self,
        region: &RegionSpec,
        call: impl Fn(Option<String>) -> AdminCall,
    ) -> Result<AdminAnswer, AdminError> {
        let (keeper, name) = self.caller.keeper(region).await?;
        self.ask_zones(keeper, &call(name)).await
    }

    /// Adds the answers of these zones to that of zone 0.
    #[boxed]
    pub(crate) async fn add_zones(
        &self,
        cluster: &RegionSpec,
        call: &AdminCall,
        mut all: AdminAnswer,
        further: &[ZoneId],
    ) -> Result<AdminAnswer, AdminError> {
        if further.is_empty() {
            return Ok(all);
        }
        let answers = join_all(further.iter().map(|zone| self.ask_in(*zone, cluster, call))).await;
        let mut names = self.path_names(cluster);
        translate(&mut names, ZoneId::FIRST, &mut all).await;
        for (&zone, answer) in further.iter().zip(answers) {
            let mut answer = answer.map_err(|error| named(zone, error))?;
            translate(&mut names, zone, &mut answer).await;
            sum::add(&mut all, zone, answer)?;
        }
        sum::finish(&mut all, call, &cluster.name, farshore_wire::wall_us());
        Ok(all)
    }

    /// Completes the answer of zone 0 about the lag, or explains which zones do not answer.
    #[boxed]
    pub(super) async fn add_lag(&self, cluster: &RegionSpec, first: LagView, further: &[ZoneId]) -> Result<LagView, Outage> {
        let added = self.add_zones(cluster, &AdminCall::Lag, AdminAnswer::Lag(first), further).await;
        let error = match added.and_then(TryInto::try_into) {
            Ok(view) => return Ok(view),
            Err(error) => error,
        };
        let error = &error;
        let explain = |zone: ZoneId| async move {
            let caller = self.caller.for_zone(zone);
            let (nodes, addresses) = (caller.nodes(cluster), &caller.addresses(cluster));
            let health = caller.client().health_of_all(addresses).await;
            let has_leader = health.iter().flatten().any(|node| node.is_leader && node.ready);
            (!has_leader).then(|| format!("{IN_ZONE}{zone}: {}", outage::explain(nodes, addresses, &health, error).cause))
        };
        let mut causes = Vec::from_iter(join_all(further.iter().copied().map(explain)).await.into_iter().flatten());
        if causes.len() > EXPLAINED_MAX {
            let more = causes.split_off(EXPLAINED_MAX).len();
            causes.push(format!("and in {more} more"));
        }
        Err(Outage {
            kind: OutageKind::NoLeader,
            cause: if causes.is_empty() { format!("in {error}") } else { causes.join("; ") },
        })
    }

    /// Asks a cluster's nodes. The further zones add their usage, the nodes that run only those, and the problems of their groups.
    #[boxed]
    pub async fn probe(&self, cluster: &RegionSpec) -> RegionProbe {
        let further = async {
            // While zone 0 is silent, the nodes of further sets may still answer.
            let declared = (1..self.topology().zones(self.volume())).map(ZoneId);
            let apart = declared.filter(|zone| self.topology().set_of_zone(cluster, *zone).0.is_some());
            let zones = self.further_zones(cluster).await.unwrap_or_else(|_| apart.collect());
            join_all(zones.into_iter().map(|zone| async move { (zone, self.probe_in(zone, cluster).await) })).await
        };
        let (mut probe, further) = join(self.probe_in(self.caller.zone(), cluster), further).await;
        for (zone, own) in further {
            sum::add_probe(&mut probe, zone, self.caller.for_zone(zone).nodes(cluster), own);
        }
        probe
    }

    /// Whether a region that has only a bucket has the data that each zone had at the first call, which fills `goals`. No index of the
    /// volume says that while blocks are owed.
    #[boxed]
    pub async fn has_copied(&self, region: &RegionSpec, goals: &mut Vec<u64>) -> Result<bool, AdminError> {
        let (primary, mut lines) = (self.caller.primary().await?, vec![]);
        for zone in self.zones(primary).await? {
            let view: LagView =
                self.ask_in(zone, primary, &AdminCall::Lag).await.map_err(|error| named(zone, error))?.try_into()?;
            lines.push(view.regions.into_iter().find(|line| line.region == region.name));
        }
        let marks = lines.into_iter().map(|line| line.and_then(|line| line.committed.zip(line.recoverable)));
        let Some(marks) = marks.collect::<Option<Vec<_>>>() else { return Ok(false) };
        if goals.is_empty() {
            goals.extend(marks.iter().map(|(committed, _)| *committed));
        }
        Ok(marks.iter().zip(goals).all(|((_, recoverable), goal)| recoverable >= goal))
    }
}

async fn translate(names: &mut PathNames<ClusterZones<'_>>, zone: ZoneId, answer: &mut AdminAnswer) {
    let paths = paths_in(answer);
    names.learn_tops(zone, paths.iter().map(|path| path.as_bytes()).collect()).await;
    for path in paths {
        *path = names.of_text(zone, path).await;
    }
}

fn paths_in(answer: &mut AdminAnswer) -> Vec<&mut String> {
    match answer {
        AdminAnswer::Replication(ReplicationView { owed: blocks, .. }) | AdminAnswer::Blocks { blocks, .. } => {
            blocks.iter_mut().flat_map(|block| &mut block.path).collect()
        }
        AdminAnswer::Sessions { sessions } => {
            sessions.iter_mut().flat_map(|it| &mut it.locks).flat_map(|lock| &mut lock.path).collect()
        }
        AdminAnswer::Lag(view) => view.quotas.iter_mut().flat_map(|quota| &mut quota.path).collect(),
        _ => vec![],
    }
}
