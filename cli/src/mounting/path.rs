//! Finds the volume, the path in it and the world for a path in a mount.

use super::socket;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, io_error};
use crate::files::{self, Remote};
use crate::world::registry;
use farshore_client::internal::fuse::{self, MountLine};
use farshore_types::name::quoted;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const MEND: &str = "write VOLUME:/PATH, for example demo:/home";

/// What becomes of a symbolic link at the end of a path in a mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LastLink {
    Followed,
    /// The path names the link itself, unless a slash follows it.
    Kept,
}

/// The longest beginning of a path that exists, without links, and the names after it.
fn split_real(path: &Path, last: LastLink) -> io::Result<(PathBuf, PathBuf)> {
    let is_kept = last == LastLink::Kept && path.is_symlink() && !path.as_os_str().as_bytes().ends_with(b"/");
    let missing = match path.canonicalize() {
        Ok(real) if !is_kept => return Ok((real, PathBuf::new())),
        // The volume would follow a dangling link from its own root, and so reach what the path does not name.
        Err(error) if !is_kept && (error.kind() != io::ErrorKind::NotFound || path.components().as_path().is_symlink()) => {
            return Err(error);
        }
        _ => io::Error::from_raw_os_error(libc::ENOENT),
    };
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(missing)?;
    let (real, rest) = split_real(if parent.as_os_str().is_empty() { Path::new(".") } else { parent }, LastLink::Followed)?;
    Ok((real, rest.join(name)))
}

/// The mounts that have all or a part of a tree. Its path is absolute, and has no links.
pub fn mounts_with(tree: &Path) -> impl Iterator<Item = MountLine> {
    fuse::our_mounts().into_iter().filter(move |mount| mount.point.starts_with(tree) || tree.starts_with(&mount.point))
}

/// Whether a volume has all or a part of a tree. Whoever has a token can then have given its files any owner and any privilege.
pub fn touches_volume(tree: &Path) -> bool {
    // `cp -r` copies a link itself, and everything else follows it.
    let real = [LastLink::Followed, LastLink::Kept].map(|last| split_real(tree, last).map(|(real, rest)| real.join(rest)));
    real.iter().flatten().any(|real| mounts_with(real).next().is_some())
}

/// Refuses a path in a mount that names a directory otherwise than by its own name, as rm(1) does.
pub fn check_removable(word: &OsStr) -> Result<(), CliError> {
    let (path, last) = (Path::new(word), word.as_bytes().split(|byte| *byte == b'/').rfind(|name| !name.is_empty()));
    let why = match last {
        _ if files::is_remote(word) => return Ok(()),
        Some(b"." | b"..") => "ends with . or ..",
        _ if path.is_symlink() => return Ok(()),
        _ if path.components().as_path().is_symlink() => "is a symbolic link with a slash after it",
        _ if path.canonicalize().is_ok_and(|real| fuse::is_mounted(&real)) => "is a mount point",
        _ => return Ok(()),
    };
    Err(CliError::usage(format!("nothing was removed, because {} {why}", quoted(word.as_bytes())), MEND))
}

/// Takes `VOLUME:/PATH`, or a path in a mount, whose end need not exist. For the latter, the world is that of the mount, unless `world` names
/// one.
pub async fn resolve(word: &OsStr, world: DeploymentArgs) -> Result<(Remote, DeploymentArgs), CliError> {
    resolve_as(word, LastLink::Followed, world).await
}

pub async fn resolve_as(word: &OsStr, last: LastLink, mut world: DeploymentArgs) -> Result<(Remote, DeploymentArgs), CliError> {
    if files::is_remote(word) {
        return Ok((files::parse(word)?, world));
    }
    let ((mount, below), shown) = (mount_of(word, last)?, quoted(word.as_bytes()));
    let described = socket::describe_with_root(&mount).await;
    let (described, root) = described.map_err(|why| CliError::failed(format!("the mount of {shown}: {why}"), MEND))?;
    if world.topology.is_none() && world.dir.is_none() {
        (world.topology, world.dir) = (described.path("topology"), described.path("dir"));
        // A client's machine has nothing but the mount's token.
        if world.names_nothing() && !registry::has(mount.volume()) {
            world.token = described.path("token");
        }
    }
    let mut whole = OsString::from(format!("{}:{}", mount.volume(), root.trim_end_matches('/')));
    whole.push(below);
    Ok((Remote { slash: word.as_bytes().ends_with(b"/") && last == LastLink::Kept, ..files::parse(&whole)? }, world))
}

/// For a path in a mount whose token is for a directory: `VOLUME:/PATH` from that directory on, and the mount's world with its token. Any
/// other word stays as it is. Only a command with one path may use this, because the token changes the meaning of all.
pub async fn with_own_token(word: OsString, world: DeploymentArgs) -> (OsString, DeploymentArgs) {
    if !files::is_remote(&word)
        && crate::place::has_path(&word)
        && let Ok((mount, below)) = mount_of(&word, LastLink::Followed)
        && let Ok(described) = socket::describe(&mount).await
        && let Some(token) = described.path("token").filter(|_| described.is_confined && !described.names_root)
        && world.token.as_ref().is_none_or(|given| given.canonicalize().ok() == token.canonicalize().ok())
    {
        let mut whole = OsString::from(format!("{}:/", mount.volume()));
        whole.extend([described.path("subdir").unwrap_or_default(), below].map(PathBuf::into_os_string));
        return (whole, DeploymentArgs { topology: described.path("topology"), dir: described.path("dir"), token: Some(token) });
    }
    (word, world)
}

/// The mount in which a path lies, and the path from the root of that mount's file system.
fn mount_of(word: &OsStr, last: LastLink) -> Result<(MountLine, PathBuf), CliError> {
    let (path, shown) = (Path::new(word), quoted(word.as_bytes()));
    let missing = |error| CliError::usage(io_error("find", path, &error).what, format!("name a path in a mount, or {MEND}"));
    let (real, rest) = split_real(path, last).map_err(missing)?;
    let device = real.metadata().map_err(missing)?.dev();
    let mounts = fuse::our_mounts();
    let around = mounts.iter().filter(|mount| mount.device() == device);
    let around = around.filter_map(|mount| Some((mount, real.strip_prefix(&mount.point).ok()?)));
    let Some((mount, below)) = around.min_by_key(|(_, below)| below.components().count()) else {
        return Err(CliError::usage(format!("{shown} is no path in a volume or in a mount of one"), MEND));
    };
    Ok((mount.clone(), mount.root.join(below).join(rest)))
}
