//! Handles the end of a session or a connection: files stay open, operations that were certainly not applied are repeated,
//! and caches are dropped.

use super::OpError;
use super::driver::Driver;
use super::link;
use super::streams::Streams;
use super::window::Abandoned;
use super::zones::Appeal;
use farshore_types::{AnyOp, EpochId, ExtendedOp, Locked, Op};
use farshore_wire::v1::{self, client_frame::Frame as Send, server_frame::Frame as Recv};
use std::sync::atomic::Ordering;

impl Driver {
    /// Prepares a new session, and drops all caches. Files stay open: the new session sends the list of open inodes. That session
    /// also repeats the operations that the cluster has certainly not applied. The others fail (law 10).
    pub(super) fn lose_session(&mut self, reason: &str) {
        if !self.is_first() {
            return self.appeal(Appeal::SessionLost(reason.to_owned()));
        }
        tracing::warn!(volume = self.config.volume, reason, "the session ended; a new one is opened");
        self.next_generation();
        self.carry_over();
    }

    /// Keeps those operations of an ended session that the next one may send, and fails the others.
    pub(super) fn carry_over(&mut self) {
        let abandoned = self.window.abandon();
        let history = self.shared.common.history.load(Ordering::Acquire);
        // An operation that was begun under a lock must not take effect after the lock has ended (law 33).
        let is_fenced = self.observer.is_fenced();
        while is_fenced && let Some(request) = self.ties.taken.pop().or_else(|| self.ops.try_recv().ok()) {
            let _ = request.waiter.answer.send(Err(OpError::SessionLost));
        }
        for Abandoned { op, waiter, unapplied } in abandoned {
            let is_wanted = !waiter.answer.is_closed() && waiter.of_session.is_none() && waiter.of_history == history;
            if is_wanted && !is_fenced && may_repeat(&op, unapplied) {
                self.window.take(op, waiter);
            } else {
                let _ = waiter.answer.send(Err(OpError::SessionLost));
            }
        }
    }

    /// Forgets all that belongs to the ended session, except its operations.
    pub(super) fn next_generation(&mut self) {
        self.forget_session();
        self.session = link::new_session_id();
        self.shared.common.generation.fetch_add(1, Ordering::AcqRel);
        self.observer.session_lost();
        self.announce_generation();
    }

    pub(super) fn forget_session(&mut self) {
        self.closes.clear();
        self.shared.closing().clear();
        self.opened = false;
    }

    pub(super) fn forget_history(&mut self) {
        self.epoch = EpochId::default();
        self.shared.highest_index.store(0, Ordering::Release);
    }

    /// Prepares a new session with a cluster whose history lacks something that this client has seen. The inode numbers that
    /// the client knows may name other files there, so all handles become stale (law 9).
    pub(super) fn leave_history(&mut self, reason: &str) {
        if !self.is_first() {
            return self.appeal(Appeal::Stale(reason.to_owned()));
        }
        self.tell_streams(Streams::history_left);
        self.forget_history();
        {
            let mut opens = self.shared.common.opens();
            opens.clear();
            *self.shared.common.places.locked() = Default::default();
            self.shared.common.history.fetch_add(1, Ordering::AcqRel);
        }
        self.observer.history_left();
        self.lose_session(reason);
    }

    /// Drops the caches once this client is cut off.
    pub(super) fn expire_caches(&mut self, now_us: u64) {
        if self.shared.contact.is_cut_off(now_us) && !std::mem::replace(&mut self.expired, true) {
            self.observer.reset();
        }
    }

    /// Records that a message has arrived. After a silence of a lease the caches are dropped first: the message may be as old as the
    /// silence, and the invalidations behind it have yet to arrive.
    pub(super) fn record_contact(&mut self, message: &v1::ServerFrame, now_us: u64) {
        self.expire_caches(now_us);
        self.expired = false;
        match message.frame {
            Some(Recv::Renewed(_) | Recv::Promised(v1::Promised { is_renewed: false, .. })) => {
                self.shared.contact.renewed(now_us)
            }
            _ => self.shared.contact.received(now_us),
        }
        if self.is_first() {
            self.shared.common.clock.on_frame(message.now_us, now_us);
        }
    }

    /// Removes the frames that did not leave before the connection ended.
    pub(super) fn take_back_unsent(&mut self) {
        for unsent in self.outbox.drain(..) {
            if let Some(Send::Requests(requests)) = unsent.frame {
                requests.requests.iter().for_each(|request| self.window.unsent(request.sequence));
            }
        }
    }
}

/// Whether the next session may send an operation of an ended one. `unapplied`: the cluster has certainly not applied it.
fn may_repeat(op: &AnyOp, unapplied: bool) -> bool {
    let (AnyOp::Basic(op) | AnyOp::Extended(ExtendedOp::AsOwner { op, .. })) = op else { return false };
    match op {
        // These operations concern the ended session's ids and leases. Their callers start over, and upload written data again.
        Op::AllocSlices { .. }
        | Op::CloseSlices { .. }
        | Op::UseBucket { .. }
        | Op::CommitSlices { .. }
        | Op::CommitAppend { .. }
        | Op::AppendSlices { .. }
        | Op::Merge(_)
        | Op::Salvage(_)
        | Op::AllocInos { .. }
        | Op::ReleaseLeases { .. }
        | Op::MakeAs { ino: Some(_), .. } => false,
        // A recall is idempotent.
        Op::Recall { .. } => true,
        _ => unapplied,
    }
}
