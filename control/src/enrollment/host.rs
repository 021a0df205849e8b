//! `host.json`: what this machine is to a deployment that `format --listen` has founded.

use super::declaration::Declaration;
use super::stored;
use crate::deployment::{Directory, tls};
use crate::setup::hosts;
use crate::token::TokenOptions;
use crate::{Deployment, Error, Location, io_error};
use farshore_macros::boxed;
use farshore_types::Access;
use farshore_types::topology::Topology;
use farshore_wire::token::{TokenFile, id_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

const MAGIC: &str = "farshore-host";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The node that runs here.
    pub node: String,
    /// The absolute path of the topology's file.
    pub topology: PathBuf,
    /// Whether systemd runs the processes.
    pub has_units: bool,
    /// Whether `format --listen` has set this host up.
    #[serde(rename = "is_founder")]
    pub is_first: bool,
    /// By volume, the id of the token whose file this host keeps up to date.
    tokens: BTreeMap<String, String>,
}

impl Host {
    pub fn new(node: String, topology: PathBuf, has_units: bool, is_first: bool) -> Host {
        Host { node, topology, has_units, is_first, tokens: BTreeMap::new() }
    }

    /// `None` for the directory of any other deployment.
    pub fn load(dir: &Directory) -> Result<Option<Host>, Error> {
        stored::load(MAGIC, &dir.host())
    }

    pub fn save(&self, dir: &Directory) -> Result<(), Error> {
        dir.check_not_foreign()?;
        dir.create_root()?;
        stored::save(MAGIC, &dir.host(), self)
    }

    /// Each region's first voter has a console, unless an earlier one's is on the same machine.
    pub fn runs_console(&self, topology: &Topology) -> bool {
        let firsts = || topology.clusters().filter_map(|region| region.nodes.first());
        let own = firsts().find(|node| node.name == self.node);
        topology.console.is_some() && own.is_some_and(|own| firsts().find(|node| node.host() == own.host()) == Some(own))
    }

    pub(super) fn location(&self, dir: &Directory) -> Location {
        Location { topology: Some(self.topology.clone()), dir: Some(dir.root().to_owned()), ..Location::default() }
    }

    fn token_path(&self, volume: &str) -> PathBuf {
        self.topology.with_file_name(format!("{volume}.token"))
    }

    /// The secret in a volume's token file, unless somebody has put another token there.
    fn secret(&self, volume: &str) -> Option<String> {
        let secret = TokenFile::read(&self.token_path(volume)).ok()?.material().token;
        (*self.tokens.get(volume)? == id_of(secret.as_bytes())?.to_string()).then_some(secret)
    }

    pub(crate) fn remove_token(&self, volume: &str) -> Result<(), Error> {
        let path = self.token_path(volume);
        self.secret(volume).map_or(Ok(()), |_| std::fs::remove_file(&path)).map_err(|error| io_error("remove", &path, &error))
    }

    /// Removes the token files that this host has made.
    pub fn remove_tokens(&self) -> Result<(), Error> {
        self.tokens.keys().try_for_each(|volume| self.remove_token(volume))
    }

    /// Writes the present nodes into the token files, so that a later copy reaches all regions.
    pub(super) fn renew_tokens(&self, deployment: &Deployment) -> Result<(), Error> {
        for volume in deployment.topology.volumes() {
            let (Some(secret), path) = (self.secret(&volume.name), self.token_path(&volume.name)) else { continue };
            let file = deployment.token_template(&TokenOptions::new(&volume.name, Access::ReadWrite, &path))?;
            tls::write(&path, &file.with_secret(secret).text())?;
        }
        Ok(())
    }
}

impl Deployment {
    /// Makes all that the first host's processes need before they start. It can be repeated.
    #[doc(hidden)]
    pub fn prepare_first_host(&self, host: &Host) -> Result<(), Error> {
        if !self.dir.exists() {
            hosts::save(&hosts::draw(&self.topology), &self.dir)?;
        }
        tls::ensure(&self.dir, &self.topology)?;
        if Declaration::load(&self.dir)?.is_none() {
            Declaration::after(None, &self.topology)?.accept(&self.dir, host)?;
        }
        Ok(())
    }

    /// The file with which other machines mount a volume. It lies beside the topology, and is made unless it has a token that the volume knows.
    #[doc(hidden)]
    #[boxed]
    pub async fn first_token(&self, volume: &str) -> Result<PathBuf, Error> {
        let mut host = self.host()?;
        let path = host.token_path(volume);
        let listed = self.tokens(Some(volume), None).await?.tokens;
        let id = TokenFile::read(&path).ok().and_then(|file| id_of(file.material().token.as_bytes()));
        if !id.is_some_and(|id| listed.iter().any(|token| token.id == id.to_string())) {
            if path.exists() && host.secret(volume).is_none() {
                let what = format!("{} exists, and is no token of {volume}", path.display());
                return Err(Error::refused(what, "remove it, and repeat the command"));
            }
            host.remove_token(volume)?;
            let made = self.create_token(&TokenOptions::new(volume, Access::ReadWrite, &path)).await?;
            host.tokens.insert(volume.to_owned(), made.token.id);
            host.save(&self.dir)?;
        }
        Ok(path)
    }

    pub(super) fn host(&self) -> Result<Host, Error> {
        Host::load(&self.dir)?.ok_or_else(|| {
            let what = format!("{} has no deployment that `farshore format --listen` has made", self.dir.root().display());
            Error::invalid(what, "run this on a host of one; other deployments grow as docs/operating/HOSTS.md says")
        })
    }
}
