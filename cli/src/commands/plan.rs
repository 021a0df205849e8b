//! `farshore plan`: what must change so that the running world is as declared, and what that takes.

use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{bytes, print, print_json, seconds};
use crate::topology_file::WorldArgs;
use crate::world::running::Running;
use crate::world::steps::Step;
use farshore_types::topology::units;
use farshore_wire::view::{SessionView, VolumeView};
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub world: WorldArgs,
    /// Bytes a second that the copies are expected to get, for the time that they take
    #[arg(long, value_name = "SIZE", default_value = "100MiB")]
    pub rate: String,
    /// The bucket of this region has lost its content, and is to begin anew at the same URL
    #[arg(long, value_name = "REGION")]
    pub lost: Vec<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
Changes nothing. `farshore apply` carries out the steps. No step ever moves a primary.";

/// What a copy of all data takes, as an estimate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Cost {
    pub blocks: u64,
    pub bytes: u64,
    /// To all buckets together: each block is read once and written once.
    pub requests: u64,
    pub seconds: f64,
}

impl Cost {
    /// A file that was written at once has at most one block that is not full.
    fn of(volume: &VolumeView, rate: u64) -> Cost {
        let blocks = volume.used_bytes / u64::from(volume.block_size.max(1)) + volume.used_inodes;
        let bytes = volume.used_bytes;
        Cost { blocks, bytes, requests: 2 * blocks, seconds: bytes as f64 / rate as f64 }
    }
}

#[derive(Debug, Serialize)]
struct Planned {
    #[serde(flatten)]
    step: Step,
    /// `null` for a step that copies no data.
    cost: Option<Cost>,
}

#[derive(Debug, Serialize)]
struct Plan {
    primary: String,
    steps: Vec<Planned>,
    /// Whether an earlier `apply` was interrupted.
    interrupted: bool,
    /// Clients in whose place others must copy, because something is wrong on their machine.
    clients: Vec<String>,
}

pub async fn run(args: Args) -> Done {
    let rate = units::parse_size(args.rate.trim_end_matches("/s")).filter(|rate| rate.0 > 0);
    let rate =
        rate.ok_or_else(|| CliError::usage(format!("--rate: {:?} is not a size", args.rate), "write for example 50MiB"))?;
    let world = args.world.declared()?;
    let running = Running::look(&world).await?;
    let steps = running.steps(&world, &args.lost)?;
    let status = running.status().await?;
    let cost = status.volume.as_ref().map(|volume| Cost::of(volume, rate.0));
    let planned = steps.into_iter().map(|step| Planned { cost: cost.filter(|_| step.copies_everything()), step }).collect();
    let told = |session: &SessionView| Some(format!("{}:{}: {}", session.host, session.mount, session.trouble.as_ref()?));
    let plan = Plan {
        primary: running.primary.clone(),
        steps: planned,
        interrupted: running.record.is_changing(),
        clients: status.sessions.iter().filter_map(told).collect(),
    };
    if args.json {
        print_json(&plan);
    } else {
        print(&text(&plan, &world.volume(None)?.initial_primary, rate.0));
    }
    Ok(EXIT_DONE)
}

fn text(plan: &Plan, initial_primary: &str, rate: u64) -> String {
    let mut text = String::new();
    for (number, Planned { step, cost }) in (1..).zip(&plan.steps) {
        text += &format!("{number}. {step}\n");
        if let Some(Cost { blocks, bytes: size, requests, seconds: time }) = cost {
            let (size, time, rate) = (bytes(*size), seconds(*time), bytes(rate));
            text += &format!("   {size} in about {blocks} blocks: {requests} requests, {time} at {rate}/s\n");
        }
    }
    text += match (plan.steps.is_empty(), plan.interrupted) {
        (true, false) => "the world is as declared\n",
        (true, true) => "the world is as declared; `farshore apply` ends the change that was interrupted\n",
        (false, _) => "`farshore apply` carries this out, without remounting anybody\n",
    };
    if plan.primary != initial_primary {
        text += &format!("the primary is {}, and stays it: `initial_primary` has counted once\n", plan.primary);
    }
    plan.clients.iter().for_each(|client| text += &format!("note: {client}\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_says_what_its_copies_take_and_that_no_primary_moves() {
        let volume = VolumeView { block_size: 4 << 20, used_bytes: 400 << 20, used_inodes: 20, ..VolumeView::default() };
        let cost = Cost::of(&volume, 100 << 20);
        assert_eq!((cost.blocks, cost.requests, cost.seconds), (120, 240, 4.0));
        let steps = vec![
            Planned { step: Step::AddRegion { region: "gcp-us".into() }, cost: Some(cost) },
            Planned { step: Step::RestartConsole, cost: None },
        ];
        let plan = Plan { primary: "eu-west".into(), steps, interrupted: false, clients: vec!["h:/m: no keys".into()] };
        let said = text(&plan, "us-east", 100 << 20);
        assert!(said.contains("400.0 MiB in about 120 blocks: 240 requests, 4.0 s at 100.0 MiB/s"), "{said}");
        assert!(said.contains("the primary is eu-west, and stays it") && said.contains("note: h:/m: no keys"), "{said}");
    }
}
