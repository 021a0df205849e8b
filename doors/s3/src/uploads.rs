//! Where multipart uploads are kept, so that any gateway can go on with them (law 26).
//!
//! An upload is the directory `.farshore-uploads/ID` in the root that its token sees. Its attribute `user.s3.upload` has an
//! [`UploadRecord`] as JSON. Each part is a file in it, whose name is the part's number in five digits. Its attribute `user.s3.idle` has an
//! [`Idle`] as JSON.
//!
//! Parts share their blocks only with an object of their own zone. So an upload for another zone than that of the root is
//! `.farshore-uploads/zone-N/.farshore-uploads/ID`, and its id names the zone. The second name keeps its parts out of that zone's trash.

use crate::checksum::Algorithm;
use crate::description::{Description, json};
use crate::error::OrS3;
use crate::place::Bucket;
use farshore_client::{FsError, Volume};
use farshore_server::{Accounts, Draft, names};
use farshore_types::trash::{UPLOAD_XATTR as RECORD, UPLOADS_NAME as TOP};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, NewNode, Timestamp, XattrMode};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::{Duration, Instant, SystemTime};

const ZONE_PREFIX: &str = "zone-";
const IDLE: &[u8] = b"user.s3.idle";
/// Parts may be those of a private file, and ids show keys, so only the user who has begun an upload enters it.
const UPLOAD_MODE: u16 = 0o700;
/// An id shows so many characters of the end of its key.
const KEY_SHOWN: usize = 160;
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
    /// Whether the upload was begun with the ACL `private`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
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
    match Volume::entries(volume, directory, None).boxed().try_collect().await {
        Err(error) if error.is_missing() => Ok(Vec::new()),
        all => all,
    }
}

/// A key in characters that no URL escapes, with `~` for a slash.
fn in_id(key: &str) -> String {
    let plain = |letter: char| match letter {
        '/' => '~',
        _ if letter.is_ascii_alphanumeric() || ".-".contains(letter) => letter,
        _ => '_',
    };
    key.chars().skip(key.chars().count().saturating_sub(KEY_SHOWN)).map(plain).collect()
}

/// The names that lead from the root to the uploads of a zone; without one, to those of the root's zone.
fn home_path(zone: Option<u16>) -> Vec<Vec<u8>> {
    let below = zone.into_iter().flat_map(|zone| [format!("{ZONE_PREFIX}{zone}").into_bytes(), TOP.to_vec()]);
    std::iter::once(TOP.to_vec()).chain(below).collect()
}

fn zone_in_id(id: &str) -> Option<u16> {
    id.split_once('~')?.0.split_once('-')?.1.parse().ok()
}

/// Finds or makes the directory at [`home_path`].
async fn ensure_home(volume: &Volume, zone: Option<u16>) -> Result<Ino, FsError> {
    let top = names::own_directory(volume, TOP).await?;
    let Some(number) = zone else { return Ok(top) };
    let (path, (uid, gid)) = (home_path(zone), farshore_client::internal::process_owner());
    if names::entry(volume, top, &path[1]).await?.is_none() {
        match volume.make_directory_in(number, top, &path[1], UPLOAD_MODE, uid, gid).await {
            Err(error) if !error.is(ErrorKind::Exists) => return Err(error),
            _ => {}
        }
    }
    Ok(names::ensure_directory(volume, top, &path[1..].join(&b'/')).await?.ino)
}

/// The directories of the uploads of all zones, each with its parent.
async fn directories(volume: &Volume) -> Result<Vec<(Ino, DirEntry)>, FsError> {
    let mut all = Vec::new();
    let Some(top) = names::entry(volume, Ino::ROOT, TOP).await? else { return Ok(all) };
    for entry in entries(volume, top.ino).await? {
        if !entry.name.starts_with(ZONE_PREFIX.as_bytes()) {
            all.push((top.ino, entry));
        } else if let Some(home) = names::entry(volume, entry.attr.ino, TOP).await? {
            all.extend(entries(volume, home.ino).await?.into_iter().map(|entry| (home.ino, entry)));
        }
    }
    Ok(all)
}

impl Multipart {
    /// Returns the id. Ids sort by their age. An id ends with its key, so that every list of lost files says whose part one is (law 35).
    pub async fn create(bucket: &Bucket, zone: u16, record: &UploadRecord) -> Result<String, FsError> {
        let volume = &bucket.volume;
        let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        // A confined token cannot choose a zone, so the completion copies its parts if their key lies in another one.
        let named = if volume.is_confined() || zone == volume.zone_of(Ino::ROOT) { String::new() } else { format!("-{zone}") };
        let id = format!("{micros:016x}{:032x}{named}~{}", rand::random::<u128>(), in_id(&record.key));
        let home = ensure_home(volume, zone_in_id(&id)).await?;
        let (uid, gid) = bucket.actor.owner();
        let made = volume.make(home, id.as_bytes(), NewNode::Directory, UPLOAD_MODE, uid, gid).await?;
        volume.set_xattr(made.ino, RECORD, json(record).as_bytes(), XattrMode::Set).await.map(|_| id)
    }

    async fn read(volume: &Volume, parent: Ino, DirEntry { name, attr }: DirEntry) -> Result<Option<Multipart>, FsError> {
        let record = match volume.xattr(&attr, RECORD).await {
            Err(error) if error.is_missing() => None,
            found => found?.and_then(|json| serde_json::from_slice(&json).ok()),
        };
        Ok(record.map(|record| Multipart { id: String::from_utf8_lossy(&name).into_owned(), attr, record, parent }))
    }

    /// A user has only the uploads that it has begun.
    fn is_of(&self, bucket: &Bucket) -> bool {
        self.record.top == bucket.top && bucket.actor.acts_as_owner(&self.attr)
    }

    /// The completion narrows the object by the modes of its parts. So a part's mode leaves the umask to the object's directory.
    pub async fn begin_part(&self, bucket: &Bucket, sources: &[&Attr]) -> Result<Draft, FsError> {
        let actor = bucket.actor.with_umask(0).with_privacy(self.record.is_private);
        Draft::create_as(&bucket.volume, actor, self.attr.ino, sources).await
    }

    pub async fn find(bucket: &Bucket, key: &str, id: &str) -> S3Result<Multipart> {
        let mut home = Ino::ROOT;
        for name in home_path(zone_in_id(id)) {
            home = names::entry(&bucket.volume, home, &name).await.or_s3()?.ok_or_else(no_such_upload)?.ino;
        }
        let attr = names::find(&bucket.volume, home, id.as_bytes()).await.or_s3()?.ok_or_else(no_such_upload)?;
        let found = Multipart::read(&bucket.volume, home, DirEntry { name: id.into(), attr }).await.or_s3()?;
        found.filter(|it| it.is_of(bucket) && it.record.key == key).ok_or_else(no_such_upload)
    }

    /// The uploads into a bucket, in the order of their keys and then of their ids.
    pub async fn all(bucket: &Bucket) -> Result<Vec<Multipart>, FsError> {
        let (volume, mut all) = (&bucket.volume, Vec::new());
        for page in directories(volume).await?.chunks(AT_ONCE) {
            let reads: Vec<_> = page.iter().map(|(home, entry)| Multipart::read(volume, *home, entry.clone())).collect();
            all.extend(try_join_all(reads).await?.into_iter().flatten().filter(|it| it.is_of(bucket)));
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
    let unless_gone = |error: FsError| if error.is_missing() { Ok(()) } else { Err(error) };
    // Without its record the upload is over, also if the rest fails. The empty attribute keeps the parts out of any zone's trash.
    let _ = volume.set_xattr(ino, RECORD, b"", XattrMode::Set).await;
    for page in entries(volume, ino).await?.chunks(AT_ONCE) {
        let removals: Vec<_> =
            page.iter().map(async |entry| volume.unlink(ino, &entry.name).await.or_else(unless_gone)).collect();
        try_join_all(removals).await?;
    }
    volume.rmdir(parent, name).await.or_else(unless_gone)
}

/// For how long some gateway has seen an upload without a new part. A date would not do, because a clock may jump (law 6).
#[derive(Serialize, Deserialize)]
struct Idle {
    /// The upload's last change.
    since: Timestamp,
    millis: u64,
}

/// For each upload with its last change: when this gateway first saw it, and for how long it was idle by then.
type Sightings = HashMap<(Ino, Timestamp), (Instant, Duration)>;

/// Moves the sightings that still hold from `before` to `now`.
async fn expire_in(volume: &Volume, expiry: Duration, before: &Sightings, now: &mut Sightings) -> Result<(), FsError> {
    for (home, DirEntry { name, attr }) in directories(volume).await? {
        let key = (attr.ino, attr.mtime);
        let Some(&(first, earlier)) = before.get(&key) else {
            let stored = volume.xattr(&attr, IDLE).await.ok().flatten().and_then(|json| serde_json::from_slice(&json).ok());
            let millis = stored.filter(|idle: &Idle| idle.since == attr.mtime).map_or(0, |idle| idle.millis);
            now.insert(key, (Instant::now(), Duration::from_millis(millis)));
            continue;
        };
        now.insert(key, (first, earlier));
        let idle = earlier.saturating_add(first.elapsed());
        if idle >= expiry {
            remove(volume, home, &name, attr.ino).await?;
        } else {
            // If this fails, the next gateway only waits longer.
            let idle = json(&Idle { since: attr.mtime, millis: idle.as_millis() as u64 });
            let _ = volume.set_xattr(attr.ino, IDLE, idle.as_bytes(), XattrMode::Set).await;
        }
    }
    Ok(())
}

/// Removes the uploads that have got no part for `expiry`, in the roots of all accounts that were used.
pub(crate) async fn expire(accounts: &Accounts, expiry: Duration) -> Infallible {
    let mut seen = Sightings::new();
    loop {
        let before = std::mem::take(&mut seen);
        for volume in accounts.volumes().iter().filter(|volume| !volume.is_read_only()) {
            if let Err(error) = expire_in(volume, expiry, &before, &mut seen).await {
                tracing::warn!("expired multipart uploads stay for now: {error}");
            }
        }
        tokio::time::sleep(expiry.min(EXPIRE_EVERY)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_the_idle_time_has_a_golden_form() {
        let idle = Idle { since: Timestamp { secs: 1, nanos: 2 }, millis: 3 };
        assert_eq!(json(&idle), r#"{"since":{"secs":1,"nanos":2},"millis":3}"#);
    }
}
