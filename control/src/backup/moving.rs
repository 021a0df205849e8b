//! What `farshore apply` does with the backup in a bucket: it moves it into the region's next bucket, or withdraws its moments.

use crate::deployment::storage::{bucket_error, open_bucket, read_identity};
use crate::progress::Unit;
use crate::text::bytes;
use crate::wait::Expired;
use crate::{Context, Deployment, Error};
use farshore_backup::{Catalogue, Listing, Spans, further_zones, zone_root};
use farshore_objects::{Bucket, BucketError};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::zone::ZoneId;
use futures::future::try_join_all;
use std::time::Duration;

/// Blocks that are copied at once. Each is in memory.
const BLOCKS_AT_ONCE: usize = 16;

/// What one pass of a copy takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Blocks,
    /// The backup's own objects. They go one by one in the order of their names, so that a checkpoint's parts come before its marker.
    Metadata,
    /// What the copied objects build on. A listing takes time, so it can miss an object and show one that was written later.
    Foundations,
}

/// The blocks come before the spans that vouch for them. The metadata's second pass takes what the nodes have written during the first.
const PASSES: [Pass; 4] = [Pass::Blocks, Pass::Metadata, Pass::Metadata, Pass::Foundations];

/// Copies the backup from the bucket that a region has in `before` into its declared one, with every block that this one lacks. The
/// nodes go on writing to the old bucket meanwhile, but confirm nothing there any more. It can be interrupted and repeated.
pub async fn move_backup(deployment: &Deployment, before: &Topology, name: &str) -> Result<(), Error> {
    let (region, volume) = (deployment.region(name)?, &deployment.volume(None)?.name);
    let former = before.region(name).expect("the step is about a region that has a backup");
    let failed = |why: String| {
        let fix = format!(
            "repeat the command when both buckets work; if the old one is lost, `farshore apply --lost {name}` begins a new backup"
        );
        Error::failed(format!("the backup of {name} is not moved from {} yet: {why}", former.bucket.url), fix)
    };
    let old = open_bucket(&deployment.dir, before, former).await.map_err(|error| failed(error.what))?;
    let new = open_bucket(&deployment.dir, &deployment.topology, region).await?;
    if read_identity(&*old, former, volume).await.map_err(|error| failed(error.to_string()))?.is_none() {
        return Err(failed("that bucket has lost its content".to_owned()));
    }
    for root in roots(&*old, volume).await.map_err(|error| failed(error.to_string()))? {
        // The blocks of all zones lie below the root of zone 0.
        let passes = if root == *volume { &PASSES[..] } else { &PASSES[1..] };
        copy_backup(&deployment.context, (&*old, &*new), &root, name, passes)
            .await?
            .map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

/// The roots of the zones' backups in a bucket, from zone 0 on.
async fn roots(bucket: &dyn Bucket, volume: &str) -> Result<Vec<String>, BucketError> {
    let zones = [ZoneId::FIRST].into_iter().chain(further_zones(bucket, volume).await?);
    Ok(zones.map(|zone| zone_root(volume, zone)).collect())
}

/// Copies what `to` lacks of the backup of a region, until the context's timeout. Without a timeout it takes as long as it needs.
async fn copy_backup(
    context: &Context,
    (from, to): (&dyn Bucket, &dyn Bucket),
    volume: &str,
    region: &str,
    passes: &[Pass],
) -> Result<Result<(), BucketError>, Expired> {
    let wait = context.wait(format!("the copy of the backup of {region} into its new bucket"), context.limit(Duration::MAX));
    let task = context.task(format!("moving the backup of {region}"), Unit::Bytes, None);
    let mut copied = 0;
    for pass in passes {
        let (below, at_once) = if *pass == Pass::Blocks { ("chunks", BLOCKS_AT_ONCE) } else { ("backup", 1) };
        let mut catalogue = None;
        if *pass == Pass::Foundations {
            match wait.attempt(Catalogue::of(to, volume)).await? {
                Ok(read) => catalogue = Some(read),
                Err(error) => return Ok(Err(error)),
            }
        }
        let is_meant = |name: &str| catalogue.as_ref().is_none_or(|catalogue| catalogue.builds_on(volume, name));
        let prefix = format!("{volume}/{below}/");
        let mut missing =
            Missing { from, to, wanted: Listing::of(from, &prefix), present: Listing::of(to, &prefix), there: None };
        loop {
            match wait.attempt(missing.copy_next(context, at_once, is_meant)).await? {
                Ok(Some(size)) => copied += size,
                Ok(None) => break,
                Err(error) => return Ok(Err(error)),
            }
            task.set_position(copied);
            wait.pause(format!("{} copied so far", bytes(copied)), Duration::ZERO).await?;
        }
    }
    Ok(Ok(()))
}

/// The objects below a prefix whose names `to` lacks.
struct Missing<'a> {
    from: &'a dyn Bucket,
    to: &'a dyn Bucket,
    wanted: Listing<'a>,
    present: Listing<'a>,
    /// The last name that `present` has given.
    there: Option<String>,
}

impl Missing<'_> {
    /// Copies up to `at_once` objects, and returns their bytes. `None` if no object is missing any more.
    async fn copy_next(
        &mut self,
        context: &Context,
        at_once: usize,
        is_meant: impl Fn(&str) -> bool,
    ) -> Result<Option<u64>, BucketError> {
        let mut batch = vec![];
        while batch.len() < at_once {
            let Some(object) = self.wanted.next().await? else { break };
            while self.there.as_ref().is_none_or(|there| *there < object.name) {
                let Some(next) = self.present.next().await? else { break };
                self.there = Some(next.name);
            }
            if self.there.as_ref() != Some(&object.name) && is_meant(&object.name) {
                batch.push(copy(context, self.from, self.to, object.name));
            }
        }
        if batch.is_empty() {
            return Ok(None);
        }
        Ok(Some(try_join_all(batch).await?.into_iter().sum()))
    }
}

async fn copy(context: &Context, from: &dyn Bucket, to: &dyn Bucket, name: String) -> Result<u64, BucketError> {
    let data = match from.get(&name).await {
        // It has expired since it was listed.
        Err(BucketError::NotFound { .. }) => return Ok(0),
        Err(error @ (BucketError::Corrupt { .. } | BucketError::Damaged { .. })) => {
            context
                .note(&format!("a damaged object is not moved, so a restore of some moments may need another bucket: {error}"));
            return Ok(0);
        }
        read => read?.0,
    };
    let (size, crc32c) = (data.len() as u64, crc32c::crc32c(&data));
    to.put_new(&name, data, crc32c).await.map(|_| size)
}

/// Withdraws the confirmed moments in a region's declared bucket, if it has any. Its metadata stays.
pub async fn withdraw_moments(deployment: &Deployment, region: &RegionSpec) -> Result<(), Error> {
    let (volume, bucket) = (&deployment.volume(None)?.name, open_bucket(&deployment.dir, &deployment.topology, region).await?);
    let failed = |error| bucket_error(region, &error);
    for root in roots(&*bucket, volume).await.map_err(failed)? {
        Spans::of(&*bucket, &root).await.map_err(failed)?.replace(&*bucket, &root, &[]).await.map_err(failed)?;
    }
    Ok(())
}

/// Withdraws the moments in the buckets that had a backup in `before` and get none any more, because their blocks are no longer kept.
/// A bucket that fails does not hold the change up: it may be the reason for it.
pub async fn withdraw_ended(deployment: &Deployment, before: &Topology) {
    let has_backup = |topology: &Topology, name: &String| topology.backup().is_some_and(|(spec, _)| spec.to.contains(name));
    for region in deployment.topology.regions() {
        if has_backup(before, &region.name)
            && !has_backup(&deployment.topology, &region.name)
            && let Err(error) = withdraw_moments(deployment, region).await
        {
            deployment.context.note(&format!(
                "remove the backup from the bucket of {}, since its moments lose their blocks: {}",
                region.name, error.what
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;
    use farshore_objects::MemoryBucket;

    #[tokio::test]
    async fn each_zone_of_a_bucket_is_found_once() {
        let bucket = MemoryBucket::new("old");
        for name in
            ["v/zones/0001/backup/a", "v/zones/0001/backup/b", "v/zones/0010/backup/a", "v/zones/map", "w/zones/0002/backup/a"]
        {
            bucket.put_replace(name, "data".into()).await.unwrap();
        }
        assert_eq!(roots(&bucket, "v").await.unwrap(), ["v", "v/zones/0001", "v/zones/0010"]);
    }

    #[tokio::test]
    async fn a_copy_ends_with_the_timeout_and_a_repeated_one_goes_on() {
        let (old, new) = (MemoryBucket::new("old"), MemoryBucket::new("new"));
        let names = ["v/backup/a", "v/backup/b", "v/backup/c", "v/chunks/1", "v/chunks/2"];
        for name in names {
            old.put_replace(name, name.into()).await.unwrap();
        }
        new.put_replace("v/backup/b", "its own".into()).await.unwrap();
        let over = Context::default().with_timeout(Duration::ZERO);
        let error = Error::from(copy_backup(&over, (&old, &new), "v", "eu-west", &PASSES).await.unwrap_err());
        assert_eq!(error.kind, ErrorKind::TimedOut);
        let expected = format!("waiting for the copy of the backup of eu-west into its new bucket: {} copied so far", bytes(20));
        assert!(error.what.ends_with(&expected), "{error}");
        assert!(new.head("v/chunks/2").await.is_ok() && new.head("v/backup/a").await.is_err());
        copy_backup(&Context::default(), (&old, &new), "v", "eu-west", &PASSES).await.unwrap().unwrap();
        for name in names {
            assert_eq!(new.get(name).await.unwrap().0, if name == "v/backup/b" { "its own" } else { name });
        }
    }

    #[tokio::test]
    async fn the_last_pass_takes_what_a_listing_has_missed_and_nothing_newer() {
        let (old, new) = (MemoryBucket::new("old"), MemoryBucket::new("new"));
        let seen = ["0/state/20-200/complete", "0/log/25-30-300"];
        let missed = ["0/state/20-200/0", "0/log/11-20-200", "0/log/21-24-240"];
        let newer = ["0/state/30-300/0", "0/state/30-300/complete", "0/log/31-40-400", "1/log/5-9-500"];
        let object = |name: &str| format!("v/backup/{name}");
        for (bucket, names) in [(&new, &seen[..]), (&old, &seen), (&old, &missed), (&old, &newer)] {
            for name in names {
                bucket.put_replace(&object(name), "data".into()).await.unwrap();
            }
        }
        copy_backup(&Context::default(), (&old, &new), "v", "eu-west", &PASSES[3..]).await.unwrap().unwrap();
        for name in missed.into_iter().chain(newer) {
            assert_eq!(new.head(&object(name)).await.is_ok(), missed.contains(&name), "{name}");
        }
    }
}
