//! Fetches blocks, or parts of them, from the buckets: from the first one that has them, in the order in which a reader tries them.
//!
//! While a bucket is silent, the next one is asked too. The first verified answer counts.

use super::{BlockError, Reported, Wanted};
use crate::buckets::site::{Site, SiteError};
use crate::buckets::stores::{Stores, for_reading};
use crate::counters::Counters;
use crate::layout::BlockRef;
use crate::session::Session;
use crate::volume::read::group::Group;
use crate::volume::read::imported::Imports;
use bytes::Bytes;
use farshore_objects::Transfer;
use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a bucket may be silent before the next one is asked too.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// A fetch that runs as its own task. Any number of readers can await it, and it goes on without them.
pub(super) type Fetch<T> = Shared<BoxFuture<'static, Result<T, BlockError>>>;

/// Starts a fetch. Calls `ended` with the result, also after a panic, so that no block stays marked as in flight.
pub(super) fn start<T: Clone + Send + Sync + 'static>(
    fetch: impl Future<Output = Result<T, BlockError>> + Send + 'static,
    ended: impl FnOnce(&Result<T, BlockError>) + Send + 'static,
) -> Fetch<T> {
    let task = tokio::spawn(async move {
        let result = AssertUnwindSafe(fetch).catch_unwind().await;
        let result = result.unwrap_or_else(|_| Err(BlockError::Failed("the fetch panicked".to_owned())));
        ended(&result);
        result
    });
    task.map(|joined| joined.unwrap_or_else(|error| Err(BlockError::Failed(format!("the fetch was stopped: {error}")))))
        .boxed()
        .shared()
}

/// The buckets, for readers.
pub(super) struct Remote {
    pub stores: Arc<Stores>,
    pub group: Option<Arc<Group>>,
    pub imports: Arc<Imports>,
    pub session: Arc<Session>,
    counters: Arc<Counters>,
    damaged: Reported,
}

impl Remote {
    pub fn new(stores: Arc<Stores>, group: Option<Arc<Group>>, session: Arc<Session>, counters: Arc<Counters>) -> Remote {
        let imports = group.as_ref().map_or_else(Arc::default, |group| group.imports.clone());
        Remote { stores, group, imports, session, counters, damaged: Reported::default() }
    }

    /// Fetches a whole block.
    pub async fn block(&self, block: &BlockRef) -> Result<Bytes, BlockError> {
        if block.key.slice.is_imported() {
            let transfer = Transfer::current();
            self.stores.limiter.pace(&transfer);
            return transfer.run(self.imports.fetch(block).boxed()).await;
        }
        let whole = self.fetch(block, None).await?;
        Ok(whole.expect("a whole block needs no checksums of its parts"))
    }

    /// Fetches parts of a block, from the cache group if that has them. `None` if they cannot be verified without the rest.
    pub async fn parts(&self, block: &BlockRef, wanted: &Wanted) -> Result<Option<Bytes>, BlockError> {
        if let Some(group) = &self.group
            && let Some(data) = group.read(block, Some(wanted), true).await
        {
            return Ok(Some(data));
        }
        self.fetch(block, Some(wanted)).await
    }

    /// Fetches what the token may read in a window of a block that is [`BlockError::Withheld`].
    pub async fn pieces(
        &self,
        of: &(BlockRef, Range<u32>),
        needed: &[Range<u32>],
    ) -> Result<(Vec<Range<u32>>, Bytes), BlockError> {
        let (known, mut missed) = (self.stores.in_order(), Missed::default());
        for (position, site) in Vec::from_iter(for_reading(&known)) {
            match site.get_pieces(&*self.stores.keeper, of, needed).await {
                Ok(pieces) => return Ok(pieces),
                Err(error) => self.record_miss(&mut missed, (position, site), &of.0, error),
            }
        }
        Err(missed.into_error())
    }

    async fn fetch(&self, block: &BlockRef, parts: Option<&Wanted>) -> Result<Option<Bytes>, BlockError> {
        let missed = match self.ask_in_turn(block, parts).await {
            Ok(data) => return Ok(data),
            Err(missed) => missed,
        };
        // An open circuit breaker alone must not fail a read: the bucket may be back.
        let probes: Vec<_> = missed.skipped.iter().map(|site| site.is_back(&block.key)).collect();
        if futures::future::join_all(probes).await.contains(&true) {
            return self.ask_in_turn(block, parts).await.map_err(Missed::into_error);
        }
        Err(missed.into_error())
    }

    async fn ask_in_turn(&self, block: &BlockRef, parts: Option<&Wanted>) -> Result<Option<Bytes>, Missed> {
        let transfer = Transfer::current();
        self.stores.limiter.pace(&transfer);
        let known = self.stores.in_order();
        let mut sites = for_reading(&known);
        let mut next = sites.next();
        let (mut asked, mut missed) = (FuturesUnordered::new(), Missed::default());
        // The positions of the buckets that have not answered, in the order in which they were asked.
        let mut silent = Vec::new();
        loop {
            if let Some((position, site)) = next {
                silent.push(position);
                asked.push(transfer.run(ask(position, site, block, parts)));
                next = sites.next();
            }
            let answer = tokio::select! {
                answer = asked.next() => answer,
                () = silence(&transfer), if next.is_some() => continue,
            };
            let Some((position, answer)) = answer else {
                // A block is not known to be absent while a bucket could not be asked.
                missed
                    .failures
                    .extend(self.stores.unopened().iter().map(|name| format!("{name}: this client has no credentials for it")));
                return Err(missed);
            };
            match answer {
                Ok(data) => {
                    silent.iter().take_while(|of| **of != position).for_each(|of| demote(&known[*of], block));
                    if position > 0 {
                        let bytes = data.as_ref().map_or(0, |data| data.len() as u64);
                        let is_new = data.is_some() && parts.is_none_or(|wanted| wanted.first);
                        self.read_elsewhere(block, &known[position].region, bytes, is_new, missed.first_lacks_it);
                    }
                    return Ok(data);
                }
                Err(SiteError::Withheld) => return Err(Missed { is_withheld: true, ..Missed::default() }),
                Err(error) => {
                    silent.retain(|of| *of != position);
                    self.record_miss(&mut missed, (position, &known[position]), block, error);
                }
            }
        }
    }

    /// Records why a bucket did not return a block.
    fn record_miss(&self, missed: &mut Missed, (position, site): (usize, &Arc<Site>), block: &BlockRef, error: SiteError) {
        let why = match error {
            SiteError::Absent => {
                missed.first_lacks_it |= position == 0;
                return;
            }
            SiteError::Skipped => {
                missed.skipped.push(site.clone());
                missed.comes_soon |= site.is_soon_back();
                "not asked, since it was unreachable a moment ago".to_owned()
            }
            SiteError::Unanswered(text) => {
                missed.comes_soon |= site.is_soon_back();
                text
            }
            SiteError::Damaged(text) => {
                self.counters.damaged_in_bucket(block.key);
                if self.damaged.is_due(block.key, Instant::now()) {
                    tracing::warn!(block = %block.key, region = site.region, "damaged in the bucket; trying others: {text}");
                }
                format!("damaged: {text}")
            }
            SiteError::Archived(text) => {
                self.counters.health.damaged(block.key);
                if self.damaged.is_due(block.key, Instant::now()) {
                    tracing::warn!(block = %block.key, region = site.region, "trying other buckets: {text}");
                }
                text
            }
            SiteError::Withheld => BlockError::Withheld.to_string(),
            SiteError::Failed(text) => text,
        };
        missed.failures.push(format!("{}: {why}", site.region));
    }

    /// Counts a read from another region than the first. If the first bucket lacks the block, asks the cluster to copy it with priority.
    fn read_elsewhere(&self, block: &BlockRef, region: &str, bytes: u64, is_new: bool, is_lacking: bool) {
        if !is_new {
            return Counters::crossed(region, self.counters.region(), "fallback", bytes);
        }
        self.counters.fallback(region, bytes);
        if is_lacking {
            self.session.report_fallback(block.key);
        }
    }
}

/// Moves a bucket that was silent while another one answered to the end of the read order, until it answers again.
fn demote(site: &Arc<Site>, block: &BlockRef) {
    let (site, key) = (site.clone(), block.key);
    if site.fell_silent() {
        tokio::spawn(async move { site.probe_block(&key).await });
    }
}

/// Why the buckets have not given a block.
#[derive(Debug, Default)]
struct Missed {
    /// No bucket would give the whole block to this token.
    is_withheld: bool,
    /// The first bucket has answered that it does not have the block.
    first_lacks_it: bool,
    /// A bucket that may have the block will probably answer soon.
    comes_soon: bool,
    /// The buckets that got no request, because their circuit breakers are open.
    skipped: Vec<Arc<Site>>,
    failures: Vec<String>,
}

impl Missed {
    fn into_error(self) -> BlockError {
        let why = self.failures.join("; ");
        match (self.failures.is_empty(), self.comes_soon) {
            _ if self.is_withheld => BlockError::Withheld,
            (true, _) => BlockError::Absent,
            (false, true) => BlockError::Unanswered(why),
            (false, false) => BlockError::Failed(why),
        }
    }
}

/// Asks a bucket for a block, or for parts of it.
async fn ask(
    position: usize,
    site: &Site,
    block: &BlockRef,
    parts: Option<&Wanted>,
) -> (usize, Result<Option<Bytes>, SiteError>) {
    let answer = match parts {
        Some(wanted) => site.get_parts(block, wanted).await,
        None => site.get(block).await.map(Some),
    };
    (position, answer)
}

/// Returns when the transfer has made no progress for [`SILENT_AFTER`]. Never returns once an answer has begun: a slow link is no reason to
/// ask other buckets (law 27).
async fn silence(transfer: &Transfer) {
    let before = transfer.progress();
    loop {
        // A request that waits for a limit of this client has not reached the bucket yet.
        let was_held = transfer.is_held();
        tokio::time::sleep(SILENT_AFTER).await;
        if transfer.progress() > before {
            std::future::pending().await
        }
        if !was_held && !transfer.is_held() {
            return;
        }
    }
}
