//! Lets small files that are committed at the same time share one upload (decision 0142).
//!
//! Only [`LANES`] such uploads begin without a wait. The files that come meanwhile gather in a pack, which leaves with the next free lane.
//! So a lone writer waits for nobody, and packs grow with the number of writers. A bulk copy cares for no single file's latency, so its
//! packs also wait while further files keep coming.

use super::upload::SliceUpload;
use bytes::Bytes;
use farshore_types::pack::MAX_PACKED_FILES;
use farshore_types::zone::ZoneId;
use farshore_types::{ChunkRange, Locked, Slice};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const LANES: usize = 2;
/// After this time a pack leaves without a lane, so that slow uploads delay no other file for long.
const GATHER_MAX: Duration = Duration::from_millis(50);
/// A pack of a bulk copy waits until no file has come in one such interval, and for so many intervals at most.
const LINGER: Duration = Duration::from_millis(20);
const LINGERS_MAX: usize = 50;

/// A pack that takes no more files.
pub(super) struct Pack {
    pub block: Bytes,
    pub upload: Arc<SliceUpload>,
    /// It is free again when all writers have dropped the pack.
    _lane: Option<OwnedSemaphorePermit>,
}

/// A file's bytes in a pack that the bucket has. A commit whose outcome is unknown is repeated with them.
#[derive(Debug)]
pub(super) struct Part {
    pub upload: Arc<SliceUpload>,
    pub pack: Slice,
    pub range: ChunkRange,
}

type Sealed = Shared<BoxFuture<'static, Arc<Pack>>>;

struct Gathering {
    data: Vec<u8>,
    files: usize,
    sealed: Sealed,
}

/// A pack while it gathers, and `None` afterwards.
type Place = Arc<Mutex<Option<Gathering>>>;

pub(super) struct Packer {
    lanes: Arc<Semaphore>,
    /// A pack has files of one zone.
    newest: Mutex<BTreeMap<ZoneId, Place>>,
    pub is_bulk: AtomicBool,
}

impl Default for Packer {
    fn default() -> Packer {
        Packer { lanes: Arc::new(Semaphore::new(LANES)), newest: Mutex::default(), is_bulk: false.into() }
    }
}

impl Packer {
    /// Adds a file's bytes to a pack of at most one block. Returns the pack when it may be uploaded, and the file's part of it.
    pub async fn join(&self, zone: ZoneId, data: &[u8], block_size: u32) -> (Arc<Pack>, ChunkRange) {
        let (sealed, position) = self.add(zone, data, block_size);
        (sealed.await, ChunkRange { position, length: data.len() as u32 })
    }

    fn add(&self, zone: ZoneId, data: &[u8], block_size: u32) -> (Sealed, u32) {
        let mut newest = self.newest.locked();
        let newest = newest.entry(zone).or_default();
        let has_room =
            |pack: &&mut Gathering| pack.files < MAX_PACKED_FILES && pack.data.len() + data.len() <= block_size as usize;
        if let Some(pack) = newest.locked().as_mut().filter(has_room) {
            let position = pack.data.len() as u32;
            pack.data.extend_from_slice(data);
            pack.files += 1;
            return (pack.sealed.clone(), position);
        }
        *newest = Place::default();
        let sealed = seal(self.lanes.clone(), newest.clone(), self.is_bulk.load(Ordering::Relaxed)).boxed().shared();
        *newest.locked() = Some(Gathering { data: data.to_vec(), files: 1, sealed: sealed.clone() });
        // The pack must leave the queue for a lane also if all its writers give up.
        tokio::spawn(sealed.clone().map(drop));
        (sealed, 0)
    }
}

async fn linger(place: &Place) {
    let files = || place.locked().as_ref().map(|pack| pack.files);
    for _ in 0..LINGERS_MAX {
        let before = files();
        tokio::time::sleep(LINGER).await;
        if [before, Some(MAX_PACKED_FILES)].contains(&files()) {
            return;
        }
    }
}

async fn seal(lanes: Arc<Semaphore>, place: Place, is_bulk: bool) -> Arc<Pack> {
    if is_bulk {
        linger(&place).await;
    }
    let lane = tokio::time::timeout(GATHER_MAX, lanes.acquire_owned()).await.ok().and_then(Result::ok);
    let Gathering { data, .. } = place.locked().take().expect("a pack is sealed once, after its first file was added");
    Arc::new(Pack { block: data.into(), upload: Arc::default(), _lane: lane })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_files_of_a_bulk_copy_gather_although_lanes_are_free() {
        let packer = Packer { is_bulk: true.into(), ..Packer::default() };
        let joined = futures::future::join_all(["a", "b", "c"].map(|data| packer.join(ZoneId::FIRST, data.as_bytes(), 4))).await;
        assert!(joined.iter().all(|(pack, _)| pack.block == "abc"));
    }

    #[tokio::test]
    async fn files_gather_only_while_the_lanes_are_taken_and_up_to_a_block() {
        let packer = Packer::default();
        let alone = [(); LANES].map(|()| packer.join(ZoneId::FIRST, b"a", 4).now_or_never().unwrap().0);
        assert!(alone.iter().all(|pack| pack.block == "a"));
        let joined =
            futures::future::join_all(["bc", "de", "f"].map(|data| packer.join(ZoneId::FIRST, data.as_bytes(), 4))).await;
        let parts: Vec<(&[u8], u32)> = joined.iter().map(|(pack, part)| (&pack.block[..], part.position)).collect();
        assert_eq!(parts, [(&b"bcde"[..], 0), (b"bcde", 2), (b"f", 0)]);
    }
}
