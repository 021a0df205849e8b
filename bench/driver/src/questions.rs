//! Imitates the nodes of many zones, which ask zone 0 for the open cut before each of their entries.

use crate::cpu::Watch;
use crate::error::BenchError;
use crate::times::{LoadFigures, Times};
use crate::world::WorldArgs;
use farshore_primary::grpc::GrpcTransport;
use farshore_primary::zones::ask_open_cut;
use farshore_types::zone::ZoneId;
use futures::future::try_join_all;
use serde::Serialize;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    /// Imitated nodes, each with its own connection and one question at a time
    #[arg(long, default_value_t = 200)]
    nodes: usize,
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
}

#[derive(Debug, Serialize)]
pub struct Figures {
    #[serde(flatten)]
    load: LoadFigures,
    leader_cpu_us_per_op: Option<f64>,
}

pub async fn run(args: Args) -> Result<Figures, BenchError> {
    let world = args.world.open().await?;
    let healths = world.admin(DEADLINE).health_of_all(&world.primary_nodes()).await;
    let leader = healths.into_iter().flatten().find_map(|health| health.leader_address);
    let leader = leader.ok_or_else(|| BenchError::new("find the leader", "no node knows one"))?;
    let nodes = (0..args.nodes).map(|_| world.peer()).collect::<Result<Vec<_>, _>>()?;
    // The first question opens the connection.
    for node in &nodes {
        ask(node, &leader).await?;
    }
    let (watch, begun) = (Watch::of_world(&world).await, Instant::now());
    let imitate = async |node| {
        let mut times = Times::default();
        while begun.elapsed().as_secs_f64() < args.seconds {
            times.add(ask(node, &leader).await?);
        }
        Ok::<_, BenchError>(times)
    };
    let mut all = Times::default();
    try_join_all(nodes.iter().map(&imitate)).await?.into_iter().for_each(|times| all.extend(times));
    let leader_cpu_us_per_op = watch.per_op(all.count()).get("leader").map(|cpu| cpu.user_us + cpu.system_us);
    Ok(Figures { load: all.load(args.nodes, begun.elapsed()), leader_cpu_us_per_op })
}

async fn ask(node: &GrpcTransport, leader: &str) -> Result<Duration, BenchError> {
    let asked = Instant::now();
    let cut = ask_open_cut(node, leader, ZoneId(1)).await;
    cut.map(|_| asked.elapsed()).ok_or_else(|| BenchError::new("ask for the open cut", "the volume needs a leader and two zones"))
}
