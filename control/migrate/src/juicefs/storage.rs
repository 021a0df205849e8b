//! How JuiceFS is to find the blocks of a dump, and which slices it can read that way.
//!
//! JuiceFS reads one prefix with one encoding. In the bucket that a volume was loaded from, that is JuiceFS's own prefix. In any other it is
//! the volume's, where a plain block has the name that JuiceFS would give it.

use crate::error::Result;
use farshore_control::Error;
use farshore_objects::foreign::JuiceVolume;
use farshore_types::foreign::ForeignEncoding;
use farshore_types::topology::RegionSpec;
use farshore_types::{BucketId, BucketKind, BucketLayout, Compression, ExtentView, SliceId, VolumeRecord};
use serde_json::{Value, json};

pub(crate) struct Storage {
    pub region: String,
    pub bucket: Option<BucketId>,
    /// The volume of JuiceFS whose objects the bucket has.
    original: Option<JuiceVolume>,
    /// JuiceFS's `Storage`, `Bucket` and `Shards`.
    address: (&'static str, String, u16),
}

impl Storage {
    pub fn of(volume: &VolumeRecord, region: &RegionSpec, original: Option<JuiceVolume>) -> Result<Storage> {
        let (url, name) = (&region.bucket.url, &region.name);
        let refuse = |what: &str| {
            let fix = "name another region with --region, or copy the files from a mount of Farshore to one of JuiceFS";
            Err(Error::refused(format!("JuiceFS could not read the blocks in {name}, because {what}"), fix))
        };
        let (storage, bucket) = match (url.kind(), url.endpoint()) {
            _ if volume.encrypted => return refuse("the volume is encrypted"),
            _ if !url.prefix().is_empty() && url.kind() != BucketKind::File => return refuse("the bucket's URL has a prefix"),
            _ if original.is_none() && url.layout() != BucketLayout::PLAIN => return refuse("it has `shards` or `hash_prefix`"),
            (BucketKind::S3, Some(endpoint)) => ("s3", format!("{endpoint}/{}", url.bucket())),
            (BucketKind::S3, None) => ("s3", format!("https://{}.s3.{}.amazonaws.com", url.bucket(), url.region())),
            (BucketKind::Gcs, None) => ("gs", format!("gs://{}", url.bucket())),
            _ => return refuse("only buckets of S3 and Google are translated"),
        };
        let shards = Some(url.layout().shards).filter(|shards| *shards > 1).unwrap_or(0);
        let present = volume.region(name).map(|region| BucketId { region: region.id, incarnation: region.incarnation });
        Ok(Storage { region: name.clone(), bucket: present, original, address: (storage, bucket, shards) })
    }

    /// The id by which JuiceFS reads a slice, or why it cannot.
    pub fn id_of(&self, view: &ExtentView) -> std::result::Result<u64, &'static str> {
        let id = view.slice.id;
        match &self.original {
            _ if id == SliceId::HOLE => Ok(0),
            Some(original) if original.ids.contains(&id.0) => Ok(id.0 - original.ids.start),
            Some(_) => Err("written since the load, so its blocks are not among JuiceFS's"),
            None if view.stored_lengths.is_empty() => Ok(id.0),
            None => Err("compressed"),
        }
    }

    /// The settings that say where the blocks are, and how they are stored. The operator adds the bucket's keys.
    pub fn settings(&self, volume: &VolumeRecord) -> Value {
        let (storage, bucket, shards) = &self.address;
        let own = volume.uuid.to_string();
        let own = [&own[..8], &own[8..12], &own[12..16], &own[16..20], &own[20..]].join("-");
        let (name, uuid) = self.original.as_ref().map_or((&volume.name, &own), |original| (&original.name, &original.uuid));
        let encoding = self.original.as_ref().and_then(|original| SliceId(original.ids.start).foreign());
        json!({
            "Name": name,
            "UUID": uuid,
            "Storage": storage,
            "Bucket": bucket,
            "Shards": shards,
            "HashPrefix": self.original.as_ref().is_some_and(|original| original.hash_prefix),
            "BlockSize": volume.block_size >> 10,
            "Compression": encoding.map_or(Compression::None, |(ForeignEncoding { compression, .. }, _)| compression).name(),
        })
    }
}
