//! A running world, found by its directory. The libraries read its topology and connect to it.

use crate::error::BenchError;
use farshore_client::Volume;
use farshore_control::internal::connect;
use farshore_control::internal::deployment::tls;
use farshore_control::{Deployment, Location};
use farshore_primary::grpc::GrpcTransport;
use farshore_types::topology::VolumeSpec;
use farshore_types::{Attr, Ino, LogIndex, NewNode, Op, Reply};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::tls::Identity;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long the nodes are asked again if none reports the primary.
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
    deployment: Deployment,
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
        let (deployment, volume) = self.declared()?;
        let identity = deployment.identity().map_err(|error| BenchError::new("read the token", error))?;
        let primary = connect::primary(&deployment, &volume, DEADLINE).await;
        let primary = primary.map_err(|error| BenchError::new("find the primary", error))?;
        Ok(World { identity, deployment, volume, primary })
    }

    fn declared(&self) -> Result<(Deployment, VolumeSpec), BenchError> {
        let location =
            Location { topology: Some(self.dir.join("topology.toml")), dir: Some(self.dir.clone()), ..Location::default() };
        let failed = |error| BenchError::new(format!("open {}", self.dir.display()), error);
        let deployment = location.declared().map_err(failed)?;
        let volume = deployment.volume(self.volume.as_deref()).map_err(failed)?.clone();
        Ok((deployment, volume))
    }
}

impl World {
    pub fn dir(&self) -> &Path {
        self.deployment.dir.root()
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
        let region = self.deployment.topology.region(&self.primary);
        let nodes = region.into_iter().flat_map(|region| &region.nodes);
        nodes.filter_map(|node| node.metrics.map(|address| address.to_string())).collect()
    }

    /// The metadata nodes of every region.
    pub fn all_nodes(&self) -> Vec<String> {
        self.deployment.topology.regions().iter().flat_map(|region| self.nodes(&region.name)).collect()
    }

    /// The world's processes on this machine: their roles and pids.
    pub fn processes(&self) -> Vec<(String, u32)> {
        let files = std::fs::read_dir(self.dir().join("pids")).into_iter().flatten().flatten();
        let read = |path: PathBuf| {
            let text = std::fs::read_to_string(path).ok()?;
            let PidFile { pid, verb } = serde_json::from_str(&text).ok()?;
            Some((verb.into_iter().next()?, pid))
        };
        files.filter_map(|file| read(file.path())).collect()
    }

    /// The first mirror's region and its metadata nodes.
    pub fn mirror(&self) -> Result<(String, Vec<String>), BenchError> {
        let mirror = self.deployment.topology.clusters().find(|region| region.name != self.primary);
        let mirror = mirror.ok_or_else(|| BenchError::new("find the mirror", "the volume has none"))?;
        Ok((mirror.name.clone(), self.nodes(&mirror.name)))
    }

    fn nodes(&self, region: &str) -> Vec<String> {
        self.deployment
            .topology
            .region(region)
            .map(|region| region.nodes.iter().map(|node| node.address()).collect())
            .unwrap_or_default()
    }

    /// A transport with connections of its own, as a node of the primary has it.
    pub fn peer(&self) -> Result<GrpcTransport, BenchError> {
        let Deployment { dir, topology, .. } = &self.deployment;
        let identity = tls::of_node(dir, topology).map_err(|error| BenchError::new("read the nodes' key", error))?;
        let cluster = topology.region(&self.primary).and_then(|region| region.cluster).expect("the primary has a cluster");
        Ok(GrpcTransport::new(identity, self.volume.name.clone(), cluster))
    }

    /// Connects a client to the primary. It does not copy blocks.
    pub async fn connect(&self) -> Result<Arc<Volume>, BenchError> {
        let failed = |error| BenchError::new(format!("connect to {}", self.volume.name), error);
        let mut config = connect::beside(&self.deployment, &self.volume, &self.primary).map_err(failed)?;
        config.background_jobs = false;
        config.options = "bench".to_owned();
        // The loads measure the cluster, and not this process's memory.
        connect::connect(&self.deployment.context, config).await.map_err(failed).inspect(|volume| volume.set_metadata_cache(0))
    }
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
    directories_in(volume, count, &[0]).await
}

/// The same with the directories in these zones, by turns.
pub async fn directories_in(volume: &Volume, count: usize, zones: &[u16]) -> Result<Vec<Ino>, BenchError> {
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    let (top, _) = make(volume, Ino::ROOT, format!("bench-{stamp}"), NewNode::Directory).await?;
    let made = (0..count).zip(zones.iter().copied().cycle()).map(|(number, zone)| async move {
        let made = volume.make_directory_in(zone, top.ino, format!("caller-{number}").as_bytes(), 0o755, 0, 0).await;
        made.map(|attr| attr.ino).map_err(|error| BenchError::new("create a directory", error))
    });
    futures::future::try_join_all(made).await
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
        let (deployment, volume) = args(None).declared().unwrap();
        let world = World {
            identity: Identity::sample(farshore_wire::tls::Holder::Operator),
            deployment,
            volume,
            primary: "us-east".to_owned(),
        };
        assert_eq!((world.volume_name(), world.primary_nodes().len()), ("demo", 3));
        let (region, nodes) = world.mirror().unwrap();
        assert_eq!((region.as_str(), nodes.len()), ("eu-west", 3));
        assert!(args(Some("dem")).declared().is_err());
    }
}
