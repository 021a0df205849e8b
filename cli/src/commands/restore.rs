//! `farshore backup` lists the moments that the buckets can restore. `farshore restore` restores one as a new volume.

use super::handover::Buckets;
use crate::backup::Catalogue;
use crate::backup::copy::{Counts, TreeCopy, ask};
use crate::backup::replay::{self, Moment};
use crate::connect::{self, ClientOptions};
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED, io_error, io_failed};
use crate::output::{Table, bytes, note, print, print_json};
use crate::progress::{Progress, Unit};
use crate::topology_file::{World, WorldArgs};
use crate::world::begin::{bucket_error, open_bucket};
use crate::world::ports;
use crate::{files, moment, shutdown};
use farshore_client::Durable;
use farshore_meta::kv::Store;
use farshore_objects::Bucket;
use farshore_types::topology::{Credentials, RegionSpec, Topology};
use farshore_types::{Attr, Ino, NodeKind, Query, QueryReply, VolumeRecord, rfc3339};
use futures::future::join_all;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use toml_edit::{DocumentMut, InlineTable, value};

/// How long a bucket may take for its first answer. The bucket of a lost region never answers.
const PATIENCE: Duration = Duration::from_secs(15);

pub const HELP: &str = "\
It reads only buckets, and changes nothing of VOLUME. If NAME is the topology's volume, that must be empty and gets the files: so a volume \
comes back whose clusters are all lost. Otherwise the directory ./NAME gets a world of one node for it, with its blocks in the backup's \
bucket. Every block is copied. The exit code is 1 if a file lacks blocks.";

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The volume, which the topology need not declare [default: the topology's only one]
    volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: WorldArgs,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume whose backup is read; the topology need not declare it
    volume: String,
    /// The moment: a time such as 2026-12-24T14:00:00Z, or how long ago [default: the last one of the backup]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    at: Option<u64>,
    /// The name of the new volume
    #[arg(long = "as", value_name = "NAME")]
    name: String,
    /// The directory that becomes its root
    #[arg(long, value_name = "/PATH", default_value = "/")]
    path: String,
    /// The region whose bucket's backup is read [default: the one that reaches furthest]
    #[arg(long, value_name = "REGION")]
    from: Option<String>,
    #[command(flatten)]
    world: WorldArgs,
}

/// The backup in one region's bucket.
struct RegionBackup<'a> {
    region: &'a RegionSpec,
    bucket: Arc<dyn Bucket>,
    catalogue: Catalogue,
}

/// The backups of a volume, and whether every bucket has answered. Prints a note for each bucket that has not.
async fn find<'a>(world: &'a World, volume: &str, region: Option<&str>) -> Result<(Vec<RegionBackup<'a>>, bool), CliError> {
    let open_backup = async |region: &'a RegionSpec| {
        let bucket = open_bucket(&world.dir, &world.topology, region).await?;
        let silent = |_| CliError::failed(format!("the bucket of {} does not answer", region.name), "");
        let first = tokio::time::timeout(crate::wait::patience(PATIENCE), bucket.list(&format!("{volume}/backup/"), None, 1))
            .await
            .map_err(silent)?;
        first.map_err(|error| bucket_error(region, &error))?;
        let catalogue = Catalogue::of(&*bucket, volume).await.map_err(|error| bucket_error(region, &error))?;
        Ok::<_, CliError>(RegionBackup { region, bucket, catalogue })
    };
    let all = join_all(world.regions(region)?.into_iter().map(open_backup)).await;
    let silent = all.iter().filter_map(|found| found.as_ref().err()).inspect(|error| note(&error.what)).count();
    let found: Vec<_> = all.into_iter().flatten().filter(|found| !found.catalogue.checkpoints.is_empty()).collect();
    if found.is_empty() {
        let mend = "`backup = { every = \"1h\", keep = \"14d\", to = [REGION] }` under the topology's volume makes one";
        return Err(CliError::failed(format!("no bucket that answers has a backup of {volume}"), mend));
    }
    Ok((found, silent == 0))
}

pub async fn list(args: ListArgs) -> Done {
    let world = args.world.running()?;
    let (found, is_all) = find(&world, args.volume.as_ref().unwrap_or(&world.volume(None)?.name), None).await?;
    let (mut table, mut json) = (Table::new(&["BUCKET", "FROM", "LAST CHANGE", "SIZE OF ALL"]), vec![]);
    for RegionBackup { region, catalogue, .. } in &found {
        for window in catalogue.windows() {
            table.row(vec![region.name.clone(), rfc3339(window.from_us), rfc3339(window.until_us), bytes(catalogue.bytes)]);
            json.push(serde_json::json!({ "region": region.name, "from_us": window.from_us, "until_us": window.until_us }));
        }
    }
    if args.json {
        print_json(&json)
    } else {
        print(&table.render())
    }
    Ok(if is_all { EXIT_DONE } else { EXIT_FAILED })
}

pub async fn run(args: Args) -> Done {
    tokio::select! {
        done = restore(&args) => done,
        error = shutdown::interrupted() => Err(CliError { mend: format!("empty or remove {}, and repeat the command", args.name), ..error }),
    }
}

async fn restore(args: &Args) -> Done {
    if args.name == args.volume {
        return Err(CliError::usage("--as names the volume itself, whose blocks are in the way", "choose another name"));
    }
    let (world, at_us) = (args.world.running()?, args.at.unwrap_or(u64::MAX));
    let (found, _) = find(&world, &args.volume, args.from.as_deref()).await?;
    // A primary that was cut off may have gone on with its own bucket's backup after a failover.
    let reach = |RegionBackup { catalogue, .. }: &&RegionBackup| {
        let until = catalogue.windows().iter().filter(|window| window.from_us <= at_us).map(|window| window.until_us).max();
        (catalogue.before(at_us).map(|checkpoint| checkpoint.failovers), until)
    };
    let from = found.iter().max_by_key(reach).expect("there is at least one");
    let moment = replay::moment(&*from.bucket, &from.catalogue, &args.volume, at_us).await?;
    let (top, time) = (directory(&moment, &args.path)?, rfc3339(moment.header.time.0));
    let record = moment.store.read().and_then(|kv| farshore_meta::volume(&*kv));
    let record = record.map_err(|error| CliError::failed(format!("the backup's state cannot be read: {error}"), ""))?;
    let record = record.ok_or_else(|| CliError::failed("the backup has no record of its volume", ""))?;
    if args.at.is_some() && !moment.is_exact {
        note(&format!("the backup ends with the change of {time}; if there were later ones, it lacks them"));
    }
    let is_beside = world.topology.volume(&args.name).is_none();
    let target = if is_beside { start_beside(&world, from.region, &args.name, &record)? } else { world.clone() };
    let Counts { names, bytes: size, partial } =
        copy(&moment, Buckets::new(&world, &record).patient(), (&args.path, top), &target).await?;
    let (volume, name) = (&args.volume, &args.name);
    print(&format!(
        "{name} is {volume}:{} after its change of {time}: {}, {}\n",
        args.path,
        farshore_types::counted(names.get(), "name"),
        bytes(size.get())
    ));
    if is_beside {
        print(&format!("in ./{name}, `farshore mount {name} DIR` shows it, and `farshore down` stops it\n"));
    }
    match partial.get() {
        0 => Ok(EXIT_DONE),
        count => Err(CliError::failed(
            farshore_types::counted_with(count, "file", ["lacks blocks", "lack blocks"]),
            "an earlier moment or another region's bucket may have them",
        )),
    }
}

/// The directory at a path of the moment.
fn directory(moment: &Moment, path: &str) -> Result<Attr, CliError> {
    let attr = |query: Query| match ask(&moment.store, path.as_bytes(), &query)? {
        QueryReply::Attr(attr) if attr.kind == NodeKind::Directory => Ok(attr),
        _ => Err(CliError::usage(format!("--path: {path} was no directory then"), "name the directory that has it")),
    };
    let mut names = path.split('/').filter(|name| !name.is_empty());
    names.try_fold(attr(Query::GetAttr { ino: Ino::ROOT })?, |parent, name| {
        attr(Query::Lookup { parent: parent.ino, name: name.into() })
    })
}

async fn copy(moment: &Moment, buckets: Buckets<'_>, (path, top): (&str, Attr), target: &World) -> Result<Counts, CliError> {
    let spec = target.volume(None)?;
    let mut config = connect::config(target, spec, &ClientOptions::default()).await?;
    (config.background_jobs, config.durable) = (false, Durable::AtClose);
    let (volume, root) = (connect::connect(config).await?, format!("{}:/", spec.name));
    let progress = Progress::new(Unit::Bytes, false);
    progress.begin("restoring", None);
    let tree = TreeCopy { store: &moment.store, buckets, to: &volume, progress: &progress, counts: Counts::default() };
    let copied = match volume.readdir(Ino::ROOT, None, 1).await {
        Ok((entries, _)) if entries.is_empty() => tree.run(path.as_bytes(), top).await,
        Ok(_) => Err(CliError::failed(format!("{root} is not empty"), "empty it, or choose another name with --as")),
        Err(error) => Err(files::failed(&root, &error)),
    };
    progress.finish();
    copied.and(volume.shutdown().await.map_err(|error| files::failed(&root, &error)))?;
    Ok(tree.counts)
}

/// Starts a world of one node in `./NAME`, whose volume has its blocks in this region's bucket.
fn start_beside(world: &World, region: &RegionSpec, name: &str, like: &VolumeRecord) -> Result<World, CliError> {
    let (at, bucket, size) = (&region.name, bucket_table(world, region)?, like.block_size);
    let text = format!(
        "format = 1\nname = {name:?}\n[region.{at:?}]\nnodes = [{{ name = \"node\", listen = \"127.0.0.1:7411\" }}]\nbucket = {bucket}\n\
         [volume.{name:?}]\ninitial_primary = {at:?}\nblock_size = \"{}KiB\"\n",
        size >> 10
    );
    let topology = ports::on_free_ports(&Topology::parse(&text, "--as")?)?;
    let file = Path::new(name).join("topology.toml");
    let made = std::fs::create_dir(name).and_then(|()| std::fs::write(&file, &topology.text));
    made.map_err(|error| CliError {
        mend: "choose another name with --as".to_owned(),
        ..io_error("make", Path::new(name), &error)
    })?;
    let mut up = Command::new(std::env::current_exe().map_err(|error| io_failed("find this program", &error))?);
    up.arg("up").current_dir(name).env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOKEN");
    if !up.stdout(Stdio::null()).status().map_err(|error| io_failed("run `farshore up`", &error))?.success() {
        return Err(CliError::failed(
            format!("the world in ./{name} did not start"),
            "correct the error that `up` printed, remove that directory, and repeat the command",
        ));
    }
    WorldArgs { topology: Some(file), dir: Some(Path::new(name).join(crate::world::dir::DEFAULT_DIR)), token: None }.running()
}

/// A region's `bucket`, as a topology in another directory must write it.
fn bucket_table(world: &World, region: &RegionSpec) -> Result<InlineTable, CliError> {
    let declared: DocumentMut = world.topology.text.parse().expect("the text was parsed before");
    let mut table = declared["region"][&region.name]["bucket"].clone().into_table().unwrap_or_default();
    let keys = match &region.bucket.credentials {
        Credentials::Generated => world.dir.secret(&region.name),
        Credentials::File(path) => world.topology.base_dir().join(path),
        _ => return Ok(table.into_inline_table()),
    };
    if region.bucket.embedded.is_some() {
        table.clear();
        table["url"] = value(region.bucket.url.to_string());
    }
    let keys = std::path::absolute(&keys).map_err(|error| io_error("find", &keys, &error))?;
    table["credentials"] = value(InlineTable::from_iter([("file", keys.to_string_lossy().into_owned())]));
    Ok(table.into_inline_table())
}
