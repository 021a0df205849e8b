//! Turns the options of a command into a client's configuration: which cluster to ask for metadata, which bucket to use first,
//! and with which keys.

use crate::bucket_name::url_of;
use crate::caller::{CALL_DEADLINE, member_addresses};
use crate::deployment::Deployment;
use crate::deployment::record::Record;
use crate::deployment::{Directory, secrets};
use crate::{Context, Error};
pub use farshore_client::internal::connecting::hostname;
use farshore_client::internal::connecting::{self, nearer_region, responsive_first, token_credentials};
use farshore_client::internal::{ClientConfig, ClusterEndpoints, DEFAULT_CALL_TIMEOUT, KeySource, MetadataChoice, RegionBucket};
use farshore_client::{ConnectError, Consistency, Volume};
use farshore_macros::boxed;
use farshore_objects::{BucketUrl, Credentials};
use farshore_types::BucketKind;
use farshore_types::topology::{BucketSpec, RegionSpec, Topology, VolumeSpec};
use farshore_types::zone::ZoneId;
use farshore_wire::primary::Discovery;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Where a client is, and what it may do.
#[derive(Clone, Debug, Default)]
pub struct ClientOptions {
    pub region: Option<String>,
    pub read_only: bool,
    pub flip: bool,
    /// The client has this one, or is refused.
    pub consistency: Consistency,
    /// `--bucket` and its keys.
    pub bucket: GivenBucket,
    /// `--bucket2` and its keys.
    pub bucket2: GivenBucket,
}

/// A bucket's URL and keys from the command line. They take precedence over the topology.
#[derive(Clone, Debug, Default)]
pub struct GivenBucket {
    pub url: Option<String>,
    pub keys: Option<Credentials>,
}

/// The configuration of a client with these options. Asks the clusters which region is primary now.
#[boxed]
pub async fn config(deployment: &Deployment, volume: &VolumeSpec, options: &ClientOptions) -> Result<ClientConfig, Error> {
    let deployment = &deployment.for_volume(Some(&volume.name))?;
    options.check(deployment)?;
    let reader = options.region.as_deref().filter(|_| options.consistency == Consistency::Region);
    let found = discover(deployment, volume, DEFAULT_CALL_TIMEOUT, reader).await?;
    let mut config = configure(deployment, volume, options, &found.primary)?;
    if let Some(hints) = &deployment.hints {
        let has_keys = |cluster: &&ClusterEndpoints| config.buckets.iter().any(|bucket| bucket.region == cluster.region);
        let usable = Vec::from_iter(config.clusters.iter().filter(has_keys).filter(|_| options.names_no_place()).cloned());
        if let Some(region) = nearer_region(&deployment.admin(CALL_DEADLINE)?, &usable, &found, hints).await {
            config = configure(deployment, volume, &ClientOptions { region: Some(region), ..options.clone() }, &found.primary)?;
        }
        config.hints = hints.clone();
    }
    responsive_first(&mut config.clusters, &found);
    config.encryption_key = deployment.key_of(&volume.name);
    config.call_timeout = deployment.context.for_each_call(config.call_timeout);
    // A mirror serves its readers also before it has reached the newest epoch.
    if !config.metadata.reads_without_primary() {
        config.rank = found.rank;
    }
    Ok(config)
}

/// The weakest consistency that a client in this region can have. With it, a reader depends on no other region.
pub fn weakest_consistency(deployment: &Deployment, region: Option<&str>) -> Consistency {
    let has_cluster = deployment.topology.clusters().any(|cluster| Some(cluster.name.as_str()) == region);
    if has_cluster { Consistency::Region } else { Consistency::CloseToOpen }
}

/// The configuration of a client that reads and writes no file's content, and so needs no key of an encrypted volume.
pub fn without_key(config: ClientConfig) -> ClientConfig {
    ClientConfig { encryption_key: None, key_is_optional: true, ..config }
}

/// `--bucket` alone names the bucket that is used first. Together with `--bucket2` it names the primary's, as in JuiceFS, and `--region` or
/// `--flip` say which of the two is first.
fn configure(
    deployment: &Deployment,
    volume: &VolumeSpec,
    options: &ClientOptions,
    primary: &str,
) -> Result<ClientConfig, Error> {
    let placement = choose_placement(deployment, options, primary)?;
    let mut given = vec![];
    let second =
        || if placement.region == primary { only_other(deployment, primary, "--bucket2") } else { Ok(placement.region.clone()) };
    given.extend(options.bucket2.resolve(deployment, second)?);
    let is_first = options.bucket.url.is_some() && options.bucket2.url.is_none();
    let first =
        options.bucket.resolve(deployment, || Ok(if is_first { placement.region.clone() } else { primary.to_owned() }))?;
    let first_bucket = first.clone().filter(|_| is_first).map(|bucket| (bucket.url, bucket.credentials));
    // A first bucket at an address that the topology does not know may be that of any region.
    given.extend(first.filter(|bucket| !is_first || region_at(&deployment.topology, &bucket.url).is_some()));
    if let [one, other] = given.as_slice()
        && one.region == other.region
    {
        return Err(Error::invalid(format!("--bucket and --bucket2 are both about {}", one.region), "leave one of them out"));
    }
    let config = with_buckets(deployment, volume, &placement.region, given, first_bucket)?;
    Ok(ClientConfig { metadata: placement.metadata, read_only: options.read_only, ..config })
}

impl GivenBucket {
    /// Returns the given bucket, or `None`. It belongs to the region `usual`, unless the topology declares its URL for another region.
    fn resolve(&self, deployment: &Deployment, usual: impl Fn() -> Result<String, Error>) -> Result<Option<RegionBucket>, Error> {
        let (url, credentials) = match (&self.url, &self.keys) {
            (None, None) => return Ok(None),
            (None, keys) => (deployment.region(&usual()?)?.bucket.url.clone(), keys.clone()),
            (Some(text), keys) => named_bucket(deployment, text, keys.as_ref())?,
        };
        let region = region_at(&deployment.topology, &url).map_or_else(usual, |region| Ok(region.name.clone()))?;
        Ok(Some(RegionBucket { region, url, credentials }))
    }
}

fn region_at<'t>(topology: &'t Topology, url: &BucketUrl) -> Option<&'t RegionSpec> {
    topology.regions().iter().find(|region| region.bucket.url.has_location_of(url))
}

/// The configuration of a client that uses the primary's metadata and is near the bucket of `region`. Makes no network request.
pub fn beside(deployment: &Deployment, volume: &VolumeSpec, region: &str) -> Result<ClientConfig, Error> {
    with_buckets(&deployment.for_volume(Some(&volume.name))?, volume, region, vec![], None)
}

/// Fails without keys for the client's first bucket. Skips other buckets without keys, which the client reports to its cluster.
fn with_buckets(
    deployment: &Deployment,
    volume: &VolumeSpec,
    own: &str,
    given: Vec<RegionBucket>,
    first_bucket: Option<(BucketUrl, Option<Credentials>)>,
) -> Result<ClientConfig, Error> {
    let clusters = deployment
        .topology
        .clusters()
        .map(|region| ClusterEndpoints { region: region.name.clone(), nodes: member_addresses(region) });
    let mut buckets = given.clone();
    for region in deployment.topology.regions().iter().filter(|region| given.iter().all(|given| given.region != region.name)) {
        let (name, url) = (region.name.clone(), region.bucket.url.clone());
        match secrets::of_region(&deployment.dir, &deployment.topology, region) {
            Ok(keys) => buckets.push(RegionBucket { region: name, url, credentials: Some(keys) }),
            Err(error) if name == own && first_bucket.is_none() => return Err(error),
            Err(error) => tracing::info!("the bucket of {name} is left out: {}", error.what),
        }
    }
    let config = ClientConfig::new(deployment.identity()?, &volume.name, own, clusters.collect(), buckets);
    let keys = Arc::new(DeploymentKeys {
        given,
        token: deployment.token.clone(),
        dir: deployment.dir.clone(),
        origin: deployment.topology.origin.clone(),
    });
    Ok(ClientConfig { host: hostname(), keys, first_bucket, ..config })
}

/// The keys of buckets that a client opens while it runs: from its command line, from its token or topology file as it is now, or from the topologies
/// of the deployment on this machine. Keys are used only at the address for which they were named here, whatever a cluster says.
#[derive(Debug)]
struct DeploymentKeys {
    given: Vec<RegionBucket>,
    token: Option<PathBuf>,
    dir: Directory,
    origin: PathBuf,
}

impl KeySource for DeploymentKeys {
    fn keys(&self, url: &BucketUrl) -> Option<Credentials> {
        if let Some(given) = self.given.iter().find(|given| given.url.has_location_of(url)) {
            return given.credentials.clone();
        }
        let of_token = self.token.as_ref().and_then(|file| token_credentials(file, url).ok());
        if of_token.as_ref().is_some_and(|keys| !keys.is_kept()) {
            return of_token;
        }
        let file = farshore_disk::text::read(&self.origin).ok().and_then(|text| Topology::parse(&text, &self.origin).ok());
        let recorded = Record::load(&self.dir).ok().flatten().map(|record| record.topologies(&self.dir));
        let mut topologies = file.into_iter().chain(recorded.unwrap_or_default());
        topologies.find_map(|topology| secrets::of_region(&self.dir, &topology, region_at(&topology, url)?).ok()).or(of_token)
    }
}

/// The keys that the topologies on this machine name for the bucket at `url`.
pub fn declared_keys(deployment: &Deployment, url: &BucketUrl) -> Option<Credentials> {
    let (dir, topology) = (&deployment.dir, &deployment.topology);
    let at_start = || secrets::of_region(dir, topology, region_at(topology, url)?).ok();
    DeploymentKeys { given: vec![], token: None, dir: dir.clone(), origin: topology.origin.clone() }.keys(url).or_else(at_start)
}

/// Asks the clusters which region is primary now. Asks all nodes again until one knows it, because the deployment may still be
/// starting. After `patience`, the error says why none does.
#[boxed]
pub async fn primary(deployment: &Deployment, volume: &VolumeSpec, patience: Duration) -> Result<String, Error> {
    Ok(discover(deployment, volume, patience, None).await?.primary)
}

/// Finds the primary. For a client that only reads in the region `reader`, a mirror's answer is enough.
async fn discover(
    deployment: &Deployment,
    volume: &VolumeSpec,
    patience: Duration,
    reader: Option<&str>,
) -> Result<Discovery, Error> {
    let caller = deployment.for_volume(Some(&volume.name))?.for_zone(ZoneId::FIRST)?.caller(CALL_DEADLINE)?;
    Ok(deployment.context.wait_for_answer("the primary", patience).retry(|| caller.discover(reader)).await?)
}

/// Connects; the error says what to look at.
#[boxed]
pub async fn connect(context: &Context, config: ClientConfig) -> Result<Arc<Volume>, Error> {
    let wait = context.wait(format!("a session with the cluster of {}", config.volume), config.call_timeout);
    wait.noting(Volume::connect(config)).await.map_err(|error| match error {
        ConnectError::Key { volume, source } => Error::invalid(format!("{volume}: {}", source.what), source.fix),
        error @ ConnectError::CacheGroup { .. } => Error::refused(error.to_string(), ""),
        error => Error::unavailable(error.to_string(), crate::error::IS_IT_UP),
    })
}

/// Connects a client that changes only metadata. It needs no key, and does no work in the background.
#[boxed]
pub async fn for_metadata(deployment: &Deployment, volume: &VolumeSpec) -> Result<Arc<Volume>, Error> {
    let config = without_key(config(deployment, volume, &ClientOptions::default()).await?);
    connect(&deployment.context, ClientConfig { background_jobs: false, ..config }).await
}

impl ClientOptions {
    /// Whether the client's region is left to be found.
    fn names_no_place(&self) -> bool {
        let is_given = |bucket: &GivenBucket| bucket.url.is_some() || bucket.keys.is_some();
        self.region.is_none() && !self.flip && !is_given(&self.bucket) && !is_given(&self.bucket2)
    }

    /// Refuses options that are wrong whichever region is primary.
    fn check(&self, deployment: &Deployment) -> Result<(), Error> {
        if let Some(region) = &self.region {
            deployment.region(region)?;
        }
        for given in [&self.bucket, &self.bucket2] {
            given.url.iter().try_for_each(|text| named_bucket(deployment, text, given.keys.as_ref()).map(drop))?;
        }
        if self.flip && self.read_only {
            return Err(Error::invalid("--flip and --read-only exclude each other", "--flip is for writing in the other region"));
        }
        Ok(())
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Placement {
    /// The region whose bucket is used first.
    region: String,
    metadata: MetadataChoice,
}

fn choose_placement(deployment: &Deployment, options: &ClientOptions, primary: &str) -> Result<Placement, Error> {
    let region = match (&options.region, options.flip) {
        (Some(region), true) if region == primary => {
            return Err(Error::invalid(
                format!("--flip: {region} is the primary itself"),
                "name the other region, or leave --flip out",
            ));
        }
        (Some(region), _) => region.clone(),
        (None, false) => primary.to_owned(),
        (None, true) => only_other(deployment, primary, "--flip")?,
    };
    let has_cluster = !deployment.region(&region)?.nodes.is_empty();
    let (is_named, read_only, flip) = (options.region.is_some(), options.read_only, options.flip);
    let wanted = connecting::Placement { region: &region, is_named, has_cluster, read_only, flip };
    let metadata = wanted.choice(options.consistency).ok_or_else(|| {
        let what = format!("--consistency {}: this client reads at the primary, which cannot give that", options.consistency);
        Error::invalid(what, "leave --consistency out, or name a region that has nodes with --region, without --flip")
    })?;
    Ok(Placement { region, metadata })
}

fn only_other(deployment: &Deployment, primary: &str, option: &str) -> Result<String, Error> {
    let others: Vec<&str> =
        deployment.topology.regions().iter().map(|region| region.name.as_str()).filter(|name| *name != primary).collect();
    match others.as_slice() {
        [only] => Ok((*only).to_owned()),
        [] => Err(Error::invalid(format!("{option}: there is no other region"), format!("leave {option} out"))),
        _ => Err(Error::invalid(
            format!("{option}: there is more than one other region"),
            format!("say which with --region: {}", others.join(", ")),
        )),
    }
}

/// Parses `--bucket` or `--bucket2`. The given `keys` come first. Without them, a bucket that the topology declares has its own keys, and any
/// other uses the cloud SDK's credential chain.
fn named_bucket(
    deployment: &Deployment,
    text: &str,
    keys: Option<&Credentials>,
) -> Result<(BucketUrl, Option<Credentials>), Error> {
    let url = BucketUrl::parse(&url_of(deployment, text)?)
        .map_err(|error| Error::invalid(format!("{} is no bucket: {}", error.url, error.rule), error.fix))?;
    let buckets = || deployment.topology.regions().iter().map(|region| (region, &region.bucket));
    // Options in the given URL override those in the topology.
    let url_of = |bucket: &BucketSpec| bucket.url.clone().with_options(url.options().clone());
    match (buckets().find(|(_, bucket)| bucket.url.has_location_of(&url) || bucket.declared.has_location_of(&url)), keys) {
        (Some((region, bucket)), None) => {
            Ok((url_of(bucket), Some(secrets::of_region(&deployment.dir, &deployment.topology, region)?)))
        }
        (Some((_, bucket)), Some(keys)) => Ok((url_of(bucket), Some(keys.clone()))),
        (None, _) if url.kind() == BucketKind::Embedded => {
            let declared: Vec<String> = buckets().map(|(_, bucket)| bucket.declared.to_string()).collect();
            Err(Error::invalid(format!("no region has the bucket {url}"), format!("the regions have: {}", declared.join(", "))))
        }
        (None, keys) => Ok((url, keys.cloned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::{DATA_REGION, DEFAULT_TOPOLOGY, Location};
    use crate::fake_nodes;

    fn deployment(root: &std::path::Path) -> Deployment {
        let mut deployment = Location { dir: Some(root.to_owned()), ..Location::default() }
            .declared()
            .unwrap()
            .with_identity(fake_nodes::operator());
        deployment.dir = Directory::new(root);
        deployment.dir.create().unwrap();
        ["us-east", "eu-west", "gcp-us"].iter().for_each(|region| secrets::ensure(&deployment.dir, region).unwrap());
        deployment
    }

    fn options(region: Option<&str>, read_only: bool, flip: bool) -> ClientOptions {
        ClientOptions { region: region.map(str::to_owned), read_only, flip, ..ClientOptions::default() }
    }

    #[test]
    fn the_place_follows_from_region_flip_and_read_only() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = deployment(temp.path());
        let placed = |options: ClientOptions| {
            options.check(&deployment)?;
            choose_placement(&deployment, &options, "us-east")
                .map(|placement| (placement.region, placement.metadata, options.read_only))
        };
        assert_eq!(placed(options(None, false, false)).unwrap(), ("us-east".into(), MetadataChoice::Primary, false));
        assert_eq!(placed(options(None, false, true)).unwrap(), ("eu-west".into(), MetadataChoice::Primary, false));
        assert_eq!(placed(options(Some("eu-west"), false, true)).unwrap(), ("eu-west".into(), MetadataChoice::Primary, false));
        assert_eq!(placed(options(None, true, false)).unwrap(), ("us-east".into(), MetadataChoice::Primary, true));
        for region in ["us-east", "eu-west"] {
            let both = MetadataChoice::Region { region: region.into(), consistency: Consistency::CloseToOpen };
            assert_eq!(placed(options(Some(region), false, false)).unwrap(), (region.into(), both, false));
            assert_eq!(placed(options(Some(region), true, false)).unwrap(), (region.into(), MetadataChoice::Primary, true));
        }
        for bad in [options(Some("us-east"), false, true), options(None, true, true), options(Some("x"), false, false)] {
            let error = placed(bad).unwrap_err();
            assert_eq!(error.kind, crate::ErrorKind::Invalid);
            assert!(!error.fix.is_empty(), "{error}");
        }
    }

    #[test]
    fn in_a_region_that_has_only_a_bucket_clients_write_without_flip() {
        let temp = tempfile::tempdir().unwrap();
        let mut deployment = deployment(temp.path());
        deployment.topology = Topology::parse(&format!("{DEFAULT_TOPOLOGY}{DATA_REGION}"), "t").unwrap();
        let volume = deployment.volume(None).unwrap();
        for options in
            [options(Some("gcp-us"), false, false), options(Some("gcp-us"), false, true), options(Some("gcp-us"), true, false)]
        {
            let placed = choose_placement(&deployment, &options, "us-east").unwrap();
            assert_eq!(placed, Placement { region: "gcp-us".into(), metadata: MetadataChoice::Primary }, "{options:?}");
        }
        let refused = choose_placement(&deployment, &options(None, false, true), "us-east").unwrap_err();
        assert!(refused.fix.contains("eu-west, gcp-us"), "{refused}");
        let config = beside(&deployment, volume, "gcp-us").unwrap();
        assert_eq!((config.buckets.len(), config.clusters.len()), (3, 2), "nobody is asked for metadata there");
    }

    #[test]
    fn a_declared_bucket_brings_its_own_keys() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = deployment(temp.path());
        for text in ["s3+http://127.0.0.1:7441/eu-west", "s3+http://127.0.0.1:7441/eu-west/", "embedded://eu-west"] {
            let (url, keys) = named_bucket(&deployment, text, None).unwrap();
            assert_eq!(url.to_string(), "s3+http://127.0.0.1:7441/eu-west");
            assert!(keys.is_some());
        }
        let (url, keys) = named_bucket(&deployment, "s3+http://127.0.0.1:7441/eu-west?in_flight=8", None).unwrap();
        assert!(url.options().in_flight.is_some() && keys.is_some(), "{url}");
        let declared = BucketUrl::parse("s3://data?kms_key=alias/x&in_flight=8").unwrap();
        let written = BucketUrl::parse("s3://data?in_flight=9").unwrap();
        let both = declared.with_options(written.options().clone());
        assert_eq!(both.to_string(), "s3://data?kms_key=alias/x&in_flight=9");
        assert!(named_bucket(&deployment, "s3+http://127.0.0.1:9/other", None).unwrap().1.is_none());
        for (text, says) in
            [("http://x", "s3+http://"), ("embedded://mars", "embedded://eu-west"), ("az://data", "az://ACCOUNT/CONTAINER")]
        {
            let error = named_bucket(&deployment, text, None).unwrap_err();
            assert!(error.kind == crate::ErrorKind::Invalid && error.to_string().contains(says), "{error}");
        }
        let config = beside(&deployment, deployment.volume(None).unwrap(), "eu-west").unwrap();
        assert_eq!((config.region.as_str(), config.buckets.len(), config.clusters.len()), ("eu-west", 2, 2));
    }

    #[test]
    fn two_buckets_and_their_keys_on_the_command_line_mean_what_they_do_in_juicefs() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = deployment(temp.path());
        let given =
            |url: Option<&str>, key| GivenBucket { url: url.map(str::to_owned), keys: Some(Credentials::new(key, "secret")) };
        let configured = |flip, bucket, bucket2| {
            let options = ClientOptions { flip, bucket, bucket2, ..ClientOptions::default() };
            let config = configure(&deployment, deployment.volume(None).unwrap(), &options, "us-east").unwrap();
            assert!(config.first_bucket.is_none());
            let own = config.buckets.iter().find(|bucket| bucket.region == config.region).unwrap();
            format!("{} {}", own.url, own.credentials.as_ref().unwrap().access_key().unwrap())
        };
        for (flip, first) in [(false, "s3://near one"), (true, "s3://far two")] {
            assert_eq!(configured(flip, given(Some("s3://near"), "one"), given(Some("s3://far"), "two")), first);
        }
        assert_eq!(configured(true, given(None, "one"), given(None, "two")), "s3+http://127.0.0.1:7441/eu-west two");
    }

    #[test]
    fn law_31_a_client_needs_only_its_own_keys_and_sends_none_to_an_address_that_it_was_told() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = deployment(temp.path());
        Record::draw(&deployment.topology, || farshore_types::Uuid([1; 16])).save(&deployment.dir).unwrap();
        std::fs::remove_file(deployment.dir.secret("eu-west")).unwrap();
        let volume = deployment.volume(None).unwrap();
        assert!(beside(&deployment, volume, "eu-west").unwrap_err().what.contains("no credentials"));
        let config = beside(&deployment, volume, "us-east").unwrap();
        assert_eq!(config.buckets.len(), 1);
        assert!(config.keys.keys(&config.buckets[0].url).is_some());
        assert!(config.keys.keys(&BucketUrl::parse("s3+http://127.0.0.1:9/us-east").unwrap()).is_none());
    }

    #[tokio::test]
    async fn law_23_clients_go_to_the_primary_that_the_clusters_name() {
        let temp = tempfile::tempdir().unwrap();
        let promoted = |region: &str| if region == "us-east" { (1, "us-east") } else { (2, "eu-west") };
        let mut deployment = deployment(temp.path());
        (deployment.topology, _) = fake_nodes::start(&deployment.topology, promoted).await;
        let volume = deployment.volume(None).unwrap();
        assert_eq!(volume.initial_primary, "us-east", "the file names who began");
        let configured = async |options: ClientOptions| {
            config(&deployment, volume, &options).await.map(|config| (config.region, config.metadata))
        };
        let mirror = MetadataChoice::Mirror { region: "us-east".into() };
        assert_eq!(configured(options(None, false, false)).await.unwrap(), ("eu-west".into(), MetadataChoice::Primary));
        assert_eq!(configured(options(None, false, true)).await.unwrap(), ("us-east".into(), MetadataChoice::Primary));
        let weak = |options: ClientOptions| configured(ClientOptions { consistency: Consistency::Region, ..options });
        assert_eq!(weak(options(Some("us-east"), true, false)).await.unwrap(), ("us-east".into(), mirror));
        let both = MetadataChoice::Region { region: "eu-west".into(), consistency: Consistency::Region };
        assert_eq!(weak(options(Some("eu-west"), false, false)).await.unwrap().1, both);
        let refused = weak(options(None, false, true)).await.unwrap_err();
        assert!(refused.kind == crate::ErrorKind::Invalid && refused.fix.contains("--region"), "{refused}");
    }

    #[tokio::test]
    async fn with_nobody_to_ask_the_error_says_who_was_asked() {
        let temp = tempfile::tempdir().unwrap();
        let mut deployment = deployment(temp.path());
        let mut held = vec![];
        let closed = deployment.topology.readdressed(|_| {
            held.push(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
            held.last().unwrap().local_addr().unwrap()
        });
        deployment.topology = closed.unwrap();
        drop(held);
        let error = primary(&deployment, deployment.volume(None).unwrap(), Duration::ZERO).await.unwrap_err();
        let nodes = crate::caller::all_addresses(&deployment.topology).join(", ");
        assert!(error.kind == crate::ErrorKind::Unavailable && error.what.contains(&nodes), "{error}");
        assert!(error.fix.contains("farshore up"), "{error}");
    }
}
