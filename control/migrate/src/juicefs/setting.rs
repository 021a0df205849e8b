//! The settings of a volume of JuiceFS. What Farshore cannot honour is refused by its name.

use crate::error::{Result, malformed};
use crate::tree::Rows;
use farshore_control::Error;
use farshore_types::foreign::{ForeignCipher, ForeignEncoding};
use farshore_types::quota::{Limits, QuotaTarget};
use farshore_types::topology::RegionSpec;
use farshore_types::trash::MAX_TRASH_DAYS;
use farshore_types::{BucketKind, Compression, Ino, MAX_BLOCK_SIZE, MIN_BLOCK_SIZE};
use serde::{Deserialize, Serialize};

/// The version of JuiceFS's metadata that is known here.
pub(super) const META_VERSION: u32 = 1;
const COPY: &str = "copy the files instead, from a mount of JuiceFS to one of Farshore";

/// The settings that concern a load. Keys of the bucket are not read (law 31), and the others concern only JuiceFS's clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Setting {
    pub name: String,
    #[serde(rename = "UUID")]
    pub uuid: String,
    storage: String,
    /// In KiB.
    block_size: u32,
    compression: String,
    shards: u32,
    pub hash_prefix: bool,
    capacity: u64,
    inodes: u64,
    /// Only whether there is one counts.
    encrypt_key: String,
    encrypt_algo: String,
    trash_days: i64,
    meta_version: u32,
    ranger_rest_url: String,
    kerb_conf: String,
    /// From the dump's counters.
    pub next_inode: u64,
    pub next_chunk: u64,
}

impl Setting {
    /// Checks the settings as they are read, and passes the volume's limits on.
    pub(super) fn accepted(self, rows: &mut Rows) -> Result<Setting> {
        self.checked().inspect(|it| add_quota(rows, QuotaTarget::Volume, it.capacity.into(), it.inodes.into()))
    }

    pub fn check_stopped(&self, is_stopped: bool) -> Result<()> {
        let what = format!("the clients of JuiceFS's volume {} delete blocks that the dump needs", self.name);
        let fix = "stop all its clients and gateways, dump it, keep them stopped, and repeat the command with --confirm-stopped";
        if is_stopped { Ok(()) } else { Err(Error::refused(what, fix)) }
    }

    pub fn checked(mut self) -> Result<Setting> {
        let refuse = |what: String, fix: &str| Err(Error::refused(format!("the volume of JuiceFS has {what}"), fix));
        self.encrypt_key = if self.encrypt_key.is_empty() { String::new() } else { "removed".to_owned() };
        self.encoding()?;
        if self.name.is_empty() || self.name.contains(['/', '\0']) {
            return Err(malformed("its settings name no volume"));
        }
        let sizes = MIN_BLOCK_SIZE >> 10..=MAX_BLOCK_SIZE >> 10;
        match () {
            () if self.meta_version > META_VERSION => {
                refuse(format!("MetaVersion {}", self.meta_version), "use a newer Farshore")
            }
            () if !sizes.contains(&self.block_size) || !self.block_size.is_power_of_two() => {
                refuse(format!("BlockSize {}, which is no power of two from 64 to 16384", self.block_size), COPY)
            }
            () if self.trash_days > MAX_TRASH_DAYS.into() => {
                refuse(format!("more than {MAX_TRASH_DAYS} TrashDays"), "lower them with `juicefs config`, and dump again")
            }
            () if !self.ranger_rest_url.is_empty() || !self.kerb_conf.is_empty() => refuse(
                "RangerRestUrl or KerbConf, whose rules a load does not take along".to_owned(),
                "remove them with `juicefs config`, and dump again",
            ),
            () => Ok(self),
        }
    }

    pub(super) fn with_counters(self, next_inode: u64, next_chunk: u64) -> Setting {
        Setting { next_inode, next_chunk, ..self }
    }

    pub fn encoding(&self) -> Result<ForeignEncoding> {
        let unknown =
            |what: String| Error::refused(format!("the volume of JuiceFS has {what}, which Farshore cannot read"), COPY);
        let compression = match self.compression.to_ascii_lowercase().as_str() {
            "" => Compression::None,
            name => Compression::named(name).ok_or_else(|| unknown(format!("Compression {name:?}")))?,
        };
        let cipher = match self.encrypt_algo.as_str() {
            _ if self.encrypt_key.is_empty() => None,
            "" | "aes256gcm-rsa" => Some(ForeignCipher::Aes256Gcm),
            "chacha20-rsa" => Some(ForeignCipher::ChaCha20Poly1305),
            name => return Err(unknown(format!("EncryptAlgo {name:?}"))),
        };
        Ok(ForeignEncoding { compression, cipher })
    }

    /// In bytes.
    pub fn block_size(&self) -> u32 {
        self.block_size << 10
    }

    pub fn trash_days(&self) -> u32 {
        self.trash_days.max(0) as u32
    }

    /// Refuses a bucket in which the blocks cannot be as JuiceFS has stored them.
    pub fn check_bucket(&self, region: &RegionSpec) -> Result<()> {
        let (url, name, shards) = (&region.bucket.url, &region.name, self.shards.max(1));
        if self.storage == "file" && url.kind() == BucketKind::File {
            let what = "the volume of JuiceFS has Storage \"file\", and Farshore keeps objects in a directory in another way";
            return Err(Error::refused(
                what,
                "copy its objects into a bucket with `juicefs sync`, and give the region that bucket",
            ));
        }
        if u32::from(url.layout().shards) != shards {
            let what = format!("the volume of JuiceFS has {shards} shards, and the bucket of {name} has {}", url.layout().shards);
            return Err(Error::refused(
                what,
                format!("give `region.{name}.bucket` the same buckets and `shards` as JuiceFS has"),
            ));
        }
        Ok(())
    }
}

/// JuiceFS has no limit where a number is not above 0. Farshore limits the root by the volume's quota, so the lower of the two counts.
pub(super) fn add_quota(rows: &mut Rows, target: QuotaTarget, bytes: i128, inodes: i128) {
    let target = if target == QuotaTarget::Directory(Ino::ROOT) { QuotaTarget::Volume } else { target };
    let known = rows.quotas.get(&target).copied().unwrap_or_default();
    let lower = |new: i128, old: Option<u64>| u64::try_from(new).ok().filter(|new| *new > 0).into_iter().chain(old).min();
    let limits = Limits { bytes: lower(bytes, known.bytes), inodes: lower(inodes, known.inodes) };
    if limits != Limits::default() {
        rows.quotas.insert(target, limits);
    }
}
