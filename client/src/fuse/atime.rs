//! Records access times in the background, so that no read waits for a commit.
//!
//! The kernel leaves access times to a FUSE file system, but does not report the reads that it answers from its pages. So an open for
//! reading counts as an access, as do the reads that arrive and the listing of a directory. A mount that dies loses the last second.

use super::settings::AtimeMode;
use super::shared::Shared;
use farshore_types::{Attr, Ino, Locked, LogTime, Timestamp};
use futures::StreamExt;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval at which accesses are sent. An inode costs at most one commit in this time.
const SEND_EVERY: Duration = Duration::from_secs(1);
/// Most inodes whose access waits to be sent. At the limit, accesses to further inodes are not recorded.
const PENDING_MAX: usize = 1 << 16;
/// Accesses that are sent at once.
const SENDING_MAX: usize = 64;
/// How long an unmount waits for the last accesses.
pub(super) const LAST_WITHIN: Duration = Duration::from_secs(2);
/// The age in seconds at which `relatime` renews an access time.
const RELATIME_AGE_MAX: i64 = 86_400;

/// The last access to each inode that is not sent yet.
#[derive(Default)]
pub(super) struct Accesses(Mutex<HashMap<Ino, LogTime>>);

impl Accesses {
    /// Forgets an access, because a program sets the time itself, as `tar --atime-preserve` does after it has read a file.
    pub fn cancel(&self, ino: Ino) {
        self.0.locked().remove(&ino);
    }
}

/// Whether an access at `now` changes the access time.
fn is_due(mode: AtimeMode, attr: &Attr, now: Timestamp) -> bool {
    match mode {
        AtimeMode::Noatime => false,
        AtimeMode::Relatime => {
            attr.atime <= attr.mtime.max(attr.ctime) || now.secs.saturating_sub(attr.atime.secs) >= RELATIME_AGE_MAX
        }
        AtimeMode::Strictatime => true,
    }
}

impl Shared {
    /// Notes that an inode is read. With its present attributes, an access that changes nothing costs no query later.
    pub(super) fn accessed(&self, ino: Ino, attr: Option<&Attr>) {
        if self.settings.atime == AtimeMode::Noatime || self.volume.is_read_only() {
            return;
        }
        let now = self.volume.session().now();
        let mut pending = self.accesses.0.locked();
        if pending.len() < PENDING_MAX && attr.is_none_or(|attr| is_due(self.settings.atime, attr, Timestamp::from_log_time(now)))
        {
            pending.insert(ino, now);
        }
    }

    /// Sends the accesses that wait.
    pub(super) async fn send_accesses(&self) {
        let inodes: Vec<Ino> = self.accesses.0.locked().keys().copied().collect();
        futures::stream::iter(inodes).for_each_concurrent(SENDING_MAX, |ino| self.send_access(ino)).await;
    }

    async fn send_access(&self, ino: Ino) {
        let attr = self.volume.getattr(ino).await;
        // The access is taken only now, so that it can be cancelled until it is sent.
        let at = self.accesses.0.locked().remove(&ino);
        let (Ok(attr), Some(at)) = (attr, at) else { return };
        if !is_due(self.settings.atime, &attr, Timestamp::from_log_time(at)) {
            return;
        }
        match (self.volume.set_atime(ino, at).await, self.attributes.get()) {
            (Ok(()), Some(attributes)) => attributes.forget(ino).await,
            (Ok(()), None) => {}
            (Err(error), _) => tracing::debug!("an access time was not recorded: {error}"),
        }
    }
}

/// Sends accesses until the mount has ended.
pub(super) async fn send(shared: Arc<Shared>) {
    while !shared.ending.is_disconnected() {
        tokio::time::sleep(SEND_EVERY).await;
        shared.send_accesses().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    #[test]
    fn relatime_renews_a_time_from_before_the_last_change_or_from_yesterday() {
        let at = |secs| Timestamp { secs, nanos: 0 };
        let due = |mode, [atime, mtime, ctime, now]: [i64; 4]| {
            is_due(
                mode,
                &Attr { atime: at(atime), mtime: at(mtime), ctime: at(ctime), ..Attr::zero(Ino(2), NodeKind::File) },
                at(now),
            )
        };
        let cases = [[5, 5, 1, 9], [5, 1, 6, 9], [5, 1, 1, 5 + RELATIME_AGE_MAX], [5, 1, 1, 4 + RELATIME_AGE_MAX]];
        assert_eq!(cases.map(|times| due(AtimeMode::Relatime, times)), [true, true, true, false]);
        assert!(cases.iter().all(|times| due(AtimeMode::Strictatime, *times) && !due(AtimeMode::Noatime, *times)));
    }
}
