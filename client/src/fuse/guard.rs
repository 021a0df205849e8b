//! Keeps the kernel from combining one access of a directory with the entries that it has under another one (law 36).
//!
//! The kernel checks a path against the modes, owners, ACLs and names in its cache, and only then asks the mount. So before an answer shows
//! an entry, the mount makes sure that it knows the present access of the directories on the way. That takes no query while the cluster
//! reports their changes. Another zone's reports have no order with the answer, so that zone is asked if the entry is new.
//! Once an access has changed, the kernel must drop it, and the mount checks each thread's next request itself.
//!
//! A request that fails this check, or has come by a name from a time when its caller was kept out, gets ESTALE. The kernel then looks the whole path up again,
//! and decides. It does that only once, so a caller who has always been admitted must never be refused.

use super::ROOT_UID;
use super::access::{Step, comparable_version};
use super::caller::Thread;
use super::changes::Stamp;
use super::shared::{Shared, errno};
use crate::fs::{Caller, Cause, Need};
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Attr, Ino, LogIndex};
use fuser::{Errno, Request};
use futures::future::{join, try_join_all};
use quick_cache::sync::Cache;

/// Most checks that are remembered. One that is forgotten is made again.
const CHECKS_MAX: usize = 1 << 14;
const NOBODY: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Check {
    AccessOf(Ino),
    NameOf(Ino),
}

#[derive(Debug)]
pub(super) struct Checks {
    /// The last change for which each thread was checked. The kernel has checked its later requests against the new access.
    threads: Cache<(u32, Check), u64>,
    /// For a history, a directory and another zone: an index which that zone had reached before the directory's access was asked for.
    zones: Cache<(u64, Ino, u16), LogIndex>,
    /// Without them no other zone is asked, because the only user can read all that the mount's token can.
    has_other_users: bool,
}

impl Checks {
    pub fn new(has_other_users: bool) -> Checks {
        Checks { threads: Cache::new(CHECKS_MAX), zones: Cache::new(CHECKS_MAX), has_other_users }
    }

    fn is_due(&self, thread: Thread, check: Check, step: &Step) -> bool {
        self.threads.get(&(thread.0, check)).is_none_or(|checked| checked < step.changed)
    }

    fn record(&self, thread: Thread, check: Check, step: &Step) {
        self.threads.insert((thread.0, check), step.changed);
    }
}

/// The caller of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visitor {
    pub thread: Thread,
    /// `None` with mapped ids.
    ids: Option<(u32, u32)>,
    /// When the request has arrived.
    pub since: Stamp,
}

impl Visitor {
    fn is_root(self) -> bool {
        self.ids.is_some_and(|(uid, _)| uid == ROOT_UID)
    }

    /// Rights that the thread certainly has, and whether those are all.
    async fn rights(self) -> (Caller, bool) {
        let Some((uid, gid)) = self.ids else { return (Caller::new(NOBODY, NOBODY), false) };
        let status = self.thread.status().await.unwrap_or_default();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        let groups = field("Groups:").unwrap_or_default().split_whitespace().filter_map(|group| group.parse().ok());
        let is_plain = field("CapEff:").is_some_and(|bits| u64::from_str_radix(bits.trim(), 16) == Ok(0));
        (Caller::new(uid, gid).with_groups(groups), is_plain)
    }
}

impl Shared {
    pub(super) fn visitor(&self, request: &Request) -> Visitor {
        Visitor { thread: Thread(request.pid()), ids: request.uid().zip(request.gid()), since: self.kernel.changes.stamp() }
    }

    /// The caller, if the kernel takes it for the owner of this directory, and may have let it pass for that reason alone.
    pub(super) fn as_owner(&self, visitor: Visitor, ino: Ino) -> Option<u32> {
        self.kernel.access.owner(ino).filter(|owner| !visitor.is_root() && visitor.ids.is_some_and(|(uid, _)| uid == *owner))
    }

    fn is_same_zone(&self, one: Ino, other: Ino) -> bool {
        self.volume.zone_of(one) == self.volume.zone_of(other)
    }

    fn way(&self, ino: Ino, since: Stamp) -> Vec<Step> {
        self.kernel.access.way(ino, (&self.kernel.changes, since))
    }

    /// Runs a query about the entries of a directory, and learns whom the way to those that it has `found` admits.
    pub(super) async fn with_present_access<T>(
        &self,
        directory: Ino,
        query: impl Future<Output = Result<T, Errno>>,
        found: fn(&T) -> Vec<&Attr>,
    ) -> Result<T, Errno> {
        let (since, volume) = (self.kernel.changes.stamp(), &self.volume);
        let is_beside = |ino: Ino| self.is_same_zone(ino, directory);
        // These questions travel together with the query, and the cluster then reports changes again.
        let unreported =
            self.refresh(directory, self.way(directory, since), |step| !step.is_reported && is_beside(step.directory));
        let (refreshed, answer) = join(unreported, query).await;
        let answer = answer?;
        refreshed?;
        let (history, (zone, reached)) = (volume.session().history(), volume.zone_index(directory));
        let version = |attr: &Attr| comparable_version(attr).filter(|_| is_beside(attr.ino)).unwrap_or(reached);
        let Some(newest) = found(&answer).into_iter().map(version).max() else { return Ok(answer) };
        self.invalidations.receive();
        let (mut way, key) = (self.way(directory, since), |ino: Ino| (history, ino, zone));
        // An entry that is no newer than a directory's record was there under the recorded access.
        way.retain(|step| match is_beside(step.directory) {
            true => step.is_touched && step.version < Some(newest),
            false => self.checks.has_other_users && self.checks.zones.get(&key(step.directory)) < Some(newest),
        });
        let apart = Vec::from_iter(way.iter().map(|step| step.directory).filter(|ino| !is_beside(*ino)));
        if self.refresh(directory, way, |_| true).await? {
            apart.into_iter().for_each(|ino| self.checks.zones.insert(key(ino), reached.max(newest)));
        }
        Ok(answer)
    }

    /// Asks for the access of those directories of a way that are in doubt, unless a lease keeps other clients out of the directory.
    /// Returns whether it has asked.
    async fn refresh(&self, directory: Ino, mut way: Vec<Step>, is_in_doubt: impl Fn(&Step) -> bool) -> Result<bool, Errno> {
        way.retain(is_in_doubt);
        if way.is_empty() {
            return Ok(false);
        }
        Box::pin(async move {
            if self.volume.is_leased(directory).await.map_err(errno)? {
                return Ok(false);
            }
            try_join_all(Vec::from_iter(way.into_iter().map(|step| self.ask_access(step, directory)))).await.map(|_| true)
        })
        .await
    }

    async fn ask_access(&self, step: Step, below: Ino) -> Result<(), Errno> {
        let (order, asked) = (&self.kernel.changes, self.kernel.changes.stamp());
        let learnt = async {
            let attr = match self.is_same_zone(step.directory, below) {
                true => self.volume.getattr(step.directory).await?,
                false => self.volume.getattr_uncached(step.directory).await?,
            };
            let acl = if step.has_acl { self.volume.xattr(&attr, ACCESS_ACL).await? } else { None };
            self.kernel.access.learn(&attr, None, (order, asked));
            acl.inspect(|acl| self.kernel.access.learn_acl(attr.ino, acl, order));
            Ok(())
        };
        learnt.await.or_else(|error: crate::FsError| if error.is_general() { Err(errno(error)) } else { Ok(()) })
    }

    /// Checks a request that has followed a path to `ino`. If that is a directory, the request has this `need` of it.
    pub(super) async fn guard_path(&self, visitor: Visitor, ino: Ino, need: Need) -> Result<(), Errno> {
        self.guard(visitor, self.way(ino, visitor.since), (ino, need)).await
    }

    /// Checks a request that is about to change the entries of a directory.
    pub(super) async fn guard_entries(&self, visitor: Visitor, directory: Ino) -> Result<(), Errno> {
        self.refresh_for_change(visitor, directory).await?;
        self.guard_path(visitor, directory, Need::Make(directory, farshore_types::NewNode::File)).await
    }

    /// Checks a request that is about to change the attributes of an inode. It may have come through a descriptor, so no path counts.
    pub(super) async fn guard_attributes(&self, visitor: Visitor, ino: Ino, need: Need) -> Result<(), Errno> {
        self.refresh_for_change(visitor, ino).await?;
        let own = self.way(ino, visitor.since).into_iter().filter(|step| step.directory == ino).collect();
        self.guard(visitor, own, (ino, need)).await
    }

    async fn refresh_for_change(&self, visitor: Visitor, ino: Ino) -> Result<(), Errno> {
        if visitor.is_root() {
            return Ok(());
        }
        self.invalidations.receive();
        let is_in_doubt = |step: &Step| step.directory == ino && (step.is_touched || !step.is_reported);
        self.refresh(ino, self.way(ino, visitor.since), is_in_doubt).await.map(drop)
    }

    /// Checks a page of a listing against the changes since the directory was opened. The kernel repeats no listing, so this gives EACCES.
    pub(super) async fn guard_listing(&self, visitor: Visitor, directory: Ino, opened: Stamp) -> Result<(), Errno> {
        let mut way = self.way(directory, visitor.since);
        self.drop_changed(&way).await;
        way.retain(|step| opened.is_before(step.changed));
        if way.is_empty() || visitor.is_root() {
            return Ok(());
        }
        let need = Need::Open { ino: directory, read: true, write: false };
        let is_admitted = Box::pin(async { self.admits(&visitor.rights().await.0, &way, (directory, need)).await }).await?;
        if is_admitted { Ok(()) } else { Err(Errno::EACCES) }
    }

    async fn guard(&self, visitor: Visitor, mut way: Vec<Step>, target: (Ino, Need)) -> Result<(), Errno> {
        way.retain(|step| step.changed != 0);
        self.drop_changed(&way).await;
        if way.is_empty() || visitor.is_root() {
            return Ok(());
        }
        let (thread, mut is_refused) = (visitor.thread, false);
        let name_of = |step: &Step| step.older_name.map(Check::NameOf).filter(|check| self.checks.is_due(thread, *check, step));
        let is_due = |step: &Step| self.checks.is_due(thread, Check::AccessOf(step.directory), step);
        if !way.iter().any(|step| name_of(step).is_some() || is_due(step)) {
            return Ok(());
        }
        let (caller, is_exact) = Box::pin(visitor.rights()).await;
        for step in &way {
            let Some(check) = name_of(step) else { continue };
            self.checks.record(thread, check, step);
            // An old name shows nothing new to a caller who could pass the directory all along.
            is_refused |= !step.former.iter().all(|former| caller.may_search(&former.permissions()));
        }
        way.retain(is_due);
        if !is_refused {
            // A caller with unknown rights is refused only for what this request has found out, because a second ESTALE would reach the program.
            let doubted = Vec::from_iter(way.iter().filter(|step| is_exact || visitor.since.is_before(step.changed)).cloned());
            is_refused = !Box::pin(self.admits(&caller, &doubted, target)).await?;
        }
        way.iter().for_each(|step| self.checks.record(thread, Check::AccessOf(step.directory), step));
        if is_refused {
            self.retries.note(thread, Errno::ESTALE);
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Makes the kernel drop each access that has changed. That never waits for a request.
    async fn drop_changed(&self, way: &[Step]) {
        let Some(attributes) = self.attributes.get() else { return };
        for step in way.iter().filter(|step| !step.is_dropped) {
            self.kernel.changed(step.directory);
            self.kernel.summaries.expire(step.directory);
            Box::pin(attributes.forget(step.directory)).await;
            self.kernel.access.dropped(step);
        }
    }

    async fn admits(&self, caller: &Caller, way: &[Step], (target, need): (Ino, Need)) -> Result<bool, Errno> {
        let mut own = Some(need);
        for step in way {
            let need = own.take_if(|_| step.directory == target).unwrap_or(Need::Search(step.directory));
            match caller.check_need(&self.volume, need).await {
                Ok(()) => {}
                Err(Cause::Volume(error)) if error.is_general() => return Err(errno(error)),
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }
}
