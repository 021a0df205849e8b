//! Says what must change so that the running deployment is as declared, and what that takes. Changes nothing.

use crate::apply::Difference;
use crate::apply::ZonesChange;
use crate::deployment::record::Record;
use crate::deployment::running::Running;
use crate::deployment::running::has_hosts;
pub use crate::deployment::steps::Step;
use crate::observe::vacancy_notice;
use crate::packing::PackingChange;
use crate::setup::hosts;
use crate::text::{bytes, seconds};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::topology::Topology;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::view::{SessionView, VolumeView};
use futures::future::join_all;
use serde::Serialize;
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::fmt;
use std::num::NonZeroU32;

/// The options of [`Deployment::plan`].
#[derive(Clone, Debug, Default)]
pub struct PlanOptions {
    /// The regions whose buckets have lost their content, and are to begin anew at the same URL.
    pub lost: Vec<String>,
    pub rates: Rates,
}

/// The rates that the copies are expected to get. The default is 100 MiB and 1,000 requests a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rates {
    pub bytes_per_second: u64,
    /// To one bucket, unless its `limits` allow fewer.
    pub requests_per_second: NonZeroU32,
}

impl Default for Rates {
    fn default() -> Rates {
        Rates { bytes_per_second: 100 << 20, requests_per_second: NonZeroU32::new(1000).expect("it is not 0") }
    }
}

/// The estimated cost of a step.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Cost {
    pub blocks: u64,
    pub bytes: u64,
    /// To all buckets together.
    pub requests: u64,
    /// The time for the bytes, or for the requests to the region's bucket, whichever is longer.
    pub seconds: f64,
    /// The request rate that the region's bucket is expected to sustain.
    pub requests_per_second: NonZeroU32,
    /// Whether the volume compresses. `bytes` are counted before that, so fewer are copied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_compressed: bool,
}

impl Cost {
    /// Returns `None` for a step that touches no block.
    fn of(step: &Step, declared: &Topology, volume: &VolumeView, expected: Rates) -> Option<Cost> {
        // For each block: 1 if the step looks it up in the region's bucket, and 1 if the step copies it there.
        let (lookups, copies) = match step {
            Step::AddRegion { .. } | Step::AddMirror { .. } => (0, 1),
            Step::ReplaceBucket { .. } => (1, 1),
            Step::AddCluster { .. } | Step::RemoveCluster { .. } => (1, 0),
            _ => return None,
        };
        let limit = declared.region(step.region()?)?.bucket.url.options().requests;
        let requests_per_second = limit.map_or(expected.requests_per_second, |limit| limit.min(expected.requests_per_second));
        // A file that was written at once has at most one block that is not full.
        let blocks = volume.used_bytes / u64::from(volume.block_size.max(1)) + volume.used_inodes;
        let bytes = copies * volume.used_bytes;
        let for_requests = ((lookups + copies) * blocks) as f64 / f64::from(requests_per_second.get());
        let seconds = for_requests.max(bytes as f64 / expected.bytes_per_second as f64);
        Some(Cost {
            blocks,
            bytes,
            requests: (lookups + 2 * copies) * blocks,
            seconds,
            requests_per_second,
            is_compressed: volume.compression.is_some(),
        })
    }
}

/// A step with its cost.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Planned {
    #[serde(flatten)]
    pub step: Step,
    /// The volume that takes the step, if the deployment has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// `None` for a step that touches no block.
    pub cost: Option<Cost>,
}

/// The steps that [`Deployment::apply`] would take.
#[derive(Debug, Serialize)]
pub struct Plan {
    /// The region that is the primary. No step moves it.
    pub primary: String,
    pub steps: Vec<Planned>,
    /// The changes of packing, which come after those steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packing: Vec<PackingChange>,
    /// The zones that volumes gain, which comes last.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<ZonesChange>,
    /// Whether an earlier `apply` was interrupted.
    pub interrupted: bool,
    /// Clients that report a problem on their machine, so that other clients must do their copying.
    pub clients: Vec<String>,
    #[serde(skip)]
    initial_primary: String,
    #[serde(skip)]
    rates: Rates,
    /// The regions whose former buckets are still read.
    #[serde(skip)]
    moving: BTreeSet<String>,
    /// The declared voters that their clusters lack, although no step adds them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<String>,
}

/// The outcome of [`Deployment::plan`].
#[derive(Debug)]
pub enum Comparison {
    Plan(Plan),
    /// There is no deployment to compare the topology with. `why` also says how one is made.
    NoDeployment {
        why: String,
    },
}

/// The steps of a change that is not in the topology's file yet, with their costs at the default rates.
#[derive(Debug, Serialize)]
pub struct Preview {
    dry_run: bool,
    pub steps: Vec<Planned>,
}

impl Deployment {
    /// Compares the declared topology with what runs.
    #[boxed]
    pub async fn plan(&self, options: &PlanOptions) -> Result<Comparison, Error> {
        let mut deployment = self.clone();
        if let Some(why) = absence(&mut deployment).await? {
            return Ok(Comparison::NoDeployment { why });
        }
        let difference = Difference::of(deployment.clone(), &options.lost).await?;
        // The primary and the clients are those of the first volume that runs.
        let running = difference.first_volume();
        let deployment = deployment.for_volume(Some(&running.volume.name))?;
        let status = running.status().await?;
        let regions = difference.volumes.iter().flat_map(|running| running.volume.present());
        let observer = deployment.observer(None)?;
        let mut vacant = join_all(observer.caller.responsive_clusters().map(|region| observer.vacancies(region))).await.concat();
        vacant.retain(|name| running.topology.node(name).is_some());
        Ok(Comparison::Plan(Plan {
            vacant,
            primary: running.primary.clone(),
            steps: with_costs(&difference, options.rates).await?,
            packing: difference.packing.clone(),
            zones: difference.zones.clone(),
            interrupted: running.record.is_changing(),
            clients: problems(&status.sessions),
            initial_primary: deployment.volume(None)?.initial_primary.clone(),
            rates: options.rates,
            moving: regions.filter(|region| !region.former.is_empty()).map(|region| region.name.clone()).collect(),
        }))
    }
}

/// Each problem once, although a client reports it in each of its sessions.
fn problems(sessions: &[SessionView]) -> Vec<String> {
    let line = |session: &SessionView| Some(format!("{}:{}: {}", session.host, session.mount, session.trouble.as_ref()?));
    sessions.iter().filter_map(line).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The volume, with what all its zones use.
async fn size_of(declared: &Deployment, running: &Running) -> Result<Option<VolumeView>, Error> {
    let Some(mut whole) = running.status().await?.volume else { return Ok(None) };
    let part = declared.for_volume(Some(&running.volume.name))?;
    for zone in 1..running.zones().await? {
        let AdminAnswer::Status(status) = part.for_zone(ZoneId(zone))?.call_primary(&AdminCall::Status).await? else {
            return Ok(None);
        };
        let Some(view) = status.volume else { return Ok(None) };
        whole.used_bytes += view.used_bytes;
        whole.used_inodes += view.used_inodes;
    }
    Ok(Some(whole))
}

async fn with_costs(difference: &Difference, rates: Rates) -> Result<Vec<Planned>, Error> {
    let (mut planned, mut sizes) = (Vec::new(), BTreeMap::new());
    for (owner, step) in &difference.owned_steps {
        let (running, mut cost) = (owner.map(|at| &difference.volumes[at]), None);
        if let Some((at, running)) = owner.zip(running) {
            if let Entry::Vacant(size) = sizes.entry(at) {
                size.insert(size_of(&difference.deployment, running).await?);
            }
            cost = sizes[&at].as_ref().and_then(|size| Cost::of(step, &difference.deployment.topology, size, rates));
        }
        let volume = running.filter(|_| !difference.is_alone).map(|running| running.volume.name.clone());
        planned.push(Planned { step: step.clone(), volume, cost });
    }
    Ok(planned)
}

/// Why there is no deployment to compare the topology with; `None` if there is one.
async fn absence(deployment: &mut Deployment) -> Result<Option<String>, Error> {
    let (is_known, dir) = (Record::load(&deployment.dir)?.is_some(), deployment.dir.root().display().to_string());
    Ok(if !is_known && !has_hosts(deployment)? {
        Some(format!("no deployment lives in {dir}; `farshore up` makes it, and --dir names another directory"))
    } else if !is_known && deployment.token.is_none() && deployment.identity().is_err() {
        Some(format!("{dir} has no token with which to ask the nodes; name one with --token"))
    } else if hosts::adopt(deployment).await? {
        None
    } else {
        Some("no node that answers has a volume; `farshore apply` bootstraps the deployment once they all run".to_owned())
    })
}

impl Preview {
    pub(crate) async fn of(difference: &Difference) -> Result<Preview, Error> {
        Ok(Preview { dry_run: true, steps: with_costs(difference, Rates::default()).await? })
    }
}

impl fmt::Display for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next = if self.steps.is_empty() {
            "there is nothing to do"
        } else {
            "without --dry-run this is carried out, and nobody remounts"
        };
        writeln!(f, "{}nothing was changed; {next}", numbered(&self.steps, Rates::default().bytes_per_second))
    }
}

fn numbered(steps: &[Planned], rate: u64) -> String {
    let mut text = String::new();
    for (number, Planned { step, volume, cost }) in (1..).zip(steps) {
        text += &format!("{number}. {}{step}\n", volume.as_ref().map(|name| format!("{name}: ")).unwrap_or_default());
        if let Some(Cost { blocks, bytes: size, requests, seconds: time, requests_per_second, is_compressed }) = cost {
            let size = bytes(*size) + if *is_compressed { " before compression" } else { "" };
            let (time, rate) = (seconds(*time), bytes(rate));
            let (blocks, requests) = (counted(*blocks, "block"), counted(*requests, "request"));
            text +=
                &format!("   {size} in about {blocks}: {requests}, {time} at {rate}/s and {requests_per_second} requests/s\n");
        }
    }
    text
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let vacancy = vacancy_notice(&self.vacant);
        let next = match (self.steps.is_empty() && self.packing.is_empty() && self.zones.is_empty(), self.interrupted) {
            (true, false) if vacancy.is_some() => "`farshore apply` has nothing to do",
            (true, false) => "the deployment is as declared",
            (true, true) => "the deployment is as declared; `farshore apply` ends the change that was interrupted",
            (false, _) => "`farshore apply` carries this out, without remounting anybody",
        };
        f.write_str(&numbered(&self.steps, self.rates.bytes_per_second))?;
        let changes = self.packing.iter().map(ToString::to_string).chain(self.zones.iter().map(ToString::to_string));
        for (number, change) in (self.steps.len() + 1..).zip(changes) {
            writeln!(f, "{number}. {change}")?;
        }
        writeln!(f, "{next}")?;
        if self.primary != self.initial_primary {
            writeln!(f, "the primary is still {}: `initial_primary` counts only when the volume is created", self.primary)?;
        }
        for region in &self.moving {
            writeln!(
                f,
                "note: the former bucket of {region} may have the only copies of blocks; `farshore apply --wait` waits for them"
            )?;
        }
        vacancy.iter().chain(&self.clients).try_for_each(|note| writeln!(f, "note: {note}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;

    /// For 400 MiB in so many files. The bucket of `eu-west` is limited.
    fn cost(step: Step, used_inodes: u64) -> Option<Cost> {
        let limited = DEFAULT_TOPOLOGY.replace(":7441\"", ":7441\", limits = { requests_per_second = 100 }");
        let volume = VolumeView { block_size: 4 << 20, used_bytes: 400 << 20, used_inodes, ..VolumeView::default() };
        Cost::of(&step, &Topology::parse(&limited, "t").unwrap(), &volume, Rates::default())
    }

    #[test]
    fn small_blocks_take_as_long_as_their_requests() {
        let of = |step| cost(step, 99_900).map(|cost| (cost.bytes >> 20, cost.requests, cost.seconds));
        assert_eq!(of(Step::AddRegion { region: "us-east".into() }), Some((400, 200_000, 100.0)));
        assert_eq!(of(Step::RemoveCluster { region: "eu-west".into() }), Some((0, 100_000, 1000.0)));
        assert_eq!(of(Step::RemoveCluster { region: "leaves".into() }), None);
    }

    #[test]
    fn a_plan_says_what_its_copies_take_and_that_no_primary_moves() {
        let cost = cost(Step::AddRegion { region: "us-east".into() }, 20).unwrap();
        assert_eq!((cost.blocks, cost.requests, cost.seconds), (120, 240, 4.0));
        let steps = vec![
            Planned { step: Step::AddRegion { region: "gcp-us".into() }, volume: None, cost: Some(cost) },
            Planned { step: Step::RestartConsole, volume: None, cost: None },
        ];
        let plan = Plan {
            vacant: vec![],
            primary: "eu-west".into(),
            steps,
            packing: vec![],
            zones: vec![],
            interrupted: false,
            clients: vec!["h:/m: no keys".into()],
            initial_primary: "us-east".into(),
            rates: Rates::default(),
            moving: BTreeSet::new(),
        };
        let said = plan.to_string();
        assert!(said.contains("400.0 MiB in about 120 blocks: 240 requests, 4.0 s at 100.0 MiB/s"), "{said}");
        assert!(said.contains("the primary is still eu-west") && said.contains("note: h:/m: no keys"), "{said}");
    }

    #[test]
    fn a_client_with_several_sessions_gets_one_note() {
        let session = |host: &str| SessionView {
            host: host.into(),
            mount: "/m".into(),
            trouble: Some("no keys".into()),
            ..SessionView::default()
        };
        assert_eq!(problems(&["a", "b", "a"].map(session)), ["a:/m: no keys", "b:/m: no keys"]);
    }
}
