//! What `farshore apply` does with the backup in a bucket: it moves it into the region's next bucket, or withdraws its moments.

use super::listing::Listing;
use super::spans::Spans;
use crate::error::CliError;
use crate::output::{bytes, note};
use crate::progress::Progress;
use farshore_control::Deployment;
use farshore_control::deployment::bootstrap::{bucket_error, open_bucket, read_identity};
use farshore_objects::{Bucket, BucketError};
use farshore_types::topology::{RegionSpec, Topology};
use futures::future::try_join_all;

/// Blocks that are copied at once. Each is in memory.
const BLOCKS_AT_ONCE: usize = 16;

/// Copies the backup from the bucket that a region has in `before` into its declared one, with every block that this one lacks. The
/// nodes go on writing to the old bucket meanwhile, but confirm nothing there any more. It can be interrupted and repeated.
pub async fn move_backup(world: &Deployment, before: &Topology, name: &str, progress: &Progress) -> Result<(), CliError> {
    let (region, volume) = (world.region(name)?, &world.volume(None)?.name);
    let former = before.region(name).expect("the step is about a region that has a backup");
    let failed = |why: String| {
        let mend = format!(
            "repeat the command when both buckets work; if the old one is lost, `farshore apply --lost {name}` begins a new backup"
        );
        CliError::failed(format!("the backup of {name} is not moved from {} yet: {why}", former.bucket.url), mend)
    };
    let old = open_bucket(&world.dir, before, former).await.map_err(|error| failed(error.what))?;
    let new = open_bucket(&world.dir, &world.topology, region).await?;
    if read_identity(&*old, former, volume).await.map_err(|error| failed(error.to_string()))?.is_none() {
        return Err(failed("that bucket has lost its content".to_owned()));
    }
    // The blocks come before the spans that vouch for them. The backup's objects go one by one in the order of their names, so that
    // a checkpoint's parts come before its marker. The second pass takes what the nodes have written during the first.
    let mut copied = 0;
    for (below, at_once) in [("chunks", BLOCKS_AT_ONCE), ("backup", 1), ("backup", 1)] {
        let count = |size: u64| {
            copied += size;
            progress.set_message(&format!("{} copied", bytes(copied)));
        };
        copy_missing(&*old, &*new, &format!("{volume}/{below}/"), at_once, count)
            .await
            .map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

/// Copies the objects below a prefix whose names `to` lacks. Calls `count` with the bytes that were copied.
async fn copy_missing(
    from: &dyn Bucket,
    to: &dyn Bucket,
    prefix: &str,
    at_once: usize,
    mut count: impl FnMut(u64),
) -> Result<(), BucketError> {
    let (mut wanted, mut present) = (Listing::of(from, prefix), Listing::of(to, prefix));
    let (mut there, mut batch) = (present.next().await?, vec![]);
    loop {
        let object = wanted.next().await?;
        if let Some(object) = &object {
            while there.as_ref().is_some_and(|there| there.name < object.name) {
                there = present.next().await?;
            }
            if there.as_ref().is_none_or(|there| there.name != object.name) {
                batch.push(object.name.clone());
            }
        }
        if object.is_none() || batch.len() >= at_once {
            count(try_join_all(batch.drain(..).map(|name| copy(from, to, name))).await?.into_iter().sum());
        }
        if object.is_none() {
            return Ok(());
        }
    }
}

async fn copy(from: &dyn Bucket, to: &dyn Bucket, name: String) -> Result<u64, BucketError> {
    let data = match from.get(&name).await {
        // It has expired since it was listed.
        Err(BucketError::NotFound { .. }) => return Ok(0),
        Err(error @ (BucketError::Corrupt { .. } | BucketError::Damaged { .. })) => {
            note(&format!("a damaged object is not moved, so a restore of some moments may need another bucket: {error}"));
            return Ok(0);
        }
        read => read?.0,
    };
    let (size, crc32c) = (data.len() as u64, crc32c::crc32c(&data));
    to.put_new(&name, data, crc32c).await.map(|_| size)
}

/// Withdraws the confirmed moments in a region's declared bucket, if it has any. Its metadata stays.
pub async fn withdraw_moments(world: &Deployment, region: &RegionSpec) -> Result<(), CliError> {
    let (volume, bucket) = (&world.volume(None)?.name, open_bucket(&world.dir, &world.topology, region).await?);
    let spans = Spans::of(&*bucket, volume).await.map_err(|error| bucket_error(region, &error))?;
    Ok(spans.replace(&*bucket, volume, &[]).await.map_err(|error| bucket_error(region, &error))?)
}

/// Withdraws the moments in the buckets that had a backup in `before` and get none any more, because their blocks are no longer kept.
/// A bucket that fails does not hold the change up: it may be the reason for it.
pub async fn withdraw_ended(world: &Deployment, before: &Topology) {
    let has_backup = |topology: &Topology, name: &String| topology.backup().is_some_and(|(spec, _)| spec.to.contains(name));
    for region in world.topology.regions() {
        if has_backup(before, &region.name)
            && !has_backup(&world.topology, &region.name)
            && let Err(error) = withdraw_moments(world, region).await
        {
            note(&format!(
                "remove the backup from the bucket of {}, since its moments lose their blocks: {}",
                region.name, error.what
            ));
        }
    }
}
