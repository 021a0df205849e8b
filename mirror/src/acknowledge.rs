//! Reports this cluster's progress to the primary. A report covers only what this cluster's own Raft has committed (law 14).

use farshore_primary::{Node, Stopped};
use farshore_types::LogIndex;
use farshore_wire::encode;
use farshore_wire::v1::{self, TailFrame, tail_frame::Frame as Out};
use tokio::sync::mpsc;

/// Time between two reports when the report has changed, and when it has not, in microseconds. A report is almost a kilobyte, and the
/// link may be slow; the primary counts a mirror as silent after 2 s.
const NEWS_US: u64 = 200_000;
const IDLE_US: u64 = 1_000_000;
/// Most frames in the outgoing queue: the stream's first frame, a report, and frames about marks and promises.
const FRAMES: usize = 4;

/// The reports on one stream.
pub struct Acknowledgements {
    out: mpsc::Sender<TailFrame>,
    last: v1::Acknowledge,
    checked_us: u64,
    sent_us: u64,
}

impl Acknowledgements {
    /// Begins a stream with `first`. Also returns the frames, for the transport.
    pub fn begin(first: Out) -> (Acknowledgements, mpsc::Receiver<TailFrame>) {
        let (out, frames) = mpsc::channel(FRAMES);
        out.try_send(TailFrame { frame: Some(first) }).expect("the queue is new and empty");
        (Acknowledgements { out, last: v1::Acknowledge::default(), checked_us: 0, sent_us: 0 }, frames)
    }

    /// The queue, for other frames.
    pub fn sender(&self) -> mpsc::Sender<TailFrame> {
        self.out.clone()
    }

    /// Sends a report if one is due. Never waits: if the queue is full, the report is dropped and a later one supersedes it.
    pub fn send_due(&mut self, node: &Node) -> Result<(), Stopped> {
        let now = node.host.boot_us();
        if now - self.checked_us < NEWS_US {
            return Ok(());
        }
        self.checked_us = now;
        let report = report(node)?;
        if report == self.last && now - self.sent_us < IDLE_US {
            return Ok(());
        }
        // If the stream has ended, its receiver says so.
        if self.out.try_send(TailFrame { frame: Some(Out::Acknowledge(report.clone())) }).is_ok() {
            (self.last, self.sent_us) = (report, now);
        }
        Ok(())
    }
}

fn report(node: &Node) -> Result<v1::Acknowledge, Stopped> {
    let (position, floor, digest, open_orphans) = node.state.read(|kv| {
        let position = farshore_meta::header(kv)?;
        let floor = match farshore_syncer::home(kv)? {
            Some(_) => farshore_syncer::floor(kv, &position.lineage)?,
            None => LogIndex(0),
        };
        Ok((position, floor, farshore_meta::digest(kv)?, node.open_orphans(kv, node.host.boot_us())?))
    })?;
    let figures = node.figures()?;
    let catch_up = node.observations.catch_up().as_ref().map(|view| serde_json::to_vec(view).expect("views always serialise"));
    Ok(v1::Acknowledge {
        applied: position.index.0,
        floor: floor.0,
        lineage: encode(&position.lineage),
        diverged: figures.diverged,
        figures: serde_json::to_vec(&figures).expect("figures always serialise").into(),
        digest_index: position.index.0,
        digest: digest.0.to_be_bytes().to_vec().into(),
        machine: node.peers.machine_of_all(node.host.boot_us()).unwrap_or(0),
        catch_up: catch_up.unwrap_or_default().into(),
        open_orphans,
        blocking_sessions: node.registry.take_recalled().iter().map(|session| session.0.to_vec().into()).collect(),
    })
}
