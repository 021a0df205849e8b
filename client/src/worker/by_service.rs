//! Lets the service copy a block if both buckets are at one service, so that the block does not pass the worker (decision 0143).
//!
//! No task fails here. Whatever goes wrong, the worker then copies the block itself, which finds and reports a damaged block or a bucket
//! that is down. So a refused copy does not count against a bucket's health, and raises no alert.

#[cfg(test)]
mod tests;

use crate::buckets::health::Purpose;
use crate::buckets::site::{Site, object_name};
use crate::buckets::stores::Stores;
use crate::counters::Counters;
use farshore_codec::is_whole;
use farshore_objects::parts::PartSums;
use farshore_objects::{BucketError, Transfer, patiently};
use farshore_types::{BlockKey, Locked};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// How long the worker copies by itself after a failure that may pass, and after a refusal.
const FAILURE_REST: Duration = Duration::from_secs(30);
const REFUSAL_REST: Duration = Duration::from_secs(3600);
/// How many of an object's last bytes [`is_whole`] gets.
const END_BYTES: u64 = 16;

/// What is known about copies from one bucket to another.
#[derive(Default)]
struct Route {
    /// Whether the target has passed the probe.
    is_checked: bool,
    /// Whether the log says that the service copies.
    is_announced: bool,
    rests_until: Option<Instant>,
}

impl Route {
    fn rests(&self) -> bool {
        self.rests_until.is_some_and(|until| Instant::now() < until)
    }

    fn rest(&mut self, from: &Site, to: &Site, error: &BucketError) {
        let may_pass = error.is_transient() || matches!(error, BucketError::NotFound { .. } | BucketError::Full { .. });
        let rest = if may_pass { FAILURE_REST } else { REFUSAL_REST };
        if !self.rests() {
            tracing::info!(from = from.region, to = to.region, "this worker copies the blocks itself for {rest:?}: {error}");
            (self.rests_until, self.is_announced) = (Some(Instant::now() + rest), false);
        }
    }
}

/// A route is locked during its probe.
type SharedRoute = Arc<tokio::sync::Mutex<Route>>;

pub(super) struct ServiceCopies {
    volume: String,
    stores: Arc<Stores>,
    /// By the URLs of the source and the target.
    routes: Mutex<HashMap<[String; 2], SharedRoute>>,
}

impl ServiceCopies {
    pub fn new(volume: &str, stores: Arc<Stores>) -> ServiceCopies {
        ServiceCopies { volume: volume.to_owned(), stores, routes: Mutex::default() }
    }

    /// The length and the checksum of the block in `to`, as the service has computed them (law 16). `None` if it has not copied the block.
    pub async fn copy(&self, from: &Site, to: &Site, key: &BlockKey) -> Option<(u32, u32)> {
        // The worker sees no bytes move, so the whole wait keeps the lease. In a transfer of their own, silent requests still end.
        let (task, requests) = (Transfer::current(), Transfer::new(None));
        task.hold(requests.run(self.ask(from, to, key, &task))).await
    }

    async fn ask(&self, from: &Site, to: &Site, key: &BlockKey, task: &Transfer) -> Option<(u32, u32)> {
        let name = object_name(&self.volume, key);
        let source = from.bucket.clone().locate(&name)?;
        let target = to.bucket.clone().locate(&name).filter(|target| target.is_beside(&source))?;
        let route = self.open_route(from, to).await?;
        let parts = stored_sums(from, &name, key).await?;
        let length = u32::try_from(parts.size()).ok()?;
        task.pass_up(length as usize).await;
        let (counters, began) = (self.stores.counters(), Instant::now());
        match target.copy_from(&source, &parts).await {
            Ok(_) => counters.request(&to.region, "copy", began.elapsed(), "ok"),
            // This concerns only one block.
            Err(BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => return None,
            Err(error) => {
                route.lock().await.rest(from, to, &error);
                return None;
            }
        }
        // For the clusters it is a write for which this client has sent no bytes.
        counters.health.operation(&to.region, "put", (began.elapsed(), 0), None);
        counters.health.request(&to.region, Purpose::Write, None);
        Counters::crossed(&from.region, &to.region, "copy", parts.size());
        if !std::mem::replace(&mut route.lock().await.is_announced, true) {
            tracing::info!(from = from.region, to = to.region, "the service copies the blocks");
        }
        Some((length, parts.crc32c()))
    }

    /// The route between two buckets, unless it rests.
    async fn open_route(&self, from: &Site, to: &Site) -> Option<SharedRoute> {
        let shared = self.routes.locked().entry([from, to].map(|site| site.bucket.url().to_owned())).or_default().clone();
        let mut route = shared.lock().await;
        if !route.is_checked && !route.rests() {
            match self.probe(to).await? {
                Ok(()) => route.is_checked = true,
                Err(error) => route.rest(from, to, &error),
            }
        }
        (!route.rests()).then(|| shared.clone())
    }

    /// Writes only to the target, since the worker may have no right to write to the source.
    async fn probe(&self, to: &Site) -> Option<Result<(), BucketError>> {
        // `doctor` removes objects with such names that are left behind.
        let names = rand::random::<[u64; 2]>().map(|number| format!("{}/farshore_doctor_{number:016x}", self.volume));
        let [first, second] = names.each_ref().map(|name| to.bucket.clone().locate(name));
        let checked = first?.check_copies(&second?).await;
        for name in &names {
            if let Err(error) = patiently(|| to.bucket.delete(name)).await {
                tracing::debug!("a probe stays behind: {error}");
            }
        }
        Some(checked)
    }
}

/// The checksums that the source has stored with a block. `None` unless the object is readable, can be the block's, and has all the checksums that an
/// upload would give the copy.
async fn stored_sums(from: &Site, name: &str, key: &BlockKey) -> Option<PartSums> {
    let meta = from.bucket.head(name).await.ok().filter(|meta| !meta.is_archived())?;
    let (size, crc32c) = (meta.size, meta.crc32c?);
    let parts = meta.parts.or_else(|| PartSums::from_stored(size, vec![crc32c])).filter(|parts| parts.crc32c() == crc32c)?;
    let end = size.saturating_sub(END_BYTES)..size;
    (is_whole(key, size, &[]) || is_whole(key, size, &from.bucket.get_range(name, end).await.ok()?.0)).then_some(parts)
}
