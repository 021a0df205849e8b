//! The flags that say where a deployment is.

use crate::terminal;
use crate::world::{registry, supervisor};
use farshore_control::doctor::Preflight;
use farshore_control::internal::deployment::dir::DEFAULT_DIR;
use farshore_control::keys::KeyFile;
use farshore_control::{Directory, Location};
use std::path::PathBuf;

/// `--topology`, `--dir` and `--token`, on every verb that needs a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct DeploymentArgs {
    /// The file that declares regions, nodes and buckets [default: ./topology.toml, /etc/farshore/topology.toml, the one that `format` has made for the volume, a built-in one]
    #[arg(long, env = "FARSHORE_TOPOLOGY", value_name = "FILE")]
    pub topology: Option<PathBuf>,
    /// The directory with the data and logs of all local processes [default: `data_dir` of the topology, ./.farshore]
    #[arg(long, env = "FARSHORE_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The file of `farshore token create`, or an operator's [default: the operator's in that directory]
    #[arg(long, env = "FARSHORE_TOKEN", value_name = "FILE", hide_env_values = true)]
    pub token: Option<PathBuf>,
}

impl DeploymentArgs {
    /// Whether neither a flag, a variable, a topology file nor the current directory names a deployment.
    pub fn names_nothing(&self) -> bool {
        *self == DeploymentArgs::default() && Location::default().file().is_none() && !Directory::new(DEFAULT_DIR).exists()
    }

    /// The location, whose operations show their progress on the terminal.
    pub fn location(&self) -> Location {
        self.location_for(false)
    }

    /// With `json`, operations show neither their tasks nor their steps, because a program reads the output.
    pub fn location_for(&self, json: bool) -> Location {
        let (topology, dir, token) = match registry::chosen().filter(|_| *self == DeploymentArgs::default()) {
            Some(entry) => (Some(entry.topology.clone()), Some(entry.dir.clone()), None),
            None => (self.topology.clone(), self.dir.clone(), self.token.clone()),
        };
        Location { topology, dir, token, context: terminal::context(json), supervisor: Some(supervisor::local()) }
    }
}

/// The arguments of a verb that works on one volume and can print JSON.
#[derive(Debug, clap::Args)]
pub struct VolumeArgs {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// `--no-doctor`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PreflightArgs {
    /// Do not check the buckets first, as `farshore doctor` does
    #[arg(long)]
    no_doctor: bool,
}

impl PreflightArgs {
    pub fn get(self) -> Preflight {
        if self.no_doctor { Preflight::Skip } else { Preflight::Run }
    }
}

/// `--encrypt-rsa-key`, on the verbs that read or write the content of files.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyArgs {
    /// The RSA key of an encrypted volume; its passphrase is in $FARSHORE_RSA_PASSPHRASE [default: $FARSHORE_ENCRYPT_RSA_KEY, the topology's]
    #[arg(long, value_name = "FILE")]
    pub encrypt_rsa_key: Option<PathBuf>,
}

impl KeyArgs {
    pub fn file(&self) -> Option<KeyFile> {
        self.encrypt_rsa_key.as_ref().map(KeyFile::new)
    }
}
