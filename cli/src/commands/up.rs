//! `farshore up`: starts what is missing of a world, and returns when all of it is healthy.
//!
//! Everything is checked before anything is started. Repeating the command is no error and starts only what is missing.

use crate::deployment_args::DeploymentArgs;
use crate::deployment_args::PreflightArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{note, print, print_json, try_print};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use crate::world::host;
use crate::world::ports;
use crate::world::process::{self, ProcessSpec};
use farshore_control::Deployment;
use farshore_control::Directory;
use farshore_control::internal::deployment::bootstrap;
use farshore_control::internal::deployment::hosts;
use farshore_control::internal::deployment::record::{Change, Record};
use farshore_control::internal::deployment::secrets;
use farshore_control::internal::deployment::tls;
use farshore_control::internal::enrollment::Host;
use farshore_control::internal::observe::why_not_serving;
use farshore_control::supervisor::Process;
use farshore_types::Uuid;
use farshore_types::counted;
use farshore_types::name::quoted;
use farshore_types::topology::{CONSOLE_PROCESS, RegionSpec, Topology, worker_process};
use farshore_wire::admin::AdminAnswer;
use rand::Rng;
use serde::Serialize;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

/// How long a started process may take to answer.
const HEALTHY_MAX: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(50);
const PROBE_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Start only the processes of this region, and the primary's region first. The exit code is 0 once this region's cluster runs, even if the volume does not serve yet; a note then says why
    #[arg(long)]
    pub region: Option<String>,
    /// Stay in the foreground, and stop everything on Ctrl-C
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    /// Print what runs as JSON
    #[arg(long)]
    pub json: bool,
}

/// The result of `up`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub world: String,
    pub dir: String,
    pub started: Vec<String>,
    pub running: Vec<String>,
    pub console: Option<String>,
    pub volumes: Vec<String>,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().declared()?;
    if world.dir.destroying().exists() {
        note(
            "a `destroy` of the last volume was interrupted or has ended: repeat it, or remove the rest with `farshore down --purge`",
        );
    }
    if let Some(host) = Host::load(&world.dir)? {
        return start_host(&args, &host, &world).await;
    }
    let mut regions = world.regions(args.region.as_deref())?;
    if let Some(record) = Record::load(&world.dir)?.filter(Record::is_changing) {
        note("an `apply` was interrupted: repeat `farshore apply` to finish it");
        // A new cluster gets its number only from `apply`, so `up` skips it.
        regions.retain(|region| region.nodes.is_empty() || record.is_founded(&region.name));
    }
    args.preflight.get().run(&world, &regions, &[]).await?;
    let only = args.region.as_ref().map(|_| processes(&world.topology, &regions));
    // Taken before anything starts, so that an early Ctrl-C is not lost.
    let mut interrupted = std::pin::pin!(shutdown::interrupted());
    let before = if args.foreground { vec![] } else { process::running(&world.dir) };
    let progress = Progress::new(Unit::Steps, args.json);
    let report = tokio::select! {
        report = bring_up(&world, &regions, &progress) => report?,
        interrupted = &mut interrupted => {
            drop(progress);
            let stopped = process::stop_soon(&world.dir, &before)?;
            let count = stopped.stopped.len() + stopped.killed.len();
            let mend = format!("it had started {}, now stopped again; repeat the command to go on", counted(count, "process"));
            return Err(CliError { mend, ..interrupted });
        }
    };
    drop(progress);
    // In the foreground the command must survive a closed stdout, so that it can stop the world at its end.
    let print = if args.foreground { try_print } else { print };
    if args.json {
        print_json(&report);
    } else {
        let named = args.world.dir.is_some() || args.world.topology.is_some();
        print(&summary(&report, named.then(|| world.dir.root())));
    }
    // One region can be started while the primary's is down, so this is no failure. `bring_up` has seen that its own cluster is ready.
    if args.region.is_some()
        && let Some(why) = outage(&world).await
    {
        note(&format!("note: the region runs, but the volume does not serve: {why}"));
    }
    if args.region.is_none() {
        world.note_missing_workers().await;
    }
    if args.foreground {
        if !args.json {
            print("Ctrl-C stops everything, and unmounts what is mounted here\n");
        }
        interrupted.await;
        super::down::stop(&world.dir, only.as_deref(), true, false)?;
    }
    Ok(EXIT_DONE)
}

/// On one of several hosts, starts only the processes of this one.
async fn start_host(args: &Args, own: &Host, world: &Deployment) -> Done {
    if args.foreground || args.region.is_some() {
        return Err(CliError::usage(
            "on one of several hosts, `up` starts that host's processes",
            "leave --foreground and --region out",
        ));
    }
    let names = host::processes(own, world)?.into_iter().map(|spec| spec.name);
    let (running, started) = names.partition(|name| process::alive(&world.dir, name).is_some());
    start_on_host(own, world).await?;
    let volumes = world.topology.volumes().iter().map(|volume| volume.name.clone()).collect();
    let console = world
        .topology
        .console
        .filter(|_| own.runs_console(&world.topology))
        .map(|address| super::console::link(&world.dir, address, false));
    let (name, dir) = (world.topology.name.clone(), world.dir.root().display().to_string());
    let report = Report { world: name, dir, started, running, console: console.transpose()?, volumes };
    if args.json {
        print_json(&report)
    } else {
        print(&summary(&report, None))
    }
    Ok(EXIT_DONE)
}

/// Starts the processes of a host, and waits until they answer.
pub async fn start_on_host(own: &Host, world: &Deployment) -> Result<(), CliError> {
    host::start(own, world)?;
    if own.has_units {
        let fix = format!("`journalctl -u farshore-node@{}` says why; then repeat the command", own.node);
        return Ok(hosts::await_node(world, world.node(&own.node)?)
            .await
            .map_err(|error| farshore_control::Error { fix, ..error })?);
    }
    for spec in host::processes(own, world)? {
        healthy(world, &spec, None).await?;
    }
    Ok(())
}

/// Why the volume does not serve; `None` if it does.
async fn outage(world: &Deployment) -> Option<String> {
    why_not_serving(&world.observer(None).ok()?.poll_lag().await)
}

/// `dir`: the world's directory, if other commands do not find it by themselves.
fn summary(report: &Report, dir: Option<&Path>) -> String {
    let mut text = format!(
        "deployment {}: {} started, {} running already; in {}\n",
        report.world,
        counted(report.started.len(), "process"),
        report.running.len(),
        report.dir
    );
    if let Some(console) = &report.console {
        text.push_str(&format!("console  {console}\n"));
    }
    let dir = dir.map(|dir| format!(" --dir {}", quoted(dir.as_os_str().as_bytes()))).unwrap_or_default();
    for volume in &report.volumes {
        text.push_str(&format!(
            "volume   {volume}: mkdir -p ./{volume} && farshore mount {volume} ./{volume} --background{dir}\n"
        ));
    }
    text
}

/// Starts what is missing of these regions, waits until it is healthy, and initialises them.
pub async fn bring_up(world: &Deployment, regions: &[&RegionSpec], progress: &Progress) -> Result<Report, CliError> {
    let Deployment { topology, dir, .. } = world;
    let specs = processes(topology, regions);
    let is_ours = |name: &str| specs.iter().any(|spec| spec.name == name);
    dir.check_not_foreign()?;
    let known = Record::load(dir)?;
    if known.as_ref().is_some_and(Record::has_hosts) {
        return Err(CliError::usage("the nodes of this deployment run on their own hosts", "start them there with `systemctl`"));
    }
    let change = known.as_ref().map(|record| record.change(dir, topology)).transpose()?;
    let lock = dir.lock()?;
    ports::check_free(topology, |name| !is_ours(name) || process::alive(dir, name).is_some())?;
    let mut record = match known {
        Some(mut record) => {
            if change == Some(Change::Nodes) {
                record.declare(topology);
                record.save(dir)?;
            }
            record
        }
        None => {
            let record = Record::draw(topology, || Uuid(rand::rng().random()));
            // The record comes first: a directory with anything else in it belongs to somebody else.
            record.save(dir)?;
            record
        }
    };
    dir.create()?;
    tls::ensure(dir, topology)?;
    for region in topology.regions().iter().filter(|region| region.bucket.embedded.is_some()) {
        secrets::ensure(dir, &region.name)?;
    }
    super::console::record_origin(world)?;
    let (mut report, mut children) = start_missing(dir, &specs)?;
    progress.begin("starting", Some(specs.len() as u64 + 1));
    for spec in &specs {
        progress.set_message(&spec.name);
        healthy(world, spec, children.iter_mut().find(|(name, _)| *name == spec.name).map(|(_, child)| child)).await?;
        progress.advance(1);
    }
    progress.set_message("the clusters");
    if let Err(error) = bootstrap::bootstrap(world, &mut record, regions).await {
        let was_founded = topology.clusters().any(|region| record.is_founded(&region.name));
        let why = if was_founded { outage(world).await } else { None };
        return Err(CliError { mend: why.into_iter().chain([error.fix.clone()]).collect::<Vec<_>>().join("\n"), ..error.into() });
    }
    if record.found(regions) {
        record.save(dir)?;
    }
    drop(lock);
    world.start_former_buckets(regions).await?;
    world.add_standby_nodes(regions).await?;
    report.world = topology.name.clone();
    report.dir = dir.root().display().to_string();
    report.console = topology
        .console
        .filter(|_| is_ours(CONSOLE_PROCESS))
        .map(|address| super::console::link(dir, address, false))
        .transpose()?;
    report.volumes = topology.volumes().iter().map(|volume| volume.name.clone()).collect();
    Ok(report)
}

/// The processes of these regions, in the order in which they start. The console belongs to the topology's first region.
pub fn processes(topology: &Topology, regions: &[&RegionSpec]) -> Vec<ProcessSpec> {
    let mut all = Vec::new();
    for region in regions.iter().filter(|region| region.bucket.embedded.is_some()) {
        all.push(Process::Bucket(region.name.clone()));
    }
    all.extend(
        regions
            .iter()
            .flat_map(|region| topology.running_sets_of(region))
            .flat_map(|(_, set)| set.members())
            .map(|node| Process::Node(node.name.clone())),
    );
    if topology.console.is_some() && regions.first().copied() == topology.regions().first() {
        all.push(Process::Console);
    }
    let workers = regions.iter().filter(|region| topology.has_worker(&region.name)).map(|region| worker_of(&region.name));
    all.iter().map(spec_of).chain(workers).collect()
}

/// A region's declared worker.
pub fn worker_of(region: &str) -> ProcessSpec {
    ProcessSpec { name: worker_process(region), verb: vec!["worker".into(), "--declared".into(), region.into()] }
}

/// The name of a process, and the verb that it runs.
pub fn spec_of(process: &Process) -> ProcessSpec {
    let verb = match process {
        Process::Node(name) => vec!["node".into(), "run".into(), name.clone()],
        Process::Bucket(region) => vec!["bucket".into(), region.clone()],
        Process::Console => vec!["console".into()],
    };
    ProcessSpec { name: process.name(), verb }
}

type Children = Vec<(String, Child)>;

/// Starts those of the processes that do not run, and waits until all of them answer.
pub async fn start(world: &Deployment, specs: &[ProcessSpec]) -> Result<(), CliError> {
    let (_, mut children) = start_missing(&world.dir, specs)?;
    let mut outcome = Ok(());
    for spec in specs {
        let child = children.iter_mut().find(|(name, _)| *name == spec.name).map(|(_, child)| child);
        outcome = healthy(world, spec, child).await;
        if outcome.is_err() {
            break;
        }
    }
    // The caller may be the console, which outlives these processes. They would remain as zombies if nobody waited for them.
    for (_, mut child) in children {
        std::thread::spawn(move || child.wait());
    }
    outcome
}

fn start_missing(dir: &Directory, specs: &[ProcessSpec]) -> Result<(Report, Children), CliError> {
    let mut report = Report::default();
    let mut children = Vec::new();
    for spec in specs {
        if process::alive(dir, &spec.name).is_some() {
            report.running.push(spec.name.clone());
            continue;
        }
        children.push((spec.name.clone(), process::start(dir, spec)?));
        report.started.push(spec.name.clone());
    }
    Ok((report, children))
}

/// Waits until a process answers. If it does not, the error names it and shows the end of its log.
async fn healthy(world: &Deployment, spec: &ProcessSpec, mut child: Option<&mut Child>) -> Result<(), CliError> {
    let dir = &world.dir;
    let wait = world.context.wait(format!("{} to start", spec.name), world.context.patience(HEALTHY_MAX));
    loop {
        let Some(why) = silence(world, spec).await? else { return Ok(()) };
        // `try_wait` also reaps a child that has ended.
        let status = child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        let gone = status.is_some() || process::alive(dir, &spec.name).is_none();
        if gone || wait.pause(why, POLL_EVERY).await.is_err() {
            let how = match status {
                Some(status) => format!("ended ({status})"),
                None if gone => "ended".to_owned(),
                None => format!("does not answer: {}", wait.expired()),
            };
            let mend = format!(
                "fix that and repeat the command; `farshore down` stops the rest\n{}",
                process::tail(&dir.log(&spec.name))
            );
            return Err(CliError::failed(format!("{} {how}", spec.name), mend));
        }
    }
}

/// Why a process does not answer; `None` if it does. A node must report its health; any other process must accept a connection.
async fn silence(world: &Deployment, spec: &ProcessSpec) -> Result<Option<String>, CliError> {
    if let Some(member) = world.topology.node(&spec.name) {
        // Any volume of the node's region will do, but not one that is still to be created.
        let created = world.created_volumes(Some(&member.region.name))?.into_iter().next();
        let first = world.topology.volumes_in(&member.region.name).next().map(|volume| volume.name.as_str());
        let part = created.map_or_else(|| world.for_volume(first), Ok)?;
        let call = hosts::probe_of(&world.topology, &spec.name);
        return Ok(match part.admin(PROBE_DEADLINE)?.call(&member.node.address(), &call).await {
            Ok(AdminAnswer::Health(health)) => {
                (health.name != spec.name).then(|| format!("{} answers at its address", health.name))
            }
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        });
    }
    match world.topology.listeners().into_iter().find(|listener| listener.process == spec.name) {
        Some(listener) => Ok(connect(listener.address).await.err().map(|error| format!("{}: {error}", listener.address))),
        None => Ok(None),
    }
}

async fn connect(address: SocketAddr) -> std::io::Result<()> {
    tokio::time::timeout(PROBE_DEADLINE, tokio::net::TcpStream::connect(address)).await?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_that_it_prints_names_the_directory_where_others_would_not_find_it() {
        let report = Report { volumes: vec!["demo".into()], ..Report::default() };
        assert!(summary(&report, None).ends_with("mkdir -p ./demo && farshore mount demo ./demo --background\n"));
        assert!(summary(&report, Some(Path::new("/a b"))).ends_with(" --background --dir '/a b'\n"));
    }

    #[test]
    fn a_world_of_two_regions_is_eleven_processes() {
        let topology = Topology::parse(farshore_control::internal::deployment::DEFAULT_TOPOLOGY, "t").unwrap();
        let regions: Vec<&RegionSpec> = topology.regions().iter().collect();
        let names = |regions| processes(&topology, regions).into_iter().map(|spec| spec.name).collect::<Vec<_>>();
        let all = ["bucket-us-east", "bucket-eu-west", "use-a", "use-b", "use-c", "euw-a", "euw-b", "euw-c", "console"];
        assert_eq!(names(&regions), [&all[..], &["worker-us-east", "worker-eu-west"]].concat());
        assert_eq!(names(&regions[..1]), ["bucket-us-east", "use-a", "use-b", "use-c", "console", "worker-us-east"]);
        assert_eq!(names(&regions[1..]), ["bucket-eu-west", "euw-a", "euw-b", "euw-c", "worker-eu-west"]);
        let data_region = include_str!("../../../base/types/src/topology/data-region.toml");
        let text = [farshore_control::internal::deployment::DEFAULT_TOPOLOGY, data_region].concat();
        let topology = Topology::parse(&text, "t").unwrap();
        let third = processes(&topology, &[topology.region("gcp-us").unwrap()]);
        assert_eq!(third.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>(), ["bucket-gcp-us"]);
    }
}
