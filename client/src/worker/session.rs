//! A worker's stream with one zone of a cluster. The worker sends its capacity, receives leases, reports the progress of its tasks, and
//! sends completions in batches.

use super::running::{Ended, RESULTS_MAX, RunningTasks};
use super::task::Tasks;
use super::zones::KnownZones;
use crate::buckets::health::{Reports, Watched};
use crate::buckets::keeper::Lessor;
use crate::session::link::{self, Finder, Link, frame};
use farshore_types::zone::ZoneId;
use farshore_types::{Rank, SessionInfo};
use farshore_wire::encode;
use farshore_wire::v1::{self, client_frame::Frame as Send, server_frame::Frame as Recv};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::StreamExt;

/// How long the first result of a frame waits for others at most.
const COMPLETIONS_WAIT: Duration = Duration::from_millis(50);
/// Interval at which the worker checks its tasks and reports their progress.
const TICK: Duration = Duration::from_secs(1);
/// Shortest delay between the end of a stream and the next attempt.
const RETRY: Duration = Duration::from_millis(200);

/// One worker's session.
#[derive(Clone)]
pub(super) struct WorkerSession {
    pub identity: farshore_wire::tls::Identity,
    pub volume: String,
    pub zone: ZoneId,
    pub zones: KnownZones,
    pub nodes: Vec<String>,
    pub info: SessionInfo,
    pub slots: u32,
    pub tasks: Arc<Tasks>,
}

/// The tasks and the receivers of their results. Both outlive a stream.
struct Work {
    running: RunningTasks,
    ended: mpsc::Receiver<Ended>,
    listed: mpsc::Receiver<v1::Listing>,
    ends_when_drained: bool,
}

impl WorkerSession {
    /// Keeps a stream with the cluster's leader until `shutdown` turns true, or the worker has drained. A mount's worker keeps its stream
    /// after a drain, because the stream also reports the health of the buckets.
    pub async fn run(self, mut shutdown: watch::Receiver<bool>) {
        let mut finder = Finder::new(self.nodes.clone());
        let (name, group, mut named) = (self.zone.group_name(&self.volume), self.tasks.record.group.0, Vec::new());
        let (running, ended, listed) = RunningTasks::new(self.tasks.clone(), self.slots);
        let ends_when_drained = self.info.mount.is_empty();
        let mut work = Work { running, ended, listed, ends_when_drained };
        loop {
            if ends_when_drained && self.tasks.is_drained.load(Ordering::Relaxed) {
                return;
            }
            // All nodes of a further zone may have been replaced while it could not be reached.
            if std::mem::replace(&mut named, self.zones.nodes_of(self.zone)) != named {
                finder.learn(&named);
            }
            let node = finder.node();
            // The hello names no rank: a cluster that has not reached the newest epoch needs its copies all the more.
            let mut hello = link::hello(&name, group, link::new_session_id(), v1::hello::Kind::Worker, encode(&self.info));
            hello.region = Some(self.tasks.stores.reports(Watched::All).region());
            hello.set_scrubs(self.scrubs());
            let opened = tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                opened = link::open(&self.identity, &node, finder.connect_timeout(), hello) => opened,
            };
            let wait = match opened {
                Ok(link) => {
                    finder.served();
                    finder.learn(&link.welcome.nodes);
                    work.running.lessor = Lessor::new(&node, &name);
                    let end = serve(link, &mut finder, &mut work, &self, shutdown.clone()).await;
                    work.running.unlease();
                    match end {
                        None => return,
                        Some(leader) => finder.failed(leader.as_deref()).max(RETRY),
                    }
                }
                Err(error) => {
                    tracing::debug!(volume = name, "no worker's session: {}", error.text(&node));
                    finder.not_opened(&error)
                }
            };
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                _ = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Only the session of `farshore worker` has this option. All others work beside something else, such as a mount or a command.
    fn scrubs(&self) -> v1::hello::Scrubs {
        let is_dedicated = self.info.options.split(',').any(|option| option == "worker");
        if is_dedicated { v1::hello::Scrubs::Always } else { v1::hello::Scrubs::AsStopgap }
    }

    /// Takes the volume's record and the nodes of the zones, for both of which only zone 0 is trusted.
    fn learn(&self, (rank, record): (Rank, &[u8]), zones: &[v1::ZoneNodes], reports: &mut Reports) {
        if self.zone.is_first() {
            self.tasks.stores.on_volume_record(rank, record, reports);
            self.zones.learn(zones);
        }
    }

    fn renewal(&self, reports: &mut Reports) -> v1::Renew {
        if let Some(record) = self.tasks.stores.record().filter(|_| !self.zone.is_first()) {
            reports.follow(&record.regions);
        }
        v1::Renew { is_service: self.tasks.to_repack.is_some(), ..reports.renewal() }
    }
}

/// Executes tasks until the stream ends. Returns `None` if the worker is to stop, else the leader if the node named one.
async fn serve(
    mut link: Link,
    finder: &mut Finder,
    work: &mut Work,
    session: &WorkerSession,
    mut shutdown: watch::Receiver<bool>,
) -> Option<Option<String>> {
    let Work { running, ended, listed, ends_when_drained } = work;
    let mut reports = session.tasks.stores.reports(Watched::All);
    let rank = link::rank(&link.welcome);
    session.learn((rank, &link.welcome.volume), &link.welcome.zones, &mut reports);
    let mut renew = link.renewals();
    let mut ticker = tokio::time::interval(TICK);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut offered, mut batch) = (v1::Capacity::default(), Batch::default());
    let mut outgoing: Option<v1::ClientFrame> = None;
    let end = loop {
        if outgoing.is_none() {
            let (completions, capacity) = (running.completions(), running.capacity());
            if !completions.is_empty() {
                outgoing = Some(frame(Send::Completions(v1::Completions { completions })));
            } else if capacity != offered {
                offered.clone_from(&capacity);
                outgoing = Some(frame(Send::Capacity(capacity)));
            } else if *ends_when_drained && running.has_drained() {
                link::say_goodbye(link).await;
                return None;
            }
        }
        let (idle, due) = (outgoing.is_none(), running.results_due());
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => break None,
            received = link.inbound.next() => match received {
                Some(Ok(message)) => match message.frame {
                    Some(Recv::Leases(leases)) => running.take(leases.leases),
                    // If the service is busy, the leader asks again.
                    Some(Recv::Repack(_)) => drop(session.tasks.to_repack.as_ref().map(|zones| zones.try_send(session.zone))),
                    Some(Recv::Drain(_)) => running.drain(),
                    Some(Recv::Revoked(revoked)) => running.revoke(&revoked.tasks),
                    Some(Recv::Nodes(nodes)) => {
                        finder.learn(&nodes.addresses);
                        session.learn((rank, &nodes.volume), &nodes.zones, &mut reports);
                    }
                    Some(Recv::Refused(refused)) => break Some(Some(refused.leader)),
                    _ => {}
                },
                _ => break Some(None),
            },
            permit = link.out.reserve(), if !idle => match permit {
                Ok(permit) => permit.send(outgoing.take().expect("guarded by the branch's condition")),
                Err(_) => break Some(None),
            },
            () = batch.gather(ended, due), if idle => running.end(batch.results.drain(..)),
            listing = listed.recv(), if idle => {
                let listing: v1::Listing = listing.expect("the running tasks hold a sender");
                if listing.last {
                    running.listed(&listing.task);
                }
                outgoing = Some(frame(Send::Listing(listing)));
            }
            _ = ticker.tick(), if idle => {
                let progress = running.tick();
                if !progress.tasks.is_empty() {
                    outgoing = Some(frame(Send::Progress(progress)));
                }
            }
            _ = renew.tick(), if idle => outgoing = Some(frame(Send::Renew(session.renewal(&mut reports)))),
            () = reports.changed() => renew.reset_immediately(),
        }
    };
    running.end(batch.results.drain(..));
    if end.is_none() {
        let _ = link.out.try_send(frame(Send::Goodbye(v1::Goodbye {})));
    }
    end
}

/// Results that go into the next frame of completions.
#[derive(Default)]
struct Batch {
    results: Vec<Ended>,
    /// The deadline for sending the batch. Counts from the first result.
    until: Option<Instant>,
}

impl Batch {
    /// Waits until there are `due` results, or until the first one has waited for [`COMPLETIONS_WAIT`]. Safe to cancel: the next call keeps
    /// the results and the deadline.
    async fn gather(&mut self, ended: &mut mpsc::Receiver<Ended>, due: usize) {
        if self.results.is_empty() {
            ended.recv_many(&mut self.results, RESULTS_MAX).await;
            self.until = Some(Instant::now() + COMPLETIONS_WAIT);
        }
        let until = self.until.unwrap_or_else(Instant::now);
        while self.results.len() < due {
            let free_slots = RESULTS_MAX - self.results.len();
            match tokio::time::timeout_at(until, ended.recv_many(&mut self.results, free_slots)).await {
                Ok(count) if count > 0 => {}
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::running::Goal;
    use farshore_wire::v1::completion::Result as Done;
    use futures::FutureExt;

    fn result() -> Ended {
        (Goal::of(&v1::Lease::default()), Done::Deleted(true))
    }

    #[tokio::test]
    async fn half_of_the_results_leave_at_once_and_other_events_do_not_make_the_rest_wait_longer() {
        let (sender, mut ended) = mpsc::channel(RESULTS_MAX);
        let mut batch = Batch::default();
        let finish = |count: usize| (0..count).for_each(|_| sender.try_send(result()).unwrap());
        finish(8);
        assert!(batch.gather(&mut ended, 8).now_or_never().is_some(), "half of sixteen tasks");
        batch.results.clear();
        finish(7);
        assert!(batch.gather(&mut ended, 8).now_or_never().is_none(), "one more may come");
        let until = batch.until;
        assert!(batch.gather(&mut ended, 8).now_or_never().is_none());
        assert_eq!((batch.results.len(), batch.until), (7, until));
        batch.gather(&mut ended, 8).await;
        assert!(Some(Instant::now()) >= until, "the first result has waited long enough");
    }
}
