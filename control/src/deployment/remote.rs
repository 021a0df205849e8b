//! Reaches a volume without a topology file: by a token file, and perhaps `farshore://HOST:PORT,HOST:PORT/VOLUME`.

use crate::deployment::running::ask_for;
use crate::deployment::{Deployment, Location};
use crate::deployment::{Directory, hosts, tls};
use crate::error::Error;
use crate::observe::CALL_DEADLINE;
use farshore_types::topology::Topology;
use farshore_types::topology::is_address;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::time::Duration;

pub const SCHEME: &str = "farshore://";

/// The nodes and the volume's name in a word of the command line. A bare name has no nodes.
fn parse(word: &str) -> Result<(Vec<String>, &str), Error> {
    let Some(rest) = word.strip_prefix(SCHEME) else { return Ok((vec![], word)) };
    match rest.split_once('/') {
        Some((nodes, volume)) if nodes.split(',').all(is_address) && !volume.is_empty() && !volume.contains('/') => {
            Ok((nodes.split(',').map(str::to_owned).collect(), volume))
        }
        _ => Err(Error::invalid(format!("{word:?} names no volume"), "write farshore://HOST:PORT,HOST:PORT/VOLUME")),
    }
}

impl Location {
    /// The deployment of a client of `volume`, which is a name or a URL, and the volume's name. With a client's token, asks the clusters for the
    /// regions, for at most `patience`. Otherwise uses [`Location::running`].
    pub async fn of_client(&self, volume: &str, patience: Duration) -> Result<(Deployment, String), Error> {
        let (given, name) = parse(volume)?;
        let file = self.token.as_deref().map(|path| TokenFile::read(path).map(|file| (path, file))).transpose();
        let Some((path, file)) = file.map_err(tls::unusable_token)?.filter(|(_, file)| file.has_secret()) else {
            if !given.is_empty() {
                return Err(Error::invalid(
                    format!("{volume} needs a token"),
                    "name the file of `farshore token create` with --token",
                ));
            }
            return Ok((self.running()?, name.to_owned()));
        };
        let nodes = if given.is_empty() { file.nodes } else { given };
        if nodes.is_empty() {
            return Err(Error::invalid(format!("{} names no nodes", path.display()), format!("write {SCHEME}HOST:PORT/{name}")));
        }
        let identity = Identity::of_token_file(path).map_err(tls::unusable_token)?;
        let client = AdminClient::new(identity.clone(), name, CALL_DEADLINE);
        let (leader, mut record) = ask_for(&self.context, patience, || hosts::any_volume(&client, &nodes)).await?;
        // The record has the nodes with which a cluster began.
        if let Ok(health) = client.health(&leader).await
            && let Some(region) = record.regions.iter_mut().find(|region| region.is_there() && region.name == health.region)
        {
            region.nodes = health.members.into_iter().map(|member| member.address).collect();
        }
        let topology = Topology::of_volume(&file.world, &record, path).map_err(|error| Error::failed(error.to_string(), ""))?;
        // A deployment that happens to be in the current directory is not this client's.
        let dir = Directory::new(self.dir.as_deref().unwrap_or(path));
        let deployment = self.open(topology, dir);
        Ok((deployment.with_identity(identity), name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_nodes_and_one_volume() {
        assert_eq!(parse("files").unwrap(), (vec![], "files"));
        assert_eq!(parse("farshore://a:1,[::1]:2/files").unwrap(), (vec!["a:1".to_owned(), "[::1]:2".to_owned()], "files"));
        for wrong in
            ["farshore://a/files", "farshore://a:1", "farshore://a:1/", "farshore://a:1,/files", "farshore://a:1/files/x"]
        {
            assert_eq!(parse(wrong).unwrap_err().kind, crate::ErrorKind::Invalid, "{wrong}");
        }
    }
}
