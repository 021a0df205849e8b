//! Puts load on a running world or an etcd, without FUSE, and prints the measured figures as JSON.
//!
//! `creates`, `lookups`, `stats` and `lag` use the volume through a session, like every client. `failover` also kills
//! leaders. `mirror` kills the mirror's nodes and lets them catch up. `profile` samples where CPU time is spent. `synced`
//! waits until no block is owed, `merged` until a file's small extents are merged. `etcd-puts` runs the same load on etcd.
//! `unlinks` removes files, and `beside` creates them while a command runs. `questions` imitates the nodes of many zones.
//! `tree` and `jumps` are loads on any directory. `report` creates the committed result files from the parts of a run.
//! `floor` is a minimal FUSE file system.

mod beside;
mod cpu;
mod error;
mod etcd;
mod failover;
mod floor;
mod idle;
mod lag;
mod load;
mod merged;
mod mirror;
mod names;
mod order;
mod profile;
mod questions;
mod report;
mod synced;
mod times;
mod tree;
mod unlinks;
mod world;

use clap::{Parser, Subcommand};
use error::BenchError;
use load::What;
use serde::Serialize;
use std::num::NonZero;
use std::process::ExitCode;

/// The same allocator as in the product's binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Parser)]
#[command(about = "Measures a running Farshore world, and an etcd beside it")]
struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Creates files, each caller in a directory of its own, as fast as answers come
    Creates(load::Args),
    /// Looks up names, as fast as answers come
    Lookups(load::Args),
    /// Reads attributes, as fast as answers come
    Stats(load::Args),
    /// Asks zone 0 for the open cut, as the nodes of many zones would
    Questions(questions::Args),
    /// Removes files that it has created, as fast as answers come
    Unlinks(unlinks::Args),
    /// Creates files while a command runs, and measures the rate and the longest create
    Beside(beside::Args),
    /// Creates files at a fixed rate and measures how far the mirror's metadata is behind
    Lag(lag::Args),
    /// Kills the leader repeatedly, and measures the time until the next create is answered
    Failover(failover::Args),
    /// Measures the mirror: idle CPU usage, changelog bytes, and the time to catch up with a backlog
    Mirror(mirror::Args),
    /// Measures the CPU usage of idle processes
    Idle(idle::Args),
    /// Shows where the CPU time of a create is spent, using Linux's perf
    Profile(profile::Args),
    /// Waits until no region's bucket owes a block
    Synced(synced::Args),
    /// Waits until the small extents of a file are merged
    Merged(merged::Args),
    /// Puts values into etcd, as fast as answers come
    EtcdPuts(etcd::Args),
    /// Writes a tree of small files, the same tree in each run
    Tree(tree::Args),
    /// Mounts a copy of a tree from memory, which shows the least that FUSE costs
    Floor(floor::Args),
    /// Creates a directory with many names, without a mount
    Names(names::Args),
    /// Measures how long `seekdir` and `readdir` take at random positions of a directory
    Jumps(names::JumpArgs),
    /// Creates the result files from the parts of a run
    Report(report::Args),
}

/// The number of worker threads. A session stands for a client, which uses half of the processors for them.
fn workers(verb: &Verb) -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    match verb {
        Verb::Creates(load) | Verb::Lookups(load) | Verb::Stats(load) => {
            processors.min(usize::from(load.sessions) * processors.div_ceil(2))
        }
        _ => processors,
    }
}

fn main() -> ExitCode {
    let verb = Args::parse().verb;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers(&verb)).enable_all().build();
    let done = runtime.map_err(|error| BenchError::new("start", error)).and_then(|runtime| runtime.block_on(run(verb)));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(verb: Verb) -> Result<(), BenchError> {
    match verb {
        Verb::Creates(args) => print(&load::run(args, What::Creates).await?),
        Verb::Lookups(args) => print(&load::run(args, What::Lookups).await?),
        Verb::Stats(args) => print(&load::run(args, What::Stats).await?),
        Verb::Questions(args) => print(&questions::run(args).await?),
        Verb::Unlinks(args) => print(&unlinks::run(args).await?),
        Verb::Beside(args) => print(&beside::run(args).await?),
        Verb::Lag(args) => print(&lag::run(args).await?),
        Verb::Idle(args) => print(&idle::run(args).await?),
        Verb::Failover(args) => print(&failover::run(args).await?),
        Verb::Mirror(args) => print(&mirror::run(args).await?),
        Verb::Profile(args) => print(&profile::run(args).await?),
        Verb::Synced(args) => print(&synced::run(args).await?),
        Verb::Merged(args) => print(&merged::run(args).await?),
        Verb::EtcdPuts(args) => print(&etcd::run(args).await?),
        Verb::Tree(args) => print(&tree::run(&args)?),
        Verb::Names(args) => print(&names::run(args).await?),
        Verb::Jumps(args) => print(&names::jump(&args)?),
        Verb::Floor(args) => floor::run(&args)?,
        Verb::Report(args) => report::run(&args)?,
    }
    Ok(())
}

fn print(figures: &impl Serialize) {
    println!("{}", serde_json::to_string(figures).expect("figures are plain data"));
}
