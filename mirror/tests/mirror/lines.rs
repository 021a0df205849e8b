//! Mirrors on lines that are far, full or breaking, and with a disk that stands still.

use crate::frozen::frozen;
use crate::node::{applied, follow, make, request, two_clusters, until, until_equal};
use farshore_mirror::{AnswerFuture, Upstream, UpstreamFuture};
use farshore_primary::raft::MemoryLog;
use farshore_primary::{Node, Proposal};
use farshore_types::{ClusterId, LogIndex};
use farshore_wire::admin::AdminCall;
use farshore_wire::v1::{ChangelogFrame, SnapshotChunk, TailFrame, changelog_frame::Frame};
use prost::Message;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The beats, batches and snapshot chunks that have passed over a line.
#[derive(Default)]
struct LineTraffic {
    beats: usize,
    /// Batches on their way now, and the most at one time.
    on_their_way: usize,
    on_their_way_max: usize,
    /// `done_bytes` and `total_bytes` of each chunk that has arrived.
    chunks: Vec<(u64, u64)>,
    /// A stream of a snapshot breaks after so many chunks; 0: it does not.
    breaks_after: usize,
}

/// A line to the primary.
pub struct Line {
    to: Arc<Node>,
    /// From the primary to the mirror.
    delay: Duration,
    seen: Arc<Mutex<LineTraffic>>,
}

impl Line {
    pub fn to(node: &Arc<Node>) -> Line {
        Line { to: node.clone(), delay: Duration::ZERO, seen: Arc::default() }
    }

    /// Delivers frames in order, each after the line's delay, whatever else is on its way. `note` sees a frame when it leaves and when it
    /// has arrived, which is when the receiver has taken the one before it. The line breaks when `note` returns false.
    fn carry<T: Send + 'static>(
        &self,
        mut from: mpsc::Receiver<T>,
        note: fn(&mut LineTraffic, &T, bool) -> bool,
    ) -> mpsc::Receiver<T> {
        let (delay, leaving, arrived) = (self.delay, self.seen.clone(), self.seen.clone());
        let (on_the_way, mut arriving) = mpsc::channel(1024);
        let (out, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            while let Some(frame) = from.recv().await {
                note(&mut leaving.lock().unwrap(), &frame, false);
                if on_the_way.send((Instant::now() + delay, frame)).await.is_err() {
                    return;
                }
            }
        });
        tokio::spawn(async move {
            while let Some((at, frame)) = arriving.recv().await {
                tokio::time::sleep_until(at).await;
                let Ok(room) = out.reserve().await else { return };
                let holds = note(&mut arrived.lock().unwrap(), &frame, true);
                room.send(frame);
                if !holds {
                    return;
                }
            }
        });
        receiver
    }
}

fn note_frame(seen: &mut LineTraffic, frame: &ChangelogFrame, arrived: bool) -> bool {
    match (&frame.frame, arrived) {
        (Some(Frame::Batch(_)), false) => {
            seen.on_their_way += 1;
            seen.on_their_way_max = seen.on_their_way_max.max(seen.on_their_way);
        }
        (Some(Frame::Batch(_)), true) => seen.on_their_way -= 1,
        (Some(Frame::Beat(_)), true) => seen.beats += 1,
        _ => {}
    }
    true
}

fn note_chunk(seen: &mut LineTraffic, chunk: &SnapshotChunk, arrived: bool) -> bool {
    if !arrived || chunk.data.is_empty() {
        return true;
    }
    seen.chunks.push((chunk.done_bytes, chunk.total_bytes));
    seen.breaks_after == 0 || !seen.chunks.len().is_multiple_of(seen.breaks_after)
}

impl Upstream for Line {
    fn ask<'a>(&'a self, _: &'a str, call: &'a AdminCall) -> AnswerFuture<'a> {
        Box::pin(async move { Ok(self.to.admin(call.clone()).await) })
    }

    fn tail<'a>(&'a self, _: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, ChangelogFrame> {
        Box::pin(async move {
            let (out, receiver) = mpsc::channel(8);
            let node = self.to.clone();
            tokio::spawn(async move { node.serve_tail(frames, out).await });
            Ok(self.carry(receiver, note_frame))
        })
    }

    fn snapshot<'a>(&'a self, _: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, SnapshotChunk> {
        Box::pin(async move {
            let (out, receiver) = mpsc::channel(8);
            let node = self.to.clone();
            tokio::spawn(async move { node.serve_shared_snapshot(frames, out).await });
            Ok(self.carry(receiver, note_chunk))
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_25_a_snapshot_goes_on_where_its_line_broke() {
    let (us, eu, _) = two_clusters(MemoryLog::default()).await;
    for round in 0..3 {
        let names = (0..100).map(|file| format!("{:0>250}", 100 * round + file));
        request(&us, 1 + 100 * round, names.map(|name| make(&name)).collect()).await;
    }
    // From now on the primary does not know where in its log the first entries are.
    us.consensus.propose(&Proposal::Trim { below: LogIndex(applied(&us)) }).await.unwrap();
    let line = Line::to(&us);
    let seen = line.seen.clone();
    seen.lock().unwrap().breaks_after = 3;
    follow(&eu, Arc::new(line));
    until_equal(&us, &eu).await;
    let chunks = &seen.lock().unwrap().chunks;
    assert!(chunks.len() > 6, "the line broke at least twice: {chunks:?}");
    assert!(chunks.is_sorted_by(|before, after| before.0 < after.0), "every row came once: {chunks:?}");
    assert!(chunks.iter().all(|(_, total)| *total == chunks[chunks.len() - 1].0), "it was one snapshot: {chunks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_follow_each_other_over_a_far_line_without_waiting() {
    let (us, eu, _) = two_clusters(MemoryLog::default()).await;
    let line = Line { delay: Duration::from_millis(80), ..Line::to(&us) };
    let seen = line.seen.clone();
    follow(&eu, Arc::new(line));
    until_equal(&us, &eu).await;
    for file in 1..=500 {
        request(&us, file, vec![make(&format!("file-{file}"))]).await;
    }
    until_equal(&us, &eu).await;
    let most = seen.lock().unwrap().on_their_way_max;
    assert!(most > 1, "{most}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tail_reads_on_while_its_own_cluster_commits_nothing() {
    let (log, flushes) = (MemoryLog::delayed(), Arc::new(AtomicBool::new(true)));
    let (disk, works) = (log.clone(), flushes.clone());
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
            if works.load(Ordering::Relaxed) {
                disk.flush();
            }
        }
    });
    let (us, eu, _) = two_clusters(log).await;
    let line = Line::to(&us);
    let seen = line.seen.clone();
    follow(&eu, Arc::new(line));
    until_equal(&us, &eu).await;
    flushes.store(false, Ordering::Relaxed);
    request(&us, 1, vec![make("a")]).await;
    // The primary's floor has moved, and the beats say so. The tail must not wait until that is committed.
    let before = seen.lock().unwrap().beats;
    until("the tail to hear five more beats", || seen.lock().unwrap().beats >= before + 5).await;
    assert!(applied(&eu) < applied(&us));
    flushes.store(true, Ordering::Relaxed);
    until_equal(&us, &eu).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_hears_a_mirror_although_the_line_to_it_is_full() {
    let (us, _, _) = two_clusters(MemoryLog::default()).await;
    let (frames, input) = mpsc::channel(2);
    let (output, _not_read) = mpsc::channel(1);
    let frame = |name| TailFrame::decode(&frozen("changelog.txt", name)[..]).unwrap();
    frames.send(frame("tail_start")).await.unwrap();
    let (node, line) = (us.clone(), output.clone());
    tokio::spawn(async move { node.serve_tail(input, output).await });
    until("the line to be full", || line.capacity() == 0).await;
    frames.send(frame("acknowledge")).await.unwrap();
    let heard = || us.observations.mirrors().get(&ClusterId(1)).is_some_and(|seen| seen.applied == LogIndex(2));
    until("the acknowledgement to be heard", heard).await;
}
