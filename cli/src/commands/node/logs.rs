//! `farshore node logs NAME`: the end of a node's log, from any machine that can reach the node.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE};
use crate::output::{print, print_json};
use farshore_types::name::printable;
use farshore_wire::node_log::LINES_MAX;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The node's name in the topology
    name: String,
    /// How many lines, at most 1000
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=i64::from(LINES_MAX)))]
    lines: u32,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub async fn run(args: Args) -> Done {
    let deployment = args.world.location().running()?;
    let log = deployment.node_log(&args.name, args.lines).await?;
    if args.json {
        print_json(&log);
    } else {
        print(&log.lines.iter().map(|line| printable(line) + "\n").collect::<String>());
    }
    Ok(EXIT_DONE)
}
