//! Handles the frames that arrive on a session's stream: answers to requests, invalidations and refusals.

use super::driver::{Driver, End};
use super::zones::{OUTDATED, refusal};
use super::{Done, OpRequest, OpWaiter};
use crate::invalidation::Invalidation;
use farshore_types::{AnyOp, ErrorKind, Grant, Ino, Locked, LogIndex, Op, Outcome, QueryReply, Reply};
use farshore_wire::decode;
use farshore_wire::v1::{self, server_frame::Frame as Recv};
use std::sync::atomic::Ordering;

impl Driver {
    pub(super) fn received(&mut self, message: v1::ServerFrame) -> Option<End> {
        if self.is_outdated() {
            return Some(End::Broken(OUTDATED.to_owned()));
        }
        match message.frame? {
            Recv::Replies(replies) => replies.replies.into_iter().find_map(|reply| self.replied(reply)),
            Recv::Answers(answers) => answers.answers.into_iter().find_map(|answer| self.answered(answer)),
            Recv::Invalidations(invalidations) => {
                self.invalidate(invalidations);
                None
            }
            Recv::Refused(refused) => Some(match refused.kind() {
                v1::refused::Kind::SessionLost => End::SessionLost(refused.text),
                v1::refused::Kind::Stale => End::Stale(refused.text),
                _ => End::Moved(Some(refused.leader).filter(|leader| !leader.is_empty())),
            }),
            Recv::Nodes(nodes) => {
                self.finder.learn(&nodes.addresses);
                self.shared.learn_losses(nodes.lacks_blocks, false);
                if !self.is_first() {
                    return None;
                }
                self.shared.common.learn_machine(nodes.machine);
                self.shared.common.packing.store(nodes.packing, Ordering::Release);
                self.config.stores.on_volume_record(self.rank, &nodes.volume, &mut self.config.reports);
                self.announce_zones(nodes.zones)
            }
            Recv::Repack(repack) => {
                *self.shared.leased_pack.locked() = decode(&repack.pack).ok();
                None
            }
            Recv::Promised(promised) => {
                self.take_promised(promised);
                None
            }
            Recv::Renewed(answer) if self.is_first() => {
                self.config.reports.renewed(answer);
                None
            }
            // Leases go to workers, which have their own streams. A second welcome and another zone's answer carry nothing new.
            Recv::Welcome(_) | Recv::Renewed(_) | Recv::Leases(_) | Recv::Revoked(_) | Recv::Drain(_) => None,
            Recv::Position(_) | Recv::Alive(_) => None,
        }
    }

    fn replied(&mut self, reply: v1::Reply) -> Option<End> {
        let outcome = match decode::<Outcome>(&reply.outcome) {
            Ok(outcome) => outcome.map(|reply| reply.translated(&self.grant)),
            Err(error) => return Some(End::Broken(error.to_string())),
        };
        if outcome == Err(ErrorKind::SessionLost) {
            self.window.came_late(reply.sequence);
        }
        if self.window.is_known_gap(reply.sequence, outcome.as_ref().err().copied()) {
            return None;
        }
        if let Err(kind) = outcome
            && let Some(end) = self.handle_retryable(kind)
        {
            return end;
        }
        let (reply, outcome) = self.unless_held((reply, outcome))?;
        self.deliver(&reply, outcome);
        None
    }

    /// Hands the answer to an operation to its caller.
    pub(super) fn deliver(&mut self, reply: &v1::Reply, outcome: Outcome) {
        self.observe_index(reply.log_index);
        if let Ok(Reply::Attr(attr)) = &outcome {
            self.shared.common.clock.observe(attr.ctime);
        }
        self.resends = 0;
        let leases = matches!(self.window.get_mut(reply.sequence), Some((AnyOp::Basic(Op::MakeAs { lease: true, .. }), _)));
        let Some(waiter) = self.window.answer(reply.sequence) else { return };
        let opened = match &outcome {
            Ok(Reply::Attr(attr)) if reply.opened && waiter.open => self.opened(reply.sequence, attr.ino),
            _ => None,
        };
        if !reply.quota.is_empty()
            && let Err(kind) = outcome
            && let Some(naming) = self.shared.common.quota_refused(&reply.quota)
        {
            tokio::spawn(async move {
                naming.await;
                let _ = waiter.answer.send(Err(refusal(kind, &[])));
            });
            return;
        }
        let index = LogIndex(reply.log_index);
        self.learn_places(std::iter::empty(), &reply.places);
        let delivery =
            waiter.answer.send(outcome.map(|reply| Done { reply, index, opened }).map_err(|kind| refusal(kind, &reply.places)));
        let Err(Ok(Done { reply: Reply::Attr(attr), opened, .. })) = delivery else { return };
        if let Some(history) = opened {
            self.shared.end_open(attr.ino, history);
        }
        // Nobody here knows of this lease, so no recall would end it, and the directory could never change its zone.
        if leases && self.window.free_slots() > self.ties.taken.len() {
            let (answer, receiver) = tokio::sync::oneshot::channel();
            let waiter =
                OpWaiter { answer, open: false, at: None, of_session: Some(self.ties.generation), of_history: self.ties.history };
            tokio::spawn(receiver);
            self.send_new(std::iter::once(OpRequest { op: Op::ReleaseLeases { dirs: vec![attr.ino] }.into(), waiter }));
        }
    }

    fn answered(&mut self, answer: v1::Answer) -> Option<End> {
        let result = match decode::<Result<QueryReply, ErrorKind>>(&answer.result) {
            Ok(result) => result.map(|reply| reply.translated(&self.grant)),
            Err(error) => return Some(End::Broken(error.to_string())),
        };
        if let Err(kind) = result
            && let Some(end) = self.handle_retryable(kind)
        {
            return end;
        }
        self.observe_index(answer.log_index);
        if let Ok(QueryReply::Attr(attr)) = &result {
            self.shared.common.clock.observe(attr.ctime);
        }
        if let Some(waiter) = self.asked.remove(&answer.id)
            && self.may_answer(waiter.class, LogIndex(answer.log_index))
        {
            self.learn_places(result.iter().flat_map(QueryReply::attrs), &answer.places);
            if let Some(file) = waiter.query.subject().filter(|_| !answer.quota.is_empty()) {
                self.shared.common.quotas.locked().limits(file, &answer.quota);
            }
            if let Some((_, ticket)) = waiter.options.ticket.filter(|(zone, _)| *zone == self.shared.zone) {
                self.shared.promises.keep((&waiter.query, ticket), (&result, &answer), &self.grant, &*self.observer);
            }
            let _ = waiter
                .answer
                .send(result.map(|reply| (reply, LogIndex(answer.log_index))).map_err(|kind| refusal(kind, &answer.places)));
        }
        None
    }

    /// Handles errors that only say when or where to send the request again. Returns `None` for all other errors, and
    /// `Some(None)` if the connection stays.
    fn handle_retryable(&mut self, kind: ErrorKind) -> Option<Option<End>> {
        match kind {
            ErrorKind::NotLeader | ErrorKind::Fenced => Some(Some(End::Moved(None))),
            ErrorKind::SessionLost => Some(Some(End::SessionLost("the cluster does not know the session".to_owned()))),
            kind if kind.is_retryable() => {
                self.resend_later();
                Some(None)
            }
            _ => None,
        }
    }

    fn invalidate(&mut self, message: v1::Invalidations) {
        self.observe_index(message.log_index);
        self.take_recalls(&message);
        message.departed.iter().for_each(|ino| self.shared.common.reopen_soon(self.grant.translate(Ino(*ino))));
        if message.reset {
            return self.observer.reset();
        }
        message.locks.iter().for_each(|ino| self.observer.lock_ready(self.grant.translate(Ino(*ino))));
        self.observer.invalidated(invalidations_of(message, &self.grant));
    }
}

/// What the caches must drop.
pub(super) fn invalidations_of(message: v1::Invalidations, grant: &Grant) -> Vec<Invalidation> {
    let own = |ino: u64| grant.translate(Ino(ino));
    let inodes = message.inodes.into_iter().map(|ino| Invalidation::Inode(own(ino)));
    let entries =
        message.entries.into_iter().map(|entry| Invalidation::Entry { parent: own(entry.parent), name: entry.name.to_vec() });
    let slices = message.slices.into_iter().map(|ino| Invalidation::Slices(own(ino)));
    // Entries come first, so that the kernel does not reach a removed inode through a cached name.
    entries.chain(inodes).chain(slices).collect()
}
