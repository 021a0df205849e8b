//! `farshore node`: runs one metadata node, and changes which nodes a region's cluster has.

mod invitations;
mod logs;
mod recover;
mod run;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print_json, print_outcome};
use farshore_control::Deployment;
use farshore_control::members::MembersChanged;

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
    /// Print an invitation, with which one further host joins as a node
    #[command(after_help = invitations::INVITE_HELP)]
    Invite(invitations::InviteArgs),
    /// Make this machine a node of the deployment that has invited it
    #[command(after_help = invitations::JOIN_HELP)]
    Join(invitations::JoinArgs),
    /// List the invitations, and who has used them
    Invitations {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Revoke an invitation that has not been used
    Revoke {
        /// Its id, or the name of its node
        id: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Add a node that the topology declares to its region's cluster
    Add(AddArgs),
    /// Remove a node from its cluster for good
    Remove(RemoveArgs),
    /// Replace a node by another one
    Replace(ReplaceArgs),
    /// Restart nodes one after another; each hands over leadership first
    Restart(RestartArgs),
    /// Print the last lines that a running node has logged
    Logs(logs::Args),
    /// Make a cluster from one node, after a majority of its nodes is lost for good
    #[command(after_help = recover::HELP)]
    Recover(recover::Args),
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
struct ChangeArgs {
    #[command(flatten)]
    world: DeploymentArgs,
    /// Longest wait for the node to catch up; repeat the command to wait longer
    #[arg(id = "timeout", long = "timeout", value_name = "DURATION", default_value = "1h", value_parser = crate::moment::duration)]
    _timeout: std::time::Duration,
    /// Print what was done as JSON
    #[arg(long)]
    json: bool,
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
    /// The node that takes its place, as the topology names it; the same name if it lost its directory. A standby node also gets that place in the topology's file
    #[arg(long = "with", value_name = "NAME")]
    new: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, clap::Args)]
struct RestartArgs {
    /// The nodes to restart, in this order
    #[arg(required_unless_present = "all")]
    names: Vec<String>,
    /// Restart every node of the topology, and then its declared workers
    #[arg(long, conflicts_with = "names")]
    all: bool,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print what was done as JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Whether this runs a service, which logs at info.
    pub fn is_service(&self) -> bool {
        matches!(self.verb, None | Some(Verb::Run(_)))
    }
}

impl ChangeArgs {
    fn deployment(&self) -> Result<Deployment, CliError> {
        Ok(self.world.location_for(self.json).declared()?)
    }

    fn show(&self, changed: &MembersChanged) -> Done {
        print_outcome(changed, self.json);
        Ok(EXIT_DONE)
    }
}

async fn restart(args: &RestartArgs) -> Done {
    let deployment = args.world.location_for(args.json).running()?;
    let restarts = deployment.restart_nodes((!args.all).then_some(&args.names[..])).await?;
    if args.json {
        print_json(&restarts);
    }
    Ok(EXIT_DONE)
}

pub async fn run(args: Args) -> Done {
    match args.verb {
        Some(Verb::Run(RunArgs { name, world })) => run::run(&name, &world).await,
        Some(Verb::Invite(args)) => invitations::invite(args).await,
        Some(Verb::Join(args)) => invitations::join(args).await,
        Some(Verb::Invitations { json, world }) => invitations::list(&world, json).await,
        Some(Verb::Revoke { id, world }) => invitations::revoke(&world, &id).await,
        Some(Verb::Add(AddArgs { name, change })) => change.show(&change.deployment()?.add_node(&name).await?),
        Some(Verb::Remove(RemoveArgs { name, change })) => change.show(&change.deployment()?.remove_node(&name).await?),
        Some(Verb::Replace(ReplaceArgs { old, new, change })) => {
            change.show(&change.deployment()?.replace_node(&old, &new).await?)
        }
        Some(Verb::Restart(args)) => restart(&args).await,
        Some(Verb::Logs(args)) => logs::run(args).await,
        Some(Verb::Recover(args)) => recover::run(args).await,
        None => match (args.name, args.rest.first()) {
            (Some(name), None) => run::run(&name, &args.world).await,
            (Some(_), Some(extra)) => {
                Err(CliError::usage(format!("`node` takes one name, not also {extra:?}"), "see `farshore node --help`"))
            }
            (None, _) => Err(CliError::usage("`node` takes the name of a node, or a verb", "see `farshore node --help`")),
        },
    }
}
