//! `farshore import`: shows the objects of a bucket as files of a volume. docs/guides/IMPORT.md is its manual.
//!
//! It merges the two listings as a sync does. A file is removed once the bucket's listing has passed its key: that listing is in order, so
//! a later failure cannot make the removal wrong. The bucket is only ever listed and read.

mod file;

use crate::merge::{Pair, merge};
use crate::{Bucket, Entry, Error, ErrorKind, Kind, Limit, Markers, Missing, OwnNames, Scan, Store, VolumeDirectory};
use farshore_client::Volume;
use farshore_client::internal::imported::is_same_bucket;
use farshore_objects::{BucketUrl, Credentials};
use file::Importer;
use futures::{StreamExt, TryStreamExt, future, stream};
use serde::Serialize;
use std::pin::pin;
use std::sync::Arc;

/// Most objects that get a second attempt at the end, when the removals may have freed their names. Further ones fail at once.
const DEFERRED_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the bytes are copied into the volume.
    pub copy: bool,
    /// The mode of new files.
    pub mode: u16,
    /// Files that are handled at once, at least 1.
    pub threads: usize,
}

/// What an import has done with one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Added,
    Replaced,
    Unchanged,
    Removed,
    Failed(Error),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub added: u64,
    pub replaced: u64,
    pub unchanged: u64,
    pub removed: u64,
    pub failed: u64,
}

impl Counts {
    pub fn add(&mut self, outcome: &Outcome) {
        *match outcome {
            Outcome::Added => &mut self.added,
            Outcome::Replaced => &mut self.replaced,
            Outcome::Unchanged => &mut self.unchanged,
            Outcome::Removed => &mut self.removed,
            Outcome::Failed(_) => &mut self.failed,
        } += 1;
    }
}

/// Imports the objects below `url`, and calls `report` for each. An error means that the rest was not tried.
pub async fn import(
    (url, credentials): (&BucketUrl, Credentials),
    destination: VolumeDirectory,
    options: Options,
    mut report: impl FnMut(Outcome),
) -> Result<(), Error> {
    let own = own_prefixes(&destination.volume, url)?;
    check_volume(&destination.volume, options)?;
    let (source, scan) = (
        Bucket::open(url, Some(credentials)).await?,
        Scan { selection: Arc::default(), follows_links: false, own_names: OwnNames::Hide, markers: Markers::Hidden },
    );
    let is_wanted = move |entry: &Entry| entry.kind == Kind::File && !own.iter().any(|own| entry.key.starts_with(own.as_bytes()));
    let mut objects = source.list(scan.clone()).try_filter(move |entry| future::ready(is_wanted(entry)));
    // A bucket that cannot be listed leaves no directory behind.
    let first = objects.try_next().await?;
    destination.prepare(Missing::Create(Limit::NONE)).await?;
    let pairs = merge(stream::iter(first.map(Ok)).chain(objects).boxed(), destination.list(scan.clone()), scan.selection, true);
    let importer = &Importer { url: url.clone(), source, destination, options };
    let steps = pairs.map_ok(async |pair| {
        Ok(match pair {
            Pair::Source(object, _) | Pair::Unpaired(object) => (importer.import(&object).await.map(Some), Some(object)),
            Pair::OnlyDestination(file) if file.kind == Kind::File => (importer.remove(&file.key).await, None),
            Pair::OnlyDestination(_) => (Ok(None), None),
            Pair::Gap(error) => return Err(error),
        })
    });
    let (mut steps, mut deferred) = (pin!(steps.try_buffer_unordered(options.threads)), Vec::new());
    while let Some(step) = steps.try_next().await? {
        match step {
            (Err(error), Some(object)) if may_pass(&error) && deferred.len() < DEFERRED_MAX => deferred.push(object),
            (done, _) => done.transpose().map(outcome).transpose()?.into_iter().for_each(&mut report),
        }
    }
    for object in deferred {
        report(outcome(importer.import(&object).await)?);
    }
    if options.copy { importer.destination.wait_until_safe("the bucket must not be deleted yet").await } else { Ok(()) }
}

fn may_pass(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::InTheWay | ErrorKind::Again | ErrorKind::Gone)
}

fn outcome(done: Result<Outcome, Error>) -> Result<Outcome, Error> {
    done.or_else(|error| if error.kind == ErrorKind::General { Err(error) } else { Ok(Outcome::Failed(error)) })
}

fn check_volume(volume: &Volume, options: Options) -> Result<(), Error> {
    if volume.record().encrypted && !options.copy {
        let why = "the volume is encrypted, and the caches would hold these objects in the clear; add --copy";
        return Err(Error::new(ErrorKind::General, why));
    }
    Ok(())
}

/// The prefixes below `url` that have the volume's own blocks. Farshore deletes objects there, so they are not imported.
fn own_prefixes(volume: &Volume, url: &BucketUrl) -> Result<Vec<String>, Error> {
    let recorded = volume.record().regions.iter().filter_map(|region| BucketUrl::parse(&region.address).ok());
    let buckets = recorded.chain(volume.config().buckets.iter().map(|bucket| bucket.url.clone())).flat_map(|own| own.shards());
    let mut below = Vec::new();
    for own in buckets.filter(|own| is_same_bucket(own, url)) {
        let prefix = format!("{}{}/", own.prefix(), volume.record().name);
        if url.prefix().starts_with(&prefix) {
            return Err(Error::new(ErrorKind::Usage, format!("{url} has the volume's own objects; name another prefix")));
        }
        below.extend(prefix.strip_prefix(url.prefix()).map(str::to_owned));
    }
    Ok(below)
}
