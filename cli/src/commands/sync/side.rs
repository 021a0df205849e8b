//! Reads SRC or DST of `farshore sync`, and opens it.

use super::Args;
use crate::bucket_args::Source;
use crate::commands::paths::{self, Where};
use crate::deployment_args::DeploymentArgs;
use crate::error::CliError;
use crate::files::{self, Remote};
use crate::mounting::path::mounts_with;
use crate::mounting::socket;
use farshore_client::Volume;
use farshore_client::internal::fuse::MountLine;
use farshore_objects::{BucketUrl, Credentials, as_url};
use farshore_treesync::{Bucket, Directory, Store, VolumeDirectory};
use farshore_types::Scheme;
use farshore_types::name::quoted;
use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub enum Side {
    Directory(PathBuf),
    Volume(Remote),
    Bucket(BucketUrl, Option<Credentials>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Source,
    Destination,
}

impl Side {
    /// `flag` is the one that gives `credentials`.
    pub fn parse(word: &OsStr, credentials: Option<&Source>, flag: &str) -> Result<Side, CliError> {
        let text = as_url(&word.to_string_lossy());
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
                    return Ok(Side::Bucket(url, credentials.map(Source::read).transpose()?));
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
        let refused = || {
            CliError::usage(
                format!("this bucket takes no --storage-class {class}"),
                "see docs/operating/BUCKETS.md, `storage_class`",
            )
        };
        Ok(Side::Bucket(url.with_option("storage_class", class).map_err(|_| refused())?, credentials))
    }

    /// A volume's client is added to `clients`, whose sessions the caller ends.
    pub async fn open(
        self,
        args: &Args,
        (role, writes): (Role, bool),
        clients: &mut Vec<Arc<Volume>>,
    ) -> Result<Arc<dyn Store>, CliError> {
        let follows_unsafe_links = args.copy_unsafe_links && role == Role::Source;
        Ok(match self {
            Side::Directory(path) if follows_unsafe_links => {
                Arc::new(Directory::with_unsafe_links(&path).map_err(super::failed)?)
            }
            Side::Directory(path) => Arc::new(Directory::new(&path).map_err(super::failed)?),
            Side::Bucket(url, credentials) => Arc::new(Bucket::open(&url, credentials).await.map_err(super::failed)?),
            Side::Volume(path) => {
                let (deployment, volume) = paths::connect_in_deployment(&args.at, Some(&args.key), &path.volume, writes).await?;
                clients.push(volume.clone());
                if role == Role::Source {
                    deployment.note_lost_journals(Some(&path.volume), "the copy").await;
                }
                let store = VolumeDirectory::new(volume, &path.volume, &path.parts).of_deployment(deployment);
                Arc::new(store.with_unsafe_links(follows_unsafe_links))
            }
        })
    }
}

/// Opens the destination of a sync that deletes its sources. It may lie in a mount, or have mounts in it (law 37).
pub async fn open_for_move(path: &Path, args: &Args, clients: &mut Vec<Arc<Volume>>) -> Result<Arc<dyn Store>, CliError> {
    let mut directory = Directory::new(path).map_err(super::failed)?;
    for mount in Vec::from_iter(mounts_with(directory.path())) {
        let (client, volume) = volume_of(&mount, args).await.map_err(|error| {
            let point = quoted(mount.point.as_os_str().as_encoded_bytes());
            let what = format!("nothing was moved, because the mirrors of the mount {point} cannot be seen: {}", error.what);
            CliError::failed(what, "name a token of its volume with --token, or write the destination as VOLUME:/PATH")
        })?;
        clients.push(client);
        directory.add_mount((&mount.point, mount.device()), volume);
    }
    Ok(Arc::new(directory))
}

/// Connects as the mount has. The command's own topology may be another one, with a volume of the same name.
async fn volume_of(mount: &MountLine, args: &Args) -> Result<(Arc<Volume>, VolumeDirectory), CliError> {
    let described = socket::describe(mount).await.map_err(|why| CliError::failed(why, ""))?;
    let token = described.path("token").filter(|file| File::open(file).is_ok()).or(args.at.world.token.clone());
    let world = DeploymentArgs { topology: described.path("topology"), dir: described.path("dir"), token };
    if world == DeploymentArgs::default() {
        return Err(CliError::failed("this user cannot read its token", ""));
    }
    let (deployment, client) =
        paths::connect_in_deployment(&Where { world, ..Where::default() }, None, mount.volume(), false).await?;
    Ok((client.clone(), VolumeDirectory::new(client, mount.volume(), &[]).of_deployment(deployment)))
}

/// Gives the keys to each bucket that has no credentials of its own.
pub fn give_keys(sides: [&mut Side; 2], keys: &Credentials) -> Result<(), CliError> {
    let mut is_used = false;
    for side in sides {
        if let Side::Bucket(_, own @ None) = side {
            (*own, is_used) = (Some(keys.clone()), true);
        }
    }
    if is_used {
        Ok(())
    } else {
        Err(CliError::usage("credentials are given, but no side is a bucket that lacks some", "leave them out"))
    }
}

fn only_for_buckets(flag: &str) -> CliError {
    CliError::usage(format!("{flag} is for a bucket, and that side is none"), "leave the flag out")
}
