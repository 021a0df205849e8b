//! Serves a reading stream from the node's own state, as a mirror that is up to date.

use super::{In, Out, Sender, State};
use farshore_types::Query;
use farshore_wire::{decode, encode, v1};
use std::time::Duration;
use tokio_stream::StreamExt;
use tonic::Streaming;

const POSITION_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn serve(state: &State, mut inbound: Streaming<v1::ClientFrame>, out: &Sender) {
    let mut positions = tokio::time::interval(POSITION_EVERY);
    loop {
        let frame = tokio::select! {
            _ = positions.tick() => Out::Position(v1::Position { applied: state.index(), age_ms: Some(0) }),
            received = inbound.next() => {
                let Some(Ok(message)) = received else { return };
                let Some(In::Queries(asked)) = message.frame else { continue };
                Out::Answers(v1::Answers { answers: asked.queries.iter().map(|request| answer(state, request)).collect() })
            }
        };
        if out.send(state.message(frame)).await.is_err() {
            return;
        }
    }
}

fn answer(state: &State, request: &v1::QueryRequest) -> v1::Answer {
    let query: Query = decode(&request.query).unwrap();
    state.asked.lock().unwrap().push(query.clone());
    let old = state.faults.old_answers.lock().unwrap().iter().find(|(of, _)| *of == query).map(|(_, reply)| reply.clone());
    let result = old.filter(|_| !request.barrier).map_or_else(|| state.query(query), Ok);
    v1::Answer { id: request.id, log_index: state.index(), result: encode(&result), ..Default::default() }
}
