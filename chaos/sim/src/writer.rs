//! A writer runs one session after another, each in a directory of its own, and speaks the real protocol. After every
//! reconnection it resends unanswered requests with the same sequences. It knows the correct answers, because no other
//! client writes to its directory.

use crate::client_reports::{Answered, Directory};
use crate::common::Common;
use crate::identity::{Identity, frame};
use crate::nodes::SESSION_LEASE;
use crate::plant::{self, Fault};
use crate::upstream::{Connection, connect};
use crate::work::{PlannedOp, Work};
use farshore_types::{ClusterId, ErrorKind, Outcome, Sequence};
use farshore_wire::v1::{
    Goodbye, Renew, Request, Requests, ServerFrame, client_frame::Frame as In, hello::Kind, refused::Kind as Why,
    server_frame::Frame as Out,
};
use farshore_wire::{decode, encode};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most requests in flight.
const WINDOW: usize = 8;
/// How long a writer waits for a frame before it renews its session.
const LOOK: Duration = Duration::from_millis(400);
/// After this many waits without an answer the writer reconnects.
const PATIENCE: u32 = 5;
/// The pause between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(150);
/// The number of operations in one session. After them the writer closes it.
const OPERATIONS: u64 = 400;

/// The parameters of a writer.
pub struct Writer {
    pub common: Arc<Common>,
    pub name: String,
    /// The region where the writer runs, and the region whose bucket it writes first. They differ with `--flip`.
    pub region: ClusterId,
    pub bucket: ClusterId,
    pub primary: ClusterId,
    /// Longest pause between two operations, in microseconds.
    pub pace_us: u64,
    /// Chance before each operation, in 1000, that the writer first sleeps for longer than a session lease.
    pub sleeps: u64,
    /// Whether it only overwrites one page, in as few sessions as it can.
    pub is_hot: bool,
}

struct Session {
    identity: Identity,
    next: u64,
    acknowledged: u64,
    unanswered: VecDeque<(u64, PlannedOp)>,
    work: Work,
    /// The first sequence that was sent after a sleep, until its answer.
    slept: Option<u64>,
}

/// Why a connection ended.
enum End {
    /// Connect again, to this address if it is known.
    Again(Option<String>),
    /// The session is lost. The results of its unanswered requests are unknown.
    Lost,
    /// The writer has closed the session.
    Goodbye,
}

impl Writer {
    /// Runs sessions until the world stops writing.
    pub async fn run(self) {
        let (mut number, mut carried) = (0, vec![]);
        self.common.writer_began();
        while self.goes_on() {
            number += 1;
            carried = self.session(number, carried).await;
        }
        self.common.writer_ended();
        self.common.trace.say(format!("{} has ended", self.name));
    }

    fn goes_on(&self) -> bool {
        if self.is_hot { self.common.is_hot.load(Ordering::Relaxed) } else { self.common.is_writing() }
    }

    /// Runs one session. Returns the unanswered operations, which only the planted `RetryUnderNewSession` uses.
    async fn session(&self, number: u64, carried: Vec<PlannedOp>) -> Vec<PlannedOp> {
        let directory = Directory { name: format!("{}-{number}", self.name), ..Directory::default() };
        let work = Work::new(directory, self.bucket, self.is_hot, self.common.clone());
        let mut session = Session {
            identity: Identity::new(self.common.dice.id(), Kind::Writer),
            next: 1,
            acknowledged: 0,
            unanswered: VecDeque::new(),
            work,
            slept: None,
        };
        carried.into_iter().for_each(|planned| session.queue(planned));
        self.common.trace.say(format!("{} begins session {}", self.name, session.identity.id));
        let mut at = self.common.dice.below(8) as usize;
        loop {
            let places = self.common.net.places(self.primary);
            let place = places[at % places.len()];
            let end = match connect(&self.common.net, self.region, place).await {
                Some(connection) => self.converse(&mut session, connection).await,
                None => End::Again(None),
            };
            // The planted client gives its session up with the connection.
            let gives_up = plant::is(Fault::RetryUnderNewSession) && !session.unanswered.is_empty();
            match if gives_up && matches!(end, End::Again(_)) { End::Lost } else { end } {
                End::Again(hint) => match hint.and_then(|hint| places.iter().position(|at| self.common.net.name(*at) == hint)) {
                    Some(leader) => at = leader,
                    None => at += 1,
                },
                End::Goodbye => return vec![],
                End::Lost => {
                    self.common.trace.say(format!("{} lost session {}", self.name, session.identity.id));
                    let doubts: Vec<PlannedOp> = session.unanswered.into_iter().map(|(_, planned)| planned).collect();
                    session.work.lost(&doubts);
                    return if plant::is(Fault::RetryUnderNewSession) { doubts } else { vec![] };
                }
            }
            SimRuntime::sleep(PAUSE).await;
        }
    }

    async fn converse(&self, session: &mut Session, mut connection: Connection) -> End {
        let hello = session.identity.hello(self.common.volume(), &self.name, self.bucket);
        if connection.send.send(hello).await.is_err() {
            return End::Again(None);
        }
        let mut silent = 0;
        let mut welcome = false;
        loop {
            let message = match SimRuntime::timeout(LOOK, connection.receive.recv()).await {
                Ok(None) => return End::Again(None),
                Ok(Some(ServerFrame { frame: Some(message), .. })) => message,
                Ok(Some(_)) => continue,
                Err(_) => {
                    silent += 1;
                    if silent > PATIENCE || connection.send.send(frame(In::Renew(Renew::default()))).await.is_err() {
                        return End::Again(None);
                    }
                    if !welcome {
                        continue;
                    }
                    Out::Invalidations(Default::default())
                }
            };
            match message {
                Out::Welcome(said) => {
                    session.identity.welcomed(&said);
                    (welcome, silent) = (true, 0);
                    if send(session.resend(), &connection).await.is_err() {
                        return End::Again(None);
                    }
                }
                Out::Replies(replies) => {
                    silent = 0;
                    for reply in replies.replies {
                        session.identity.saw(reply.log_index);
                        let Ok(outcome) = decode::<Outcome>(&reply.outcome) else {
                            self.common.trace.broken("a reply cannot be decoded");
                            return End::Lost;
                        };
                        match session.answer(reply.sequence, outcome, &self.common) {
                            Next::On => {}
                            Next::Again => return End::Again(None),
                            Next::Lost => return End::Lost,
                        }
                    }
                }
                Out::Refused(refused) => match refused.kind() {
                    Why::SessionLost | Why::Stale => return End::Lost,
                    _ => return End::Again(Some(refused.leader).filter(|leader| !leader.is_empty())),
                },
                _ => {}
            }
            if welcome {
                let enough = !self.goes_on() || (session.next > OPERATIONS && !self.is_hot);
                if enough && session.unanswered.is_empty() {
                    let _ = connection.send.send(frame(In::Goodbye(Goodbye {}))).await;
                    session.work.publish();
                    return End::Goodbye;
                }
                if !enough && self.more(session, &connection).await.is_err() {
                    return End::Again(None);
                }
            }
        }
    }

    /// Starts new operations, as many as fit into the window.
    async fn more(&self, session: &mut Session, connection: &Connection) -> Result<(), ()> {
        if self.common.dice.is_drawn(self.sleeps) {
            self.common.trace.say(format!("{} sleeps", self.name));
            SimRuntime::sleep(2 * SESSION_LEASE).await;
            session.slept = Some(session.next);
        }
        let mut fresh = vec![];
        while session.unanswered.len() < WINDOW {
            let Some(planned) = session.work.next_planned(&self.common.dice) else { break };
            session.work.upload(&planned);
            fresh.push(Request { sequence: session.next, op: encode(&planned.op), ..Default::default() });
            session.queue(planned);
        }
        if fresh.is_empty() {
            return Ok(());
        }
        SimRuntime::sleep(Duration::from_micros(self.common.dice.between(100, self.pace_us))).await;
        send(Requests { acknowledged: session.acknowledged, requests: fresh }, connection).await
    }
}

async fn send(requests: Requests, connection: &Connection) -> Result<(), ()> {
    if requests.requests.is_empty() {
        return Ok(());
    }
    connection.send.send(frame(In::Requests(requests))).await.map_err(|_| ())
}

/// A session's next step after an answer.
enum Next {
    On,
    Again,
    Lost,
}

impl Session {
    fn queue(&mut self, planned: PlannedOp) {
        self.unanswered.push_back((self.next, planned));
        self.next += 1;
    }

    /// All unanswered requests, with their original sequences (law 10).
    fn resend(&self) -> Requests {
        let requests = self
            .unanswered
            .iter()
            .map(|(sequence, planned)| Request { sequence: *sequence, op: encode(&planned.op), ..Default::default() })
            .collect();
        Requests { acknowledged: self.acknowledged, requests }
    }

    fn answer(&mut self, sequence: u64, outcome: Outcome, common: &Common) -> Next {
        let Some((first, _)) = self.unanswered.front() else { return Next::On };
        if sequence < *first {
            // The request was resent, and this is its second answer.
            return Next::On;
        }
        match &outcome {
            Err(ErrorKind::SessionLost) => return Next::Lost,
            Err(kind) if kind.is_retryable() => return Next::Again,
            _ => {}
        }
        if sequence > *first {
            // Answers arrive in the order of requests. If one is missing, the next resend brings it.
            return Next::Again;
        }
        let Some((_, planned)) = self.unanswered.pop_front() else { return Next::On };
        self.acknowledged = sequence;
        if self.slept.take_if(|slept| sequence >= *slept).is_some() {
            common.trace.say(format!("session {} goes on after a sleep", self.identity.id));
        }
        common.reports.answered(Answered { session: self.identity.id, sequence: Sequence(sequence), outcome: outcome.clone() });
        self.work.done(planned, outcome);
        Next::On
    }
}
