//! Runs the client's real [`Holder`](farshore_client::internal::promises::Holder), as `client/src/session/promised.rs` does.

use super::{Answer, Asked, Session};
use crate::trace::now_us;
use farshore_client::internal::promises::{self, Due, Look, Ticket};
use farshore_client::internal::streams::{QueryClass, Source};
use farshore_types::{Ino, LogIndex, Query};
use farshore_wire::v1::{self, client_frame::Frame as In};
use tokio::sync::oneshot;

impl Session {
    pub fn query(&mut self, query: Query) -> oneshot::Receiver<Answer> {
        let receiver = match self.holder.look(&query, now_us()) {
            Look::Found(result, _) => {
                let (answer, receiver) = oneshot::channel();
                let found = Answer { result, source: None, failovers: self.failovers, is_late: false };
                self.hand_on(&query, found, answer);
                receiver
            }
            Look::Soon | Look::Ask => {
                let is_kept = !matches!(query, Query::Slices { .. }) && self.client.takes_promises;
                let ticket = self.holder.ticket(&query).filter(|_| is_kept);
                self.ask(query, ticket)
            }
        };
        self.advance();
        receiver
    }

    /// Lists the directory of a lookup, if the holder wants that first.
    pub fn list_ahead(&mut self, query: &Query) -> Option<oneshot::Receiver<Answer>> {
        let (page, ticket) = self.holder.list_ahead(query, now_us())?;
        let receiver = self.ask(page, Some(ticket));
        self.advance();
        Some(receiver)
    }

    fn ask(&mut self, query: Query, ticket: Option<Ticket>) -> oneshot::Receiver<Answer> {
        let (answer, receiver) = oneshot::channel();
        let class = QueryClass::of(&query, query.subject().is_some_and(|ino| self.opens.contains_key(&ino)));
        self.queries.push(Asked { query, class, ticket, sent: None, answer });
        receiver
    }

    pub(super) fn keep(&mut self, asked: &Asked, answer: &Answer, frame: &v1::Answer) {
        let Some(ticket) = asked.ticket else { return };
        let covers: Vec<Option<Ino>> = frame.covers.iter().map(|ino| (*ino != 0).then_some(Ino(*ino))).collect();
        let kept =
            promises::Answer { query: &asked.query, result: &answer.result, index: LogIndex(frame.log_index), covers: &covers };
        self.holder.answered(ticket, kept, now_us());
    }

    pub(super) fn send_for_promises(&mut self) {
        loop {
            match self.holder.due(now_us()) {
                Due::Nothing(_) => return,
                Due::Request(request) => self.send(Source::Primary, In::PromiseRequest(request)),
                Due::Report(mut report) => {
                    report.open.retain(|ino| self.report_open(Ino(*ino)));
                    self.send(Source::Primary, In::PromiseReport(report));
                }
            }
        }
    }

    pub(super) fn end_promises(&mut self) {
        for ino in self.holder.disconnected() {
            self.report_open(ino);
        }
    }

    fn report_open(&mut self, ino: Ino) -> bool {
        let is_open = self.opens.contains_key(&ino);
        if is_open {
            self.send_query(Source::Region, &Query::Open { ino }, false, None);
        }
        is_open
    }
}
