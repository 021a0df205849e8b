//! The deployment of one node that a restore starts for a volume which the topology does not declare.

use crate::deployment::dir::DEFAULT_DIR;
use crate::deployment::edit;
use crate::volumes::BlockOptions;
use crate::{Context, Deployment, Directory, Error, Location, io_error};
use farshore_types::VolumeRecord;
use farshore_types::topology::{Credentials, RegionSpec, Topology};
use futures::future::BoxFuture;
use std::path::Path;
use std::time::Duration;
use toml_edit::{InlineTable, value};

/// How long the `up` of a killed restore may go on, and the pause between two looks at it.
const EARLIER_UP_MAX: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Runs the processes of a new deployment on this machine, which this library does not do itself.
pub trait Launcher: Sync {
    /// Returns the topology with addresses on which its node can listen.
    fn place(&self, topology: &Topology) -> Result<Topology, Error>;

    /// Starts and bootstraps the deployment of `topology.toml` in `directory`, with its data in `.farshore` there, as `farshore up` does
    /// in that directory. A repeated restore calls it again, also if the deployment runs.
    fn start<'a>(&'a self, directory: &'a Path) -> BoxFuture<'a, Result<(), Error>>;
}

/// A deployment of one node, whose volume has its blocks in this region's bucket.
pub fn topology(deployment: &Deployment, region: &RegionSpec, name: &str, like: &VolumeRecord) -> Result<Topology, Error> {
    let (at, bucket, size) = (&region.name, bucket_table(deployment, region)?, like.block_size);
    let text = format!(
        "format = 1\nname = {name:?}\n[region.{at:?}]\nnodes = [{{ name = \"node\", listen = \"127.0.0.1:7411\" }}]\nbucket = {bucket}\n\
         [volume.{name:?}]\ninitial_primary = {at:?}\nblock_size = \"{}KiB\"\n",
        size >> 10
    );
    let key = like.encrypted.then(|| deployment.needed_key(&like.name)).transpose()?;
    let blocks = BlockOptions { compression: like.compression, encryption_key: key.map(|key| key.path().to_owned()) };
    blocks.declared(&Topology::parse(&text, "--as")?, name)
}

/// Starts that deployment in `directory`. What an earlier run has made there stays.
pub async fn start(
    context: &Context,
    launcher: &dyn Launcher,
    directory: &Path,
    topology: &Topology,
) -> Result<Deployment, Error> {
    let (file, dir) = (directory.join("topology.toml"), Directory::new(directory.join(DEFAULT_DIR)));
    if !file.exists() {
        let made = std::fs::create_dir_all(directory)
            .and_then(|()| farshore_disk::write_durably(&file, topology.text.as_bytes(), 0o644));
        made.map_err(|error| io_error("make", &file, &error))?;
    }
    let wait = context.wait(format!("the deployment in {}", directory.display()), context.limit(EARLIER_UP_MAX));
    // When the time is over, `up` names the process that holds the lock.
    while dir.root().exists() && dir.lock().is_err() {
        if wait.pause("an earlier `farshore up` still runs there", LOOK_EVERY).await.is_err() {
            break;
        }
    }
    launcher.start(directory).await?;
    Location { topology: Some(file), dir: Some(dir.root().to_owned()), context: context.clone(), ..Location::default() }.running()
}

/// A region's `bucket`, as a topology in another directory must write it.
fn bucket_table(deployment: &Deployment, region: &RegionSpec) -> Result<InlineTable, Error> {
    let declared = edit::document(&deployment.topology);
    let mut table = declared["region"][&region.name]["bucket"].clone().into_table().unwrap_or_default();
    let keys = match &region.bucket.credentials {
        Credentials::Generated => deployment.dir.secret(&region.name),
        Credentials::File(path) => farshore_objects::key_file(deployment.topology.base_dir(), path),
        _ => return Ok(table.into_inline_table()),
    };
    if region.bucket.embedded.is_some() {
        table.clear();
        table["url"] = value(region.bucket.url.to_string());
    }
    let keys = std::path::absolute(&keys).map_err(|error| io_error("find", &keys, &error))?;
    crate::enrollment::key_copies::keep(&deployment.dir, &keys)?;
    table["credentials"] = value(InlineTable::from_iter([("file", keys.to_string_lossy().into_owned())]));
    Ok(table.into_inline_table())
}
