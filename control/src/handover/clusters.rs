//! Calls the clusters of a volume. A node that hangs never delays another node's answer.

use super::survey::{RegionStatus, Survey};
use super::{bounded, remark};
use crate::caller::Caller;
use crate::caller::member_addresses;
use crate::error::IS_IT_UP;
use crate::observe::Observer;
use crate::progress::{Task, Unit};
use crate::replication::check_unpaused;
use crate::{Deployment, Error};
use farshore_types::Lineage;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminError;
use farshore_wire::dial::Obstacle;
use farshore_wire::handover::{HandoverCall, Standing};
use farshore_wire::view::{RegionFigures, SessionView};
use futures::future::{join_all, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a command waits for a cluster: `USUAL` if it can do without the cluster, `NEEDED` if it cannot.
pub const USUAL: Duration = Duration::from_secs(5);
pub const NEEDED: Duration = Duration::from_secs(15);
/// Extra time to elect a leader, for a cluster whose nodes answer.
const ELECTION: Duration = Duration::from_millis(500);
/// Bounds one call. A page of losses may have to cross a slow link.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
pub const ASK_EVERY: Duration = Duration::from_millis(50);

pub struct Clusters {
    pub deployment: Deployment,
    pub volume: String,
    pub(super) caller: Caller,
    /// Makes the calls that go to all zones.
    pub(super) observer: Arc<Observer>,
    has_named_pause: Arc<AtomicBool>,
}

/// A mount of the volume. It follows a new primary by itself.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Mount {
    pub host: String,
    pub mount: String,
    pub region: String,
    /// Whether it is connected to a leader that answers.
    pub in_contact: bool,
}

pub fn step(step: HandoverCall) -> AdminCall {
    AdminCall::Handover { step }
}

impl Clusters {
    pub fn of(deployment: &Deployment, volume: Option<&str>) -> Result<Clusters, Error> {
        if volume.is_none() && deployment.topology.volumes().len() > 1 {
            return Err(Error::invalid("the deployment has several volumes", "name one; a failover also takes --all"));
        }
        let deployment = deployment.for_volume(volume)?.for_zone(ZoneId::FIRST)?;
        let (volume, caller) = (deployment.volume(None)?.name.clone(), deployment.caller(CALL_DEADLINE)?);
        let observer = Arc::new(Observer::of(caller.clone().with_deadline(crate::caller::CALL_DEADLINE)).knowing(&deployment));
        Ok(Clusters { deployment, volume, caller, observer, has_named_pause: Arc::default() })
    }

    /// The groups of another zone in the same clusters.
    pub(super) fn in_zone(&self, zone: ZoneId) -> Clusters {
        let mut deployment = self.deployment.clone();
        deployment.zone = zone;
        Clusters {
            deployment,
            volume: self.volume.clone(),
            caller: self.caller.for_zone(zone),
            observer: self.observer.clone(),
            has_named_pause: self.has_named_pause.clone(),
        }
    }

    pub fn remark(&self, line: &str) {
        remark(&self.deployment.context, line);
    }

    /// Begins a task that counts nothing. It lasts until the result is dropped.
    pub fn spinner(&self, what: &str) -> Task {
        self.deployment.context.task(what, Unit::Nothing, None)
    }

    /// Refuses to wait for a region that lacks blocks, if a pause keeps them away for longer than the time that is `left`.
    pub async fn check_unpaused(&self, region: &RegionSpec, left: Duration) -> Result<(), Error> {
        match self.ask_zones(region, &AdminCall::ReplicationStatus { limit: 0, region: None }).await {
            Ok(AdminAnswer::Replication(view)) => self.check_pause(&region.name, &view.figures, left),
            _ => Ok(()),
        }
    }

    /// The same for all clusters but that of the region `except`.
    pub async fn check_none_paused(&self, except: &str, left: Duration) -> Result<(), Error> {
        let others = self.deployment.topology.clusters().filter(|region| region.name != except);
        try_join_all(others.map(|region| self.check_unpaused(region, left)).collect::<Vec<_>>()).await.map(drop)
    }

    /// The same with the region's figures at hand. A shorter pause is named once.
    pub fn check_pause(&self, region: &str, figures: &RegionFigures, left: Duration) -> Result<(), Error> {
        if figures.blocks_behind == 0 {
            return Ok(());
        }
        check_unpaused(&self.volume, region, figures, left)?;
        if let Err(pause) = check_unpaused(&self.volume, region, figures, Duration::ZERO)
            && !self.has_named_pause.swap(true, Ordering::Relaxed)
        {
            self.remark(&format!("{}, so this command waits; `farshore replication resume` ends the pause", pause.what));
        }
        Ok(())
    }

    /// Refuses a region without a cluster.
    pub fn region(&self, name: &str) -> Result<&RegionSpec, Error> {
        let region = self.deployment.region(name)?;
        if region.nodes.is_empty() {
            let what = format!("{name} has only a bucket, so it is never the primary");
            return Err(Error::invalid(what, "name a region with nodes; see `farshore mirror list`"));
        }
        Ok(region)
    }

    /// Polls all nodes of a region for their standing, until the leader answers. Changes nothing, except that the nodes learn the lineage
    /// in `announce` if one is given.
    pub async fn poll_region(&self, region: &RegionSpec, announce: Option<&Lineage>, patience: Duration) -> RegionStatus {
        let region = self.caller.nodes(region);
        let call = &step(HandoverCall::Standing { heard: announce.cloned() });
        let ask = |address: String, pause: Duration| async move {
            sleep(pause).await;
            let answer = self.caller.client().call(&address, call).await.and_then(Standing::try_from);
            (address, answer)
        };
        let mut asked: FuturesUnordered<_> =
            member_addresses(region).into_iter().map(|address| ask(address, Duration::ZERO)).collect();
        let mut status =
            RegionStatus { region: region.name.clone(), last_error: "no node answers".to_owned(), ..RegionStatus::default() };
        let (end, mut refusals, mut answering) = (Instant::now() + patience, 0, BTreeSet::new());
        let mut rejecting = BTreeSet::new();
        while status.leader().is_none() && !status.rejects {
            let end = if status.standing.is_some() { end + ELECTION } else { end };
            let Ok(Some((address, answer))) = timeout_at(end, asked.next()).await else { break };
            match &answer {
                Err(error) if !error.is_transient() => rejecting.insert(address.clone()),
                _ => rejecting.remove(&address),
            };
            status.rejects = rejecting.len() == region.nodes.len();
            match answer {
                Ok(standing) => {
                    if standing.leader.is_some() {
                        self.caller.note_leader(region, Some(address.clone()));
                    }
                    let both = status.standing.take().into_iter().chain([standing]);
                    status.standing = both.max_by_key(|node| (node.leader.is_some(), node.newest.rank(), node.applied));
                    answering.insert(address.clone());
                }
                Err(error) => {
                    status.last_error = error.to_string();
                    if matches!(error, AdminError::Unreachable { obstacle: Obstacle::Refused, .. }) {
                        answering.remove(&address);
                        refusals += 1;
                        continue;
                    }
                }
            }
            asked.push(ask(address, ASK_EVERY));
        }
        RegionStatus { refuses: refusals == region.nodes.len(), has_majority: 2 * answering.len() > region.nodes.len(), ..status }
    }

    /// Waits until the standing of the region's leader satisfies `wanted`; `None` on timeout.
    pub async fn watch(
        &self,
        region: &RegionSpec,
        announce: Option<&Lineage>,
        within: Duration,
        wanted: impl Fn(&Standing) -> bool,
    ) -> Option<Standing> {
        let polls = async {
            loop {
                match self.poll_region(region, announce, USUAL).await.standing {
                    Some(standing) if standing.leader.is_some() && wanted(&standing) => return standing,
                    _ => sleep(ASK_EVERY).await,
                }
            }
        };
        tokio::time::timeout(self.deployment.context.at_most(within), polls).await.ok()
    }

    /// Asks all clusters at once, and changes nothing. All but the `needed` one may be silent for `patience`.
    pub async fn survey(&self, needed: Option<&RegionSpec>, patience: Duration) -> Result<Survey, Error> {
        let clusters = self.deployment.topology.clusters();
        let polls = clusters.map(|region| async move {
            let within = if needed == Some(region) { self.deployment.context.at_most(NEEDED) } else { patience };
            self.deployment
                .context
                .wait(format!("the leader of {}", region.name), within)
                .noting(self.poll_region(region, None, within))
                .await
        });
        let regions = join_all(polls).await;
        regions.iter().filter(|status| status.leader().is_none()).for_each(|status| self.remark(&status.silence()));
        let leaders = regions.iter().filter_map(|status| Some((status, status.leader()?)));
        let Some((best, _)) = leaders.max_by_key(|(_, leader)| (leader.lineage.rank(), leader.applied)) else {
            if let Some(status) = regions.iter().find(|status| status.rejects) {
                return Err(Error::refused(status.silence(), ""));
            }
            return Err(Error::unavailable(format!("no cluster of {} answers", self.volume), IS_IT_UP));
        };
        let best = self.region(&best.region)?;
        Ok(Survey::new(self.ask_with_retry(best, &AdminCall::Volume, NEEDED).await?.try_into()?, regions))
    }

    pub(super) fn wait_for_cluster(&self, region: &RegionSpec, within: Duration) -> crate::wait::Wait {
        let context = &self.deployment.context;
        context.wait(self.title(region), context.at_most(within))
    }

    /// Repeats a call while it may still succeed, also at the next leader. `--timeout` may shorten `within`.
    pub async fn ask_with_retry(
        &self,
        region: &RegionSpec,
        call: &AdminCall,
        within: Duration,
    ) -> Result<AdminAnswer, AdminError> {
        self.wait_for_cluster(region, within).retry(|| self.caller.ask(region, call)).await
    }

    /// Collects the mounts from all leaders that answer. A mount that copies blocks is connected to every cluster. Any other writer is
    /// connected to the primary alone, and mirrors know it by its session.
    pub async fn mounts(&self, survey: &Survey) -> Vec<Mount> {
        let mut mounts = BTreeMap::new();
        for (call, in_contact) in [(step(HandoverCall::Writers), false), (AdminCall::Status, true)] {
            let regions = self.deployment.topology.clusters().filter(|region| survey.leader(&region.name).is_some());
            for answer in join_all(regions.map(|region| self.caller.ask(region, &call))).await {
                let Ok(AdminAnswer::Status(status)) = answer else { continue };
                for SessionView { host, mount, region, .. } in status.sessions.into_iter().filter(|it| !it.mount.is_empty()) {
                    mounts.insert((host.clone(), mount.clone()), Mount { host, mount, region, in_contact });
                }
            }
        }
        mounts.into_values().collect()
    }
}

pub fn render_mounts(mounts: &[Mount]) -> String {
    let contact = |mount: &Mount| if mount.in_contact { "yes" } else { "no" }.to_owned();
    let row = |mount: &Mount| vec![mount.host.clone(), mount.mount.clone(), mount.region.clone(), contact(mount)];
    let table = bounded(&["HOST", "MOUNT", "REGION", "IN CONTACT"], mounts, "--json", row);
    format!("mounts, which follow by themselves if they still run: {}\n{table}", mounts.len())
}
