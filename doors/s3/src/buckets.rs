//! The buckets: the volume's root, or the directories in it.

use crate::error::OrS3;
use crate::place::Bucket;
use farshore_client::Volume;
use farshore_client::internal::Use;
use farshore_server::{Actor, names};
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};
use futures::{StreamExt, TryStreamExt};
use s3s::dto::{self, ListBucketsInput, ListBucketsOutput};
use s3s::{S3Error, S3Result, s3_error};
use std::sync::Arc;

/// Most buckets in one answer, as at Amazon.
const LISTED_MAX: usize = 10_000;

pub(crate) fn no_such_bucket() -> S3Error {
    s3_error!(NoSuchBucket, "there is no bucket of this name")
}

/// The buckets that the client of one request sees.
pub(crate) struct Buckets {
    pub volume: Arc<Volume>,
    pub actor: Actor,
    /// Whether the request has the ACL `private`.
    pub is_private: bool,
    pub are_directories: bool,
}

/// The region that every bucket claims. An empty location means it in S3.
pub(crate) const REGION: &str = "us-east-1";

fn listed(name: &str, attr: &Attr) -> dto::Bucket {
    let created = names::system_time(attr.btime.unwrap_or(attr.mtime));
    dto::Bucket { name: Some(name.to_owned()), creation_date: Some(created.into()), bucket_region: Some(REGION.to_owned()) }
}

impl Buckets {
    pub async fn open(&self, name: &str) -> S3Result<Bucket> {
        let top = match self.are_directories {
            true => {
                self.actor.check_at(&self.volume, Ino::ROOT, Use::Search).await.or_s3()?;
                names::directory(&self.volume, Ino::ROOT, &[name]).await.or_s3()?
            }
            false => (name == self.volume.record().name).then_some(Ino::ROOT),
        };
        let (volume, actor, is_private) = (self.volume.clone(), self.actor.clone(), self.is_private);
        Ok(Bucket { volume, actor, is_private, name: name.to_owned(), top: top.ok_or_else(no_such_bucket)? })
    }

    pub async fn list(&self, input: ListBucketsInput) -> S3Result<ListBucketsOutput> {
        let limit =
            usize::try_from(input.max_buckets.unwrap_or(LISTED_MAX as i32)).ok().filter(|it| (1..=LISTED_MAX).contains(it));
        let limit = limit.ok_or_else(|| s3_error!(InvalidArgument, "max-buckets is from 1 to {LISTED_MAX}"))?;
        let is_wanted =
            |name: &&str| crate::is_bucket_name(name) && name.starts_with(input.prefix.as_deref().unwrap_or_default());
        if self.are_directories {
            self.actor.check_at(&self.volume, Ino::ROOT, Use::List).await.or_s3()?;
        }
        let mut found = Vec::new();
        let mut entries =
            Volume::entries(self.volume.clone(), Ino::ROOT, input.continuation_token.map(String::into_bytes)).boxed();
        if !self.are_directories && is_wanted(&self.volume.record().name.as_str()) {
            found.push(listed(&self.volume.record().name, &self.volume.getattr(Ino::ROOT).await.or_s3()?));
        }
        while self.are_directories
            && found.len() <= limit
            && let Some(entry) = entries.try_next().await.or_s3()?
        {
            let name = str::from_utf8(&entry.name).ok().filter(|name| entry.attr.kind == NodeKind::Directory && is_wanted(name));
            found.extend(name.map(|name| listed(name, &entry.attr)));
        }
        let continuation_token = (found.len() > limit).then(|| found[limit - 1].name.clone()).flatten();
        found.truncate(limit);
        let owner = Some(Bucket::owner(&self.volume));
        Ok(ListBucketsOutput { buckets: Some(found), continuation_token, prefix: input.prefix, owner })
    }

    pub async fn create(&self, name: &str) -> S3Result<()> {
        let exists = || s3_error!(BucketAlreadyOwnedByYou, "the bucket exists");
        if !self.are_directories {
            return Err(self.open(name).await.map_or_else(|_| only_one(), |_| exists()));
        }
        match self.actor.with_privacy(self.is_private).make_directory(&self.volume, Ino::ROOT, name.as_bytes(), &[]).await {
            Err(error) if error.is(ErrorKind::Exists) => Err(exists()),
            made => made.map(drop).or_s3(),
        }
    }

    pub async fn delete(&self, name: &str) -> S3Result<()> {
        let bucket = self.open(name).await?;
        if !self.are_directories {
            return Err(only_one());
        }
        let remove = async { bucket.remove_directory(Ino::ROOT, name, &self.volume.getattr(bucket.top).await?).await };
        match remove.await {
            Err(error) if error.is(ErrorKind::NotEmpty) => Err(s3_error!(BucketNotEmpty, "the bucket's directory is not empty")),
            Err(error) if error.is_missing() => Err(no_such_bucket()),
            removed => removed.or_s3(),
        }
    }
}

fn only_one() -> S3Error {
    s3_error!(NotImplemented, "the volume is the only bucket; start the gateway with --multi-buckets for more")
}
