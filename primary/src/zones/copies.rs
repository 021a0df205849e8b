//! The errands of snapshots and clones that span zones (law 45).

use super::answers::refused;
use super::errand::{ASK_AGAIN, Done, Errand, PAGE};
use super::link::unexpected;
use super::messages::{Answer, Request};
use farshore_meta::{HeldBranch, SnapshotProgress};
use farshore_types::zone::{SnapshotStep, ZoneChange, ZoneId};
use farshore_types::{Ino, LogIndex};
use futures::future::{join_all, try_join_all};
use std::collections::BTreeMap;

/// Snapshots.
impl Errand {
    /// In zone 0: takes a snapshot across its junctions, publishes it, and waits until the next one may begin.
    pub(super) async fn take_snapshot(self, snapshot: LogIndex) -> Done {
        let (zones, mut before) = ((0..self.header.zone_count()).map(ZoneId), Vec::new());
        loop {
            let all = try_join_all(Vec::from_iter(zones.clone().map(|zone| self.progress(zone, snapshot)))).await?;
            if let Some(step) = conclusion(&before, &all) {
                return self.commit(ZoneId::FIRST, ZoneChange::Snapshot(snapshot, step)).await;
            }
            let mut crossings = BTreeMap::<_, Vec<_>>::new();
            for (above, progress) in zones.clone().zip(&all) {
                progress
                    .crossings
                    .iter()
                    .for_each(|&(below, top, depth)| crossings.entry((above, below)).or_default().push((top, depth)));
            }
            if crossings.is_empty() {
                self.log.link.host.sleep(ASK_AGAIN).await;
            }
            try_join_all(Vec::from_iter(crossings.into_iter().map(|(way, tops)| self.cross(snapshot, way, tops)))).await?;
            before = all;
        }
    }

    async fn progress(&self, zone: ZoneId, snapshot: LogIndex) -> Done<SnapshotProgress> {
        match self.ask(zone, Request::SnapshotProgress(snapshot)).await? {
            Answer::SnapshotProgress(progress) => Ok(progress),
            other => Err(unexpected(&other)),
        }
    }

    async fn cross(&self, snapshot: LogIndex, (above, below): (ZoneId, ZoneId), tops: Vec<(Ino, u32)>) -> Done {
        match self.ask(below, Request::CopyTops { snapshot, above, tops }).await? {
            Answer::Copies(copies) => self.commit(above, ZoneChange::Snapshot(snapshot, SnapshotStep::Attach(copies))).await,
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn serve_progress(&self, snapshot: LogIndex) -> Done<Answer> {
        self.log.link.catch_up(&self.log).await?;
        self.read_proven(|kv| farshore_meta::snapshot_progress(kv, snapshot)).await.map(Answer::SnapshotProgress)
    }

    pub(super) async fn serve_copies(&self, snapshot: LogIndex, above: ZoneId, tops: Vec<(Ino, u32)>) -> Done<Answer> {
        let is_done =
            self.commit_here(ZoneChange::Snapshot(snapshot, SnapshotStep::CopyTops { above, tops: tops.clone() })).await?;
        is_done.then_some(()).ok_or_else(|| refused("the snapshot is not being taken"))?;
        self.read(|kv| farshore_meta::copied_tops(kv, &tops)).map(Answer::Copies)
    }
}

/// The step of zone 0 that follows from two readings of all zones. One reading proves no end, because a former leader may pass work from a zone
/// that is read late to one that was read early.
fn conclusion(before: &[SnapshotProgress], all: &[SnapshotProgress]) -> Option<SnapshotStep> {
    if !all[0].is_taking {
        return all.iter().all(|zone| !zone.keeps_rows).then_some(SnapshotStep::Swept);
    }
    if all.iter().any(|zone| zone.lacks_path) {
        return Some(SnapshotStep::Fail);
    }
    (before == all && all.iter().all(|zone| !zone.has_tasks && zone.crossings.is_empty())).then(|| SnapshotStep::Publish {
        inodes: all.iter().map(|zone| zone.inodes).sum(),
        bytes: all.iter().map(|zone| zone.bytes).fold(0, u64::saturating_add),
        withheld: all.iter().filter(|zone| zone.inodes > 0).flat_map(|zone| zone.withheld.clone()).take(PAGE).collect(),
    })
}

/// Clones.
impl Errand {
    /// Keeps or removes this zone's branches whose clones have ended.
    pub(super) async fn settle_branches(self) -> Done {
        let mut by_zone = BTreeMap::<ZoneId, Vec<HeldBranch>>::new();
        for branch in self.read(|kv| farshore_meta::held_branches(kv, usize::MAX))? {
            by_zone.entry(branch.above).or_default().push(branch);
        }
        join_all(Vec::from_iter(by_zone.iter().map(|(above, branches)| self.settle_below(*above, branches))))
            .await
            .into_iter()
            .collect()
    }

    async fn settle_below(&self, above: ZoneId, branches: &[HeldBranch]) -> Done {
        for page in branches.chunks(PAGE) {
            let tops = match self.ask(above, Request::Fates(page.to_vec())).await? {
                Answer::Fates(fates) => {
                    Vec::from_iter(page.iter().zip(fates).filter_map(|(branch, fate)| Some((branch.top, fate?))))
                }
                other => return Err(unexpected(&other)),
            };
            if tops.is_empty() {
                self.log.link.host.sleep(ASK_AGAIN).await;
            } else {
                self.commit(self.header.zone(), ZoneChange::SettleBranches { after: self.header.index, tops }).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_45_a_snapshot_is_complete_only_if_two_readings_find_the_same_idle_zones() {
        let idle = |inodes| SnapshotProgress { keeps_rows: true, is_taking: true, inodes, ..SnapshotProgress::default() };
        assert_eq!(conclusion(&[idle(3), idle(0)], &[idle(3), idle(1)]), None);
        for other in [
            SnapshotProgress { has_tasks: true, ..idle(1) },
            SnapshotProgress { crossings: vec![(ZoneId(2), Ino(9), 1)], ..idle(1) },
        ] {
            let all = [idle(3), other];
            assert_eq!(conclusion(&all, &all), None);
        }
        let all = [idle(3), idle(1)];
        assert_eq!(conclusion(&all, &all), Some(SnapshotStep::Publish { inodes: 4, bytes: 0, withheld: vec![] }));
        assert_eq!(conclusion(&[], &[SnapshotProgress::default(), idle(1)]), None, "a zone still keeps rows");
    }
}
