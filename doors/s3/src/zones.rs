//! An object is written in the zone of its key, because a name in another zone needs a meeting, and all meetings of a volume take turns.

use crate::error::OrS3;
use crate::place::{Bucket, Key};
use farshore_server::names;
use farshore_types::zone::spread;
use farshore_types::{Attr, InodeFlags};
use s3s::S3Result;

/// A directory that was made before its first object, which needs one in that zone. It is removed again unless it is kept.
pub(crate) struct EarlyDirectory(Option<(Bucket, Vec<String>)>);

impl EarlyDirectory {
    pub fn new(bucket: &Bucket, path: &[&str]) -> EarlyDirectory {
        EarlyDirectory(Some((bucket.clone(), path.iter().map(|name| (*name).to_owned()).collect())))
    }

    pub fn keep(&mut self) {
        self.0 = None;
    }
}

impl Drop for EarlyDirectory {
    fn drop(&mut self) {
        if let (Some((bucket, path)), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { bucket.prune(&path.iter().map(String::as_str).collect::<Vec<_>>()).await });
        }
    }
}

impl Bucket {
    /// The zone that an object with this key would get now.
    pub async fn zone_of(&self, key: &Key<'_>) -> S3Result<u16> {
        if self.volume.zone_count() == 1 {
            return Ok(0);
        }
        self.zone_below(&names::directories(&self.volume, self.top, &key.parents).await.or_s3()?, key).await
    }

    /// As [`Bucket::zone_of`], where `above` has the key's directories that exist.
    pub async fn zone_below(&self, above: &[Attr], key: &Key<'_>) -> S3Result<u16> {
        let (own, count) = (self.volume.zone_of(above.last().map_or(self.top, |attr| attr.ino)), self.volume.zone_count());
        // The directories of a confined token are never spread.
        let Some(missing) = key.parents.get(above.len()).filter(|_| count > 1 && !self.volume.is_confined()) else {
            return Ok(own);
        };
        let flags = match above.last() {
            Some(nearest) => nearest.flags,
            None => self.volume.getattr(self.top).await.or_s3()?.flags,
        };
        Ok(if flags.has_any(InodeFlags::SPREADS) { spread(missing.as_bytes(), count).0 } else { own })
    }
}
