//! Leases packs of which less than half is live to clients, which repack them. Only the leader's memory knows the leases. If it is lost,
//! two clients may repack the same pack, and apply refuses the second one.

use crate::machine::local::known_volume;
use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::pack::SparsePack;
use farshore_types::{LocalTime, Locked, LogIndex, RegionId, SliceId, VolumeRecord};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Most packs that one query scans. The next query continues after them.
const SCAN_MAX: usize = 256;
/// A pack is left alone until its references have not changed for so long. It may still be getting its files, or losing all of them.
const QUIET_US: LocalTime = 20_000_000;
/// How long a pack goes to no other client. This also paces the attempts at a pack that nobody can read.
const LEASE_US: LocalTime = 300_000_000;
/// Services are asked to repack when no client has looked for a pack for so long. A mount looks every 10 s.
const UNASKED_US: LocalTime = 30_000_000;
/// Most leases that are remembered. At this bound the one of the lowest pack ends.
const LEASES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct RepackLeases(Mutex<Leases>);

#[derive(Debug, Default)]
struct Leases {
    /// When each began.
    since: BTreeMap<SliceId, LocalTime>,
    /// The search continues after this pack.
    after: Option<SliceId>,
    /// An index that is at least [`QUIET_US`] old, and the one that will follow it, with the time at which that was the newest.
    settled: LogIndex,
    settling: (LogIndex, LocalTime),
    /// When a client has last looked for a pack, or a service was asked to.
    asked: Option<LocalTime>,
}

impl Leases {
    /// Leases the first pack of a page that is due. Each comes with the index of its last change.
    fn choose(&mut self, page: &[(SliceId, LogIndex)], (index, now): (LogIndex, LocalTime)) -> Option<SliceId> {
        if now.saturating_sub(self.settling.1) >= QUIET_US {
            self.settled = std::mem::replace(&mut self.settling, (index, now)).0;
        }
        self.since.retain(|_, since| now.saturating_sub(*since) < LEASE_US);
        let found = page.iter().find(|(id, changed)| *changed <= self.settled && !self.since.contains_key(id));
        self.after = found.or(page.get(SCAN_MAX - 1)).map(|(id, _)| *id);
        let (id, _) = *found?;
        if self.since.len() >= LEASES_MAX {
            self.since.pop_first();
        }
        self.since.insert(id, now);
        Some(id)
    }
}

impl RepackLeases {
    pub fn next(&self, kv: &dyn KvRead, now: LocalTime) -> Result<Option<SparsePack>, StorageError> {
        let mut leases = self.0.locked();
        leases.asked = Some(now);
        let page = farshore_meta::packs_to_repack(kv, leases.after, SCAN_MAX)?;
        leases.choose(&page, (farshore_meta::header(kv)?.index, now)).map_or(Ok(None), |id| farshore_meta::sparse_pack(kv, id))
    }
}

impl Node {
    /// Whether a service in this region is to repack. It has no key of an encrypted volume, and should be near the primary's bucket.
    pub(crate) fn lacks_repacker(&self, region: RegionId) -> Result<bool, Stopped> {
        let now = self.host.boot_us();
        if now.saturating_sub(*self.repacks.0.locked().asked.get_or_insert(now)) < UNASKED_US {
            return Ok(false);
        }
        let is_due = self.state.read(|kv| {
            let is_suited = |volume: VolumeRecord| {
                !volume.encrypted && volume.region_of(self.config.cluster).is_some_and(|own| own.id == region)
            };
            Ok(known_volume(kv)?.is_some_and(is_suited) && !farshore_meta::packs_to_repack(kv, None, 1)?.is_empty())
        })?;
        if is_due {
            self.repacks.0.locked().asked = Some(now);
        }
        Ok(is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pack_goes_to_one_client_once_it_has_stopped_changing() {
        let mut leases = Leases::default();
        let mut choose = |changed: u64, now| leases.choose(&[(SliceId(7), LogIndex(changed))], (LogIndex(changed), now));
        assert_eq!([choose(5, QUIET_US), choose(6, 2 * QUIET_US), choose(6, 3 * QUIET_US - 1)], [None; 3]);
        assert_eq!(choose(6, 3 * QUIET_US), Some(SliceId(7)));
        assert_eq!([1, 0].map(|early| choose(6, 3 * QUIET_US + LEASE_US - early)), [None, Some(SliceId(7))]);
    }
}
