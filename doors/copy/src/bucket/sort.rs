//! Sorts a listing of any length, with a temporary file if it is long.

use crate::stack::failed;
use crate::{Error, Listing};
use farshore_disk::sort::Sorter;
use futures::stream::{self, TryChunksError};
use futures::{StreamExt, TryStreamExt};
use tempfile::SpooledTempFile;
use tokio::task::spawn_blocking;

/// The memory after which the sorter writes a run.
const RUN_BYTES: usize = if cfg!(test) { 200 } else { 16 << 20 };
/// Runs of up to so many bytes together need no file.
const SPOOLED_BYTES: usize = 16 << 20;
/// Entries that go to the sorter's thread at once.
const BATCH_ENTRIES: usize = 1000;

/// Of entries with the same key, the last one stays.
pub(super) async fn sorted(listing: Listing) -> Result<Listing, Error> {
    let (mut sorter, mut batches) =
        (Sorter::new(SpooledTempFile::new(SPOOLED_BYTES), RUN_BYTES), listing.try_chunks(BATCH_ENTRIES));
    while let Some(batch) = batches.try_next().await.map_err(|TryChunksError(_, error)| error)? {
        let push = move || batch.iter().try_for_each(|entry| sorter.push(entry.key.clone(), entry)).map(|()| sorter);
        sorter = spawn_blocking(push).await?.map_err(failed)?;
    }
    let mut sorted = spawn_blocking(|| sorter.finish()).await?.map_err(failed)?;
    let next = move || sorted.next_group().map(|group| group?.1.pop()).map_err(failed).transpose();
    Ok(stream::iter(std::iter::from_fn(next)).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, Kind};

    #[tokio::test]
    async fn runs_are_merged_and_a_key_comes_once() {
        let entry = |key: &str| Ok(Entry::new(key.into(), Kind::File, 0, Default::default()));
        let all = sorted(stream::iter("l/a l/a l.rs b z b a l/a y l!".split(' ').map(entry)).boxed()).await.unwrap();
        let keys: Vec<Vec<u8>> = all.map_ok(|entry| entry.key).try_collect().await.unwrap();
        assert_eq!(keys.join(&b' '), b"a b l! l.rs l/a y z");
    }
}
