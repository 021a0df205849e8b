//! Lists a file system in the order of its keys, with one page of each open directory in memory.

use crate::entry::{PATH_BYTES_MAX, is_own};
use crate::{Entry, Error, ErrorKind, Kind, Listing, OwnNames, Scan, Store, links};
use farshore_control::internal::drafts::is_abandoned;
use farshore_server::KeyOrder;
use farshore_types::Timestamp;
use farshore_types::name::quoted;
use futures::{StreamExt, stream};

/// Entries of a directory that are fetched at once.
pub(crate) const PAGE: usize = 1000;

/// See [`Entry::identity`].
pub(crate) type Identity = (u64, u64);

pub(crate) struct Child {
    /// Its key is only its name. Its target has no slash at the end.
    pub entry: Entry,
    /// Whether a symbolic link has led to it.
    pub is_followed: bool,
    /// The ctime of the name's own inode.
    pub changed: Timestamp,
}

pub(crate) trait Tree: Send + Sync + 'static {
    /// A directory, and the position in it.
    type Cursor: Send + Sync;

    fn store(&self) -> impl Store;

    /// `None` if the top does not exist.
    fn top(&self) -> impl Future<Output = Result<Option<(Self::Cursor, Identity)>, Error>> + Send;

    fn enter(&self, parent: &Self::Cursor, child: &Child) -> impl Future<Output = Result<Self::Cursor, Error>> + Send;

    /// The next entries in the byte order of their names; `None` after the last.
    fn page(
        &self,
        cursor: &mut Self::Cursor,
        follows_links: bool,
    ) -> impl Future<Output = Result<Option<Vec<Child>>, Error>> + Send;

    /// Removes an abandoned draft. If that fails, a later sync tries again.
    fn sweep(&self, parent: &Self::Cursor, name: &[u8]) -> impl Future<Output = ()> + Send;
}

struct Level<T: Tree> {
    cursor: T::Cursor,
    identity: Identity,
    key: Vec<u8>,
    /// If a link has led to it: its [target](Entry::target), and the latest ctime of the links on the way.
    target: Option<Vec<u8>>,
    linked: Timestamp,
    order: KeyOrder<Child>,
    has_ended: bool,
}

impl<T: Tree> Level<T> {
    fn new(cursor: T::Cursor, identity: Identity, key: Vec<u8>) -> Level<T> {
        Level { cursor, identity, key, target: None, linked: Timestamp::default(), order: KeyOrder::default(), has_ended: false }
    }
}

struct Walk<T: Tree> {
    tree: T,
    scan: Scan,
    has_begun: bool,
    levels: Vec<Level<T>>,
    /// The directory that was returned last, with its key. The next call enters it.
    next: Option<(Child, Vec<u8>)>,
}

pub(crate) fn list(tree: impl Tree, scan: Scan) -> Listing {
    let walk = Walk { tree, scan, has_begun: false, levels: Vec::new(), next: None };
    stream::unfold(walk, |mut walk| async move { Some((walk.next().await.transpose()?, walk)) }).boxed()
}

impl<T: Tree> Walk<T> {
    /// A directory that vanishes during the walk is an error, because it may have moved to a name that the walk has passed.
    async fn next(&mut self) -> Result<Option<Entry>, Error> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.levels.extend(self.tree.top().await?.map(|(cursor, identity)| Level::new(cursor, identity, vec![])));
        }
        if let (Some((child, key)), Some(parent)) = (self.next.take(), self.levels.last()) {
            if key.len() > PATH_BYTES_MAX {
                return Err(Error::new(ErrorKind::Entry, format!("{} is longer than a path may be", quoted(&key))));
            }
            let level = Level::new(self.tree.enter(&parent.cursor, &child).await?, child.entry.identity, key);
            let linked = if child.is_followed { parent.linked.max(child.changed) } else { parent.linked };
            self.levels.push(Level { target: child.entry.target, linked, ..level });
        }
        while let Some(level) = self.levels.last_mut() {
            match level.order.pop() {
                Some((key, child)) => {
                    let key = [&level.key[..], &key].concat();
                    if child.entry.kind != Kind::Directory || !self.scan.selection.reaches_into(&key) {
                        return Ok(Some(Entry { key, ..child.entry }));
                    }
                    let entry = Entry { key: key.clone(), ..child.entry.clone() };
                    self.next = Some((child, key));
                    return Ok(Some(entry));
                }
                None if level.has_ended => drop(self.levels.pop()),
                None => self.fetch().await?,
            }
        }
        Ok(None)
    }

    /// Notes what the links on the way to a child have led to, and refuses it if that is excluded or private (law 36).
    async fn trace(&self, level: &Level<T>, Child { entry, is_followed, changed }: &mut Child) -> Result<(), Error> {
        entry.changed = entry.changed.max(level.linked).max(*changed);
        if !*is_followed {
            entry.target = level.target.as_ref().map(|directory| [&directory[..], b"/", &entry.key].concat());
        }
        let Some(target) = entry.target.as_ref().filter(|_| matches!(entry.kind, Kind::File | Kind::Directory)) else {
            return Ok(());
        };
        let slash: &[u8] = if entry.kind == Kind::Directory { b"/" } else { b"" };
        let (key, target) = ([&level.key[..], &entry.key, slash].concat(), [&target[..], slash].concat());
        let selection = &self.scan.selection;
        if !selection.excludes(&key)
            && (selection.excludes(&target) || (*is_followed && !links::opens_nothing(&self.tree.store(), &key, &target).await?))
        {
            entry.kind = Kind::UnsafeLink;
        }
        Ok(())
    }

    /// Fetches a page of the innermost directory. After an error the walk goes on behind that directory.
    async fn fetch(&mut self) -> Result<(), Error> {
        let mut level = self.levels.pop().expect("the caller has found a level");
        let page = self.tree.page(&mut level.cursor, self.scan.follows_links).await?;
        if page.is_none() {
            level.has_ended = true;
            level.order.finish();
        }
        for mut child in page.into_iter().flatten() {
            if child.is_followed && self.levels.iter().chain([&level]).any(|above| above.identity == child.entry.identity) {
                child.entry.kind = Kind::BrokenLink;
            }
            if !is_own(&child.entry.key) || self.scan.own_names == OwnNames::Show {
                self.trace(&level, &mut child).await?;
                level.order.push(child.entry.key.clone(), child.entry.kind == Kind::Directory, child);
            } else if self.scan.own_names == OwnNames::Sweep && is_abandoned(&child.entry.key, child.changed) {
                self.tree.sweep(&level.cursor, &child.entry.key).await;
            }
        }
        self.levels.push(level);
        Ok(())
    }
}
