//! Repeats a change of an inode while another client's journal has the lease on it (decision 0118). Each refusal recalls the lease.
//!
//! No request stays unanswered meanwhile. So the session's other requests go on, among them the commits that the holder may wait for.

use super::{OpAnswer, OpError, OpRequest, OpWaiter, Session, within};
use crate::backoff;
use farshore_types::{AnyOp, ErrorKind, LogTime};
use std::time::Duration;
use tokio::sync::oneshot;

/// First and longest delay between two attempts.
const AGAIN_FIRST: Duration = Duration::from_millis(2);
const AGAIN_MAX: Duration = Duration::from_millis(200);

impl Session {
    /// Executes an operation. Also returns whether it was repeated, in which case later operations may have overtaken it.
    ///
    /// A lease that outlasts the call timeout gives [`OpError::Unknown`], since callers drop written data that is refused.
    pub(crate) async fn call_past_leases(&self, op: AnyOp, open: bool, at: Option<LogTime>) -> (OpAnswer, bool) {
        // A change of names may have to recall the lease of a directory too, which its caller does.
        if op.basic().is_some_and(|op| !op.waits_for_leases() || !op.names().is_empty()) {
            return (self.call_once(op, (open, at), None).await, false);
        }
        // The operation's slice ids, and the locks under which it was made, end with the session.
        let generation = self.generation();
        let first = self.call_once(op.clone(), (open, at), None).await;
        if !is_leased(&first) {
            return (first, false);
        }
        let again = async {
            let mut failures = 0;
            loop {
                tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
                let answer = self.call_once(op.clone(), (open, at), Some(generation)).await;
                if !is_leased(&answer) {
                    return answer;
                }
                failures = failures.saturating_add(1);
            }
        };
        (Box::pin(within(self.call_timeout, again)).await, true)
    }

    async fn call_once(&self, op: AnyOp, (open, at): (bool, Option<LogTime>), of_session: Option<u64>) -> OpAnswer {
        self.check_version(op.since())?;
        let (answer, receiver) = oneshot::channel();
        let waiter = OpWaiter { answer, open, at, of_session, of_history: self.history() };
        self.ask(&self.ops, OpRequest { op, waiter }, receiver).await
    }
}

fn is_leased(answer: &OpAnswer) -> bool {
    matches!(answer, Err(OpError::Refused(ErrorKind::Leased)))
}
