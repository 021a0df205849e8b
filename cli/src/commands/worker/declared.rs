//! `farshore worker --declared NAME`: the worker that the topology gives a region, as `up` and the units run it.
//!
//! It runs one worker for each volume of its region, and none while the topology does not ask for it. It ends when all of them are drained.

use super::Args;
use crate::commands::console;
use crate::error::{Done, EXIT_DONE};
use crate::shutdown;
use farshore_client::internal::{ClientConfig, Worker, WorkerOptions};
use farshore_control::internal::connect;
use farshore_control::internal::deployment::record::Record;
use farshore_control::internal::enrollment::Host;
use farshore_control::internal::workers::DECLARED;
use farshore_control::{Deployment, Error};
use futures::future::{join, join_all};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// How often the topology is read, and a volume is tried again whose worker has failed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The region and the volumes that the topology gives this worker.
struct Assignment {
    text: String,
    region: String,
    volumes: Vec<Deployment>,
    is_changing: bool,
}

impl Assignment {
    /// `name` is that of a region or of a node.
    fn read(name: &str, args: &Args) -> Result<Assignment, Error> {
        let mut world = args.world.location().running()?;
        // Files of credentials are named relative to the operator's file, and not to the deployment's copy.
        if let Some(origin) = console::origin(&args.world, &world) {
            world.topology.origin = origin;
        }
        let of_node = world.topology.node(name).filter(|_| world.topology.region(name).is_none());
        let region = of_node.map_or(name, |member| &member.region.name).to_owned();
        let volumes = if world.topology.has_worker(&region) { world.created_volumes(Some(&region))? } else { vec![] };
        // A host that shares its topology gets a new one before another host has applied it.
        let is_shared = Host::load(&world.dir)?.is_some();
        let is_under_way = |record: Record| record.is_changing() || (is_shared && record.topology != world.topology.text);
        let is_changing = Record::load(&world.dir)?.is_some_and(is_under_way);
        Ok(Assignment { text: world.topology.text.clone(), region, volumes, is_changing })
    }

    fn is_like(&self, other: &Assignment) -> bool {
        (&self.text, self.volumes.len()) == (&other.text, other.volumes.len())
    }
}

pub async fn run(name: &str, args: &Args, options: WorkerOptions) -> Done {
    let mut requested = std::pin::pin!(shutdown::requested());
    args.metrics.serve().await?;
    let session_options = args.metrics.append_to(&format!("worker,{DECLARED}"));
    let mut next = Some(Assignment::read(name, args)?);
    while let Some(present) = next {
        if present.volumes.is_empty() {
            tracing::info!("this worker idles until the topology gives {} a worker and a volume", present.region);
        }
        let (stop, stopped) = watch::channel(false);
        let (work, drained) = (|part| copy(part, &present.region, &session_options, &options, stopped.clone()), Notify::new());
        let work = async {
            if !join_all(present.volumes.iter().map(work)).await.is_empty() {
                drained.notify_one();
            }
        };
        let end = async {
            let next = tokio::select! {
                () = &mut requested => None,
                () = drained.notified() => None,
                changed = change(name, args, &present) => Some(changed),
            };
            stop.send_replace(true);
            next
        };
        (_, next) = join(work, end).await;
    }
    Ok(EXIT_DONE)
}

/// Waits for another assignment. A file that cannot be read may be half written, and changes nothing. Nor does a change that is under way,
/// whose buckets may not be ready.
async fn change(name: &str, args: &Args, present: &Assignment) -> Assignment {
    loop {
        sleep(LOOK_EVERY).await;
        if let Some(changed) = Assignment::read(name, args).ok().filter(|now| !now.is_changing && !now.is_like(present)) {
            return changed;
        }
    }
}

/// Copies for one volume until it is stopped or drained. The volume or its bucket may not exist yet, so a failure ends nothing.
async fn copy(part: &Deployment, region: &str, session_options: &str, options: &WorkerOptions, stopped: watch::Receiver<bool>) {
    let attempt = async || {
        let (volume, mut stop) = (part.volume(None).map_err(|error| error.what)?, stopped.clone());
        // A volume that has no primary yet is worth no warning.
        tokio::select! {
            primary = connect::primary(part, volume, Duration::MAX) => drop(primary.map_err(|error| error.what)?),
            _ = stop.wait_for(|stop| *stop) => return Ok(()),
        }
        let config = connect::beside(part, volume, region).map_err(|error| error.what)?;
        let config = ClientConfig { options: session_options.to_owned(), ..config };
        Worker::serve(config, options.clone(), stopped.clone()).await.map_err(|error| error.to_string())
    };
    let mut last = None;
    while !*stopped.borrow()
        && let Err(why) = attempt().await
    {
        if last.as_ref() != Some(&why) {
            let volume = part.volume(None).map_or("", |volume| &volume.name);
            tracing::warn!(volume, "nothing is copied, and this worker keeps trying: {why}");
        }
        last = Some(why);
        sleep(LOOK_EVERY).await;
    }
}
