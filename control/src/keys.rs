//! Finds the RSA key of an encrypted volume on this machine, and rotates it.

use crate::caller::CALL_DEADLINE;
use crate::deployment::storage::open_bucket;
use crate::handover::KEY_ROTATE;
use crate::{Deployment, Error};
use farshore_backup::keyring_object;
use farshore_codec::{Codec, VolumeKey};
pub use farshore_codec::{KeyError, KeyFile};
use farshore_macros::boxed;
use farshore_objects::BucketError;
use farshore_types::topology::RegionSpec;
use farshore_types::{Keyring, VolumeRecord, WrappedKey};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::HandoverCall;
use futures::future::join_all;
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

/// The variable that names the key's file for all encrypted volumes.
#[doc(hidden)]
pub const KEY_VARIABLE: &str = "FARSHORE_ENCRYPT_RSA_KEY";
/// How long a rotation waits for the mirrors, and the pause between two looks at them.
const MIRRORS_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The RSA keys that open a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Keys {
    /// For each key, the SHA-256 of its public part in DER, in hexadecimal.
    pub fingerprints: Vec<String>,
    /// The regions to which a failover may need an earlier key: they have other keys, can be recovered only to a state with others, or
    /// do not answer. Also those whose bucket has a backup that the keys are not known to open.
    pub behind: Vec<String>,
}

impl From<KeyError> for Error {
    fn from(KeyError { what, fix }: KeyError) -> Error {
        Error::invalid(what, fix)
    }
}

impl Deployment {
    /// The same deployment with this RSA key, which takes precedence over [`KEY_VARIABLE`] and over the topology.
    pub fn with_encryption_key(mut self, key: Option<KeyFile>) -> Deployment {
        self.encryption_key = key;
        self
    }

    /// The key for a client of the volume. Only a key that the caller has named is given to a volume that is not encrypted, and refused there.
    pub(crate) fn key_of(&self, volume: &str) -> Option<KeyFile> {
        let spec = self.topology.volume(volume);
        if self.encryption_key.is_some() || spec.is_some_and(|spec| spec.encryption.is_none()) {
            return self.encryption_key.clone();
        }
        let declared =
            || Some(farshore_objects::key_file(self.topology.base_dir(), spec?.encryption.as_ref()?.key_file.as_ref()?));
        std::env::var_os(KEY_VARIABLE).filter(|path| !path.is_empty()).map(Into::into).or_else(declared).map(KeyFile::new)
    }

    pub(crate) fn needed_key(&self, volume: &str) -> Result<KeyFile, Error> {
        let fix = || format!("name its RSA key with --encrypt-rsa-key or ${KEY_VARIABLE}");
        self.key_of(volume).ok_or_else(|| Error::invalid(format!("the volume {volume} is encrypted"), fix()))
    }

    pub(crate) fn unlock(&self, volume: &str, keyring: &Keyring) -> Result<VolumeKey, Error> {
        Ok(self.needed_key(volume)?.unlock(keyring)?)
    }

    /// Opens the volume's key by the keyring of any cluster that answers, because the primary may be lost.
    pub(crate) async fn codec_of(&self, record: &VolumeRecord) -> Result<Codec, Error> {
        if !record.encrypted {
            return Ok(Codec::Plain);
        }
        let mut unlocked = Err(Error::unavailable("no cluster tells the volume's keyring", crate::error::IS_IT_UP));
        for (_, keyring) in self.for_volume(Some(&record.name))?.keyrings().await? {
            unlocked = unlocked.or_else(|error| keyring.map_or(Err(error), |keyring| self.unlock(&record.name, &keyring)));
        }
        Ok(Codec::Encrypted(unlocked?.into()))
    }

    /// The keyring of each cluster that answers.
    async fn keyrings(&self) -> Result<Vec<(&RegionSpec, Option<Keyring>)>, Error> {
        let caller = &self.caller(CALL_DEADLINE)?;
        let ask = |region| async move {
            (region, caller.ask(region, &AdminCall::Keyring).await.and_then(TryInto::try_into).unwrap_or_default())
        };
        let asked: Vec<_> = self.topology.clusters().map(ask).collect();
        Ok(join_all(asked).await)
    }

    async fn keyring(&self) -> Result<Keyring, Error> {
        let plain = || Error::invalid("the volume is not encrypted", "only a new volume can be; see `farshore format --help`");
        Option::<Keyring>::try_from(self.call_primary(&AdminCall::Keyring).await?)?.ok_or_else(plain)
    }

    async fn compared(&self, keyring: &Keyring) -> Result<Keys, Error> {
        let mut behind = vec![];
        for (region, own) in self.keyrings().await? {
            if own.as_ref() != Some(keyring) || !self.keeps_keyring(region).await? {
                behind.push(region.name.clone());
            }
        }
        for region in self.volume(None)?.backup.iter().flat_map(|backup| &backup.to) {
            if !behind.contains(region) && !self.opens_backup(self.region(region)?, keyring).await? {
                behind.push(region.clone());
            }
        }
        Ok(Keys { fingerprints: keyring.wrapped.iter().map(|key| WrappedKey::hex(&key.fingerprint)).collect(), behind })
    }

    /// Whether it is known that a failover to a region's recoverable state undoes no rotation (law 37).
    async fn keeps_keyring(&self, region: &RegionSpec) -> Result<bool, Error> {
        let call = AdminCall::Handover { step: HandoverCall::Preview };
        let Ok(AdminAnswer::Preview(lost)) = self.caller(CALL_DEADLINE)?.ask(region, &call).await else {
            return Ok(false);
        };
        Ok(!lost.at_least && lost.changes.iter().all(|change| change.action != KEY_ROTATE))
    }

    /// Whether each key opens the backup in a region's bucket, if that has one. Without the bucket's credentials, a note says that this is
    /// not known.
    async fn opens_backup(&self, region: &RegionSpec, keyring: &Keyring) -> Result<bool, Error> {
        let bucket = match open_bucket(&self.dir, &self.topology, region).await {
            Ok(bucket) => bucket,
            Err(error) => {
                self.context.note(&format!("the backup in {} may still need an earlier key: {}", region.name, error.what));
                return Ok(true);
            }
        };
        let stored: Option<Keyring> = match timeout(CALL_DEADLINE, bucket.get(&keyring_object(&self.volume(None)?.name))).await {
            Ok(Err(BucketError::NotFound { .. })) => return Ok(true),
            Ok(Ok((object, ..))) => serde_json::from_slice(&object).ok(),
            _ => None,
        };
        let has = |stored: &Keyring, key: &WrappedKey| stored.wrapped.iter().any(|it| it.fingerprint == key.fingerprint);
        Ok(stored.is_some_and(|stored| keyring.wrapped.iter().all(|key| has(&stored, key))))
    }

    /// Lists the keys of the volume of this name; `None` means the only one.
    #[boxed]
    pub async fn keys(&self, volume: Option<&str>) -> Result<Keys, Error> {
        let part = self.for_volume(volume)?;
        part.compared(&part.keyring().await?).await
    }

    /// Lets `new` open the volume, and no other key unless `keep_old`. Rewrites no data, and can be repeated. Waits for the mirrors a while.
    #[boxed]
    pub async fn rotate_key(&self, volume: Option<&str>, new: &KeyFile, keep_old: bool) -> Result<Keys, Error> {
        let (part, fingerprint) = (self.for_volume(volume)?, new.fingerprint()?);
        let (before, name) = (part.keyring().await?, &part.volume(None)?.name);
        let mut keyring = before.clone();
        if before.wrapped.iter().all(|key| key.fingerprint != fingerprint) {
            keyring.wrapped.push(new.wrap(&part.unlock(name, &before)?)?);
        }
        keyring.wrapped.retain(|key| keep_old || key.fingerprint == fingerprint);
        // The old keys go only if the new one is proven to work.
        new.unlock(&keyring)?;
        part.call_primary(&AdminCall::KeyringSet { keyring: keyring.clone() }).await?;
        let wait = self.context.wait("the mirrors to have the new key", self.context.limit(MIRRORS_WITHIN));
        loop {
            let keys = part.compared(&keyring).await?;
            if keys.behind.is_empty() || wait.pause(keys.behind.join(", "), LOOK_EVERY).await.is_err() {
                return Ok(keys);
            }
        }
    }
}
