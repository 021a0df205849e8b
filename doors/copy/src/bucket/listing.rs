//! A bucket's objects as entries in byte order, with the objects that only stand for directories told apart.

use super::{Bucket, entry_of, general, name, sort};
use crate::entry::{is_own, names};
use crate::{Entry, Error, Kind, Listing, Markers, OwnNames, Scan};
use farshore_objects::{ListedObject, Mark};
use futures::{StreamExt, TryStreamExt, future, stream};

/// Amazon's EMR and older tools mark the directory `NAME` by an empty object whose key is `NAME` and this.
const FOLDER_SUFFIX: &[u8] = b"_$folder$";

/// The directory that an empty object stands for, whose key is `name` and a slash.
fn directory(marker: Entry, name_bytes: usize) -> Entry {
    let key = [&marker.key[..name_bytes], b"/"].concat();
    Entry { kind: Kind::Directory, ..marker.renamed(key) }
}

/// Recognises the markers that say what they are.
fn entry((object, mark): ListedObject, markers: Markers) -> Option<Entry> {
    let entry = Entry { is_archived: object.is_archived(), ..entry_of(object) };
    // The empty key marks the top itself.
    if entry.key.is_empty() || names(&entry.key).any(is_own) {
        return None;
    }
    let named = entry.key.strip_suffix(FOLDER_SUFFIX).or((mark == Some(Mark::Directory)).then_some(&entry.key[..]));
    match named.filter(|_| markers != Markers::Objects && (entry.kind, entry.size) == (Kind::File, 0)) {
        None => Some(entry),
        Some(name) if markers == Markers::Hidden || name.is_empty() || name.ends_with(b"/") => None,
        Some(name) => Some(directory(entry.clone(), name.len())),
    }
}

impl Bucket {
    /// Whether a single object stands for a directory, as far as its key and the keys below it tell.
    pub(super) async fn is_marker(&self, object: &Entry) -> Result<bool, Error> {
        let below = [&object.key[..], b"/"].concat();
        Ok(object.size == 0
            && (object.key.ends_with(FOLDER_SUFFIX) || self.objects.has_any(name(&below)?).await.map_err(general)?))
    }

    pub(super) fn entries(self, scan: Scan) -> Listing {
        // A listing begins after a key, and the selection at one.
        let mut before = scan.selection.start.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned();
        before.pop();
        let begin = async move {
            if scan.own_names == OwnNames::Sweep {
                self.find_left().await.map_err(general)?;
            }
            let (markers, objects) =
                (scan.markers, self.objects.list("", Some(before.as_str()).filter(|before| !before.is_empty())));
            let mut entries = objects.map_err(general).try_filter_map(move |object| future::ok(entry(object, markers))).boxed();
            // The directory of a marker may belong far before it.
            let is_ordered = markers == Markers::Directories;
            if is_ordered {
                entries = sort::sorted(entries).await?;
            }
            let cursor = Cursor { bucket: self, entries, markers, is_ordered, next: None, directories: Vec::new() };
            Ok::<_, Error>(stream::try_unfold(cursor, async |mut cursor| Ok(cursor.take().await?.map(|entry| (entry, cursor)))))
        };
        stream::once(begin).try_flatten().boxed()
    }
}

struct Cursor {
    bucket: Bucket,
    entries: Listing,
    markers: Markers,
    /// Whether `entries` is known to be in byte order. Up to the first key with a slash, all services agree on the order.
    is_ordered: bool,
    next: Option<Entry>,
    /// Those whose markers have passed, while their own keys have not. The last one comes first.
    directories: Vec<Entry>,
}

impl Cursor {
    async fn peek(&mut self) -> Result<Option<&[u8]>, Error> {
        if self.next.is_none() {
            self.next = self.entries.try_next().await?;
            if self.next.is_none() {
                self.entries = stream::empty().boxed();
            }
        }
        if let Some(next) = self.next.as_ref().filter(|_| !self.is_ordered)
            && let Some((top, _)) = name(&next.key)?.split_once('/')
        {
            self.is_ordered = true;
            if !self.bucket.objects.proves_byte_order(top).await {
                let rest = std::mem::replace(&mut self.entries, stream::empty().boxed());
                self.entries = sort::sorted(stream::iter(self.next.take().map(Ok)).chain(rest).boxed()).await?;
                self.next = self.entries.try_next().await?;
            }
        }
        Ok(self.next.as_ref().map(|next| &next.key[..]))
    }

    async fn take(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            self.peek().await?;
            let next = self.next.as_ref().map(|next| &next.key);
            match self.directories.pop_if(|directory| next.is_none_or(|next| *next >= directory.key)) {
                Some(directory) if next == Some(&directory.key) => continue,
                Some(directory) => return Ok(Some(directory)),
                None => {}
            }
            let Some(entry) = self.next.take() else { return Ok(None) };
            if !self.has_keys_below(&entry).await? {
                return Ok(Some(entry));
            }
            let name_bytes = entry.key.len();
            self.directories.extend((self.markers == Markers::Directories).then(|| directory(entry, name_bytes)));
        }
    }

    /// Whether the entry that was just taken is an empty object with the name of a directory, which makes it a marker too.
    async fn has_keys_below(&mut self, entry: &Entry) -> Result<bool, Error> {
        if self.markers == Markers::Objects || (entry.kind, entry.size) != (Kind::File, 0) {
            return Ok(false);
        }
        let below = [&entry.key[..], b"/"].concat();
        match self.peek().await? {
            // Any number of keys such as `NAME.csv` may lie between.
            Some(next) if next < &below[..] => self.bucket.objects.has_any(name(&below)?).await.map_err(general),
            next => Ok(next.is_some_and(|next| next.starts_with(&below))),
        }
    }
}
