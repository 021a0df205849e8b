//! Sends small queries to one peer on a stream that stays open, because a separate call for each would cost both sides several
//! times as much. Answers arrive in the order of the queries.

use crate::consensus::raft::{Answers, PeerError};
use farshore_types::Locked;
use futures::StreamExt;
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// Most queries that may wait for one peer's answer; further ones are refused (law 27).
const QUEUE_MAX: usize = 64;
/// Backoff before a broken stream is opened again: the peer may run an older build without this call.
const BACKOFF: Duration = Duration::from_secs(1);

type Answer = Result<Vec<u8>, PeerError>;

/// An encoded query and the channel for its answer.
type PendingQuery = (Vec<u8>, oneshot::Sender<Answer>);

#[derive(Default)]
enum State {
    #[default]
    Closed,
    Open(mpsc::Sender<PendingQuery>),
    Broken(Instant),
}

/// The stream to one peer.
#[derive(Default)]
pub(super) struct QueryStream(Mutex<State>);

impl QueryStream {
    /// Sends a query and waits for its answer. Opens the stream with `open` if there is none.
    pub async fn ask<F>(&self, body: Vec<u8>, open: impl FnOnce(ReceiverStream<Vec<u8>>) -> F) -> Answer
    where
        F: Future<Output = Result<Answers, PeerError>> + Send + 'static,
    {
        let (done, answer) = oneshot::channel();
        let queue = self.queue(open).ok_or_else(|| PeerError("the stream to this peer broke just now".to_owned()))?;
        queue.try_send((body, done)).map_err(|_| PeerError("too many queries wait for this peer".to_owned()))?;
        answer.await.map_err(|_| PeerError("the stream to this peer broke".to_owned()))?
    }

    fn queue<F>(&self, open: impl FnOnce(ReceiverStream<Vec<u8>>) -> F) -> Option<mpsc::Sender<PendingQuery>>
    where
        F: Future<Output = Result<Answers, PeerError>> + Send + 'static,
    {
        let mut state = self.0.locked();
        match &*state {
            State::Open(queue) if !queue.is_closed() => return Some(queue.clone()),
            State::Open(_) => {
                *state = State::Broken(Instant::now());
                return None;
            }
            State::Broken(since) if since.elapsed() < BACKOFF => return None,
            State::Broken(_) | State::Closed => {}
        }
        let (queue, asked) = mpsc::channel(QUEUE_MAX);
        let (bodies, stream) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(run(open(ReceiverStream::new(stream)), bodies, asked));
        *state = State::Open(queue.clone());
        Some(queue)
    }
}

/// Forwards queries and answers until the peer or the [`QueryStream`] is gone.
async fn run(
    opening: impl Future<Output = Result<Answers, PeerError>>,
    bodies: mpsc::Sender<Vec<u8>>,
    mut asked: mpsc::Receiver<PendingQuery>,
) {
    let Ok(mut answers) = opening.await else { return };
    let mut unanswered: VecDeque<oneshot::Sender<Answer>> = VecDeque::new();
    loop {
        tokio::select! {
            question = asked.recv(), if unanswered.len() < QUEUE_MAX => {
                let Some((body, done)) = question else { return };
                unanswered.push_back(done);
                if bodies.send(body).await.is_err() {
                    return;
                }
            }
            answer = answers.next() => {
                let (Some(Ok(answer)), Some(done)) = (answer, unanswered.pop_front()) else { return };
                // The caller may have stopped waiting, because the answers of other peers were enough.
                let _ = done.send(Ok(answer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "these are tests")]

    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A peer that echoes each query.
    async fn echo(questions: ReceiverStream<Vec<u8>>) -> Result<Answers, PeerError> {
        Ok(Box::pin(questions.map(Ok)))
    }

    async fn old(_: ReceiverStream<Vec<u8>>) -> Result<Answers, PeerError> {
        Err(PeerError("no such call".to_owned()))
    }

    #[tokio::test]
    async fn each_question_has_its_own_answer_on_one_stream() {
        let (query_stream, opened) = (QueryStream::default(), AtomicUsize::new(0));
        let open = |questions| {
            opened.fetch_add(1, Ordering::Relaxed);
            echo(questions)
        };
        let answers = futures::future::join_all((0..QUEUE_MAX as u8).map(|number| query_stream.ask(vec![number], open))).await;
        for (number, answer) in answers.into_iter().enumerate() {
            assert_eq!(answer.unwrap(), [number as u8]);
        }
        // An answer whose caller has stopped waiting does not reach the next caller.
        drop(query_stream.ask(vec![1], open));
        assert_eq!(query_stream.ask(vec![2], open).await.unwrap(), [2]);
        assert_eq!(opened.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_peer_that_does_not_know_the_stream_is_left_alone_for_a_while() {
        let query_stream = QueryStream::default();
        assert!(query_stream.ask(vec![1], old).await.unwrap_err().0.contains("broke"));
        for _ in 0..3 {
            assert!(query_stream.ask(vec![1], echo).await.is_err(), "it rests");
        }
        tokio::time::sleep(BACKOFF).await;
        assert_eq!(query_stream.ask(vec![1], echo).await.unwrap(), [1]);
    }

    #[tokio::test]
    async fn a_peer_that_stands_still_makes_no_queue() {
        let query_stream = Arc::new(QueryStream::default());
        let silent = |questions: ReceiverStream<Vec<u8>>| async move {
            Ok::<Answers, _>(Box::pin(questions.filter_map(|_| std::future::pending())))
        };
        let mut refused = 0;
        for number in 0..4 * QUEUE_MAX {
            let answer = tokio::time::timeout(Duration::from_millis(1), query_stream.ask(vec![number as u8], silent)).await;
            refused += usize::from(answer.is_ok_and(|answer| answer.is_err()));
        }
        assert!(refused >= QUEUE_MAX, "{refused}");
    }
}
