//! Finds the topology that a command uses, and the directory of its world.

use crate::error::{CliError, io_error};
use crate::world::dir::DEFAULT_DIR;
use crate::world::record::WorldRecord;
use crate::world::{WorldDir, hosts, tls};
use farshore_console::observe::Observer;
use farshore_types::topology::{RegionSpec, Topology, VolumeSpec, nearest};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Two regions on one machine: the repository's own topology.
pub const DEFAULT_TOPOLOGY: &str = include_str!("../../topology.toml");
/// A third region for tests, which has only a bucket.
#[cfg(test)]
pub const DATA_REGION: &str = include_str!("../../types/src/topology/data-region.toml");
const HERE: &str = "topology.toml";
const SYSTEM: &str = "/etc/farshore/topology.toml";

/// `--topology`, `--dir` and `--token`, on every verb that needs a world.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct WorldArgs {
    /// The file that declares regions, nodes and buckets [default: ./topology.toml, /etc/farshore/topology.toml, a built-in one]
    #[arg(long, env = "FARSHORE_TOPOLOGY", value_name = "FILE")]
    pub topology: Option<PathBuf>,
    /// The directory with the data and logs of all local processes [default: `data_dir` of the topology, ./.farshore]
    #[arg(long, env = "FARSHORE_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The file of `farshore token create`, or an operator's [default: the operator's in that directory]
    #[arg(long, env = "FARSHORE_TOKEN", value_name = "FILE", hide_env_values = true)]
    pub token: Option<PathBuf>,
}

/// A topology with the directory of its world.
#[derive(Clone, Debug)]
pub struct World {
    pub topology: Topology,
    pub dir: WorldDir,
    /// The file of `--token`.
    pub token: Option<PathBuf>,
    /// Read when it is first needed, because `up` may have to make it.
    identity: Arc<OnceLock<Identity>>,
}

impl WorldArgs {
    /// The declared topology, which `up` and `apply` compare with what runs. Without a topology file, an existing world's recorded
    /// topology is used, or else the built-in one.
    pub fn declared(&self) -> Result<World, CliError> {
        let (file, dir) = self.found()?;
        let topology = match (file, WorldRecord::load(&dir)?) {
            (Some(mut topology), Some(record)) => {
                record.number(&mut topology);
                topology
            }
            (Some(topology), None) => topology,
            (None, Some(record)) => record.declared(&dir)?,
            (None, None) => Topology::parse(DEFAULT_TOPOLOGY, "built-in topology")?,
        };
        Ok(World::new(topology, dir, self.token.clone()))
    }

    /// The declared topology for a command that changes a running world. With several hosts, first reads the world's state from its
    /// clusters.
    pub async fn to_change(&self) -> Result<World, CliError> {
        let mut world = self.declared()?;
        if hosts::adopt(&mut world).await? {
            return Ok(world);
        }
        Err(CliError::failed(
            "no node has a volume yet",
            "start the nodes on their hosts; `farshore apply` then founds the world",
        ))
    }

    /// The topology file, if there is one, and the directory of its world.
    fn found(&self) -> Result<(Option<Topology>, WorldDir), CliError> {
        let topology = self.file().map(|path| read(&path)).transpose()?;
        let dir = self.dir_for(topology.as_ref());
        Ok((topology, dir))
    }

    /// The world that a command talks to. If only `--dir` is given, the topology recorded there is used, even if the current
    /// directory has a topology file.
    pub fn running(&self) -> Result<World, CliError> {
        if let (None, Some(dir)) = (&self.topology, &self.dir) {
            let dir = WorldDir::new(dir);
            // The record on one of several hosts may be outdated.
            if let Some(record) = WorldRecord::load(&dir)?.filter(|record| !record.has_hosts()) {
                return Ok(World::new(record.declared(&dir)?, dir, self.token.clone()));
            }
        }
        self.declared()
    }

    /// The directory alone, for `down`.
    pub fn directory(&self) -> Result<WorldDir, CliError> {
        match &self.dir {
            Some(dir) => Ok(WorldDir::new(dir)),
            None => Ok(self.found()?.1),
        }
    }

    /// The topology file, if there is one.
    pub fn file(&self) -> Option<PathBuf> {
        let usual = || [HERE, SYSTEM].iter().map(PathBuf::from).find(|path| path.is_file());
        self.topology.clone().or_else(usual)
    }

    fn dir_for(&self, topology: Option<&Topology>) -> WorldDir {
        let declared = || topology.and_then(|topology| Some(topology.base_dir().join(topology.data_dir.as_ref()?)));
        // If the current directory has no world, one beside the topology file is used, so that commands find it from anywhere.
        let beside = || {
            let beside = topology?.base_dir().join(DEFAULT_DIR);
            (!WorldDir::new(DEFAULT_DIR).exists() && WorldDir::new(&beside).exists()).then_some(beside)
        };
        WorldDir::new(self.dir.clone().or_else(declared).or_else(beside).unwrap_or_else(|| DEFAULT_DIR.into()))
    }
}

fn read(path: &Path) -> Result<Topology, CliError> {
    let text = crate::input::text(path).map_err(|error| {
        let error = io_error("read the topology", path, &error);
        CliError::usage(error.what, "name it with --topology or $FARSHORE_TOPOLOGY")
    })?;
    Ok(Topology::parse(&text, path)?)
}

impl World {
    pub fn new(topology: Topology, dir: WorldDir, token: Option<PathBuf>) -> World {
        World { topology, dir, token, identity: Arc::default() }
    }

    pub fn with_identity(self, identity: Identity) -> World {
        World { identity: Arc::new(identity.into()), ..self }
    }

    /// Returns the identity that this process presents to nodes.
    pub fn identity(&self) -> Result<Identity, CliError> {
        if let Some(identity) = self.identity.get() {
            return Ok(identity.clone());
        }
        let identity = tls::of_command(&self.dir, &self.topology, self.token.as_deref())?;
        Ok(self.identity.get_or_init(|| identity).clone())
    }

    /// The file of `--token`, as it is now.
    pub fn token_file(&self) -> Result<Option<TokenFile>, CliError> {
        self.token.as_deref().map(TokenFile::read).transpose().map_err(tls::unusable_token)
    }

    /// A client for operators' calls, each of which may take as long as `deadline`.
    pub fn admin(&self, deadline: Duration) -> Result<AdminClient, CliError> {
        Ok(AdminClient::new(self.identity()?, self.volume(None)?.name.clone(), deadline))
    }

    /// The volume of this name; `None` means the only one.
    pub fn volume(&self, name: Option<&str>) -> Result<&VolumeSpec, CliError> {
        let volumes = self.topology.volumes();
        let Some(name) = name else { return Ok(volumes.first().expect("every topology has a volume")) };
        if name.starts_with(crate::remote::SCHEME) {
            return Err(CliError::usage(
                "only `mount` and `worker` take a volume's URL",
                "name the volume, and the topology with --topology",
            ));
        }
        self.topology.volume(name).ok_or_else(|| {
            let names: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
            unknown("volume", name, &names, &self.topology)
        })
    }

    /// An observer that asks the nodes about the volume of this name; `None` means the only one.
    pub fn observer(&self, volume: Option<&str>) -> Result<Observer, CliError> {
        let volume = self.volume(volume)?.name.clone();
        Ok(Observer::new(self.identity()?, self.topology.clone(), volume))
    }

    /// Refuses a region that is not declared.
    pub fn region(&self, name: &str) -> Result<&RegionSpec, CliError> {
        self.topology.region(name).ok_or_else(|| {
            let names: Vec<&str> = self.topology.regions().iter().map(|region| region.name.as_str()).collect();
            unknown("region", name, &names, &self.topology)
        })
    }

    /// The region of this name; `None` means all.
    pub fn regions(&self, name: Option<&str>) -> Result<Vec<&RegionSpec>, CliError> {
        match name {
            Some(name) => Ok(vec![self.region(name)?]),
            None => Ok(self.topology.regions().iter().collect()),
        }
    }
}

fn unknown(kind: &str, name: &str, names: &[&str], topology: &Topology) -> CliError {
    let mend = match nearest(name, names.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("it declares: {}", names.join(", ")),
    };
    CliError::usage(format!("{} declares no {kind} {name:?}", topology.origin.display()), mend)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(topology: Option<&Path>, dir: Option<&Path>) -> WorldArgs {
        WorldArgs { topology: topology.map(Path::to_owned), dir: dir.map(Path::to_owned), token: None }
    }

    #[test]
    fn a_directory_named_alone_is_taken_at_its_own_word() {
        let temp = tempfile::tempdir().unwrap();
        let dir = WorldDir::new(temp.path());
        let text = DEFAULT_TOPOLOGY.replace("name = \"demo\"", "name = \"mine\"");
        let topology = Topology::parse(&text, "t").unwrap();
        WorldRecord::draw(&topology, Default::default).save(&dir).unwrap();
        assert_eq!(args(None, Some(temp.path())).running().unwrap().topology.name, "mine");
        let file = temp.path().join("other.toml");
        std::fs::write(&file, DEFAULT_TOPOLOGY).unwrap();
        assert_eq!(args(Some(&file), Some(temp.path())).running().unwrap().topology.name, "demo");
    }

    #[test]
    fn what_is_not_declared_is_refused_with_the_nearest() {
        let temp = tempfile::tempdir().unwrap();
        let world = args(None, Some(temp.path())).declared().unwrap();
        assert_eq!(world.volume(None).unwrap().name, "demo");
        assert!(world.volume(Some("dem")).unwrap_err().mend.contains("\"demo\""));
        assert!(world.region("us-eats").unwrap_err().mend.contains("us-east"));
        assert!(world.volume(Some("farshore://h:1/v")).unwrap_err().what.contains("only `mount`"));
        let missing = args(Some(Path::new("/nonexistent/t.toml")), None).declared().unwrap_err();
        assert_eq!(missing.exit, 2);
    }

    #[test]
    fn the_topology_s_data_dir_starts_at_its_file() {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("t.toml");
        std::fs::write(&file, DEFAULT_TOPOLOGY.replace("format = 1", "format = 1\ndata_dir = \"./data\"")).unwrap();
        assert_eq!(args(Some(&file), None).declared().unwrap().dir.root(), temp.path().join("./data"));
    }
}
