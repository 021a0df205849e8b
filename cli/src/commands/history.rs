//! `farshore history VOLUME --out FILE`: runs random operations on the same names from several clients at once, and records each
//! call with its answer, one operation a line (`chaos/history`). The reader of the file checks whether the history is
//! linearizable.
//!
//! Clients use their sessions directly, without FUSE and its caches. Each client opens one session after another, with several
//! callers in each. A third of the clients only read. If an answer does not come in time, the operation is recorded without one,
//! because it may still take effect later (law 10). The created names stay in the root directory, so use a volume made for this.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use farshore_client::Volume;
use farshore_client::internal::{ClientConfig, DEFAULT_CALL_TIMEOUT, OpError, Session};
use farshore_control::Deployment;
use farshore_control::internal::connect;
use farshore_history::{Answer, Arena, Call, Record, Request, answer_of_op, answer_of_query, lines};
use farshore_types::{Locked, LogIndex};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Concurrent callers in a client's session.
const CALLERS: u64 = 2;
/// Each caller performs this many operations in a session, plus a random number below this.
const SESSION_OPS: u64 = 100;
/// Pause after a session that could not be opened.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub struct Args {
    pub volume: String,
    /// Clients at once, each with a session of its own
    #[arg(long, default_value_t = 6)]
    pub clients: u64,
    #[arg(long, default_value_t = 10)]
    pub seconds: u64,
    /// Seed of the operations; their answers still differ between runs
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Milliseconds without an answer after which an operation's outcome is unknown
    #[arg(long, default_value_t = 1500)]
    pub patience: u64,
    #[arg(long)]
    pub out: PathBuf,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// The state that all clients share.
struct Load {
    began: Instant,
    until: Instant,
    arena: Mutex<Arena>,
    record: Mutex<Record>,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    // Asked once for all clients, because each would wait for nodes that are paused.
    let primary = connect::primary(&world, world.volume(Some(&args.volume))?, DEFAULT_CALL_TIMEOUT).await?;
    let began = Instant::now();
    // The start time in milliseconds exceeds every group number of an earlier run, because a run uses less than one group a
    // millisecond.
    let first_group = farshore_wire::wall_us() / 1000;
    let load = Arc::new(Load {
        began,
        until: began + Duration::from_secs(args.seconds),
        arena: Mutex::new(Arena::new(first_group, false)),
        record: Mutex::default(),
    });
    let mut clients = vec![];
    for number in 0..args.clients {
        let config = config(&world, &args, &primary, number)?;
        clients.push(tokio::spawn(client(load.clone(), config, number, args.seed)));
    }
    for client in clients {
        client.await.map_err(|error| CliError::failed(format!("a client has died: {error}"), "see the message above"))?;
    }
    let record = load.record.locked();
    let failed = |error: std::io::Error| io_error("write", &args.out, &error);
    let mut file = std::io::BufWriter::new(std::fs::File::create(&args.out).map_err(failed)?);
    lines::write(record.operations(), &mut file).map_err(failed)?;
    Ok(EXIT_DONE)
}

fn config(world: &Deployment, args: &Args, primary: &str, number: u64) -> Result<ClientConfig, CliError> {
    let mut config = connect::beside(world, world.volume(Some(&args.volume))?, primary)?;
    config.read_only = asks_only(number);
    config.options = format!("history {number}");
    config.background_jobs = false;
    config.call_timeout = Duration::from_millis(args.patience);
    // The clients try the nodes in different orders, because one that first asks a paused node takes long to find another.
    for cluster in config.clusters.iter_mut().filter(|cluster| !cluster.nodes.is_empty()) {
        let by = number as usize % cluster.nodes.len();
        cluster.nodes.rotate_left(by);
    }
    Ok(config)
}

fn asks_only(number: u64) -> bool {
    number % 3 == 2
}

/// Runs one client, which opens one session after another.
async fn client(load: Arc<Load>, config: ClientConfig, number: u64, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ number);
    while Instant::now() < load.until {
        let volume = match Volume::connect(config.clone()).await {
            Ok(volume) => volume,
            Err(error) => {
                tracing::debug!(number, "no session: {error}");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let callers = (0..CALLERS).map(|at| {
            let random = StdRng::from_rng(&mut random);
            caller(&load, &volume, (number * CALLERS + at) as u32, asks_only(number), random)
        });
        futures::future::join_all(callers).await;
    }
}

async fn caller(load: &Load, volume: &Volume, number: u32, asks_only: bool, mut random: StdRng) {
    let count = SESSION_OPS + random.random_range(0..SESSION_OPS);
    for _ in 0..count {
        if Instant::now() >= load.until {
            return;
        }
        let (group, call) = load.arena.locked().next(asks_only, &mut |bound| random.random_range(0..bound));
        let id = load.record.locked().begin(load.now(), number, group, call.clone());
        if let Some((answer, index)) = answer(volume.session(), group, &call).await {
            load.record.locked().end(load.now(), id, answer.clone(), index.map(|index| index.0));
            load.arena.locked().learn(group, &answer);
        } else if !call.is_query() {
            load.arena.locked().lost(group);
        }
    }
}

/// Performs a call. Returns `None` if it is unknown whether the call took effect.
async fn answer(session: &Session, group: u64, call: &Call) -> Option<(Answer, Option<LogIndex>)> {
    match call.request(group) {
        Request::Op(op) => known(session.call(op).await, |reply| answer_of_op(&Ok(reply))),
        Request::Query(query) => known(session.query_at(query).await, |reply| answer_of_query(group, &Ok(reply))),
        // This arena never asks for commits.
        Request::Commit(..) => None,
    }
}

fn known<T>(result: Result<(T, LogIndex), OpError>, read: impl FnOnce(T) -> Answer) -> Option<(Answer, Option<LogIndex>)> {
    match result {
        Ok((reply, index)) => Some((read(reply), Some(index))),
        Err(OpError::Refused(kind)) => Some((Answer::Refused(kind), None)),
        Err(OpError::Unknown | OpError::SessionLost | OpError::Denied | OpError::Closed) => None,
    }
}

impl Load {
    /// Nanoseconds since the beginning.
    fn now(&self) -> u64 {
        self.began.elapsed().as_nanos() as u64
    }
}
