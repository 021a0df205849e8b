//! A running world, found by its directory: the topology that it uses, and the keys of its buckets.

use crate::error::BenchError;
use farshore_client::{ClientConfig, ClusterEndpoints, RegionBucket, Volume};
use farshore_objects::Credentials;
use farshore_types::topology::{self, Topology, VolumeSpec};
use farshore_types::{Attr, Ino, LogIndex, NewNode, Op, Reply};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::tls::Identity;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The longest wait for a node to report the primary.
const DEADLINE: Duration = Duration::from_secs(2);

/// Options that select the world, for every command that needs one.
#[derive(Debug, clap::Args)]
pub struct WorldArgs {
    /// The world's directory, as given to `farshore up`
    #[arg(long)]
    dir: PathBuf,
    /// The volume [default: the first one in the topology]
    #[arg(long)]
    volume: Option<String>,
}

pub struct World {
    identity: Identity,
    dir: PathBuf,
    topology: Topology,
    volume: VolumeSpec,
    /// The region that was primary when the world was opened.
    primary: String,
}

/// The needed fields of a process's file in the world's directory.
#[derive(serde::Deserialize)]
struct PidFile {
    pid: u32,
    verb: Vec<String>,
}

impl WorldArgs {
    /// Opens a running world and asks its nodes which region is primary.
    pub async fn open(&self) -> Result<World, BenchError> {
        let (topology, volume) = self.declared()?;
        let nodes: Vec<String> = topology.nodes().map(|place| place.node.address()).collect();
        let identity = Identity::of_token_file(&self.dir.join("tls/operator.token"));
        let identity = identity.map_err(|error| BenchError::new("read the token", error))?;
        let primary = AdminClient::new(identity.clone(), volume.name.clone(), DEADLINE).primary(&nodes, None).await;
        let primary = primary.map_err(|error| BenchError::new("find the primary", error))?;
        Ok(World { identity, dir: self.dir.clone(), topology, volume, primary })
    }

    fn declared(&self) -> Result<(Topology, VolumeSpec), BenchError> {
        let path = self.dir.join("topology.toml");
        let failed = |why: String| BenchError::new(format!("read {}", path.display()), why);
        let text = std::fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?;
        let topology = Topology::parse(&text, &path).map_err(|error| failed(error.to_string()))?;
        let volume = match &self.volume {
            Some(name) => topology.volume(name),
            None => topology.volumes().first(),
        };
        let volume = volume.ok_or_else(|| failed("it declares no such volume".to_owned()))?.clone();
        Ok((topology, volume))
    }
}

impl World {
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A client whose calls may each take as long as `deadline`.
    pub fn admin(&self, deadline: Duration) -> AdminClient {
        AdminClient::new(self.identity.clone(), self.volume_name(), deadline)
    }

    pub fn volume_name(&self) -> &str {
        &self.volume.name
    }

    /// The metadata nodes of the primary.
    pub fn primary_nodes(&self) -> Vec<String> {
        self.nodes(&self.primary)
    }

    /// The addresses at which the primary's nodes serve metrics.
    pub fn primary_metrics(&self) -> Vec<String> {
        let region = self.topology.region(&self.primary);
        let nodes = region.into_iter().flat_map(|region| &region.nodes);
        nodes.filter_map(|node| node.metrics.map(|address| address.to_string())).collect()
    }

    /// The metadata nodes of every region.
    pub fn all_nodes(&self) -> Vec<String> {
        self.topology.regions().iter().flat_map(|region| self.nodes(&region.name)).collect()
    }

    /// The world's processes on this machine: their roles and pids.
    pub fn processes(&self) -> Vec<(String, u32)> {
        let files = std::fs::read_dir(self.dir.join("pids")).into_iter().flatten().flatten();
        let read = |path: PathBuf| {
            let text = std::fs::read_to_string(path).ok()?;
            let PidFile { pid, verb } = serde_json::from_str(&text).ok()?;
            Some((verb.into_iter().next()?, pid))
        };
        files.filter_map(|file| read(file.path())).collect()
    }

    /// The first mirror's region and its metadata nodes.
    pub fn mirror(&self) -> Result<(String, Vec<String>), BenchError> {
        let mirror = self.topology.clusters().find(|region| region.name != self.primary);
        let mirror = mirror.ok_or_else(|| BenchError::new("find the mirror", "the volume has none"))?;
        Ok((mirror.name.clone(), self.nodes(&mirror.name)))
    }

    fn nodes(&self, region: &str) -> Vec<String> {
        self.topology.region(region).map(|region| region.nodes.iter().map(|node| node.address()).collect()).unwrap_or_default()
    }

    /// Connects a client to the primary. It does not copy blocks.
    pub async fn connect(&self) -> Result<Arc<Volume>, BenchError> {
        let failed = |why: String| BenchError::new(format!("connect to {}", self.volume.name), why);
        let mut clusters = Vec::new();
        let mut buckets = Vec::new();
        for region in self.topology.regions() {
            clusters.push(ClusterEndpoints { region: region.name.clone(), nodes: self.nodes(&region.name) });
            let keys = match &region.bucket.credentials {
                topology::Credentials::Generated => Credentials::from_file(&secret(&self.dir, &region.name)),
                topology::Credentials::File(path) => {
                    Credentials::from_file(&farshore_objects::key_file(self.topology.base_dir(), path))
                }
                topology::Credentials::Env(prefix) => Credentials::from_env(prefix),
                topology::Credentials::Chain | topology::Credentials::Token(_) | topology::Credentials::None => {
                    Ok(Credentials::chain())
                }
            };
            let keys = keys.map_err(|error| failed(error.to_string()))?;
            buckets.push(RegionBucket { region: region.name.clone(), url: region.bucket.url.clone(), credentials: Some(keys) });
        }
        let mut config = ClientConfig::new(self.identity.clone(), &self.volume.name, &self.primary, clusters, buckets);
        config.background_jobs = false;
        config.options = "bench".to_owned();
        Volume::connect(config).await.map_err(|error| failed(error.to_string()))
    }
}

fn secret(dir: &Path, region: &str) -> PathBuf {
    dir.join("secrets").join(format!("{region}.json"))
}

/// Creates a file or directory. Returns its attributes and the index of its entry.
pub async fn make(volume: &Volume, parent: Ino, name: String, node: NewNode) -> Result<(Attr, LogIndex), BenchError> {
    let failed = |why: String| BenchError::new("create a name", why);
    let op = Op::Make { parent, name: name.into_bytes(), node, mode: 0o755, uid: 0, gid: 0 };
    match volume.session().call(op).await.map_err(|error| failed(error.to_string()))? {
        (Reply::Attr(attr), index) => Ok((attr, index)),
        (other, _) => Err(failed(format!("unexpected answer {other:?}"))),
    }
}

/// Creates a directory for each caller, in a new common directory.
pub async fn directories(volume: &Volume, count: usize) -> Result<Vec<Ino>, BenchError> {
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    let (top, _) = make(volume, Ino::ROOT, format!("bench-{stamp}"), NewNode::Directory).await?;
    let made = (0..count).map(|number| make(volume, top.ino, format!("caller-{number}"), NewNode::Directory));
    let made = futures::future::try_join_all(made).await?;
    Ok(made.into_iter().map(|(attr, _)| attr.ino).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_world_is_found_by_its_directory() {
        let temp = tempfile::tempdir().unwrap();
        let args = |volume: Option<&str>| WorldArgs { dir: temp.path().to_owned(), volume: volume.map(str::to_owned) };
        assert!(args(None).declared().is_err(), "no world is no world");
        std::fs::write(temp.path().join("topology.toml"), include_str!("../../../topology.toml")).unwrap();
        let (topology, volume) = args(None).declared().unwrap();
        let world = World {
            identity: Identity::sample(farshore_wire::tls::Holder::Operator),
            dir: temp.path().to_owned(),
            topology,
            volume,
            primary: "us-east".to_owned(),
        };
        assert_eq!((world.volume_name(), world.primary_nodes().len()), ("demo", 3));
        let (region, nodes) = world.mirror().unwrap();
        assert_eq!((region.as_str(), nodes.len()), ("eu-west", 3));
        assert!(args(Some("dem")).declared().is_err());
    }
}
