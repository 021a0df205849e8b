//! Sorts a listing of any length in bounded memory: sorted runs go to temporary files, and are then merged.

use crate::stack::Stack;
use crate::{Entry, Error, Listing};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry::Vacant;

/// Entries of one run, which are in memory together.
const RUN_ENTRIES: usize = if cfg!(test) { 3 } else { 100_000 };
/// A last run of up to so many bytes needs no file.
const LAST_RUN_BYTES: usize = 16 << 20;

/// Of entries with the same key, one stays.
pub(super) async fn sorted(mut listing: Listing) -> Result<Listing, Error> {
    let (mut merge, mut run, mut has_ended) = (Merge::default(), Vec::new(), false);
    while !has_ended {
        let entry = listing.try_next().await?;
        has_ended = entry.is_none();
        run.extend(entry);
        if has_ended || run.len() == RUN_ENTRIES {
            let (mut run, stack) = (std::mem::take(&mut run), Stack::with_memory(if has_ended { LAST_RUN_BYTES } else { 0 }));
            let store = move || {
                run.sort_unstable_by(|one: &Entry, other| other.key.cmp(&one.key));
                run.iter().try_for_each(|entry| stack.push(entry)).map(|()| stack)
            };
            merge.advance(tokio::task::spawn_blocking(store).await??)?;
        }
    }
    Ok(stream::iter(merge).boxed())
}

/// The runs that have entries left, by the first of those.
#[derive(Default)]
struct Merge(BTreeMap<Vec<u8>, (Entry, Stack)>);

impl Merge {
    fn advance(&mut self, run: Stack) -> Result<(), Error> {
        while let Some(entry) = run.pop()? {
            if let Vacant(place) = self.0.entry(entry.key.clone()) {
                place.insert((entry, run));
                break;
            }
        }
        Ok(())
    }
}

impl Iterator for Merge {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Result<Entry, Error>> {
        // The entry stays in the map while its run advances, so that a second one with its key is dropped.
        let (key, (entry, run)) = self.0.pop_first()?;
        self.0.insert(key.clone(), (entry, Stack::default()));
        let advanced = self.advance(run);
        Some(advanced.map(|()| self.0.remove(&key).expect("it was just put back").0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;

    #[tokio::test]
    async fn runs_are_merged_and_a_key_comes_once() {
        let entry = |key: &str| Ok(Entry::new(key.into(), Kind::File, 0, Default::default()));
        let all = sorted(stream::iter("l/a l/a l.rs b z b a l/a y l!".split(' ').map(entry)).boxed()).await.unwrap();
        let keys: Vec<Vec<u8>> = all.map_ok(|entry| entry.key).try_collect().await.unwrap();
        assert_eq!(keys.join(&b' '), b"a b l! l.rs l/a y z");
    }
}
