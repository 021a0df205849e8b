//! `farshore node recover`: makes a cluster from one node whose peers are lost, and starts an epoch there (decision 0099).
//!
//! The command looks at all nodes and buckets, claims a generation in the buckets, and gives it to the node, which does the rest by itself.

mod claims;
mod plan;

use crate::commands::up;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{note, print, print_json};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use crate::world::process;
use claims::Claims;
use farshore_control::Deployment;
use farshore_control::deployment::hosts;
use farshore_control::observe::addresses;
use farshore_types::topology::{NodeInRegion, RegionSpec, nearest};
use farshore_types::{LogIndex, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use farshore_wire::handover::{HandoverCall, Standing};
use farshore_wire::recovery::{Survivor, first_epoch};
use futures::future::join_all;
use plan::{Ahead, Situation};
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node or a bucket may take to answer before it counts as silent.
const PATIENCE: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(200);

pub const HELP: &str = "\
Begin with --dry-run: it shows what the node has and what may be lost, and prints the command. A recovery cannot be undone. The node becomes \
the only member of its cluster and the volume's primary; `farshore node add` then makes it three again. The command can be interrupted and \
repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The node that has survived
    name: String,
    /// Only say what would be kept, and what may be lost
    #[arg(long)]
    dry_run: bool,
    /// A silent node, region or bucket (`bucket-REGION`) of which you know that it serves nobody; each one must be named
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    confirm_dead: Vec<String>,
    /// Go on although another region is the primary, or another node or region has more entries
    #[arg(long)]
    force: bool,
    /// Longest wait for the node; repeat the command to wait longer
    #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = crate::moment::duration)]
    timeout: Duration,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    volume: String,
    region: String,
    node: String,
    dry_run: bool,
    /// Whether this command has recovered the cluster, or finished its recovery.
    changed: bool,
    /// The epoch of the recovery.
    epoch: u64,
    /// The last entry that the node had when the command began, and its time.
    last_index: LogIndex,
    last_time: String,
    /// The members that the recovery takes out.
    removed: Vec<String>,
    /// The names that `--confirm-dead` must have.
    silent: Vec<String>,
    ahead: Vec<Ahead>,
}

pub async fn run(args: Args) -> Done {
    let mend = "the node finishes what it has begun; see `farshore status`, or repeat the command".to_owned();
    tokio::select! {
        done = Box::pin(recover(&args)) => done.map(|()| EXIT_DONE),
        interrupted = shutdown::interrupted() => Err(CliError { mend, ..interrupted }),
    }
}

async fn recover(args: &Args) -> Result<(), CliError> {
    let world = args.world.location().running()?;
    let node = world.topology.node(&args.name).ok_or_else(|| {
        let near = nearest(&args.name, world.topology.nodes().map(|member| member.node.name.as_str()));
        let mend = near.map_or_else(|| "`farshore status` shows the nodes".to_owned(), |near| format!("did you mean {near:?}?"));
        CliError::usage(format!("the topology has no node {:?}", args.name), mend)
    })?;
    start_here(&world, node).await?;
    let nodes = Nodes { quick: world.admin(PATIENCE)?, patient: world.admin(args.timeout.max(PATIENCE))? };
    let survivor = nodes.survivor(&node.node.address()).await?;
    let mut report = Report {
        volume: survivor.volume.name.clone(),
        region: node.region.name.clone(),
        node: args.name.clone(),
        dry_run: args.dry_run,
        changed: false,
        epoch: first_epoch(survivor.generation),
        last_index: survivor.standing.applied,
        last_time: rfc3339(survivor.time.0),
        removed: survivor.others.iter().map(|other| other.name.clone()).collect(),
        silent: vec![],
        ahead: vec![],
    };
    if survivor.generation > 0 && survivor.others.is_empty() && !survivor.is_unfinished {
        let text = format!("{} is recovered already, since epoch {}\n{}", report.node, report.epoch, next_steps(&report));
        show(args, &report, &text);
        return Ok(());
    }
    let mut generation = survivor.generation;
    if !survivor.is_unfinished {
        let (situation, claims) = nodes.look(&world, node, survivor).await?;
        situation.check(args.force)?;
        generation = situation.generation(claims.highest)?;
        (report.epoch, report.silent, report.ahead) = (first_epoch(generation), situation.silent(), situation.ahead());
        if !args.dry_run {
            situation.check_confirmed(&args.confirm_dead)?;
            claims.claim(generation, &args.name).await?;
        }
    }
    if !args.dry_run {
        nodes.order(node, generation, args).await?;
        report.changed = true;
    }
    show(args, &report, &render(&report, args.force));
    Ok(())
}

fn show(args: &Args, report: &Report, text: &str) {
    if args.json { print_json(report) } else { print(text) }
}

/// Starts the node and its region's embedded bucket, if they belong to this machine. `farshore up` would start the lost nodes too.
async fn start_here(world: &Deployment, node: NodeInRegion<'_>) -> Result<(), CliError> {
    let name = &node.node.name;
    let has_directory = world.dir.node(name).join(farshore_primary::boot::IDENTITY).exists();
    if hosts::has_hosts(world)? || !has_directory || process::alive(&world.dir, name).is_some() {
        return Ok(());
    }
    note(&format!("{name} does not run, so this command starts it"));
    up::start_bucket(world, node.region).await?;
    up::start_node(world, name).await
}

/// Calls nodes, whether their clusters have a leader or not.
struct Nodes {
    quick: AdminClient,
    /// For the calls in which a node reads its log.
    patient: AdminClient,
}

impl Nodes {
    async fn survivor(&self, address: &str) -> Result<Survivor, CliError> {
        let mend = "name a node that has its directory, and start it on its host; `farshore status` shows the nodes";
        self.quick.health(address).await.map_err(|error| CliError::failed(error.to_string(), mend))?;
        match self.patient.call(address, &AdminCall::Survivor).await {
            Ok(AdminAnswer::Survivor(survivor)) => Ok(*survivor),
            Ok(other) => Err(unexpected(address, &other).into()),
            Err(error) => Err(CliError::failed(error.to_string(), "the node must have its directory, and run this version")),
        }
    }

    /// The standing of a region's leader, or else that of its most up-to-date node.
    async fn standing(&self, region: &RegionSpec) -> Option<Standing> {
        let (call, addresses) = (AdminCall::Handover { step: HandoverCall::Standing { heard: None } }, addresses(region));
        let answers = join_all(addresses.iter().map(|address| self.quick.call(address, &call))).await;
        let standings = answers.into_iter().filter_map(|answer| match answer {
            Ok(AdminAnswer::Standing(standing)) => Some(*standing),
            _ => None,
        });
        standings.max_by_key(|node| (node.leader.is_some(), node.newest.rank(), node.applied))
    }

    /// Asks the survivor's peers, the other clusters and all buckets at once. Changes nothing.
    async fn look(
        &self,
        world: &Deployment,
        node: NodeInRegion<'_>,
        survivor: Survivor,
    ) -> Result<(Situation, Claims), CliError> {
        let answering = survivor.others.iter().filter(|other| other.answers == Some(true));
        let peers = answering.map(|peer| async { Some((peer.name.clone(), self.survivor(&peer.address).await.ok()?.standing)) });
        let others = world.topology.clusters().filter(|region| region.name != node.region.name);
        let regions = others.map(|region| async { (region.name.clone(), self.standing(region).await) });
        let (peers, regions, claims) =
            tokio::join!(join_all(peers), join_all(regions), Claims::read(world, &survivor.volume.name));
        let situation = Situation {
            node: node.node.name.clone(),
            region: node.region.name.clone(),
            peers: peers.into_iter().flatten().collect(),
            regions,
            silent_buckets: claims.silent.clone(),
            survivor,
        };
        Ok((situation, claims))
    }

    /// Repeats the order until the node has started its epoch.
    async fn order(&self, node: NodeInRegion<'_>, generation: u32, args: &Args) -> Result<(), CliError> {
        let (address, end) = (node.node.address(), Instant::now() + args.timeout);
        let progress = Progress::new(Unit::Nothing, args.json);
        progress.begin(&format!("recovering {}", args.name), None);
        loop {
            match self.patient.call(&address, &AdminCall::Recover { generation }).await {
                Ok(_) => return Ok(()),
                Err(error) if !error.is_transient() => return Err(error.into()),
                Err(error) if Instant::now() >= end => {
                    let what = format!("the recovery is not finished: {error}");
                    return Err(CliError::failed(what, "the node goes on by itself; repeat the command to wait for it"));
                }
                Err(error) => progress.set_message(&error.to_string()),
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

fn render(report: &Report, force: bool) -> String {
    let Report { volume, region, node, epoch, last_index, last_time, .. } = report;
    let (is, are) = if report.dry_run { ("would be", "would be") } else { ("is", "are") };
    let mut text = format!("{node} {is} the only node of {region}, and the primary of {volume} in epoch {epoch}\n");
    if !report.removed.is_empty() {
        text += &format!("these nodes {are} taken out for good: {}\n", report.removed.join(", "));
    }
    text += &format!(
        "kept: all entries up to {last_index}, of {last_time}\n\
         may be lost: whatever the other nodes committed after that, also revocations of tokens; files that they removed \
         come back, and may lack blocks\n"
    );
    for Ahead { name, entries, .. } in &report.ahead {
        text += &format!("lost for certain: the further entries that {name} has, at least {entries}\n");
    }
    if !report.dry_run {
        return text + &next_steps(report);
    }
    let confirm = if report.silent.is_empty() { String::new() } else { format!(" --confirm-dead {}", report.silent.join(",")) };
    format!("{text}nothing was changed; next: farshore node recover {node}{confirm}{}\n", if force { " --force" } else { "" })
}

fn next_steps(Report { volume, .. }: &Report) -> String {
    format!(
        "next: give two nodes of the topology empty directories, and run `farshore node add NAME` for each\n\
         then: farshore heal {volume}; farshore token list; farshore manifest show {volume}\n"
    )
}
