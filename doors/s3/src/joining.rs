//! Puts the parts of an upload together as one file, which shares their blocks.
//!
//! Parts and object both count in quotas. Where a quota has no room for both, each part is emptied once the object has its content, and gets
//! that back if the completion fails.

use crate::conditions::Conditions;
use crate::description::Digests;
use crate::error::{OrS3, lacks_room};
use crate::multipart::publish_part;
use crate::place::{Bucket, Key, Upload};
use crate::uploads::Multipart;
use farshore_server::Reader;
use farshore_types::Attr;
use futures::{StreamExt, TryStreamExt};
use s3s::{S3Result, s3_error};

const JOINED_AT_ONCE: usize = 16;

pub(crate) struct Joining<'a> {
    pub bucket: &'a Bucket,
    pub upload: &'a Multipart,
    pub parts: &'a [(Attr, Digests)],
    pub object: Upload,
    /// Where each part begins in the object.
    offsets: Vec<u64>,
    /// So many parts, from the first one on, have given their content to the object.
    emptied: usize,
}

impl<'a> Joining<'a> {
    pub fn new(bucket: &'a Bucket, upload: &'a Multipart, parts: &'a [(Attr, Digests)], object: Upload) -> Joining<'a> {
        let offsets = parts.iter().scan(0, |end, (attr, _)| Some(std::mem::replace(end, *end + attr.size))).collect();
        Joining { bucket, upload, parts, object, offsets, emptied: 0 }
    }

    async fn add(&self, at: usize) -> S3Result<()> {
        let attr = &self.parts[at].0;
        match Reader::open(&self.bucket.volume, attr.ino).await {
            Err(error) if error.is_missing() => Err(s3_error!(InvalidPart, "a part was replaced or removed meanwhile")),
            part => self.object.draft.copy(self.offsets[at], &part.or_s3()?, 0..attr.size).await.or_s3(),
        }
    }

    async fn empty_next(&mut self) -> S3Result<()> {
        self.object.draft.flush().await.or_s3()?;
        self.emptied += 1;
        match self.bucket.volume.truncate(self.parts[self.emptied - 1].0.ino, 0).await {
            Err(error) if error.is_missing() => Ok(()),
            emptied => emptied.map(drop).or_s3(),
        }
    }

    /// The object has no name yet, so only the quotas of the volume, a user or a group count it.
    pub async fn join(&mut self) -> S3Result<()> {
        let additions: Vec<_> = (0..self.parts.len()).map(|at| self.add(at)).collect();
        let joined = futures::stream::iter(additions).buffer_unordered(JOINED_AT_ONCE).try_collect().await;
        if !lacks_room(&joined) {
            return joined;
        }
        for at in 0..self.parts.len() {
            self.add(at).await?;
            self.empty_next().await?;
        }
        Ok(())
    }

    /// With its name, the object counts in the quotas of directories too.
    pub async fn publish(&mut self, digests: &Digests, conditions: &Conditions) -> S3Result<()> {
        let (key, about) = (Key::of(&self.upload.record.key), (&self.upload.record.description, digests));
        let published = self.bucket.try_publish(&mut self.object, &key, about, conditions).await;
        if !lacks_room(&published) || self.emptied == self.parts.len() {
            return published.map(drop);
        }
        while self.emptied < self.parts.len() {
            self.empty_next().await?;
        }
        self.bucket.try_publish(&mut self.object, &key, about, conditions).await.map(drop)
    }

    /// Gives the emptied parts, which have these numbers, their content back. The last comes first, so that the object can shrink.
    pub async fn give_back(&self, numbers: &[i32]) {
        let (volume, ino) = (&self.bucket.volume, self.object.draft.ino());
        let restore = async {
            for at in (0..self.emptied).rev() {
                let ((attr, digests), start) = (&self.parts[at], self.offsets[at]);
                let object = Reader::open(volume, ino).await.or_s3()?;
                // An object whose publication has an unknown outcome may have its name.
                if object.attr.nlink == 0 {
                    let _ = volume.truncate(ino, start + attr.size).await;
                }
                let part = self.upload.begin_part(self.bucket, &[attr]).await.or_s3()?;
                part.copy(0, &object, start..start + attr.size).await.or_s3()?;
                publish_part(self.upload, part, numbers[at], digests).await?;
                // The next completion needs this room sooner than the cluster removes a closed file.
                if object.attr.nlink == 0 {
                    let _ = volume.truncate(ino, start).await;
                }
            }
            S3Result::<_>::Ok(())
        };
        if let Err(error) = restore.await {
            tracing::warn!("parts of the upload {} must be sent again: {error}", self.upload.id);
        }
    }
}
