//! `farshore apply`: reconciles the running world with the declared topology, step by step. The command can be interrupted and repeated at
//! any point, because it computes the remaining steps from what runs.

use super::node::{ChangeArgs, change, restart};
use super::{console, up};
use crate::deployment_args::DeploymentArgs;
use crate::deployment_args::PreflightArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{note, print, print_json};
use crate::progress::{Progress, Unit};
use crate::world::ports;
use crate::world::process;
use farshore_control::Deployment;
use farshore_control::backup::moving::{move_backup, withdraw_ended, withdraw_moments};
use farshore_control::deployment::bootstrap;
use farshore_control::deployment::dir::DirectoryLock;
use farshore_control::deployment::filling;
use farshore_control::deployment::hosts;
use farshore_control::deployment::record::Record;
use farshore_control::deployment::running::Running;
use farshore_control::deployment::secrets;
use farshore_control::deployment::steps::{Step, is_at, relied_on};
use farshore_control::observe::addresses;
use farshore_types::topology::{RegionSpec, bucket_process};
use farshore_types::{BucketIdentity, RegionChange, RegionId, RegionRecord, Uuid};
use farshore_wire::admin::AdminCall;
use rand::Rng;
use std::time::Duration;

/// How long a mirror that is to leave may be without a leader; an election takes much less.
const RETIRE_WITHIN: Duration = Duration::from_secs(20);

/// Options of every command that changes a running world.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Return only when each region that was added, or got another bucket, has a copy of all data
    #[arg(long)]
    pub wait: bool,
    /// Longest wait for a step, such as the removal of a region, and for the copies of --wait; repeat the command to wait longer
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = crate::moment::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The bucket of this region has lost its content, and is to begin anew at the same URL
    #[arg(long, value_name = "REGION")]
    pub lost: Vec<String>,
    /// The nodes of this mirror will never run again, so it is removed without being asked
    #[arg(long, value_name = "REGION")]
    pub destroyed: Vec<String>,
    #[command(flatten)]
    pub options: Options,
}

pub const HELP: &str = "\
`farshore plan` shows the steps first. Mounts go on, and use a new region's bucket as soon as their machine has its keys. The command can be \
interrupted and repeated. On nodes that run on their own hosts and have no volume yet, it founds the world.";

pub async fn run(args: Args) -> Done {
    let mut world = args.options.world.location().declared()?;
    if hosts::adopt(&mut world).await? {
        return Change::plan(world, &args).await?.make().await;
    }
    args.options.preflight.get().run(&world, &world.regions(None)?, &[]).await?;
    hosts::bootstrap(&world).await?;
    let volume = &world.volume(None)?.name;
    if args.options.json {
        print_json(&serde_json::json!({ "founded": volume, "done": [] }));
    } else {
        print(&format!(
            "the clusters and the volume {volume} are founded\nnext: farshore token create {volume} --read-write --out FILE\n"
        ));
    }
    Ok(EXIT_DONE)
}

/// The change from what runs to what is declared.
pub struct Change<'a> {
    world: Deployment,
    running: Running,
    pub steps: Vec<Step>,
    progress: Progress,
    args: &'a Args,
    /// The lock on changes, held from planning until the steps are done.
    lock: Option<DirectoryLock>,
}

impl<'a> Change<'a> {
    /// Finds the steps, and checks all that they depend on. Changes nothing.
    pub async fn plan(world: Deployment, args: &'a Args) -> Result<Change<'a>, CliError> {
        let lock = world.dir.exists().then(|| world.dir.lock_for_change()).transpose()?;
        let running = Running::load(&world).await?;
        running.check_not_frozen().await?;
        let steps = running.steps(&world, &args.lost)?;
        // The witness must be dropped before a lost cluster can be removed, so the restart that drops the witness skips that cluster.
        let drops_witness = running.topology.witness().is_some() && world.topology.witness().is_none();
        let may_stay = |region: &RegionSpec| drops_witness && region.name != running.primary;
        if let Some(stays) = world.topology.clusters().find(|region| args.destroyed.contains(&region.name) && !may_stay(region)) {
            let what = format!("--destroyed: the topology still declares nodes in {}", stays.name);
            return Err(CliError::usage(what, "remove them from the file first"));
        }
        // The floors do not reflect that a bucket was emptied, so its identity is checked (law 12).
        for region in relied_on(&steps, &running.primary) {
            let wait = world.context.wait(format!("the bucket of {region}"), world.context.patience(Duration::MAX));
            let why = match wait.attempt(running.has_present_bucket(&world.dir, &running.topology, region)).await? {
                Ok(true) => continue,
                Ok(false) => "it has lost its identity".to_owned(),
                Err(error) => error.what,
            };
            let what = format!("a region is removed only while the bucket of {region} works: {why}");
            return Err(CliError::failed(what, "mend or replace that bucket first, as runbooks/bucket-replaced.md says"));
        }
        let fresh: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
        args.options.preflight.get().run(&world, &world.regions(None)?, &fresh).await?;
        let known = running.topology.listeners();
        let is_known = |name: &str| running.record.has_hosts() || known.iter().any(|listener| listener.process == name);
        ports::check_free(&world.topology, |name| is_known(name) || process::alive(&world.dir, name).is_some())?;
        Ok(Change { world, running, steps, progress: Progress::new(Unit::Nothing, args.options.json), args, lock })
    }

    /// Carries out the steps.
    pub async fn make(mut self) -> Done {
        let Options { json, wait, timeout, .. } = self.args.options;
        let print_step = |line: String| {
            if !json {
                print(&(line + "\n"))
            }
        };
        let steps = std::mem::take(&mut self.steps);
        self.begin(&steps)?;
        self.tidy(&steps)?;
        for (done, step) in steps.iter().enumerate() {
            self.progress.begin(&step.to_string(), None);
            self.execute(step).await?;
            self.tidy(&steps[done + 1..])?;
            self.progress.finish();
            self.world.context.next_step();
            print_step(format!("done: {step}"));
        }
        withdraw_ended(&self.world, &self.running.topology).await;
        if self.running.record.has_hosts() {
            hosts::publish(&self.world).await?;
        }
        self.running.record.end_change();
        self.running.record.save(&self.world.dir)?;
        self.lock = None;
        let changed: Vec<&str> = steps.iter().filter(|step| step.copies_everything()).filter_map(Step::region).collect();
        if wait {
            for region in filling::wait(&self.world, &mut self.running, &changed, timeout).await? {
                print_step(format!("{region} has a copy of all data"));
            }
            // Another command may have changed the world meanwhile, and then tidies up itself.
            if let Ok(_lock) = self.world.dir.lock_for_change()
                && Record::load(&self.world.dir)?.as_ref() == Some(&self.running.record)
            {
                self.tidy(&[])?;
            }
        } else {
            for region in changed {
                print_step(format!("{region} gets a copy of all data now: `farshore replication status` shows how far it is"));
            }
        }
        if json {
            print_json(&serde_json::json!({ "done": steps }));
        } else if steps.is_empty() {
            print("the world is as declared\n");
        }
        Ok(EXIT_DONE)
    }

    /// Records the declared topology, which new processes read. Draws the ids of new buckets before anything is started.
    fn begin(&mut self, steps: &[Step]) -> Result<(), CliError> {
        let Deployment { topology, dir, .. } = &self.world;
        let _lock = dir.lock()?;
        let replaced = steps.iter().filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
        let volume = &self.running.volume;
        // A region that comes back must not get the id of the bucket that it had.
        let removed = volume.regions.iter().filter(|region| !region.is_there());
        let replaced = replaced.filter_map(|name| volume.region(name)).chain(removed);
        let replaced: Vec<(&str, Uuid)> = replaced.map(|region| (region.name.as_str(), region.bucket)).collect();
        self.running.record.begin_change(topology, &replaced, || Uuid(rand::rng().random()));
        self.running.record.save(dir)?;
        for region in topology.regions().iter().filter(|region| region.bucket.embedded.is_some()) {
            secrets::ensure(dir, &region.name)?;
        }
        Ok(())
    }

    async fn execute(&mut self, step: &Step) -> Result<(), CliError> {
        let Options { world, timeout, json, .. } = self.args.options.clone();
        let of_nodes = ChangeArgs { world, timeout, json };
        match step {
            Step::AddRegion { region } => self.add_region(region).await,
            Step::AddMirror { region } => {
                self.add_region(region).await?;
                self.add_cluster(region).await
            }
            Step::AddCluster { region } => self.add_cluster(region).await,
            Step::RemoveCluster { region } => self.remove_cluster(region).await,
            Step::SetBucketOptions { region, to } => {
                self.change_region(RegionChange::Address { region: self.id_of(region)?, address: to.clone() }).await
            }
            Step::ReplaceBucket { region, .. } => self.replace_bucket(region).await,
            Step::SetWorkers { region, from } => {
                let region = self.id_of(region)?;
                let from = from.iter().map(|name| self.id_of(name)).collect::<Result<_, _>>()?;
                self.change_region(RegionChange::Workers { region, from }).await
            }
            Step::MoveBackup { region } => Ok(move_backup(&self.world, &self.running.topology, region).await?),
            Step::AddNode { node, .. } => change::add(node, &of_nodes).await.map(drop),
            Step::RemoveNode { node, .. } => change::remove(node, &of_nodes).await.map(drop),
            Step::RestartNodes { .. } => {
                let runs = |region: &String| self.running.record.is_founded(region) && !self.args.destroyed.contains(region);
                let members: Vec<_> = self.world.topology.nodes().filter(|member| runs(&member.region.name)).collect();
                if self.running.record.has_hosts() {
                    return Ok(hosts::check_restarted(&self.world, &members).await?);
                }
                for member in members {
                    self.progress.set_message(&member.node.name);
                    restart::restart(&self.world, member).await?;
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
        Ok(self.running.refresh().await?)
    }

    /// The identity of the bucket that a region gets, with the uuid that was drawn for it.
    fn identity(&self, region: &str, incarnation: u32) -> Result<BucketIdentity, CliError> {
        let name = &self.running.volume.name;
        let ids = self.running.record.ids(name).and_then(|(_, buckets)| buckets.get(region).copied());
        let bucket = ids.ok_or_else(|| CliError::failed(format!("world.json has no id for the bucket of {region}"), ""))?;
        Ok(BucketIdentity { volume: self.running.volume.uuid, region: region.to_owned(), incarnation, bucket })
    }

    async fn mark(&mut self, region: &RegionSpec, identity: &BucketIdentity) -> Result<(), CliError> {
        bootstrap::mark_bucket(&self.world, region, &self.running.volume.name, identity).await?;
        self.running.record.set_marked(region);
        Ok(self.running.record.save(&self.world.dir)?)
    }

    async fn add_region(&mut self, name: &str) -> Result<(), CliError> {
        let region = self.region(name).clone();
        up::start_bucket(&self.world, &region).await?;
        let identity = self.identity(name, 0)?;
        self.mark(&region, &identity).await?;
        let workers_from = region.workers_from.iter().filter_map(|name| self.id_of(name).ok()).collect();
        let (name, address, nodes) = (region.name.clone(), region.bucket.url.to_string(), addresses(&region));
        self.change_region(RegionChange::Add { name, nodes, bucket: identity.bucket, address, workers_from }).await
    }

    /// The volume gives the new cluster its number, with which its nodes start. Then the mirror begins with a snapshot or the log.
    async fn add_cluster(&mut self, name: &str) -> Result<(), CliError> {
        self.change_region(RegionChange::AddCluster { region: self.id_of(name)?, nodes: addresses(self.region(name)) }).await?;
        let cluster = self.running.volume.region(name).and_then(|region| region.cluster);
        let cluster = cluster.ok_or_else(|| CliError::failed(format!("somebody has removed {name} meanwhile"), ""))?;
        self.running.record.set_cluster(name, cluster);
        self.running.record.save(&self.world.dir)?;
        self.running.record.number(&mut self.world.topology);
        let region = self.region(name).clone();
        up::start_region(&self.world, &region).await?;
        if !self.running.record.is_marked(&region) {
            self.mark(&region, &bootstrap::identity_of(&self.running.volume, name)).await?;
        }
        let Running { record, volume, .. } = &mut self.running;
        bootstrap::initialize(&self.world, &region, record.is_founded(name)).await?;
        bootstrap::follow(&self.world, name, volume).await?;
        bootstrap::ready(&self.world, &region).await?;
        record.found(&[&region]);
        Ok(record.save(&self.world.dir)?)
    }

    /// Takes a mirror off the roster after it has committed that it is out, or on the operator's word that it is destroyed (law 14).
    async fn remove_cluster(&mut self, name: &str) -> Result<(), CliError> {
        let Some(RegionRecord { cluster: Some(cluster), nodes, .. }) = self.running.volume.region(name).cloned() else {
            return Ok(());
        };
        if !self.args.destroyed.iter().any(|destroyed| destroyed == name) {
            let nodes = self.running.topology.clusters().find(|region| region.name == name).map_or(nodes, addresses);
            let call = AdminCall::Retire { cluster: cluster.0 };
            let wait = self.world.context.wait(format!("the cluster of {name}"), self.world.context.limit(RETIRE_WITHIN));
            wait.retry(|| self.running.client.call_leader(&nodes, &call)).await.map_err(|error| {
                let what = format!("{name} has not confirmed its removal, so deletions still wait for it: {error}");
                let mend = format!(
                    "repeat this when it answers; if its nodes will never run again: `farshore apply --destroyed {name}`"
                );
                CliError::failed(what, mend)
            })?;
        }
        self.change_region(RegionChange::RetireCluster { cluster }).await
    }

    /// A bucket at another address is always a new incarnation, also if it has the present identity: it may be a copy that lacks the newest
    /// blocks (law 12).
    async fn replace_bucket(&mut self, name: &str) -> Result<(), CliError> {
        let region = self.region(name).clone();
        if region.bucket.embedded.is_some() {
            process::stop_one(&self.world.dir, &bucket_process(name))?;
        }
        up::start_bucket(&self.world, &region).await?;
        let (address, present) = (region.bucket.url.to_string(), bootstrap::identity_of(&self.running.volume, name));
        let is_in_place = self.running.volume.region(name).is_some_and(|record| is_at(record, &region.bucket.url));
        if is_in_place && self.running.has_present_bucket(&self.world.dir, &self.world.topology, name).await? {
            note(&format!(
                "{address} has the identity of the present bucket of {name}, so nothing is copied; `farshore heal` finds single losses"
            ));
            self.running.record.keep_bucket(name, present.bucket);
            self.mark(&region, &present).await?;
            return self.change_region(RegionChange::Address { region: self.id_of(name)?, address }).await;
        }
        let identity = self.identity(name, present.incarnation + 1)?;
        self.mark(&region, &identity).await?;
        // Nothing is believed of a new incarnation, also not what is left of a backup in it.
        withdraw_moments(&self.world, &region).await?;
        let region = name.to_owned();
        self.running.call(&AdminCall::ReplaceBucket { region, bucket: identity.bucket, address }).await?;
        Ok(self.running.refresh().await?)
    }

    async fn remove_region(&mut self, name: &str) -> Result<(), CliError> {
        let call = AdminCall::RegionRemove { region: name.to_owned() };
        let ask = || async { self.running.ask(&call).await.inspect_err(|error| self.progress.set_message(&error.to_string())) };
        let wait =
            self.world.context.wait("the primary to let it go", self.world.context.limit(self.args.options.timeout)).quiet();
        let unfinished = |error| CliError::failed(format!("{name} is not removed yet: {error}"), "repeat the command to go on");
        wait.retry(ask).await.map_err(unfinished)?;
        Ok(self.running.refresh().await?)
    }

    /// Ends the processes on this machine that the volume no longer needs: nodes of retired clusters, and servers of embedded buckets
    /// from which nothing is read any more. A retired node's directory is put aside, so that a new node can have its name.
    /// `left` are the steps that are still to come.
    fn tidy(&mut self, left: &[Step]) -> Result<(), CliError> {
        let (dir, Running { record, volume, topology, .. }) = (&self.world.dir, &mut self.running);
        for (region, cluster) in record.clusters().into_iter().filter(|(_, cluster)| volume.is_retired(*cluster)) {
            // Only an earlier topology has the nodes of a mirror that was half added.
            let known = [vec![topology.clone()], record.topologies(dir)].concat();
            let spec = known.iter().flat_map(|topology| topology.clusters()).find(|spec| spec.name == region);
            for node in spec.iter().flat_map(|spec| &spec.nodes) {
                process::stop_one(dir, &node.name)?;
                let (used, aside) = (dir.node(&node.name), dir.node(&format!("{}.retired-{cluster}", node.name)));
                if used.exists() {
                    std::fs::rename(&used, aside).map_err(|error| io_error("rename", &used, &error))?;
                }
            }
            record.forget_cluster(&region);
            record.save(dir)?;
        }
        for name in volume.regions.iter().map(|region| &region.name) {
            let is_unused = match (self.world.topology.region(name), volume.region(name)) {
                (Some(declared), Some(recorded)) => {
                    let is_replaced = declared.bucket.embedded.is_none() && recorded.address == declared.bucket.url.to_string();
                    is_replaced && recorded.former.is_empty()
                }
                (declared, recorded) => declared.is_none() && recorded.is_none(),
            };
            if is_unused && !left.contains(&Step::MoveBackup { region: name.clone() }) {
                process::stop_one(dir, &bucket_process(name))?;
            }
        }
        Ok(())
    }
}
