//! Exactly once (law 10). A session's requests are numbered without gaps; each is done once, and its reply is kept in
//! shared state until the session acknowledges it, in a window with a bound. A retried request gets the kept reply.
//!
//! The replies of one entry to one session share a row, keyed by the last request. The row is deleted when that request is
//! acknowledged. So all requests of a session in an entry share two rows: one for the replies and one for the window.

use super::{Apply, outcome};
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::{Window, decode, encode, key_number};
use crate::txn::SharedRead;
use crate::waiting::waiting_key;
use farshore_types::{ErrorKind, Grant, Outcome, Sequence, SessionId, SessionRequest, Timestamp};

/// Most replies kept for one session. At this bound a new request is not applied, and is answered `Busy`.
pub const MAX_UNACKNOWLEDGED: u64 = 1024;
/// Most separate ranges of slice ids of one session. At this bound the session must close ranges before it gets another.
pub const MAX_ISSUED_RANGES: u32 = 4096;

/// Most microseconds by which a client's timestamp may be ahead of the entry's time. Apply treats a later timestamp as wrong, and
/// uses the entry's time.
const AHEAD_MAX_US: u64 = 1_000_000;

/// The progress of one session's requests in an entry.
pub(crate) struct SessionBatch {
    window: Window,
    grant: Option<Grant>,
    /// Whether `window.acknowledged` has advanced, so that rows of replies may be deleted.
    acknowledged: bool,
    /// Whether the next request has a row in [`crate::waiting`].
    is_waiting: bool,
    /// The replies of this entry; the last one is that of `window.high`.
    replies: Vec<Outcome>,
}

impl Apply<'_> {
    /// Applies one request of a batch.
    pub(super) fn request(&mut self, request: &SessionRequest) -> Result<Outcome, StorageError> {
        let mut batch = match self.session_batches.remove(&request.session) {
            Some(batch) => batch,
            None => match self.txn.row::<Window>(&key::window(request.session))? {
                Some(window) if !self.is_fenced(request.session)? => {
                    let is_waiting = self.header.zones.is_some() && self.txn.bytes(&waiting_key(request.session))?.is_some();
                    SessionBatch {
                        window,
                        grant: self.grant_of(request.session)?,
                        acknowledged: false,
                        is_waiting,
                        replies: Vec::new(),
                    }
                }
                _ => return Ok(Err(ErrorKind::SessionLost)),
            },
        };
        let reply = self.apply_once(request, &mut batch);
        self.session_batches.insert(request.session, batch);
        reply
    }

    fn apply_once(&mut self, request: &SessionRequest, batch: &mut SessionBatch) -> Result<Outcome, StorageError> {
        let window = &mut batch.window;
        if request.sequence <= window.high {
            return self.kept_reply(request, batch);
        }
        if request.sequence.0 != window.high.0 + 1 {
            if batch.is_waiting {
                self.queue_behind(request.session, request.sequence)?;
            }
            return Ok(Err(ErrorKind::SequenceGap));
        }
        if request.acknowledged > window.high {
            // The session cannot have a reply to a request that was not applied, so this request is invalid.
            return Ok(Err(ErrorKind::InvalidArgument));
        }
        let acknowledged = request.acknowledged.max(window.acknowledged);
        if request.sequence.0 - acknowledged.0 > MAX_UNACKNOWLEDGED {
            return Ok(Err(ErrorKind::Busy));
        }
        (self.session, self.grant) = (Some(request.session), batch.grant);
        let latest = self.header.time.0.saturating_add(AHEAD_MAX_US);
        self.now = Timestamp::from_log_time(request.at.filter(|at| at.0 <= latest).unwrap_or(self.header.time));
        let reply = outcome(self.metered_op(request.session, &request.op, window))?;
        (self.session, self.grant) = (None, None);
        if reply == Err(ErrorKind::Busy) && self.txn.bytes(&waiting_key(request.session))?.is_some() {
            batch.is_waiting = true;
            return Ok(reply);
        }
        batch.is_waiting = batch.is_waiting && self.end_waiting(request.session, request.sequence)?;
        let is_final = !reply.as_ref().is_err_and(|kind| kind.is_retryable());
        assert!(is_final, "every retry gets the kept reply, so an operation must not fail with a retryable error");
        batch.acknowledged |= acknowledged > window.acknowledged;
        window.acknowledged = acknowledged;
        window.high = request.sequence;
        batch.replies.push(reply.clone());
        Ok(reply)
    }

    /// The kept reply of a request that was applied before, by this entry or by an earlier one.
    fn kept_reply(&self, request: &SessionRequest, batch: &SessionBatch) -> Result<Outcome, StorageError> {
        if request.sequence <= batch.window.acknowledged {
            return Ok(Err(ErrorKind::InvalidArgument));
        }
        let back = (batch.window.high.0 - request.sequence.0) as usize;
        if back < batch.replies.len() {
            return Ok(batch.replies[batch.replies.len() - 1 - back].clone());
        }
        let from = key::reply(request.session, request.sequence);
        let row = self.txn.rows(&from, &key::replies(request.session).end())?.next().transpose()?;
        let (key, value) = row.ok_or_else(|| StorageError::damaged(Space::Shared, &from, "law 10: a reply is not kept"))?;
        let mut replies: Vec<Outcome> = decode(key, value)?;
        let back = (key_number(key, from.len() - 8)? - request.sequence.0) as usize;
        if back >= replies.len() {
            return Err(StorageError::damaged(Space::Shared, key, "law 10: a reply is not kept"));
        }
        Ok(replies.swap_remove(replies.len() - 1 - back))
    }

    /// Stores the windows and replies of the entry's sessions, and deletes rows whose replies have all been acknowledged.
    pub(super) fn put_session_batches(&mut self) -> Result<(), StorageError> {
        for (session, batch) in std::mem::take(&mut self.session_batches) {
            if batch.replies.is_empty() {
                continue;
            }
            if batch.acknowledged {
                self.drop_replies(session, batch.window.acknowledged)?;
            }
            self.txn.put(&key::window(session), encode(&batch.window))?;
            self.txn.put_new(&key::reply(session, batch.window.high), encode(&batch.replies))?;
        }
        Ok(())
    }

    fn drop_replies(&mut self, session: SessionId, acknowledged: Sequence) -> Result<(), StorageError> {
        let after = key::reply(session, Sequence(acknowledged.0 + 1));
        for key in self.txn.keys(&key::replies(session), &after)? {
            self.txn.delete(&key)?;
        }
        Ok(())
    }
}
