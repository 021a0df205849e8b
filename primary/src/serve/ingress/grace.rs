//! Begins the grace period of a new leader of the primary, which does not know the promises of the last one (law 34).
//!
//! A mirror uses promises only for sessions that write to its region's bucket. So the leader waits only for regions that have such a
//! session, or had one a moment ago. It also waits for the clients on the list of holders (law 29). A volume with neither has no grace period.

use super::registry::{ClientRegistry, Lead, Suspension};
use crate::consensus::raft::Consensus;
use crate::machine::local;
use crate::machine::state::{State, Stopped};
use crate::node::Node;
use crate::plant::{self, PromiseFault};
use crate::serve::promises::{ClientGrantor, KEPT_US};
use crate::zones::link::Link;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, Ino, Locked, LogTime, Rank, RegionId, RegionRecord, Role, SessionId};
use std::collections::BTreeSet;
use std::time::Duration;

/// For so long after a session has left a region's bucket, a new leader still waits for that region, in microseconds. A client takes no
/// answer from a state that is more than half a second old. The rest allows for the difference between the two leaders' clocks.
const LEFT_US: u64 = 3_000_000;
/// Most entries that are searched for such sessions. With more entries in that time, the leader waits for every mirror.
const SEARCHED_ENTRIES_MAX: usize = 1 << 16;
/// The pause between two looks whether promises have ended. Most end by an answer, but some by their time, for which nothing wakes a waiter.
pub(super) const POLL: Duration = Duration::from_millis(2);

impl Node {
    /// Begins a grace period if this node's lead or the epoch is new. To be called after an entry is applied and before its replies are
    /// sent. Earlier calls let the period end earlier.
    pub(crate) fn check_grace(&self) -> Result<(), Stopped> {
        let lead = lead_of(&*self.consensus);
        if let Some((epochs, is_handover)) = self.registry.lacks_grace(lead) {
            await_holders(lead, &self.state, &self.registry)?;
            let since = LogTime(self.host.wall_us().saturating_sub(LEFT_US));
            let mirrors = self.state.read(|kv| mirrors_with_promises(kv, self.config.cluster, is_handover, since))?;
            self.registry.begin_grace(lead, epochs, mirrors);
        }
        Ok(())
    }

    /// How long a new junction must still wait for the mirrors' promises from before the volume's zones (law 34). Holding replies is not
    /// enough, because another leader answers the writes below the junction. No mirror's promise is renewed in a state that has zones, so the time
    /// counts from the first call in such a state.
    pub(crate) fn junction_delay(&self, rank: Rank) -> Result<Duration, Stopped> {
        if !self.config.zone().is_first() || self.state.header()?.zones.is_none() {
            return Ok(Duration::ZERO);
        }
        let (known, now) = (*self.ingress.promises_end.locked(), self.host.boot_us());
        if let Some((_, end)) = known.filter(|(of, _)| *of == rank) {
            return Ok(Duration::from_micros(end.saturating_sub(now)));
        }
        let since = LogTime(self.host.wall_us().saturating_sub(LEFT_US));
        let mirrors = self.state.read(|kv| mirrors_with_promises(kv, self.config.cluster, false, since))?;
        let delay_us = if mirrors.is_empty() { 0 } else { KEPT_US };
        *self.ingress.promises_end.locked() = Some((rank, now + delay_us));
        Ok(Duration::from_micros(delay_us))
    }
}

fn lead_of(consensus: &dyn Consensus) -> Lead {
    let progress = consensus.progress();
    Lead { vote: progress.vote, is_caught_up: progress.applied.is_some_and(|last| last.leader_id == progress.vote.leader_id) }
}

fn await_holders(lead: Lead, state: &State, registry: &ClientRegistry) -> Result<(), Stopped> {
    let holders = if plant::has(PromiseFault::HoldersForgotten) { BTreeSet::new() } else { state.read(local::holders)? };
    registry.await_holders(lead, holders);
    Ok(())
}

/// Waits until no client trusts a promise of this cluster, and gives none until the result is dropped. A switchover needs that, because its
/// target has no list of holders.
pub(crate) async fn end_promises(node: &Node) -> Result<Suspension<'_>, Stopped> {
    let suspension = node.registry.suspend_promises();
    loop {
        await_holders(lead_of(&*node.consensus), &node.state, &node.registry)?;
        let has_zones = node.state.header()?.zones.is_some();
        let awaits = |grantor: &ClientGrantor, now| grantor.awaits_anybody(now) || (has_zones && grantor.awaits_other_zones(now));
        if !node.registry.client_grantor(awaits) || plant::has(PromiseFault::FreezeNotDelayed) {
            return Ok(suspension);
        }
        node.host.sleep(POLL).await;
    }
}

/// Waits until no client trusts a promise for these directories, which are frozen for a transfer. No promise covers what is read of them since.
pub(crate) async fn end_promises_for(link: &Link, directories: Vec<Ino>) -> Result<(), Stopped> {
    await_holders(lead_of(&*link.consensus), &link.state, &link.registry)?;
    let closed = link.registry.close_directories(directories, None);
    while !closed.is_clear() {
        link.host.sleep(POLL).await;
    }
    Ok(())
}

/// The mirrors that may have promises, with the names of their regions. `is_handover` says that this leader has begun the present epoch.
/// Then the last epoch's cluster has none, because it was the primary. Sessions that have left a bucket from `since` on count too.
fn mirrors_with_promises(
    kv: &dyn KvRead,
    own: ClusterId,
    is_handover: bool,
    since: LogTime,
) -> Result<Vec<(ClusterId, String)>, StorageError> {
    let (Some(volume), header) = (farshore_meta::volume(kv)?, farshore_meta::header(kv)?) else { return Ok(vec![]) };
    if crate::role(kv, own)? != Role::Primary {
        return Ok(vec![]);
    }
    let former = header.lineage.head().filter(|_| is_handover).map(|epoch| epoch.parent.cluster);
    let mirror_of = |region: &RegionRecord| region.cluster.filter(|cluster| *cluster != own && Some(*cluster) != former);
    if volume.regions.iter().all(|region| mirror_of(region).is_none()) {
        return Ok(vec![]);
    }
    let present = farshore_meta::sessions(kv)?.into_iter().filter_map(|session| session.info.bucket);
    let left = farshore_meta::former_buckets(kv, since, SEARCHED_ENTRIES_MAX)?;
    let written: Option<BTreeSet<RegionId>> = left.map(|left| present.chain(left).map(|bucket| bucket.region).collect());
    let is_written = |region: &&RegionRecord| written.as_ref().is_none_or(|written| written.contains(&region.id));
    Ok(volume.regions.iter().filter(is_written).filter_map(|region| Some((mirror_of(region)?, region.name.clone()))).collect())
}

/// Whether the mirror `own` may use promises for this session, because a new leader of the primary would wait for it.
pub(super) fn protects(kv: &dyn KvRead, own: ClusterId, session: SessionId) -> Result<bool, StorageError> {
    let Some(bucket) = farshore_meta::session(kv, session)?.and_then(|session| session.info.bucket) else { return Ok(false) };
    Ok(farshore_meta::volume(kv)?.is_some_and(|volume| volume.region_of(own).is_some_and(|region| region.id == bucket.region)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{BucketId, Control, Incarnation, LogIndex, Op, SharedBody};

    const WRITER: SessionId = SessionId([3; 16]);
    const EU: ClusterId = ClusterId(1);

    #[tokio::test]
    async fn law_34_a_new_leader_waits_for_exactly_the_mirrors_that_may_use_promises() {
        for (bucket, is_far) in [(RegionId(0), false), (RegionId(1), true), (fake::AP, false)] {
            let (node, _) = fake::node(0);
            fake::write(&node, fake::volume_with_bucket(), bucket, 1).await;
            node.check_grace().unwrap();
            let blocker = node.registry.grantor(|grantor, _| grantor.blocker(WRITER, None, LogIndex(9)));
            assert_eq!(blocker, is_far.then_some(EU));
            assert_eq!(node.state.read(|kv| protects(kv, EU, WRITER)), Ok(is_far));
            assert_eq!(node.state.read(|kv| protects(kv, EU, SessionId([4; 16]))), Ok(false));
            node.registry.grantor(|grantor, now| grantor.tick(now + 2_000_000));
            node.check_grace().unwrap();
            assert!(node.registry.grantor(|grantor, _| grantor.is_idle()), "a lead has one grace period");
        }
    }

    #[tokio::test]
    async fn law_34_a_new_leader_waits_for_a_mirror_whose_last_session_has_just_ended_or_changed_its_bucket() {
        for is_expired in [true, false] {
            let (node, _) = fake::node(0);
            fake::write(&node, fake::volume(), RegionId(1), 1).await;
            if is_expired {
                node.propose_shared(SharedBody::Control(Control::Expire { session: WRITER })).await.unwrap();
            } else {
                let bucket = BucketId { region: RegionId(0), incarnation: Incarnation(0) };
                fake::ask(&node, 4, Op::UseBucket { bucket }).await;
            }
            let left = node.state.header().unwrap().time;
            node.propose_shared(SharedBody::Control(Control::DismissLosses)).await.unwrap();
            let awaited = |since| node.state.read(|kv| mirrors_with_promises(kv, ClusterId(0), false, since)).unwrap();
            assert_eq!(awaited(left), [(EU, "eu".to_owned())]);
            assert!(awaited(LogTime(left.0 + 1)).is_empty());
            assert_eq!(node.state.read(|kv| farshore_meta::former_buckets(kv, left, 1)), Ok(None), "two entries are as new");
        }
    }
}
