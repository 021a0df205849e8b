//! `farshore apply`: makes the running world as declared, step by step. It can be interrupted and repeated at any point: what is left
//! to do is computed from what runs.

use super::node::{ChangeArgs, change, restart};
use super::{console, up};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{bytes, print, print_json, seconds};
use crate::progress::{Progress, Unit};
use crate::topology_file::{World, WorldArgs};
use crate::world::running::Running;
use crate::world::steps::Step;
use crate::world::{begin, process, secrets};
use farshore_types::topology::{RegionSpec, bucket_process};
use farshore_types::{BucketIdentity, RegionChange, RegionId, RegionRecord, Uuid};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::{AdminClient, AdminError};
use rand::Rng;
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_millis(250);
const CALL_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub world: WorldArgs,
    /// Return only when each region that was added, or got another bucket, has a copy of all data
    #[arg(long)]
    pub wait: bool,
    /// Longest wait for a step, such as the removal of a region; repeat the command to wait longer
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    pub timeout: u64,
    /// Print the steps that were carried out as JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
`farshore plan` shows the steps first. Mounts go on, and use a new region's bucket as soon as their machine has its keys. The command can be \
interrupted and repeated.";

pub async fn run(args: Args) -> Done {
    let world = args.world.declared()?;
    let running = Running::look(&world).await?;
    let planned = running.steps(&world.topology)?;
    let progress = Progress::new(Unit::Nothing, args.json);
    let mut change = Change { world, running, progress, args: &args };
    change.begin(&planned)?;
    let mut done = vec![];
    for step in planned {
        change.progress.begin(&step.to_string(), None);
        change.carry_out(&step).await?;
        change.progress.finish();
        if !args.json {
            print(&format!("done: {step}\n"));
        }
        done.push(step);
    }
    change.end_former_servers()?;
    change.running.record.end_change();
    change.running.record.save(&change.world.dir)?;
    let filled = done.iter().filter(|step| step.copies_everything());
    let filled: Vec<RegionSpec> = filled.filter_map(|step| change.world.topology.region(step.region()?).cloned()).collect();
    for region in &filled {
        if args.wait {
            change.filled(region).await?;
        } else if !args.json {
            print(&format!("{} gets a copy of all data now: `farshore lag` shows how far it is\n", region.name));
        }
    }
    change.end_former_servers()?;
    if args.json {
        print_json(&serde_json::json!({ "done": done }));
    } else if done.is_empty() {
        print("the world is as declared\n");
    }
    Ok(EXIT_DONE)
}

/// The change from what runs to what is declared.
struct Change<'a> {
    world: World,
    running: Running,
    progress: Progress,
    args: &'a Args,
}

impl Change<'_> {
    /// Records what is declared, since new processes read it. The ids of new buckets are drawn before anything is started.
    fn begin(&mut self, steps: &[Step]) -> Result<(), CliError> {
        let World { topology, dir } = &self.world;
        let _lock = dir.lock()?;
        let replaced = steps.iter().filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
        let replaced: Vec<(&str, Uuid)> =
            replaced.filter_map(|name| Some((name, self.running.volume.region(name)?.bucket))).collect();
        self.running.record.begin_change(topology, &replaced, || Uuid(rand::rng().random()));
        self.running.record.save(dir)?;
        for region in topology.regions().iter().filter(|region| region.bucket.embedded.is_some()) {
            secrets::ensure(dir, &region.name)?;
        }
        Ok(())
    }

    async fn carry_out(&mut self, step: &Step) -> Result<(), CliError> {
        let change =
            |name: &str| ChangeArgs { world: self.args.world.clone(), timeout: self.args.timeout, json: name.is_empty() };
        match step {
            Step::AddRegion { region } => self.add_region(region).await,
            Step::AddMirror { region } => self.add_mirror(region).await,
            Step::ReplaceBucket { region, .. } => self.replace_bucket(region).await,
            Step::SetWorkers { region, from } => {
                let region = self.id_of(region)?;
                let from = from.iter().map(|name| self.id_of(name)).collect::<Result<_, _>>()?;
                self.change_region(RegionChange::Workers { region, from }).await
            }
            Step::AddNode { node, .. } => change::add(node, &change(node)).await.map(drop),
            Step::RemoveNode { node, .. } => change::remove(node, &change(node)).await.map(drop),
            Step::RestartNodes { .. } => {
                for place in self.world.topology.nodes() {
                    self.progress.say(&place.node.name);
                    restart::restart(&self.world, place).await?;
                }
                Ok(())
            }
            Step::RestartConsole => console::restart(&self.world).await,
            Step::RemoveRegion { region } => self.remove_region(region).await,
        }
    }

    fn region(&self, name: &str) -> &RegionSpec {
        self.world.topology.region(name).expect("the step is about a declared region")
    }

    fn id_of(&self, name: &str) -> Result<RegionId, CliError> {
        let region = self.running.volume.region(name).map(|region| region.id);
        region.ok_or_else(|| CliError::failed(format!("the volume has no region {name} yet"), "repeat the command"))
    }

    async fn change_region(&mut self, change: RegionChange) -> Result<(), CliError> {
        self.running.call(&AdminCall::Region { change }).await?;
        self.running.refresh().await
    }

    /// The identity of the bucket that a region gets, with the uuid that was drawn for it.
    fn identity(&self, region: &str, incarnation: u32) -> Result<BucketIdentity, CliError> {
        let name = &self.running.volume.name;
        let ids = self.running.record.ids(name).and_then(|(_, buckets)| buckets.get(region).copied());
        let bucket = ids.ok_or_else(|| CliError::failed(format!("world.json has no id for the bucket of {region}"), ""))?;
        Ok(BucketIdentity { volume: self.running.volume.uuid, region: region.to_owned(), incarnation, bucket })
    }

    async fn mark(&self, region: &RegionSpec, identity: &BucketIdentity) -> Result<(), CliError> {
        let of = (self.running.volume.name.as_str(), identity);
        begin::mark_bucket(&self.world.dir, &self.world.topology, region, of).await
    }

    async fn add_region(&mut self, name: &str) -> Result<(), CliError> {
        let region = self.region(name).clone();
        up::start_region(&self.world, &region).await?;
        let identity = self.identity(name, 0)?;
        self.mark(&region, &identity).await?;
        self.join(&region, identity.bucket).await
    }

    async fn join(&mut self, region: &RegionSpec, bucket: Uuid) -> Result<(), CliError> {
        // Regions that join later are not known yet. A repeated `apply` adds them.
        let known = |name: &String| self.running.volume.region(name).map(|region| region.id);
        let workers_from = region.workers_from.iter().filter_map(known).collect();
        let (name, address, has_cluster) = (region.name.clone(), region.bucket.url.to_string(), !region.nodes.is_empty());
        self.change_region(RegionChange::Add { name, has_cluster, bucket, address, workers_from }).await
    }

    /// The volume gives the new cluster its number, with which its nodes start. Then the mirror begins with a snapshot or the log.
    async fn add_mirror(&mut self, name: &str) -> Result<(), CliError> {
        let region = self.region(name).clone();
        let identity = self.identity(name, 0)?;
        self.join(&region, identity.bucket).await?;
        let cluster = self.running.volume.region(name).and_then(|region| region.cluster);
        self.running.record.note_cluster(name, cluster.expect("the region has joined with a cluster"));
        self.running.record.save(&self.world.dir)?;
        self.running.record.number(&mut self.world.topology);
        let region = self.region(name).clone();
        up::start_region(&self.world, &region).await?;
        self.mark(&region, &identity).await?;
        let client = AdminClient::new(self.running.volume.name.clone(), CALL_DEADLINE);
        begin::initialize(&client, &region, self.running.record.is_founded(name)).await?;
        begin::follow(&client, &self.world.topology, name, &self.running.volume).await?;
        begin::ready(&client, &region).await?;
        self.running.record.found(&[&region]);
        self.running.record.save(&self.world.dir)
    }

    /// The bucket at the new address may be the present one.
    async fn replace_bucket(&mut self, name: &str) -> Result<(), CliError> {
        let region = self.region(name).clone();
        if region.bucket.embedded.is_some() {
            process::stop_one(&self.world.dir, &bucket_process(name))?;
        }
        up::start_region(&self.world, &region).await?;
        let address = region.bucket.url.to_string();
        let RegionRecord { id, incarnation, bucket, .. } = self.running.volume.region(name).expect("it has a bucket").clone();
        let present = begin::identity_of(&self.running.volume, name);
        if begin::read_identity(&self.world, &region, &self.running.volume.name).await?.as_ref() == Some(&present) {
            self.running.record.keep_bucket(name, bucket);
            return self.change_region(RegionChange::Address { region: id, address }).await;
        }
        let identity = self.identity(name, incarnation.0 + 1)?;
        self.mark(&region, &identity).await?;
        let region = name.to_owned();
        self.running.call(&AdminCall::ReplaceBucket { region, bucket: identity.bucket, address }).await?;
        self.running.refresh().await
    }

    async fn remove_region(&mut self, name: &str) -> Result<(), CliError> {
        let end = Instant::now() + Duration::from_secs(self.args.timeout);
        loop {
            match self.running.ask(&AdminCall::RegionRemove { region: name.to_owned() }).await {
                Ok(_) => break,
                Err(error) if !error.is_transient() => return Err(error.into()),
                Err(error) if Instant::now() >= end => {
                    let what = format!("{name} is not removed within {} s: {error}", self.args.timeout);
                    return Err(CliError::failed(what, "repeat the command to go on"));
                }
                Err(AdminError::NotYet { message, .. }) => self.progress.say(&message),
                Err(error) => self.progress.say(&error.to_string()),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        process::stop_one(&self.world.dir, &bucket_process(name))?;
        self.running.refresh().await
    }

    /// Ends the servers of embedded buckets that were replaced, once nothing is read from them any more.
    fn end_former_servers(&self) -> Result<(), CliError> {
        for region in self.world.topology.regions().iter().filter(|region| region.bucket.embedded.is_none()) {
            if self.running.volume.region(&region.name).is_some_and(|record| record.former.is_empty()) {
                process::stop_one(&self.world.dir, &bucket_process(&region.name))?;
            }
        }
        Ok(())
    }

    /// Waits until a region has a copy of all data, and its former buckets are not needed any more.
    async fn filled(&mut self, region: &RegionSpec) -> Result<(), CliError> {
        let observer = self.world.observer(None)?;
        self.progress.begin(&format!("copying to {}", region.name), None);
        loop {
            let view = observer.poll_lag().await;
            let line = view.regions.iter().find(|line| line.region == region.name);
            let complete = line.filter(|line| line.recoverable.is_some() && line.blocks_behind == Some(0));
            if complete.is_some() {
                self.running.refresh().await?;
            }
            let is_let_go = self.running.volume.region(&region.name).is_none_or(|record| record.former.is_empty());
            if let Some(line) = complete.filter(|_| is_let_go) {
                self.progress.finish();
                if !self.args.json {
                    print(&format!("{} has every block up to entry {}\n", line.region, line.recoverable.unwrap_or_default()));
                }
                return Ok(());
            }
            if let Some(line) = line {
                let left = |figure: Option<u64>| figure.map_or_else(|| "?".to_owned(), bytes);
                let since = line.data_seconds_behind.map(|age| format!(", {} behind", seconds(age))).unwrap_or_default();
                self.progress.say(&format!("{} left{since}", left(line.bytes_behind)));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
