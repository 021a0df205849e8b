//! The two streams of a far mount, on real nodes. The link to the mirror can be stopped.

use crate::lines::Line;
use crate::node::{VOLUME, follow, make, two_clusters, until_equal};
use farshore_mirror::{AnswerFuture, Upstream, UpstreamFuture};
use farshore_primary::Node;
use farshore_primary::raft::MemoryLog;
use farshore_types::{BucketId, ErrorKind, Incarnation, Ino, MACHINE_VERSION, Outcome, Query, QueryReply, RegionId, SessionInfo};
use farshore_wire::admin::AdminCall;
use farshore_wire::v1::{self, client_frame::Frame as In, hello::Kind, server_frame::Frame as Out};
use farshore_wire::{decode, encode, header};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// The longest wait for a frame that must come.
const SOON: Duration = Duration::from_secs(30);

/// A line that delivers the changelog only while `flows` is true.
struct Valve {
    line: Line,
    flows: watch::Receiver<bool>,
}

impl Upstream for Valve {
    fn ask<'a>(&'a self, address: &'a str, call: &'a AdminCall) -> AnswerFuture<'a> {
        self.line.ask(address, call)
    }

    fn tail<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<v1::TailFrame>) -> UpstreamFuture<'a, v1::ChangelogFrame> {
        Box::pin(async move {
            let (mut from, mut flows) = (self.line.tail(address, frames).await?, self.flows.clone());
            let (out, receiver) = mpsc::channel(1);
            tokio::spawn(async move {
                while let Some(frame) = from.recv().await {
                    let is_open = flows.wait_for(|flows| *flows).await.is_ok();
                    if !is_open || out.send(frame).await.is_err() {
                        return;
                    }
                }
            });
            Ok(receiver)
        })
    }

    fn snapshot<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<v1::TailFrame>) -> UpstreamFuture<'a, v1::SnapshotChunk> {
        self.line.snapshot(address, frames)
    }
}

/// The hello of a writer in this region, whose number is also its session's.
fn hello(region: u8) -> v1::Hello {
    let bucket = Some(BucketId { region: RegionId(region), incarnation: Incarnation(0) });
    let info = encode(&SessionInfo { host: "h".into(), mount: "/m".into(), options: String::new(), bucket });
    let session = vec![1 + region; 16].into();
    v1::Hello { header: Some(header(VOLUME, 0)), session, info, machine: MACHINE_VERSION, ..Default::default() }
}

struct Stream {
    frames: mpsc::Sender<v1::ClientFrame>,
    received: mpsc::Receiver<v1::ServerFrame>,
    /// The names whose invalidations have arrived.
    invalidated: Vec<Vec<u8>>,
}

impl Stream {
    /// Returns the stream, and the node's first frame.
    async fn open(node: &Arc<Node>, hello: v1::Hello) -> (Stream, Out) {
        let ((frames, input), (output, received)) = (mpsc::channel(8), mpsc::channel(4096));
        let node = node.clone();
        tokio::spawn(async move { node.serve_session(farshore_wire::accept::Caller::LOCAL, input, output).await });
        let mut stream = Stream { frames, received, invalidated: vec![] };
        stream.send(In::Hello(hello)).await;
        let first = stream.until(Some).await;
        (stream, first)
    }

    async fn send(&self, frame: In) {
        self.frames.send(v1::ClientFrame { frame: Some(frame) }).await.unwrap();
    }

    async fn until<T>(&mut self, pick: impl Fn(Out) -> Option<T>) -> T {
        let picked = async {
            loop {
                let frame = self.received.recv().await.unwrap().frame.unwrap();
                if let Out::Invalidations(all) = &frame {
                    self.invalidated.extend(all.entries.iter().map(|entry| entry.name.to_vec()));
                }
                if let Some(picked) = pick(frame) {
                    return picked;
                }
            }
        };
        timeout(SOON, picked).await.expect("the node sends the frame")
    }

    /// Makes a file, and returns the index of the reply.
    async fn make(&mut self, sequence: u64, name: &str) -> u64 {
        let requests = vec![v1::Request { sequence, op: encode(&make(name)), ..Default::default() }];
        self.send(In::Requests(v1::Requests { acknowledged: sequence - 1, requests })).await;
        let reply = self.until(|frame| if let Out::Replies(mut all) = frame { all.replies.pop() } else { None }).await;
        decode::<Outcome>(&reply.outcome).unwrap().unwrap();
        reply.log_index
    }

    /// The query's id is 1 if it is fresh, and else 0.
    async fn look_up(&self, name: &str, fresh: bool) {
        let query = encode(&Query::Lookup { parent: Ino::ROOT, name: name.into() });
        self.send(In::Queries(v1::Queries {
            queries: vec![v1::QueryRequest { id: fresh.into(), query, fresh, ..Default::default() }],
        }))
        .await;
    }

    /// Whether the next answer is to a fresh lookup, and whether it found the name.
    async fn answer(&mut self) -> (bool, bool) {
        let answer = self.until(|frame| if let Out::Answers(mut all) = frame { all.answers.pop() } else { None }).await;
        (answer.id == 1, decode::<Result<QueryReply, ErrorKind>>(&answer.result).unwrap().is_ok())
    }

    async fn position(&mut self, is_enough: impl Fn(&v1::Position) -> bool) {
        self.until(|frame| matches!(frame, Out::Position(position) if is_enough(&position)).then_some(())).await;
    }
}

/// Stops the link at a moment at which the mirror has a promise for the root. On a busy machine one may expire before it is used.
async fn stop_with_promise(reading: &mut Stream, flows: &watch::Sender<bool>) {
    for _ in 0..50 {
        reading.look_up("missing", true).await;
        assert_eq!(reading.answer().await, (true, false));
        flows.send_replace(false);
        reading.look_up("missing", true).await;
        if let Ok(answer) = timeout(Duration::from_millis(500), reading.answer()).await {
            return assert_eq!(answer, (true, false));
        }
        flows.send_replace(true);
        reading.answer().await;
    }
    panic!("the mirror answered no fresh lookup without the primary");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_34_a_far_mount_reads_by_promise_and_still_sees_what_was_completed_elsewhere() {
    let (us, eu, _) = two_clusters(MemoryLog::default()).await;
    let flows = watch::Sender::new(true);
    follow(&eu, Arc::new(Valve { line: Line::to(&us), flows: flows.subscribe() }));
    let (mut writing, _) = Stream::open(&us, v1::Hello { reads_at: Some(1), ..hello(1) }).await;
    let reads = v1::Hello { kind: Kind::Reader.into(), reading: true, ..hello(1) };
    let (_, refusal) = Stream::open(&us, reads.clone()).await;
    assert!(matches!(&refusal, Out::Refused(why) if why.kind() == v1::refused::Kind::NotMirror), "{refusal:?}");
    let (mut near, _) = Stream::open(&us, hello(0)).await;
    until_equal(&us, &eu).await;
    let (mut reading, welcome) = Stream::open(&eu, reads).await;
    assert!(matches!(welcome, Out::Welcome(_)), "{welcome:?}");
    reading.position(|position| position.age_ms.is_some()).await;

    // The refused stream has not closed the writing one. The mirror reports the change, and sends no invalidation for it.
    reading.look_up("own", false).await;
    assert_eq!(reading.answer().await, (false, false));
    let index = writing.make(1, "own").await;
    reading.send(In::AwaitIndex(v1::AwaitIndex { index })).await;
    reading.position(|position| position.applied >= index).await;
    assert!(reading.invalidated.is_empty());
    writing.until(|frame| matches!(frame, Out::Alive(_)).then_some(())).await;

    // The writer is answered when the promise has expired. From then on only the primary can tell the mirror what it must see.
    stop_with_promise(&mut reading, &flows).await;
    near.make(1, "late").await;
    reading.look_up("late", true).await;
    reading.look_up("late", false).await;
    assert_eq!(reading.answer().await, (false, false), "the mirror lacks the change, and only the fresh lookup waits");
    reading.position(|position| position.age_ms.is_none_or(|age| age >= 1000)).await;
    flows.send_replace(true);
    assert_eq!(reading.answer().await, (true, true));
    assert_eq!(reading.invalidated, [b"late"]);
}
