//! Large objects, which are uploaded in parts.
//!
//! An object appears whole by itself, but the parts of an upload that was killed stay and cost money. So each multipart upload has a
//! receipt: a small object at the top, named like a draft of `farshore cp`, with the upload's id and key. A later sync goes on with the
//! uploads of abandoned receipts or aborts them, and so never touches those of other programs.

use super::{Bucket, modified, refused};
use crate::{Content, Error, ErrorKind};
use farshore_control::internal::drafts::{DRAFT, draft_name, is_abandoned};
use farshore_objects::{BucketError, Multipart, Tag};
use farshore_types::{Locked, Timestamp};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::pin::pin;
use std::sync::Mutex;

/// Largest object that is read as a receipt.
const RECEIPT_BYTES_MAX: u64 = 8 << 10;
/// Most uploads that wait to be resumed. Further ones are aborted at once.
const LEFT_MAX: usize = 1000;

/// The uploads of commands that were killed, each with the name of its receipt.
pub(super) type Left = Mutex<Vec<(Multipart, String)>>;

impl Bucket {
    pub(super) async fn find_left(&self) -> Result<(), BucketError> {
        let mut receipts = pin!(self.objects.list(DRAFT, None));
        while let Some((receipt, _)) = receipts.try_next().await? {
            if receipt.size > RECEIPT_BYTES_MAX || !is_abandoned(receipt.name.as_bytes(), modified(&receipt)) {
                continue;
            }
            let Ok(text) = self.objects.read(&receipt, 0..receipt.size).await else { continue };
            let upload = str::from_utf8(&text).ok().and_then(|text| text.split_once('\n'));
            match upload.map(|(id, name)| Multipart { name: name.to_owned(), id: id.to_owned() }) {
                Some(upload) if self.left.locked().len() < LEFT_MAX => self.left.locked().push((upload, receipt.name)),
                upload => self.discard(upload, &receipt.name).await,
            }
        }
        Ok(())
    }

    /// Aborts the uploads that this sync has not resumed, unless another one has taken their receipts meanwhile.
    pub(super) async fn abort_left(&self) {
        let left = std::mem::take(&mut *self.left.locked());
        for (upload, receipt) in left {
            if matches!(self.objects.head(&receipt).await, Ok(Some(_))) {
                self.discard(Some(upload), &receipt).await;
            }
        }
    }

    /// Aborts an upload, if there is one, and then deletes its receipt. If that fails, a later sync finds the receipt.
    async fn discard(&self, upload: Option<Multipart>, receipt: &str) {
        let is_dropped = match upload {
            Some(upload) => self.objects.abort(&upload).await.is_ok(),
            None => true,
        };
        if is_dropped {
            let _ = self.objects.delete(receipt).await;
        }
    }

    /// An earlier upload of this key that has parts, with these and its receipt. S3 fixes the recorded time when an upload begins, so one
    /// for another time cannot go on. Its receipt has recorded the same time.
    async fn take_left(&self, name: &str, mtime: Option<Timestamp>) -> Option<(Multipart, Vec<(u16, Tag)>, String)> {
        let (upload, receipt) = self.left.locked().extract_if(.., |(upload, _)| upload.name == name).next()?;
        let stored = self.objects.stored_parts(&upload).await.unwrap_or_default();
        let recorded = self.objects.head(&receipt).await.ok().flatten().map(|receipt| receipt.mtime);
        if stored.is_empty() || !recorded.is_some_and(|recorded| recorded.is_none() || recorded == mtime) {
            self.discard(Some(upload), &receipt).await;
            return None;
        }
        Some((upload, stored, receipt))
    }

    /// `mtime` is the time that this bucket records.
    pub(super) async fn write_large(&self, name: &str, content: Content, mtime: Option<Timestamp>) -> Result<(), Error> {
        let (upload, stored, former) = match self.take_left(name, mtime).await {
            Some((upload, stored, receipt)) => (upload, stored, Some(receipt)),
            None => match self.judge(self.objects.begin(name).await, refused).await? {
                Some(upload) => (upload, Vec::new(), None),
                None => return self.write_streamed(name, content).await,
            },
        };
        let receipt = draft_name();
        let write = async {
            self.judge(self.objects.put(&receipt, format!("{}\n{}", upload.id, upload.name).into()).await, refused).await?;
            if let Some(former) = former {
                self.discard(None, &former).await;
            }
            self.write_parts(&upload, &stored, content).await
        };
        let written = write.boxed().await;
        self.discard(written.is_err().then_some(upload), &receipt).await;
        written
    }

    /// Every part is read, and sent unless the service has it with the same content. So the source may have changed since the first attempt.
    async fn write_parts(&self, upload: &Multipart, stored: &[(u16, Tag)], content: Content) -> Result<(), Error> {
        let puts = content.parts.zip(stream::iter(1..)).map(|(part, number)| async move {
            let part = part?;
            let (data, mut known) = (part.data.clone(), None);
            let earlier: Vec<Tag> = stored.iter().filter(|(its, _)| *its == number).map(|(_, tag)| tag.clone()).collect();
            if !earlier.is_empty() {
                known = tokio::task::spawn_blocking(move || Multipart::find_part(earlier, number, &data)).await?;
            }
            Ok::<_, Error>(match known {
                Some(tag) => (number, tag),
                None => (number, self.judge(self.objects.put_part(upload, number, &part.data).await, refused).await?),
            })
        });
        // The memory for parts bounds their number.
        let mut tags: Vec<(u16, Tag)> = puts.buffer_unordered(usize::MAX).try_collect().await?;
        tags.sort_by_key(|(number, _)| *number);
        let tags: Vec<Tag> = tags.into_iter().map(|(_, tag)| tag).collect();
        self.judge(self.objects.complete(upload, &tags).await, refused).await
    }

    /// The service sees the parts end early if one cannot be read, and stores nothing.
    async fn write_streamed(&self, name: &str, mut content: Content) -> Result<(), Error> {
        let (sender, parts) = tokio::sync::mpsc::channel(1);
        let put = self.objects.put_streamed(name, content.size, parts);
        let feed = async move {
            while let Some(part) = content.parts.try_next().await? {
                if sender.send(part.data.clone()).await.is_err() {
                    break;
                }
            }
            Ok::<_, Error>(())
        };
        let (fed, put) = tokio::join!(feed, put);
        fed?;
        put.map_err(|error| if error.is_transient() { Error::new(ErrorKind::Again, error.to_string()) } else { refused(error) })
    }
}
