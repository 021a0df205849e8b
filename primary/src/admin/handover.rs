//! Answers the calls about switchover and failover, from operators and from other clusters.

use super::sessions::recorded;
use super::{Admin, Failure, accepted};
use crate::machine::losses;
use crate::machine::proposal::Proposal;
use crate::replicate::handover::Recorder;
use crate::replicate::handover::steps::{self, Promotion};
use crate::replicate::handover::{self, FailoverRequest, LEASE_US, history, notices};
use crate::replicate::observe::SILENT_US;
use farshore_types::loss::LossRecord;
use farshore_types::{
    ClusterId, Control, EpochId, Freeze, Lineage, LogIndex, LogTime, Role, SharedBody, SharedEntry, VolumeRecord,
};
use farshore_wire::admin::{AdminAnswer, ClusterStatus, SESSIONS_SHOWN};
use farshore_wire::handover::{At, Failover, HandoverCall, KEEPS_ALL, LeaderStanding, Preview, Standing};
use std::time::Duration;

/// Time limit of a preview, in microseconds. After it the counts are lower bounds.
const PREVIEW_US: u64 = 1_000_000;
/// Most changes of regions, tokens and settings that a preview names. Beyond that it says that there are more.
const PREVIEW_CHANGES_MAX: usize = 1000;
/// A node that has not proven its leadership in this time answers as a follower.
const PROOF: Duration = Duration::from_secs(1);

impl Admin<'_> {
    /// The caller has proven that this node leads.
    pub(super) async fn hand_over(&self, call: HandoverCall) -> Result<AdminAnswer, Failure> {
        match call {
            HandoverCall::Standing { heard } => self.tell_standing(heard).await,
            HandoverCall::Freeze { epoch, freeze, dry_run } => self.freeze(epoch, freeze, dry_run).await,
            HandoverCall::Promote(order) => self.promote(order, false),
            HandoverCall::ForcePromote(order) => self.promote(order, true),
            HandoverCall::Preview => {
                let none =
                    || Failure::Message(format!("{} knows no state whose blocks are all in its bucket", self.config.region));
                Ok(AdminAnswer::Preview(self.preview(self.standing()?.recoverable.ok_or_else(none)?).await?))
            }
            HandoverCall::PreviewAt(cut) => {
                let none =
                    || Failure::Message(format!("zone {} cannot go back to entry {} of zone 0", self.config.zone(), cut.index));
                Ok(AdminAnswer::Preview(
                    self.preview(self.state.read(|kv| crate::zones::index_at(kv, cut))?.ok_or_else(none)?).await?,
                ))
            }
            HandoverCall::Rejoin => self.rejoin().await,
            HandoverCall::Losses { from, .. } => {
                let (records, next) = self.state.read(|kv| losses::page(kv, &from))?;
                Ok(AdminAnswer::Losses { records, next })
            }
            HandoverCall::LastSequences => {
                Ok(AdminAnswer::LastSequences { sessions: self.state.read(farshore_meta::last_sequences)? })
            }
            HandoverCall::Writers => Ok(AdminAnswer::Status(self.writers()?)),
            HandoverCall::Dismiss { epoch } => self.propose_in(epoch, Control::DismissLosses).await,
            HandoverCall::Lease { failovers } => {
                let here = self.standing()?;
                if !here.promised.allows(failovers) || here.newest.rank().failovers > failovers {
                    return Err(Failure::Message(handover::OUTBID.to_owned()));
                }
                self.observations.handover().leased_us = self.host.boot_us();
                Ok(AdminAnswer::Done)
            }
            HandoverCall::Vote(bid) => {
                self.consensus.propose(&Proposal::Promise(bid)).await?;
                self.tell_standing(None).await
            }
            HandoverCall::Chain { epoch, index, asker } => self.chain(epoch, index, asker),
        }
    }

    fn chain(&self, epoch: EpochId, index: LogIndex, asker: ClusterId) -> Result<AdminAnswer, Failure> {
        let (lineage, chain, floor) = self.state.read(|kv| {
            let lineage = farshore_meta::header(kv)?.lineage;
            let floor = farshore_syncer::known_floor(kv, asker, &lineage)?;
            Ok((lineage, crate::machine::history::chain_at(kv, index)?, floor))
        })?;
        if lineage.head_id() != epoch {
            return Err(Failure::Message(format!("{} is not in epoch {}", self.config.region, epoch.number)));
        }
        Ok(AdminAnswer::Chain { chain, floor })
    }

    fn writers(&self) -> Result<ClusterStatus, Failure> {
        let (volume, all) = (self.volume()?, self.state.read(farshore_meta::sessions)?);
        let more_sessions = all.len().saturating_sub(SESSIONS_SHOWN) as u64;
        Ok(ClusterStatus {
            sessions: all.into_iter().take(SESSIONS_SHOWN).map(|writer| recorded(&volume, writer)).collect(),
            more_sessions,
            ..Default::default()
        })
    }

    pub(super) fn standing(&self) -> Result<Standing, Failure> {
        let (own, compared, now) = (self.config.cluster, self.observations.handover().compared, self.host.boot_us());
        let (mut here, is_in_doubt) = self.state.read(|kv| {
            Ok((self.observations.zones.standing_with_refusals(kv, own, now)?, history::awaits_comparison(kv, own, compared)?))
        })?;
        here.unrecorded |= is_in_doubt;
        here.halted |= self.observations.handover().gate.halted(here.newest.rank()).is_some();
        Ok(here)
    }

    /// Reports this cluster's standing; any node may answer. A node that learns of a newer epoch closes its gate at once, and a leader
    /// commits the fence before it answers.
    pub(super) async fn tell_standing(&self, heard: Option<Lineage>) -> Result<AdminAnswer, Failure> {
        if let Some(lineage) = heard
            && self.state.read(|kv| handover::is_news(kv, self.config.cluster, &lineage))?
        {
            self.observations.handover().gate.record_lineage(&lineage);
            // If this fails, the caller sees it in the answer.
            self.host.timeout(PROOF, self.consensus.propose(&Proposal::Follow { lineage })).await;
        }
        let leads = self.consensus.is_leader() && self.host.timeout(PROOF, self.consensus.confirm_lead()).await == Some(Ok(()));
        let now = self.host.boot_us();
        let lacks_reports = self.observations.zones.lacks_reports(&self.state.header()?, now);
        let (here, upstream) = (self.standing()?, self.observations.upstream().clone());
        let outbid = here.role == Role::Primary && self.observations.handover().outbid;
        let kept_lacking = self.state.read(farshore_syncer::lacking_failover)? == Some(here.lineage.rank().failovers);
        let leader = leads.then(|| LeaderStanding {
            outbid,
            kept_lacking,
            awaits_zones: lacks_reports && here.role == Role::Mirror,
            address: self.consensus.address_of(self.config.id).unwrap_or_default(),
            heard: upstream.as_ref().filter(|status| status.epoch == here.newest.head_id()).map(|status| status.committed),
            silent_seconds: upstream.map(|status| now.saturating_sub(status.heard_us) as f64 / 1e6),
            leasing: now < self.observations.handover().leased_us + LEASE_US,
        });
        Ok(AdminAnswer::Standing(Box::new(Standing { nodes: self.consensus.member_addresses(), leader, ..here })))
    }

    pub(super) fn notices(&self, volume: Option<&VolumeRecord>) -> Result<Vec<String>, Failure> {
        let jump = self.observations.clock().watch.told(self.host.boot_us());
        let mut notices = Vec::from_iter(jump.map(|jump| format!("the clock of {} {jump}", self.config.name)));
        let Some(volume) = volume.filter(|_| self.consensus.is_leader()) else { return Ok(notices) };
        let here = self.standing()?;
        notices.extend(notices::of(&here, volume, &self.observations.handover(), self.host.boot_us()));
        let (own, history::Ownership { copy, trouble, .. }) = (&self.config.region, self.ledgers.ownership().clone());
        notices.extend(
            copy.map(|copy| format!("{own} deletes nothing while a copy of its cluster runs, led by {copy}; stop the clone")),
        );
        notices.extend(trouble.map(|why| format!("{own} deletes nothing until its leader can use the region's bucket: {why}")));
        notices.extend(self.observations.backup_troubles().values().cloned());
        notices.extend(farshore_types::Locked::locked(&self.observations.key_notices).clone());
        notices.extend(self.operators.audit.get().and_then(|log| log.notice(&self.config.name)));
        Ok(notices)
    }

    /// Proposes an entry that counts only in this epoch, so that a late call does nothing.
    async fn propose_in(&self, epoch: EpochId, control: Control) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        self.state.check_version(control.since())?;
        let entry = SharedEntry { epoch, time: LogTime(self.host.wall_us()), body: SharedBody::Control(control) };
        accepted(self.consensus.propose(&Proposal::Shared(farshore_meta::encode_entry(&entry))).await?)
    }

    async fn freeze(&self, epoch: EpochId, freeze: Freeze, dry_run: bool) -> Result<AdminAnswer, Failure> {
        let here = self.standing()?;
        if here.lineage.head_id() == epoch && here.frozen.is_some_and(|frozen| frozen.to == freeze.to) {
            return Ok(AdminAnswer::Done);
        }
        if here.role != Role::Primary || here.lineage.head_id() != epoch {
            let (region, now) = (&self.config.region, here.newest.head_id().number);
            return Err(Failure::Message(format!("{region} is {} in epoch {now}; see `farshore status`", here.role)));
        }
        if here.halted {
            let region = &self.config.region;
            return Err(Failure::Message(format!("{region} runs on an older copy of its disks; see runbooks/older-copy.md")));
        }
        if freeze.to == here.cluster || !here.roster.contains(&freeze.to) {
            return Err(Failure::Message("the target is no mirror of this volume; see `farshore mirror list`".to_owned()));
        }
        let late =
            self.observations.zones.zones_unless(&self.state.header()?, self.host.boot_us(), |zone| zone.epoch.epoch == epoch);
        if let Some(zone) = late.first().filter(|_| self.config.zone().is_first()) {
            return Err(Failure::NotYet(format!("zone {zone} of the primary does not serve")));
        }
        let target = self.observations.mirrors().get(&freeze.to).cloned();
        let is_heard =
            |status: &crate::MirrorStatus| status.connected && self.host.boot_us().saturating_sub(status.heard_us) < SILENT_US;
        let Some(target) = target.filter(|status| is_heard(status) && status.lineage == here.lineage) else {
            return Err(Failure::NotYet("it does not follow the primary now".to_owned()));
        };
        let behind_us = |index| self.state.read(|kv| self.figures.behind_us(kv, index, here.applied));
        // Not `data_synced`, which stands still while one file is rewritten faster than it is copied.
        let synced = target.figures.oldest_owed_index.map_or(target.applied, |owed| LogIndex(owed.saturating_sub(1)));
        match steps::freeze_obstacle(&target.figures, (behind_us(target.applied)?, behind_us(synced)?), freeze.allow_behind) {
            Some(why) => Err(Failure::NotYet(why)),
            None if dry_run => Ok(AdminAnswer::Done),
            None => {
                let _suspension = crate::serve::ingress::end_promises(self).await?;
                self.propose_in(epoch, Control::Freeze(freeze)).await
            }
        }
    }

    /// Hands the failover to the node's background task, because it may take longer than a call.
    fn promote(&self, order: Failover, force: bool) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        let (region, here) = (&self.config.region, self.standing()?);
        let refused = |why: &str| Err(Failure::Message(format!("{region} was not promoted: {why}")));
        // An old primary may not know the epoch that the order names.
        let is_primary = here.role.is_primary() && here.newest.rank() == order.above;
        let has_begun = self.observations.handover().promotion == Some(order);
        if is_primary && order.at == At::Data && !(has_begun || (force && here.may_go_back())) {
            return refused(KEEPS_ALL);
        }
        if is_primary && here.role == Role::Primary && here.halted && !force {
            return refused("it runs on an older copy of its disks; promote a mirror, or use --force");
        }
        let failovers = order.above.failovers.saturating_add(1);
        let state = self.state.read(|kv| steps::promotion(kv, self.config.cluster, order, failovers, LogTime(0), None))?;
        let (mut memory, mut request) = (self.observations.handover(), self.observations.failover_request());
        match (state, memory.refusal.take().filter(|(refused, _)| *refused == order)) {
            (Promotion::Done, _) => return Ok(AdminAnswer::Done),
            (Promotion::Refused(why), _) | (_, Some((_, why))) => return refused(&why),
            _ => {}
        }
        if memory.promotion.or(request.pending()).is_some_and(|other| other != order) {
            return Err(Failure::Message(format!("another failover to {region} is under way; see `farshore status`")));
        }
        match std::mem::take(&mut *request) {
            _ if force || memory.promotion.is_some() => memory.promotion = Some(order),
            FailoverRequest::Refused(earlier, why) if earlier == order => return refused(&why),
            _ => *request = FailoverRequest::Pending(order),
        }
        Err(Failure::NotYet(format!("{region} is being promoted")))
    }

    async fn preview(&self, after: LogIndex) -> Result<Preview, Failure> {
        let mut recorder = self.state.read(|kv| Recorder::new(kv, after, None))?;
        let (mut preview, end) = (Preview::default(), self.host.boot_us() + PREVIEW_US);
        while let Some(wanted) = recorder.wants().filter(|_| self.host.boot_us() < end) {
            let entries = self.feed.entries(wanted).await?;
            for record in self.state.read(|kv| recorder.read(kv, &entries))? {
                match record {
                    LossRecord::Operation(op) => {
                        preview.operations += 1;
                        preview.bytes += op.bytes();
                        preview.since = Some(op.time);
                    }
                    LossRecord::Change(change) if preview.changes.len() < PREVIEW_CHANGES_MAX => preview.changes.push(change),
                    LossRecord::Change(_) => preview.at_least = true,
                    _ => {}
                }
            }
        }
        preview.changes.reverse();
        Ok(Preview { at_least: preview.at_least || recorder.finish().read_after > after, ..preview })
    }

    async fn rejoin(&self) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        let (here, region) = (self.standing()?, &self.config.region);
        match here.role {
            Role::Mirror => Ok(AdminAnswer::Done),
            Role::Fenced if here.unrecorded => Err(Failure::NotYet(format!("{region} is still recording what it loses"))),
            Role::Fenced => accepted(self.consensus.propose(&Proposal::Rejoin { chain: self.state.header()?.chain }).await?),
            role => Err(Failure::Message(format!("{region} is {role}, and not fenced"))),
        }
    }
}
