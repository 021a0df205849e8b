//! The part of the lag that every token may see. Fields are listed one by one, so that a new one is hidden until somebody adds it here.

use super::{LagView, RegionLag};
use crate::health::PauseView;

impl LagView {
    /// Keeps the figures of the regions. It names no other client, no operator, no path and no quota.
    pub fn watermarks(self) -> LagView {
        LagView {
            volume: self.volume,
            observer: self.observer,
            observed_at: self.observed_at,
            stale: self.stale,
            epoch: self.epoch,
            failovers: self.failovers,
            primary: self.primary,
            leader: self.leader,
            regions: self.regions.into_iter().map(figures).collect(),
            is_encoded: self.is_encoded,
            has_imports: self.has_imports,
            ..LagView::default()
        }
    }
}

fn figures(line: RegionLag) -> RegionLag {
    RegionLag {
        region: line.region,
        role: line.role,
        closed: line.closed,
        committed: line.committed,
        mirror_applied: line.mirror_applied,
        data_synced: line.data_synced,
        recoverable: line.recoverable,
        recoverable_us: line.recoverable_us,
        entries_behind: line.entries_behind,
        metadata_seconds_behind: line.metadata_seconds_behind,
        data_seconds_behind: line.data_seconds_behind,
        blocks_behind: line.blocks_behind,
        bytes_behind: line.bytes_behind,
        at_least: line.at_least,
        age_seconds: line.age_seconds,
        diverged: line.diverged,
        catch_up: line.catch_up,
        failing_blocks: line.failing_blocks,
        failing: line.failing,
        damaged_blocks: line.damaged_blocks,
        written_off_blocks: line.written_off_blocks,
        stopped: line.stopped,
        pause: line.pause.map(|pause| PauseView { by: "an operator".to_owned(), reason: String::new(), ..pause }),
        buckets_seen: line.buckets_seen,
        ..RegionLag::default()
    }
}
