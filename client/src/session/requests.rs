//! Puts operations and queries into frames for the driver's outbox: new ones, and again those without an answer (law 10).

use super::driver::{BATCH_MAX, Driver, QueryWaiter, RESEND_FIRST, RESEND_MAX};
use super::link::frame;
use super::{OpError, OpRequest, QueryRequest};
use crate::backoff;
use farshore_types::{AnyOp, ErrorKind, Op, Query};
use farshore_wire::encode;
use farshore_wire::v1::{self, client_frame::Frame as Send};
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A frame is complete when its requests reach this size, in bytes. This is far below the limit of the protocol.
const BATCH_BYTES_MAX: usize = 1 << 20;

impl Driver {
    pub(super) fn resend_all(&mut self) {
        self.resend_at = None;
        let sequences = self.window.unanswered();
        self.send_sequences(&sequences);
        self.asked.retain(|_, waiter| !waiter.answer.is_closed());
        let ids: Vec<u64> = self.asked.keys().copied().collect();
        self.ask_ids(&ids);
    }

    pub(super) fn resend_later(&mut self) {
        if self.resend_at.is_none() {
            self.resend_at = Some(Instant::now() + backoff::delay(RESEND_FIRST, RESEND_MAX, self.resends));
            self.resends = self.resends.saturating_add(1);
        }
    }

    pub(super) fn send_new(&mut self, requests: impl Iterator<Item = OpRequest>) {
        let mut sequences = Vec::new();
        let generation = self.shared.common.generation.load(Ordering::Acquire);
        let history = self.shared.common.history.load(Ordering::Acquire);
        // These requests may belong to the next session already.
        if self.is_outdated() {
            return self.ties.taken.extend(requests);
        }
        let is_fenced = self.observer.is_fenced();
        for request in requests {
            let has_ended = request.waiter.of_session.is_some_and(|of| of != generation) || request.waiter.of_history != history;
            if has_ended || (is_fenced && changes_files(&request.op)) {
                let _ = request.waiter.answer.send(Err(OpError::SessionLost));
                continue;
            }
            // An operation must not be sent after its caller has given up.
            if !request.waiter.answer.is_closed() {
                for (directory, _) in request.op.basic().into_iter().flat_map(Op::names) {
                    self.shared.promises.with(|holder, _| holder.changing(directory));
                }
                for directory in request.op.basic().into_iter().flat_map(Op::passages).flatten() {
                    self.shared.promises.with(|holder, now_us| holder.release(directory, now_us));
                }
                sequences.push(self.window.take(request.op, request.waiter));
            }
        }
        self.send_for_promises();
        self.send_sequences(&sequences);
    }

    fn send_sequences(&mut self, sequences: &[u64]) {
        let mut requests = Vec::new();
        let mut bytes = 0;
        for &sequence in sequences {
            self.refuse_if_too_new(sequence);
            let (op, waiter) = self.window.send(sequence).expect("only unanswered sequences are sent");
            let translated = self.grant.is_confined().then(|| op.clone().translated(&self.grant));
            let request = v1::Request::new(sequence, translated.as_ref().unwrap_or(op));
            bytes += request.op_bytes();
            requests.push(v1::Request { open: waiter.open, at_us: waiter.at.map_or(0, |at| at.0), ..request });
            if requests.len() == BATCH_MAX || bytes >= BATCH_BYTES_MAX {
                self.push_requests(std::mem::take(&mut requests));
                bytes = 0;
            }
        }
        self.push_requests(requests);
    }

    /// Fails an operation that is newer than the volume, whose version a failover may have taken back (law 4). This history cannot have
    /// applied it, and a node would end the connection each time. Sequences have no gaps, so an operation without effect takes its place.
    fn refuse_if_too_new(&mut self, sequence: u64) {
        let version = self.shared.common.version();
        if let Some((op, waiter)) = self.window.get_mut(sequence)
            && op.since() > version
        {
            *op = Op::ReleaseLeases { dirs: Vec::new() }.into();
            let answer = std::mem::replace(&mut waiter.answer, oneshot::channel().0);
            let _ = answer.send(Err(OpError::Refused(ErrorKind::Unsupported)));
        }
    }

    fn push_requests(&mut self, requests: Vec<v1::Request>) {
        if !requests.is_empty() {
            let acknowledged = self.window.acknowledged();
            self.outbox.push_back(frame(Send::Requests(v1::Requests { acknowledged, requests })));
        }
    }

    pub(super) fn ask_new(&mut self, requests: impl Iterator<Item = QueryRequest>) {
        let mut ids = Vec::new();
        for request in requests {
            if let Query::Close { ino } = request.query {
                self.record_close(ino);
            } else if request.answer.is_closed() {
                // Its caller has given up, or asks the region. A late open would never be closed.
                continue;
            }
            let id = self.next_query;
            self.next_query += 1;
            self.asked.insert(
                id,
                QueryWaiter { query: request.query, class: request.class, options: request.options, answer: request.answer },
            );
            ids.push(id);
        }
        self.ask_ids(&ids);
    }

    fn ask_ids(&mut self, ids: &[u64]) {
        for ids in ids.chunks(BATCH_MAX) {
            let request = |id: &u64| {
                let QueryWaiter { query, options, .. } = &self.asked[id];
                let (query, meeting) =
                    (encode(&query.clone().translated(&self.grant)), options.meeting.as_ref().map(encode).unwrap_or_default());
                v1::QueryRequest {
                    id: *id,
                    query,
                    caching: options.caching(),
                    reopens: options.reopens,
                    meeting,
                    ..Default::default()
                }
            };
            let queries = ids.iter().map(request).collect();
            self.outbox.push_back(frame(Send::Queries(v1::Queries { queries })));
        }
    }
}

/// Whether programs can see the effect of an operation in the volume's files.
fn changes_files(op: &AnyOp) -> bool {
    op.effective()
        .is_some_and(|op| op.subjects().next().is_some() && !matches!(*op, Op::Lock { .. } | Op::Merge(_) | Op::Salvage(_)))
}
