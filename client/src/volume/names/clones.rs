//! Clones of files and trees. The cluster makes the copy; this client asks for one step after the other, and names the result.

use super::entries::unexpected;
use crate::backoff;
use crate::error::{FsError, FsErrorKind};
use crate::volume::Volume;
use farshore_types::name::quoted;
use farshore_types::zone::MeetingKind;
use farshore_types::{Attr, CloneAction, CloneProgress, Cloner, ErrorKind, Ino, Op, Reply};
use std::time::Duration;
use tokio::time::Instant;

/// First and longest delay after a step that another client's lease has held up.
const AGAIN_FIRST: Duration = Duration::from_millis(2);
const AGAIN_MAX: Duration = Duration::from_millis(200);

impl Volume {
    /// Copies a file or a tree as metadata, and gives the complete copy the name `name` in `parent`. `report` hears of each step. The copy
    /// has what was committed: this client's buffered writes to open files are not in it.
    ///
    /// The cluster removes an unfinished copy after an error, at the end of the session, and a minute after this future was dropped. Fails
    /// with `Unsupported` on a volume of version 1, and with `Unreadable` if a file has lost a block, unless it lies in a snapshot.
    pub async fn clone_tree(
        &self,
        source: Ino,
        (parent, name): (Ino, &[u8]),
        cloner: Cloner,
        mut report: impl FnMut(CloneProgress),
    ) -> Result<Attr, FsError> {
        let context = format!("clone {source} as {} in {parent}", quoted(name));
        self.writable(|| context.clone())?;
        let begin = Op::CloneTree(CloneAction::Begin { source, parent, cloner });
        if !self.session.knows(begin.since()) {
            return Err(FsError::refused(ErrorKind::Unsupported, context));
        }

        // The name is taken only at the end, and nobody should wait so long to hear that it cannot be.
        match self.lookup(parent, name).await {
            Ok(_) => return Err(FsError::refused(ErrorKind::Exists, context)),
            Err(error) if error.is(ErrorKind::NotFound) => {}
            Err(error) => return Err(error),
        }
        self.wait_for_kept().await?;
        self.vouch_for_tree(source).await?;
        let begun =
            self.together((&begin, MeetingKind::AtFirst), || context.clone(), || self.clone_step(&begin, &context)).await?;
        let clone = begun.clone;
        let done = match self.complete_clone(begun, &mut report, &context).await {
            Ok(()) => {
                let finish = Op::CloneTree(CloneAction::Finish { clone, parent, name: name.to_vec() });
                self.change_attr(finish, || context.clone()).await
            }
            Err(error) => Err(error),
        };
        if matches!(done, Err(FsError { kind: FsErrorKind::Refused(_), .. })) {
            // If this fails too, the cluster gives the clone up by itself.
            let _ = self.session.call(Op::CloneTree(CloneAction::Cancel { clone })).await;
        }
        done
    }

    /// Asks for steps until the copy is complete. Fails with `Leased` if none has copied anything for the call timeout.
    async fn complete_clone(
        &self,
        mut progress: CloneProgress,
        report: &mut impl FnMut(CloneProgress),
        context: &str,
    ) -> Result<(), FsError> {
        let step = Op::CloneTree(CloneAction::Step { clone: progress.clone });
        let (mut moved, mut failures) = (Instant::now(), 0);
        while !progress.is_complete {
            let next = self.clone_step(&step, context).await?;
            if next != progress {
                (progress, moved, failures) = (next, Instant::now(), 0);
                report(progress);
            } else if moved.elapsed() >= self.config.call_timeout {
                return Err(FsError::refused(ErrorKind::Leased, context));
            } else {
                tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
                failures += 1;
            }
        }
        Ok(())
    }

    async fn clone_step(&self, op: &Op, context: &str) -> Result<CloneProgress, FsError> {
        match self.call(op, false).await.map_err(|error| self.error_of(op, error, context.to_owned()))?.reply {
            Reply::Cloning(progress) => Ok(progress),
            other => Err(unexpected(&other, context.to_owned())),
        }
    }
}
