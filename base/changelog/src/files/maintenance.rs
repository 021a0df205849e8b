//! Rare operations on the files: purging, and discarding untrusted entries.

use super::LogFiles;
use crate::batch::{Kind, Record};
use crate::error::LogError;
use farshore_types::{Locked, RaftIndex};

impl LogFiles {
    /// Makes the entries up to `upto` (inclusive) unreadable, durably, and removes the segments that hold no other entries.
    pub fn purge(&mut self, upto: RaftIndex) -> Result<(), LogError> {
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let below = upto.0 + 1;
        if below <= self.catalogue.locked().first {
            return Ok(());
        }
        self.builder.start();
        self.builder.push(Record { kind: Kind::Purge, index: below, group: self.options.group, payload: &[] });
        self.write_batch(0, None, 0)?;
        self.catalogue.locked().purge(below);
        self.sync()?;
        // The purge record is durable before the first file is removed, and each removal before the next, so no crash leaves a
        // gap.
        let removable = self.catalogue.locked().removable();
        for _ in 0..removable {
            let Some(oldest) = self.catalogue.locked().segments.front().cloned() else { break };
            let removed = self.disk.remove(&oldest.path).and_then(|()| self.disk.sync_dir(&self.dir));
            removed.map_err(|error| LogError::io("remove", &oldest.path, &error))?;
            self.catalogue.locked().segments.pop_front();
        }
        Ok(())
    }

    /// Discards the entries that were found untrusted at open, because of damage or a failure mark. The log continues at the
    /// first of them in a new segment, and the caller must refill it from there. The old bytes stay on disk until they are
    /// purged.
    pub fn discard_untrusted(&mut self) -> Result<(), LogError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if let Some((_, void)) = self.untrusted.clone() {
            self.add_segment(Some(void), 0)?;
            self.untrusted = None;
        }
        Ok(())
    }

    /// Clears the failure mark of an earlier run. The caller must have refilled and flushed all untrusted entries before.
    pub fn clear_failure(&mut self) -> Result<(), LogError> {
        match self.failure() {
            Some(failure) => Err(failure),
            None => self.mark.clear(),
        }
    }
}
