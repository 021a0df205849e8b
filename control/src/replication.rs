//! Steers the copies of blocks into the regions' buckets: pauses, limits, retries and write-offs.

use crate::caller::named;
use crate::observe::Observer;
use crate::observe::zones::with_path;
use crate::text::bytes;
use crate::zones::paths::ATTEMPTS_MAX;
use crate::{Context, Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::topology::RegionSpec;
use farshore_types::topology::units;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::RegionFigures;
use futures::future::join_all;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// The usual length of a pause or a limit. A forgotten pause does more harm than a pause that expires too early.
const LENGTH: Duration = Duration::from_secs(3600);
/// How long a command waits for the further zones, and the pause between two questions.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// How long a pause or a limit lasts, and who has set it for what reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    pub length: Duration,
    pub reason: String,
    pub by: String,
}

impl Terms {
    /// Reads a length as people type it. The default is an hour.
    pub fn parse(length: Option<&str>, reason: String, by: String) -> Result<Terms, Error> {
        let read = |text: &str| {
            units::parse_duration(text).filter(|length| length.as_secs() > 0).ok_or_else(|| {
                Error::invalid(format!("--for: {text:?} is not a duration of a second or more"), "write for example 30m")
            })
        };
        Ok(Terms { length: length.map_or(Ok(LENGTH), read)?, reason, by })
    }
}

/// Reads a rate in bytes a second, as people type it for `option`. Reports a note if it has no unit.
#[doc(hidden)]
pub fn parse_rate(context: &Context, option: &str, text: &str) -> Result<u64, Error> {
    let fix = "write for example 50MiB/s or 50MB/s for bytes, or 400Mbit/s for bits";
    let rate = units::parse_rate(text).map(|rate| rate.0).filter(|rate| *rate > 0);
    let rate = rate.ok_or_else(|| Error::invalid(format!("{option}: {text:?} is not a rate above 0"), fix))?;
    if !text.trim_end_matches("/s").contains(char::is_alphabetic) {
        let meant = format!("did you mean {rate}MiB/s or {rate}Mbit/s?");
        context.note(&format!("warning: {option} {rate} has no unit, and means {}/s; {meant}", bytes(rate)));
    }
    Ok(rate)
}

/// A change of how blocks are copied into a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Steering {
    Pause(Terms),
    Resume,
    /// Bounds what all workers together copy. `None` ends the limit.
    Limit {
        bytes_per_second: Option<u64>,
        terms: Terms,
    },
    /// Tries the blocks whose copy has failed again now, or only those that have failed for this reason.
    Retry {
        reason: Option<String>,
    },
    /// Declares the failing blocks of the file at this path lost. With `undo`, the region owes them again.
    WriteOff {
        path: Vec<u8>,
        undo: bool,
        reason: String,
        by: String,
    },
}

impl Steering {
    /// A limit to a rate as people type it, or to `none`.
    pub fn limit(context: &Context, bandwidth: &str, terms: Terms) -> Result<Steering, Error> {
        let bytes_per_second = (bandwidth != "none").then(|| parse_rate(context, "--bandwidth", bandwidth)).transpose()?;
        Ok(Steering::Limit { bytes_per_second, terms })
    }

    fn call(&self, region: Option<String>) -> AdminCall {
        match self.clone() {
            Steering::Pause(Terms { length, reason, by }) => {
                AdminCall::ReplicationPause { seconds: Some(length.as_secs()), reason, by, region }
            }
            Steering::Resume => AdminCall::ReplicationResume { region },
            Steering::Limit { bytes_per_second, terms: Terms { length, reason, by } } => {
                AdminCall::ReplicationLimit { bytes_per_second, seconds: Some(length.as_secs()), reason, by, region }
            }
            Steering::Retry { reason } => AdminCall::ReplicationRetry { reason, region },
            Steering::WriteOff { path, undo, reason, by } => AdminCall::WriteOff { path, undo, reason, by, region },
        }
    }

    /// Makes the change in each zone that it concerns, also if one of them fails. Returns the number of blocks, if they count any.
    #[boxed]
    async fn send(&self, context: &Context, observer: &Observer, region: &RegionSpec) -> Result<Option<u64>, AdminError> {
        let (keeper, name) = observer.caller.keeper(region).await?;
        let all = observer.zones(keeper).await?;
        let zones = match self {
            // The other zones get these from zone 0.
            Steering::Pause(_) | Steering::Resume | Steering::Limit { .. } => vec![ZoneId::FIRST],
            Steering::WriteOff { path, .. } => return self.send_to_file(observer, (keeper, name), (all.len(), path)).await,
            _ => all.clone(),
        };
        let (call, mut blocks) = (&self.call(name.clone()), None);
        let ask = |zone| async move { observer.ask_in(zone, keeper, call).await.map_err(|error| named(zone, error)) };
        for answer in join_all(zones.into_iter().map(ask)).await {
            if let AdminAnswer::Count { count } = answer? {
                *blocks.get_or_insert(0) += count;
            }
        }
        if matches!(self, Steering::Pause(_) | Steering::Resume) {
            let waits = Vec::from_iter(all[1..].iter().map(|zone| self.is_followed(observer, *zone, keeper, name.clone())));
            if let Some(late) = join_all(waits).await.iter().position(|is_followed| !is_followed) {
                context.note(&format!(
                    "{}: zone {} has not confirmed it, and follows when it hears zone 0",
                    region.name,
                    late + 1
                ));
            }
        }
        Ok(blocks)
    }

    /// Sends a write-off to the zone of its file. It is repeated after a refusal, because the file may have left that zone meanwhile.
    async fn send_to_file(
        &self,
        observer: &Observer,
        (keeper, region): (&RegionSpec, Option<String>),
        (zones, file): (usize, &[u8]),
    ) -> Result<Option<u64>, AdminError> {
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            let ((zone, within), mut call) = (observer.locate(keeper, zones, file).await?, self.call(region.clone()));
            if let AdminCall::WriteOff { path, .. } = &mut call {
                path.clone_from(&within);
            }
            match observer.ask_in(zone, keeper, &call).await.map_err(|error| named(zone, error)) {
                Err(AdminError::Failed { .. }) if zones > 1 && attempts.next().is_some() => {}
                Err(error) => return Err(with_path(error, &within, file)),
                Ok(answer) => return Ok(if let AdminAnswer::Count { count } = answer { Some(count) } else { None }),
            }
        }
    }

    /// Waits briefly until a further zone has begun or ended the pause too.
    async fn is_followed(&self, observer: &Observer, zone: ZoneId, keeper: &RegionSpec, region: Option<String>) -> bool {
        let call = AdminCall::ReplicationStatus { limit: 0, region };
        let followed = async {
            while let Ok(AdminAnswer::Replication(view)) = observer.ask_in(zone, keeper, &call).await {
                if view.figures.paused == matches!(self, Steering::Pause(_)) {
                    return true;
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
            false
        };
        tokio::time::timeout(FOLLOWED_WITHIN, followed).await.unwrap_or(false)
    }

    /// What has happened to a region or its blocks if the change has succeeded.
    fn participle(&self) -> String {
        match self {
            Steering::Pause(_) => "paused",
            Steering::Resume => "resumed",
            Steering::Limit { bytes_per_second: Some(rate), .. } => return format!("limited to {}/s", bytes(*rate)),
            Steering::Limit { .. } => "freed of its limit",
            Steering::Retry { .. } => "retried",
            Steering::WriteOff { undo: true, .. } => "owed again",
            Steering::WriteOff { .. } => "written off",
        }
        .to_owned()
    }
}

/// The outcome of a [`Steering`] in one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Steered {
    pub region: String,
    pub done: bool,
    pub error: Option<String>,
    /// The number of blocks that a retry or a write-off has affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocks: Option<u64>,
    #[serde(skip)]
    participle: String,
}

impl fmt::Display for Steered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Steered { region, participle, .. } = self;
        match (&self.error, self.blocks) {
            (Some(error), _) => write!(f, "{region}  not {participle}: {error}"),
            (None, Some(blocks)) => write!(f, "{region}  {} {participle}", counted(blocks, "block")),
            (None, None) => write!(f, "{region}  {participle}"),
        }
    }
}

/// Refuses to wait for a region's workers if a pause stops them for longer than the time that is `left`.
pub(crate) fn check_unpaused(volume: &str, region: &str, figures: &RegionFigures, left: Duration) -> Result<(), Error> {
    let Some((what, true)) = figures.pause.as_ref().map(|pause| pause.holds_up(region, left)) else { return Ok(()) };
    Err(Error::refused(what, format!("run `farshore replication resume {volume} --target {region}`, and repeat the command")))
}

impl Deployment {
    /// Makes a change for the region `target`, or for all. A region that fails does not stop the others.
    #[boxed]
    pub async fn steer(&self, volume: Option<&str>, target: Option<&str>, steering: &Steering) -> Result<Vec<Steered>, Error> {
        let part = self.for_volume(volume)?;
        let (regions, observer, mut outcomes) = (part.regions(target)?, self.observer(volume)?, vec![]);
        for region in regions {
            let answer = steering.send(&self.context, &observer, region).await;
            let blocks = answer.as_ref().ok().copied().flatten();
            let error = answer.err().map(|error| error.to_string());
            outcomes.push(Steered {
                region: region.name.clone(),
                done: error.is_none(),
                error,
                blocks,
                participle: steering.participle(),
            });
        }
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::{DATA_REGION, DEFAULT_TOPOLOGY};
    use crate::{Directory, fake_nodes};
    use farshore_types::topology::Topology;

    #[tokio::test]
    async fn the_present_primary_steers_copies_to_a_region_that_has_only_a_bucket() {
        let declared = Topology::parse(&format!("{DEFAULT_TOPOLOGY}{DATA_REGION}"), "t").unwrap();
        let (topology, calls) = fake_nodes::start(&declared, |_| (2, "eu-west")).await;
        let deployment = Deployment::new(topology, Directory::new("unused"), None).with_identity(fake_nodes::operator());
        let pause = Steering::Pause(Terms::parse(None, String::new(), String::new()).unwrap());
        assert_eq!(deployment.steer(None, Some("gcp-us"), &pause).await.unwrap()[0].to_string(), "gcp-us  paused");
        assert!(deployment.steer(None, None, &Steering::Resume).await.unwrap().iter().all(|outcome| outcome.done));
        let calls = calls.lock().unwrap().clone();
        let named: Vec<_> = calls
            .iter()
            .map(|(asked, call)| match call {
                AdminCall::ReplicationPause { region, .. } | AdminCall::ReplicationResume { region } => {
                    (asked.as_str(), region.as_deref())
                }
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(named, [("eu-west", Some("gcp-us")), ("us-east", None), ("eu-west", None), ("eu-west", Some("gcp-us"))]);
    }
}
