//! `farshore cp`: copies files and trees between this machine and a volume, each under a name of the caller's choice.
//!
//! It looks each key up in the destination, and lists nothing there. So a few files go quickly into a large tree, and a new directory costs
//! no lookups at all.

use crate::job::{Command, Job, MODE_KEPT};
use crate::limit::{mode_without_acl, umask};
use crate::merge::{Pair, Pairs};
use crate::store::TOP;
use crate::{
    Attributes, Content, Entry, Error, ErrorKind, Event, Inherit, Kind, Listing, Markers, Missing, Monitor, Options, OwnNames,
    Replace, Scan, Segments, Store, run,
};
use farshore_client::internal::SetAttr;
use farshore_server::names::FILE_MODE;
use farshore_types::name::quoted;
use futures::{StreamExt, TryStreamExt, stream};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const FILES_AT_ONCE: NonZeroU16 = NonZeroU16::new(32).expect("it is not 0");
/// How long a copy runs before it counts what there is to copy, for the time left. Most copies are over by then.
const COUNT_AFTER: Duration = Duration::from_secs(1);

/// One of the things that the command line names.
pub struct Item {
    pub source: Arc<dyn Store>,
    /// The store's top if it is a directory, or else a name in that.
    pub entry: Entry,
    /// `None`: the content of a directory goes into the destination itself.
    pub name: Option<Vec<u8>>,
    /// Its path, for messages.
    pub path: Vec<u8>,
}

impl Item {
    /// The key of its copy.
    fn key(&self) -> Vec<u8> {
        let slash: &[u8] = if self.entry.kind == Kind::Directory { b"/" } else { b"" };
        self.name.as_ref().map_or_else(Vec::new, |name| [name, slash].concat())
    }

    /// Itself and all below it, under the keys of their copies.
    fn entries(&self) -> Listing {
        let top = self.key();
        let itself = stream::iter(self.name.as_ref().map(|_| Ok(self.entry.clone().renamed(top.clone()))));
        if self.entry.kind != Kind::Directory {
            return itself.boxed();
        }
        let below = self.source.list(Scan {
            selection: Arc::default(),
            follows_links: false,
            own_names: OwnNames::Show,
            markers: Markers::Objects,
        });
        let rename = move |entry: Entry| {
            let key = [&top[..], &entry.key].concat();
            entry.renamed(key)
        };
        itself.chain(below.map_ok(rename)).boxed()
    }
}

pub struct Cp {
    /// A directory that exists.
    pub destination: Arc<dyn Store>,
    /// Whether files are also copied that are there with the same size, mode, time and bytes.
    pub ignores_times: bool,
    /// Whether modes keep the bits of the umask.
    pub preserves_modes: bool,
    /// See [`Options::privileged`].
    pub privileged: bool,
    /// The devices of the volume's mounts on this machine, through which a tree may lead to its own copy.
    pub mounts: Vec<u64>,
    pub monitor: Arc<Monitor>,
}

impl Cp {
    /// An entry that fails is reported, and the others go on. After an error the caller removes the stores' drafts.
    pub async fn copy(&self, items: &[Item]) -> Result<(), Error> {
        self.destination.prepare(Missing::Refuse).await?;
        self.destination.sweep(TOP).await;
        let umask = if self.preserves_modes { 0 } else { umask() };
        let options = Options { umask, dirs: true, links: true, threads: FILES_AT_ONCE, ..Options::default() };
        let options = Options {
            replace: Replace::IfAttributesDiffer { always: self.ignores_times },
            privileged: self.privileged,
            ..options
        };
        let copy = |item: &Item| {
            let job = Job::new(Command::Cp, item.source.clone(), self.destination.clone(), options.clone(), self.monitor.clone());
            run::run(job, self.pairs(item))
        };
        let copying = async {
            // A directory has that many files under way by itself, and may go to the same place as the next.
            for together in items.chunk_by(|one, next| one.entry.kind != Kind::Directory && next.entry.kind != Kind::Directory) {
                stream::iter(together).map(Ok).try_for_each_concurrent(usize::from(FILES_AT_ONCE.get()), copy).await?;
            }
            Ok(())
        };
        let counting = async {
            tokio::time::sleep(COUNT_AFTER).await;
            let sizes = stream::iter(items).flat_map(Item::entries).map(|entry| entry.map_or(0, |entry| entry.size));
            self.monitor.report(Event::Total(sizes.fold(0, async |total: u64, size| total.saturating_add(size)).await));
            std::future::pending().await
        };
        // After a general error, the other files would only wait for their own.
        let ended = self
            .monitor
            .unless_ended(async {
                tokio::select! { done = copying => done, done = counting => done }
            })
            .await;
        self.monitor.outcome().and(ended.flatten())
    }

    /// Stores what a program writes as a file. That keeps the mode of the file which it replaces, and inherits a default ACL.
    pub async fn store(&self, name: &[u8], segments: Segments) -> Result<u64, Error> {
        self.destination.prepare(Missing::Refuse).await?;
        self.destination.sweep(TOP).await;
        let there = self.destination.stat(name, false).await?.filter(|there| there.kind == Kind::File);
        let mode = match &there {
            Some(there) => mode_without_acl(&*self.destination, there).await? & MODE_KEPT,
            None => FILE_MODE & !umask(),
        };
        let attributes = Attributes { change: SetAttr { mode: Some(mode), ..SetAttr::default() }, ..Attributes::default() };
        write(&*self.destination, (name, there.as_ref()), segments, attributes, &self.monitor).await
    }

    fn pairs(&self, item: &Item) -> Pairs {
        let (entries, destination, mounts) = (item.entries(), self.destination.clone(), self.mounts.clone());
        let lookups =
            Lookups { entries, destination, path: item.path.clone(), top: item.key(), mounts, new: None, own_copy: None };
        let next = |mut lookups: Lookups| async move {
            Some((Ok(lookups.next().await.transpose()?.unwrap_or_else(Pair::Gap)), lookups))
        };
        stream::unfold(lookups, next).boxed()
    }
}

/// Finds the directories that the destination has.
struct Lookups {
    entries: Listing,
    destination: Arc<dyn Store>,
    path: Vec<u8>,
    /// The key of the directory that the copy goes into.
    top: Vec<u8>,
    mounts: Vec<u64>,
    /// The last directory that the destination lacks.
    new: Option<Vec<u8>>,
    /// The key under which the source has led to `top`. A copy of that directory would never end.
    own_copy: Option<Vec<u8>>,
}

impl Lookups {
    async fn next(&mut self) -> Result<Option<Pair>, Error> {
        let is_below = |entry: &Entry, key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| entry.key.starts_with(key));
        let entry = loop {
            match self.entries.try_next().await? {
                Some(entry) if is_below(&entry, &self.own_copy) => {}
                Some(entry) => break entry,
                None => return Ok(None),
            }
        };
        if entry.kind == Kind::Directory && entry.key != self.top && self.is_top(&entry).await? {
            let path = [self.path.strip_suffix(b"/").unwrap_or(&self.path), entry.own_key()].join(&b'/');
            let message = format!("{} is the directory that the copy goes into", quoted(&path));
            self.own_copy = Some(entry.key);
            return Err(Error::new(ErrorKind::Entry, message));
        }
        if is_below(&entry, &self.new) {
            return Ok(Some(Pair::Source(entry, None)));
        } else if entry.kind != Kind::Directory {
            return Ok(Some(Pair::Unpaired(entry)));
        }
        let there = self.destination.stat(&entry.key, false).await?;
        match there {
            Some(_) => self.destination.sweep(&entry.key).await,
            None => self.new = Some(entry.key.clone()),
        }
        Ok(Some(Pair::Source(entry, there)))
    }

    /// A mount shows the volume's inode numbers.
    async fn is_top(&mut self, directory: &Entry) -> Result<bool, Error> {
        let mounts = &self.mounts;
        let is_in_volume = |(device, _): (u64, u64)| device == 0 || mounts.contains(&device);
        if mounts.is_empty() || !is_in_volume(directory.identity) {
            return Ok(false);
        }
        let top = self.destination.stat(if self.top.is_empty() { TOP } else { &self.top }, false).await?;
        Ok(top.is_some_and(|top| is_in_volume(top.identity) && top.identity.1 == directory.identity.1))
    }
}

/// Writes a file in place of what is `there`, and returns its length. It gets the owner of a file that it replaces. It gets that one's group
/// too, unless the group would gain access by that (law 36).
pub(crate) async fn write(
    store: &dyn Store,
    (key, there): (&[u8], Option<&Entry>),
    segments: Segments,
    attributes: Attributes,
    monitor: &Arc<Monitor>,
) -> Result<u64, Error> {
    let mut inherit = Inherit::Nothing;
    if let Some((there, old)) = there.filter(|there| there.kind == Kind::File).and_then(|there| Some((there, there.permissions?)))
    {
        let (was, is) = (mode_without_acl(store, there).await?, attributes.change.mode.unwrap_or(0));
        inherit = Inherit::Owner(old.uid, (is & 0o070 & !was & !(is << 3) == 0).then_some(old.gid));
    }
    let length = Arc::new(AtomicU64::new(0));
    let (read, monitor) = (length.clone(), monitor.clone());
    let counted = segments.inspect_ok(move |(offset, data)| {
        let end = offset + data.len() as u64;
        monitor.report(Event::Read(end - read.swap(end, Relaxed)));
    });
    store.write(key, Content::of(counted.boxed()), attributes, inherit).await?;
    Ok(length.load(Relaxed))
}
