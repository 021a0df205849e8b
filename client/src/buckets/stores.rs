//! The volume's buckets that this client knows, in the order in which it uses them. The first bucket is written and read first.
//!
//! The configuration names the buckets that the volume had when the client started. Later buckets come with the volume's record
//! ([`Stores::follow`]): their addresses are in it, and their keys on this machine or with the nodes (law 31). A bucket that was replaced is read,
//! as long as the record has it.
//!
//! The record also says whose bucket the clients of a region write to first. A writer must register the new bucket with its
//! session before it switches (`volume/home.rs`). Other clients switch at once. While a writer's bucket is unreachable, that of the
//! primary's region stands in for it, so the writer needs no operator after the loss of its region.

mod start;

use super::health::{Reports, Watched};
use super::keeper::NodeKeeper;
use super::limits::Limiter;
use super::site::{Site, check_identity, read_identity};
use crate::config::{ClientConfig, KeySource, RegionBucket};
use crate::counters::Counters;
use crate::error::ConnectError;
use crate::hints::HintFile;
use farshore_objects::{Bucket, BucketUrl, Connections, Credentials};
use farshore_types::{BucketId, FormerBucket, Rank, RegionId, RegionRecord, RegionState, VolumeRecord};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a bucket whose address may be outdated may take to return its identity.
const OUTDATED_WITHIN: Duration = Duration::from_secs(5);
/// How long a writer's bucket may be unreachable before another one stands in for it.
const STAND_IN_AFTER: Duration = Duration::from_secs(5);

/// The buckets at one moment, the first one first.
pub(crate) type Sites = Arc<[Arc<Site>]>;

#[derive(Debug)]
struct BucketSet {
    sites: Sites,
    /// How often the first bucket has changed.
    bucket_serial: u64,
    /// The volume's newest record that this client has seen.
    record: Option<Arc<VolumeRecord>>,
    /// The rank of the cluster that sent the record. A failover may undo revisions, so the rank counts first.
    rank: Rank,
}

/// Whose bucket is to be the first one.
#[derive(Debug)]
enum Home {
    /// The bucket that the volume's record assigns to the clients of this region.
    Of(String),
    /// This region's bucket, which the user has chosen explicitly.
    Only(String),
}

/// A bucket that the record has.
struct Recorded {
    /// [`Site::region`].
    name: String,
    address: String,
}

/// Opens buckets that the volume gets while the client runs.
#[derive(Debug)]
struct Opener {
    volume: String,
    connections: Connections,
    keys: Arc<dyn KeySource>,
    keeper: Arc<NodeKeeper>,
    /// Buckets that could not be opened, so that the log says so once.
    failed: BTreeSet<String>,
}

/// All buckets that this client knows.
#[derive(Debug)]
pub(crate) struct Stores {
    known: RwLock<BucketSet>,
    home: Home,
    /// Whether a session has registered the first bucket, so that only [`Stores::put_first`] changes it.
    is_registered: AtomicBool,
    /// Signals a new record.
    pub changed: Notify,
    pub limiter: Limiter,
    /// Stands in for the credentials that a token file lacks.
    pub keeper: Arc<NodeKeeper>,
    counters: Arc<Counters>,
    hints: HintFile,
    /// Held while buckets are opened, so that each is opened once.
    opener: tokio::sync::Mutex<Opener>,
}

impl Stores {
    /// All of `sites`, the first one first.
    #[cfg(test)]
    pub fn new(sites: Vec<Site>, counters: &Arc<Counters>) -> Stores {
        let identity = farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator);
        let config = ClientConfig::new(identity, "demo", "one", vec![], vec![]);
        Stores::with(sites, counters, &config, NodeKeeper::of(&config))
    }

    /// These stores, after they have received `record`.
    #[cfg(test)]
    pub fn knowing(self, record: VolumeRecord) -> Stores {
        self.known.write().unwrap_or_else(PoisonError::into_inner).follow(record);
        self
    }

    fn with(sites: Vec<Site>, counters: &Arc<Counters>, config: &ClientConfig, keeper: Arc<NodeKeeper>) -> Stores {
        assert!(!sites.is_empty(), "a client has a first bucket");
        let home = match &config.first_bucket {
            Some(_) => Home::Only(sites[0].region.clone()),
            None => Home::Of(config.region.clone()),
        };
        let sites = sites.into_iter().map(Arc::new).collect();
        let opener = Opener {
            volume: config.volume.clone(),
            connections: config.connections,
            keys: config.keys.clone(),
            keeper: keeper.clone(),
            failed: BTreeSet::new(),
        };
        Stores {
            known: BucketSet { sites, bucket_serial: 0, record: None, rank: Rank::default() }.into(),
            home,
            is_registered: AtomicBool::new(false),
            changed: Notify::new(),
            limiter: Limiter::default(),
            keeper,
            counters: counters.clone(),
            hints: config.hints.clone(),
            opener: opener.into(),
        }
    }

    /// Opens every bucket of the configuration, but does not check any yet.
    pub async fn open(config: &ClientConfig, counters: &Arc<Counters>) -> Result<Stores, ConnectError> {
        let own = config.buckets.iter().find(|bucket| bucket.region == config.region);
        let (first_url, first_credentials) = match (&config.first_bucket, own) {
            (Some((url, credentials)), _) => (url.clone(), credentials.clone()),
            (None, Some(own)) => (own.url.clone(), own.credentials.clone()),
            (None, None) => {
                let known: Vec<&str> = config.buckets.iter().map(|bucket| bucket.region.as_str()).collect();
                return Err(ConnectError::NoBucket { region: config.region.clone(), known: known.join(", ") });
            }
        };
        let keeper = NodeKeeper::of(config);
        let first_bucket = open_bucket(&first_url, first_credentials, config.connections, &keeper).await?;
        // If `first_bucket` is the bucket of another region, messages and metrics use the name of that region.
        let same = config.buckets.iter().find(|bucket| bucket.url.has_location_of(&first_url));
        let region = same.map_or(config.region.as_str(), |bucket| bucket.region.as_str());
        let mut sites = vec![Site::new(region, first_bucket, &config.volume, counters.clone())];
        for RegionBucket { region, url, credentials } in &config.buckets {
            if url.has_location_of(&first_url) {
                continue;
            }
            let bucket = open_bucket(url, credentials.clone(), config.connections, &keeper).await?;
            sites.push(Site::new(region, bucket, &config.volume, counters.clone()));
        }
        Ok(Stores::with(sites, counters, config, keeper))
    }

    /// These stores, with limits on the blocks that are read from them and written to them.
    pub fn limited(self, limiter: Limiter) -> Stores {
        Stores { limiter, ..self }
    }

    fn known(&self) -> RwLockReadGuard<'_, BucketSet> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn first(&self) -> Arc<Site> {
        self.known().sites[0].clone()
    }

    /// The first bucket, and how often it has changed.
    pub fn first_with_serial(&self) -> (Arc<Site>, u64) {
        let known = self.known();
        (known.sites[0].clone(), known.bucket_serial)
    }

    /// From now on only [`Stores::put_first`] changes the first bucket, because a session has registered it.
    pub fn keep_first(&self) {
        self.is_registered.store(true, Ordering::Release);
    }

    /// The bucket that is to become the first one, if this client has opened it.
    pub fn next_first(&self) -> Option<(Arc<Site>, BucketId)> {
        let known = self.known();
        let record = known.record.as_ref()?;
        let region = match &self.home {
            Home::Of(region) => {
                // Without keys for the assigned bucket, the client keeps its current bucket if that is active, or else takes any
                // active one.
                let open = known.sites.iter().filter_map(|site| record.region(&site.region));
                let is_gone = |region: &&RegionRecord| self.counters.health.is_unreachable_for(&region.name, STAND_IN_AFTER);
                let assigned = record.first_bucket_of(region);
                let is_replaced = self.is_registered.load(Ordering::Acquire) && assigned.is_some_and(|it| is_gone(&it));
                let stand_in = known.stand_in().map(|(region, _)| region).filter(|it| is_replaced && !is_gone(it));
                let wanted = stand_in.or(assigned).map(|wanted| wanted.id);
                open.filter(|open| open.state == RegionState::Active).min_by_key(|open| Some(open.id) != wanted)
            }
            Home::Only(region) => record.region(region),
        }?;
        let site = known.sites.iter().position(|site| site.region == region.name).filter(|position| *position > 0)?;
        Some((known.sites[site].clone(), BucketId { region: region.id, incarnation: region.incarnation }))
    }

    /// Makes a bucket the first one; `bucket_serial` is the number of this change.
    pub fn put_first(&self, first: &Arc<Site>, bucket_serial: u64) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let recorded: BTreeSet<String> =
            known.record.iter().flat_map(|record| recorded(record)).map(|bucket| bucket.name).collect();
        let others = known.sites.iter().filter(|site| site.region != first.region && recorded.contains(&site.region)).cloned();
        known.sites = [first.clone()].into_iter().chain(others).collect();
        known.bucket_serial = bucket_serial;
    }

    /// Switches to the first bucket of `main`, over separate connections. Uploads fail until this machine has that bucket's keys.
    pub async fn follow_first(&self, main: &Stores) {
        let (first, bucket_serial) = main.first_with_serial();
        if self.known().bucket_serial == bucket_serial {
            return;
        }
        let rank = main.known().rank;
        if let Some(record) = main.record() {
            self.follow_at(rank, VolumeRecord::clone(&record)).await;
        }
        if let Some(site) = self.of_region(&first.region).filter(|site| site.bucket.url() == first.bucket.url()) {
            self.put_first(&site, bucket_serial);
        }
    }

    /// The counters of this client.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The health reports that a new session of this client sends to its cluster.
    pub fn reports(&self, watched: Watched) -> Reports {
        let regions = self.record().map(|record| record.regions.clone()).unwrap_or_default();
        Reports::new(&self.counters().health, &regions, self.counters().region(), watched)
    }

    /// Applies the volume's record from a node's message, if the message has one.
    pub fn on_volume_record(self: &Arc<Self>, rank: Rank, record: &[u8], reports: &mut Reports) {
        let Ok(record) = farshore_wire::decode::<VolumeRecord>(record) else { return };
        reports.follow(&record.regions);
        let stores = self.clone();
        tokio::spawn(async move { stores.follow_at(rank, record).await });
    }

    /// All buckets, the first one first.
    pub fn in_order(&self) -> Sites {
        self.known().sites.clone()
    }

    /// The site of a region by its name.
    pub fn of_region(&self, region: &str) -> Option<Arc<Site>> {
        self.known().sites.iter().find(|site| site.region == region).cloned()
    }

    /// The newest record of the volume that this client has seen.
    pub fn record(&self) -> Option<Arc<VolumeRecord>> {
        self.known().record.clone()
    }

    /// Buckets that were replaced and may still be the only ones with some blocks, with their regions.
    pub fn former(&self) -> Vec<(RegionId, Arc<Site>)> {
        let known = self.known();
        let of = |region: &RegionRecord| {
            let name = |former: &FormerBucket| Site::former_name(&region.name, former.incarnation);
            region.former.iter().map(name).map(|name| (region.id, name)).collect::<Vec<_>>()
        };
        let names = known.record.iter().flat_map(|record| record.present()).flat_map(of);
        names.filter_map(|(id, name)| Some((id, known.sites.iter().find(|site| site.region == name)?.clone()))).collect()
    }

    /// Names of the buckets in the record, former ones included, that this client has not opened.
    pub fn unopened(&self) -> Vec<String> {
        self.known().missing().into_iter().map(|bucket| bucket.name).collect()
    }

    /// The regions of the volume whose buckets this client cannot open.
    pub fn lacking(&self) -> Vec<RegionRecord> {
        let known = self.known();
        let is_lacking = |region: &&RegionRecord| !known.sites.iter().any(|site| site.region == region.name);
        known.record.iter().flat_map(|record| record.present()).filter(is_lacking).cloned().collect()
    }

    /// As [`Stores::follow_at`], for a record whose epoch is not known.
    pub async fn follow(&self, record: VolumeRecord) {
        self.follow_at(Rank::default(), record).await;
    }

    /// Opens the buckets that have joined the volume since the last record, and drops those that are gone. Ignores an older
    /// record, which a mirror may send.
    pub async fn follow_at(&self, rank: Rank, record: VolumeRecord) {
        if self.record().is_none() {
            self.leave_outdated(&record).await;
        }
        let is_news = self.known.write().unwrap_or_else(PoisonError::into_inner).take_if_newer(rank, record);
        if let Some(record) = self.record().filter(|_| is_news) {
            self.keeper.follow(&record);
            self.open_lacking().await;
            self.changed.notify_one();
            self.hints.remember_nodes(&record).await;
        }
    }

    /// The configuration may be older than the record. Where a region has had several buckets, an address that is not the recorded one
    /// counts only if it leads to the present identity (law 12). [`Stores::first_identity`] checks the first bucket.
    async fn leave_outdated(&self, record: &VolumeRecord) {
        let sites = self.in_order();
        for site in &sites[1..] {
            let Some(region) = record.region(&site.region) else { continue };
            let had_another =
                region.incarnation.0 > 0 || record.regions.iter().any(|old| old.name == region.name && !old.is_there());
            let url = site.bucket.url();
            let is_recorded =
                matches!([url, &region.address].map(BucketUrl::parse), [Ok(one), Ok(other)] if one.has_location_of(&other));
            if !had_another || is_recorded {
                continue;
            }
            // Its failures must not count as those of the region.
            let doubted = site.renamed(&Site::former_name(&region.name, region.incarnation));
            let identity = tokio::time::timeout(OUTDATED_WITHIN, read_identity(doubted.bucket.as_ref(), &record.name)).await;
            if !matches!(identity, Ok(Ok(identity)) if check_identity(url, &identity, record).is_ok()) {
                tracing::warn!(
                    region = region.name,
                    "{url} is not used: the bucket is {} now; update the topology",
                    region.address
                );
                let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
                known.sites = known.sites.iter().filter(|other| !Arc::ptr_eq(other, site)).cloned().collect();
            }
        }
    }

    /// Opens the buckets that this client lacks. Their keys may have come to this machine since the last attempt.
    pub async fn open_lacking(&self) {
        let mut opener = self.opener.lock().await;
        let missing = self.known().missing();
        for bucket in missing {
            match opener.open(&bucket, &self.counters).await {
                Ok(site) => {
                    opener.failed.remove(&bucket.name);
                    let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
                    known.sites = known.sites.iter().cloned().chain([Arc::new(site)]).collect();
                }
                Err(why) if opener.failed.insert(bucket.name.clone()) => {
                    tracing::warn!(region = bucket.name, "this client cannot use the bucket {}: {why}", bucket.address);
                }
                Err(_) => {}
            }
        }
        drop(opener);
        self.counters.health.lacks(self.lacking().into_iter().map(|region| region.name).collect());
        if !self.is_registered.load(Ordering::Acquire)
            && let Some((first, _)) = self.next_first()
        {
            self.put_first(&first, self.first_with_serial().1 + 1);
        }
    }
}

/// The buckets with their positions, in the order in which a reader tries them: those that did not answer come last.
pub(crate) fn for_reading(sites: &Sites) -> impl Iterator<Item = (usize, &Arc<Site>)> {
    let (silent, well): (Vec<_>, Vec<_>) = sites.iter().enumerate().partition(|(_, site)| site.is_silent());
    silent.iter().for_each(|(_, site)| site.skipped());
    well.into_iter().chain(silent)
}

impl BucketSet {
    /// The bucket to which the clients of the primary's region write, if this client has opened it.
    fn stand_in(&self) -> Option<(&RegionRecord, &Arc<Site>)> {
        let record = self.record.as_ref()?;
        let region = record.first_bucket_of(&record.region_of(self.rank.epoch.cluster)?.name)?;
        Some((region, self.sites.iter().find(|site| site.region == region.name)?))
    }

    /// Returns whether the record has changed anything.
    fn take_if_newer(&mut self, rank: Rank, record: VolumeRecord) -> bool {
        let is_news =
            self.record.as_deref().is_none_or(|last| (self.rank, last.revision) <= (rank, record.revision) && *last != record);
        self.rank = self.rank.max(rank);
        if is_news {
            self.follow(record);
        }
        is_news
    }

    /// Keeps the buckets that the record has. The first bucket always stays, because writers still use it.
    fn follow(&mut self, record: VolumeRecord) {
        let before = self.record.replace(Arc::new(record.clone()));
        let recorded: BTreeSet<String> = recorded(&record).into_iter().map(|bucket| bucket.name).collect();
        let mut sites = vec![];
        for (position, site) in self.sites.iter().enumerate() {
            let was = before.as_ref().and_then(|before| before.region(&site.region));
            let is_same = |was: &RegionRecord| {
                let now = record.region(&site.region).map(|now| (now.id, now.incarnation, &now.address));
                now == Some((was.id, was.incarnation, &was.address))
            };
            let site = match was.filter(|was| !is_same(was)) {
                Some(was) => Arc::new(site.renamed(&Site::former_name(&site.region, was.incarnation))),
                None => site.clone(),
            };
            if position == 0 || recorded.contains(&site.region) {
                sites.push(site);
            }
        }
        self.sites = sites.into();
    }

    /// The buckets of the record that are not open.
    fn missing(&self) -> Vec<Recorded> {
        let is_open = |bucket: &Recorded| self.sites.iter().any(|site| site.region == bucket.name);
        let recorded = self.record.iter().flat_map(|record| recorded(record));
        recorded.filter(|bucket| !bucket.address.is_empty() && !is_open(bucket)).collect()
    }
}

/// All buckets of the record, also those that were replaced.
fn recorded(record: &VolumeRecord) -> Vec<Recorded> {
    let of = |name: String, address: &str| Recorded { name, address: address.to_owned() };
    let present = record.present().map(|region| of(region.name.clone(), &region.address));
    let former = record.present().flat_map(|region| region.former.iter().map(move |former| (region, former)));
    let former = former.map(|(region, former)| of(Site::former_name(&region.name, former.incarnation), &former.address));
    present.chain(former).collect()
}

impl Opener {
    async fn open(&self, of: &Recorded, counters: &Arc<Counters>) -> Result<Site, String> {
        let url = BucketUrl::parse(&of.address).map_err(|error| format!("{}: {}", error.url, error.rule))?;
        let keys = self.keys.keys(&url).ok_or("this machine has no credentials for it")?;
        let bucket = open_bucket(&url, Some(keys), self.connections, &self.keeper).await.map_err(|error| error.to_string())?;
        Ok(Site::new(&of.name, bucket, &self.volume, counters.clone()))
    }
}

async fn open_bucket(
    url: &BucketUrl,
    credentials: Option<Credentials>,
    connections: Connections,
    keeper: &Arc<NodeKeeper>,
) -> Result<Arc<dyn Bucket>, ConnectError> {
    let open = farshore_objects::open_kept(url, credentials, connections, keeper.clone()).await;
    open.map_err(|source| ConnectError::Bucket { url: url.to_string(), source })
}

#[cfg(test)]
mod tests;
