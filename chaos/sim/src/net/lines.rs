//! Streams that carry many frames at a time, and faults between nodes that leave the clients' connections alone.
//!
//! An ordinary stream of the simulator carries one frame at a time, which makes 50 frames a second between two regions. Marks, promises and
//! positions need more.

use super::{End, FRAMES, LOOK, Net, OCEAN_US};
use crate::trace::now_us;
use farshore_types::{ClusterId, Locked};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

/// The longest round trip between two regions, in microseconds.
const ROUND_TRIP_US_MAX: u64 = 200_000;

#[derive(Default)]
struct Faults {
    /// The extra delay of the streams from other clusters to a cluster, in microseconds.
    lag_us: BTreeMap<ClusterId, u64>,
    /// Pairs of nodes that do not reach each other, in both orders.
    severed: BTreeSet<(usize, usize)>,
    /// The extra delay of the messages from one node to another, in microseconds.
    stretch_us: BTreeMap<(usize, usize), u64>,
    /// The clusters in which the calls between zones arrive a second time.
    echoing: BTreeSet<ClusterId>,
}

#[derive(Default)]
pub struct Lines {
    is_pipelined: AtomicBool,
    detour_us: AtomicU64,
    faults: Mutex<Faults>,
}

impl Lines {
    /// Lets each stream carry many frames at a time. To be called before the first stream is opened.
    pub fn pipeline(&self) {
        self.is_pipelined.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_pipelined(&self) -> bool {
        self.is_pipelined.load(Ordering::Relaxed)
    }

    /// What each message between regions takes longer than on the usual link, in microseconds.
    pub fn detour_us(&self) -> u64 {
        self.detour_us.load(Ordering::Relaxed)
    }

    /// Delays the changelog on its way to a cluster.
    pub fn delay(&self, cluster: ClusterId, lag_us: u64) {
        self.faults.locked().lag_us.insert(cluster, lag_us);
    }

    /// Cuts two nodes apart.
    pub fn sever(&self, a: usize, b: usize) {
        self.faults.locked().severed.extend([(a, b), (b, a)]);
    }

    /// Delays the messages from one node to another.
    pub fn stretch(&self, from: usize, to: usize, us: u64) {
        self.faults.locked().stretch_us.insert((from, to), us);
    }

    /// Lets the calls between a cluster's zones arrive again much later, as an attempt does that its caller has given up.
    pub fn echo(&self, cluster: ClusterId) {
        self.faults.locked().echoing.insert(cluster);
    }

    pub(super) fn is_echoing(&self, cluster: ClusterId) -> bool {
        self.faults.locked().echoing.contains(&cluster)
    }

    pub(super) fn stretch_us(&self, from: End, to: End) -> u64 {
        let (End::Node(from), End::Node(to)) = (from, to) else { return 0 };
        self.faults.locked().stretch_us.get(&(from, to)).copied().unwrap_or(0)
    }

    pub(super) fn heal(&self) {
        *self.faults.locked() = Faults::default();
    }

    pub(super) fn is_severed(&self, a: usize, b: usize) -> bool {
        self.faults.locked().severed.contains(&(a, b))
    }
}

impl Net {
    /// Draws a longer link between the regions, for good. To be called before the first stream is opened.
    pub fn lengthen_link(&self) {
        self.lines.pipeline();
        self.lines.detour_us.store(self.dice.between(1, ROUND_TRIP_US_MAX / 2 - OCEAN_US.1), Ordering::Relaxed);
        self.trace.say(format!("a round trip between the regions takes {} ms", self.round_trip_us() / 1000));
    }

    /// The longest ordinary round trip between the regions, in microseconds.
    pub fn round_trip_us(&self) -> u64 {
        2 * (OCEAN_US.1 + self.lines.detour_us())
    }

    fn lag_us(&self, from: End, to: End) -> u64 {
        let (End::Node(_), End::Node(to)) = (from, to) else { return 0 };
        let cluster = self.cluster(to);
        self.lines.faults.locked().lag_us.get(&cluster).copied().unwrap_or(0)
    }

    /// Passes each frame on when it has travelled, in order. A frame does not wait for the one before it to set out.
    pub(super) fn delayed<T: Send + 'static>(
        self: &Arc<Self>,
        from: End,
        to: End,
        input: mpsc::Receiver<T>,
    ) -> mpsc::Receiver<T> {
        let (output, receiver) = mpsc::channel(FRAMES);
        drop(SimRuntime::spawn(self.clone().fly(from, to, input, output)));
        receiver
    }

    async fn fly<T>(self: Arc<Self>, from: End, to: End, mut input: mpsc::Receiver<T>, output: mpsc::Sender<T>) {
        let (mut flying, mut is_open) = (VecDeque::<(u64, T)>::new(), true);
        while is_open || !flying.is_empty() {
            // The lag is added here, so that it ends at once for the frames that are under way.
            let rest_us = flying.front().map(|(arrives_us, _)| (arrives_us + self.lag_us(from, to)).saturating_sub(now_us()));
            if let Some((_, frame)) = flying.pop_front_if(|_| rest_us == Some(0)) {
                if output.send(frame).await.is_err() {
                    return;
                }
                continue;
            }
            let wait = rest_us.map_or(LOOK, |rest_us| Duration::from_micros(rest_us).min(LOOK));
            let has_room = is_open && flying.len() < FRAMES;
            tokio::select! {
                biased;
                () = output.closed() => return,
                frame = input.recv(), if has_room => match frame {
                    Some(frame) => flying.push_back((now_us() + self.travel_us(from, to), frame)),
                    None => is_open = false,
                },
                () = SimRuntime::sleep(wait), if rest_us.is_some() => {}
            }
        }
    }
}
