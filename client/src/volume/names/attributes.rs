//! Changes of attributes, and which of them the client delays until it commits the file's data.
//!
//! By default a change is committed when its call returns. Under [`Durable::AtClose`] the client delays changes to a
//! file that is open for writing, and applies them to the attributes that it shows meanwhile. It sends them together
//! with the file's data: at the next close or fsync, or when the flusher finds them [`DIRTY_ATTRIBUTES_MAX`] old.
//!
//! Programs that unpack files often set the owner or mode that a file already has. Such a change only updates the
//! ctime. The client delays it by default too, and does not send the owner and mode.

use super::entries::unexpected;
use crate::config::Durable;
use crate::error::{FsError, FsErrorKind};
use crate::session::Session;
use crate::volume::Volume;
use crate::volume::table::{OpenInode, Unsent};
use crate::volume::write::buffer::{Committed, FlushScope};
use farshore_types::{Attr, Ino, InodeFlags, LogIndex, Op, Query, Reply, TimeChange};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The bits of a mode for the owner. A copy of a directory has only these until its entries are written.
pub const OWNER_BITS: u16 = 0o700;
/// The set-user-id and set-group-id bits of a mode.
const SET_ID: u16 = 0o6000;
/// Approximate limit for the delay of a change.
pub(in crate::volume) const DIRTY_ATTRIBUTES_MAX: Duration = Duration::from_secs(1);

/// The reply to an operation, and the index of its log entry.
type Answer = (Reply, LogIndex);

/// The attributes that [`Volume::setattr`] changes; `None` leaves an attribute as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetAttr {
    pub mode: Option<u16>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<TimeChange>,
    pub mtime: Option<TimeChange>,
}

impl SetAttr {
    /// Combines two changes. Where both set an attribute, `later` wins.
    pub(in crate::volume) fn then(self, later: SetAttr) -> SetAttr {
        SetAttr {
            mode: later.mode.or(self.mode),
            uid: later.uid.or(self.uid),
            gid: later.gid.or(self.gid),
            size: later.size.or(self.size),
            atime: later.atime.or(self.atime),
            mtime: later.mtime.or(self.mtime),
        }
    }

    pub(crate) fn op(self, ino: Ino) -> Op {
        let SetAttr { mode, uid, gid, atime, mtime, .. } = self;
        Op::SetAttr { ino, mode, uid, gid, atime, mtime }
    }

    /// Whether the change can be delayed: its result must not depend on when it is applied.
    fn can_wait(self) -> bool {
        self.size.is_none() && self.atime != Some(TimeChange::Now) && self.mtime != Some(TimeChange::Now)
    }

    /// Whether the file already has this mode and owner. A mode with set-id bits never counts, since a commit of data
    /// may clear them.
    fn is_done(self, attr: &Attr) -> bool {
        let SetAttr { mode, uid, gid, .. } = self;
        let same_mode = mode.is_none_or(|mode| mode == attr.mode && mode & SET_ID == 0);
        let same_owner = uid.is_none_or(|uid| uid == attr.uid) && gid.is_none_or(|gid| gid == attr.gid);
        same_mode && same_owner
    }

    /// Whether the change sets only owner and mode.
    fn is_of_owner_and_mode(self) -> bool {
        self.size.is_none() && self.atime.is_none() && self.mtime.is_none()
    }

    /// Applies the change to `attr`.
    pub(crate) fn over(self, attr: &mut Attr) {
        let time = |change: Option<TimeChange>, before| match change {
            Some(TimeChange::At(time)) => time,
            _ => before,
        };
        attr.mode = self.mode.unwrap_or(attr.mode);
        attr.uid = self.uid.unwrap_or(attr.uid);
        attr.gid = self.gid.unwrap_or(attr.gid);
        attr.atime = time(self.atime, attr.atime);
        attr.mtime = time(self.mtime, attr.mtime);
    }
}

impl Volume {
    pub(super) async fn change_attributes(&self, ino: Ino, change: SetAttr, owner: Option<u32>) -> Result<Attr, FsError> {
        let Some(inode) = self.open.get(ino) else {
            return self.change_attr_as(change.op(ino), owner, || format!("set attributes of {ino}")).await;
        };
        if let Some(attr) = self.keep_attributes(&inode, change.op(ino)).await? {
            return Ok(attr);
        }
        // A flag may refuse the change, an ACL follows the mode, and a change of the owner clears capabilities.
        let not_plain = InodeFlags::PROTECTIONS.with(InodeFlags::ACCESS_ACL).with(InodeFlags::CAPABILITY);
        if inode.is_writable() && !self.cache().last_known(ino).is_some_and(|attr| attr.flags.has_any(not_plain)) {
            if self.config.durable == Durable::AtClose && change.can_wait() {
                let attr = self.getattr(ino).await?;
                return self.delay(&inode, change, attr).await;
            }
            if change.is_of_owner_and_mode() && change.is_done(&self.getattr(ino).await?) {
                // Asks the leader, since other clients may have changed the file meanwhile.
                let attr = self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await?;
                if change.is_done(&attr) {
                    return self.delay(&inode, SetAttr::default(), attr).await;
                }
            }
        }
        let (sent, serial) = send(&inode, &self.session, change).await;
        let Some(attr) = sent? else { return self.getattr(ino).await };
        inode.attributes_sent(serial);
        Ok(self.with_local(attr))
    }

    /// Delays the change until the next commit of the inode.
    async fn delay(&self, inode: &OpenInode, change: SetAttr, attr: Attr) -> Result<Attr, FsError> {
        inode.add_dirty_attributes(change, self.session.now());
        if !inode.is_writable() {
            // The close that would have sent the change is already over.
            commit(inode, &self.session).await?;
        }
        Ok(self.with_local(attr))
    }
}

/// Commits written data, then sends the dirty attributes and `change`. Returns the new attributes (`None` if there was nothing to
/// send) and the serial of the dirty attributes.
async fn send(inode: &OpenInode, session: &Session, change: SetAttr) -> (Result<Option<Attr>, FsError>, u64) {
    let serial = AtomicU64::new(0);
    // Reads the dirty attributes only now: a write that goes with this commit may have replaced the time that was set.
    let then = || {
        let dirty = inode.dirty_attributes();
        serial.store(dirty.map_or(0, |dirty| dirty.serial), Ordering::Relaxed);
        call(inode, session, dirty, change)
    };
    let reply = inode.writer.flush_with(inode, then).await;
    (learn_sent(inode, reply), serial.into_inner())
}

/// Sends the dirty attributes with the time at which they were set, or together with a `change` that is made now.
async fn call(inode: &OpenInode, session: &Session, dirty: Option<Unsent>, change: SetAttr) -> Result<Option<Answer>, FsError> {
    let is_change = change != SetAttr::default();
    if dirty.is_none() && !is_change {
        return Ok(None);
    }
    inode.begin().await?;
    let Unsent { change: before, at, .. } = dirty.unwrap_or_default();
    let answer = session.call_at(before.then(change).op(inode.ino), (!is_change).then_some(at)).await;
    answer.map(Some).map_err(|error| FsError::of_op(error, context(inode)))
}

fn learn_sent(inode: &OpenInode, sent: Result<Option<Answer>, FsError>) -> Result<Option<Attr>, FsError> {
    sent?.map(|reply| learn(inode, reply, || context(inode))).transpose()
}

fn context(inode: &OpenInode) -> String {
    format!("set attributes of {}", inode.ino)
}

/// Passes the attributes in the reply to a change by this client to the cache.
pub(in crate::volume) fn learn(
    inode: &OpenInode,
    (reply, index): Answer,
    context: impl FnOnce() -> String,
) -> Result<Attr, FsError> {
    match reply {
        Reply::Attr(attr) => {
            inode.committed(attr.clone(), index);
            Ok(attr)
        }
        other => Err(unexpected(&other, context())),
    }
}

/// Commits an inode's creation, written data and dirty attributes, in one step where that is possible.
pub(in crate::volume) async fn commit(inode: &OpenInode, session: &Session) -> Result<(), FsError> {
    let committed = commit_rest(inode, session).await;
    let created = inode.wait_created().await;
    inode.writer.check().and(created).and(committed)
}

async fn commit_rest(inode: &OpenInode, session: &Session) -> Result<(), FsError> {
    if inode.dirty_attributes().is_none() {
        return inode.writer.flush(FlushScope::All, inode).await;
    }
    let (sent, serial) = send(inode, session, SetAttr::default()).await;
    if is_final(&sent) {
        inode.attributes_sent(serial);
    }
    sent.map(drop)
}

/// As [`commit`], but without a caller: keeps the error about a discarded change for the next write or flush. Returns
/// whether all went well.
pub(in crate::volume) async fn commit_in_background(inode: &OpenInode, session: &Session) -> bool {
    let flushed = inode.writer.flush_in_background(FlushScope::All, inode).await;
    let rest = async {
        let dirty = inode.dirty_attributes();
        (call(inode, session, dirty, SetAttr::default()).await, dirty.map_or(0, |dirty| dirty.serial))
    };
    let (reply, serial) = inode.writer.with_flush_lock(rest).await;
    let sent = learn_sent(inode, reply);
    if is_final(&sent) {
        inode.attributes_sent(serial);
    }
    match sent {
        Ok(_) => return flushed,
        Err(error @ FsError { kind: FsErrorKind::Refused(_), .. }) => inode.writer.lose(error),
        Err(error) => tracing::warn!("attributes could not be committed yet: {error}"),
    }
    false
}

/// Whether a change need not be sent again. A refused change would be refused again. An unanswered change is sent again with the
/// next commit.
fn is_final(sent: &Result<Option<Attr>, FsError>) -> bool {
    matches!(sent, Ok(_) | Err(FsError { kind: FsErrorKind::Refused(_), .. }))
}
