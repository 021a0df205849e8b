//! Copies of dropped blocks, and claims that a goal is reached (law 13). The world picks both at random, so the ledger must refuse false claims.

use super::judge::spans;
use super::{Step, World};
use farshore_syncer::{LocalOp, missed};
use farshore_types::{Control, LogIndex, MACHINE_VERSION, SharedBody};

impl World {
    pub(super) fn pursue_any_goal(&mut self, k: usize) -> Step {
        // Blocks that were dropped before the raise have no evidence.
        if k == self.primary && self.c[k].header().version < MACHINE_VERSION && self.r.chance(20) {
            self.write(SharedBody::Control(Control::Version(MACHINE_VERSION)));
        }
        let cluster = &self.c[k];
        let blocks =
            Vec::from_iter(spans(cluster).into_keys().filter(|it| cluster.read(|kv| missed(kv, *it).unwrap().is_some())));
        if let Some(block) = self.r.pick(&blocks).filter(|_| self.r.chance(40)) {
            self.copy(k, block, false)?;
        }
        let index = LogIndex(self.c[k].applied().0.saturating_sub(self.r.below(12) as u64));
        self.c[k].local(&LocalOp::Reached { index });
        Ok(())
    }
}
