//! Measures how long no call is answered after the leader is killed with SIGKILL. Repeats this many times.
//!
//! A few callers create files continuously. The figure of one kill is the time from just before the signal to the first
//! answer to a create that began after the signal. Between two kills the node is restarted, and the measurement waits until
//! all nodes have caught up.

use crate::error::BenchError;
use crate::order;
use crate::times::Times;
use crate::world::{World, WorldArgs, directories, make};
use farshore_client::Volume;
use farshore_types::{Ino, Locked, NewNode};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use serde::Serialize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const LOOK_EVERY: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(2);
/// The longest wait until a cluster is complete, and until a create is answered.
const PATIENCE: Duration = Duration::from_secs(120);
/// The pause between two creates of one caller. The callers must notice an outage, not use up the CPUs.
const PACE: Duration = Duration::from_millis(2);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    #[arg(long, default_value_t = 100)]
    kills: usize,
    #[arg(long, default_value_t = 4)]
    callers: usize,
    /// The program that restarts a killed node
    #[arg(long)]
    farshore: std::path::PathBuf,
}

#[derive(Debug, Serialize)]
pub struct FailoverFigures {
    kills: usize,
    callers: usize,
    creates: u64,
    p50_ms: Option<f64>,
    p90_ms: Option<f64>,
    p99_ms: Option<f64>,
    max_ms: Option<f64>,
    min_ms: Option<f64>,
    /// The time of each kill, in order.
    all_ms: Vec<f64>,
}

/// The observations of the callers.
#[derive(Default)]
struct CallerProgress {
    stop: AtomicBool,
    creates: AtomicU64,
    /// The time of the present kill, and of the first answer to a create that began after it.
    kill: Mutex<Option<(Instant, Option<Instant>)>>,
}

impl CallerProgress {
    fn answered(&self, began: Instant) {
        self.creates.fetch_add(1, Ordering::Relaxed);
        let mut kill = self.kill.locked();
        if let Some((at, first @ None)) = &mut *kill
            && began > *at
        {
            *first = Some(Instant::now());
        }
    }

    fn killed(&self, at: Instant) {
        *self.kill.locked() = Some((at, None));
    }

    fn first_answer(&self) -> Option<Instant> {
        self.kill.locked().and_then(|(_, first)| first)
    }
}

pub async fn run(args: Args) -> Result<FailoverFigures, BenchError> {
    let world = args.world.open().await?;
    let volume = world.connect().await?;
    let parents = directories(&volume, args.callers).await?;
    let seen = Arc::new(CallerProgress::default());
    let mut callers = JoinSet::new();
    for parent in parents {
        callers.spawn(create_until_stopped(volume.clone(), parent, seen.clone()));
    }
    let mut each = vec![];
    let done = kill_all(&args, &world, &seen, &mut each).await;
    seen.stop.store(true, Ordering::Relaxed);
    while let Some(caller) = callers.join_next().await {
        caller.map_err(|error| BenchError::new("create", error))??;
    }
    done?;
    volume.session().shutdown().await;
    let mut times = Times::default();
    each.iter().for_each(|took| times.add(*took));
    Ok(FailoverFigures {
        kills: times.count(),
        callers: args.callers,
        creates: seen.creates.load(Ordering::Relaxed),
        p50_ms: times.quantile_ms(0.5),
        p90_ms: times.quantile_ms(0.9),
        p99_ms: times.quantile_ms(0.99),
        max_ms: times.quantile_ms(1.0),
        min_ms: times.quantile_ms(0.0),
        all_ms: each.iter().map(|took| (took.as_secs_f64() * 1e3).round()).collect(),
    })
}

async fn kill_all(args: &Args, world: &World, seen: &CallerProgress, times: &mut Vec<Duration>) -> Result<(), BenchError> {
    let client = world.admin(DEADLINE);
    let nodes = world.primary_nodes();
    for number in 0..args.kills {
        let pid = leader_of_whole(&client, &nodes).await?;
        // The pause varies, so that the kills hit different phases of heartbeats and checkpoints.
        tokio::time::sleep(Duration::from_millis(100 + number as u64 * 37 % 400)).await;
        let at = Instant::now();
        order::kill(pid)?;
        seen.killed(Instant::now());
        let took = loop {
            if let Some(first) = seen.first_answer() {
                break first - at;
            }
            if at.elapsed() > PATIENCE {
                return Err(BenchError::new(
                    "fail over",
                    format!("no create was answered within {PATIENCE:?} after kill {number}"),
                ));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        times.push(took);
        order::up(&args.farshore, world)?;
    }
    Ok(())
}

/// The leader's pid, as soon as every voter responds and has caught up.
async fn leader_of_whole(client: &AdminClient, nodes: &[String]) -> Result<u32, BenchError> {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Ok((address, AdminAnswer::Members(view))) = client.call_leader(nodes, &AdminCall::Members).await
            && view.unhealthy_voters().next().is_none()
            && let Ok(AdminAnswer::Health(health)) = client.call(&address, &AdminCall::Health).await
        {
            return Ok(health.pid);
        }
        if Instant::now() > end {
            return Err(BenchError::new("wait for the cluster", format!("not all nodes had caught up within {PATIENCE:?}")));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn create_until_stopped(volume: Arc<Volume>, parent: Ino, seen: Arc<CallerProgress>) -> Result<(), BenchError> {
    let mut number = 0_u64;
    while !seen.stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        make(&volume, parent, format!("file-{number}"), NewNode::File).await?;
        seen.answered(began);
        number += 1;
        tokio::time::sleep(PACE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_create_that_began_after_the_kill_ends_the_pause() {
        let seen = CallerProgress::default();
        let before = Instant::now();
        seen.answered(before);
        assert_eq!(seen.first_answer(), None, "nothing was killed");
        std::thread::sleep(Duration::from_millis(2));
        seen.killed(Instant::now());
        seen.answered(before);
        assert_eq!(seen.first_answer(), None, "it was answered by the one that was killed");
        std::thread::sleep(Duration::from_millis(2));
        seen.answered(Instant::now());
        let first = seen.first_answer();
        assert!(first.is_some());
        seen.answered(Instant::now());
        assert_eq!(seen.first_answer(), first, "the first one counts");
    }
}
