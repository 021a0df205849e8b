//! Finds the topology that an operation uses, and the directory of its deployment.

use super::dir::DEFAULT_DIR;
use super::record::Record;
use super::{BUILT_IN, DEFAULT_TOPOLOGY, Deployment, Directory};
use crate::supervisor::Supervisor;
use crate::{Context, Error, io_error};
use farshore_types::topology::Topology;
use farshore_wire::token::TokenFile;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const HERE: &str = "topology.toml";
const SYSTEM: &str = "/etc/farshore/topology.toml";

/// Where a deployment is. What is left out is looked for in the usual places.
#[derive(Clone, Debug, Default)]
pub struct Location {
    /// The topology file. The default is `./topology.toml`, then `/etc/farshore/topology.toml`, then a built-in one.
    pub topology: Option<PathBuf>,
    /// The deployment's directory on this machine. The default is `data_dir` of the topology, then `./.farshore`.
    pub dir: Option<PathBuf>,
    /// A token file. The default is the operator's in that directory.
    pub token: Option<PathBuf>,
    /// The context of the deployments that are found here.
    pub context: Context,
    /// Their supervisor, if the caller can start and stop processes on this machine.
    pub supervisor: Option<Arc<dyn Supervisor>>,
}

impl Location {
    /// The declared topology, which `up` and `apply` compare with what runs. Without a topology file, an existing deployment's recorded
    /// topology is used, or else the built-in one.
    pub fn declared(&self) -> Result<Deployment, Error> {
        let (file, dir) = self.found()?;
        let topology = match (file, Record::load(&dir)?) {
            (Some(mut topology), Some(record)) => {
                record.number(&mut topology);
                topology
            }
            (Some(topology), None) => topology,
            (None, Some(record)) => record.declared(&dir)?,
            (None, None) => Topology::parse(DEFAULT_TOPOLOGY, BUILT_IN)?,
        };
        Ok(Deployment { file: self.file(), ..self.open(topology, dir) })
    }

    /// The declared topology for a command that changes a running deployment. With several hosts, first reads the deployment's state from its
    /// clusters.
    pub async fn to_change(&self) -> Result<Deployment, Error> {
        self.declared()?.adopted().await
    }

    pub(super) fn open(&self, topology: Topology, dir: Directory) -> Deployment {
        let (context, supervisor) = (self.context.clone(), self.supervisor.clone());
        Deployment { context, supervisor, ..Deployment::new(topology, dir, self.token.clone()) }
    }

    /// The topology file, if there is one, and the directory of its deployment.
    fn found(&self) -> Result<(Option<Topology>, Directory), Error> {
        let topology = self.file().map(|path| read(&path)).transpose()?;
        let dir = self.dir_for(topology.as_ref());
        Ok((topology, dir))
    }

    /// The deployment that a command talks to. If only `--dir` is given, the topology recorded there is used, even if the current
    /// directory has a topology file.
    pub fn running(&self) -> Result<Deployment, Error> {
        if let (None, Some(dir)) = (&self.topology, &self.dir) {
            let dir = Directory::new(dir);
            // The record on one of several hosts may be outdated.
            if let Some(record) = Record::load(&dir)?.filter(|record| !record.has_hosts()) {
                return Ok(self.open(record.declared(&dir)?, dir));
            }
        }
        let found = self.declared()?;
        let is_foreign = |file: TokenFile| file.has_secret() || file.world != found.topology.name;
        if found.topology.origin.as_os_str() == BUILT_IN && found.token_file().is_ok_and(|file| file.is_some_and(is_foreign)) {
            let fix = "name the volume; if you have, this command also needs --topology, or one of the deployment's hosts";
            return Err(Error::invalid("no topology was found, and a token does not say which volume it is for", fix));
        }
        Ok(found)
    }

    /// The directory alone, for `down`.
    pub fn directory(&self) -> Result<Directory, Error> {
        match &self.dir {
            Some(dir) => Ok(Directory::new(dir)),
            None => Ok(self.found()?.1),
        }
    }

    /// The topology file, if there is one.
    pub fn file(&self) -> Option<PathBuf> {
        let usual = || [HERE, SYSTEM].iter().map(PathBuf::from).find(|path| path.is_file());
        self.topology.clone().or_else(usual)
    }

    fn dir_for(&self, topology: Option<&Topology>) -> Directory {
        let declared = || topology.and_then(|topology| Some(topology.base_dir().join(topology.data_dir.as_ref()?)));
        // If the current directory has no deployment, one beside the topology file is used, so that commands find it from anywhere.
        let beside = || {
            let beside = topology?.base_dir().join(DEFAULT_DIR);
            (!Directory::new(DEFAULT_DIR).exists() && Directory::new(&beside).exists()).then_some(beside)
        };
        Directory::new(self.dir.clone().or_else(declared).or_else(beside).unwrap_or_else(|| DEFAULT_DIR.into()))
    }
}

fn read(path: &Path) -> Result<Topology, Error> {
    let text = farshore_disk::text::read(path).map_err(|error| {
        let error = io_error("read the topology", path, &error);
        Error::invalid(error.what, "name it with --topology or $FARSHORE_TOPOLOGY")
    })?;
    Ok(Topology::parse(&text, path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(topology: Option<&Path>, dir: Option<&Path>) -> Location {
        Location { topology: topology.map(Path::to_owned), dir: dir.map(Path::to_owned), ..Location::default() }
    }

    #[test]
    fn a_directory_named_alone_is_taken_at_its_own_word() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Directory::new(temp.path());
        let text = DEFAULT_TOPOLOGY.replace("name = \"demo\"", "name = \"mine\"");
        let topology = Topology::parse(&text, "t").unwrap();
        Record::draw(&topology, Default::default).save(&dir).unwrap();
        assert_eq!(args(None, Some(temp.path())).running().unwrap().topology.name, "mine");
        let file = temp.path().join("other.toml");
        std::fs::write(&file, DEFAULT_TOPOLOGY).unwrap();
        assert_eq!(args(Some(&file), Some(temp.path())).running().unwrap().topology.name, "demo");
    }

    #[test]
    fn what_is_not_declared_is_refused_with_the_nearest() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = args(None, Some(temp.path())).declared().unwrap();
        assert_eq!(deployment.volume(None).unwrap().name, "demo");
        let nowhere = deployment.volume(Some("dem")).unwrap_err();
        assert!(nowhere.what.starts_with("no deployment") && !nowhere.fix.contains("demo"), "{nowhere}");
        let new = crate::volumes::NewVolume { name: "dem".to_owned(), ..Default::default() };
        assert_eq!(deployment.with_new_volume(&new).unwrap_err().what, nowhere.what);
        Record::draw(&deployment.topology, Default::default).save(&deployment.dir).unwrap();
        assert!(deployment.volume(Some("dem")).unwrap_err().fix.contains("\"demo\""));
        assert!(deployment.region("us-eats").unwrap_err().fix.contains("us-east"));
        assert!(deployment.volume(Some("farshore://h:1/v")).unwrap_err().what.contains("takes no URL"));
        let missing = args(Some(Path::new("/nonexistent/t.toml")), None).declared().unwrap_err();
        assert_eq!(missing.kind, crate::ErrorKind::Invalid);
    }

    #[test]
    fn the_topology_s_data_dir_starts_at_its_file() {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("t.toml");
        std::fs::write(&file, DEFAULT_TOPOLOGY.replace("format = 1", "format = 1\ndata_dir = \"./data\"")).unwrap();
        assert_eq!(args(Some(&file), None).declared().unwrap().dir.root(), temp.path().join("./data"));
    }
}
