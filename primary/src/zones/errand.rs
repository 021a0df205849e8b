//! What a leader gets done in other zones because its own state asks for it. `errands` starts each.
//!
//! An errand may fail, be repeated, or be run by a deposed leader at any step. It reads and commits only in the epoch in which it began.

use super::answers::refused;
use super::link::unexpected;
use super::messages::{Answer, Call, Request};
use crate::ProposeError;
use crate::raft::types::Response;
use crate::replicate::shared_log::SharedLog;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{Header, WaitingRequest};
use farshore_types::zone::{Premise, Tally, ZoneChange, ZoneId};
use farshore_types::{Control, Ino, LogIndex, Rank, SessionId, SharedBody};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Most quotas or tops in one entry.
pub(super) const PAGE: usize = 128;
/// The pause between two questions whether another zone has done something.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(50);

pub(super) type Done<T = ()> = Result<T, ProposeError>;

#[derive(Clone)]
pub(crate) struct Errand {
    pub(super) log: Arc<SharedLog>,
    pub(super) header: Header,
}

/// The errands.
impl Errand {
    /// Ends the hold of an ended session. All zones refuse such a session, so whether the top has its junction no longer changes.
    pub(super) async fn settle(self, top: Ino, session: SessionId, above: ZoneId) -> Done {
        let has_junction = self.whether(above, Request::HasJunction(top)).await?;
        self.commit(self.header.zone(), ZoneChange::Settle { top, session, has_junction, after: self.header.index }).await
    }

    /// Establishes or checks the premise of a waiting request.
    pub(super) async fn confirm(self, request: WaitingRequest) -> Done {
        let WaitingRequest { session, since, premise: Some((top, premise)), .. } = request else { return Ok(()) };
        let zone = match premise {
            Premise::Carried(carry) => return Box::pin(self.carry((session, since), carry)).await,
            Premise::Junction { above, .. } => above,
            _ => self.locate(self.header.zone(), top, Ino::ROOT).await?.map_or(self.header.zone(), |found| found.zone),
        };
        let holds = if let Premise::Anchored(anchors) = premise {
            let is_same = |request: &WaitingRequest| (request.session, request.since) == (session, since);
            let tops = |kv: &dyn KvRead| {
                Ok(Vec::from_iter(farshore_meta::waiting_requests(kv)?.iter().any(is_same).then_some((top, anchors))))
            };
            self.anchor(zone, tops).await.map(|()| true)?
        } else if let Premise::Branch(branch, anchors) = premise {
            self.whether(zone, Request::Commit(ZoneChange::AnchorBranch { top, session, branch, anchors })).await?
        } else {
            self.whether(zone, Request::Holds { session, top, premise }).await?
        };
        self.commit(self.header.zone(), ZoneChange::Confirm { session, since, holds }).await
    }

    /// Gives the tops below a directory their anchors, and waits until those below them have them too.
    pub(super) async fn announce(self, directory: Ino, since: LogIndex) -> Done {
        let mut by_zone = BTreeMap::<ZoneId, Vec<Ino>>::new();
        self.read(|kv| {
            for top in farshore_meta::junctions_below(kv, directory)? {
                by_zone.entry(farshore_meta::forward_of(kv, top)?.unwrap_or_default()).or_default().push(top);
            }
            Ok(())
        })?;
        // Each zone is told by itself, so a dead one keeps no token out of the others.
        let zones = Vec::from_iter(by_zone.iter().map(|(zone, tops)| self.announce_in(*zone, tops)));
        futures::future::join_all(zones).await.into_iter().collect::<Done>()?;
        self.commit(self.header.zone(), ZoneChange::Announced { directory, since }).await
    }

    async fn announce_in(&self, zone: ZoneId, tops: &[Ino]) -> Done {
        for page in tops.chunks(PAGE) {
            self.anchor(zone, |kv| farshore_meta::anchors_above(kv, page)).await?;
        }
        for page in tops.chunks(PAGE) {
            while !self.whether(zone, Request::AreAnnounced(page.to_vec())).await? {
                self.log.link.host.sleep(ASK_AGAIN).await;
                self.log.link.prove_lead().await?;
            }
        }
        Ok(())
    }

    /// The anchors are read after the other zone has named its index. So they are at least as new as any that it had by then.
    async fn anchor(&self, zone: ZoneId, tops: impl FnOnce(&dyn KvRead) -> Result<Vec<(Ino, Vec<Ino>)>, StorageError>) -> Done {
        let after = match self.ask(zone, Request::Index).await? {
            Answer::Index(index) => index,
            other => return Err(unexpected(&other)),
        };
        self.log.link.prove_lead().await?;
        self.commit(zone, ZoneChange::Anchor { after, tops: self.read(tops)? }).await
    }

    /// Tells zone 0 what it does not know about this zone's quotas, and records what the other zones use.
    pub(crate) async fn tally(self) -> Done {
        let statements = match self.ask(ZoneId::FIRST, Request::Statements(self.header.zone())).await? {
            Answer::Statements(statements) => statements,
            other => return Err(unexpected(&other)),
        };
        let debtors = statements.iter().filter_map(|(target, statement)| Some((*target, statement.debtor?)));
        self.log.link.observations.zones.lock().errands.debtors = debtors.collect();
        let tally = self.read(|kv| farshore_meta::tally(kv, &statements))?;
        for page in tally.lines.chunks(PAGE) {
            self.commit(ZoneId::FIRST, ZoneChange::Tally(Tally { lines: page.to_vec(), ..tally })).await?;
        }
        for page in self.read(|kv| farshore_meta::news_from_elsewhere(kv, &statements))?.chunks(PAGE) {
            self.commit(self.header.zone(), ZoneChange::Elsewhere(page.to_vec())).await?;
        }
        Ok(())
    }
}

/// Their requests.
impl Errand {
    pub(crate) fn new(log: Arc<SharedLog>) -> Result<Errand, crate::Stopped> {
        Ok(Errand { header: log.link.state.header()?, log })
    }

    /// Whether an inode of any zone lies at or below the directory `root`.
    pub(crate) async fn is_within(&self, ino: Ino, root: Ino) -> Done<bool> {
        Ok(self.locate(self.header.zone(), ino, root).await?.is_some())
    }

    /// How often the way to `root` changes its zone for what was removed from a directory of another zone. The way may lead through the trash
    /// of several zones. `None` unless the directory lies at or below `root`, or was removed from there.
    pub(crate) async fn crossings(&self, mut directory: Ino, root: Ino) -> Done<Option<u32>> {
        let mut passed = std::collections::BTreeSet::new();
        while passed.insert(directory) {
            if self.is_within(directory, root).await? {
                return Ok(Some(passed.len() as u32));
            }
            let Some(found) = self.locate(self.header.zone(), directory, Ino::ROOT).await? else { break };
            match self.ask(found.zone, Request::RemovedFrom(directory)).await? {
                Answer::Top(Some((above, _))) => directory = above,
                Answer::Top(None) => break,
                other => return Err(unexpected(&other)),
            }
        }
        Ok(None)
    }

    pub(super) fn epoch(&self) -> Rank {
        self.header.lineage.rank()
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Done<T> {
        let in_epoch =
            |kv: &dyn KvRead| (farshore_meta::header(kv)?.lineage.rank() == self.epoch()).then(|| read(kv)).transpose();
        self.log.link.state.read(in_epoch)?.ok_or_else(|| refused("its epoch has ended"))
    }

    pub(super) async fn ask(&self, zone: ZoneId, request: Request) -> Done<Answer> {
        if zone == self.header.zone() {
            Box::pin(self.serve(request)).await
        } else {
            Box::pin(self.log.link.call(zone, &Call::InEpoch(self.epoch(), request))).await
        }
    }

    pub(super) async fn whether(&self, zone: ZoneId, request: Request) -> Done<bool> {
        match self.ask(zone, request).await? {
            Answer::Whether(answer) => Ok(answer),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn commit(&self, zone: ZoneId, change: ZoneChange) -> Done {
        self.whether(zone, Request::Commit(change)).await?.then_some(()).ok_or_else(|| refused("another change has come first"))
    }

    /// Answers for this zone.
    pub(super) async fn serve(&self, request: Request) -> Done<Answer> {
        match request {
            Request::Commit(change) => self.commit_here(change).await.map(Answer::Whether),
            Request::HasJunction(top) => self.read_proven(|kv| farshore_meta::has_junction(kv, top)).await.map(Answer::Whether),
            Request::Holds { session, top, premise } => {
                self.read_proven(|kv| farshore_meta::premise_holds(kv, session, top, &premise)).await.map(Answer::Whether)
            }
            Request::RemovedFrom(ino) => self.read_proven(|kv| farshore_meta::removed_from(kv, ino)).await.map(Answer::Top),
            Request::Claim(slice, claim) => self.weigh(slice, claim).await.map(Answer::Bytes),
            Request::Index => Ok(Answer::Index(self.header.index)),
            Request::AreAnnounced(tops) => {
                let open = self.read_proven(farshore_meta::unannounced).await?;
                Ok(Answer::Whether(!tops.iter().any(|top| open.contains_key(top))))
            }
            Request::Statements(zone) => self.read_proven(|kv| farshore_meta::statements(kv, zone)).await.map(Answer::Statements),
            Request::Place { ino, root } => {
                self.read_proven(|kv| farshore_meta::place_of(kv, ino, root)).await.map(Answer::Place)
            }
            Request::TopAbove(ino) => {
                // A third zone takes no part in a transfer, and may not have heard yet where its junction has gone.
                self.log.link.catch_up(&self.log).await?;
                self.read_proven(|kv| farshore_meta::top_above(kv, ino)).await.map(Answer::Top)
            }
            Request::Subdirectories { directory, from, outside } => self
                .read_proven(|kv| farshore_meta::subdirectories(kv, directory, &from, outside))
                .await
                .map(Answer::Subdirectories),
            Request::Step { number, change } => self.serve_step(number, change).await,
            Request::Cargo { number, from } => self.serve_cargo(number, &from).await,
            Request::SnapshotProgress(snapshot) => self.serve_progress(snapshot).await,
            Request::CopyTops { snapshot, above, tops } => self.serve_copies(snapshot, above, tops).await,
            Request::Fates(branches) => self
                .read_proven(|kv| branches.iter().map(|branch| farshore_meta::branch_fate(kv, branch)).collect())
                .await
                .map(Answer::Fates),
            Request::Sample { measure, from } => self.serve_sample(measure, from),
            Request::IsPinned(directory) => self.read(|kv| farshore_meta::is_pinned(kv, directory)).map(Answer::Whether),
        }
    }

    pub(super) async fn read_proven<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Done<T> {
        self.log.link.prove_lead().await?;
        self.log.link.learn_decision(&self.log).await?;
        self.read(read)
    }

    pub(super) async fn commit_here(&self, change: ZoneChange) -> Done<bool> {
        let link = &self.log.link;
        link.check_open()?;
        let response = link.submit_in_cut(&self.log, &self.header, SharedBody::Control(Control::Zone(change))).await?.await?;
        link.observations.zones.wake.notify_one();
        Ok(matches!(response, Response::Shared { outcomes, .. } if outcomes.iter().all(Result::is_ok)))
    }
}
