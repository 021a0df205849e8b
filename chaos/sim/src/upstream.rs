//! Streams over the simulated network: from a mirror's leader to the primary's nodes, and from clients to a node.

use crate::net::{End, Life, Net};
use crate::plant::{self, Fault};
use farshore_mirror::{AnswerFuture, Upstream, UpstreamError, UpstreamFuture};
use farshore_primary::Node;
use farshore_types::ClusterId;
use farshore_wire::admin::AdminCall;
use farshore_wire::v1::{ChangelogFrame, ClientFrame, ServerFrame, SnapshotChunk, TailFrame, tail_frame::Frame};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

/// The most frames in the queue between a stream and its node (law 27).
const FRAMES: usize = 1024;

/// The connection of a node to other clusters, from the node's start to its kill.
pub struct SimUpstream {
    pub net: Arc<Net>,
    pub from: usize,
    pub dead: Arc<AtomicBool>,
    /// This node itself. It is set once the node runs.
    pub own: Arc<OnceLock<Arc<Life>>>,
}

impl SimUpstream {
    fn open(&self, address: &str) -> Result<(usize, Vec<Arc<Life>>), UpstreamError> {
        let failed = |text: &str| UpstreamError { address: address.to_owned(), text: text.to_owned() };
        let to = self.net.place_of(address).ok_or_else(|| failed("no such node"))?;
        if self.dead.load(Ordering::Relaxed) || !self.net.is_open(End::Node(self.from), End::Node(to)) {
            return Err(failed("no answer in time"));
        }
        let life = self.net.life(to).ok_or_else(|| failed("connection refused"))?;
        Ok((to, std::iter::once(life).chain(self.own.get().cloned()).collect()))
    }
}

/// The planted `DeleteAtAck` (law 14): reports the acknowledged index as the floor.
fn reported(mut frame: TailFrame) -> TailFrame {
    if let (true, Some(Frame::Acknowledge(acknowledge))) = (plant::is(Fault::DeleteAtAck), &mut frame.frame) {
        acknowledge.floor = acknowledge.applied;
    }
    frame
}

impl SimUpstream {
    /// Opens a stream to a node of another cluster, which `serve` answers there.
    fn stream<T, F>(
        &self,
        address: &str,
        mut frames: mpsc::Receiver<TailFrame>,
        serve: impl FnOnce(Arc<Node>, mpsc::Receiver<TailFrame>, mpsc::Sender<T>) -> F,
    ) -> Result<mpsc::Receiver<T>, UpstreamError>
    where
        T: prost::Message + Default + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (to, lives) = self.open(address)?;
        let (here, there) = (End::Node(self.from), End::Node(to));
        let (said, saying) = mpsc::channel(FRAMES);
        let trace = self.net.trace.clone();
        drop(SimRuntime::spawn(async move {
            while let Some(frame) = frames.recv().await {
                if matches!(&frame.frame, Some(Frame::Snapshot(request)) if !request.after.is_empty()) {
                    trace.say("a mirror asks for the rest of a snapshot");
                }
                if said.send(reported(frame)).await.is_err() {
                    return;
                }
            }
        }));
        let input = self.net.stream((here, there), lives.clone(), saying);
        let (output, out) = mpsc::channel(FRAMES);
        drop(SimRuntime::spawn(serve(lives[0].node.clone(), input, output)));
        Ok(self.net.stream((there, here), lives, out))
    }
}

impl Upstream for SimUpstream {
    fn ask<'a>(&'a self, address: &'a str, call: &'a AdminCall) -> AnswerFuture<'a> {
        Box::pin(async move {
            let failed = |text: &str| UpstreamError { address: address.to_owned(), text: text.to_owned() };
            let to = self.net.place_of(address).ok_or_else(|| failed("no such node"))?;
            self.net.ask(End::Node(self.from), &self.dead, to, call).await.ok_or_else(|| failed("connection refused"))
        })
    }

    fn tail<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, ChangelogFrame> {
        let serve = |node: Arc<Node>, input, output| async move { node.serve_tail(input, output).await };
        Box::pin(async move { self.stream(address, frames, serve) })
    }

    fn snapshot<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, SnapshotChunk> {
        let serve = |node: Arc<Node>, input, output| async move { node.serve_shared_snapshot(input, output).await };
        Box::pin(async move { self.stream(address, frames, serve) })
    }
}

/// A client's connection to one node.
pub struct Connection {
    pub send: mpsc::Sender<ClientFrame>,
    pub receive: mpsc::Receiver<ServerFrame>,
}

/// Connects a client in the region of `from` to the node at a position; `None` if the node cannot be reached.
pub async fn connect(net: &Arc<Net>, from: ClusterId, to: usize) -> Option<Connection> {
    let (here, there) = (End::Client(from), End::Node(to));
    SimRuntime::sleep(std::time::Duration::from_micros(net.dice.between(500, 3_000))).await;
    if !net.is_open(here, there) {
        return None;
    }
    let life = net.life(to)?;
    let (send, sent) = mpsc::channel(FRAMES);
    let input = net.stream((here, there), vec![life.clone()], sent);
    let (output, out) = mpsc::channel(FRAMES);
    let node = life.node.clone();
    drop(SimRuntime::spawn(async move { node.serve_session(farshore_wire::accept::Caller::LOCAL, input, output).await }));
    Some(Connection { send, receive: net.stream((there, here), vec![life], out) })
}
