//! Reaches a volume without a topology file: by a token file, and perhaps `farshore://HOST:PORT,HOST:PORT/VOLUME`.

use crate::caller::CALL_DEADLINE;
use crate::deployment::{Deployment, Directory, Location};
use crate::error::Error;
use farshore_client::AccessError;
use farshore_client::internal::connecting::{SCHEME, TokenAccess, VolumeUrl, volume_record};
use farshore_macros::boxed;
use farshore_types::topology::Topology;
use farshore_wire::admin_client::AdminClient;
use std::time::Duration;

impl Location {
    /// As [`Location::running`], for an operation on one volume. If that is named, a token file is enough to find it.
    #[boxed]
    pub async fn with_volume(&self, volume: Option<&str>) -> Result<Deployment, Error> {
        match volume.filter(|name| self.token.is_some() && !name.starts_with(SCHEME)) {
            Some(name) => Ok(self.of_observer(name, CALL_DEADLINE).await?.0),
            None => self.running(),
        }
    }

    /// As [`Location::of_client`], but it prefers a topology that has the token's volume. That has the objectives of the regions, and needs
    /// no answer from a cluster.
    #[boxed]
    pub async fn of_observer(&self, volume: &str, patience: Duration) -> Result<(Deployment, String), Error> {
        let fits = |found: &Deployment| {
            let is_its_token = found.token_file().is_ok_and(|file| file.is_none_or(|file| file.world == found.topology.name));
            (self.file().is_some() || found.dir.exists()) && found.topology.volume(volume).is_some() && is_its_token
        };
        match self.running().ok().filter(fits) {
            Some(found) => Ok((found, volume.to_owned())),
            None => self.of_client(volume, patience).await,
        }
    }

    /// The deployment of a client of `volume`, which is a name or a URL, and the volume's name. With a client's token, asks the clusters for the
    /// regions, for at most `patience`. Otherwise uses [`Location::running`].
    #[boxed]
    pub async fn of_client(&self, volume: &str, patience: Duration) -> Result<(Deployment, String), Error> {
        let url = VolumeUrl::parse(volume)?;
        let (path, access) = match self.token.as_deref().map(|path| (path, TokenAccess::read(&url, path))) {
            None | Some((_, Err(AccessError::NoToken { .. }))) => {
                if !url.nodes.is_empty() {
                    let fix = "name the file of `farshore token create` with --token";
                    return Err(Error::invalid(format!("{volume} needs a token"), fix));
                }
                return Ok((self.running()?, url.volume));
            }
            Some((path, access)) => (path, access?),
        };
        let client = AdminClient::new(access.identity.clone(), url.volume.as_str(), CALL_DEADLINE);
        let record =
            self.context.wait_for_answer("a cluster to answer", patience).retry(|| volume_record(&client, &access)).await?;
        let topology =
            Topology::of_volume(&access.deployment, &record, path).map_err(|error| Error::failed(error.to_string(), ""))?;
        // A deployment that happens to be in the current directory is not this client's.
        let dir = Directory::new(self.dir.as_deref().unwrap_or(path));
        let deployment = Deployment { hints: Some(access.hints), ..self.open(topology, dir) };
        Ok((deployment.with_identity(access.identity), url.volume))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_url_and_a_url_without_a_token_are_invalid() {
        for (wrong, says) in [("farshore://a/files", "names no volume"), ("farshore://a:1/files", "needs a token")] {
            let error = Location::default().of_client(wrong, Duration::ZERO).await.unwrap_err();
            assert!(error.kind == crate::ErrorKind::Invalid && error.what.contains(says), "{error}");
        }
    }
}
