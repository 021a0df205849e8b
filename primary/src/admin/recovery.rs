//! Answers the calls of `farshore node recover`, which reach a node that has no leader (decision 0099).
//!
//! A recovery has two steps. This node becomes the only member of its cluster, in a Raft term of a new generation. Then it fails over to
//! itself, by the order that [`unfinished_recovery`] derives from that term, also after a restart.

use super::{Admin, Failure};
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::types::{Entry, EntryPayload, LogId};
use crate::consensus::raft::{Member, stored};
use crate::consensus::voting::VotingState;
use crate::machine::apply::{ApplyContext, apply};
use crate::machine::local;
use crate::machine::store::SharedStore;
use crate::replicate::handover::{self, slots, unfinished_recovery};
use farshore_meta::kv::Store;
use farshore_types::RaftIndex;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, MemberView};
use farshore_wire::recovery::{GENERATION_MAX, Survivor};
use std::error::Error;

/// Bytes of the log that one read returns.
const READ_BYTES: usize = 4 << 20;

impl Admin<'_> {
    /// Says what a recovery from this node would keep. Changes nothing.
    pub(super) async fn survivor(&self) -> Result<Survivor, Failure> {
        let mut others = self.consensus.other_members();
        others.sort_by(|one, other| one.name.cmp(&other.name));
        let asked = others.iter().map(|other| self.peers.standing_at(other.id, &other.address));
        let answers = futures::future::join_all(asked).await;
        others.iter_mut().zip(answers).for_each(|(other, answer)| other.answers = Some(answer.is_ok()));
        let has_vote = self.healing.voting_state() == VotingState::Member;
        let votes = self.own_member()?.voter;
        let voters = others.iter().filter(|other| other.voter);
        let answering = voters.clone().filter(|other| other.answers == Some(true)).count() + usize::from(votes && has_vote);
        let has_majority = 2 * answering > voters.count() + usize::from(votes);
        // A cluster that works applies its log by itself, and must not wait for a replay. A sole member may have just started
        // in the middle of its recovery, and not have applied anything yet.
        let through = if has_majority && !others.is_empty() { RaftIndex(0) } else { stored(self.kept_entry()?.index) };
        let (store, log, generation) = (self.state.store().clone(), self.log.clone(), self.consensus.generation());
        let own = ApplyContext { cluster: self.config.cluster, machine: self.config.machine };
        let zone = self.config.zone();
        let (done, replayed) = tokio::sync::oneshot::channel();
        self.host.run(Box::new(move || {
            drop(done.send(replay(&store, &*log, (zone, own), through, generation).map_err(|error| error.to_string())));
        }));
        let replayed = replayed.await.unwrap_or_else(|_| Err("the thread that reads its log died".to_owned()));
        let survivor = replayed.map_err(|why| self.not_recovered(&why))?;
        Ok(Survivor { others, has_majority, ..survivor })
    }

    /// Makes this node a cluster of its own in this generation, which the caller has claimed. Answers `NotYet` until its epoch has begun.
    pub(super) async fn recover(&self, generation: u32) -> Result<AdminAnswer, Failure> {
        let _one_at_a_time = self.operators.recovering.lock().await;
        if !(1..=GENERATION_MAX).contains(&generation) {
            return Err(self.not_recovered(&format!("a generation is from 1 to {GENERATION_MAX}, not {generation}")));
        }
        let is_begun = self.consensus.generation() == generation;
        let order = self.state.read(|kv| unfinished_recovery(kv, self.config.cluster, generation))?;
        if is_begun && order.is_none() {
            return Ok(AdminAnswer::Done);
        }
        if !is_begun || !self.consensus.other_members().is_empty() {
            self.check_recovery(generation, is_begun).await?;
            tracing::warn!(generation, "an operator makes this node the only member of its cluster");
            let own = self.own_member()?;
            let forced = self.consensus.force_sole_member(generation, self.kept_entry()?, Member::new(&own.name, &own.address));
            forced.await.map_err(|why| Failure::NotYet(format!("{} is not the only member yet: {why}", own.name)))?;
        }
        self.state.or_stop(self.healing.give_up())?;
        let refusal = self.observations.handover().refusal.clone().filter(|(refused, _)| Some(*refused) == order);
        let why = refusal.map(|(_, why)| format!(": {why}")).unwrap_or_default();
        Err(Failure::NotYet(format!("{} has not started its epoch yet{why}", self.config.name)))
    }

    async fn check_recovery(&self, generation: u32, is_begun: bool) -> Result<(), Failure> {
        let survivor = self.survivor().await?;
        // Once the term has changed, the former members are of no use any more.
        let objection = match survivor.standing.obstacle() {
            _ if is_begun => None,
            _ if survivor.has_majority => Some("a majority of its cluster answers"),
            _ if generation <= survivor.highest_generation => Some("another recovery has taken this generation"),
            obstacle => obstacle,
        };
        objection.map_or(Ok(()), |why| Err(self.not_recovered(why)))
    }

    fn not_recovered(&self, why: &str) -> Failure {
        Failure::Message(format!("no cluster can be made from {}: {why}", self.config.name))
    }

    fn own_member(&self) -> Result<MemberView, Failure> {
        let own = self.consensus.members().into_iter().find(|member| member.id == self.config.id.0);
        own.ok_or_else(|| self.not_recovered("its directory has no state in which it is a member"))
    }

    /// The last entry that a recovery keeps. Any entry of a follower's log may have been acknowledged. A node that still leads knows
    /// that it has acknowledged nothing above what it has applied, and a later leader may have replaced those entries.
    fn kept_entry(&self) -> Result<LogId, Failure> {
        let (progress, applied) = (self.consensus.progress(), self.state.read(local::applied)?.log_id);
        let as_leader = applied.filter(|applied| progress.leads && applied.leader_id == progress.vote.leader_id);
        let last = self.state.or_stop(self.healing.last_log_id())?;
        as_leader.or(last.max(applied)).ok_or_else(|| self.not_recovered("its log is empty"))
    }
}

/// Applies the log up to `through` in a transaction that is then discarded. After a reboot the state is only that of a checkpoint, and
/// without a leader nothing else applies the rest.
fn replay(
    store: &SharedStore,
    log: &dyn RaftLog,
    (zone, own): (ZoneId, ApplyContext),
    through: RaftIndex,
    generation: u32,
) -> Result<Survivor, Box<dyn Error>> {
    let mut kv = store.write()?;
    let mut next = stored(local::applied(&*kv)?.log_id.map_or(0, |applied| applied.index + 1));
    while next <= through {
        let records = log.read(next, through, READ_BYTES)?;
        if records.first().is_none_or(|(index, _)| *index != next) {
            return Err(format!("its log lacks entry {next}").into());
        }
        for (index, bytes) in records {
            if let EntryPayload::Normal(payload) = postcard::from_bytes::<Entry>(&bytes)?.payload {
                apply(&mut *kv, own, index, &payload.0, None)?;
            }
            next = RaftIndex(index.0 + 1);
        }
    }
    let header = farshore_meta::header(&*kv)?;
    let (mut standing, mut volume) = (handover::standing(&*kv, own.cluster)?, farshore_meta::volume(&*kv)?);
    // A zone that a failover has taken away has neither a record nor a roster. Its group has its losses, and serves when it is added again.
    if volume.is_none() && !zone.is_first() {
        (volume, standing.roster) = (local::home_volume(&*kv)?, vec![own.cluster]);
    }
    Ok(Survivor {
        standing,
        time: header.time,
        volume: volume.ok_or("it has no volume")?,
        others: vec![],
        has_majority: false,
        generation,
        is_unfinished: unfinished_recovery(&*kv, own.cluster, generation)?.is_some(),
        highest_generation: slots::highest_generation(&header, local::counters(&*kv)?).max(generation),
    })
}
