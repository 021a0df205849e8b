//! `farshore node`: runs one metadata node, and changes which nodes a region's cluster has.
//!
//! The topology declares the nodes, and the membership is the cluster's own state. The operator edits the topology first. These
//! verbs then reconcile the cluster with it. They choose each step by the present state, so they can be interrupted and repeated.

pub mod change;
mod majority;
mod plan;
mod recover;
pub mod restart;
mod run;
mod witness;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Run this node of the topology; the same as `node run NAME`
    name: Option<String>,
    #[command(flatten)]
    world: DeploymentArgs,
    #[arg(hide = true)]
    rest: Vec<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Run one metadata node
    Run(RunArgs),
    /// Add a node that the topology declares to its region's cluster
    Add(AddArgs),
    /// Remove a node from its cluster for good
    Remove(RemoveArgs),
    /// Replace a node by another one
    Replace(ReplaceArgs),
    /// Restart nodes of this machine one after another; each hands over leadership first
    Restart(RestartArgs),
    /// Make a cluster from one node, after a majority of its nodes is lost for good
    #[command(after_help = recover::HELP)]
    Recover(recover::Args),
    /// (not available yet) free a node's disk
    #[command(hide = true)]
    Compact(LaterArgs),
}

#[derive(Debug, clap::Args)]
struct RunArgs {
    /// The node's name in the topology
    name: String,
    #[command(flatten)]
    world: DeploymentArgs,
}

/// The common arguments of the verbs that change a cluster.
#[derive(Debug, clap::Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Longest wait for the node to catch up; repeat the command to wait longer
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = crate::moment::duration)]
    pub timeout: std::time::Duration,
    /// Print what was done as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
struct AddArgs {
    /// The node's name in the topology
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
struct RemoveArgs {
    /// The node's name
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
struct ReplaceArgs {
    /// The node that leaves
    old: String,
    /// The node that takes its place, as the topology names it; the same name if it lost its directory
    #[arg(long = "with", value_name = "NAME")]
    new: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    /// The nodes to restart, in this order
    #[arg(required_unless_present = "all")]
    names: Vec<String>,
    /// Restart every node of the topology
    #[arg(long, conflicts_with = "names")]
    all: bool,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print what was done as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct LaterArgs {
    #[arg(hide = true, num_args = 0.., trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

impl Args {
    /// Whether this runs a service, which logs at info.
    pub fn is_service(&self) -> bool {
        matches!(self.verb, None | Some(Verb::Run(_)))
    }
}

pub async fn run(args: Args) -> Done {
    match args.verb {
        Some(Verb::Run(RunArgs { name, world })) => run::run(&name, &world).await,
        Some(Verb::Add(AddArgs { name, change })) => {
            majority::needed(&change.world, &name, change::add(&name, &change)).await?.print(change.json)
        }
        Some(Verb::Remove(RemoveArgs { name, change })) => {
            majority::needed(&change.world, &name, change::remove(&name, &change)).await?.print(change.json)
        }
        Some(Verb::Replace(ReplaceArgs { old, new, change })) => {
            majority::needed(&change.world, &new, change::replace(&old, &new, &change)).await?.print(change.json)
        }
        Some(Verb::Restart(args)) => restart::run(&args).await,
        Some(Verb::Recover(args)) => recover::run(args).await,
        Some(Verb::Compact(_)) => Err(CliError::not_yet("node compact")),
        None => match (args.name, args.rest.first()) {
            (Some(name), None) => run::run(&name, &args.world).await,
            (Some(_), Some(extra)) => {
                Err(CliError::usage(format!("`node` takes one name, not also {extra:?}"), "see `farshore node --help`"))
            }
            (None, _) => Err(CliError::usage("`node` takes the name of a node, or a verb", "see `farshore node --help`")),
        },
    }
}
