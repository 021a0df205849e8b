//! Reads SRC or DST of `farshore sync`, and opens it.

use super::Args;
use crate::commands::paths;
use crate::error::CliError;
use crate::files::{self, Remote};
use farshore_client::Volume;
use farshore_objects::{BucketUrl, Credentials};
use farshore_treesync::{Bucket, Directory, Store, VolumeDirectory};
use farshore_types::Scheme;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub enum Side {
    Directory(PathBuf),
    Volume(Remote),
    Bucket(BucketUrl, Option<Credentials>),
}

impl Side {
    /// `flag` is the one that gives `credentials`.
    pub fn parse(word: &OsStr, credentials: Option<&Path>, flag: &str) -> Result<Side, CliError> {
        let text = word.to_string_lossy();
        let is_url = text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'));
        let side = match Scheme::of(&text) {
            None if is_url => {
                let forms = Scheme::forms(|scheme| scheme.opened);
                let scheme = text.split(':').next().unwrap_or_default();
                return Err(CliError::usage(
                    format!("sync knows no {scheme}://"),
                    format!("write a path, VOLUME:/PATH, {forms}"),
                ));
            }
            Some(_) => {
                let url = BucketUrl::parse(&text).map_err(|error| CliError::usage(error.to_string(), ""))?;
                if let Some(directory) = url.directory() {
                    Side::Directory(directory)
                } else {
                    let credentials = credentials.map(Credentials::from_file).transpose();
                    return Ok(Side::Bucket(url, credentials.map_err(|error| CliError::usage(error.to_string(), ""))?));
                }
            }
            None if files::is_remote(word) => Side::Volume(files::parse(word)?),
            None if !text.starts_with(':') && text.split('/').next().is_some_and(|first| first.contains(':')) => {
                let fix = "write VOLUME:/PATH for a volume, and ./NAME for a directory with a colon in its name";
                return Err(CliError::usage("a side of the sync has a colon without a slash after it", fix));
            }
            None => Side::Directory(word.into()),
        };
        if credentials.is_some() { Err(only_for_buckets(flag)) } else { Ok(side) }
    }

    pub fn with_storage_class(self, class: &str) -> Result<Side, CliError> {
        let Side::Bucket(url, credentials) = self else { return Err(only_for_buckets("--storage-class")) };
        let refused =
            || CliError::usage(format!("this bucket takes no --storage-class {class}"), "see docs/BUCKETS.md, `storage_class`");
        Ok(Side::Bucket(url.with_option("storage_class", class).map_err(|_| refused())?, credentials))
    }

    /// A volume's client is added to `clients`, whose sessions the caller ends.
    pub async fn open(self, args: &Args, writes: bool, clients: &mut Vec<Arc<Volume>>) -> Result<Arc<dyn Store>, CliError> {
        Ok(match self {
            Side::Directory(path) => Arc::new(Directory::new(&path).map_err(super::failed)?),
            Side::Bucket(url, credentials) => Arc::new(Bucket::open(&url, credentials).await.map_err(super::failed)?),
            Side::Volume(path) => {
                let (deployment, volume) = paths::connect_in_deployment(&args.at, Some(&args.key), &path.volume, writes).await?;
                clients.push(volume.clone());
                Arc::new(VolumeDirectory::new(volume, &path.volume, &path.parts).of_deployment(deployment))
            }
        })
    }
}

fn only_for_buckets(flag: &str) -> CliError {
    CliError::usage(format!("{flag} is for a bucket, and that side is none"), "leave the flag out")
}
