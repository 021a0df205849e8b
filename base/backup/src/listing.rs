//! Goes through the objects below a prefix in byte order, with one page in memory.

use farshore_objects::{Bucket, BucketError, ObjectMeta};
use std::collections::VecDeque;

/// Objects that one listing request returns at most.
const PAGE: usize = 1000;

pub struct Listing<'a> {
    bucket: &'a dyn Bucket,
    prefix: &'a str,
    page: VecDeque<ObjectMeta>,
    after: Option<String>,
    has_more: bool,
}

impl<'a> Listing<'a> {
    pub fn of(bucket: &'a dyn Bucket, prefix: &'a str) -> Listing<'a> {
        Listing { bucket, prefix, page: VecDeque::new(), after: None, has_more: true }
    }

    pub async fn next(&mut self) -> Result<Option<ObjectMeta>, BucketError> {
        if self.page.is_empty() && self.has_more {
            let page = self.bucket.list(self.prefix, self.after.as_deref(), PAGE).await?;
            self.after = page.objects.last().map(|last| last.name.clone());
            self.has_more = page.more && self.after.is_some();
            self.page = page.objects.into();
        }
        Ok(self.page.pop_front())
    }
}
