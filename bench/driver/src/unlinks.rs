//! Measures unlinks per second, without FUSE: callers in a closed loop remove the empty files that they have created before.

use crate::error::BenchError;
use crate::times::{LoadFigures, Times};
use crate::world::{WorldArgs, directories, make};
use farshore_client::Volume;
use farshore_types::{Ino, NewNode, Op};
use futures::future::try_join_all;
use std::time::Instant;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    /// Concurrent callers, each with one operation at a time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    callers: u16,
    /// The files of all callers together, rounded up to the same number for each
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    files: u32,
}

pub async fn run(args: Args) -> Result<LoadFigures, BenchError> {
    let world = args.world.open().await?;
    let volume = world.connect().await?;
    let (callers, each) = (usize::from(args.callers), args.files.div_ceil(u32::from(args.callers)));
    let parents = directories(&volume, callers).await?;
    try_join_all(parents.iter().map(|parent| fill(&volume, *parent, each))).await?;
    let begun = Instant::now();
    let removed = try_join_all(parents.iter().map(|parent| empty(&volume, *parent, each))).await?;
    let ran = begun.elapsed();
    volume.session().shutdown().await;
    let mut all = Times::default();
    for times in removed {
        all.extend(times);
    }
    Ok(all.load(callers, ran))
}

async fn fill(volume: &Volume, parent: Ino, files: u32) -> Result<(), BenchError> {
    for number in 0..files {
        make(volume, parent, format!("file-{number}"), NewNode::File).await?;
    }
    Ok(())
}

async fn empty(volume: &Volume, parent: Ino, files: u32) -> Result<Times, BenchError> {
    let mut times = Times::default();
    for number in 0..files {
        let (op, asked) = (Op::Unlink { parent, name: format!("file-{number}").into_bytes() }, Instant::now());
        volume.session().call(op).await.map_err(|error| BenchError::new("remove a name", error.to_string()))?;
        times.add(asked.elapsed());
    }
    Ok(times)
}
