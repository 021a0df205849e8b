//! Clones of files and trees. The cluster makes the copy; this client asks for one step after the other, and names the result.
//!
//! Where the source enters another zone, the client begins a branch there, and fills that before it goes on above (law 45).

use super::entries::unexpected;
use crate::backoff;
use crate::error::{FsError, FsErrorKind};
use crate::session::{OpError, Session};
use crate::volume::Volume;
use crate::volume::zones::ATTEMPTS_MAX;
use farshore_types::name::quoted;
use farshore_types::zone::{Branch, CloneStep, MeetingKind, NEEDS_MEETING, PartOp};
use farshore_types::{Attr, CloneAction, CloneProgress, Cloner, ErrorKind, Ino, InodeFlags, NodeKind, Op, Query, Reply, SET_GID};
use std::time::Duration;
use tokio::time::Instant;

/// First and longest delay after a step that another client's lease has held up.
const AGAIN_FIRST: Duration = Duration::from_millis(2);
const AGAIN_MAX: Duration = Duration::from_millis(200);

/// The longest time for which a trunk gets no step while its branches do. The cluster gives it up after a minute.
const TRUNK_SILENCE: Duration = Duration::from_secs(10);

/// A clone that a quota has refused begins anew, so one that has run for so long is not repeated.
const REPEATED_WITHIN: Duration = Duration::from_secs(10);

/// One clone.
struct Cloning<'a> {
    volume: &'a Volume,
    parent: Ino,
    cloner: Cloner,
    context: &'a str,
}

#[doc(hidden)]
impl Volume {
    /// Copies a file or a tree as metadata, and gives the complete copy the name `name` in `parent`. `report` hears of each step. The copy
    /// has what was committed: this client's buffered writes to open files are not in it.
    ///
    /// The cluster removes an unfinished copy after an error, at the end of the session, and a minute after this future was dropped. Fails
    /// with `Unreadable` if a file has lost a block, unless it lies in a snapshot.
    ///
    /// If a quota refuses the copy, clients with write-back get a few seconds to give back the room that they have reserved. The copy then
    /// begins anew, and so does its progress.
    pub async fn clone_tree(
        &self,
        source: Ino,
        (parent, name): (Ino, &[u8]),
        cloner: Cloner,
        mut report: impl FnMut(CloneProgress),
    ) -> Result<Attr, FsError> {
        let is_by_quota = |error: &FsError| error.is(ErrorKind::QuotaExceeded) || self.session.quota_refusal(error).is_some();
        let (began, mut pauses) = (Instant::now(), Session::RECALL_PAUSES.into_iter());
        loop {
            match (self.clone_once(source, (parent, name), cloner.clone(), &mut report).await, pauses.next()) {
                (Err(error), Some(pause)) if is_by_quota(&error) && began.elapsed() < REPEATED_WITHIN => {
                    tokio::time::sleep(pause).await;
                }
                (cloned, _) => return cloned,
            }
        }
    }

    async fn clone_once(
        &self,
        source: Ino,
        (parent, name): (Ino, &[u8]),
        cloner: Cloner,
        report: &mut impl FnMut(CloneProgress),
    ) -> Result<Attr, FsError> {
        let context = format!("clone {source} as {} in {parent}", quoted(name));
        self.writable(|| context.clone())?;
        let begin = Op::CloneTree(CloneAction::Begin { source, parent, cloner: cloner.clone() });

        // The name is taken only at the end, and nobody should wait so long to hear that it cannot be.
        match self.lookup(parent, name).await {
            Ok(_) => return Err(FsError::refused(ErrorKind::Exists, context)),
            Err(error) if error.is(ErrorKind::NotFound) => {}
            Err(error) => return Err(error),
        }
        self.wait_for_kept().await?;
        self.vouch_for_tree(source).await?;
        let cloning = Cloning { volume: self, parent, cloner, context: &context };
        let begun = Box::pin(cloning.begin(source, &begin)).await?;
        let clone = begun[0].clone;
        let done = async {
            Box::pin(cloning.complete(begun, report)).await?;
            self.change_attr(Op::CloneTree(CloneAction::Finish { clone, parent, name: name.to_vec() }), || context.clone()).await
        };
        match done.await {
            Ok(top) if top.flags.has_any(InodeFlags::JUNCTION) => {
                self.ask_attr(Query::GetAttr { ino: top.ino }, || context.clone()).await
            }
            refused @ Err(FsError { kind: FsErrorKind::Refused(_) | FsErrorKind::AcrossZones, .. }) => {
                cloning.cancel(clone).await;
                refused
            }
            done => done,
        }
    }
}

impl Cloning<'_> {
    /// Returns the trunk, and its first branch if the source is a directory in another zone. A file needs a meeting then.
    async fn begin(&self, source: Ino, begin: &Op) -> Result<Vec<CloneProgress>, FsError> {
        let Cloning { volume, parent, .. } = *self;
        let may_branch = volume.session.sees_zones() && volume.getattr(source).await?.kind == NodeKind::Directory;
        for _ in (0..ATTEMPTS_MAX).take_while(|_| may_branch) {
            if volume.zone_of(source) == volume.zone_of(parent) {
                match self.call(begin).await {
                    Err(error) if error.is(NEEDS_MEETING) => continue,
                    begun => return Ok(vec![begun?]),
                }
            }
            let trunk = self.step_at(parent, CloneStep::Trunk { parent, cloner: self.cloner.clone() }).await?;
            match self.branch(source, Branch { of: trunk.clone, trunk: trunk.clone }).await {
                Ok(Some(branch)) => return Ok(vec![trunk, branch]),
                failed => {
                    self.cancel(trunk.clone).await;
                    failed?;
                }
            }
        }
        Ok(vec![volume.together((begin, MeetingKind::Anywhere), || self.context.to_owned(), || self.call(begin)).await?])
    }

    /// Begins and attaches the branch for a junction; `None` if that is none any more.
    async fn branch(&self, source: Ino, branch: Branch) -> Result<Option<CloneProgress>, FsError> {
        let destination = self.volume.getattr(self.parent).await?;
        let gid = (destination.mode & SET_GID != 0).then_some(destination.gid);
        let attached = async {
            let begun = self.step_at(source, CloneStep::Branch { source, branch, cloner: self.cloner.clone(), gid }).await?;
            self.step_at(branch.of, CloneStep::Attach { clone: branch.of, source, top: begun.clone }).await.map(|_| begun)
        };
        match attached.await {
            Err(error) if error.is(ErrorKind::Changed) || error.is_gone() => Ok(None),
            attached => attached.map(Some),
        }
    }

    /// Asks for steps until the copy is complete. `open` has the trunk, and the branches on the way to the one that is being filled.
    /// Fails with `Leased` if no step has copied anything for the call timeout.
    async fn complete(&self, mut open: Vec<CloneProgress>, report: &mut impl FnMut(CloneProgress)) -> Result<(), FsError> {
        let (trunk, step) = (open[0].clone, |clone| Op::CloneTree(CloneAction::Step { clone }));
        let mut closed = CloneProgress { clone: trunk, inodes: 0, bytes: 0, items: 0, is_complete: true };
        let (mut moved, mut heard, mut failures) = (Instant::now(), Instant::now(), 0);
        while let Some(&CloneProgress { clone, .. }) = open.last() {
            if clone != trunk && heard.elapsed() >= TRUNK_SILENCE {
                self.call(&step(trunk)).await?;
                heard = Instant::now();
            }
            let (before, next) = (open.iter().fold(closed, sum), self.call(&step(clone)).await?);
            open.pop();
            if next.is_complete {
                closed = sum(closed, &next);
            } else {
                open.push(CloneProgress { clone, ..next });
            }
            if next.clone != clone {
                open.extend(self.branch(next.clone, Branch { of: clone, trunk }).await?);
            }
            let progress = open.iter().fold(closed, sum);
            if progress != before {
                (moved, failures) = (Instant::now(), 0);
                report(progress);
            } else if moved.elapsed() >= self.volume.config.call_timeout {
                return Err(FsError::refused(ErrorKind::Leased, self.context));
            } else {
                tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
                failures += 1;
            }
        }
        Ok(())
    }

    /// If this fails, the cluster gives the clone up by itself.
    async fn cancel(&self, clone: Ino) {
        let _ = self.volume.session.call(Op::CloneTree(CloneAction::Cancel { clone })).await;
    }

    async fn call(&self, op: &Op) -> Result<CloneProgress, FsError> {
        self.progress(self.volume.call(op, false).await.map(|done| done.reply))
    }

    async fn step_at(&self, ino: Ino, step: CloneStep) -> Result<CloneProgress, FsError> {
        self.progress(self.volume.step_at(ino, PartOp::Clone(step)).await)
    }

    fn progress(&self, answer: Result<Reply, OpError>) -> Result<CloneProgress, FsError> {
        match answer.map_err(|error| FsError::of_op(error, self.context))? {
            Reply::Cloning(progress) => Ok(progress),
            other => Err(unexpected(&other, self.context.to_owned())),
        }
    }
}

fn sum(all: CloneProgress, part: &CloneProgress) -> CloneProgress {
    let (inodes, bytes, items) = (all.inodes + part.inodes, all.bytes.saturating_add(part.bytes), all.items + part.items);
    CloneProgress { inodes, bytes, items, is_complete: all.is_complete && part.is_complete, ..all }
}
