//! The volume's regions: how they join, get another bucket, and leave (laws 12, 14, 23).

use super::{Apply, Fail};
use crate::change::Event;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::row::{Window, decode, encode};
use crate::txn::SharedRead;
use farshore_types::{
    BucketId, ClusterId, ErrorKind, FormerBucket, Incarnation, LogIndex, RegionChange, RegionId, RegionRecord, RegionState,
    Reply, SLOT_STRIPES, SessionId, SessionInfo, Uuid, VolumeRecord,
};

/// Most rows of a removed region's ledger that one entry removes, since each has a before-image.
pub const MAX_SWEPT: usize = 4096;
/// Longest URL of a bucket in bytes, inclusive.
const MAX_ADDRESS: usize = 4096;
/// Most former buckets of a region, inclusive. The next replacement waits until one of them is not needed any more.
pub const MAX_FORMER: usize = 4;

impl Apply<'_> {
    pub(super) fn change_region(&mut self, change: &RegionChange) -> Result<(), Fail> {
        match change {
            RegionChange::Add { name, has_cluster, bucket, address, workers_from } => {
                self.add_region(name, *has_cluster, *bucket, address, workers_from)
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
        }
    }

    fn known_volume(&self) -> Result<VolumeRecord, Fail> {
        Ok(self.volume.clone().ok_or(ErrorKind::NotFound)?)
    }

    /// Stores a changed record, unless it is as it was.
    fn put_volume(&mut self, mut volume: VolumeRecord) -> Result<(), Fail> {
        if self.volume.as_ref() == Some(&volume) {
            return Ok(());
        }
        if !regions_are_sound(&volume) {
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
        has_cluster: bool,
        bucket: Uuid,
        address: &str,
        workers_from: &[RegionId],
    ) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        if let Some(known) = volume.region(name) {
            let is_same = (known.bucket, known.cluster.is_some(), known.state) == (bucket, has_cluster, RegionState::Active);
            return if is_same { Ok(()) } else { Err(ErrorKind::Exists.into()) };
        }
        let next = |last: Option<u8>| last.map_or(Some(0), |last| last.checked_add(1)).ok_or(ErrorKind::NoSpace);
        let id = RegionId(next(volume.regions.iter().map(|region| region.id.0).max())?);
        let cluster = next(volume.regions.iter().filter_map(|region| region.cluster).map(|cluster| cluster.0).max())?;
        if has_cluster && u16::from(cluster) >= SLOT_STRIPES {
            return Err(ErrorKind::NoSpace.into());
        }
        let (address, workers_from) = (address.to_owned(), workers_from.to_vec());
        let region = RegionRecord::first(id, name, has_cluster.then_some(ClusterId(cluster)), bucket);
        volume.regions.push(RegionRecord { address, workers_from, ..region });
        self.put_volume(volume)?;
        self.event(Event::RegionAdded(id));
        Ok(())
    }

    /// Clients of `region` write to the bucket of `to` first, which must take writers.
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

    /// Lets a session upload to another bucket. A commit of ids that were issued before would name the wrong origin, so they are closed.
    pub(super) fn use_bucket(&mut self, session: SessionId, window: &mut Window, bucket: BucketId) -> Result<Reply, Fail> {
        let mut info = self.session_info(session)?;
        if info.bucket == Some(bucket) {
            return Ok(Reply::Done);
        }
        let region = self.volume.as_ref().and_then(|volume| volume.region_by_id(bucket.region)).ok_or(ErrorKind::NotFound)?;
        if region.state != RegionState::Active || region.incarnation != bucket.incarnation {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.delete_all(key::issued_all(session))?;
        window.ranges = 0;
        info.bucket = Some(bucket);
        self.txn.put(&key::session(session), encode(&info))?;
        Ok(Reply::Done)
    }

    /// Records a region's new bucket. Its new incarnation shows that it does not have the blocks of the old one (law 12). Those are read from
    /// the old one, if it still answers, until they are elsewhere.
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
        if !former.is_empty() {
            record.former.push(FormerBucket { incarnation: record.incarnation, address: former, since });
        }
        (record.incarnation, record.bucket) = (incarnation, bucket);
        self.put_volume(volume)?;
        self.event(Event::BucketReplaced(region));
        Ok(())
    }

    /// A region with a cluster is released only after that has left the roster, and never that of the primary.
    fn release_region(&mut self, region: RegionId) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let index = self.index;
        // Nobody is sent there any more.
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
            if decode::<SessionInfo>(key, value)?.bucket.is_some_and(|bucket| bucket.region == region) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes at most [`MAX_SWEPT`] rows of a removed region's ledger. When none is left, the region has no ledger.
    fn sweep_ledger(&mut self, region: RegionId) -> Result<(), Fail> {
        let mut volume = self.known_volume()?;
        let record = volume.regions.iter_mut().find(|record| record.id == region && !record.is_there());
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

trait Regions {
    fn region_mut(&mut self, region: RegionId) -> Result<&mut RegionRecord, ErrorKind>;
}

impl Regions for VolumeRecord {
    /// The record of a region that is there.
    fn region_mut(&mut self, region: RegionId) -> Result<&mut RegionRecord, ErrorKind> {
        self.regions.iter_mut().find(|record| record.id == region && record.is_there()).ok_or(ErrorKind::NotFound)
    }
}

/// Whether numbers of regions and clusters are unique, and names among the regions that are there; every cluster has a stripe of slots
/// (law 7), and every region without a cluster has a ledger in shared state (law 15).
pub(super) fn regions_are_sound(volume: &VolumeRecord) -> bool {
    let clusters = || volume.regions.iter().filter_map(|region| region.cluster);
    let differ = volume.regions.iter().enumerate().all(|(at, region)| {
        volume.regions[at + 1..].iter().all(|other| {
            let names_differ = other.name != region.name || !(other.is_there() && region.is_there());
            other.id != region.id && names_differ && (other.cluster.is_none() || other.cluster != region.cluster)
        })
    });
    let has_ledger = |region: &RegionRecord| region.cluster.is_none() == (region.ledger > 0);
    let knows_workers = |region: &RegionRecord| region.workers_from.iter().all(|from| volume.region_by_id(*from).is_some());
    let is_sound = |region: &RegionRecord| {
        (has_ledger(region) || !region.is_there()) && knows_workers(region) && region.address.len() <= MAX_ADDRESS
    };
    differ && clusters().all(|cluster| u16::from(cluster.0) < SLOT_STRIPES) && volume.regions.iter().all(is_sound)
}
