//! Walks a tree in the order of its keys, from any key on. The work depends on what is returned, and not on what is skipped.

use farshore_client::{FsError, Volume};
use farshore_server::{KeyOrder, names};
use farshore_types::{Attr, DirEntry, Ino, MAX_NAME, NodeKind};
use futures::future::try_join_all;

/// The first page of a directory, and the largest. Each page is twice the one before, unless the caller wants fewer keys.
const PAGE_FIRST: u32 = 128;
const PAGE_MAX: u32 = 1024;
/// What a page has beyond the wanted keys, for names that are no keys, and to learn whether a directory that is held back is due.
const PAGE_SPARE: u32 = 16;

/// The directories of a volume, as the walk needs them.
pub(crate) trait Tree: Sync {
    fn find(&self, parent: Ino, name: &[u8]) -> impl Future<Output = Result<Option<Attr>, FsError>> + Send;
    fn page(
        &self,
        ino: Ino,
        after: Option<Vec<u8>>,
        limit: u32,
    ) -> impl Future<Output = Result<(Vec<DirEntry>, bool), FsError>> + Send;
}

impl Tree for Volume {
    async fn find(&self, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
        names::find(self, parent, name).await
    }

    async fn page(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), FsError> {
        match self.readdir(ino, after, limit).await {
            Err(error) if error.is_missing() => Ok((vec![], false)),
            page => page,
        }
    }
}

/// A file or a directory. The key of a directory ends in a slash.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub key: String,
    pub attr: Attr,
}

struct Level {
    ino: Ino,
    key: String,
    order: KeyOrder<Attr>,
    /// The name after which the next page begins, while there is one.
    next_page: Option<Option<Vec<u8>>>,
    page: u32,
    spare: u32,
}

impl Level {
    /// `from` is the part of the lower bound that lies in this directory.
    async fn open(tree: &impl Tree, ino: Ino, key: String, from: &[u8]) -> Result<Level, FsError> {
        let name = from.split(|byte| *byte == b'/').next().unwrap_or_default();
        // These names sort before the bound. As directories they come after it, or lead to it.
        let before =
            (1..=name.len().min(MAX_NAME)).filter(|end| name.get(*end).is_none_or(|byte| *byte < b'/')).map(|end| &name[..end]);
        let found: Vec<_> = before
            .map(async |name| Ok::<_, FsError>(tree.find(ino, name).await?.map(|attr| DirEntry { name: name.to_vec(), attr })))
            .collect();
        let mut order = KeyOrder::default();
        for DirEntry { name, attr } in try_join_all(found).await?.into_iter().flatten() {
            if attr.kind == NodeKind::Directory || name == from {
                order.push(name, attr.kind == NodeKind::Directory, attr);
            }
        }
        let after = from[..from.len().min(name.len() + 1).min(MAX_NAME)].to_vec();
        Ok(Level { ino, key, order, next_page: Some((!after.is_empty()).then_some(after)), page: PAGE_FIRST, spare: PAGE_SPARE })
    }

    async fn next(&mut self, tree: &impl Tree, wanted: usize) -> Result<Option<Found>, FsError> {
        loop {
            if let Some((key, attr)) = self.order.pop() {
                return Ok(Some(Found { key: self.key.clone() + &String::from_utf8_lossy(&key), attr }));
            }
            let Some(after) = self.next_page.take() else { return Ok(None) };
            let limit = self.page.min(wanted.min(PAGE_MAX as usize) as u32 + self.spare);
            if limit < self.page {
                // If this page is not enough, many names here are no keys.
                self.spare = 2 * limit;
            }
            let (entries, more) = tree.page(self.ino, after, limit).await?;
            (self.next_page, self.page) = (more.then(|| entries.last().map(|it| it.name.clone())), (2 * self.page).min(PAGE_MAX));
            for DirEntry { name, attr } in entries {
                let is_object = matches!(attr.kind, NodeKind::File | NodeKind::Directory) && str::from_utf8(&name).is_ok();
                if is_object && names::is_public(self.ino, &name) {
                    self.order.push(name, attr.kind == NodeKind::Directory, attr);
                }
            }
            if !more {
                self.order.finish();
            }
        }
    }
}

pub(crate) struct Walk<'a, T> {
    tree: &'a T,
    from: Vec<u8>,
    levels: Vec<Level>,
}

impl<'a, T: Tree> Walk<'a, T> {
    /// Returns the keys from `from` on, and the directories that lead to `from`.
    pub async fn new(tree: &'a T, top: Ino, from: Vec<u8>) -> Result<Walk<'a, T>, FsError> {
        Ok(Walk { levels: vec![Level::open(tree, top, String::new(), &from).await?], tree, from })
    }

    /// Passes over what is in a directory, unless [`Walk::enter`] follows. The caller wants about so many more keys.
    pub async fn next(&mut self, wanted: usize) -> Result<Option<Found>, FsError> {
        while let Some(level) = self.levels.last_mut() {
            match level.next(self.tree, wanted).await? {
                Some(found) => return Ok(Some(found)),
                None => drop(self.levels.pop()),
            }
        }
        Ok(None)
    }

    /// Goes on inside the directory that was returned last.
    pub async fn enter(&mut self, directory: &Found) -> Result<(), FsError> {
        let from = self.from.strip_prefix(directory.key.as_bytes()).unwrap_or_default();
        self.levels.push(Level::open(self.tree, directory.attr.ino, directory.key.clone(), from).await?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use rand::{Rng, SeedableRng};
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts the entries that it is asked for.
    #[derive(Default)]
    struct Memory(BTreeMap<(Ino, Vec<u8>), Attr>, AtomicUsize);

    impl Memory {
        /// Returns whether the key could be added.
        fn add(&mut self, key: &str) -> bool {
            let (mut at, names) = (Ino(1), key.split('/').collect::<Vec<_>>());
            names.iter().enumerate().all(|(depth, name)| {
                let kind = if depth + 1 == names.len() { NodeKind::File } else { NodeKind::Directory };
                let new = Attr::zero(Ino(self.0.len() as u64 + 2), kind);
                let attr = self.0.entry((at, name.as_bytes().to_vec())).or_insert(new);
                at = attr.ino;
                attr.kind == kind
            })
        }

        fn files(&self, from: &str, limit: usize) -> Vec<String> {
            let (mut walk, mut keys) = (Walk::new(self, Ino(1), from.into()).now_or_never().unwrap().unwrap(), vec![]);
            while let Some(found) = walk.next(limit - keys.len()).now_or_never().unwrap().unwrap().filter(|_| keys.len() < limit)
            {
                match found.attr.kind {
                    NodeKind::Directory => walk.enter(&found).now_or_never().unwrap().unwrap(),
                    _ => keys.push(found.key),
                }
            }
            keys
        }
    }

    impl Tree for Memory {
        async fn find(&self, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Ok(self.0.get(&(parent, name.to_vec())).cloned())
        }

        async fn page(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), FsError> {
            let from = (ino, after.map(|name| [name, vec![0]].concat()).unwrap_or_default());
            let mut all = self.0.range(from..).take_while(|(key, _)| key.0 == ino);
            let page: Vec<_> = all
                .by_ref()
                .take(limit as usize)
                .map(|(key, attr)| DirEntry { name: key.1.clone(), attr: attr.clone() })
                .collect();
            self.1.fetch_add(page.len(), Ordering::Relaxed);
            Ok((page, all.next().is_some()))
        }
    }

    #[test]
    fn keys_come_in_byte_order_from_any_bound() {
        for seed in 0..50 {
            let mut random = rand::rngs::StdRng::seed_from_u64(seed);
            let mut text = || {
                (0..random.random_range(1..7))
                    .map(|_| ['a', 'a', '-', '!', '0', '/'][random.random_range(0..6)])
                    .collect::<String>()
            };
            let mut tree = Memory::default();
            let mut keys: Vec<String> =
                (0..600).map(|_| text()).filter(|key| !key.split('/').any(str::is_empty) && tree.add(key)).collect();
            keys.sort();
            keys.dedup();
            for from in (0..40).map(|_| text()).chain([String::new()]) {
                let expected: Vec<String> = keys.iter().filter(|key| **key >= from).cloned().collect();
                assert_eq!(tree.files(&from, usize::MAX), expected, "seed {seed}, from {from:?}");
            }
        }
    }

    #[test]
    fn a_page_among_a_million_objects_reads_as_many_entries_as_among_a_thousand() {
        let read = |objects: usize| {
            let mut tree = Memory::default();
            assert!((0..objects).all(|number| tree.add(&format!("all/{number:07}"))));
            assert_eq!(tree.files(&format!("all/{:07}", objects / 2), 450).len(), 450);
            tree.1.into_inner()
        };
        assert_eq!(read(1_000_000), read(1000));
    }
}
