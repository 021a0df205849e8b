//! Finds the volume, the path in it and the world for a path in a mount.

use super::socket;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, io_error};
use crate::files::{self, Remote};
use farshore_client::fuse;
use farshore_types::name::quoted;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const MEND: &str = "write VOLUME:/PATH, for example demo:/home";

/// Takes `VOLUME:/PATH`, or a path in a mount. For the latter, the world is that of the mount, unless `world` names one.
pub async fn resolve(word: &OsStr, mut world: DeploymentArgs) -> Result<(Remote, DeploymentArgs), CliError> {
    if files::is_remote(word) {
        return Ok((files::parse(word)?, world));
    }
    let (path, shown) = (Path::new(word), quoted(word.as_bytes()));
    let missing = |error| CliError::usage(io_error("find", path, &error).what, format!("name a path in a mount, or {MEND}"));
    let real = path.canonicalize().map_err(missing)?;
    let device = real.metadata().map_err(missing)?.dev();
    let mounts = fuse::our_mounts();
    let around = mounts.iter().filter(|mount| mount.device() == device);
    let around = around.filter_map(|mount| Some((mount, real.strip_prefix(&mount.point).ok()?)));
    let Some((mount, below)) = around.min_by_key(|(_, below)| below.components().count()) else {
        return Err(CliError::usage(format!("{shown} is no path in a volume or in a mount of one"), MEND));
    };
    let described = socket::describe_with_root(mount).await;
    let (described, root) = described.map_err(|why| CliError::failed(format!("the mount of {shown}: {why}"), MEND))?;
    if world.topology.is_none() && world.dir.is_none() {
        let option = |name: &str| described.options.iter().find_map(|option| option.strip_prefix(name)).map(PathBuf::from);
        (world.topology, world.dir) = (option("topology="), option("dir="));
    }
    let mut whole = OsString::from(format!("{}:{}", mount.volume(), root.trim_end_matches('/')));
    whole.push(mount.root.join(below));
    Ok((Remote { slash: false, ..files::parse(&whole)? }, world))
}
