//! The volume's regions: how they join, get another bucket, and leave (laws 12, 14, 23).

use super::{Apply, Fail};
use crate::change::Event;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::row::{SessionRow, Window, decode, encode};
use crate::txn::SharedRead;
use farshore_types::{
    BucketId, ClusterId, ErrorKind, FormerBucket, Incarnation, LogIndex, RegionChange, RegionId, RegionRecord, RegionState,
    Reply, SLOT_STRIPES, SessionId, Uuid, VolumeRecord,
};

/// Most rows of a stale ledger that one entry removes, since each has a before-image.
pub const MAX_SWEPT: usize = 4096;
/// Longest URL of a bucket in bytes, inclusive.
const MAX_ADDRESS: usize = 4096;
/// Most former buckets of a region, inclusive. At this bound, replacing the bucket fails with `Busy`.
pub const MAX_FORMER: usize = 4;

impl Apply<'_> {
    pub(super) fn change_region(&mut self, change: &RegionChange) -> Result<(), Fail> {
        match change {
            RegionChange::Add { name, nodes, bucket, address, workers_from } => {
                self.add_region(name, nodes, *bucket, address, workers_from)
            }
            RegionChange::Workers { region, from } => {
                let mut volume = self.known_volume()?;
                volume.region_mut(*region)?.workers_from.clone_from(from);
                self.put_volume(volume)
            }
            RegionChange::Address { region, address } => {
                let mut volume = self.known_volume()?;
                volume.region_mut(*region)?.address.clone_from(address);
                self.put_volume(volume)
            }
            RegionChange::WriteTo { region, to } => self.write_to(*region, *to),
            RegionChange::LetGo { region, horizon } => {
                let mut volume = self.known_volume()?;
                volume.region_mut(*region)?.former.retain(|former| former.since > *horizon);
                self.put_volume(volume)
            }
            RegionChange::Release { region } => self.release_region(*region),
            RegionChange::Remove { region, horizon } => self.remove_region(*region, *horizon),
            RegionChange::Sweep { region } => self.sweep_ledger(*region),
            RegionChange::AddCluster { region, nodes } => self.add_cluster(*region, nodes, None),
            RegionChange::AddNumberedCluster { region, nodes, cluster } => self.add_cluster(*region, nodes, Some(*cluster)),
            RegionChange::RetireCluster { cluster } => self.retire_cluster(*cluster),
        }
    }

    fn known_volume(&self) -> Result<VolumeRecord, Fail> {
        Ok(self.volume.clone().ok_or(ErrorKind::NotFound)?)
    }

    /// Stores the volume record with the next revision. Does nothing if the record is unchanged.
    fn put_volume(&mut self, mut volume: VolumeRecord) -> Result<(), Fail> {
        if self.volume.as_ref() == Some(&volume) {
            return Ok(());
        }
        if !regions_are_valid(&volume) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        volume.revision += 1;
        self.txn.put(key::VOLUME, encode(&volume))?;
        self.volume = Some(volume);
        Ok(())
    }

    fn add_region(
        &mut self,
        name: &str,
        nodes: &[String],
        bucket: Uuid,
        address: &str,
        workers_from: &[RegionId],
    ) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        if let Some(known) = volume.region(name) {
            let is_same =
                (known.bucket, known.cluster.is_some(), known.state) == (bucket, !nodes.is_empty(), RegionState::Active);
            return if is_same { Ok(()) } else { Err(ErrorKind::Exists.into()) };
        }
        let id = RegionId(next_number(volume.regions.iter().map(|region| region.id.0))?);
        let cluster = if nodes.is_empty() { None } else { Some(next_cluster(&volume)?) };
        let (address, workers_from, nodes) = (address.to_owned(), workers_from.to_vec(), nodes.to_vec());
        volume.regions.push(RegionRecord { address, workers_from, nodes, ..RegionRecord::first(id, name, cluster, bucket) });
        self.put_volume(volume)?;
        self.event(Event::RegionAdded(id));
        Ok(())
    }

    fn add_cluster(&mut self, region: RegionId, nodes: &[String], number: Option<ClusterId>) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let cluster = number.map_or_else(|| next_cluster(&volume), |number| unused_cluster(&volume, number));
        let record = volume.region_mut(region)?;
        if record.cluster.is_some() {
            return Ok(());
        }
        if record.state != RegionState::Active || nodes.is_empty() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        (record.cluster, record.nodes, record.workers_from) = (Some(cluster?), nodes.to_vec(), vec![]);
        self.put_volume(volume)?;
        self.event(Event::LedgerMoved(region));
        Ok(())
    }

    /// Fails with `Busy` while rows of the region's earlier ledger are left. The primary's cluster is never retired.
    fn retire_cluster(&mut self, cluster: ClusterId) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        if volume.is_retired(cluster) {
            return Ok(());
        }
        if self.header.lineage.head_id().cluster == cluster {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let region = volume.region_of(cluster).ok_or(ErrorKind::NotFound)?.id;
        let record = volume.region_mut(region)?;
        if record.has_stale_ledger() {
            return Err(ErrorKind::Busy.into());
        }
        record.retired.push(cluster);
        (record.cluster, record.nodes, record.ledger) = (None, vec![], 1);
        self.put_volume(volume)?;
        if self.txn.bytes(&key::roster(cluster))?.is_some() {
            self.roster_remove(cluster)?;
        }
        self.event(Event::LedgerMoved(region));
        Ok(())
    }

    /// Makes clients of `region` write to the bucket of `to` first. Fails with `Busy` unless `to` is active.
    fn write_to(&mut self, region: RegionId, to: Option<RegionId>) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let to = to.filter(|to| *to != region);
        if let Some(to) = to
            && volume.region_mut(to)?.state != RegionState::Active
        {
            return Err(ErrorKind::Busy.into());
        }
        volume.region_mut(region)?.writes_to = to;
        self.put_volume(volume)
    }

    /// Lets a session upload to another bucket. Closes the session's issued slice ids, because their commits would name the wrong
    /// origin.
    pub(super) fn use_bucket(&mut self, session: SessionId, window: &mut Window, bucket: BucketId) -> Result<Reply, Fail> {
        let mut row = self.session_row(session)?;
        if row.info.bucket == Some(bucket) {
            return Ok(Reply::Done);
        }
        let region = self.volume.as_ref().and_then(|volume| volume.region_by_id(bucket.region)).ok_or(ErrorKind::NotFound)?;
        if region.state != RegionState::Active || region.incarnation != bucket.incarnation {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.delete_all(key::issued_all(session))?;
        window.ranges = 0;
        self.leave_bucket(row.info.bucket.replace(bucket))?;
        self.txn.put(&key::session(session), encode(&row))?;
        self.forward_bucket(session, bucket)?;
        Ok(Reply::Done)
    }

    /// Records that a session has stopped uploading to a bucket. If the bucket's region is leaving, its removal must now wait for
    /// copies of all blocks committed so far, not only of those committed before its release.
    pub(super) fn leave_bucket(&mut self, bucket: Option<BucketId>) -> Result<(), Fail> {
        let region = bucket.and_then(|bucket| self.volume.as_ref()?.region_by_id(bucket.region));
        let Some(&RegionRecord { id, state: RegionState::Leaving { .. }, .. }) = region else { return Ok(()) };
        let mut volume = self.known_volume()?;
        volume.region_mut(id)?.state = RegionState::Leaving { since: self.index };
        self.put_volume(volume)
    }

    /// Records a region's new bucket. The new incarnation shows that this bucket lacks the old bucket's blocks (law 12). Clients
    /// read those blocks from the old bucket, if it still answers, until they are copied.
    pub(super) fn replace_bucket(
        &mut self,
        region: RegionId,
        incarnation: Incarnation,
        bucket: Uuid,
        address: &str,
    ) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let since = self.index;
        let record = volume.region_mut(region)?;
        if (record.incarnation, record.bucket) == (incarnation, bucket) {
            return Ok(());
        }
        if incarnation <= record.incarnation {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if record.former.len() == MAX_FORMER {
            return Err(ErrorKind::Busy.into());
        }
        let former = std::mem::replace(&mut record.address, address.to_owned());
        if !former.is_empty() && former != address {
            record.former.push(FormerBucket { incarnation: record.incarnation, address: former, since });
        }
        (record.incarnation, record.bucket) = (incarnation, bucket);
        // Earlier floors say nothing about the new bucket, so they must not release any former bucket or leaving region.
        for other in &mut volume.regions {
            other.former.iter_mut().for_each(|former| former.since = since);
            if let RegionState::Leaving { .. } = other.state {
                other.state = RegionState::Leaving { since };
            }
        }
        self.put_volume(volume)?;
        self.event(Event::BucketReplaced(region));
        Ok(())
    }

    /// Marks a region as leaving. Fails with `Busy` while the region's cluster is the primary or is on the roster.
    fn release_region(&mut self, region: RegionId) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let index = self.index;
        // No region redirects its writers to this region any more.
        volume.regions.iter_mut().filter(|other| other.writes_to == Some(region)).for_each(|other| other.writes_to = None);
        let record = volume.region_mut(region)?;
        if let Some(cluster) = record.cluster {
            let is_primary = self.header.lineage.head_id().cluster == cluster;
            if is_primary || self.txn.bytes(&key::roster(cluster))?.is_some() {
                return Err(ErrorKind::Busy.into());
            }
        }
        if record.state == RegionState::Active {
            record.state = RegionState::Leaving { since: index };
        }
        self.put_volume(volume)
    }

    /// Fails with `Busy` while a session may write to the region's bucket, or while another region may lack a block that this one has.
    fn remove_region(&mut self, region: RegionId, horizon: LogIndex) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let Some(record) = volume.regions.iter_mut().find(|record| record.id == region) else {
            return Err(ErrorKind::NotFound.into());
        };
        match record.state {
            RegionState::Removed => return Ok(()),
            // Zone 0 has decided for all zones.
            _ if !self.header.zone().is_first() => {}
            RegionState::Leaving { since } if horizon >= since && !self.is_written_to(region)? => {}
            RegionState::Active | RegionState::Leaving { .. } => return Err(ErrorKind::Busy.into()),
        }
        record.state = RegionState::Removed;
        self.put_volume(volume)
    }

    fn is_written_to(&self, region: RegionId) -> Result<bool, StorageError> {
        let sessions = Key::tag(key::SESSION_TAG);
        for row in self.txn.rows(&sessions, &sessions.end())? {
            let (key, value) = row?;
            if decode::<SessionRow>(key, value)?.info.bucket.is_some_and(|bucket| bucket.region == region) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes at most [`MAX_SWEPT`] rows of a stale ledger: its region was removed, or has a cluster now. When none is left, the
    /// region has no ledger.
    fn sweep_ledger(&mut self, region: RegionId) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let record =
            volume.regions.iter_mut().find(|record| record.id == region && (!record.is_there() || record.cluster.is_some()));
        let record = record.ok_or(ErrorKind::NotFound)?;
        if record.ledger == 0 {
            return Ok(());
        }
        let ledger = key::ledger(record.id, record.ledger);
        let rows = self.txn.rows(&ledger, &ledger.end())?.take(MAX_SWEPT);
        let keys = rows.map(|row| row.map(|(key, _)| key.to_vec())).collect::<Result<Vec<_>, _>>()?;
        for key in &keys {
            self.txn.delete(key)?;
        }
        if keys.len() < MAX_SWEPT {
            record.ledger = 0;
            self.put_volume(volume)?;
        }
        Ok(())
    }
}

/// One more than the highest number in `taken`; 0 if there is none.
fn next_number(taken: impl Iterator<Item = u8>) -> Result<u8, ErrorKind> {
    taken.max().map_or(Some(0), |last| last.checked_add(1)).ok_or(ErrorKind::NoSpace)
}

/// A number that no cluster of the volume has had (law 23). Each needs a stripe of slots (law 7).
fn next_cluster(volume: &VolumeRecord) -> Result<ClusterId, ErrorKind> {
    let taken = volume.regions.iter().flat_map(|region| region.cluster.iter().chain(&region.retired));
    let next = next_number(taken.map(|cluster| cluster.0))?;
    if u16::from(next) < SLOT_STRIPES { Ok(ClusterId(next)) } else { Err(ErrorKind::NoSpace) }
}

/// Refuses a number that the volume has or had, because its ids may have been issued (law 7).
fn unused_cluster(volume: &VolumeRecord, number: ClusterId) -> Result<ClusterId, ErrorKind> {
    if volume.regions.iter().any(|region| region.cluster == Some(number) || region.retired.contains(&number)) {
        return Err(ErrorKind::Exists);
    }
    if u16::from(number.0) < SLOT_STRIPES { Ok(number) } else { Err(ErrorKind::NoSpace) }
}

trait Regions {
    fn region_mut(&mut self, region: RegionId) -> Result<&mut RegionRecord, ErrorKind>;
}

impl Regions for VolumeRecord {
    /// The record of a region that was not removed.
    fn region_mut(&mut self, region: RegionId) -> Result<&mut RegionRecord, ErrorKind> {
        self.regions.iter_mut().find(|record| record.id == region && record.is_there()).ok_or(ErrorKind::NotFound)
    }
}

/// Checks the regions: region and cluster numbers are unique, and so are the names of regions that were not removed; every
/// cluster has a stripe of slots (law 7); every region without a cluster has a ledger in shared state (law 15).
pub(super) fn regions_are_valid(volume: &VolumeRecord) -> bool {
    let clusters = || volume.regions.iter().filter_map(|region| region.cluster);
    let differ = volume.regions.iter().enumerate().all(|(at, region)| {
        volume.regions[at + 1..].iter().all(|other| {
            let names_differ = other.name != region.name || !(other.is_there() && region.is_there());
            other.id != region.id && names_differ && (other.cluster.is_none() || other.cluster != region.cluster)
        })
    });
    let has_ledger = |region: &RegionRecord| region.cluster.is_some() || region.ledger > 0;
    let knows_workers = |region: &RegionRecord| region.workers_from.iter().all(|from| volume.region_by_id(*from).is_some());
    let is_valid = |region: &RegionRecord| {
        (has_ledger(region) || !region.is_there()) && knows_workers(region) && region.address.len() <= MAX_ADDRESS
    };
    differ && clusters().all(|cluster| u16::from(cluster.0) < SLOT_STRIPES) && volume.regions.iter().all(is_valid)
}
