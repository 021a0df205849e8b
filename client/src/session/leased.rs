//! Repeats a change of an inode while another client's journal has the lease on it (decision 0118). Each refusal recalls the lease.
//!
//! No request stays unanswered meanwhile. So the session's other requests go on, among them the commits that the holder may wait for.

use super::{OpAnswer, OpError, OpRequest, OpWaiter, Session, within};
use crate::backoff;
use farshore_types::{AnyOp, ErrorKind, Ino, LogTime, Op};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// First and longest delay between two attempts.
const AGAIN_FIRST: Duration = Duration::from_millis(2);
const AGAIN_MAX: Duration = Duration::from_millis(200);
/// First and longest delay between the recall of another client's lease and the next attempt.
const RECALL_FIRST: Duration = Duration::from_millis(2);
const RECALL_MAX: Duration = Duration::from_millis(200);
/// How long another client may keep a recalled lease, from when the recall is done.
pub(crate) const RECALL_GRACE: Duration = Duration::from_secs(1);

impl Session {
    /// Executes an operation. Also returns whether it was repeated, in which case later operations may have overtaken it.
    ///
    /// A lease that outlasts the call timeout gives [`OpError::Unknown`], since callers drop written data that is refused.
    pub(crate) async fn call_past_leases(&self, op: AnyOp, open: bool, at: Option<LogTime>) -> (OpAnswer, bool) {
        // A change of names may have to recall the lease of a directory too, which its caller does.
        if op.basic().is_some_and(|op| !op.waits_for_leases() || !op.names().is_empty()) {
            return self.call_once(op, (open, at), None).await;
        }
        // The operation's slice ids, and the locks under which it was made, end with the session.
        let generation = self.generation();
        let first = self.call_once(op.clone(), (open, at), None).await;
        if !is_leased(&first.0) {
            return first;
        }
        let again = async {
            let mut failures = 0;
            loop {
                tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await;
                let (answer, _) = self.call_once(op.clone(), (open, at), Some(generation)).await;
                if !is_leased(&answer) {
                    return answer;
                }
                failures = failures.saturating_add(1);
            }
        };
        (Box::pin(within(self.call_timeout, again)).await, true)
    }

    /// Repeats a change of these names while other clients have leases on their directories, and recalls those leases.
    pub(crate) async fn recalling<F: Future<Output = OpAnswer>>(
        &self,
        names: &[(Ino, &[u8])],
        attempt: impl Fn() -> F,
    ) -> OpAnswer {
        let began = Instant::now();
        let mut recalled: Option<Instant> = None;
        for failures in 0.. {
            let answer = attempt().await;
            if !is_leased(&answer) || began.elapsed() >= self.call_timeout {
                return answer;
            }
            // The holder has [`RECALL_GRACE`], counted from the answer to the first recall.
            let take = recalled.is_some_and(|since| since.elapsed() >= RECALL_GRACE);
            for (dir, name) in names {
                match self.call(Op::Recall { dir: *dir, name: name.to_vec(), take }).await {
                    Ok(_) | Err(OpError::Refused(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            recalled.get_or_insert_with(Instant::now);
            tokio::time::sleep(backoff::delay(RECALL_FIRST, RECALL_MAX, failures)).await;
        }
        unreachable!("the loop ends at the call timeout at the latest")
    }

    /// Also returns whether the operation was sent on to another zone.
    async fn call_once(&self, op: AnyOp, (open, at): (bool, Option<LogTime>), of_session: Option<u64>) -> (OpAnswer, bool) {
        if let Err(error) = self.check_version(op.since()) {
            return (Err(error), false);
        }
        let (of_history, generation, attempts) = (self.history(), self.generation(), AtomicU32::new(0));
        let attempt = || {
            // The locks under which the operation was made end with the session.
            let of_session = of_session.or((attempts.fetch_add(1, Ordering::Relaxed) > 0).then_some(generation));
            let (answer, receiver) = oneshot::channel();
            let waiter = OpWaiter { answer, open, at, of_session, of_history };
            let stream = self.stream_for(&op);
            self.ask((&stream.shared, &stream.ops), OpRequest { op: op.clone(), waiter }, receiver)
        };
        (self.following(op.residents(), attempt).await, attempts.into_inner() > 1)
    }
}

fn is_leased(answer: &OpAnswer) -> bool {
    matches!(answer, Err(OpError::Refused(ErrorKind::Leased)))
}
