//! Parses the file table by table. `check` has the rules that span tables.

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Keys, Section, echo, error_at};
use super::{
    CLUSTERS_MAX, EncryptionSpec, FORMAT, LogLimits, MirrorSpec, NODES_MAX, NodeSpec, REGIONS_MAX, RaftTimes, RegionSpec,
    TEXT_BYTES_MAX, TargetSpec, TlsFiles, Topology, VOLUMES_MAX, VolumeSpec, bucket, fencing, keeping, nearest, secrets,
};
use crate::{ByteCount, Compression, MAX_BLOCK_SIZE, MIN_BLOCK_SIZE};
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::{Table, Value};

const TOP: Keys = Keys {
    known: &["format", "name", "data_dir", "console", "alerts", "tls", "defaults", "raft", "log", "clients", "region", "volume"],
};
const CONSOLE: Keys = Keys { known: &["listen", "anonymous_api"] };
const ALERTS: Keys = Keys { known: &["webhook"] };
const WEBHOOK: Keys = Keys { known: &["url_file"] };
const TLS: Keys = Keys { known: &["ca", "cert", "key"] };
const DEFAULTS: Keys = Keys { known: &["trash_days", "fencing"] };
const RAFT: Keys = Keys { known: &["heartbeat", "election_timeout"] };
const LOG: Keys = Keys { known: &["checkpoint_entries", "retention"] };
const CLIENTS: Keys = Keys { known: &["session_lease"] };
const ELECTION: Keys = Keys { known: &["min", "max"] };
pub(super) const REGION: Keys = Keys { known: &["nodes", "standby", "sets", "bucket", "worker", "workers_from"] };
const NODE: Keys = Keys { known: &["name", "listen", "advertise", "metrics"] };
pub(super) const VOLUME: Keys = Keys {
    known: &[
        "initial_primary",
        "mirrors",
        "targets",
        "full_sync",
        "scrub",
        "block_size",
        "trash_days",
        "compression",
        "packing",
        "zones",
        "fencing",
        "witness",
        "automatic_failover",
        "automatic_failover_at",
        "backup",
        "audit",
        "delete_protection",
        "encryption",
    ],
};
const ENCRYPTION: Keys = Keys { known: &["key"] };
const KEY: Keys = Keys { known: &["file"] };
const MIRROR: Keys = Keys { known: &["rpo_metadata", "rpo_data"] };
const TARGET: Keys = Keys { known: &["rpo_data"] };
const FULL_SYNC: Keys = Keys { known: &["every"] };

/// Default interval between two full syncs: a week.
pub(super) const FULL_SYNC_EVERY: Duration = Duration::from_secs(7 * 86_400);
/// Shortest interval of full syncs: below it one run would not end before the next.
const FULL_SYNC_EVERY_MIN: Duration = Duration::from_secs(1);
const BLOCK_SIZE: ByteCount = ByteCount(4 << 20);
/// A follower stands for election after `election_max` and a random time between `election_min` and `election_max`: 0.6 to 0.8 s
/// after the last heartbeat. With these times callers waited for less than a second in each of one hundred kills of the leader,
/// on a busy machine of two processors. Pre-votes keep one slow node from unseating a leader.
pub(super) const RAFT_TIMES: RaftTimes = RaftTimes {
    heartbeat: Duration::from_millis(75),
    election_min: Duration::from_millis(200),
    election_max: Duration::from_millis(400),
};
/// Fewest entries between two checkpoints. With fewer, a node would spend most of its time on checkpoints.
const CHECKPOINT_ENTRIES_MIN: i64 = 100;
pub(super) const LOG_LIMITS: LogLimits = LogLimits { checkpoint_entries: 100_000, retention: ByteCount(8 << 30) };
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
pub(super) const SESSION_LEASE: Duration = Duration::from_secs(60);
/// Shortest session lease. With a shorter one, a client on a busy machine would count as silent all the time.
const SESSION_LEASE_MIN: Duration = Duration::from_secs(1);

pub(super) fn parse(text: &str, path: &Path) -> Result<Topology, TopologyError> {
    let origin = path.display().to_string();
    if text.len() > TEXT_BYTES_MAX {
        let rule = format!("the file has more than {TEXT_BYTES_MAX} bytes");
        return Err(error_at(&origin, Kind::Syntax, "", rule, "check that it is a topology"));
    }
    let table: Table = text.parse().map_err(|error| syntax(&origin, text, &error))?;
    secrets::refuse(&origin, &table)?;
    let top = Section::open(&origin, String::new(), &table, &TOP)?;
    check_format(&top)?;
    let name = top.required_text("name")?;
    top.check_name("name", name)?;
    let defaults = defaults(&top)?;
    let console = top.section("console", &CONSOLE)?;
    let regions = regions(&top)?;
    Ok(Topology {
        name: name.to_owned(),
        origin: path.to_owned(),
        text: text.to_owned(),
        data_dir: top.text("data_dir")?.map(PathBuf::from),
        console: console.as_ref().map(|console| console.required_listener("listen")).transpose()?,
        anonymous_api: console.map_or(Ok(None), |console| console.boolean("anonymous_api"))?.unwrap_or(false),
        webhook: webhook(&top)?,
        tls: top.section("tls", &TLS)?.map(|section| tls(&section)).transpose()?,
        raft: raft(&top)?,
        log: log(&top)?,
        session_lease: session_lease(&top)?,
        volumes: volumes(&top, defaults)?,
        workers: workers(&top, &regions)?,
        regions,
        packing: packing(&top)?,
        zones: super::zones::counts(&top)?,
        sets: super::sets::parse(&top)?,
    })
}

/// Reports the line and what the parser expected, but not the line's text, which may hold a secret (law 31).
fn syntax(origin: &str, text: &str, error: &toml::de::Error) -> TopologyError {
    let line = error.span().map(|span| text.as_bytes()[..span.start.min(text.len())].iter().filter(|b| **b == b'\n').count() + 1);
    let at = line.map(|line| format!("line {line}: ")).unwrap_or_default();
    let first = error.message().lines().next().unwrap_or("no TOML").to_owned();
    error_at(origin, Kind::Syntax, "", format!("{at}{first}"), "fix the TOML syntax there")
}

fn check_format(top: &Section) -> Result<(), TopologyError> {
    match top.integer("format")? {
        Some(FORMAT) => Ok(()),
        None => Err(top.error(Kind::MissingKey, "format", "is missing", "add `format = 1`")),
        Some(other) => {
            let rule = format!("is {other}; this version reads format {FORMAT}");
            Err(top.error(Kind::BadValue, "format", rule, "use the version of farshore that wrote it, or write it in format 1"))
        }
    }
}

/// The settings that a volume has unless its own section overrides them.
#[derive(Clone, Copy, Default)]
struct Defaults {
    trash_days: Option<u32>,
    is_by_witness: bool,
}

fn defaults(top: &Section) -> Result<Defaults, TopologyError> {
    let Some(defaults) = top.section("defaults", &DEFAULTS)? else { return Ok(Defaults::default()) };
    Ok(Defaults { is_by_witness: fencing::is_by_witness(&defaults)?.unwrap_or(false), trash_days: trash_days(&defaults, None)? })
}

fn trash_days(section: &Section, default: Option<u32>) -> Result<Option<u32>, TopologyError> {
    let Some(days) = section.integer("trash_days")? else { return Ok(default) };
    match u32::try_from(days) {
        Ok(days) if days <= crate::trash::MAX_TRASH_DAYS => Ok(Some(days)),
        _ => {
            Err(section.error(Kind::BadValue, "trash_days", "is not from 0 to 3650", "write 0 for no trash, or the days to keep"))
        }
    }
}

/// The URL is in a file, because most services put a secret into it (law 31).
fn webhook(top: &Section) -> Result<Option<PathBuf>, TopologyError> {
    let Some(alerts) = top.section("alerts", &ALERTS)? else { return Ok(None) };
    let webhook = alerts.section("webhook", &WEBHOOK)?.ok_or_else(|| alerts.missing("webhook"))?;
    if !top.has("console") {
        let mend = "add [console] listen = \"127.0.0.1:7400\"";
        return Err(alerts.error(Kind::BadValue, "webhook", "needs the console, which sends the events", mend));
    }
    Ok(Some(webhook.required_text("url_file")?.into()))
}

fn tls(section: &Section) -> Result<TlsFiles, TopologyError> {
    let path = |key| section.required_text(key).map(PathBuf::from);
    Ok(TlsFiles { ca: path("ca")?, cert: path("cert")?, key: path("key")? })
}

fn raft(top: &Section) -> Result<RaftTimes, TopologyError> {
    let mut times = RAFT_TIMES;
    let Some(raft) = top.section("raft", &RAFT)? else { return Ok(times) };
    if let Some(heartbeat) = raft.duration("heartbeat")? {
        times.heartbeat = heartbeat;
    }
    if times.heartbeat < HEARTBEAT_MIN {
        return Err(raft.error(Kind::BadValue, "heartbeat", "is below 10ms", "write 10ms or more"));
    }
    if let Some(election) = raft.section("election_timeout", &ELECTION)? {
        times.election_min = election.duration("min")?.ok_or_else(|| election.missing("min"))?;
        times.election_max = election.duration("max")?.ok_or_else(|| election.missing("max"))?;
    }
    if times.election_min < times.heartbeat * 2 {
        let mend = "leave room for one lost heartbeat: write min as twice the heartbeat or more";
        return Err(raft.error(Kind::BadValue, "election_timeout", "has a min below two heartbeats", mend));
    }
    if times.election_max <= times.election_min {
        let mend = "write a larger max: with equal times all nodes stand for election at once, and none wins";
        return Err(raft.error(Kind::BadValue, "election_timeout", "has a max that is not above its min", mend));
    }
    Ok(times)
}

fn log(top: &Section) -> Result<LogLimits, TopologyError> {
    let mut limits = LOG_LIMITS;
    let Some(log) = top.section("log", &LOG)? else { return Ok(limits) };
    match log.integer("checkpoint_entries")? {
        Some(entries) if entries < CHECKPOINT_ENTRIES_MIN => {
            let mend = format!("write {CHECKPOINT_ENTRIES_MIN} or more; the default is {}", LOG_LIMITS.checkpoint_entries);
            return Err(log.error(Kind::BadValue, "checkpoint_entries", format!("is {entries}"), mend));
        }
        Some(entries) => limits.checkpoint_entries = entries as u64,
        None => {}
    }
    limits.retention = log.size("retention")?.unwrap_or(limits.retention);
    Ok(limits)
}

fn session_lease(top: &Section) -> Result<Duration, TopologyError> {
    let Some(clients) = top.section("clients", &CLIENTS)? else { return Ok(SESSION_LEASE) };
    match clients.duration("session_lease")? {
        Some(lease) if lease < SESSION_LEASE_MIN => {
            Err(clients.error(Kind::BadValue, "session_lease", "is below 1s", "write 1s or more; 60s is usual"))
        }
        lease => Ok(lease.unwrap_or(SESSION_LEASE)),
    }
}

fn regions(top: &Section) -> Result<Vec<RegionSpec>, TopologyError> {
    let missing = || top.error(Kind::MissingKey, "region", "is missing", "declare at least one, as [region.NAME]");
    let named = top.named("region")?.ok_or_else(missing)?;
    let names: Vec<&str> = named.names().collect();
    if names.is_empty() {
        return Err(missing());
    }
    if names.len() > REGIONS_MAX {
        let rule = format!("has {} regions; a volume has at most {REGIONS_MAX}", names.len());
        return Err(top.error(Kind::BadValue, "region", rule, "remove some"));
    }
    let regions: Vec<RegionSpec> = names.iter().map(|name| region(&named, name)).collect::<Result<_, _>>()?;
    let with_nodes = || regions.iter().filter(|region| !region.nodes.is_empty());
    if with_nodes().count() > CLUSTERS_MAX {
        let rule = format!("has {} regions with nodes; a volume has at most {CLUSTERS_MAX}", with_nodes().count());
        return Err(top.error(Kind::BadValue, "region", rule, "remove some, or their `nodes`"));
    }
    Ok(regions)
}

/// A region whose cluster has no number yet.
pub(super) fn region(regions: &Section, name: &str) -> Result<RegionSpec, TopologyError> {
    let section = regions.section(name, &REGION)?.expect("the name came from the table");
    let bucket = bucket::spec(&section)?;
    let nodes = nodes(&section)?;
    if !nodes.is_empty() && section.has("workers_from") {
        let mend = "remove it: clients of every region copy into this bucket";
        return Err(section.error(Kind::BadValue, "workers_from", "is for a region without nodes", mend));
    }
    let standby = super::standby::specs(&section, &nodes)?;
    Ok(RegionSpec { name: name.to_owned(), cluster: None, nodes, standby, bucket, workers_from: workers_from(&section)? })
}

/// The names of the regions that have a worker. By default those with nodes do, unless a node has taken the name of the worker's process.
fn workers(top: &Section, specs: &[RegionSpec]) -> Result<Vec<String>, TopologyError> {
    let (regions, mut having) = (top.named("region")?.expect("the regions are checked"), Vec::new());
    for RegionSpec { name, nodes, .. } in specs {
        let region = regions.section(name, &REGION)?.expect("the name came from the table");
        let is_taken = specs.iter().flat_map(RegionSpec::members).any(|node| node.name == super::worker_process(name));
        having.extend(region.boolean("worker")?.unwrap_or(!nodes.is_empty() && !is_taken).then(|| name.clone()));
    }
    Ok(having)
}

/// `check` compares the names with the declared regions.
fn workers_from(region: &Section) -> Result<Vec<String>, TopologyError> {
    let names = region.array("workers_from")?.unwrap_or_default().iter().map(|name| name.as_str().map(str::to_owned));
    let mend = "write names of regions, such as [\"us-east\"]";
    names.collect::<Option<_>>().ok_or_else(|| region.error(Kind::WrongType, "workers_from", "has more than names", mend))
}

/// The result is empty for a region that has only a bucket.
pub(super) fn nodes(region: &Section) -> Result<Vec<NodeSpec>, TopologyError> {
    let items = region.array("nodes")?.unwrap_or_default();
    if items.len() > NODES_MAX {
        return Err(region.error(
            Kind::BadValue,
            "nodes",
            format!("has {} nodes", items.len()),
            format!("use at most {NODES_MAX}"),
        ));
    }
    if !items.is_empty() && items.len() % 2 == 0 {
        let rule = format!("has {} nodes; an even number survives no more failures than one node fewer", items.len());
        return Err(region.error(Kind::BadValue, "nodes", rule, "use 1, 3, 5 or 7"));
    }
    items.iter().enumerate().map(|(at, item)| node(region, at, item)).collect()
}

fn node(region: &Section, at: usize, item: &Value) -> Result<NodeSpec, TopologyError> {
    let key = format!("{}[{at}]", region.key("nodes"));
    let Some(table) = item.as_table() else {
        let rule = format!("is a {}", item.type_str());
        return Err(error_at(region.origin, Kind::WrongType, key, rule, "write { name = ..., listen = ..., metrics = ... }"));
    };
    node_of(&Section::open(region.origin, key, table, &NODE)?)
}

/// Reads the keys that voters and standby nodes have in common.
pub(super) fn node_of(section: &Section) -> Result<NodeSpec, TopologyError> {
    let name = section.required_text("name")?;
    section.check_name("name", name)?;
    let advertise = section.text("advertise")?;
    if let Some(text) = advertise
        && !super::is_address(text)
    {
        let rule = format!("is not an address{}", echo(text));
        return Err(section.error(Kind::BadValue, "advertise", rule, "write HOST:PORT, as others dial it"));
    }
    let listen = section.address("listen")?.ok_or_else(|| section.missing("listen"))?;
    if listen.ip().is_unspecified() && advertise.is_none() {
        let rule = format!("listens on {}, which nobody can dial", listen.ip());
        return Err(section.error(Kind::BadValue, "listen", rule, "add advertise = \"HOST:PORT\", or name the host's address"));
    }
    Ok(NodeSpec { name: name.to_owned(), listen, advertise: advertise.map(str::to_owned), metrics: section.address("metrics")? })
}

fn volumes(top: &Section, defaults: Defaults) -> Result<Vec<VolumeSpec>, TopologyError> {
    let missing = || top.error(Kind::MissingKey, "volume", "is missing", "declare one, as [volume.NAME]");
    let named = top.named("volume")?.ok_or_else(missing)?;
    let names: Vec<&str> = named.names().collect();
    if names.is_empty() {
        return Err(missing());
    }
    if names.len() > VOLUMES_MAX {
        let rule = format!("has {} volumes; a deployment has at most {VOLUMES_MAX}", names.len());
        return Err(top.error(Kind::BadValue, "volume", rule, "move some to another deployment"));
    }
    names.iter().map(|name| volume(&named, name, defaults)).collect()
}

fn volume(volumes: &Section, name: &str, defaults: Defaults) -> Result<VolumeSpec, TopologyError> {
    let section = volumes.section(name, &VOLUME)?.expect("the name came from the table");
    let every = match section.section("full_sync", &FULL_SYNC)? {
        Some(full_sync) => full_sync.duration("every")?.unwrap_or(FULL_SYNC_EVERY),
        None => FULL_SYNC_EVERY,
    };
    if every < FULL_SYNC_EVERY_MIN {
        return Err(section.error(Kind::BadValue, "full_sync", "has `every` below 1s", "write 1s or more; 7d is usual"));
    }
    let declared_trash_days = trash_days(&section, defaults.trash_days)?;
    Ok(VolumeSpec {
        name: name.to_owned(),
        initial_primary: section.required_text("initial_primary")?.to_owned(),
        mirrors: mirrors(&section)?,
        targets: targets(&section)?,
        full_sync_every: every,
        scrub: super::scrub::parse(&section)?,
        block_size: block_size(&section)?,
        compression: compression(&section)?,
        encryption: encryption(&section)?,
        trash_days: declared_trash_days.unwrap_or(crate::trash::DEFAULT_TRASH_DAYS),
        declares_trash_days: declared_trash_days.is_some(),
        witness: fencing::witness(&section, defaults.is_by_witness)?,
        backup: keeping::backup(&section)?,
        audit: keeping::audit(&section)?,
        delete_protection: section.boolean("delete_protection")?.unwrap_or(false),
    })
}

fn mirrors(volume: &Section) -> Result<Vec<MirrorSpec>, TopologyError> {
    let Some(named) = volume.named("mirrors")? else { return Ok(Vec::new()) };
    let read = |name: &str| {
        let mirror = named.section(name, &MIRROR)?.expect("the name came from the table");
        let (rpo_metadata, rpo_data) = (mirror.duration("rpo_metadata")?, mirror.duration("rpo_data")?);
        Ok(MirrorSpec { region: name.to_owned(), rpo_metadata, rpo_data })
    };
    named.names().map(read).collect()
}

fn targets(volume: &Section) -> Result<Vec<TargetSpec>, TopologyError> {
    let Some(named) = volume.named("targets")? else { return Ok(Vec::new()) };
    let read = |name: &str| {
        let target = named.section(name, &TARGET)?.expect("the name came from the table");
        Ok(TargetSpec { region: name.to_owned(), rpo_data: target.duration("rpo_data")? })
    };
    named.names().map(read).collect()
}

fn block_size(volume: &Section) -> Result<u32, TopologyError> {
    let size = volume.size("block_size")?.unwrap_or(BLOCK_SIZE).0;
    match u32::try_from(size) {
        Ok(size) if size.is_power_of_two() && (MIN_BLOCK_SIZE..=MAX_BLOCK_SIZE).contains(&size) => Ok(size),
        _ => {
            let mend = "write a power of two from 64KiB to 16MiB; 4MiB is usual";
            Err(volume.error(Kind::BadValue, "block_size", format!("is {size} bytes"), mend))
        }
    }
}

fn compression(volume: &Section) -> Result<Compression, TopologyError> {
    let Some(name) = volume.text("compression")? else { return Ok(Compression::None) };
    Compression::named(name).ok_or_else(|| {
        let near = nearest(name, Compression::ALL.map(Compression::name));
        let mend =
            near.map_or_else(|| "write \"lz4\", \"zstd\" or \"none\"".to_owned(), |near| format!("did you mean {near:?}?"));
        volume.error(Kind::BadValue, "compression", format!("is not a compression method{}", echo(name)), mend)
    })
}

fn packing(top: &Section) -> Result<Vec<(String, bool)>, TopologyError> {
    let Some(volumes) = top.named("volume")? else { return Ok(Vec::new()) };
    let mut declared = Vec::new();
    for name in volumes.names() {
        let section = volumes.section(name, &VOLUME)?.expect("the name came from the table");
        declared.extend(section.boolean("packing")?.map(|packing| (name.to_owned(), packing)));
    }
    Ok(declared)
}

fn encryption(volume: &Section) -> Result<Option<EncryptionSpec>, TopologyError> {
    let Some(encryption) = volume.section("encryption", &ENCRYPTION)? else { return Ok(None) };
    let key = encryption.section("key", &KEY)?.ok_or_else(|| encryption.missing("key"))?;
    Ok(Some(EncryptionSpec { key_file: Some(key.required_text("file")?.into()) }))
}
