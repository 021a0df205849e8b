//! A simulated mount: the tasks that keep its two connections and pass time to its [`Session`], and the calls of its programs.

use super::script::Client;
use super::session::{Answer, Done, Session};
use crate::common::Common;
use crate::nodes;
use crate::trace::now_us;
use crate::upstream::{Connection, connect};
use farshore_client::internal::streams::{Source, TICK};
use farshore_types::{AnyOp, Locked, Op, Query};
use farshore_wire::v1::{Refused, ServerFrame, server_frame::Frame as Out};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// A connection ends after this much silence, which includes a pause of the mount.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The number of ticks between two renewals.
const RENEWAL_TICKS: u64 = 5;
/// The pause between two attempts to connect, and between two looks of a paused mount.
const PAUSE: Duration = Duration::from_millis(20);
/// Most hints at a leader that are followed in a row.
const HINTS_MAX: u32 = 2;
/// A program gives a query up after this time.
const QUERY_PATIENCE: Duration = Duration::from_secs(8);
/// While lines break, the chance in 1000 at each tick that a connection with an unanswered request does.
const BREAKS: u64 = 400;

pub struct Mount {
    pub number: u32,
    pub client: Client,
    common: Arc<Common>,
    session: Mutex<Session>,
    is_dead: AtomicBool,
    is_paused: AtomicBool,
    breaks_lines: AtomicBool,
}

/// Where to connect after a connection has ended.
enum Next {
    /// The mount has ended the connection itself.
    Same,
    /// To the leader that the node has named, or else to the next node.
    Other(Option<usize>),
}

impl Mount {
    pub fn start(common: &Arc<Common>, number: u32, client: Client) -> Arc<Mount> {
        common.trace.say(format!("mount-{number} starts in {} as {client:?}", nodes::region_of(client.region)));
        let mount = Arc::new(Mount {
            number,
            client,
            common: common.clone(),
            session: Mutex::new(Session::new(common.clone(), format!("mount-{number}"), client)),
            is_dead: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            breaks_lines: AtomicBool::new(false),
        });
        for source in [Source::Primary, Source::Region] {
            drop(SimRuntime::spawn(mount.clone().keep_connected(source)));
        }
        drop(SimRuntime::spawn(mount.clone().tick()));
        mount
    }

    pub fn session(&self) -> MutexGuard<'_, Session> {
        self.session.locked()
    }

    pub fn is_alive(&self) -> bool {
        !self.is_dead.load(Ordering::Relaxed)
    }

    /// Ends the mount without a goodbye.
    pub fn kill(&self) {
        self.common.trace.say(format!("mount-{} is killed", self.number));
        self.is_dead.store(true, Ordering::Relaxed);
        let mut session = self.session();
        session.end();
        session.lose(Source::Region);
    }

    /// Stops the mount and its programs, while its clock runs on.
    pub fn pause(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    pub fn break_lines(&self, breaks: bool) {
        self.breaks_lines.store(breaks, Ordering::Relaxed);
    }

    /// Waits until the mount is not paused; `None` if it is dead.
    pub async fn awake(&self) -> Option<()> {
        while self.is_alive() && self.is_paused.load(Ordering::Relaxed) {
            SimRuntime::sleep(PAUSE).await;
        }
        self.is_alive().then_some(())
    }

    /// Sends a change in the session of this generation; `None` if that has ended.
    pub async fn send(&self, generation: u64, op: impl Into<AnyOp>) -> Option<oneshot::Receiver<Done>> {
        self.awake().await?;
        let mut session = self.session();
        (session.generation == generation).then(|| session.call(op))
    }

    /// `None` if the session ends first. The outcome is unknown then.
    pub async fn call(&self, generation: u64, op: Op) -> Option<Done> {
        self.send(generation, op).await?.await.ok()
    }

    /// `None` without an answer in time.
    pub async fn query(&self, query: Query) -> Option<Answer> {
        self.awake().await?;
        let page = self.session().list_ahead(&query);
        if let Some(page) = page {
            SimRuntime::timeout(QUERY_PATIENCE, page).await.ok()?.ok()?;
            self.awake().await?;
        }
        let answer = self.session().query(query);
        SimRuntime::timeout(QUERY_PATIENCE, answer).await.ok()?.ok()
    }

    async fn tick(self: Arc<Self>) {
        let mut ticks: u64 = 0;
        while self.awake().await.is_some() {
            self.ticked(ticks.is_multiple_of(RENEWAL_TICKS));
            ticks += 1;
            SimRuntime::sleep(TICK).await;
        }
    }

    fn ticked(&self, renews: bool) {
        let mut session = self.session();
        if self.breaks_lines.load(Ordering::Relaxed) && session.has_requests() && self.common.dice.chance(BREAKS) {
            session.lose(Source::Primary);
        }
        session.tick();
        if renews {
            session.renew();
        }
    }

    /// The writing stream tries the nodes of all clusters in turn, and the reading stream those of the mount's region.
    async fn keep_connected(self: Arc<Self>, source: Source) {
        let net = &self.common.net;
        let clusters = if source == Source::Primary { net.clusters() } else { vec![self.client.region] };
        let places: Vec<usize> = clusters.into_iter().flat_map(|cluster| net.places(cluster)).collect();
        let (mut at, mut turn, mut hints) = (places[0], 0, 0);
        while self.awake().await.is_some() {
            match self.converse(source, at).await {
                Next::Same => hints = 0,
                Next::Other(Some(leader)) if hints < HINTS_MAX && places.contains(&leader) => (at, hints) = (leader, hints + 1),
                Next::Other(_) => {
                    turn = (turn + 1) % places.len();
                    (at, hints) = (places[turn], 0);
                    SimRuntime::sleep(PAUSE).await;
                }
            }
        }
    }

    async fn converse(&self, source: Source, at: usize) -> Next {
        let hello = self.session().hello(source);
        let Some((greeting, hello)) = hello else {
            SimRuntime::sleep(TICK).await;
            return Next::Same;
        };
        let Some(Connection { send, mut receive }) = connect(&self.common.net, self.client.region, at).await else {
            return Next::Other(None);
        };
        if send.send(hello).await.is_err() {
            return Next::Other(None);
        }
        let mut ended = match self.next_frame(receive.recv()).await {
            Some(Out::Welcome(welcome)) => self.session().welcomed(greeting, &welcome, send),
            Some(Out::Refused(refused)) => return self.refused(source, &refused),
            _ => return Next::Other(None),
        };
        loop {
            let message = tokio::select! {
                biased;
                _ = &mut ended => return Next::Same,
                message = self.next_frame(receive.recv()) => message,
            };
            match message {
                Some(Out::Refused(refused)) => return self.refused(source, &refused),
                Some(message) => self.session().received(source, message),
                None => {
                    self.session().lose(source);
                    return Next::Other(None);
                }
            }
        }
    }

    /// `None` if the connection has ended, or has been silent for too long.
    async fn next_frame(&self, received: impl Future<Output = Option<ServerFrame>> + Send) -> Option<Out> {
        let since_us = now_us();
        let message = SimRuntime::timeout(SILENCE_MAX, received).await;
        while self.is_alive() && self.session().is_cut_off {
            SimRuntime::sleep(PAUSE).await;
        }
        let message = message.ok()??;
        self.awake().await?;
        message.frame.filter(|_| Duration::from_micros(now_us() - since_us) <= SILENCE_MAX)
    }

    fn refused(&self, source: Source, refused: &Refused) -> Next {
        let mut session = self.session();
        session.lose(source);
        if source == Source::Primary {
            session.refused(refused.kind());
        }
        Next::Other(self.common.net.place_of(&refused.leader))
    }
}
