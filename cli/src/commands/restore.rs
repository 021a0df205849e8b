//! `farshore backup` lists the moments that the buckets can restore. `farshore restore` restores one as a new volume.

use crate::backup::copy::{Counts, TreeCopy, ask};
use crate::backup::journal::{Journal, Plan, Request};
use crate::backup::replay::{self, Moment, Until};
use crate::backup::{Catalogue, Window};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED, io_error, io_failed};
use crate::files;
use crate::moment;
use crate::output::{Table, bytes, note, print, print_json};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use crate::world::ports;
use farshore_client::Durable;
use farshore_control::Deployment;
use farshore_control::buckets::Buckets;
use farshore_control::connect::{self, ClientOptions};
use farshore_control::deployment::Directory;
use farshore_control::deployment::bootstrap::{bucket_error, open_bucket};
use farshore_control::deployment::dir::DEFAULT_DIR;
use farshore_meta::kv::Store;
use farshore_objects::Bucket;
use farshore_types::topology::{Credentials, RegionSpec, Topology};
use farshore_types::{Attr, Ino, NodeKind, Query, QueryReply, SliceId, VolumeRecord, blocks_of, rfc3339};
use futures::future::join_all;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use toml_edit::{DocumentMut, InlineTable, value};

/// How long a bucket may take for its first answer. The bucket of a lost region never answers.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long the `up` of a killed restore may go on, and the pause between two looks at it.
const EARLIER_UP_MAX: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Unconfirmed blocks that are looked for at once.
const LOOKUPS_AT_ONCE: usize = 32;

pub const HELP: &str = "\
It reads only buckets, and changes nothing of VOLUME. If NAME is the topology's volume, that must be empty and gets the files: so a volume \
comes back whose clusters are all lost. Otherwise the directory ./NAME gets a world of one node for it, with its blocks in the backup's \
bucket. Every block is copied. After a break, the same command in the same directory goes on. The exit code is 1 if a file lacks blocks.";

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The volume, which the topology need not declare [default: the topology's only one]
    volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume whose backup is read; the topology need not declare it
    volume: String,
    /// The moment: a time such as 2026-12-24T14:00:00Z, or how long ago [default: the last one of the backup]
    #[arg(long, value_name = "TIME", value_parser = typed_moment)]
    at: Option<(String, u64)>,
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
    world: DeploymentArgs,
}

/// A moment as it was typed, and in microseconds.
fn typed_moment(text: &str) -> Result<(String, u64), String> {
    moment::parse(text).map(|at_us| (text.to_owned(), at_us)).map_err(|error| error.to_string())
}

/// The backup in one region's bucket.
struct RegionBackup<'a> {
    region: &'a RegionSpec,
    bucket: Arc<dyn Bucket>,
    catalogue: Catalogue,
}

/// The backups of a volume, and whether every bucket has answered. Prints a note for each bucket that has not.
async fn find<'a>(world: &'a Deployment, volume: &str, region: Option<&str>) -> Result<(Vec<RegionBackup<'a>>, bool), CliError> {
    let open_backup = async |region: &'a RegionSpec| {
        let bucket = open_bucket(&world.dir, &world.topology, region).await?;
        let silent = |_| CliError::failed(format!("the bucket of {} does not answer", region.name), "");
        let first = tokio::time::timeout(world.context.patience(PATIENCE), bucket.list(&format!("{volume}/backup/"), None, 1))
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
    let world = args.world.location().running()?;
    let (found, is_all) = find(&world, args.volume.as_ref().unwrap_or(&world.volume(None)?.name), None).await?;
    let (mut table, mut json) = (Table::new(&["BUCKET", "FROM", "LAST CHANGE", "SIZE OF ALL"]), vec![]);
    for RegionBackup { region, catalogue, .. } in &found {
        for window in listed(&region.name, catalogue) {
            // Rounded up to the second, so that `--at` with a printed time includes the change at that time.
            let [from, until] = [window.from_us, window.until_us].map(|us| rfc3339(us.next_multiple_of(1_000_000)));
            table.row(vec![region.name.clone(), from, until, bytes(catalogue.bytes)]);
            json.push(serde_json::json!({ "region": region.name, "from_us": window.from_us, "until_us": window.until_us }));
        }
    }
    if args.json {
        print_json(&json)
    } else {
        print(&table.render())
    }
    Ok(if is_all && !json.is_empty() { EXIT_DONE } else { EXIT_FAILED })
}

/// The moments that a bucket can restore by itself. Prints a note if that is not known, or if there are none.
fn listed(region: &str, catalogue: &Catalogue) -> Vec<Window> {
    if !catalogue.is_checked() {
        note(&format!("an earlier release wrote the backup in {region}, and did not check that this bucket has the blocks"));
        return catalogue.windows();
    }
    let confirmed = catalogue.confirmed();
    if let (None, Some(logged)) = (confirmed.last(), catalogue.windows().last()) {
        note(&format!(
            "the bucket of {region} has the metadata up to {}, but is not known to have the blocks of any moment; see `farshore lag`",
            rfc3339(logged.until_us)
        ));
    }
    confirmed
}

pub async fn run(args: Args) -> Done {
    tokio::select! {
        done = restore(&args) => done,
        error = shutdown::interrupted() => Err(CliError { mend: "repeat the command in this directory to go on".to_owned(), ..error }),
    }
}

async fn restore(args: &Args) -> Done {
    if args.name == args.volume {
        return Err(CliError::usage("--as names the volume itself, whose blocks are in the way", "choose another name"));
    }
    let (world, name) = (args.world.location().running()?, &args.name);
    let mut journal = Journal::open(Path::new(".").join(format!("{name}.restore")))?;
    let request = Request { volume: args.volume.clone(), path: args.path.clone(), at: args.at.clone().map(|(typed, _)| typed) };
    let until = until(args, &request, &journal)?;
    let (found, _) = find(&world, &args.volume, args.from.as_deref()).await?;
    let mut from = furthest(&found, until.time_us());
    let replayed = replay::moment(&*from.bucket, &from.catalogue, &args.volume, until).await;
    let mut moment = replayed.map_err(|error| if journal.plan.is_some() { begin_anew(error.what, &journal) } else { error })?;
    let record = moment.store.read().and_then(|kv| farshore_meta::volume(&*kv)).map_err(unreadable)?;
    let record = record.ok_or_else(|| CliError::failed("the backup has no record of its volume", ""))?;
    let buckets = Buckets::new(&world, &record).patient();
    if args.at.is_none()
        && journal.plan.is_none()
        && let Some((other, window)) = last_confirmed(&found)
        && !has_blocks(&moment, &from.catalogue, &buckets).await?
    {
        note(&format!(
            "the changes up to {} lack blocks, so the last complete moment is restored; `--at 0s` takes them, with holes",
            rfc3339(moment.header.time.0)
        ));
        from = other;
        moment = replay::moment(&*from.bucket, &from.catalogue, &args.volume, Until::Time(window.until_us)).await?;
    }
    let (top, time) = (directory(&moment, &args.path)?, rfc3339(moment.header.time.0));
    if args.at.is_some() && !moment.is_exact {
        note(&format!("the backup ends with the change of {time}; if there were later ones, it lacks them"));
    }
    let is_beside = world.topology.volume(name).is_none();
    let beside = is_beside.then(|| topology_beside(&world, from.region, name, &record)).transpose()?;
    if is_beside && journal.plan.is_none() && Path::new(name).symlink_metadata().is_ok() {
        return Err(CliError::failed(format!("./{name} exists, and is no unfinished restore"), "choose another name with --as"));
    }
    begin(&mut journal, request, &moment)?;
    let target = match &beside {
        Some(topology) => start_beside(name, topology).await?,
        None => world.clone(),
    };
    let counts = copy(&moment, &buckets, &journal, (&args.path, top), &target).await?;
    let (names, size) =
        (farshore_types::counted(counts.names.get(), "name"), bytes(counts.bytes.get() + counts.kept_bytes.get()));
    print(&format!("{name} is {}:{} after its change of {time}: {names}, {size}\n", args.volume, args.path));
    if is_beside {
        print(&format!("in ./{name}, `farshore mount {name} DIR` shows it, and `farshore down` stops it\n"));
    }
    end(&journal, counts.partial.get(), buckets.may_have_more())
}

fn unreadable(error: farshore_meta::kv::StorageError) -> CliError {
    CliError::failed(format!("the backup's state cannot be read: {error}"), "")
}

fn begin_anew(what: String, journal: &Journal) -> CliError {
    let journal = journal.path().display();
    CliError::failed(what, format!("to begin anew, choose another name with --as, or remove {journal} and what it has restored"))
}

/// Where the replay ends: at the moment of an unfinished restore, or else at the one that is asked for.
fn until(args: &Args, request: &Request, journal: &Journal) -> Result<Until, CliError> {
    let Some(plan) = &journal.plan else { return Ok(Until::Time(args.at.as_ref().map_or(u64::MAX, |(_, at_us)| *at_us))) };
    if plan.request != *request {
        let Request { volume, path, at } = &plan.request;
        let at = at.as_ref().map(|at| format!(" --at {at:?}")).unwrap_or_default();
        let command = format!("farshore restore {volume}{at} --path {path:?} --as {}", args.name);
        return Err(begin_anew(format!("another restore is unfinished, which `{command}` continues"), journal));
    }
    note("this continues a restore that was broken off");
    Ok(Until::Entry { checkpoint_us: plan.checkpoint_us, index: plan.index })
}

/// The backup whose log reaches furthest after a moment, in the latest history. A primary that was cut off may have gone on with its own
/// bucket's backup after a failover.
fn furthest<'a, 'w>(found: &'a [RegionBackup<'w>], at_us: u64) -> &'a RegionBackup<'w> {
    let reach = |RegionBackup { catalogue, .. }: &&RegionBackup| {
        let until = catalogue.windows().iter().filter(|window| window.from_us <= at_us).map(|window| window.until_us).max();
        (catalogue.before(at_us).map(|checkpoint| checkpoint.failovers), until)
    };
    found.iter().max_by_key(reach).expect("there is at least one")
}

/// The latest window that some bucket can restore by itself.
fn last_confirmed<'a, 'w>(found: &'a [RegionBackup<'w>]) -> Option<(&'a RegionBackup<'w>, Window)> {
    let windows = found.iter().filter_map(|backup| Some((backup, backup.catalogue.confirmed().pop()?)));
    windows.max_by_key(|(_, window)| (window.failovers, window.until_us))
}

/// Whether the buckets have those blocks of a backup's last moment that were added after its last confirmed one.
async fn has_blocks(moment: &Moment, catalogue: &Catalogue, buckets: &Buckets<'_>) -> Result<bool, CliError> {
    let confirmed = catalogue.confirmed_until(moment.checkpoint.failovers).unwrap_or_default();
    let (kv, mut batch) = (moment.store.read().map_err(unreadable)?, vec![]);
    let has_all =
        async |batch: Vec<_>| join_all(batch.into_iter().map(|block| buckets.has(block))).await.into_iter().all(|has| has);
    for slice in farshore_meta::live_slices(&*kv, SliceId(0), None).map_err(unreadable)? {
        let (id, slice) = slice.map_err(unreadable)?;
        for block in blocks_of(id, slice.size, buckets.record.block_size).filter(|_| slice.added.0 > confirmed) {
            batch.push(block);
            if batch.len() == LOOKUPS_AT_ONCE && !has_all(std::mem::take(&mut batch)).await {
                return Ok(false);
            }
        }
    }
    Ok(has_all(batch).await)
}

/// Records the moment in the journal, or checks that it is the one which the journal has.
fn begin(journal: &mut Journal, request: Request, moment: &Moment) -> Result<(), CliError> {
    let chain = blake3::Hash::from_bytes(moment.header.chain.0).to_hex().to_string();
    if journal.plan.as_ref().is_some_and(|plan| plan.chain != chain) {
        return Err(begin_anew("no bucket that answers has the moment of the unfinished restore".to_owned(), journal));
    }
    if !journal.begin(Plan { request, checkpoint_us: moment.checkpoint.time_us, index: moment.header.index.0, chain })? {
        note(&format!("{} cannot be written, so this restore cannot go on after a break", journal.path().display()));
    }
    Ok(())
}

/// Ends the journal, unless `partial` files lack blocks that a bucket may still have.
fn end(journal: &Journal, partial: u64, may_have_more: bool) -> Done {
    let lack = farshore_types::counted_with(partial, "file", ["lacks blocks", "lack blocks"]);
    if partial > 0 && may_have_more {
        let journal = journal.path().display();
        let mend = format!("repeat the command when the other buckets answer; to use the volume as it is, remove {journal}");
        return Err(CliError::failed(lack, mend));
    }
    journal.end()?;
    if partial == 0 {
        Ok(EXIT_DONE)
    } else {
        Err(CliError::failed(lack, "`farshore backup` lists the moments that are complete"))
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

async fn copy(
    moment: &Moment,
    buckets: &Buckets<'_>,
    journal: &Journal,
    (path, top): (&str, Attr),
    target: &Deployment,
) -> Result<Counts, CliError> {
    let spec = target.volume(None)?;
    let mut config = connect::config(target, spec, &ClientOptions::default()).await?;
    (config.background_jobs, config.durable) = (false, Durable::AtClose);
    let (volume, root) = (connect::connect(&crate::terminal::context(false), config).await?, format!("{}:/", spec.name));
    let progress = Progress::new(Unit::Bytes, false);
    progress.begin("restoring", None);
    let (uuid, counts) = (volume.record().uuid, Counts::default());
    let is_resumed = journal.has_target(uuid);
    let tree = TreeCopy { store: &moment.store, buckets, journal, is_resumed, to: &volume, progress: &progress, counts };
    let copy = async {
        if !is_resumed {
            if !volume.readdir(Ino::ROOT, None, 1).await.map_err(|error| files::failed(&root, &error))?.0.is_empty() {
                journal.end()?;
                let what = format!("{root} is not empty, and no restore into it is unfinished in this directory");
                return Err(CliError::failed(what, "empty it, or choose another name with --as"));
            }
            journal.set_target(uuid)?;
        }
        tree.run(path.as_bytes(), top).await
    };
    let copied = copy.await;
    progress.finish();
    copied.and(volume.shutdown().await.map_err(|error| files::failed(&root, &error)))?;
    Ok(tree.counts)
}

/// A world of one node, whose volume has its blocks in this region's bucket.
fn topology_beside(world: &Deployment, region: &RegionSpec, name: &str, like: &VolumeRecord) -> Result<Topology, CliError> {
    let (at, bucket, size) = (&region.name, bucket_table(world, region)?, like.block_size);
    let text = format!(
        "format = 1\nname = {name:?}\n[region.{at:?}]\nnodes = [{{ name = \"node\", listen = \"127.0.0.1:7411\" }}]\nbucket = {bucket}\n\
         [volume.{name:?}]\ninitial_primary = {at:?}\nblock_size = \"{}KiB\"\n",
        size >> 10
    );
    Ok(ports::on_free_ports(&Topology::parse(&text, "--as")?)?)
}

/// Starts that world in `./NAME`. What an earlier run has made there stays.
async fn start_beside(name: &str, topology: &Topology) -> Result<Deployment, CliError> {
    let (file, dir) = (Path::new(name).join("topology.toml"), Directory::new(Path::new(name).join(DEFAULT_DIR)));
    if !file.exists() {
        let made =
            std::fs::create_dir_all(name).and_then(|()| farshore_disk::write_durably(&file, topology.text.as_bytes(), 0o644));
        made.map_err(|error| io_error("make", &file, &error))?;
    }
    let context = crate::terminal::context(false);
    let wait = context.wait(format!("the world in ./{name}"), context.limit(EARLIER_UP_MAX));
    // When the time is over, `up` names the process that holds the lock.
    while dir.root().exists() && dir.lock().is_err() {
        if wait.pause("an earlier `farshore up` still runs there", LOOK_EVERY).await.is_err() {
            break;
        }
    }
    let mut up = Command::new(std::env::current_exe().map_err(|error| io_failed("find this program", &error))?);
    up.arg("up").current_dir(name).env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOKEN");
    if !up.stdout(Stdio::null()).status().map_err(|error| io_failed("run `farshore up`", &error))?.success() {
        return Err(CliError::failed(
            format!("the world in ./{name} did not start"),
            "correct the error that `up` printed, and repeat the command",
        ));
    }
    Ok(DeploymentArgs { topology: Some(file), dir: Some(dir.root().to_owned()), token: None }.location().running()?)
}

/// A region's `bucket`, as a topology in another directory must write it.
fn bucket_table(world: &Deployment, region: &RegionSpec) -> Result<InlineTable, CliError> {
    let declared: DocumentMut = world.topology.text.parse().expect("the text was parsed before");
    let mut table = declared["region"][&region.name]["bucket"].clone().into_table().unwrap_or_default();
    let keys = match &region.bucket.credentials {
        Credentials::Generated => world.dir.secret(&region.name),
        Credentials::File(path) => farshore_objects::key_file(world.topology.base_dir(), path),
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
