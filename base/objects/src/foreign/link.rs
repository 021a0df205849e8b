//! The link: the object by which a volume's prefix in one bucket refers to the blocks that another program has stored in that bucket.

use crate::{Bucket, BucketError};
use farshore_types::{BlockKey, SliceId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

const FORMAT: &str = "farshore-link-1";

/// Where the foreign slices of a volume are. It is stored as JSON, under the checksum that every object has (law 26).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    format: String,
    pub juicefs: JuiceVolume,
}

/// A volume of JuiceFS in the same bucket, with the same number of shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JuiceVolume {
    /// Its name, which is the prefix of its objects.
    pub name: String,
    pub uuid: String,
    pub hash_prefix: bool,
    /// The foreign ids of its slices. The first stands for the number 0.
    pub ids: Range<u64>,
    /// Whether the operator has given the objects to Farshore. Until then none is deleted or replaced.
    pub is_adopted: bool,
}

impl Link {
    pub fn new(juicefs: JuiceVolume) -> Link {
        Link { format: FORMAT.to_owned(), juicefs }
    }

    /// The name of a volume's link.
    pub fn object_of(volume: &str) -> String {
        format!("{volume}/farshore_link")
    }

    /// The link of a volume in this bucket; `None` if all its objects there are its own.
    pub async fn read(bucket: &dyn Bucket, volume: &str) -> Result<Option<Link>, BucketError> {
        let object = Link::object_of(volume);
        let bytes = match bucket.get(&object).await {
            Err(BucketError::NotFound { .. }) => return Ok(None),
            found => found?.0,
        };
        let link = serde_json::from_slice::<Link>(&bytes).ok().filter(|link| link.format == FORMAT && link.juicefs.is_valid());
        let detail = "it is no link that this program knows".to_owned();
        link.map(Some).ok_or_else(|| BucketError::Other { bucket: bucket.url().to_owned(), object, detail })
    }

    pub async fn write(&self, bucket: &dyn Bucket, volume: &str) -> Result<(), BucketError> {
        let bytes = serde_json::to_vec(self).expect("plain data always serialises");
        bucket.put_replace(&Link::object_of(volume), bytes.into()).await
    }
}

impl JuiceVolume {
    /// Its ids are foreign ones of one encoding, so it stands for no block that a cluster has issued.
    fn is_valid(&self) -> bool {
        let [first, last] = [self.ids.start, self.ids.end.saturating_sub(1)].map(|id| SliceId(id).foreign());
        matches!((first, last), (Some((one, 0)), Some((other, _))) if one == other)
    }

    /// The name under which JuiceFS has stored a block; `None` unless the block is one of this volume.
    pub fn object_of(&self, block: BlockKey) -> Option<String> {
        let number = self.ids.contains(&block.slice.0).then(|| block.slice.0 - self.ids.start)?;
        let directory = match self.hash_prefix {
            true => format!("{:02X}/{}", number % 256, number / 1_000_000),
            false => format!("{}/{}", number / 1_000_000, number / 1000),
        };
        Some(format!("{}/chunks/{directory}/{number}_{}_{}", self.name, block.index, block.size))
    }

    /// The inverse of [`JuiceVolume::object_of`].
    pub(super) fn block_of(&self, object: &str) -> Option<BlockKey> {
        let mut numbers = object.rsplit('/').next()?.splitn(3, '_');
        let slice = SliceId(self.ids.start.checked_add(numbers.next()?.parse().ok()?)?);
        let block = BlockKey { slice, index: numbers.next()?.parse().ok()?, size: numbers.next()?.parse().ok()? };
        (block.size > 0 && self.object_of(block)? == object).then_some(block)
    }
}
