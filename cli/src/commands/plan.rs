//! `farshore plan`: what must change so that the running deployment is as declared, and what that takes.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE};
use crate::output::{note, print, print_json, print_outcome};
use farshore_control::Deployment;
use farshore_control::plan::{Comparison, PlanOptions, Rates};
use farshore_types::counted;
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
Changes nothing. `farshore apply` carries out the steps. No step ever moves a primary. Where there is no deployment yet, it only checks \
the topology file. Bytes are counted before compression, so a copy of a compressed volume takes less time.";

pub async fn run(args: Args) -> Done {
    let rates = Rates {
        bytes_per_second: farshore_control::replication::parse_rate(&crate::terminal::context(args.json), "--rate", &args.rate)?,
        requests_per_second: args.requests,
    };
    let deployment = args.world.location_for(args.json).declared()?;
    if args.check {
        return Ok(valid(&deployment, None, args.json));
    }
    match deployment.plan(&PlanOptions { lost: args.lost, rates }).await? {
        Comparison::Plan(plan) => print_outcome(&plan, args.json),
        Comparison::NoDeployment { why } => return Ok(valid(&deployment, Some(&why), args.json)),
    }
    Ok(EXIT_DONE)
}

/// Says that the topology was read without an error. The JSON has no `steps`, so that no script takes it for a deployment that is as declared.
fn valid(deployment: &Deployment, uncompared: Option<&str>, json: bool) -> u8 {
    let topology = &deployment.topology;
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
