//! Lets the kernel's second attempt at an open succeed, however other programs create and remove the name meanwhile.
//!
//! The kernel looks a name up, and then opens or creates it. If the name has changed in between, the mount answers ESTALE, and the kernel
//! does both again, but only once. So in the second attempt the lookup holds the file open until the open comes, and a create that finds the
//! name taken opens that file. Either way the program gets a file that had the name during its call.

use super::ROOT_UID;
use super::caller::Thread;
use super::shared::{Shared, errno_of_names};
use crate::FsError;
use crate::fs::{Caller, Cause, Need};
use crate::volume::{FileHandle, OpenFlags};
use farshore_types::{Attr, Ino, Locked, NodeKind, without_set_id};
use fuser::Errno;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long a second attempt may take. A thread whose attempt has ended without an open is forgotten after this time.
const ATTEMPT_WITHIN: Duration = Duration::from_secs(10);
/// Most threads that are remembered. At the bound, a further one gets no help.
const THREADS_MAX: usize = 4096;
/// How often a name may change during one request before the program gets ESTALE.
pub(super) const CHANGES_MAX: usize = 64;
/// The bit of `CAP_DAC_OVERRIDE`.
const OVERRIDES_PERMISSIONS: u64 = 1 << 1;

/// How far a second attempt is. It has no entry while the kernel is still on its way along the path.
#[derive(Default)]
struct Attempt {
    /// The last name of the path, in its directory.
    entry: Option<(Ino, Vec<u8>)>,
    /// The file that this name has led to, unless it is missing. The file stays open until the sender is dropped.
    found: Option<(Ino, oneshot::Sender<()>)>,
}

impl Attempt {
    fn has_found(&self, wanted: Ino) -> bool {
        matches!(self.found, Some((ino, _)) if ino == wanted)
    }
}

/// The threads in a second attempt, and when that began.
#[derive(Default)]
pub(super) struct Retries(Mutex<BTreeMap<u32, (Instant, Attempt)>>);

/// A second attempt that has come to its open or create. It keeps the file that it has found open.
pub(super) struct Retry(Attempt);

impl Retry {
    pub fn has_found(&self, wanted: Ino) -> bool {
        self.0.has_found(wanted)
    }
}

impl Retries {
    /// Records a thread's answer, if it is ESTALE. What looks like a second attempt can be the first one of a later call, so it counts too.
    pub fn note(&self, thread: Thread, answer: Errno) {
        if answer.code() != libc::ESTALE {
            return;
        }
        let mut all = self.0.locked();
        all.retain(|_, (began, _)| began.elapsed() < ATTEMPT_WITHIN);
        if all.len() < THREADS_MAX {
            all.insert(thread.0, (Instant::now(), Attempt::default()));
        }
    }

    /// Ends a thread's second attempt, if it is in one.
    pub fn take(&self, thread: Thread) -> Option<Retry> {
        let (began, attempt) = self.0.locked().remove(&thread.0)?;
        (began.elapsed() < ATTEMPT_WITHIN).then_some(Retry(attempt))
    }

    /// Whether a second attempt has found this file. The kernel must not cache its name then: the attempt may have ended unseen, and a
    /// later open of its thread would take the file without a lookup, although another one has replaced it.
    pub fn holds(&self, ino: Ino) -> bool {
        self.0.locked().values().any(|(began, attempt)| attempt.has_found(ino) && began.elapsed() < ATTEMPT_WITHIN)
    }

    pub fn is_resolving(&self, thread: Thread) -> bool {
        self.0.locked().get(&thread.0).is_some_and(|(began, _)| began.elapsed() < ATTEMPT_WITHIN)
    }

    /// The kernel looks the last name up twice if it had an inode cached that has lost the name, and the second lookup may find a file where the
    /// first found none. A lookup of any other name belongs to a later call.
    fn goes_on_with(&self, thread: Thread, parent: Ino, name: &[u8]) -> bool {
        let mut all = self.0.locked();
        let has_ended = matches!(all.get(&thread.0), Some((_, Attempt { entry: Some(entry), .. })) if (entry.0, &entry.1[..]) != (parent, name));
        if has_ended {
            all.remove(&thread.0);
        }
        !has_ended
    }

    fn set(&self, thread: Thread, (parent, name): (Ino, &[u8]), found: Option<(Ino, oneshot::Sender<()>)>) {
        let attempt = Attempt { entry: Some((parent, name.to_vec())), found };
        self.0.locked().entry(thread.0).and_modify(|(_, present)| *present = attempt);
    }
}

impl Shared {
    /// A lookup of a second attempt.
    pub(super) async fn look_up_again(&self, thread: Thread, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        let changes = if self.retries.goes_on_with(thread, parent, name) { CHANGES_MAX } else { 0 };
        for _ in 0..changes {
            let found = self.volume.lookup(parent, name).await;
            let ino = match &found {
                Ok(Attr { ino, kind: NodeKind::File, nlink: 1.., .. }) => *ino,
                Err(error) if error.is_gone() => return found.inspect_err(|_| self.retries.set(thread, (parent, name), None)),
                _ => return found,
            };
            // The file had the name at the lookup, so it may have lost it by now.
            match self.volume.open(ino, OpenFlags { read: true, ..OpenFlags::default() }).await {
                Ok((handle, _)) => {
                    let (hold, ended) = oneshot::channel();
                    self.retries.set(thread, (parent, name), Some((ino, hold)));
                    let volume = self.volume.clone();
                    self.runtime.spawn(async move {
                        let _ = tokio::time::timeout(ATTEMPT_WITHIN, ended).await;
                        volume.release_reader(handle).await;
                    });
                    return found;
                }
                Err(error) if error.is_gone() => {}
                Err(_) => return found,
            }
        }
        self.volume.lookup(parent, name).await
    }

    /// Opens the file that has taken a name which a thread wants to create. `None` if the name is free again. The kernel checks nothing
    /// for a file that it takes for new, so this does, and leaves the rare cases to ESTALE.
    pub(super) async fn open_taken(
        &self,
        (thread, ids): (Thread, (u32, u32)),
        (parent, name): (Ino, &[u8]),
        flags: OpenFlags,
    ) -> Result<Option<(FileHandle, Attr)>, Errno> {
        let opened = async {
            let found = self.volume.lookup(parent, name).await?;
            let is_plain = found.kind == NodeKind::File && without_set_id(found.mode) == found.mode;
            let is_shielded = found.uid != ids.0 && u32::from(self.volume.getattr(parent).await?.mode) & libc::S_ISVTX != 0;
            let caller = caller_of(thread, ids, &found).await.filter(|_| is_plain && !is_shielded);
            let Some(caller) = caller.filter(|_| found.flags.protections().is_empty()) else { return Ok(Err(Errno::ESTALE)) };
            let need = Need::Open { ino: found.ino, read: flags.read, write: flags.write || flags.truncate };
            match caller.check_need(&self.volume, need).await {
                Ok(()) => self.volume.open(found.ino, flags).await.map(Ok),
                Err(Cause::Volume(error)) => Err(error),
                Err(cause) => Ok(Err(Errno::from_i32(cause.errno()))),
            }
        };
        match opened.await {
            Ok(opened) => opened.map(Some),
            Err(error) if error.is_gone() => Ok(None),
            Err(error) => Err(errno_of_names(error)),
        }
    }
}

/// The rights of a thread, as far as this file needs them; `None` if they are not known.
async fn caller_of(thread: Thread, (uid, gid): (u32, u32), file: &Attr) -> Option<Caller> {
    let caller = Caller::new(uid, gid);
    if uid == file.uid {
        return Some(caller);
    }
    let status = thread.status().await?;
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    if uid == ROOT_UID {
        return (u64::from_str_radix(field("CapEff:")?.trim(), 16).ok()? & OVERRIDES_PERMISSIONS != 0).then_some(caller);
    }
    Some(caller.with_groups(field("Groups:")?.split_whitespace().filter_map(|group| group.parse().ok())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_39_a_second_attempt_goes_on_after_its_name_was_missing_until_another_name_is_looked_up() {
        let (retries, thread) = (Retries::default(), Thread(7));
        retries.note(thread, Errno::ENOENT);
        assert!(!retries.is_resolving(thread));
        retries.note(thread, Errno::ESTALE);
        retries.set(thread, (Ino::ROOT, b"lock"), None);
        assert!(retries.is_resolving(thread) && retries.goes_on_with(thread, Ino::ROOT, b"lock"));
        retries.set(thread, (Ino::ROOT, b"lock"), Some((Ino(5), oneshot::channel().0)));
        assert!(retries.holds(Ino(5)) && !retries.holds(Ino(6)));
        assert!(!retries.goes_on_with(thread, Ino::ROOT, b"other") && !retries.is_resolving(thread) && !retries.holds(Ino(5)));
    }
}
