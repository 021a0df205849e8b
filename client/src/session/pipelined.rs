//! Sends operations in order without waiting for their answers. Only the session of the given generation may send them.

use super::{OpAnswer, OpError, OpRequest, OpWaiter, Session, within};
use farshore_types::{AnyOp, LogTime};
use tokio::sync::oneshot;

/// Most operations of one [`Session::begin_together`]. One frame takes so many, and so does one entry.
pub(crate) const TOGETHER_MAX: usize = super::driver::BATCH_MAX;

pub(crate) type PendingAnswer = oneshot::Receiver<OpAnswer>;

impl Session {
    /// As [`Session::call_to`] and [`Session::call_at`], but returns as soon as the operation is in the session's queue.
    pub(crate) async fn begin(
        &self,
        op: impl Into<AnyOp>,
        how: (bool, Option<LogTime>),
        generation: u64,
    ) -> Result<PendingAnswer, OpError> {
        let (request, answer) = self.request(op.into(), how, generation)?;
        let send = self.stream_for(&request.op).ops.send(request);
        within(self.call_timeout, async { send.await.map_err(|_| OpError::Closed) }).await?;
        Ok(answer)
    }

    /// As [`Session::begin`] for operations with their times. All or none enter the queue, at once, so that they can share an entry.
    pub(crate) async fn begin_together(
        &self,
        ops: Vec<(AnyOp, Option<LogTime>)>,
        generation: u64,
    ) -> Result<Vec<PendingAnswer>, OpError> {
        assert!(ops.len() <= TOGETHER_MAX, "the queue must have room for all");
        let requests = ops.into_iter().map(|(op, at)| self.request(op, (false, at), generation));
        let (requests, answers): (Vec<OpRequest>, Vec<PendingAnswer>) = requests.collect::<Result<_, _>>()?;
        let reserve = self.stream().ops.reserve_many(requests.len());
        let places = within(self.call_timeout, async { reserve.await.map_err(|_| OpError::Closed) }).await?;
        places.zip(requests).for_each(|(place, request)| place.send(request));
        Ok(answers)
    }

    fn request(
        &self,
        op: AnyOp,
        (open, at): (bool, Option<LogTime>),
        generation: u64,
    ) -> Result<(OpRequest, PendingAnswer), OpError> {
        self.check_version(op.since())?;
        let (answer, receiver) = oneshot::channel();
        let waiter = OpWaiter { answer, open, at, of_session: Some(generation), of_history: self.history() };
        Ok((OpRequest { op, waiter }, receiver))
    }
}
