//! One line about a volume, for the lists of all volumes.

use super::verdict::is_breakage;
use super::{is_broken, overall, why_not_serving};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_wire::health::Level;
use farshore_wire::parts::{Part, stopped};
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{LagView, RegionLag, StatusView};
use futures::{StreamExt, stream};
use serde::Serialize;
use std::collections::BTreeSet;

/// Volumes that are asked at once.
const AT_ONCE: usize = 32;

/// How a volume is. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum VolumeVerdict {
    /// It serves no client.
    Down,
    /// It serves, although a node, a bucket or a region does not work.
    Broken,
    Late,
    Unknown,
    /// Copying to a region is paused, so that it may miss its objective.
    Paused,
    Ok,
}

/// A figure is `None` while it is unknown.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct VolumeSummary {
    pub name: String,
    pub verdict: VolumeVerdict,
    /// Whether its regions are within their objectives.
    pub level: Level,
    /// Why it does not serve, and the worst concern of a region. Each is empty if there is none.
    pub outage: String,
    pub concern: String,
    why: String,
    /// Whether more is broken than a node, whose cluster goes on without it.
    #[serde(skip)]
    is_grave: bool,
    /// Its nodes that do not answer.
    pub down: Vec<String>,
    /// Empty if no primary is known.
    pub primary: String,
    pub regions: Vec<String>,
    /// How far the metadata or the data of the slowest region is behind.
    pub lag_seconds: Option<f64>,
    /// The data that one bucket stores, before compression.
    pub used_bytes: Option<u64>,
    /// The processes that use its files. Workers do not count.
    pub clients: Option<u64>,
}

impl VolumeSummary {
    /// `regions` are the declared ones.
    #[doc(hidden)]
    pub fn of(name: &str, regions: Vec<String>, lag: &LagView, status: &StatusView) -> VolumeSummary {
        let (level, outage) = (overall(lag), why_not_serving(lag).unwrap_or_default());
        let concerns = lag.verdicts.iter().flat_map(|it| it.concerns.iter().map(|concern| (&it.region, concern)));
        let worst = concerns.min_by_key(|(_, it)| (it.level == Level::Well, !is_breakage(it), it.level != level));
        let down = Vec::from_iter(status.nodes.iter().filter(|node| node.role == NodeRole::Down).map(|node| node.name.clone()));
        let verdict = match level {
            _ if !outage.is_empty() => VolumeVerdict::Down,
            _ if !down.is_empty() || is_broken(&lag.verdicts) || nobody_copies(lag) => VolumeVerdict::Broken,
            Level::Late => VolumeVerdict::Late,
            Level::Unknown => VolumeVerdict::Unknown,
            Level::Well if worst.is_some() => VolumeVerdict::Paused,
            Level::Well => VolumeVerdict::Ok,
        };
        let concern = worst.map(|(region, concern)| format!("{region}: {}", concern.text)).unwrap_or_default();
        let is_grave = worst.is_some_and(|(_, concern)| is_breakage(concern));
        let silent = if down.is_empty() { String::new() } else { format!("no answer from {}", down.join(", ")) };
        let causes = if is_grave { [&outage, &concern, &silent] } else { [&outage, &silent, &concern] };
        let why = causes.into_iter().find(|why| !why.is_empty()).cloned().unwrap_or_default();
        let behind = |line: &RegionLag| Some(line.data_seconds_behind?.max(line.metadata_seconds_behind.unwrap_or(0.0)));
        let mut others = lag.regions.iter().filter(|line| line.region != lag.primary);
        let users = status.sessions.iter().filter(|session| session.kind != "worker");
        // A mount has a session with each cluster that it uses.
        let users = BTreeSet::from_iter(users.map(|it| (&it.host, it.pid, &it.mount, (it.pid == 0).then_some(&it.id))));
        VolumeSummary {
            name: name.to_owned(),
            verdict,
            level,
            concern,
            why,
            is_grave,
            down,
            primary: lag.primary.clone(),
            regions,
            lag_seconds: others.try_fold(0.0, |most: f64, line| Some(most.max(behind(line)?))).filter(|_| outage.is_empty()),
            used_bytes: status.volumes.first().map(|volume| volume.used_bytes),
            clients: (outage.is_empty() && !status.volumes.is_empty()).then_some(users.len() as u64 + status.more_sessions),
            outage,
        }
    }

    /// The reason for the verdict, in a line. It is empty for a volume that is well.
    pub fn why(&self) -> String {
        self.why.clone()
    }

    /// Sorts the worst first.
    #[doc(hidden)]
    pub fn rank(&self) -> impl Ord + use<> {
        (self.verdict, !self.is_grave)
    }
}

impl Deployment {
    /// Asks the clusters about each volume that has been created. The worst comes first.
    #[boxed]
    pub async fn volume_summaries(&self) -> Result<Vec<VolumeSummary>, Error> {
        let mut asked = Vec::new();
        for part in self.created_volumes(None)? {
            let observer = part.observer(None)?;
            asked.push(async move {
                let status = observer.status(|_| None).await;
                let regions = observer.topology().regions().iter().map(|region| region.name.clone()).collect();
                VolumeSummary::of(observer.volume(), regions, &observer.lag(), &status)
            });
        }
        let mut all: Vec<VolumeSummary> = stream::iter(asked).buffered(AT_ONCE).collect().await;
        all.sort_by_key(VolumeSummary::rank);
        Ok(all)
    }
}

/// Whether a region lacks blocks, and no worker has copied anything to it for a while. Nothing then bounds what a failover loses (law 41).
pub fn nobody_copies(view: &LagView) -> bool {
    view.regions.iter().any(|line| line.blocks_behind > Some(0) && stopped(&line.stopped).any(|(part, _)| part == Part::Workers))
}
