//! Where multipart uploads are kept, so that any gateway can go on with them (law 26).
//!
//! An upload is the directory `.farshore-uploads/ID` in the root that its token sees. Its attribute `user.s3.upload` has an
//! [`UploadRecord`] as JSON. Each part is a file in it, whose name is the part's number in five digits.

use crate::checksum::Algorithm;
use crate::description::{Description, json};
use crate::error::OrS3;
use crate::place::Bucket;
use farshore_client::{FsError, Volume};
use farshore_server::{Accounts, names};
use farshore_types::{Attr, DirEntry, Ino, XattrMode};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::time::{Duration, SystemTime};

const TOP: &[u8] = b".farshore-uploads";
const RECORD: &[u8] = b"user.s3.upload";
/// Most uploads that are read at once, and most parts that are removed at once.
const AT_ONCE: usize = 1000;
/// Longest interval between two searches for expired uploads.
const EXPIRE_EVERY: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UploadRecord {
    /// The bucket's directory. A new bucket of the same name has none of the old one's uploads.
    pub top: Ino,
    pub key: String,
    pub description: Description,
    pub algorithm: Option<Algorithm>,
    /// Whether the checksum is that of all bytes, and not that of the parts' checksums.
    pub is_of_whole: bool,
}

pub(crate) struct Multipart {
    pub id: String,
    pub attr: Attr,
    pub record: UploadRecord,
    parent: Ino,
}

pub(crate) fn no_such_upload() -> S3Error {
    s3_error!(NoSuchUpload, "the upload was completed, was aborted, or has expired")
}

pub(crate) fn part_name(number: i32) -> String {
    format!("{number:05}")
}

/// A directory that another gateway has removed has no entries.
async fn entries(volume: &Volume, directory: Ino) -> Result<Vec<DirEntry>, FsError> {
    match names::entries(volume, directory, None).boxed().try_collect().await {
        Err(error) if names::is_missing(&error) => Ok(Vec::new()),
        all => all,
    }
}

impl Multipart {
    /// Returns the id. Ids sort by their age.
    pub async fn create(volume: &Volume, record: &UploadRecord) -> Result<String, FsError> {
        let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        let id = format!("{micros:016x}{:032x}", rand::random::<u128>());
        let (top, _) = names::ensure_directory(volume, Ino::ROOT, TOP).await?;
        let made = names::make_directory(volume, top.ino, id.as_bytes()).await?;
        volume.set_xattr(made.ino, RECORD, json(record).as_bytes(), XattrMode::Set).await.map(|_| id)
    }

    async fn read(volume: &Volume, parent: Ino, DirEntry { name, attr }: DirEntry) -> Result<Option<Multipart>, FsError> {
        let record = match volume.xattr(&attr, RECORD).await {
            Err(error) if names::is_missing(&error) => None,
            found => found?.and_then(|json| serde_json::from_slice(&json).ok()),
        };
        Ok(record.map(|record| Multipart { id: String::from_utf8_lossy(&name).into_owned(), attr, record, parent }))
    }

    pub async fn find(bucket: &Bucket, key: &str, id: &str) -> S3Result<Multipart> {
        let top = names::entry(&bucket.volume, Ino::ROOT, TOP).await.or_s3()?.ok_or_else(no_such_upload)?;
        let attr = names::find(&bucket.volume, top.ino, id.as_bytes()).await.or_s3()?.ok_or_else(no_such_upload)?;
        let found = Multipart::read(&bucket.volume, top.ino, DirEntry { name: id.into(), attr }).await.or_s3()?;
        found.filter(|it| it.record.top == bucket.top && it.record.key == key).ok_or_else(no_such_upload)
    }

    /// The uploads into a bucket, in the order of their keys and then of their ids.
    pub async fn all(bucket: &Bucket) -> Result<Vec<Multipart>, FsError> {
        let (volume, mut all) = (&bucket.volume, Vec::new());
        let Some(top) = names::entry(volume, Ino::ROOT, TOP).await? else { return Ok(all) };
        for page in entries(volume, top.ino).await?.chunks(AT_ONCE) {
            let reads: Vec<_> = page.iter().map(|entry| Multipart::read(volume, top.ino, entry.clone())).collect();
            all.extend(try_join_all(reads).await?.into_iter().flatten().filter(|it| it.record.top == bucket.top));
        }
        all.sort_by(|one, other| (&one.record.key, &one.id).cmp(&(&other.record.key, &other.id)));
        Ok(all)
    }

    /// The parts with their numbers, in order.
    pub async fn parts(&self, volume: &Volume) -> Result<Vec<(i32, Attr)>, FsError> {
        let numbered = |entry: DirEntry| Some((str::from_utf8(&entry.name).ok()?.parse().ok()?, entry.attr));
        Ok(entries(volume, self.attr.ino).await?.into_iter().filter_map(numbered).collect())
    }

    pub async fn remove(&self, volume: &Volume) -> Result<(), FsError> {
        remove(volume, self.parent, self.id.as_bytes(), self.attr.ino).await
    }
}

async fn remove(volume: &Volume, parent: Ino, name: &[u8], ino: Ino) -> Result<(), FsError> {
    let unless_gone = |error: FsError| if names::is_missing(&error) { Ok(()) } else { Err(error) };
    // Without its record the upload is over, also if the rest fails.
    let _ = volume.remove_xattr(ino, RECORD).await;
    for page in entries(volume, ino).await?.chunks(AT_ONCE) {
        let removals: Vec<_> =
            page.iter().map(async |entry| volume.unlink(ino, &entry.name).await.or_else(unless_gone)).collect();
        try_join_all(removals).await?;
    }
    volume.rmdir(parent, name).await.or_else(unless_gone)
}

async fn expire_in(volume: &Volume, expiry: Duration) -> Result<(), FsError> {
    let Some(top) = names::entry(volume, Ino::ROOT, TOP).await? else { return Ok(()) };
    for DirEntry { name, attr } in entries(volume, top.ino).await? {
        if names::system_time(attr.mtime).elapsed().is_ok_and(|age| age > expiry) {
            remove(volume, top.ino, &name, attr.ino).await?;
        }
    }
    Ok(())
}

/// Removes the uploads that have got no part for `expiry`, in the roots of all accounts that were used.
pub(crate) async fn expire(accounts: &Accounts, expiry: Duration) -> Infallible {
    loop {
        for volume in accounts.volumes().iter().filter(|volume| !volume.is_read_only()) {
            if let Err(error) = expire_in(volume, expiry).await {
                tracing::warn!("expired multipart uploads stay for now: {error}");
            }
        }
        tokio::time::sleep(expiry.min(EXPIRE_EVERY)).await;
    }
}
