//! Serves the streams of sessions, with the faults that a test has requested.

use super::{In, Out, Sender, State, reading, start_epoch};
use farshore_meta::header;
use farshore_types::*;
use farshore_wire::{PROTOCOL, decode, encode, v1};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

const OUTGOING_MAX: usize = 1024;
/// A session is closed so long after its goodbye, and another frame comes first. A client must not take that frame for the end.
const CLOSE_DELAY: Duration = Duration::from_millis(20);
const WELCOME_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Node(pub Arc<State>);

type Frames = Pin<Box<dyn Stream<Item = Result<v1::ServerFrame, Status>> + Send>>;

fn refused(kind: v1::refused::Kind, leader: String) -> Result<v1::ServerFrame, Status> {
    let refused = v1::Refused { kind: kind.into(), text: "as ordered".to_owned(), leader };
    Ok(v1::ServerFrame { frame: Some(Out::Refused(refused)), now_us: 0 })
}

#[tonic::async_trait]
impl v1::session_server::Session for Node {
    type OpenStream = Frames;

    async fn open(&self, request: Request<Streaming<v1::ClientFrame>>) -> Result<Response<Frames>, Status> {
        let (out, frames) = mpsc::channel(OUTGOING_MAX);
        tokio::spawn(serve(self.0.clone(), request.into_inner(), out));
        Ok(Response::new(Box::pin(ReceiverStream::new(frames))))
    }
}

async fn serve(state: Arc<State>, mut inbound: Streaming<v1::ClientFrame>, out: Sender) {
    let Some(Ok(v1::ClientFrame { frame: Some(In::Hello(hello)) })) = inbound.next().await else { return };
    state.faults.ranks.lock().unwrap().push(decode::<Rank>(&hello.rank).unwrap_or_default());
    if state.faults.loses_hellos.load(Ordering::Relaxed) {
        return out.closed().await;
    }
    if let Some(leader) = state.faults.refer_to.lock().unwrap().clone() {
        let _ = out.try_send(refused(v1::refused::Kind::NotLeader, leader));
        return;
    }
    if state.faults.fenced.load(Ordering::Relaxed) {
        let _ = out.try_send(refused(v1::refused::Kind::Fenced, String::new()));
        return;
    }
    let rank = state.read(|kv| header(kv).unwrap().lineage.rank());
    if !hello.rank.is_empty() && decode::<Rank>(&hello.rank).unwrap() > rank {
        let _ = out.try_send(refused(v1::refused::Kind::NotReady, String::new()));
        return;
    }
    if state.faults.other_history.load(Ordering::Relaxed) && hello.epoch_number > 0 {
        let _ = out.try_send(refused(v1::refused::Kind::Stale, String::new()));
        return;
    }
    let session = SessionId(hello.session.as_ref().try_into().unwrap());
    if hello.kind() == v1::hello::Kind::Worker {
        state.workers_in.lock().unwrap().push(hello.region);
    }
    if hello.kind() == v1::hello::Kind::Writer {
        if hello.resumes {
            if !state.knows(session) {
                let _ = out.try_send(refused(v1::refused::Kind::SessionLost, String::new()));
                return;
            }
        } else {
            let info = decode::<SessionInfo>(&hello.info).unwrap();
            let fields = vec![SessionField::Capabilities(Capabilities::CURRENT)];
            let open = Control::OpenSessionWith { session, info, token: None, fields };
            state.apply(SharedBody::Control(open)).outcomes[0].clone().unwrap();
        }
        if state.faults.welcomes_late.load(Ordering::Relaxed) {
            tokio::time::sleep(WELCOME_DELAY).await;
        }
    }
    let Rank { epoch, failovers } = rank;
    let welcome = v1::Welcome {
        protocol: PROTOCOL,
        failovers,
        epoch_number: epoch.number,
        epoch_cluster: epoch.cluster.0.into(),
        log_index: state.index(),
        lease_ms: Some(state.faults.lease_ms.load(Ordering::Relaxed)).filter(|lease| *lease > 0).unwrap_or(10_000),
        volume: encode(&state.record),
        mirror: state.faults.mirror.load(Ordering::Relaxed),
        machine: version(&state),
        packing: state.read(|kv| farshore_meta::settings(kv).unwrap().packing),
        nodes: state.faults.named_members.lock().unwrap().clone(),
        ..Default::default()
    };
    out.try_send(state.message(Out::Welcome(welcome))).unwrap();
    if hello.reading {
        return reading::serve(&state, inbound, &out).await;
    }
    // `streams` has the only long-lived sender, so removing it cuts the stream.
    state.streams.lock().unwrap().insert(session, (hello.kind(), out.clone()));
    let weak = out.downgrade();
    drop(out);
    while let Some(Ok(message)) = inbound.next().await {
        let Some(out) = weak.upgrade() else { return };
        if !answer(&state, session, message.frame.unwrap(), &out).await {
            state.streams.lock().unwrap().remove(&session);
            return;
        }
    }
}

/// Handles one frame. Returns whether the stream stays open.
async fn answer(state: &State, session: SessionId, frame: In, out: &Sender) -> bool {
    match frame {
        In::Requests(requests) => return requested(state, session, requests, out).await,
        In::Queries(_) if state.faults.loses_queries.load(Ordering::Relaxed) => {}
        In::Queries(queries) => {
            state.faults.queries.fetch_add(queries.queries.len() as u64, Ordering::Relaxed);
            for question in &queries.queries {
                state.asked.lock().unwrap().push(decode(&question.query).unwrap());
            }
            let answers = queries.queries.into_iter().map(|question| {
                let result = state.query(decode(&question.query).unwrap());
                v1::Answer { id: question.id, log_index: state.index(), result: encode(&result), ..Default::default() }
            });
            let answers = v1::Answers { answers: answers.collect() };
            return out.send(state.message(Out::Answers(answers))).await.is_ok();
        }
        In::Prioritise(prioritise) => state.prioritised.lock().unwrap().push(prioritise),
        In::Completions(completions) => state.completions.lock().unwrap().extend(completions.completions),
        In::Listing(listing) => state.listings.lock().unwrap().push(listing),
        In::Capacity(capacity) => state.capacity.store(capacity.slots, Ordering::Relaxed),
        In::Goodbye(_) => {
            let _ = tokio::join!(out.send(state.message(Out::Renewed(v1::Renewed::default()))), tokio::time::sleep(CLOSE_DELAY));
            if state.knows(session) {
                state.apply(SharedBody::Control(Control::CloseSession { session }));
            }
            return false;
        }
        In::Progress(progress) => state.progress.lock().unwrap().extend(progress.tasks),
        In::Renew(renew) if renew.wants_answer && !state.faults.loses_renewals.load(Ordering::Relaxed) => {
            return out.send(state.message(Out::Renewed(v1::Renewed::default()))).await.is_ok();
        }
        In::Renew(_) | In::Hello(_) | In::AwaitIndex(_) | In::PromiseRequest(_) | In::PromiseReport(_) => {}
    }
    true
}

fn ordered(count: &AtomicU32) -> bool {
    count.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
}

fn version(state: &State) -> u32 {
    MACHINE_VERSION - state.faults.versions_back.load(Ordering::Relaxed)
}

async fn requested(state: &State, session: SessionId, requests: v1::Requests, out: &Sender) -> bool {
    while *state.faults.deaf_to.lock().unwrap() == Some(session) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let is_new = |request: &v1::Request| request.decode_op().unwrap().since() > version(state);
    if requests.requests.iter().any(is_new) {
        let _ = out.send(refused(v1::refused::Kind::Unsupported, String::new())).await;
        return false;
    }
    state.faults.batches.fetch_add(1, Ordering::Relaxed);
    let reply = |sequence, log_index, it: &Outcome| v1::Reply { sequence, log_index, outcome: encode(it), ..Default::default() };
    let mut replies = Vec::new();
    if ordered(&state.faults.busy) {
        replies = requests.requests.iter().map(|r| reply(r.sequence, 0, &Err(ErrorKind::Busy))).collect();
    } else {
        let ops: Vec<AnyOp> = requests.requests.iter().map(|request| request.decode_op().unwrap()).collect();
        let is_report = matches!(ops[..], [AnyOp::Basic(Op::Journal { action: JournalAction::Report { .. }, .. })]);
        state.faults.reports.fetch_add(is_report.into(), Ordering::Relaxed);
        let batch = requests.requests.iter().zip(&ops).map(|(request, op)| SessionRequest {
            session,
            sequence: Sequence(request.sequence),
            acknowledged: Sequence(requests.acknowledged),
            at: Some(LogTime(request.at_us)).filter(|at| at.0 > 0),
            op: op.clone(),
        });
        let commits = ops
            .iter()
            .filter_map(|op| op.effective().filter(|_| !matches!(op, AnyOp::Basic(Op::Journal { .. }))))
            .any(|op| matches!(*op, Op::CommitSlices { .. } | Op::CommitAppend { .. } | Op::AppendSlices { .. }));
        if commits && ordered(&state.faults.older_epoch) {
            // A new epoch begins just before the commit arrives.
            let count = state.read(|kv| header(kv).unwrap().lineage.0.len()) as u16;
            start_epoch(state, count);
        }
        let applied = state.apply(SharedBody::Batch(batch.collect()));
        for (request, outcome) in requests.requests.iter().zip(&applied.outcomes) {
            // As a real node does, holds open only inodes that still have a name after the entry.
            let there = |ino| matches!(state.query(Query::GetAttr { ino }), Ok(QueryReply::Attr(attr)) if attr.nlink > 0);
            let made = matches!(outcome, Ok(Reply::Attr(attr)) if there(attr.ino));
            let opened = request.open && made && !state.faults.opens_nothing.load(Ordering::Relaxed);
            replies.push(v1::Reply { opened, ..reply(request.sequence, applied.index.0, outcome) });
        }
        if ordered(&state.faults.end_after_apply) {
            state.apply(SharedBody::Control(Control::Expire { session }));
            return false;
        }
        if ordered(&state.faults.drop_after_apply) {
            return false;
        }
        state.invalidate(&applied);
        while commits && *state.faults.late_to.lock().unwrap() == Some(session) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    out.send(state.message(Out::Replies(v1::Replies { replies }))).await.is_ok()
}
