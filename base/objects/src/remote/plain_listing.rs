//! The listing of a [`PlainBucket`], and what it takes to get it into byte order.
//!
//! Most services list in byte order. Those that keep real directories, such as SeaweedFS and Azure with a hierarchical namespace, list as if
//! the slash came before all other characters: `lib/a` then precedes `lib.rs`.

use super::{Listed, Listing, Mark, PlainBucket};
use crate::{BucketError, ObjectMeta};
use futures::{Stream, StreamExt, TryStreamExt, stream};

/// Keys of one page of a listing.
const PAGE_KEYS: usize = 1000;

/// An object with its version, and what the service says about it besides.
pub type ListedObject = (ObjectMeta, Option<Mark>);

impl PlainBucket {
    /// The objects whose names begin with `prefix` and follow `after` (exclusive) in byte order. They come in the service's own order, one
    /// page at a time. The stream ends without an error only if the listing was complete.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> impl Stream<Item = Result<ListedObject, BucketError>> + Send + use<> {
        let (bucket, prefix, after) = (self.clone(), prefix.to_owned(), after.map(str::to_owned));
        let begin = async move {
            let start = match &after {
                Some(after) => bucket.start_for(after).await?,
                None => None,
            };
            let whole = |name: Option<String>| name.map(|name| bucket.remote.target(&name).key());
            let cursor = Cursor { prefix, start: whole(start), after: whole(after), token: None, bucket };
            Ok::<_, BucketError>(stream::try_unfold(Some(cursor), async |cursor| {
                let Some(mut cursor) = cursor else { return Ok::<_, BucketError>(None) };
                let page = cursor.page().await?;
                Ok(Some((stream::iter(page).map(Ok), cursor.token.is_some().then_some(cursor))))
            }))
        };
        stream::once(begin).try_flatten().try_flatten()
    }

    /// Whether an object's name begins with `prefix`.
    pub async fn has_any(&self, prefix: &str) -> Result<bool, BucketError> {
        let mut page = self.page(prefix, Listing { after: None, token: None, limit: 1 }).await?;
        while let Some(token) = page.next.take().filter(|_| page.objects.is_empty()) {
            page = self.page(prefix, Listing { after: None, token: Some(&token), limit: PAGE_KEYS }).await?;
            page.next.take_if(|next| *next == token);
        }
        Ok(!page.objects.is_empty())
    }

    /// Whether the service has shown that it lists in byte order. `directory` has objects, and no slash at its end. Only in byte order are
    /// those the first to follow its name with a dot.
    pub async fn proves_byte_order(&self, directory: &str) -> bool {
        let whole = self.remote.target(directory).key();
        let page = self.page(directory, Listing { after: Some(&format!("{whole}.~~")), token: None, limit: 1 }).await;
        page.is_ok_and(|page| page.objects.first().is_some_and(|first| first.name.starts_with(&(whole + "/"))))
    }

    /// Where a listing must begin in either order to have all that follows `after` in byte order. `lib/a` follows `lib.rs` only in that.
    async fn start_for(&self, after: &str) -> Result<Option<String>, BucketError> {
        for (at, _) in after.match_indices(|letter: char| letter < '/') {
            let mut name = after[..at].to_owned();
            if !name.is_empty() && !name.ends_with('/') && self.has_any(&format!("{name}/")).await? {
                name.pop();
                return Ok(Some(name).filter(|name| !name.is_empty()));
            }
        }
        Ok(Some(after.to_owned()))
    }

    async fn page(&self, prefix: &str, listing: Listing<'_>) -> Result<Listed, BucketError> {
        let target = self.remote.target(prefix);
        self.send(prefix, |service| async move { service.list(target, listing).await }).await
    }
}

/// The position of a listing. Its keys are whole, with the bucket's prefix.
struct Cursor {
    bucket: PlainBucket,
    prefix: String,
    /// The service begins after this key, and the keys up to `after` are dropped.
    start: Option<String>,
    after: Option<String>,
    token: Option<String>,
}

impl Cursor {
    async fn page(&mut self) -> Result<Vec<ListedObject>, BucketError> {
        let target = self.bucket.remote.target(&self.prefix);
        let listing = Listing { after: self.start.as_deref(), token: self.token.as_deref(), limit: PAGE_KEYS };
        let Listed { objects, next, marks } = self.bucket.page(&self.prefix, listing).await?;
        if next.is_some() && next == self.token {
            return Err(target.other("the service lists the same page again and again"));
        }
        self.token = next;
        let mut page = Vec::with_capacity(objects.len());
        for object in objects {
            let name = object.name.strip_prefix(target.prefix).filter(|name| name.starts_with(&self.prefix));
            let name = name.ok_or_else(|| target.other("the service lists a key that was not asked for"))?.to_owned();
            if Some(&object.name) > self.after.as_ref() {
                let mark = marks.get(&object.name).copied();
                page.push((ObjectMeta { name, ..object }, mark));
            }
        }
        Ok(page)
    }
}
