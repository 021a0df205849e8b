//! The background work of a cluster's leader, as `farshore-mirror` does it: gossip, the tail, and the steps of a handover.

use super::world::{CLUSTERS, World, id};
use super::{Checked, Fault};
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_primary::handover::steps::{self, Promotion, Step, StepInputs};
use farshore_primary::handover::{Recorder, losses};
use farshore_primary::{Proposal, handover, newest_lineage};
use farshore_syncer::LocalOp;
use farshore_types::loss::LossRecord;
use farshore_types::{Chain, EpochId, LogIndex, Role};
use farshore_wire::handover::{At, Failover};

/// A leader's memory.
#[derive(Default)]
pub struct Leader {
    pub order: Option<Failover>,
    /// With the chain at the end of its tail.
    pub recording: Option<(Recorder, Chain)>,
    /// The last entry that it has heard a primary commit.
    heard: Option<(EpochId, LogIndex)>,
    voided: Vec<EpochId>,
}

impl Leader {
    pub fn is_busy(&self) -> bool {
        self.order.is_some() || self.recording.is_some()
    }
}

impl World {
    /// Tells other clusters the newest lineage, and the last void attempt.
    pub fn gossip(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let lineage = newest_lineage(kv)?;
        for other in (0..CLUSTERS).filter(|other| *other != at) {
            if !self.reaches(at, other) || (!self.is_calm && self.dice.chance(200)) {
                continue;
            }
            if self.clusters[other].role == Role::Frozen {
                self.clusters[other].leader.voided.extend(handover::standing(kv, id(at))?.voided);
            }
            if self.clusters[other].read(|theirs| handover::is_news(theirs, id(other), &lineage))? {
                self.propose(other, Proposal::Follow { lineage: lineage.clone() });
            }
        }
        Ok(())
    }

    /// The primary that this cluster follows, if it answers.
    pub fn upstream(&self, at: usize) -> Option<usize> {
        let cluster = &self.clusters[at];
        let primary = usize::from(cluster.knows.epoch.cluster.0);
        let follows = cluster.role == Role::Mirror && cluster.leader.order.is_none();
        (follows && self.reaches(at, primary) && self.clusters[primary].role.is_primary()).then_some(primary)
    }

    /// A mirror takes some entries, or a snapshot, and exchanges floors with its primary.
    pub fn tail(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let Some(primary) = self.upstream(at) else { return Ok(()) };
        let (theirs, cursor) = (self.clusters[primary].head(), self.clusters[at].head().index);
        if theirs.rank != self.clusters[at].knows {
            let lineage = self.clusters[primary].read(farshore_meta::header)?.lineage;
            self.propose(at, Proposal::Follow { lineage });
            return Ok(());
        }
        if let Some(fork) = handover::fork(kv)? {
            let is_ready = fork < farshore_meta::lowest_reachable(kv)? && losses::is_recorded(kv, fork)?;
            return if is_ready { self.take_snapshot(at, primary) } else { Ok(()) };
        }
        if cursor < theirs.index && !self.clusters[primary].can_read(cursor.next())? {
            return self.take_snapshot(at, primary);
        }
        self.clusters[at].leader.heard = Some((theirs.rank.epoch, theirs.index));
        for next in (cursor.0 + 1..=theirs.index.0).take(self.portion(16)) {
            let entry = self.clusters[primary].log[next as usize].clone();
            let (index, previous, epoch) = (entry.index, entry.previous, entry.rank.epoch);
            self.propose(at, Proposal::Mirrored { index, previous, epoch, canonical: entry.canonical.clone() });
        }
        self.tell_floors(at, primary)?;
        self.tell_floors(primary, at)
    }

    /// A mirror reports its own floor, and a primary all that it knows (law 14).
    fn tell_floors(&mut self, from: usize, to: usize) -> Checked {
        let sender = &self.clusters[from];
        let lineage = sender.read(farshore_meta::header)?.lineage;
        let mut news = vec![];
        for of in (0..CLUSTERS).filter(|of| *of == from || (*of != to && sender.role.is_primary())) {
            let known = |kv: &dyn KvRead| farshore_syncer::binding_floor(kv, id(of), &lineage);
            let floor = sender.read(|kv| if of == from { farshore_syncer::floor(kv, &lineage) } else { known(kv) })?;
            if floor > self.clusters[to].read(known)? {
                news.push((id(of), floor, lineage.clone()));
            }
        }
        if !news.is_empty() {
            self.propose(to, Proposal::Local(LocalOp::KnownFloors(news)));
        }
        Ok(())
    }

    fn take_snapshot(&mut self, at: usize, primary: usize) -> Checked {
        if !self.clusters[at].has_proposals() {
            let proposals = self.clusters[primary].read(|kv| snapshot_of(kv, self.dice.id()))?;
            proposals.into_iter().for_each(|proposal| self.propose(at, proposal));
        }
        Ok(())
    }

    /// Takes the next step of a handover. It does not wait for earlier proposals, so steps come late and twice.
    pub fn lead(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        if self.clusters[at].leader.recording.is_some() {
            return self.record(at, kv);
        }
        let order = self.clusters[at].leader.order;
        let step = match order {
            Some(order) => self.promotion_step(at, kv, order)?,
            None => steps::due(kv, id(at), &self.seen(at))?,
        };
        match step {
            Some(Step::Propose(proposal)) => self.propose(at, proposal),
            Some(Step::Start(proposal)) => {
                let drains = farshore_meta::header(kv)?.frozen.is_some_and(|freeze| freeze.to == id(at) && !freeze.allow_behind);
                if order.map_or(drains, |order| order.at == At::Data) {
                    self.oracle.starts_with_data.push(proposal.clone());
                }
                self.propose(at, proposal);
            }
            Some(Step::Record { after }) => {
                let head = self.clusters[at].head();
                let leader = &mut self.clusters[at].leader;
                let heard = leader.heard.filter(|(epoch, _)| *epoch == head.rank.epoch).map(|(_, index)| index);
                leader.recording = Some((Recorder::new(kv, after, heard)?, head.chain));
                self.report.say(at, format_args!("records above {after} up to {head}, and has heard of {heard:?}"));
            }
            None => {}
        }
        Ok(())
    }

    fn promotion_step(&mut self, at: usize, kv: &dyn KvRead, order: Failover) -> Checked<Option<Step>> {
        match steps::promotion(kv, id(at), order, order.above.failovers + 1, self.now, None)? {
            Promotion::Next(step) => return Ok(Some(step)),
            Promotion::Refused(why) => self.report.say(at, format_args!("is not promoted: {why}")),
            Promotion::Done => {}
        }
        self.clusters[at].leader.order = None;
        Ok(None)
    }

    fn seen(&self, at: usize) -> StepInputs {
        // A freeze is the last entry of its epoch.
        let head = self.clusters[at].head();
        let frozen_us = self.now.0 - head.time.0;
        let mut voided = self.clusters[at].leader.voided.clone();
        if self.fault == Some(Fault::ThawByTimeout) && frozen_us > steps::DRAIN_US {
            voided.push(head.rank.epoch);
        }
        StepInputs { time: self.now, hears_primary: self.upstream(at).is_some(), frozen_us, voided, whole: None }
    }

    /// Records a few entries, so that crashes fall into the middle of a tail. Gives up if the state has moved.
    fn record(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let head = self.clusters[at].head().chain;
        let recording = self.clusters[at].leader.recording.take();
        let Some((mut recorder, _)) = recording.filter(|(_, end)| *end == head) else { return Ok(()) };
        let wanted = recorder.wants();
        let records = match wanted {
            Some((after, last)) => {
                let cluster = &self.clusters[at];
                let mut entries = vec![];
                for entry in cluster.log[after.0 as usize + 1..=last.0 as usize].iter().rev().take(self.portion(12)) {
                    if !cluster.can_read(entry.index)? {
                        break;
                    }
                    entries.push(farshore_meta::decode_entry(&entry.canonical)?);
                }
                entries.reverse();
                recorder.read(kv, &entries)?
            }
            None => vec![LossRecord::Tail(recorder.finish())],
        };
        recorder.proposals(records).into_iter().for_each(|proposal| self.propose(at, proposal));
        self.clusters[at].leader.recording = wanted.is_some().then_some((recorder, head));
        Ok(())
    }
}

/// The entries that replace a mirror's shared state by this one.
fn snapshot_of(kv: &dyn KvRead, snapshot: [u8; 16]) -> Result<[Proposal; 3], StorageError> {
    let farshore_meta::Header { index, chain, lineage, .. } = farshore_meta::header(kv)?;
    let rows = kv.scan(Space::Shared, &[], None)?.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())));
    Ok([
        Proposal::ResetBegin { snapshot, index, chain, digest: farshore_meta::digest(kv)?, lineage },
        Proposal::ResetRows { snapshot, rows: rows.collect::<Result<Vec<_>, StorageError>>()? },
        Proposal::ResetCommit { snapshot },
    ])
}
