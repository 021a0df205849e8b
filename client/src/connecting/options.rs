//! The options of connecting, and the steps from them to a running client.

use super::token::TokenCredentials;
use super::{
    AccessError, Placement, TokenAccess, VolumeUrl, hostname, nearer_region, responsive_first, token_credentials, volume_record,
};
use crate::config::CacheGroupOptions;
use crate::config::{ClientConfig, ClusterEndpoints, DEFAULT_CACHE_SIZE, DEFAULT_CALL_TIMEOUT, RegionBucket};
use crate::fs::FileSystem;
use crate::session::streams::Consistency;
use crate::volume::Volume;
use farshore_codec::KeyFile;
use farshore_macros::boxed;
use farshore_objects::BucketUrl;
use farshore_types::{Ino, RegionRecord, VolumeRecord};
use farshore_wire::admin_client::{AdminClient, AdminError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument;

/// How long one node may take to answer while the client looks for the primary.
const NODE_DEADLINE: Duration = Duration::from_secs(5);
/// The pause before the nodes are asked again.
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Options for connecting to a volume.
#[derive(Clone, Debug)]
#[must_use]
pub struct ConnectOptions {
    region: Option<String>,
    flip: bool,
    consistency: Consistency,
    read_only: bool,
    connect_timeout: Duration,
    call_timeout: Duration,
    cache_dirs: Vec<PathBuf>,
    cache_size: u64,
    metadata_cache: Option<usize>,
    staging_dir: Option<PathBuf>,
    background_jobs: bool,
    name: String,
    encryption_key: Option<KeyFile>,
    cache_group: Option<CacheGroupOptions>,
}

impl Default for ConnectOptions {
    fn default() -> ConnectOptions {
        ConnectOptions {
            region: None,
            flip: false,
            consistency: Consistency::default(),
            read_only: false,
            connect_timeout: DEFAULT_CALL_TIMEOUT,
            call_timeout: DEFAULT_CALL_TIMEOUT,
            cache_dirs: vec![],
            cache_size: DEFAULT_CACHE_SIZE,
            metadata_cache: None,
            staging_dir: None,
            background_jobs: true,
            name: String::new(),
            encryption_key: None,
            cache_group: None,
        }
    }
}

impl ConnectOptions {
    /// The defaults: a client in the nearest region that may do what its token allows, and caches in memory only.
    pub fn new() -> ConnectOptions {
        ConnectOptions::default()
    }

    /// The region in which the program runs. The client uses that region's bucket first, and that region's metadata as far as its
    /// [`consistency`](Self::consistency) allows. Its changes go to the primary, wherever that is.
    pub fn region(self, region: impl Into<String>) -> ConnectOptions {
        ConnectOptions { region: Some(region.into()), flip: false, ..self }
    }

    /// In place of [`region`](Self::region): uses this region's bucket first, but the primary's metadata, as `farshore mount --flip` does.
    /// Every query of such a client crosses the link between the regions.
    pub fn bucket_region(self, region: impl Into<String>) -> ConnectOptions {
        ConnectOptions { region: Some(region.into()), flip: true, ..self }
    }

    /// What a client in a [`region`](Self::region) sees of changes in other regions. The default is close-to-open, for which a read-only
    /// client asks the primary. [`Volume::set_consistency`] changes that of a writer later.
    pub fn consistency(self, consistency: Consistency) -> ConnectOptions {
        ConnectOptions { consistency, ..self }
    }

    /// Refuses all changes. A client with a read-only token always does.
    pub fn read_only(self, read_only: bool) -> ConnectOptions {
        ConnectOptions { read_only, ..self }
    }

    /// How long connecting may take in all. The default is 60 s.
    pub fn connect_timeout(self, connect_timeout: Duration) -> ConnectOptions {
        ConnectOptions { connect_timeout, ..self }
    }

    /// How long a later call waits for the cluster, or for a bucket that makes no progress. The default is 60 s, and
    /// [`HARD`](crate::HARD) waits without a limit. A change that has timed out may or may not have taken effect (law 10).
    pub fn call_timeout(self, call_timeout: Duration) -> ConnectOptions {
        ConnectOptions { call_timeout, ..self }
    }

    /// Caches blocks on disk, in equal parts in these directories, up to `bytes` in all. Clients and mounts may share a directory.
    pub fn cache(self, directories: impl IntoIterator<Item = impl Into<PathBuf>>, bytes: u64) -> ConnectOptions {
        ConnectOptions { cache_dirs: directories.into_iter().map(Into::into).collect(), cache_size: bytes, ..self }
    }

    /// Bounds the [metadata cache](Volume::metadata_cache). With 0 every open asks the cluster, and no writer waits for this client.
    pub fn metadata_cache(self, files: usize) -> ConnectOptions {
        ConnectOptions { metadata_cache: Some(files), ..self }
    }

    /// Keeps written data in this directory while it cannot be committed, so that it survives the program. The next client with the same
    /// directory uploads it. Without a directory such data is in memory only.
    pub fn staging_dir(self, directory: impl Into<PathBuf>) -> ConnectOptions {
        ConnectOptions { staging_dir: Some(directory.into()), ..self }
    }

    /// Whether the client also copies blocks between regions and merges small writes, as a mount does, if its token allows that. The default
    /// is `true`. If no client does, `farshore worker` must run, or no block reaches another region.
    pub fn background_jobs(self, background_jobs: bool) -> ConnectOptions {
        ConnectOptions { background_jobs, ..self }
    }

    /// The name under which operators see this client, where they see a mount's directory.
    pub fn name(self, name: impl Into<String>) -> ConnectOptions {
        ConnectOptions { name: name.into(), ..self }
    }

    /// An RSA key of an encrypted volume. Any other volume refuses a client that has one.
    pub fn encryption_key(self, key: KeyFile) -> ConnectOptions {
        ConnectOptions { encryption_key: Some(key), ..self }
    }

    /// Takes part in a cache group of the client's region. A member needs a [`cache`](Self::cache).
    pub fn cache_group(self, group: CacheGroupOptions) -> ConnectOptions {
        ConnectOptions { cache_group: Some(group), ..self }
    }

    /// As [`connect`](super::connect), with these options.
    pub async fn connect(&self, url: &str, token: impl AsRef<Path>) -> Result<FileSystem, AccessError> {
        let (url, token) = (VolumeUrl::parse(url)?, token.as_ref().to_owned());
        let mut last = "no answer yet".to_owned();
        let span = tracing::debug_span!("connect", volume = url.volume);
        let started = tokio::time::timeout(self.connect_timeout, self.start(&url, &token, &mut last).instrument(span)).await;
        let why = || format!("could not connect to {} within {:?}: {last}", url.volume, self.connect_timeout);
        started.unwrap_or_else(|_| Err(AccessError::Unreachable { why: why() }))
    }

    /// Waits without a limit. `last` always says what it waits for.
    #[boxed]
    async fn start(&self, url: &VolumeUrl, token: &Path, last: &mut String) -> Result<FileSystem, AccessError> {
        let access = TokenAccess::read(url, token)?;
        let client = AdminClient::new(access.identity.clone(), url.volume.as_str(), NODE_DEADLINE);
        let config = loop {
            match self.discover(&client, &access, token).await {
                Err(AccessError::Unreachable { why }) => *last = why,
                other => break other?,
            }
            tokio::time::sleep(RETRY_EVERY).await;
        };
        *last = format!("the cluster or the bucket of {} does not answer", config.region);
        let volume = Volume::connect(config).await.map_err(AccessError::Start)?;
        if let Some(files) = self.metadata_cache {
            volume.set_metadata_cache(files);
        }
        // The session opens in the background, so only a query shows whether the cluster admits it.
        volume.getattr(Ino::ROOT).await.map_err(AccessError::Root)?;
        Ok(FileSystem::new(volume))
    }

    /// Asks the nodes once for the regions and the primary, and derives the client's configuration.
    async fn discover(&self, client: &AdminClient, access: &TokenAccess, token: &Path) -> Result<ClientConfig, AccessError> {
        let record = volume_record(client, access).await?;
        let mut named = self.region.as_deref().map(|name| region_of(&record, name)).transpose()?;
        let mut clusters = clusters_of(&record);
        let nodes: Vec<String> = clusters.iter().flat_map(|cluster| cluster.nodes.clone()).collect();
        let read_only = self.read_only || access.is_read_only;
        let needs_primary = self.flip || self.consistency != Consistency::Region;
        let found = client.discover(&nodes, self.region.as_deref().filter(|_| !needs_primary)).await?;
        responsive_first(&mut clusters, &found);
        if named.is_none() && self.consistency == Consistency::CloseToOpen {
            named = nearer_region(client, &clusters, &found, &access.hints).await.and_then(|name| record.region(&name));
        }
        let own = named.map_or_else(|| region_of(&record, &found.primary), Ok)?;
        let (is_named, has_cluster) = (named.is_some(), own.cluster.is_some());
        let placement = Placement { region: &own.name, is_named, has_cluster, read_only, flip: self.flip };
        let metadata = placement.choice(self.consistency).ok_or(AccessError::Consistency { wanted: self.consistency })?;
        let buckets = buckets_of(&record, token)?;
        Ok(ClientConfig {
            // A mirror serves its readers also before it has reached the newest epoch.
            rank: if metadata.reads_without_primary() { Default::default() } else { found.rank },
            metadata,
            read_only,
            keys: Arc::new(TokenCredentials(token.to_owned())),
            hints: access.hints.clone(),
            cache_dirs: self.cache_dirs.clone(),
            cache_size: self.cache_size,
            staging_dir: self.staging_dir.clone(),
            host: hostname(),
            mount: self.name.clone(),
            options: "library".to_owned(),
            background_jobs: self.background_jobs && access.allows_background_jobs,
            call_timeout: self.call_timeout,
            encryption_key: self.encryption_key.clone(),
            cache_group: self.cache_group.clone(),
            ..ClientConfig::new(access.identity.clone(), &record.name, &own.name, clusters, buckets)
        })
    }
}

fn region_of<'a>(record: &'a VolumeRecord, name: &str) -> Result<&'a RegionRecord, AccessError> {
    let known = || record.present().map(|region| region.name.clone()).collect();
    let found = record.present().find(|region| region.name == name);
    found.ok_or_else(|| AccessError::UnknownRegion { region: name.to_owned(), known: known() })
}

fn clusters_of(record: &VolumeRecord) -> Vec<ClusterEndpoints> {
    let regions = record.present().filter(|region| region.cluster.is_some());
    regions.map(|region| ClusterEndpoints { region: region.name.clone(), nodes: region.nodes.clone() }).collect()
}

fn buckets_of(record: &VolumeRecord, token: &Path) -> Result<Vec<RegionBucket>, AccessError> {
    let mut buckets = vec![];
    for region in record.present() {
        let malformed = |detail: String| AdminError::Malformed { address: "the leader".to_owned(), detail };
        let url = BucketUrl::parse(&region.address).map_err(|error| malformed(error.to_string()))?;
        let credentials = Some(token_credentials(token, &url)?);
        buckets.push(RegionBucket { region: region.name.clone(), url, credentials });
    }
    Ok(buckets)
}
