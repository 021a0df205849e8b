//! Sends appends to one follower on a stream. The next batch leaves while the follower still fsyncs the last one. Answers arrive
//! in the order of the requests, so they need no numbers.

use super::network::{AppendStreams, Bodies, PeerError, unreachable};
use super::types::{LogId, Types};
use futures::{Stream, StreamExt};
use openraft::AsyncRuntime;
use openraft::OptionalSend;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use std::time::Duration;
use tokio::sync::mpsc;

/// Most appends in flight to one follower; the next one waits for an answer (law 27).
pub const UNDER_WAY: usize = 64;
/// After so many timeouts of one call without an answer, the stream ends and is opened again.
const STALLED: u32 = 5;

/// The follower's result of each append.
pub type Appended<'s, R> = BoxStream<'s, Result<StreamAppendResult<Types<R>>, RPCError<Types<R>>>>;

/// Range of a request's entries: from (exclusive) and to (inclusive).
type EntryRange = (Option<LogId>, Option<LogId>);

fn range_of<R: AsyncRuntime>(request: &AppendEntriesRequest<Types<R>>) -> EntryRange {
    (request.prev_log_id, request.entries.last().map(|last| last.log_id).or(request.prev_log_id))
}

/// Sends the requests of `input` and yields the answers. Ends with `input`, or after the first answer that is not a success.
///
/// Skips a request that only tells the follower that its last entries are committed, because the next entries or the next
/// heartbeat say so too. For a lone caller, each entry would otherwise cost a second message to each follower, and a second
/// answer. openraft accepts the answer to a later request for all requests before it.
pub async fn stream<'s, R: AsyncRuntime, S>(
    streams: &'s dyn AppendStreams,
    (target, address): (u64, &'s str),
    mut input: S,
    ttl: Duration,
) -> Result<Appended<'s, R>, RPCError<Types<R>>>
where
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
{
    // openraft waits out its backoff before it yields a request. If the stream were opened before that, a leader would dial a dead
    // follower without a pause.
    let Some(first) = input.next().await else { return Ok(Box::pin(futures::stream::empty())) };
    let input = futures::stream::iter([first]).chain(input);
    let (sent, unanswered) = mpsc::channel::<EntryRange>(UNDER_WAY);
    let mut end = None;
    let input = input.filter(move |request| {
        let needed = !request.entries.is_empty() || end != Some(request.prev_log_id);
        end = Some(range_of(request).1);
        std::future::ready(needed)
    });
    let bodies = input.then(move |request| {
        let sent = sent.clone();
        async move {
            // This fails if the answers were dropped. The stream then ends, and this request does not matter.
            let _ = sent.send(range_of(&request)).await;
            postcard::to_stdvec(&request).expect("Raft's messages always serialise into memory")
        }
    });
    let silent = || unreachable::<R>(PeerError("no answer in time".to_owned()));
    let bodies: Bodies = Box::pin(bodies);
    let opened = R::timeout(ttl * STALLED, streams.open(target, address, bodies)).await;
    let answers = opened.map_err(|_| silent())?.map_err(unreachable::<R>)?;
    let appended = futures::stream::unfold(Some((unanswered, answers)), move |state| async move {
        let (mut unanswered, mut answers) = state?;
        let range = unanswered.recv().await?;
        let answer = match R::timeout(ttl * STALLED, answers.next()).await {
            Err(_) => Err(silent()),
            Ok(None) => Err(unreachable::<R>(PeerError("the follower ended the stream".to_owned()))),
            Ok(Some(Err(error))) => Err(unreachable::<R>(error)),
            Ok(Some(Ok(body))) => result_of::<R>(&body, range),
        };
        let goes_on = matches!(answer, Ok(Ok(_)));
        Some((answer, goes_on.then_some((unanswered, answers))))
    });
    Ok(Box::pin(appended))
}

fn result_of<R: AsyncRuntime>(
    body: &[u8],
    (before, last): EntryRange,
) -> Result<StreamAppendResult<Types<R>>, RPCError<Types<R>>> {
    let undecodable = |error| unreachable::<R>(PeerError(format!("the answer cannot be decoded: {error}")));
    let response: AppendEntriesResponse<Types<R>> = postcard::from_bytes(body).map_err(undecodable)?;
    Ok(response.into_stream_result(before, last))
}

#[cfg(test)]
mod tests {
    use super::super::network::PeerStream;
    use super::*;
    use futures::FutureExt;
    use openraft::TokioRuntime;

    struct NotToBeDialled;

    impl AppendStreams for NotToBeDialled {
        fn open<'a>(&'a self, _: u64, _: &'a str, _: Bodies) -> PeerStream<'a> {
            panic!("the follower is dialled during the backoff");
        }
    }

    #[tokio::test]
    async fn a_follower_is_not_dialled_while_openraft_holds_the_first_request_back() {
        let opened =
            stream::<TokioRuntime, _>(&NotToBeDialled, (2, "dead:1"), futures::stream::pending(), Duration::from_secs(1));
        assert!(opened.now_or_never().is_none());
    }
}
