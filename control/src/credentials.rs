//! What people write for the credentials of a bucket, in every command that takes some.

use crate::Error;
use farshore_objects::{BucketUrl, Credentials, key_file};
use std::fmt;
use std::path::{Path, PathBuf};

/// Where the credentials of a bucket are.
#[derive(Clone, Debug)]
pub enum Source {
    /// An absolute path.
    File(PathBuf),
    /// The variables that begin with this.
    Env(String),
    /// The cloud's own, with the cloud's name if that was written.
    Chain(Option<String>),
    Anonymous,
    /// An access key and its secret key.
    Keys(Credentials),
}

impl Source {
    /// Reads `FILE`, `file=FILE`, `env=PREFIX`, `chain`, `chain=CLOUD` or `anonymous`. A file that exists may have any of these names.
    pub fn parse(word: &Path) -> Source {
        let file = |path: &Path| {
            let path = key_file("".as_ref(), path);
            Source::File(std::path::absolute(&path).unwrap_or(path))
        };
        match word.to_str().filter(|_| !word.is_file()).map(|word| word.split_once('=').unwrap_or((word, ""))) {
            Some(("file", path)) if !path.is_empty() => file(path.as_ref()),
            Some(("env", prefix)) if !prefix.is_empty() => Source::Env(prefix.to_owned()),
            Some(("chain", cloud)) => Source::Chain((!cloud.is_empty()).then(|| cloud.to_owned())),
            Some(("anonymous", "")) => Source::Anonymous,
            _ => file(word),
        }
    }

    pub fn read(&self) -> Result<Credentials, Error> {
        let read = match self {
            Source::File(path) => Credentials::from_file(path),
            Source::Env(prefix) => Credentials::from_env(prefix),
            Source::Chain(_) => Ok(Credentials::chain()),
            Source::Anonymous => Ok(Credentials::anonymous()),
            Source::Keys(keys) => Ok(keys.clone()),
        };
        read.map_err(|error| Error::invalid(error.to_string(), ""))
    }

    /// How a topology names them for this bucket: their kind and their place. Keys go to the file `own`, and the second value is then its
    /// content. With `is_copied` those of another file do too.
    pub fn declared(&self, url: &BucketUrl, own: &Path, is_copied: bool) -> Result<((String, String), Option<String>), Error> {
        let entry = |kind: &str, place: &str| (kind.to_owned(), place.to_owned());
        Ok(match self {
            Source::File(path) if !is_copied => (entry("file", &path.to_string_lossy()), None),
            Source::File(_) | Source::Keys(_) => (entry("file", &own.to_string_lossy()), self.read()?.text()),
            Source::Env(prefix) => (entry("env", prefix), None),
            Source::Chain(cloud) => (entry("chain", cloud.as_deref().or(url.kind().chain()).unwrap_or_default()), None),
            Source::Anonymous => {
                return Err(Error::invalid("a region's bucket is written to, so it cannot be `anonymous`", "name credentials"));
            }
        })
    }
}

/// As [`Source::parse`] reads it from any directory. Keys are not shown.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => path.display().fmt(f),
            Source::Env(prefix) => write!(f, "env={prefix}"),
            Source::Chain(_) => f.write_str("chain"),
            Source::Anonymous => f.write_str("anonymous"),
            Source::Keys(_) => f.write_str("keys"),
        }
    }
}
