//! The names that the kernel may have cached. Only those need an invalidation, which takes the lock of their directory.
//!
//! The kernel uses a name until it expires. But it keeps a directory under its expired name too, and cannot move it to another parent in the
//! middle of a rename(2), which then fails with ESTALE. So the last name of each directory is remembered for longer.

use super::changes::{ChangeOrder, Stamp, Subject};
use crate::volume::ATTRIBUTE_TTL;
use farshore_types::{Attr, Ino, Locked, NodeKind};
use quick_cache::unsync::Cache;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Most names that have not expired. Beyond them the kernel caches no further one, unless the user has asked for a longer time than the default.
const NAMES_MAX: usize = 1 << 18;
/// Most directories whose last name is remembered.
const DIRECTORIES_MAX: usize = 1 << 17;
/// A name's time begins only when its caller runs again. So a name is remembered for this much longer, and swept out at this interval.
const MARGIN: Duration = Duration::from_secs(1);

/// A directory and a name in it.
pub(super) type Name = (Ino, Box<[u8]>);

/// What the kernel was sent for a name.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentName {
    ino: Ino,
    pub is_directory: bool,
    /// From this time on the kernel certainly asks again.
    pub until: Instant,
}

#[derive(Debug)]
struct State {
    sent: HashMap<Name, SentName>,
    swept: Instant,
    /// Whether the kernel has ever been sent a name.
    is_used: bool,
    names_of_directories: Cache<Ino, Name>,
    directories: Cache<Name, Ino>,
}

impl State {
    fn place_directory(&mut self, ino: Ino, name: Name) {
        self.directories.insert(name.clone(), ino);
        self.names_of_directories.insert(ino, name);
    }

    fn name_elsewhere(&self, directory: Ino, parent: Ino) -> Option<&Name> {
        let name = self.names_of_directories.get(&directory).filter(|name| name.0 != parent)?;
        (self.directories.get(name) == Some(&directory)).then_some(name)
    }
}

#[derive(Debug)]
pub(super) struct KernelNames(Mutex<State>);

impl Default for KernelNames {
    fn default() -> KernelNames {
        let (names_of_directories, directories) = (Cache::new(DIRECTORIES_MAX), Cache::new(DIRECTORIES_MAX));
        let (sent, swept) = (HashMap::new(), Instant::now());
        KernelNames(Mutex::new(State { sent, swept, is_used: false, names_of_directories, directories }))
    }
}

impl KernelNames {
    /// Records that the kernel may use a name for `ttl`. Returns `false` if it may not, because the answer was overtaken.
    pub fn send(&self, (parent, name): (Ino, &[u8]), attr: &Attr, ttl: Duration, (order, since): (&ChangeOrder, Stamp)) -> bool {
        let (key, now, mut state) = ((parent, name.into()), Instant::now(), self.0.locked());
        if now.duration_since(state.swept) >= MARGIN {
            state.sent.retain(|_, sent| sent.until > now);
            state.swept = now;
        }
        // The kernel keeps a directory under an overtaken name too.
        let is_directory = attr.kind == NodeKind::Directory;
        if is_directory && state.name_elsewhere(attr.ino, parent).is_none() {
            state.place_directory(attr.ino, key.clone());
        }
        let is_as_sent = || state.sent.get(&key).is_some_and(|sent| sent.ino == attr.ino);
        if !order.is_unchanged(Subject::Name(parent, name), since)
            || !(order.is_unchanged(Subject::SentName(parent, name), since) || is_as_sent())
        {
            return false;
        }
        order.record(Subject::SentName(parent, name));
        state.is_used = true;
        if state.sent.len() >= NAMES_MAX {
            return ttl > ATTRIBUTE_TTL;
        }
        let until = now.checked_add(ttl.saturating_add(MARGIN)).unwrap_or(now);
        state.sent.insert(key, SentName { ino: attr.ino, is_directory, until });
        true
    }

    /// Takes a name that has changed out of the record, if the kernel may have it.
    pub fn take(&self, name: &Name) -> Option<SentName> {
        self.0.locked().sent.remove(name)
    }

    /// To be called before a rename is sent. The kernel keeps the time of a name that it moves, and another client may change the new name
    /// before the answer arrives.
    pub fn renaming(&self, from: &Name, to: &Name) {
        let mut state = self.0.locked();
        let sent = [from, to].map(|name| state.sent.get(name).copied());
        if let Some(latest) = sent.into_iter().flatten().max_by_key(|sent| sent.until) {
            let is_directory = sent.iter().flatten().any(|sent| sent.is_directory);
            state.sent.extend([from, to].map(|name| (name.clone(), SentName { is_directory, ..latest })));
        }
    }

    /// Records that the kernel has moved a name, or has exchanged two.
    pub fn renamed(&self, from: Name, to: Name, is_exchange: bool) {
        let mut state = self.0.locked();
        let [moved, other] = [&from, &to].map(|name| state.directories.remove(name).map(|(_, ino)| ino));
        if let Some(ino) = moved {
            state.place_directory(ino, to);
        }
        if let Some(ino) = other.filter(|_| is_exchange) {
            state.place_directory(ino, from);
        }
    }

    /// The name that the kernel may have for a directory in another parent than this one.
    pub fn name_elsewhere(&self, directory: Ino, parent: Ino) -> Option<Name> {
        self.0.locked().name_elsewhere(directory, parent).cloned()
    }

    /// Records that the kernel has dropped a name.
    pub fn dropped(&self, name: &Name) {
        self.0.locked().directories.remove(name);
    }

    pub fn is_used(&self) -> bool {
        self.0.locked().is_used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: Ino = Ino(2);

    fn name(parent: u64, name: &str) -> Name {
        (Ino(parent), name.as_bytes().into())
    }

    #[test]
    fn law_29_an_overtaken_name_is_not_cached() {
        let (names, order) = (KernelNames::default(), ChangeOrder::default());
        let send = |ino, since| names.send((PARENT, b"a"), &Attr::zero(Ino(ino), NodeKind::File), ATTRIBUTE_TTL, (&order, since));
        let slow = order.stamp();
        assert!(send(6, order.stamp()));
        assert!(!send(5, slow), "a later answer has named another inode");
        assert!(send(6, slow), "equal answers do not overtake each other");
        order.record(Subject::Name(PARENT, b"a"));
        assert!(!send(6, slow));
        assert!(names.take(&name(2, "a")).is_some() && names.take(&name(2, "a")).is_none());
    }

    #[test]
    fn a_directory_is_known_elsewhere_until_the_kernel_has_moved_dropped_or_replaced_it() {
        let (names, order) = (KernelNames::default(), ChangeOrder::default());
        let send = |parent, ino| {
            names.send((Ino(parent), b"s"), &Attr::zero(Ino(ino), NodeKind::Directory), ATTRIBUTE_TTL, (&order, order.stamp()))
        };
        assert!(send(2, 9));
        assert_eq!([2, 3].map(|parent| names.name_elsewhere(Ino(9), Ino(parent))), [None, Some(name(2, "s"))]);
        names.renaming(&name(2, "s"), &name(3, "s"));
        assert!(names.take(&name(3, "s")).is_some_and(|sent| sent.is_directory));
        names.renamed(name(2, "s"), name(3, "s"), false);
        assert_eq!([2, 3].map(|parent| names.name_elsewhere(Ino(9), Ino(parent))), [Some(name(3, "s")), None]);
        assert!(send(3, 10));
        assert_eq!(names.name_elsewhere(Ino(9), Ino(4)), None, "its old name belongs to another directory");
        assert!(send(4, 10));
        assert_eq!(names.name_elsewhere(Ino(10), Ino(4)), Some(name(3, "s")), "a rename may have kept the kernel from moving it");
        names.dropped(&name(3, "s"));
        assert_eq!(names.name_elsewhere(Ino(10), Ino(4)), None);
    }

    #[test]
    fn law_27_at_the_bound_the_kernel_caches_no_further_name() {
        let (names, order, file) = (KernelNames::default(), ChangeOrder::default(), Attr::zero(Ino(5), NodeKind::File));
        let send = |parent, ttl| names.send((Ino(parent), b"a"), &file, ttl, (&order, order.stamp()));
        let long = Duration::from_secs(3600);
        assert!((0..=NAMES_MAX as u64).all(|parent| send(parent, long)));
        assert!(!send(u64::MAX, ATTRIBUTE_TTL));
        assert_eq!(names.0.locked().sent.len(), NAMES_MAX);
    }
}
