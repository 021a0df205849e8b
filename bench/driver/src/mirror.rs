//! Measures the mirror: its CPU usage when idle, the changelog bytes of a create, and the time to catch up with a backlog
//! that was written while the mirror was down. The primary continues to serve creates meanwhile.

use crate::cpu::Watch;
use crate::error::BenchError;
use crate::idle;
use crate::order;
use crate::world::{World, WorldArgs, directories, make};
use farshore_client::Volume;
use farshore_types::{Ino, NewNode};
use farshore_wire::admin_client::AdminClient;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const DEADLINE: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Creates at a fixed rate start in groups at this interval.
const TICK: Duration = Duration::from_millis(5);
/// The longest wait for the mirror.
const PATIENCE: Duration = Duration::from_secs(1800);
/// The number of callers and of creates whose changelog bytes are counted.
const COUNTED: [(usize, u64); 2] = [(1, 2_000), (MANY, 50_000)];
const MANY: usize = 256;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    /// Creates while the mirror is down
    #[arg(long, default_value_t = 200_000)]
    backlog: u64,
    /// Concurrent callers that write the backlog; fewer callers put fewer creates into an entry
    #[arg(long, default_value_t = MANY)]
    callers: usize,
    /// Creates per second while the mirror catches up
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Seconds of idle time to measure
    #[arg(long, default_value_t = 20.0)]
    idle_seconds: f64,
    /// The program that restarts the mirror's nodes
    #[arg(long)]
    farshore: PathBuf,
}

#[derive(Debug, Serialize)]
pub struct MirrorFigures {
    /// Share of one core when idle, by kind of process. The followers of a cluster are summed up.
    idle_share_of_a_core: BTreeMap<String, f64>,
    /// Bytes of encoded changelog frames, divided by the number of creates in them. Each name has 16 bytes.
    changelog_bytes_of_a_create_by_one_caller: f64,
    changelog_bytes_of_a_create_by_many_callers: f64,
    many_callers: usize,
    backlog_callers: usize,
    backlog_creates: u64,
    backlog_entries: u64,
    /// Creates per second of the primary while it writes the backlog without a mirror.
    primary_creates_per_second: f64,
    /// Creates per second that the mirror applies: those of the backlog and those that arrive meanwhile.
    mirror_creates_per_second: f64,
    mirror_times_primary: f64,
    meanwhile_creates_per_second: f64,
    /// The time from the first entry that the mirror applied until it had caught up.
    caught_up_seconds: f64,
}

/// A client of both clusters.
struct Clusters {
    client: AdminClient,
    primary: Vec<String>,
    mirror: Vec<String>,
}

impl Clusters {
    fn of(world: &World) -> Result<Clusters, BenchError> {
        let client = world.admin(DEADLINE);
        Ok(Clusters { client, primary: world.primary_nodes(), mirror: world.mirror()?.1 })
    }

    /// The applied index of a cluster's leader; `None` while there is no leader.
    async fn applied(&self, nodes: &[String]) -> Option<u64> {
        self.client.health_of_all(nodes).await.into_iter().flatten().find(|health| health.is_leader).map(|health| health.applied)
    }

    async fn primary(&self) -> Result<u64, BenchError> {
        let applied = self.applied(&self.primary).await;
        applied.ok_or_else(|| BenchError::new("ask the primary", "nobody leads it"))
    }

    /// Waits until the mirror has every entry that the primary had at some moment after the call. Returns the time at which the
    /// mirror was first seen beyond `from`, and the time at which it had all entries.
    async fn caught_up(&self, from: u64) -> Result<(Instant, Instant), BenchError> {
        let (began, mut first) = (Instant::now(), None);
        while began.elapsed() < PATIENCE {
            if let Some(applied) = self.applied(&self.mirror).await {
                let now = Instant::now();
                if applied > from {
                    first.get_or_insert(now);
                }
                if applied >= self.primary().await? {
                    return Ok((first.unwrap_or(now), now));
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(BenchError::new("wait for the mirror", format!("it had not caught up after {PATIENCE:?}")))
    }
}

pub async fn run(args: Args) -> Result<MirrorFigures, BenchError> {
    let world = args.world.open().await?;
    let clusters = Clusters::of(&world)?;
    clusters.caught_up(0).await?;
    let idle_share_of_a_core = idle::shares(&Watch::of_world(&world).await, args.idle_seconds).await;
    let volume = world.connect().await?;
    let mut bytes = vec![];
    for (callers, count) in COUNTED {
        let parents = directories(&volume, callers).await?;
        clusters.caught_up(0).await?;
        let before = changelog_bytes(&world).await?;
        create(&volume, &parents, count).await?;
        clusters.caught_up(0).await?;
        bytes.push((changelog_bytes(&world).await? - before) / count as f64);
    }
    let parents = directories(&volume, args.callers).await?;
    clusters.caught_up(0).await?;
    let known = clusters.primary().await?;
    kill_mirror(&clusters).await?;
    let began = Instant::now();
    create(&volume, &parents, args.backlog).await?;
    let primary_creates_per_second = args.backlog as f64 / began.elapsed().as_secs_f64();
    let backlog_entries = clusters.primary().await? - known;
    let (stop, meanwhile) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load = tokio::spawn(create_at(volume.clone(), parents, args.rate, stop.clone(), meanwhile.clone()));
    let started = tokio::task::spawn_blocking(move || order::up(&args.farshore, &world));
    let (first, all) = clusters.caught_up(known).await?;
    let took = (all - first).as_secs_f64();
    let came = meanwhile.load(Ordering::Relaxed);
    stop.store(true, Ordering::Relaxed);
    let joined = |error: tokio::task::JoinError| BenchError::new("run a task", error);
    let meanwhile_creates_per_second = load.await.map_err(joined)??;
    started.await.map_err(joined)??;
    volume.session().shutdown().await;
    let mirror_creates_per_second = (args.backlog + came) as f64 / took;
    Ok(MirrorFigures {
        idle_share_of_a_core,
        changelog_bytes_of_a_create_by_one_caller: bytes[0],
        changelog_bytes_of_a_create_by_many_callers: bytes[1],
        many_callers: MANY,
        backlog_callers: args.callers,
        backlog_creates: args.backlog,
        backlog_entries,
        primary_creates_per_second,
        mirror_creates_per_second,
        mirror_times_primary: mirror_creates_per_second / primary_creates_per_second,
        meanwhile_creates_per_second,
        caught_up_seconds: took,
    })
}

/// Creates `count` files. Each parent directory has one caller.
async fn create(volume: &Arc<Volume>, parents: &[Ino], count: u64) -> Result<(), BenchError> {
    let next = Arc::new(AtomicU64::new(0));
    let mut callers = JoinSet::new();
    for parent in parents.iter().copied() {
        let (volume, next) = (volume.clone(), next.clone());
        callers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok::<(), BenchError>(());
                }
                make(&volume, parent, name_of(number), NewNode::File).await?;
            }
        });
    }
    while let Some(caller) = callers.join_next().await {
        caller.map_err(|error| BenchError::new("create", error))??;
    }
    Ok(())
}

/// A file name of 16 bytes.
fn name_of(number: u64) -> String {
    format!("file-{number:011}")
}

/// Creates files at `rate` until `stop`. Returns the achieved rate per second.
async fn create_at(
    volume: Arc<Volume>,
    parents: Vec<Ino>,
    rate: u64,
    stop: Arc<AtomicBool>,
    made: Arc<AtomicU64>,
) -> Result<f64, BenchError> {
    let began = Instant::now();
    let mut callers = JoinSet::new();
    let mut due = 0;
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(TICK).await;
        let wanted = (began.elapsed().as_secs_f64() * rate as f64) as u64;
        for number in due..wanted {
            let (volume, parent, made) = (volume.clone(), parents[number as usize % parents.len()], made.clone());
            callers.spawn(async move {
                make(&volume, parent, format!("meanwhile-{number}"), NewNode::File).await?;
                made.fetch_add(1, Ordering::Relaxed);
                Ok::<(), BenchError>(())
            });
        }
        due = wanted;
        while let Some(caller) = callers.try_join_next() {
            caller.map_err(|error| BenchError::new("create", error))??;
        }
    }
    while let Some(caller) = callers.join_next().await {
        caller.map_err(|error| BenchError::new("create", error))??;
    }
    Ok(made.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64())
}

async fn kill_mirror(clusters: &Clusters) -> Result<(), BenchError> {
    for health in clusters.client.health_of_all(&clusters.mirror).await {
        let health = health.map_err(|error| BenchError::new("find the mirror's processes", error))?;
        order::kill(health.pid)?;
    }
    Ok(())
}

/// The changelog bytes that all nodes of the primary have sent since their start.
async fn changelog_bytes(world: &World) -> Result<f64, BenchError> {
    let mut sum = 0.0;
    for address in world.primary_metrics() {
        let failed = |error: std::io::Error| BenchError::new(format!("read the metrics of {address}"), error);
        let mut stream = TcpStream::connect(&address).await.map_err(failed)?;
        let ask = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(ask.as_bytes()).await.map_err(failed)?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.map_err(failed)?;
        sum += sum_of(&text, "farshore_changelog_sent_bytes_total");
    }
    Ok(sum)
}

/// The sum of all series of a metric.
fn sum_of(text: &str, metric: &str) -> f64 {
    let of = |line: &str| line.strip_prefix(metric)?.rsplit_once(' ')?.1.trim().parse::<f64>().ok();
    text.lines().filter_map(of).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_a_metric_are_summed_and_others_are_not() {
        let text = "# TYPE a counter\na{to=\"x\"} 3\na{to=\"y\"} 4.5\r\nb 7\n";
        assert_eq!(sum_of(text, "a"), 7.5);
        assert_eq!(sum_of(text, "c"), 0.0);
    }

    #[test]
    fn names_have_16_bytes() {
        assert_eq!((name_of(0).len(), name_of(99_999_999_999).len()), (16, 16));
    }
}
