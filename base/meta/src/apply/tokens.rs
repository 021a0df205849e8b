//! Adds and revokes tokens, and checks each operation against the token of its session. The check is part of apply, so no rename or
//! revocation can come between it and the operation.

use super::{Apply, Fail};
use crate::access::within_at;
use crate::change::Event;
use crate::inode::Body;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::row::{decode, encode};
use crate::txn::SharedRead;
use farshore_types::{
    Access, ErrorKind, Grant, LockAction, LockMode, Op, READERS_LOCK_SINCE, SET_TIME_SINCE, SessionField, SessionId, SessionInfo,
    TimeChange, Token, TokenId,
};

/// Most tokens of one volume that have not expired. At this bound, adding another fails with `Busy`.
pub const MAX_TOKENS: usize = 10_000;
/// Longest row of a token in bytes, inclusive.
const MAX_TOKEN_BYTES: usize = 8 << 10;
/// Longest text of a topology that the volume keeps, in bytes, inclusive.
pub const MAX_TOPOLOGY_BYTES: usize = 64 << 10;

impl Apply<'_> {
    /// Adds a token, and deletes those that have expired. A volume whose time can go back keeps them until it needs their room, because
    /// a wrong clock may have let them expire (law 6).
    pub(super) fn add_token(&mut self, token: &Token) -> Result<(), Fail> {
        let (key, row) = (key::token(token.id), encode(token));
        if row.len() > MAX_TOKEN_BYTES {
            return Err(ErrorKind::InvalidArgument.into());
        }
        // Only the zone of its root can look at that.
        if self.is_local(token.grant.root)? {
            self.inode(token.grant.root)?.is_directory().then_some(()).ok_or(ErrorKind::NotDirectory)?;
        }
        match self.txn.row::<Token>(&key)? {
            // The operator repeated the call.
            Some(known) if known == *token => return Ok(()),
            Some(_) => return Err(ErrorKind::Exists.into()),
            None => {}
        }
        let all = Key::tag(key::TOKEN_TAG);
        let rows = self.txn.rows(&all, &all.end())?.map(|row| row.and_then(|(key, value)| decode::<Token>(key, value)));
        let known = rows.collect::<Result<Vec<_>, _>>()?;
        let (expired, valid): (Vec<_>, Vec<_>) = known.into_iter().partition(|known| known.has_expired(self.header.time));
        if valid.len() >= MAX_TOKENS {
            return Err(ErrorKind::Busy.into());
        }
        let has_room = self.header.version >= SET_TIME_SINCE && valid.len() + expired.len() < MAX_TOKENS;
        for Token { id, grant, .. } in expired.into_iter().filter(|_| !has_room) {
            self.txn.delete(&key::token(id))?;
            self.anchor_changed(grant.root)?;
        }
        self.txn.put(&key, row)?;
        Ok(self.anchor_changed(token.grant.root)?)
    }

    pub(super) fn revoke_token(&mut self, id: TokenId) -> Result<(), Fail> {
        let token: Token = self.txn.row(&key::token(id))?.ok_or(ErrorKind::NotFound)?;
        self.txn.delete(&key::token(id))?;
        self.event(Event::TokenRevoked);
        Ok(self.anchor_changed(token.grant.root)?)
    }

    /// Opens a session with a token. An open session switches to the new token if its old token is still valid and has the same rights.
    pub(super) fn open_session_by(
        &mut self,
        session: SessionId,
        info: &SessionInfo,
        fields: &[SessionField],
        token: TokenId,
    ) -> Result<(), Fail> {
        let (key, grant) = (key::session_token(session), self.grant_of_token(token)?.ok_or(ErrorKind::Denied)?);
        if self.txn.bytes(&key::session(session))?.is_none() {
            self.open_session(session, info, fields)?;
        } else if self.txn.bytes(&key)?.is_none() || self.grant_of(session)? != Some(grant) {
            return Err(ErrorKind::Exists.into());
        }
        Ok(self.txn.put(&key, encode(&token))?)
    }

    pub(super) fn set_topology(&mut self, text: &String) -> Result<(), Fail> {
        if text.len() > MAX_TOPOLOGY_BYTES {
            return Err(ErrorKind::InvalidArgument.into());
        }
        Ok(self.txn.put(key::TOPOLOGY, encode(text))?)
    }

    /// The rights of a session; `None` if its token was revoked or has expired.
    pub(super) fn grant_of(&self, session: SessionId) -> Result<Option<Grant>, StorageError> {
        self.txn.row(&key::session_token(session))?.map_or(Ok(Some(Grant::ALL)), |token| self.grant_of_token(token))
    }

    fn grant_of_token(&self, id: TokenId) -> Result<Option<Grant>, StorageError> {
        let token: Option<Token> = self.txn.row(&key::token(id))?;
        Ok(token.filter(|token| !token.has_expired(self.header.time)).map(|token| token.grant))
    }

    /// Refuses an operation that the present session may not do. An inode outside its subdirectory is answered like one that does not
    /// exist. `commit_slices` and `share_slices` check that an append-only session only appends.
    pub(super) fn authorize(&self, op: &Op) -> Result<(), Fail> {
        let grant =
            self.grant.filter(|grant| grant.access != Access::ReadOnly || self.only_reads(op)).ok_or(ErrorKind::Denied)?;
        for ino in op.subjects() {
            within_at(self.header.version, &self.txn, ino, grant.root)?.then_some(()).ok_or(ErrorKind::Stale)?;
        }
        let is_allowed = match op {
            Op::Merge(_) | Op::Salvage(_) if !grant.background_jobs => false,
            _ => grant.access == Access::ReadWrite || self.only_adds(op)?,
        };
        if is_allowed { Ok(()) } else { Err(ErrorKind::Denied.into()) }
    }

    fn only_reads(&self, op: &Op) -> bool {
        let Op::Lock { lock, action, .. } = op else { return false };
        let takes_exclusive = lock.mode == LockMode::Exclusive && matches!(action, LockAction::Try | LockAction::Wait);
        !takes_exclusive && self.header.version >= READERS_LOCK_SINCE
    }

    fn only_adds(&self, op: &Op) -> Result<bool, Fail> {
        Ok(match op {
            // Apply cannot verify that `CommitAppend`, `Merge` and `Salvage` preserve the bytes that they replace.
            Op::Unlink { .. }
            | Op::UnlinkInode { .. }
            | Op::UnlinkVersion { .. }
            | Op::Rmdir { .. }
            | Op::Rename { .. }
            | Op::Punch { .. }
            | Op::CommitAppend { .. }
            | Op::Merge(_)
            | Op::Salvage(_) => false,
            Op::SetAttr { mode, uid, gid, atime, mtime, .. } => {
                let sets_a_time = [atime, mtime].iter().any(|time| matches!(time, Some(TimeChange::At(_))));
                mode.is_none() && uid.is_none() && gid.is_none() && !sets_a_time
            }
            Op::SetXattr { .. } | Op::SetFlags { .. } | Op::Journal { .. } => false,
            // A copy that keeps attributes could get capabilities and times that such a session cannot set.
            Op::CloneTree(action) => !matches!(action, farshore_types::CloneAction::Begin { cloner, .. } if cloner.preserve),
            Op::Truncate { ino, size } => !matches!(self.inode(*ino)?.body, Body::File { size: now, .. } if now > *size),
            Op::Make { .. }
            | Op::MakeAs { .. }
            | Op::MakeUnnamed { .. }
            | Op::Link { .. }
            | Op::Extend { .. }
            | Op::CommitSlices { .. }
            | Op::CommitStaged { .. }
            | Op::AppendSlices { .. }
            | Op::Lock { .. }
            | Op::ShareSlices { .. }
            | Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::SetAtime { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::Recall { .. }
            | Op::ReportStaged { .. }
            | Op::UseBucket { .. } => true,
        })
    }
}
