//! The present keys of a bucket. Keys in a file can be exchanged while clients and servers run, as when they are rotated.
//!
//! A file that cannot be read, or is being written, changes nothing: the keys that were there before stay in use.

use crate::{Credentials, CredentialsError};
use farshore_types::Locked;
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Interval at which the file is read again while the keys are used.
const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// How long the file may take to be read. It may lie on a file system that hangs.
const READ_MAX: Duration = Duration::from_secs(2);

type Read = dyn Fn(&Path) -> Result<Credentials, CredentialsError> + Send + Sync + RefUnwindSafe;

/// Finds keys in a file that has another format than a file of keys.
#[derive(Clone)]
pub(crate) struct Reader(Arc<Read>);

/// How keys were read makes no difference between them.
impl PartialEq for Reader {
    fn eq(&self, _: &Reader) -> bool {
        true
    }
}

impl Eq for Reader {}

impl Credentials {
    /// These keys, as found in `file`. [`Keys`] calls `read` to find the ones that the file has later.
    pub fn following(
        self,
        file: &Path,
        read: impl Fn(&Path) -> Result<Credentials, CredentialsError> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Credentials {
        self.found_in(file, Some(Reader(Arc::new(read))))
    }

    fn found_in(mut self, file: &Path, reader: Option<Reader>) -> Credentials {
        (self.file, self.reader) = (Some(file.to_owned()), reader);
        self
    }
}

/// A bucket's keys, reloaded from their file if they have one.
#[derive(Debug)]
pub struct Keys(Mutex<Present>);

#[derive(Debug)]
struct Present {
    credentials: Arc<Credentials>,
    reloaded_at: Instant,
    /// Why the file could not be read the last time. Kept so that each error is logged only once.
    last_error: Option<CredentialsError>,
}

impl Keys {
    pub fn new(credentials: Credentials) -> Keys {
        Keys(Mutex::new(Present { credentials: Arc::new(credentials), reloaded_at: Instant::now(), last_error: None }))
    }

    fn lock(&self) -> MutexGuard<'_, Present> {
        self.0.locked()
    }

    /// The keys to use now. Reloads their file if the last reload is over a second old. The same [`Arc`] means the same keys.
    pub async fn present(&self) -> Arc<Credentials> {
        let is_due = {
            let mut present = self.lock();
            let is_due = present.credentials.file().is_some() && present.reloaded_at.elapsed() >= RELOAD_EVERY;
            if is_due {
                // Keeps other callers from reloading at the same time.
                present.reloaded_at = Instant::now();
            }
            is_due
        };
        if is_due { self.reload().await } else { self.known() }
    }

    /// The keys from the last successful reload.
    pub fn known(&self) -> Arc<Credentials> {
        self.lock().credentials.clone()
    }

    /// Reloads the file now and returns the current keys. Callers use this after their keys were refused.
    pub async fn reload(&self) -> Arc<Credentials> {
        let known = self.known();
        let Some(file) = known.file() else { return known };
        let found = read(file, known.reader.clone()).await;
        let mut present = self.lock();
        present.reloaded_at = Instant::now();
        match found {
            Ok(found) => {
                present.last_error = None;
                if found != *present.credentials {
                    match found.ignored() {
                        Some(ignored) => {
                            tracing::warn!(file = %file.display(), "this credentials file has changed, and {ignored}")
                        }
                        None => {
                            tracing::info!(file = %file.display(), "the credentials in this file have changed, and the new ones are used from now on")
                        }
                    }
                    present.credentials = Arc::new(found);
                }
            }
            Err(error) if present.last_error.as_ref() != Some(&error) => {
                tracing::warn!("the previous credentials stay in use: {error}");
                present.last_error = Some(error);
            }
            Err(_) => {}
        }
        present.credentials.clone()
    }
}

async fn read(file: &Path, reader: Option<Reader>) -> Result<Credentials, CredentialsError> {
    let failed = |reason: String| CredentialsError::File { path: file.to_owned(), reason };
    let path = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || match reader {
        Some(reader) => (reader.0)(&path).map(|found| found.found_in(&path, Some(reader))),
        None => Credentials::from_file(&path),
    });
    match tokio::time::timeout(READ_MAX, reading).await {
        Ok(read) => read.map_err(|error| failed(error.to_string()))?,
        Err(_) => Err(failed(format!("nothing came within {READ_MAX:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_brings_new_keys_and_a_damaged_one_takes_none_away() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keys");
        std::fs::write(&file, "access_key=old\nsecret_key=1\n").unwrap();
        let keys = Keys::new(Credentials::from_file(&file).unwrap());
        let first = keys.present().await;
        assert!(Arc::ptr_eq(&first, &keys.reload().await), "the same keys");
        std::fs::write(&file, "access_key=new\nsecret_key=2\n").unwrap();
        assert_eq!(keys.reload().await.access_key(), Some("new"));
        std::fs::write(&file, "access_key=hal").unwrap();
        assert_eq!(keys.reload().await.access_key(), Some("new"), "somebody is writing it");
        std::fs::write(&file, "access_key=newer\nsecret_key=3\n").unwrap();
        keys.lock().reloaded_at -= RELOAD_EVERY;
        assert_eq!(keys.present().await.secret_key(), Some("3"), "nobody needs to be refused first");
    }

    #[tokio::test]
    async fn other_keys_stay_as_they_are() {
        let keys = Keys::new(Credentials::new("a", "b"));
        keys.lock().reloaded_at -= RELOAD_EVERY;
        assert!(Arc::ptr_eq(&keys.present().await, &keys.reload().await));
    }
}
