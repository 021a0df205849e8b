//! The deployments that `format`, `load` and `node join` have made for this user, so that commands find them from any directory.
//!
//! An entry is only a hint: two paths, in a file below `$XDG_STATE_HOME`. It counts only if no flag, variable or file names a deployment, and
//! one whose deployment is gone is passed over.

use crate::deployment_args::DeploymentArgs;
use crate::error::CliError;
use crate::{files, log_file, place};
use clap::ArgMatches;
use farshore_control::internal::enrollment::Host;
use farshore_control::{Deployment, Location};
use farshore_objects::key_file;
use farshore_types::topology::Credentials;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The arguments that may have a volume's name.
const NAMING: [&str; 7] = ["volume", "path", "paths", "place", "source", "src", "dst"];
/// With one of these, `format` and `load` are about a deployment in the current directory.
const FOUNDING: [&str; 4] = ["bucket", "listen", "credentials", "access_key"];
/// These make or end a deployment in the current directory.
const ONLY_HERE: [&str; 5] = ["up", "down", "demo", "certificate", "join"];

#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub topology: PathBuf,
    pub dir: PathBuf,
}

/// The entry that this process's command uses.
static CHOSEN: OnceLock<Entry> = OnceLock::new();

fn directory() -> Option<PathBuf> {
    Some(log_file::state_dir()?.join("deployments"))
}

/// A failure only means that commands need `--topology` elsewhere.
pub fn add(deployment: &Deployment) {
    let Some((directory, topology)) = directory().zip(std::path::absolute(&deployment.topology.origin).ok()) else { return };
    let entry = Entry { topology, dir: deployment.dir.root().to_owned() };
    let name = blake3::hash(entry.dir.canonicalize().unwrap_or(entry.dir.clone()).as_os_str().as_encoded_bytes()).to_hex();
    let written = serde_json::to_string(&entry)
        .map(|json| farshore_control::internal::deployment::tls::write(&directory.join(&name[..32]), &json));
    if let Ok(Err(error)) = written {
        deployment
            .context
            .note(&format!("note: in other directories, commands need --topology to find this deployment: {}", error.what));
    }
}

fn all() -> Vec<(Entry, Deployment)> {
    let open = |file: std::fs::DirEntry| {
        let entry: Entry = serde_json::from_slice(&std::fs::read(file.path()).ok()?).ok()?;
        let location = Location { topology: Some(entry.topology.clone()), dir: Some(entry.dir.clone()), ..Location::default() };
        Some((entry, location.declared().ok().filter(|deployment| deployment.dir.exists())?))
    };
    directory().and_then(|directory| directory.read_dir().ok()).into_iter().flatten().flatten().filter_map(open).collect()
}

/// Whether one of the deployments takes a bucket's credentials from this file.
pub fn uses_keys(file: &Path) -> bool {
    let is_same = |other: PathBuf| other.canonicalize().ok() == file.canonicalize().ok();
    all().iter().map(|(_, deployment)| &deployment.topology).any(|topology| {
        let mut sources = topology.regions().iter().map(|region| &region.bucket.credentials);
        sources.any(|source| matches!(source, Credentials::File(path) if is_same(key_file(topology.base_dir(), path))))
    })
}

/// Whether the deployment that this command would use has the volume.
pub fn has(volume: &str) -> bool {
    let location = |entry: &Entry| Location { topology: Some(entry.topology.clone()), ..Location::default() };
    chosen().is_some_and(|entry| location(entry).declared().is_ok_and(|it| it.topology.volume(volume).is_some()))
}

pub fn chosen() -> Option<&'static Entry> {
    CHOSEN.get()
}

/// Chooses the deployment with the volume that the command names. If there is none, chooses the one of which this machine is a host.
pub fn choose(mut matches: &ArgMatches) -> Result<(), CliError> {
    let mut verbs = Vec::new();
    while let Some((verb, below)) = matches.subcommand() {
        verbs.push(verb);
        matches = below;
    }
    let words = |id: &str| matches.try_get_raw(id).ok().flatten().into_iter().flatten();
    let path = |id: &str| words(id).next().map(PathBuf::from);
    let founds = matches!(verbs[..], ["format" | "load"]) && FOUNDING.into_iter().flat_map(words).next().is_some();
    let named = DeploymentArgs { topology: path("topology"), dir: path("dir"), token: path("token") };
    if founds || verbs.iter().any(|verb| ONLY_HERE.contains(verb)) || !named.names_nothing() {
        return Ok(());
    }
    let name = |(id, word): (&str, &OsStr)| match files::parse(word) {
        Ok(path) => Some(path.volume),
        Err(_) => word.to_str().filter(|_| id == "volume" && !place::has_path(word)).map(str::to_owned),
    };
    let volume = NAMING.into_iter().flat_map(|id| words(id).map(move |word| (id, word))).find_map(name);
    let has_volume = |(_, it): &(Entry, Deployment)| volume.as_ref().is_some_and(|name| it.topology.volume(name).is_some());
    let (with_volume, mut others): (Vec<_>, Vec<_>) = all().into_iter().partition(has_volume);
    others.retain(|(_, deployment)| Host::load(&deployment.dir).is_ok_and(|host| host.is_some()));
    match (with_volume.as_slice(), others.as_slice()) {
        ([(entry, _)], _) | ([], [(entry, _)]) => drop(CHOSEN.set(entry.clone())),
        ([], _) => {}
        (several, _) => {
            let files = Vec::from_iter(several.iter().map(|(entry, _)| entry.topology.display().to_string())).join(", ");
            let what = format!("several deployments on this machine have a volume {}", volume.unwrap_or_default());
            return Err(CliError::usage(what, format!("name one with --topology: {files}")));
        }
    }
    Ok(())
}
