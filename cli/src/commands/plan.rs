//! `farshore plan`: what must change so that the running world is as declared, and what that takes.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{bytes, note, print, print_json, seconds};
use farshore_control::Deployment;
use farshore_control::deployment::hosts;
use farshore_control::deployment::record::Record;
use farshore_control::deployment::running::Running;
use farshore_control::deployment::steps::Step;
use farshore_types::counted;
use farshore_types::topology::Topology;
use farshore_wire::view::{SessionView, VolumeView};
use serde::Serialize;
use std::num::NonZeroU32;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Only check the topology file, and ask no node
    #[arg(long, conflicts_with = "lost")]
    pub check: bool,
    /// The rate that the copies are expected to get, for the time that they take
    #[arg(long, value_name = "RATE", default_value = "100MiB/s")]
    pub rate: String,
    /// Requests a second that they are expected to get from a bucket, unless its `limits` allow fewer
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    pub requests: NonZeroU32,
    /// The bucket of this region has lost its content, and is to begin anew at the same URL
    #[arg(long, value_name = "REGION")]
    pub lost: Vec<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
Changes nothing. `farshore apply` carries out the steps. No step ever moves a primary. Where there is no world yet, it only checks \
the topology file.";

/// The estimated cost of a step.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    pub blocks: u64,
    pub bytes: u64,
    /// To all buckets together.
    pub requests: u64,
    /// The time for the bytes, or for the requests to the region's bucket, whichever is longer.
    pub seconds: f64,
    /// The request rate that the region's bucket is expected to sustain.
    pub requests_per_second: NonZeroU32,
}

impl Cost {
    /// `expected` are bytes and requests a second. `None` for a step that touches no block.
    fn of(step: &Step, declared: &Topology, volume: &VolumeView, expected: (u64, NonZeroU32)) -> Option<Cost> {
        // For each block: 1 if the step looks it up in the region's bucket, and 1 if the step copies it there.
        let (lookups, copies) = match step {
            Step::AddRegion { .. } | Step::AddMirror { .. } => (0, 1),
            Step::ReplaceBucket { .. } => (1, 1),
            Step::AddCluster { .. } | Step::RemoveCluster { .. } => (1, 0),
            _ => return None,
        };
        let limit = declared.region(step.region()?)?.bucket.url.options().requests;
        let requests_per_second = limit.map_or(expected.1, |limit| limit.min(expected.1));
        // A file that was written at once has at most one block that is not full.
        let blocks = volume.used_bytes / u64::from(volume.block_size.max(1)) + volume.used_inodes;
        let bytes = copies * volume.used_bytes;
        let for_requests = ((lookups + copies) * blocks) as f64 / f64::from(requests_per_second.get());
        let seconds = for_requests.max(bytes as f64 / expected.0 as f64);
        Some(Cost { blocks, bytes, requests: (lookups + 2 * copies) * blocks, seconds, requests_per_second })
    }
}

#[derive(Debug, Serialize)]
struct Planned {
    #[serde(flatten)]
    step: Step,
    /// `null` for a step that touches no block.
    cost: Option<Cost>,
}

#[derive(Debug, Serialize)]
struct Plan {
    primary: String,
    steps: Vec<Planned>,
    /// Whether an earlier `apply` was interrupted.
    interrupted: bool,
    /// Clients that report a problem on their machine, so that other clients must do their copying.
    clients: Vec<String>,
}

pub async fn run(args: Args) -> Done {
    let rate = super::worker::rate("--rate", &args.rate)?;
    let mut world = args.world.location().declared()?;
    if args.check {
        return Ok(valid(&world, None, args.json));
    }
    if let Some(why) = absence(&mut world).await? {
        return Ok(valid(&world, Some(&why), args.json));
    }
    let running = Running::load(&world).await?;
    let steps = running.steps(&world, &args.lost)?;
    let status = running.status().await?;
    let cost = |step: &Step| Cost::of(step, &world.topology, status.volume.as_ref()?, (rate, args.requests));
    let planned = steps.into_iter().map(|step| Planned { cost: cost(&step), step }).collect();
    let problem_line = |session: &SessionView| Some(format!("{}:{}: {}", session.host, session.mount, session.trouble.as_ref()?));
    let plan = Plan {
        primary: running.primary.clone(),
        steps: planned,
        interrupted: running.record.is_changing(),
        clients: status.sessions.iter().filter_map(problem_line).collect(),
    };
    if args.json {
        print_json(&plan);
    } else {
        print(&text(&plan, &world.volume(None)?.initial_primary, rate));
    }
    Ok(EXIT_DONE)
}

/// Why there is no world to compare the topology with; `None` if there is one.
async fn absence(world: &mut Deployment) -> Result<Option<String>, CliError> {
    let (is_known, dir) = (Record::load(&world.dir)?.is_some(), world.dir.root().display().to_string());
    Ok(if !is_known && !hosts::has_hosts(world)? {
        Some(format!("no world lives in {dir}; `farshore up` makes it, and --dir names another directory"))
    } else if !is_known && world.token.is_none() && world.identity().is_err() {
        Some(format!("{dir} has no token with which to ask the nodes; name one with --token"))
    } else if hosts::adopt(world).await? {
        None
    } else {
        Some("no node that answers has a volume; `farshore apply` founds the world once they all run".to_owned())
    })
}

/// Says that the topology was read without an error. The JSON has no `steps`, so that no script takes it for a world that is as declared.
fn valid(world: &Deployment, uncompared: Option<&str>, json: bool) -> u8 {
    let topology = &world.topology;
    let (file, regions, nodes) = (topology.origin.display().to_string(), topology.regions().len(), topology.nodes().count());
    if json {
        print_json(&serde_json::json!({ "valid": true, "file": file }));
    } else {
        print(&format!("{file} is valid: {}, {}\n", counted(regions, "region"), counted(nodes, "node")));
    }
    if let Some(why) = uncompared {
        note(&format!("it was compared with nothing: {why}"));
    }
    EXIT_DONE
}

/// Shows the steps of a change that is not in the topology's file yet, with their costs at the default rates.
pub async fn preview(declared: &Deployment, steps: &[Step], json: bool) -> Done {
    const EXPECTED: (u64, NonZeroU32) = (100 << 20, NonZeroU32::new(1000).expect("it is not 0"));
    let volume = Running::load(declared).await?.status().await?.volume;
    let cost = |step: &Step| Cost::of(step, &declared.topology, volume.as_ref()?, EXPECTED);
    let steps: Vec<Planned> = steps.iter().map(|step| Planned { cost: cost(step), step: step.clone() }).collect();
    if json {
        print_json(&serde_json::json!({ "dry_run": true, "steps": steps }));
    } else {
        let next = if steps.is_empty() {
            "there is nothing to do"
        } else {
            "without --dry-run this is carried out, and nobody remounts"
        };
        print(&format!("{}nothing was changed; {next}\n", numbered(&steps, EXPECTED.0)));
    }
    Ok(EXIT_DONE)
}

fn numbered(steps: &[Planned], rate: u64) -> String {
    let mut text = String::new();
    for (number, Planned { step, cost }) in (1..).zip(steps) {
        text += &format!("{number}. {step}\n");
        if let Some(Cost { blocks, bytes: size, requests, seconds: time, requests_per_second }) = cost {
            let (size, time, rate) = (bytes(*size), seconds(*time), bytes(rate));
            let (blocks, requests) = (counted(*blocks, "block"), counted(*requests, "request"));
            text +=
                &format!("   {size} in about {blocks}: {requests}, {time} at {rate}/s and {requests_per_second} requests/s\n");
        }
    }
    text
}

fn text(plan: &Plan, initial_primary: &str, rate: u64) -> String {
    let mut text = numbered(&plan.steps, rate);
    text += match (plan.steps.is_empty(), plan.interrupted) {
        (true, false) => "the world is as declared\n",
        (true, true) => "the world is as declared; `farshore apply` ends the change that was interrupted\n",
        (false, _) => "`farshore apply` carries this out, without remounting anybody\n",
    };
    if plan.primary != initial_primary {
        text += &format!("the primary is still {}: `initial_primary` counts only when the volume is created\n", plan.primary);
    }
    plan.clients.iter().for_each(|client| text += &format!("note: {client}\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_control::deployment::DEFAULT_TOPOLOGY;

    /// For 400 MiB in so many files. The bucket of `eu-west` is limited.
    fn cost(step: Step, used_inodes: u64) -> Option<Cost> {
        let limited = DEFAULT_TOPOLOGY.replace(":7441\"", ":7441\", limits = { requests_per_second = 100 }");
        let volume = VolumeView { block_size: 4 << 20, used_bytes: 400 << 20, used_inodes, ..VolumeView::default() };
        Cost::of(&step, &Topology::parse(&limited, "t").unwrap(), &volume, (100 << 20, NonZeroU32::new(1000).unwrap()))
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
            Planned { step: Step::AddRegion { region: "gcp-us".into() }, cost: Some(cost) },
            Planned { step: Step::RestartConsole, cost: None },
        ];
        let plan = Plan { primary: "eu-west".into(), steps, interrupted: false, clients: vec!["h:/m: no keys".into()] };
        let said = text(&plan, "us-east", 100 << 20);
        assert!(said.contains("400.0 MiB in about 120 blocks: 240 requests, 4.0 s at 100.0 MiB/s"), "{said}");
        assert!(said.contains("the primary is still eu-west") && said.contains("note: h:/m: no keys"), "{said}");
    }
}
