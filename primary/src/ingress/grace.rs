//! Begins the grace period of a new leader of the primary, which does not know the promises of the last one (law 34).
//!
//! A mirror uses promises only for sessions that write to its region's bucket. So the leader waits only for regions with such a session,
//! and a volume without far mounts has no grace period.

use super::registry::Lead;
use crate::node::Node;
use crate::state::Stopped;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, FIRST_VERSION, RegionId, RegionRecord, Role, SessionId};
use std::collections::BTreeSet;

impl Node {
    /// Begins a grace period if this node's lead or the epoch is new. To be called after an entry is applied and before its replies are
    /// sent. Earlier calls let the period end earlier.
    pub(crate) fn check_grace(&self) -> Result<(), Stopped> {
        let progress = self.consensus.progress();
        let is_caught_up = progress.applied.is_some_and(|last| last.leader_id == progress.vote.leader_id);
        let lead = Lead { vote: progress.vote, is_caught_up };
        if let Some((epochs, is_handover)) = self.registry.lacks_grace(lead) {
            let mirrors = self.state.read(|kv| mirrors_with_promises(kv, self.config.cluster, is_handover))?;
            self.registry.begin_grace(lead, epochs, mirrors);
        }
        Ok(())
    }
}

/// The mirrors that may have promises, with the names of their regions. `is_handover` says that this leader has begun the present epoch.
/// Then the last epoch's cluster has none, because it was the primary.
fn mirrors_with_promises(kv: &dyn KvRead, own: ClusterId, is_handover: bool) -> Result<Vec<(ClusterId, String)>, StorageError> {
    let (Some(volume), header) = (farshore_meta::volume(kv)?, farshore_meta::header(kv)?) else { return Ok(vec![]) };
    if header.version == FIRST_VERSION || crate::role(kv, own)? != Role::Primary {
        return Ok(vec![]);
    }
    let former = header.lineage.head().filter(|_| is_handover).map(|epoch| epoch.parent.cluster);
    let sessions = farshore_meta::sessions(kv)?;
    let written: BTreeSet<RegionId> = sessions.iter().filter_map(|session| Some(session.info.bucket?.region)).collect();
    let mirror = |region: &RegionRecord| {
        let cluster = region.cluster.filter(|cluster| *cluster != own && Some(*cluster) != former)?;
        written.contains(&region.id).then(|| (cluster, region.name.clone()))
    };
    Ok(volume.regions.iter().filter_map(mirror).collect())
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
    use farshore_types::LogIndex;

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
}
