//! A deployment: its topology, its directory on this machine, and the identity with which this process talks to its nodes.

pub mod dir;
pub(crate) mod edit;
pub mod exposed;
mod former_buckets;
mod location;
mod node_steps;
pub mod record;
mod remote;
pub mod running;
pub mod secrets;
pub mod steps;
pub mod storage;
pub mod tls;

pub use dir::Directory;
pub(crate) use dir::DirectoryLock;
pub use edit::rewritten;
pub use farshore_client::internal::connecting::{HintFile, SCHEME};
pub use location::Location;

use crate::supervisor::Supervisor;
use crate::{Context, Error};
use farshore_types::topology::{NodeInRegion, RegionSpec, Topology, VolumeSpec, nearest};
use farshore_types::zone::ZoneId;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Two regions on one machine: the repository's own topology.
pub const DEFAULT_TOPOLOGY: &str = include_str!("../../../topology.toml");
/// The origin of that topology where it stands in for a file.
const BUILT_IN: &str = "built-in topology";
/// A third region for tests, which has only a bucket.
#[cfg(test)]
pub const DATA_REGION: &str = include_str!("../../../base/types/src/topology/data-region.toml");

/// A deployment as one caller sees it. Its methods are the operations of this library. A clone is cheap enough to make one for each operation.
#[derive(Clone, Debug)]
pub struct Deployment {
    pub topology: Topology,
    pub dir: Directory,
    /// The token file that the caller has named.
    pub token: Option<PathBuf>,
    pub context: Context,
    /// Starts and stops the processes on this machine. Without one, an operation that needs to do so is refused.
    pub supervisor: Option<Arc<dyn Supervisor>>,
    /// The file from which [`Location::declared`] has read the topology. A change of the regions is written to it.
    pub(crate) file: Option<PathBuf>,
    /// Read when it is first needed, because `up` may have to make it.
    pub(crate) identity: Arc<OnceLock<Identity>>,
    /// The RSA key that the caller has named.
    pub(crate) encryption_key: Option<farshore_codec::KeyFile>,
    /// The keyring of the volume that is being made; `None`: a new one.
    pub(crate) keyring: Option<farshore_types::Keyring>,
    /// The zone whose group gets the operator's calls.
    pub(crate) zone: ZoneId,
    pub(crate) searches: crate::caller::Searches,
    /// Present if a token was all that named the deployment.
    pub(crate) hints: Option<HintFile>,
}

impl Deployment {
    pub fn new(topology: Topology, dir: Directory, token: Option<PathBuf>) -> Deployment {
        Deployment {
            topology,
            dir,
            token,
            context: Context::default(),
            supervisor: None,
            file: None,
            identity: Arc::default(),
            encryption_key: None,
            keyring: None,
            zone: ZoneId::FIRST,
            searches: Arc::default(),
            hints: None,
        }
    }

    /// The same deployment, for operations with another timeout or callback.
    pub fn with_context(self, context: Context) -> Deployment {
        Deployment { context, ..self }
    }

    /// The same deployment, whose encrypted volume begins with this keyring.
    #[doc(hidden)]
    pub fn with_keyring(self, keyring: Option<farshore_types::Keyring>) -> Deployment {
        Deployment { keyring, ..self }
    }

    #[doc(hidden)]
    pub fn with_identity(self, identity: Identity) -> Deployment {
        Deployment { identity: Arc::new(identity.into()), ..self }
    }

    /// Writes a changed topology to the deployment's file, if it has one, and notes the file's name followed by `change`.
    pub(crate) fn write_topology(&self, text: &str, change: &str) -> Result<(), Error> {
        let Some(file) = self.file.as_ref().filter(|_| text != self.topology.text) else { return Ok(()) };
        farshore_disk::rewrite_durably(file, text.as_bytes(), 0o644).map_err(|error| crate::io_error("write", file, &error))?;
        self.context.note(&format!("{} {change}", file.display()));
        Ok(())
    }

    /// Returns the identity that this process presents to nodes.
    #[doc(hidden)]
    pub fn identity(&self) -> Result<Identity, Error> {
        if let Some(identity) = self.identity.get() {
            return Ok(identity.clone());
        }
        let identity = tls::of_command(&self.dir, &self.topology, self.token.as_deref())?;
        Ok(self.identity.get_or_init(|| identity).clone())
    }

    /// The file of `--token`, as it is now.
    #[doc(hidden)]
    pub fn token_file(&self) -> Result<Option<TokenFile>, Error> {
        self.token.as_deref().map(TokenFile::read).transpose().map_err(tls::unusable_token)
    }

    /// A client for calls to single nodes, each of which may take as long as `deadline`.
    #[doc(hidden)]
    pub fn admin(&self, deadline: Duration) -> Result<AdminClient, Error> {
        Ok(AdminClient::new(self.identity()?, self.group_name()?, deadline))
    }

    /// The volume of this name; `None` means the only one.
    pub fn volume(&self, name: Option<&str>) -> Result<&VolumeSpec, Error> {
        let volumes = self.topology.volumes();
        let Some(name) = name else { return Ok(volumes.first().expect("every topology has a volume")) };
        if name.starts_with(SCHEME) {
            return Err(Error::invalid(
                "this command takes no URL of a volume",
                "name the volume, and the topology with --topology",
            ));
        }
        self.check_found(name)?;
        self.topology.volume(name).ok_or_else(|| {
            let names: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
            unknown("volume", name, &names, &self.topology)
        })
    }

    /// Refuses an unknown volume if neither a topology nor a deployment was found. The names of the built-in topology would mislead then.
    pub(crate) fn check_found(&self, volume: &str) -> Result<(), Error> {
        if self.topology.volume(volume).is_some() || self.topology.origin.as_os_str() != BUILT_IN || self.dir.exists() {
            return Ok(());
        }
        let fix = "check the name, or say where it is with --topology, --dir or a client's --token; \
                   `farshore format VOLUME --bucket URL` makes a new one";
        Err(Error::invalid(format!("no deployment with a volume {volume:?} was found"), fix))
    }

    /// The same deployment with only the volume of this name and its regions; `None` means the first. Each operation that takes no volume's
    /// name then works on that volume.
    pub fn for_volume(&self, name: Option<&str>) -> Result<Deployment, Error> {
        let topology = self.topology.only(&self.volume(name)?.name).expect("the volume is declared");
        Ok(Deployment { topology, ..self.clone() })
    }

    /// Refuses a region that is not declared.
    pub fn region(&self, name: &str) -> Result<&RegionSpec, Error> {
        self.topology.region(name).ok_or_else(|| {
            let names: Vec<&str> = self.topology.regions().iter().map(|region| region.name.as_str()).collect();
            unknown("region", name, &names, &self.topology)
        })
    }

    /// The topology's node of this name. The error suggests a similar name.
    pub fn node(&self, name: &str) -> Result<NodeInRegion<'_>, Error> {
        self.topology.node(name).ok_or_else(|| {
            let near = nearest(name, self.topology.declared_nodes().map(|member| member.node.name.as_str()));
            let fix = near.map_or_else(|| "see `nodes` in the topology".to_owned(), |near| format!("did you mean {near:?}?"));
            Error::invalid(format!("the topology has no node {name:?}"), fix)
        })
    }

    /// The region of this name; `None` means all.
    pub fn regions(&self, name: Option<&str>) -> Result<Vec<&RegionSpec>, Error> {
        match name {
            Some(name) => Ok(vec![self.region(name)?]),
            None => Ok(self.topology.regions().iter().collect()),
        }
    }
}

fn unknown(kind: &str, name: &str, names: &[&str], topology: &Topology) -> Error {
    let fix = match nearest(name, names.iter().copied()) {
        Some(near) => format!("did you mean {near:?}?"),
        None => format!("it declares: {}", names.join(", ")),
    };
    Error::invalid(format!("{} declares no {kind} {name:?}", topology.origin.display()), fix)
}
