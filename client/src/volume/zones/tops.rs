//! Makes and removes directories that lie in another zone than their parents.
//!
//! Each takes three steps of one session: hold the top, change the junction, and release the top. A task of its own takes them, and waits for
//! each answer without a limit. So the release says what has really happened, also if the caller has given up. If the session ends between
//! the steps, the top's zone settles the hold.

use super::{ATTEMPTS_MAX, is_beside};
use crate::error::{FsError, OpError};
use crate::invalidation::Invalidation;
use crate::session::{Observer, Session, while_awake};
use crate::volume::Volume;
use crate::volume::cache::{Outcome, changed_at};
use crate::volume::names::entries::unexpected;
use crate::volume::names::sending::subject_of;
use farshore_macros::boxed;
use farshore_types::name::quoted;
use farshore_types::trash::UPLOADS_NAME;
use farshore_types::xattr::DEFAULT_ACL;
use farshore_types::zone::{Inherited, PartOp, ZoneId, spread};
use farshore_types::{
    AnyOp, Attr, ErrorKind, ExtendedOp, Ino, InodeFlags, NewNode, NodeKind, Op, Query, RenameMode, Reply, SET_GID,
};
use futures::FutureExt;
use std::sync::Arc;

/// The mode, the owner and the group of a new directory.
type Ownership = (u16, u32, u32);

/// Sends steps in the session of one generation.
struct Steps {
    session: Arc<Session>,
    generation: u64,
}

impl Steps {
    /// After an error other than `Closed`, the step has had no effect or the session has ended.
    async fn take(&self, zone: ZoneId, step: PartOp) -> Result<Reply, OpError> {
        let (session, effect) = (self.session.in_zone(zone), step.effective());
        let attempt = || async {
            let answer = session.begin(ExtendedOp::Part(step.clone()), (false, None), self.generation).await?;
            answer.await.unwrap_or(Err(OpError::Closed))
        };
        let names = match step {
            // A recall needs a name, and any will do.
            PartOp::Spread { directory, .. } => vec![(directory, &b"-"[..])],
            _ => effect.as_deref().map(Op::names).unwrap_or_default(),
        };
        Ok(session.recalling(&names, attempt).await?.reply)
    }

    /// Takes a step in whatever zone has its inode.
    async fn follow(&self, ino: Ino, step: PartOp) -> Result<(ZoneId, Reply), OpError> {
        let attempt = || async {
            let zone = self.session.zone_of(ino.0);
            Ok((zone, self.take(zone, step.clone()).await?))
        };
        self.session.following([Some(ino), None], attempt).await
    }

    /// Attaches or detaches the junction in the zone `above`, and releases the top. A top that is held stays in its `zone`.
    async fn decide(&self, above: ZoneId, (zone, top): (ZoneId, Ino), step: PartOp) -> Result<Reply, OpError> {
        let attaches = matches!(step, PartOp::Attach { .. });
        let outcome = self.take(above, step).await;
        if matches!(outcome, Err(OpError::Closed)) {
            return outcome;
        }
        let release = PartOp::Release { top, has_junction: outcome.is_ok() == attaches };
        // The queue stays full, or the other zone does not confirm the step. Both end with the session at the latest.
        while let Err(OpError::Unknown | OpError::Refused(ErrorKind::Leased)) = self.take(zone, release.clone()).await {}
        outcome
    }

    /// `hold` gets the zone of the junction. Returns `None` if `parent` has come to lie in `zone`, so that it needs no top.
    async fn make(
        self,
        zone: ZoneId,
        hold: impl Fn(ZoneId) -> PartOp,
        parent: Ino,
        name: Vec<u8>,
    ) -> Result<Option<Attr>, OpError> {
        let attempt = || async {
            let above = self.session.zone_of(parent.0);
            if above == zone {
                return Ok(None);
            }
            let Reply::Attr(top) = self.take(zone, hold(above)).await? else { return Err(OpError::Refused(ErrorKind::Io)) };
            let attach = PartOp::Attach { parent, name: name.clone(), top: top.ino, zone, uid: top.uid };
            self.decide(above, (zone, top.ino), attach).await.map(|_| Some(top))
        };
        self.session.following([Some(parent), None], attempt).await
    }

    async fn remove(self, top: Ino, op: Op, parent: Ino, name: Vec<u8>) -> Result<Reply, OpError> {
        let detach = PartOp::Detach { top, op };
        let attempt = || async {
            let above = self.session.zone_of(parent.0);
            let (zone, _) = self.follow(top, PartOp::Seal { top, parent, name: name.clone() }).await?;
            self.decide(above, (zone, top), detach.clone()).await
        };
        self.session.following(AnyOp::from(ExtendedOp::Part(detach.clone())).residents(), attempt).await
    }
}

#[doc(hidden)]
impl Volume {
    /// Makes a directory in a zone. All that is created below it lies there too. `mode` is as in [`Volume::make`].
    #[boxed]
    pub async fn make_directory_in(
        &self,
        zone: u16,
        parent: Ino,
        name: &[u8],
        mode: u16,
        uid: u32,
        gid: u32,
    ) -> Result<Attr, FsError> {
        let context = format!("make {} in zone {zone}", quoted(name));
        self.writable(|| context.clone())?;
        if zone >= self.zone_count() && zone >= self.recount_zones().await? {
            return Err(FsError::refused(
                ErrorKind::InvalidArgument,
                format!("{context}: the volume's last zone is {}", self.zone_count() - 1),
            ));
        }
        if zone == self.zone_of(parent) && self.session.sees_zones() {
            // A directory that comes with its number is never spread.
            let numbered = self.creations.number_in(ZoneId(zone)).await;
            let (ino, _turn) = numbered.map_err(|error| FsError::of_op(error, context.clone()))?;
            let (name, node) = (name.to_vec(), NewNode::Directory);
            self.removals.created_in(parent);
            let make = Op::MakeAs { parent, name, node, mode, uid, gid, ino: Some(ino), lease: false };
            match self.change_attr(make, || context.clone()).await {
                // The parent had left that zone.
                Err(error) if error.is(ErrorKind::InvalidArgument) && zone != self.zone_of(parent) => {}
                made => return made,
            }
        }
        self.place(ZoneId(zone), parent, name, (mode, uid, gid)).await
    }

    /// Says whether the balancer leaves a directory's tree alone.
    #[boxed]
    pub async fn set_pinned(&self, ino: Ino, on: bool) -> Result<(), FsError> {
        let context = || format!("change the pin of {ino}");
        self.writable(context)?;
        self.step_at(ino, PartOp::Pin { directory: ino, on }).await.map(drop).map_err(|error| FsError::of_op(error, context()))
    }

    /// Takes a single step in the zone of an inode.
    pub(in crate::volume) async fn step_at(&self, ino: Ino, step: PartOp) -> Result<Reply, OpError> {
        let steps = self.steps();
        self.run(async move { Ok(steps.follow(ino, step).await?.1) }).await
    }

    /// Has a transfer carry out the rename of a file, whose directories are those of this history.
    #[boxed]
    pub(super) async fn carry(&self, rename: &Op, history: u64) -> Result<Reply, OpError> {
        let (steps, step) =
            (self.steps_in(history, String::new()).map_err(|_| OpError::SessionLost)?, PartOp::Carry(rename.clone()));
        // The close of each file returns the error of its creation.
        let _ = self.creations.wait_in_zones_of(rename).await;
        self.run(async move { steps.take(ZoneId::FIRST, step).await }).await
    }

    /// Says whether the new subdirectories of a directory are spread over all zones, by their names.
    #[boxed]
    pub async fn set_spread(&self, ino: Ino, on: bool) -> Result<Attr, FsError> {
        let context = || format!("change how {ino} spreads its subdirectories");
        self.writable(context)?;
        let steps = self.steps();
        let like = Op::SetFlags { ino, flags: Default::default() };
        let step = async move { Ok(steps.follow(ino, PartOp::Spread { directory: ino, on }).await?.1) };
        match self.change_like(&like, step, context()).await? {
            Reply::Attr(attr) => {
                self.cache().committed(&attr, changed_at(&attr));
                Ok(attr)
            }
            other => Err(unexpected(&other, context())),
        }
    }

    /// Whether the parent's zone would turn a new directory away. Asking first spares it a commit.
    #[boxed]
    pub(in crate::volume) async fn spreads_away(&self, parent: Ino, name: &[u8]) -> Result<bool, FsError> {
        let would_leave = name != UPLOADS_NAME && spread(name, self.zone_count()).0 != self.zone_of(parent);
        Ok(would_leave && !self.is_confined() && self.getattr(parent).await?.flags.has_any(InodeFlags::SPREADS))
    }

    /// Makes a directory that its spreading parent sends to another zone.
    #[boxed]
    pub(in crate::volume) async fn make_spread(&self, parent: Ino, name: &[u8], ownership: Ownership) -> Result<Attr, FsError> {
        let mut attempts = 0..ATTEMPTS_MAX;
        loop {
            match self.try_spread(parent, name, ownership).await {
                // The parent has changed its zone meanwhile.
                Err(error) if error.is(ErrorKind::Changed) && attempts.next().is_some() => {}
                made => return made,
            }
        }
    }

    async fn try_spread(&self, parent: Ino, name: &[u8], ownership: Ownership) -> Result<Attr, FsError> {
        let mut zone = spread(name, self.zone_count());
        if zone.0 == self.zone_of(parent) {
            zone = spread(name, self.recount_zones().await?);
        }
        self.place(zone, parent, name, ownership).await
    }

    async fn place(&self, zone: ZoneId, parent: Ino, name: &[u8], (mode, uid, gid): Ownership) -> Result<Attr, FsError> {
        let node = NewNode::Directory;
        if zone.0 == self.zone_of(parent) {
            return Ok(self.make_node(parent, name, (node, mode, uid, gid), false).await?.attr);
        }
        let context = || format!("make {} in {parent}", quoted(name));
        if self.is_confined() {
            return Err(FsError::refused(
                ErrorKind::Denied,
                format!("{}: a token for a subdirectory cannot choose a zone", context()),
            ));
        }
        let history = self.session.history();
        self.wait_for_kept().await?;
        let above = self.ask_attr(Query::GetAttr { ino: parent }, context).await?;
        let default_acl = self.xattr(&above, DEFAULT_ACL).await?;
        let inherited = Inherited { gid: (above.mode & SET_GID != 0).then_some(above.gid), default_acl };
        let make_top = move |above| PartOp::MakeTop { above, inherited: inherited.clone(), mode, uid, gid };
        let steps = self.steps_in(history, context())?.make(zone, make_top, parent, name.to_vec());
        self.removals.created_in(parent);
        match self.change_like(&Op::Make { parent, name: name.to_vec(), node, mode, uid, gid }, steps, context()).await? {
            Some(top) => Ok(top),
            None => Ok(self.make_node(parent, name, (NewNode::Directory, mode, uid, gid), false).await?.attr),
        }
    }

    /// Carries out an `Rmdir` or a `Rename` that may remove a junction.
    #[boxed]
    pub(in crate::volume) async fn remove_junction(&self, op: &Op, context: String) -> Result<Reply, FsError> {
        let ((parent, name), history) = (op.names().pop().expect("both operations have names"), self.session.history());
        for _ in 0..ATTEMPTS_MAX {
            let found = self.lookup_current(parent, name).await;
            let steps = self.steps_in(history, context.clone())?;
            let done = match found {
                Ok(top) if !is_beside(&top) => {
                    match self.run(steps.remove(top.ino, op.clone(), parent, name.to_vec())).await {
                        Ok(Reply::Removed(Attr { nlink, ctime, .. })) => Ok(Reply::Removed(Attr { nlink, ctime, ..top })),
                        // Another client has removed this top.
                        Err(OpError::Refused(ErrorKind::NotFound)) if self.is_removed(top.ino).await => continue,
                        done => done,
                    }
                }
                Err(error) if error.is_general() => return Err(error),
                _ => self.call(op, false).await.map(|done| done.reply),
            };
            if !matches!(done, Err(OpError::Refused(ErrorKind::Changed))) {
                return done.map_err(|error| self.error_of(op, error, context));
            }
        }
        Err(FsError::refused(ErrorKind::Changed, context))
    }

    async fn is_removed(&self, ino: Ino) -> bool {
        let top = self.ask_attr(Query::GetAttr { ino }, String::new).await;
        top.map_or_else(|error| error.is_gone(), |top| top.nlink == 0 || top.flags.has_any(InodeFlags::TRASHED))
    }

    /// Does the part of a rename that needs another zone. It refuses to move the junction of a protected top, and takes a directory out of
    /// another zone's trash as a top. `moved` is what the old name had in this history. Returns whether the rename is done by that.
    #[boxed]
    pub(in crate::volume) async fn rename_top(
        &self,
        op: &Op,
        (history, moved): (u64, &Attr),
        context: String,
    ) -> Result<bool, FsError> {
        let &Op::Rename { new_parent, ref new_name, mode, .. } = op else { return Ok(false) };
        let is_protected = |attr: &Attr| attr.kind == NodeKind::Directory && attr.flags.has_any(InodeFlags::PROTECTIONS);
        if is_protected(moved) || (mode == RenameMode::Exchange && is_protected(&self.lookup(new_parent, new_name).await?)) {
            return Err(FsError::refused(ErrorKind::Protected, context));
        }
        let is_plain = matches!(mode, RenameMode::Replace | RenameMode::NoReplace);
        if !is_plain
            || !moved.flags.has_any(InodeFlags::TRASHED)
            || moved.kind != NodeKind::Directory
            || self.zone_of(new_parent) == self.zone_of(moved.ino)
        {
            return Ok(false);
        }
        let (zone, top) = (self.session.zone_of(moved.ino.0), moved.ino);
        let revive = move |above| PartOp::Revive { top, above };
        let steps = self.steps_in(history, context.clone())?.make(zone, revive, new_parent, new_name.clone());
        match self.change_like(op, steps, context.clone()).await {
            Err(error) if error.is(ErrorKind::Unsupported) => Err(FsError::across_zones(context)),
            done => Ok(done?.inspect(|_| self.caches.invalidated(vec![Invalidation::Inode(top)])).is_some()),
        }
    }

    async fn recount_zones(&self) -> Result<u16, FsError> {
        self.session.recount_zones().await.map_err(|error| FsError::of_op(error, "count the volume's zones"))
    }

    fn steps(&self) -> Steps {
        Steps { session: self.session.clone(), generation: self.session.generation() }
    }

    /// Fails if the caller's inode numbers are those of a history that the client has left meanwhile (law 9).
    fn steps_in(&self, history: u64, context: String) -> Result<Steps, FsError> {
        let steps = self.steps();
        if self.session.history() == history { Ok(steps) } else { Err(FsError::of_op(OpError::SessionLost, context)) }
    }

    async fn run<T: Send + 'static>(
        &self,
        steps: impl Future<Output = Result<T, OpError>> + Send + 'static,
    ) -> Result<T, OpError> {
        let changing = self.changing_tops.clone().read_owned().await;
        let ended = while_awake(self.config.call_timeout, tokio::spawn(steps.inspect(|_| drop(changing)))).await;
        ended.ok_or(OpError::Unknown)?.unwrap_or(Err(OpError::Closed))
    }

    /// Runs steps that change the same directories as `like`, after the journal and the creations in those directories' zones.
    async fn change_like<T: Send + 'static>(
        &self,
        like: &Op,
        steps: impl Future<Output = Result<T, OpError>> + Send + 'static,
        context: String,
    ) -> Result<T, FsError> {
        let _direct = self.write_through(like.subjects().collect()).await?;
        // The close of each file returns the error of its creation.
        let _ = self.creations.wait_in_zones_of(like).await;
        let since = self.cache().begin(like);
        let done = self.run(steps).await;
        // No answer describes those directories, so the cache forgets them as it does after a refusal.
        self.cache().end(like, since, Outcome::Refused, self.cache_time(subject_of(like)));
        done.map_err(|error| FsError::of_op(error, context))
    }
}
