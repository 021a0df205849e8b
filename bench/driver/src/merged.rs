//! Waits until the small extents of a file are merged, and measures how long that takes.

use crate::error::BenchError;
use crate::world::WorldArgs;
use farshore_client::Volume;
use farshore_types::{CHUNK_SIZE, CROWDED, Ino, Query, QueryReply};
use serde::Serialize;
use std::time::{Duration, Instant};

/// The list of a chunk may be long, so it is not read more often.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    /// The file's inode number, as `stat` shows it in a mount
    #[arg(long)]
    ino: u64,
    /// Give up after this many seconds
    #[arg(long, default_value_t = 600.0)]
    at_most: f64,
}

#[derive(Debug, Serialize)]
pub struct MergedFigures {
    /// Seconds since the start of this command.
    seconds: f64,
    /// The sums over the file's chunks, each when it was first read, and when nothing was left to merge in it.
    extents_first: usize,
    extents_last: usize,
}

pub async fn run(args: Args) -> Result<MergedFigures, BenchError> {
    let begun = Instant::now();
    let world = args.world.open().await?;
    let volume = world.connect().await?;
    let ino = Ino(args.ino);
    let (mut extents_first, mut extents_last) = (0, 0);
    // Nobody writes, so a chunk that is merged stays so.
    for chunk in 0..chunks(size(&volume, ino).await?) {
        let mut extents = extents_of(&volume, ino, chunk).await?;
        extents_first += extents;
        while extents >= CROWDED {
            if begun.elapsed().as_secs_f64() > args.at_most {
                return Err(BenchError::new("wait for merges", format!("chunk {chunk} still has {extents} extents")));
            }
            tokio::time::sleep(LOOK_EVERY).await;
            extents = extents_of(&volume, ino, chunk).await?;
        }
        extents_last += extents;
    }
    volume.session().shutdown().await;
    Ok(MergedFigures { seconds: begun.elapsed().as_secs_f64(), extents_first, extents_last })
}

fn chunks(size: u64) -> u32 {
    u32::try_from(size.div_ceil(CHUNK_SIZE)).unwrap_or(u32::MAX)
}

async fn size(volume: &Volume, ino: Ino) -> Result<u64, BenchError> {
    match volume.session().query(Query::GetAttr { ino }).await {
        Ok(QueryReply::Attr(attr)) => Ok(attr.size),
        other => Err(BenchError::new("ask for the file's size", format!("{other:?}"))),
    }
}

async fn extents_of(volume: &Volume, ino: Ino, chunk: u32) -> Result<usize, BenchError> {
    match volume.session().query(Query::Slices { ino, chunk }).await {
        Ok(QueryReply::Slices(views)) => Ok(views.len()),
        Ok(other) => Err(BenchError::new("ask for extents", format!("unexpected answer {other:?}"))),
        Err(error) => Err(BenchError::new("ask for extents", error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_chunk_counts_also_if_it_is_not_full() {
        assert_eq!([0, 1, CHUNK_SIZE, CHUNK_SIZE + 1].map(chunks), [0, 1, 1, 2]);
    }
}
