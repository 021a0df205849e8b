//! The attributes of directories in which this client works, and all names of those that it has created.
//!
//! Programs that unpack or copy a tree look up every name before they create it. As long as no other client touches a directory
//! that this client has created, it has only names that this client created. That is certain while this client has the directory's lease.
//!
//! The kernel asks for a directory's attributes after every change of a name in it. A directory has the times of the last file that
//! was created or removed there. So only the first of these questions goes to the cluster, and others after a pause.

use super::AGE_MAX;
use super::attributes::{Attributes, Validity, changed_at};
use super::changes::ChangeSeq;
use farshore_types::{Attr, Ino, InodeFlags};
use std::collections::{HashMap, HashSet};
use std::time::Instant;

/// Most names in all directories together. At the limit all are forgotten (law 27).
pub(super) const NAMES_MAX: usize = 1 << 18;
/// Most directories that this client has not created. At the limit they are forgotten.
pub(super) const OTHERS_MAX: usize = 1024;

#[derive(Debug)]
struct Directory {
    attributes: Attributes,
    /// Names that may exist. A removed name stays in the set, so the client asks the cluster for it. `None`: this client has not
    /// created the directory, and knows nothing of its names. The cluster sends invalidations for it only as long as this client
    /// asks for it or changes it, so its attributes count for [`AGE_MAX`] after that.
    names: Option<HashSet<Vec<u8>>>,
    /// Number of files whose creation or removal has no answer yet.
    changing: usize,
}

impl Directory {
    fn validity(&self, now: Instant) -> Validity {
        if self.names.is_some() { Validity::UntilInvalidated } else { Validity::Until(now + AGE_MAX) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Directories {
    known: HashMap<Ino, Directory>,
    /// Number of names and of directories that this client has created, which [`NAMES_MAX`] limits.
    entries: usize,
    /// Number of other directories.
    others: usize,
}

impl Directories {
    /// Adds a directory that this client has created and no other client has touched since. It is empty.
    pub fn add(&mut self, dir: &Attr, at: ChangeSeq) {
        self.forget(dir.ino);
        let mut attributes = Attributes::default();
        attributes.changed(at);
        attributes.set(dir.clone(), dir.version, Validity::UntilInvalidated);
        self.known.insert(dir.ino, Directory { attributes, names: Some(HashSet::new()), changing: 0 });
        self.count_entry();
    }

    pub fn forget(&mut self, dir: Ino) {
        match self.known.remove(&dir) {
            Some(Directory { names: Some(names), .. }) => self.entries -= names.len() + 1,
            Some(_) => self.others -= 1,
            None => {}
        }
    }

    pub fn clear(&mut self) {
        *self = Directories::default();
    }

    pub fn lacks(&self, dir: Ino, name: &[u8]) -> bool {
        self.known.get(&dir).and_then(|directory| directory.names.as_ref()).is_some_and(|names| !names.contains(name))
    }

    pub fn attributes(&self, dir: Ino) -> Option<&Attributes> {
        self.known.get(&dir).map(|directory| &directory.attributes)
    }

    /// Records that this client creates the name, or moves something there. Returns `false` if the name may have
    /// existed before.
    pub fn add_name(&mut self, dir: Ino, name: &[u8]) -> bool {
        let names = self.known.get_mut(&dir).and_then(|directory| directory.names.as_mut());
        let is_new = names.is_some_and(|names| names.insert(name.to_vec()));
        if is_new {
            self.count_entry();
        }
        is_new
    }

    /// Records that this client creates or removes a file in the directory, which will then have the file's times.
    pub fn begin_change(&mut self, dir: Ino, at: ChangeSeq) {
        if let Some(directory) = self.known.get_mut(&dir) {
            directory.changing += 1;
            directory.attributes.changed(at);
        }
    }

    /// Records that the cluster has created or removed the file, and takes its times.
    pub fn end_change(&mut self, dir: Ino, file: &Attr, at: ChangeSeq, now: Instant) {
        if let Some(directory) = self.known.get_mut(&dir) {
            directory.changing = directory.changing.saturating_sub(1);
            directory.attributes.changed(at);
            let Some(attr) = directory.attributes.get() else { return };
            if attr.flags.with(file.flags).has_any(InodeFlags::MOVED) {
                let as_of = directory.attributes.as_of().max(changed_at(file));
                directory.attributes.set(with_times(attr, file), as_of, directory.validity(now));
            } else if file.version > attr.version {
                // Answers may arrive out of order.
                let (attr, validity) = (Attr { version: file.version, ..with_times(attr, file) }, directory.validity(now));
                directory.attributes.set(attr, file.version, validity);
            }
        }
    }

    /// Gives the directory the times of a file that this client has created and the cluster does not know yet.
    pub fn set_times(&mut self, dir: Ino, file: &Attr) {
        if let Some(directory) = self.known.get_mut(&dir)
            && let Some(attr) = directory.attributes.get()
        {
            let (attr, as_of) = (with_times(attr, file), changed_at(attr));
            directory.attributes.update(attr, as_of);
        }
    }

    /// Sets the times that the cluster will report after it has created all pending files, if they are later than those
    /// in `attr`.
    pub fn add_pending_times(&self, attr: &mut Attr) {
        let directory = self.known.get(&attr.ino).filter(|directory| directory.changing > 0);
        if let Some(known) = directory.and_then(|directory| directory.attributes.get())
            && known.mtime > attr.mtime
        {
            (attr.mtime, attr.ctime) = (known.mtime, known.ctime);
        }
    }

    /// Drops the attributes, because this client changes them and no answer will contain the result.
    pub fn drop_attributes(&mut self, dir: Ino, at: ChangeSeq) {
        if let Some(directory) = self.known.get_mut(&dir) {
            directory.attributes.discard(at);
        }
    }

    /// Stores the cluster's answer to a query that was sent at `since`. For a directory that is not known, the caller has checked
    /// that nothing has changed since.
    pub fn answered(&mut self, attr: &Attr, since: ChangeSeq, now: Instant) {
        if self.others >= OTHERS_MAX {
            self.known.retain(|_, directory| directory.names.is_some());
            self.others = 0;
        }
        let directory = self.known.entry(attr.ino).or_insert_with(|| {
            self.others += 1;
            Directory { attributes: Attributes::default(), names: None, changing: 0 }
        });
        if directory.attributes.is_unchanged_since(since) && directory.changing == 0 {
            let validity = directory.validity(now);
            directory.attributes.set(attr.clone(), changed_at(attr), validity);
        }
    }

    fn count_entry(&mut self) {
        self.entries += 1;
        if self.entries > NAMES_MAX {
            self.clear();
        }
    }

    #[cfg(test)]
    pub fn counts(&self) -> (usize, usize) {
        (self.entries, self.known.len())
    }
}

/// The directory's attributes after a file was created or removed in it.
fn with_times(dir: &Attr, file: &Attr) -> Attr {
    let time = file.ctime.not_before(dir.ctime);
    Attr { mtime: time, ctime: time, ..dir.clone() }
}
