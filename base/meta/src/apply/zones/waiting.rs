//! Lets a request wait for another zone. [`crate::waiting`] describes the rows.

use crate::apply::{Apply, Fail};
use crate::kv::StorageError;
use crate::row::encode;
use crate::txn::SharedRead;
use crate::waiting::{WaitingRequest, waiting_key};
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::zone::Premise;
use farshore_types::{ErrorKind, Ino, LogIndex, Sequence, SessionId};
use std::collections::BTreeMap;

/// A request fails when it has waited for so many microseconds, because its session's later ones wait behind it. That allows for elections.
const PATIENCE_US: u64 = 30_000_000;
/// A longer pause between two attempts counts as this one. The client or this zone was away then, or the clock has jumped.
const PAUSE_MAX_US: u64 = 1_000_000;

impl Apply<'_> {
    /// The row of the present request, or a new one.
    pub(in crate::apply) fn waiting_request(&self) -> Result<WaitingRequest, Fail> {
        let session = self.session.ok_or(ErrorKind::InvalidArgument)?;
        let known = if self.header.zones.is_some() { self.txn.row(&waiting_key(session))? } else { None };
        Ok(known.unwrap_or(WaitingRequest::new(session, self.index, self.header.time)))
    }

    /// Notes when a request has come behind the waiting one. One collection of room then answers all that are in a client's pipeline.
    pub(in crate::apply) fn queue_behind(&mut self, session: SessionId, sequence: Sequence) -> Result<(), StorageError> {
        let request = self.txn.row::<WaitingRequest>(&waiting_key(session))?;
        let Some(request) = request.filter(|request| request.behind.is_none_or(|(last, _)| last < sequence)) else {
            return Ok(());
        };
        self.txn.put(&waiting_key(session), encode(&WaitingRequest { behind: Some((sequence, self.index)), ..request }))
    }

    /// Hands the row of an answered request to the next one, and returns whether that has come already.
    pub(in crate::apply) fn end_waiting(&mut self, session: SessionId, answered: Sequence) -> Result<bool, StorageError> {
        let behind = self.txn.row::<WaitingRequest>(&waiting_key(session))?.and_then(|request| request.behind);
        let Some((_, since)) = behind.filter(|(last, _)| *last > answered) else {
            return self.txn.delete(&waiting_key(session)).map(|()| false);
        };
        let next = WaitingRequest { behind, ..WaitingRequest::new(session, since, self.header.time) };
        self.txn.put(&waiting_key(session), encode(&next)).map(|()| true)
    }

    /// Fails with `Busy`, unless the request has waited too long.
    fn wait(&mut self, mut request: WaitingRequest) -> Result<(), Fail> {
        request.waited_us += self.header.time.0.saturating_sub(request.last_attempt.0).min(PAUSE_MAX_US);
        request.last_attempt = self.header.time;
        if request.waited_us >= PATIENCE_US {
            return Ok(());
        }
        self.txn.put(&waiting_key(request.session), encode(&request))?;
        Err(ErrorKind::Busy.into())
    }

    /// As [`Apply::wait`], for shares that have room for this growth. That of the quota `short` has none.
    pub(in crate::apply) fn wait_for_room(
        &mut self,
        short: QuotaTarget,
        growth: BTreeMap<QuotaTarget, Amount>,
    ) -> Result<(), Fail> {
        let missing = growth[&short];
        self.wait(WaitingRequest { growth, ..self.waiting_request()? })?;
        Ok(self.give_up_on(short, missing)?)
    }

    /// Always fails. The request is applied or sent on once the open transfer is decided.
    pub(in crate::apply) fn await_transfer(&mut self) -> Result<(), Fail> {
        self.wait(self.waiting_request()?).and(Err(ErrorKind::Leased.into()))
    }

    /// Succeeds once the other zone has confirmed the premise. If that stays silent, `Leased` lets the client begin the step anew.
    pub(in crate::apply) fn await_premise(&mut self, top: Ino, premise: Premise) -> Result<(), Fail> {
        assert!(premise.since() <= self.header.version, "law 4: a row is no newer than its volume");
        let (mut request, premise) = (self.waiting_request()?, Some((top, premise)));
        if request.premise != premise {
            request = WaitingRequest { since: self.index, premise, holds: None, ..request };
        }
        match request.holds {
            Some(true) => Ok(()),
            Some(false) => Err(ErrorKind::Denied.into()),
            None => self.wait(request).and(Err(ErrorKind::Leased.into())),
        }
    }

    pub(in crate::apply) fn confirm(&mut self, session: SessionId, since: LogIndex, holds: bool) -> Result<(), Fail> {
        let request = self.txn.row::<WaitingRequest>(&waiting_key(session))?;
        let request = request.filter(|request| request.since == since && request.holds.is_none()).ok_or(ErrorKind::Changed)?;
        Ok(self.txn.put(&waiting_key(session), encode(&WaitingRequest { holds: Some(holds), ..request }))?)
    }
}
