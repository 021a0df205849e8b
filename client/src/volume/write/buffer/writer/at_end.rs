//! Data that is written with `O_APPEND`. The cluster chooses its place, so other clients' appends may *displace* it from where this client
//! has buffered it.
//!
//! Other data can be committed twice without harm, but appended data would then be there twice. So a commit whose outcome is unknown is
//! sent again with the same slice ids, by which the cluster recognises it, before the data is uploaded anew (law 10).

use super::{Committed, RECOMMIT_FIRST, Writer};
use crate::error::FsError;
use crate::session::OpError;
use crate::volume::write::staging::UNMATCHED;
use farshore_types::{Attr, LogIndex, Op, Reply};

/// A commit of appended data, and the serials of its slices, which are the oldest ones.
pub(super) type AppendCommit = (Op, Vec<u64>);

impl Writer {
    /// Whether appended data waits for its commit.
    pub fn has_appends(&self) -> bool {
        self.lock().pending.slices().any(|slice| slice.is_appended)
    }

    /// Whether appended data is buffered at another place than it would get in a file of this committed length.
    pub fn is_displaced(&self, size: u64) -> bool {
        self.lock().pending.is_displaced(size)
    }

    /// Takes the answer to a commit of the oldest slices, and removes them from the buffer and from the staging directory.
    pub(super) async fn finish_commit(&self, serials: &[u64], (attr, index): (Attr, LogIndex), inode: &dyn Committed) {
        let (version, size) = (attr.version, attr.size);
        inode.committed(attr, index);
        self.forget_first(serials.len());
        self.uploads.progress.moved();
        if self.uploads.staging.is_used() {
            self.unstage(serials, Some(if self.is_displaced(size) { UNMATCHED } else { version })).await;
        }
    }

    /// Keeps a commit whose outcome is unknown. If its session has ended, finds out at once, and returns whether it has taken effect.
    pub(super) async fn doubt(&self, commit: AppendCommit, error: OpError, inode: &dyn Committed) -> Result<bool, FsError> {
        self.lock().in_doubt = Some(commit);
        if error == OpError::SessionLost { self.settle(inode).await } else { Err(self.append_failed(error)) }
    }

    /// Repeats the commit whose outcome is unknown, if there is one. Returns whether its slices are committed now.
    pub(super) async fn settle(&self, inode: &dyn Committed) -> Result<bool, FsError> {
        loop {
            let (commit, modified) = {
                let buffer = self.lock();
                (buffer.in_doubt.clone(), buffer.modified)
            };
            let Some((op, serials)) = commit else { return Ok(false) };
            self.check()?;
            let answer = match self.uploads.session.call_at(op, Some(modified)).await {
                Ok((Reply::Attr(attr), index)) => Some((attr, index)),
                Ok(_) | Err(OpError::Refused(_)) => None,
                Err(OpError::SessionLost) => {
                    tokio::time::sleep(RECOMMIT_FIRST).await;
                    continue;
                }
                Err(error) => return Err(self.append_failed(error)),
            };
            self.lock().in_doubt = None;
            self.tails.forget(self.ino);
            let Some(answer) = answer else { return Ok(false) };
            self.finish_commit(&serials, answer, inode).await;
            return Ok(true);
        }
    }

    fn append_failed(&self, error: OpError) -> FsError {
        FsError::of_op(error, format!("commit an append to inode {}", self.ino))
    }
}
