//! Answers a mirror's requests for marks, and sends it recalls (law 34). This runs beside the loop that sends the entries, so that neither
//! waits for the other.

use super::{Feed, refused};
use crate::machine::state::Stopped;
use crate::plant::{self, PromiseFault};
use crate::serve::promises::FeedId;
use farshore_types::{LogIndex, Rank, Role};
use farshore_wire::v1::{
    self, ChangelogFrame, TailFrame, TailRefused, changelog_frame::Frame as Out, tail_frame::Frame as In,
    tail_refused::Kind as Why,
};
use std::time::Duration;
use tokio::sync::mpsc;

/// Most requests that wait for their mark. A further one is dropped, and the mark of a later one serves in its place (law 27).
const REQUESTS_MAX: usize = 64;
/// Most directories that one mark promises. The mirror asks again for the others.
const PROMISED_MAX: usize = 2 * crate::serve::promises::DIRECTORIES_MAX;

impl Feed {
    /// Why this node must not answer as the primary of this epoch now; `None` if it may (law 19).
    pub(crate) fn closed(&self, epoch: Rank) -> Option<&'static str> {
        let now = self.host.boot_us();
        let own = self.peers.closed(now, epoch).or_else(|| self.observations.handover().gate.closed(now, epoch));
        own.or_else(|| self.observations.zones.closed(self.config.zone(), now, epoch))
    }

    /// Proves that, at some time after the call began, no other node could answer a change.
    pub(crate) async fn proves_primary(&self) -> Result<bool, Stopped> {
        if self.consensus.prove_lead().await.is_err() {
            return Ok(false);
        }
        let tenure = self.state.tenure()?;
        Ok(tenure.role == Role::Primary && self.closed(tenure.rank).is_none())
    }

    /// Serves the frames about marks and promises, and passes the others on to `reports`, which is closed when the mirror has gone.
    /// `failovers` is the count with which the stream began.
    pub(super) async fn serve_marks(
        &self,
        (feed, failovers): (FeedId, u32),
        mut input: mpsc::Receiver<TailFrame>,
        reports: mpsc::Sender<TailFrame>,
        output: &mpsc::Sender<ChangelogFrame>,
    ) -> Result<(), TailRefused> {
        let (requests, mut queued) = mpsc::channel(REQUESTS_MAX);
        let hear = async {
            while let Some(frame) = input.recv().await {
                let reached = match frame.frame {
                    Some(In::Reached(reached)) => reached,
                    Some(In::MarkRequest(request)) => {
                        let reached = v1::Reached { applied: request.applied, recall: 0 };
                        let _ = requests.try_send(request);
                        reached
                    }
                    other => {
                        // The send fails only if the stream is ending.
                        let _ = reports.send(TailFrame { frame: other }).await;
                        continue;
                    }
                };
                if self.state.tenure()?.rank.failovers != failovers {
                    return Err(refused(Why::Fenced, "the volume has changed hands"));
                }
                self.registry.reached(feed, reached);
            }
            drop(reports);
            std::future::pending::<Result<(), TailRefused>>().await
        };
        tokio::select! {
            biased;
            ended = hear => ended,
            ended = self.send_marks(feed, &mut queued, output) => ended.map_err(TailRefused::from),
        }
    }

    /// Sends marks and recalls until the mirror has gone. One task sends both, so a recall never overtakes the mark that gave its promise.
    async fn send_marks(
        &self,
        feed: FeedId,
        queued: &mut mpsc::Receiver<v1::MarkRequest>,
        output: &mpsc::Sender<ChangelogFrame>,
    ) -> Result<(), Stopped> {
        let (mut last, mut requests) = (v1::Recall::default(), Vec::new());
        loop {
            let news = self.registry.far_news.notified();
            let mut frames = vec![];
            if let Some(recall) = self.registry.grantor(|grantor, _| grantor.next_recall(feed, &last)) {
                (last.serial, last.index) = (recall.serial, recall.index);
                frames.push(Out::Recall(recall));
                requests.extend(std::iter::from_fn(|| queued.try_recv().ok()).take(REQUESTS_MAX));
            } else {
                tokio::select! {
                    biased;
                    taken = queued.recv_many(&mut requests, REQUESTS_MAX) => if taken == 0 { return Ok(()) },
                    () = news => {}
                }
            }
            if !requests.is_empty() {
                frames.push(Out::Mark(self.mark(feed, std::mem::take(&mut requests)).await?));
            }
            for frame in frames {
                if output.send(ChangelogFrame { frame: Some(frame) }).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// Answers these requests with one mark.
    async fn mark(&self, feed: FeedId, requests: Vec<v1::MarkRequest>) -> Result<v1::Mark, Stopped> {
        let stamp = requests.last().map_or(0, |request| request.stamp);
        let too_early = plant::has(PromiseFault::MarkBeforePromise).then(|| self.state.header()).transpose()?;
        if !plant::has(PromiseFault::RenewalUnproven) && !self.proves_primary().await? {
            return Ok(v1::Mark { stamp, ..v1::Mark::default() });
        }
        let wanted: Vec<u64> = requests.into_iter().flat_map(|request| request.directories).take(PROMISED_MAX).collect();
        // A leader cannot hold back the replies of other zones, into which a new name may lead.
        let renewed = match self.state.header()?.zones.is_none() {
            true => self.registry.grantor(|grantor, now| grantor.renew(feed, &wanted, now)),
            false => v1::Mark::default(),
        };
        // The grantor hears of an entry after its transaction. So an entry that it has heard of before the promise is in this index.
        let index = too_early.map_or_else(|| self.state.header(), Ok)?.index;
        self.registry.grantor(|grantor, _| grantor.hurry(feed.cluster, index));
        self.registry.far_news.notify_waiters();
        if renewed.series != 0 {
            self.registry.needs_ticks.notify_one();
        }
        Ok(v1::Mark { stamp, index: Some(index.0), ..renewed })
    }

    /// Lets entries gather for `pause`, but no longer than until somebody waits for an entry after `cursor`.
    pub(super) async fn gather(&self, feed: FeedId, cursor: LogIndex, pause: Duration) {
        let hurried = async {
            loop {
                let news = self.registry.far_news.notified();
                if self.registry.grantor(|grantor, _| grantor.urgent(feed.cluster)) > cursor {
                    return;
                }
                news.await;
            }
        };
        self.host.timeout(pause, hurried).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{ClusterId, Control, Ino, Op, RegionId, SharedBody};
    use futures::FutureExt;
    use std::sync::atomic::Ordering;

    const EU: ClusterId = ClusterId(1);

    fn request() -> Vec<v1::MarkRequest> {
        vec![v1::MarkRequest { stamp: 7, directories: vec![Ino::ROOT.0], applied: 0 }]
    }

    #[tokio::test]
    async fn law_34_a_mark_covers_what_was_applied_while_its_promise_was_given() {
        for (fault, is_covered) in [(Some(PromiseFault::MarkBeforePromise), false), (None, true)] {
            plant::set_promise_fault(fault);
            let (node, consensus) = fake::node(0);
            fake::write(&node, fake::volume(), RegionId(0), 1).await;
            let proof = consensus.proof.lock().await;
            let mut mark = std::pin::pin!(node.feed.mark(node.registry.open_feed(EU, "eu"), request()));
            assert!(mark.as_mut().now_or_never().is_none());
            fake::ask(&node, 4, Op::Unlink { parent: Ino::ROOT, name: b"f".to_vec() }).await;
            drop(proof);
            let mark = mark.await.unwrap();
            assert_eq!((mark.stamp, mark.directories), (7, vec![Ino::ROOT.0]));
            assert_eq!(mark.index == Some(node.state.header().unwrap().index.0), is_covered);
        }
    }

    #[tokio::test]
    async fn law_34_a_deposed_or_frozen_primary_gives_no_mark_and_renews_nothing() {
        let (node, consensus) = fake::node(0);
        fake::write(&node, fake::volume(), RegionId(0), 1).await;
        let (feed, nothing) = (node.registry.open_feed(EU, "eu"), v1::Mark { stamp: 7, ..v1::Mark::default() });
        consensus.leads.store(false, Ordering::Relaxed);
        assert_eq!(node.feed.mark(feed, request()).await, Ok(nothing.clone()));
        plant::set_promise_fault(Some(PromiseFault::RenewalUnproven));
        assert_ne!(node.feed.mark(feed, request()).await.unwrap().series, 0);
        plant::set_promise_fault(None);
        consensus.leads.store(true, Ordering::Relaxed);
        assert_ne!(node.feed.mark(feed, request()).await.unwrap().series, 0);
        let freeze = Control::Freeze(farshore_types::Freeze { to: EU, allow_behind: false });
        node.propose_shared(SharedBody::Control(freeze)).await.unwrap();
        assert_eq!((node.state.role(), node.feed.mark(feed, request()).await), (Ok(Role::Frozen), Ok(nothing)));
    }

    #[tokio::test]
    async fn entries_gather_only_until_somebody_waits_for_one() {
        let (node, _) = fake::node(0);
        let feed = node.registry.open_feed(EU, "eu");
        let mut gather = std::pin::pin!(node.feed.gather(feed, LogIndex(5), Duration::from_secs(3600)));
        for (index, ends) in [(5, false), (6, true)] {
            node.registry.grantor(|grantor, _| grantor.hurry(EU, LogIndex(index)));
            node.registry.far_news.notify_waiters();
            assert_eq!(gather.as_mut().now_or_never().is_some(), ends);
        }
    }
}
