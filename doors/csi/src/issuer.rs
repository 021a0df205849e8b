//! Makes the tokens of attachments, and keeps what the nodes have of them up to date with the controller's own files.

use crate::calls::{repeat, status};
use crate::credentials::Shared;
use crate::sharing::Sharing;
use farshore_control::Deployment;
use farshore_control::token::TokenOptions;
use farshore_objects::{BucketError, Credentials};
use farshore_types::{Access, TokenId};
use farshore_wire::token::TokenFile;
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::Status;

/// Interval at which the certificate and the buckets' credentials are read again.
const READ_EVERY: Duration = Duration::from_secs(2);
/// Interval at which the nodes' copy is checked, which somebody may have emptied.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// How long an attachment waits to learn whether credentials may write. The controller need not reach every bucket.
const PROBE_WITHIN: Duration = Duration::from_secs(5);

/// The texts of the certificate and of all credentials.
type Inputs = Vec<Option<String>>;

pub struct Issuer {
    deployment: Deployment,
    /// The volume, the certificate, and the credentials of writers.
    writers: TokenOptions,
    /// Credentials that can only read, by the names of their regions.
    readers: Vec<(String, Credentials)>,
    sharing: Sharing,
    /// What the nodes have, what it was made of, and when it was last seen.
    shared: Mutex<Option<(Shared, Inputs, Instant)>>,
}

/// The present content of the files that credentials were read from.
fn reread(all: &[(String, Credentials)]) -> Result<Vec<(String, Credentials)>, Status> {
    let one = |(region, keys): &(String, Credentials)| {
        let present = keys.file().map_or_else(|| Ok(keys.clone()), Credentials::from_file);
        Ok((region.clone(), present.map_err(|error| Status::failed_precondition(error.to_string()))?))
    };
    all.iter().map(one).collect()
}

impl Issuer {
    pub fn new(deployment: Deployment, writers: TokenOptions, readers: Vec<(String, Credentials)>, sharing: Sharing) -> Issuer {
        Issuer { deployment, writers, readers, sharing, shared: Mutex::default() }
    }

    pub(crate) fn volume(&self) -> &str {
        &self.writers.volume
    }

    fn inputs(&self) -> Result<Inputs, Status> {
        let mut options = self.writers.clone();
        options.credentials = reread(&options.credentials)?;
        let mut inputs = self.deployment.token_inputs(&options).map_err(status)?;
        inputs.extend(reread(&self.readers)?.iter().map(|(_, keys)| keys.text()));
        Ok(inputs)
    }

    /// The files of writers and of readers.
    fn templates(&self) -> Result<[TokenFile; 2], Status> {
        let mut options = self.writers.clone();
        (options.credentials, options.name) = (reread(&options.credentials)?, Some("claims".to_owned()));
        let read_write = self.deployment.token_template(&options).map_err(status)?;
        (options.credentials, options.access) = (reread(&self.readers)?, Access::ReadOnly);
        Ok([read_write, self.deployment.token_template(&options).map_err(status)?])
    }

    /// Gives the nodes the present credentials, unless they have them. The seed stays what it was when it was first made.
    async fn share(&self) -> Result<Shared, Status> {
        let (sharing, mut known) = (&self.sharing, self.shared.lock().await);
        // They are read before the templates, so a change in between is noticed the next time.
        let inputs = self.inputs()?;
        if let Some((old, ..)) = known.as_ref().filter(|(_, made_of, seen)| *made_of == inputs && seen.elapsed() < CHECK_EVERY) {
            return Ok(old.clone());
        }
        let [read_write, read_only] = self.templates()?;
        let mut new = Shared { seed: hex::encode(rand::random::<[u8; 32]>()), read_write, read_only };
        if let Some((old, ..)) = &*known {
            new.seed.clone_from(&old.seed);
            // With the CA's key, each template has a certificate of its own.
            let is_same = |one: &TokenFile, other: &TokenFile| self.writers.certificate.is_none() && one.buckets == other.buckets;
            if is_same(&old.read_write, &new.read_write) && is_same(&old.read_only, &new.read_only) {
                new = old.clone();
            }
        }
        let stored = sharing.read().await.map_err(Status::unavailable)?.map(|json| Shared::parse(&json)).transpose();
        let stored =
            stored.map_err(|why| Status::failed_precondition(format!("the nodes' credentials are not replaced: {why}")))?;
        new.seed = stored.as_ref().map_or(new.seed, |stored| stored.seed.clone());
        if stored.as_ref() != Some(&new) {
            sharing
                .write(&serde_json::to_string_pretty(&new).expect("plain data always serialises"))
                .await
                .map_err(Status::unavailable)?;
            tracing::info!("the nodes get new credentials");
        }
        Ok(known.insert((new, inputs, Instant::now())).0.clone())
    }

    pub(crate) async fn keep_shared(&self) -> Infallible {
        repeat(READ_EVERY, "the nodes keep the credentials that they have", || async { self.share().await.map(drop) }).await
    }

    /// A mount would wait for ever for a bucket that refuses its blocks.
    async fn check_writable(&self, region: &str) -> Result<(), Status> {
        let Some((_, keys)) = reread(&self.writers.credentials)?.into_iter().find(|(name, _)| name == region) else {
            return Ok(());
        };
        let (url, name) =
            (&self.deployment.region(region).map_err(status)?.bucket.url, format!("{}/farshore_csi_probe", self.volume()));
        let probe = async {
            let bucket = farshore_objects::open(url, Some(keys)).await?;
            bucket.put_replace(&name, Default::default()).await?;
            drop(bucket.delete(&name).await);
            Ok(())
        };
        match tokio::time::timeout(PROBE_WITHIN, probe).await {
            Ok(Err(error @ BucketError::Denied { .. })) => Err(Status::failed_precondition(format!(
                "the controller's --keys for {region} cannot write; give such credentials with --read-only-keys: {error}"
            ))),
            _ => Ok(()),
        }
    }

    /// Makes a token for a directory and a node of a region, and returns the context of its attachment.
    pub(crate) async fn issue(
        &self,
        (subdir, access): (&str, Access),
        name: String,
        region: &str,
    ) -> Result<HashMap<String, String>, Status> {
        if access != Access::ReadOnly {
            self.check_writable(region).await?;
        }
        let (id, mut options) = (TokenId(rand::random()), self.writers.clone());
        (options.access, options.subdir, options.name) = (access, subdir.to_owned(), Some(name));
        let (secret, context) = self.share().await?.attachment(id, access);
        self.deployment.add_token(&options, id, &secret).await.map(|_| context).map_err(status)
    }
}
