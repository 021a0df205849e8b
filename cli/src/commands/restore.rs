//! `farshore backup` lists the moments that the buckets can restore. `farshore restore` restores one as a new volume.

use crate::deployment_args::{DeploymentArgs, KeyArgs};
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::moment;
use crate::output::{Table, bytes, print, print_json};
use crate::place::Place;
use crate::shutdown;
use crate::world::ports;
use farshore_control::Error;
use farshore_control::backup::{Launcher, RestoreOptions, RestoreTime};
use farshore_control::internal::io_failed;
use farshore_types::topology::Topology;
use farshore_types::{counted, counted_with, rfc3339};
use futures::future::BoxFuture;
use std::path::Path;
use std::process::{Command, Stdio};

pub const HELP: &str = "\
It reads only buckets, and changes nothing of VOLUME. If NAME is the topology's volume, that must be empty and gets the files: so a volume \
comes back whose clusters are all lost. Otherwise the directory ./NAME gets a deployment of one node for it, with its blocks in the backup's \
bucket. Every block is copied. After a break, the same command in the same directory goes on. The exit code is 1 if a file lacks blocks.";

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The volume, which the topology need not declare [default: the topology's first one]
    volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume whose backup is read; the topology need not declare it. VOLUME:/PATH or a path in a mount also says --path
    volume: String,
    /// The moment: a time such as 2026-12-24T14:00:00Z, or how long ago [default: the last one of the backup]
    #[arg(long, value_name = "TIME", value_parser = typed_moment)]
    at: Option<RestoreTime>,
    /// The name of the new volume
    #[arg(long = "as", value_name = "NAME")]
    name: String,
    /// The directory that becomes its root [default: /]
    #[arg(long, value_name = "/PATH")]
    path: Option<String>,
    /// The region whose bucket's backup is read [default: the one that reaches furthest]
    #[arg(long, value_name = "REGION")]
    from: Option<String>,
    /// Leave out the snapshots, the trash and the quotas, which a restore of / otherwise brings back
    #[arg(long)]
    files_only: bool,
    /// Allow NAME to be a volume without encryption although VOLUME is encrypted; its buckets then have the files in the clear
    #[arg(long)]
    decrypt: bool,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    world: DeploymentArgs,
}

fn typed_moment(text: &str) -> Result<RestoreTime, &'static str> {
    Ok(RestoreTime { text: text.to_owned(), time_us: moment::parse(text)? })
}

pub async fn list(args: ListArgs) -> Done {
    let list = args.world.location().running()?.backups(args.volume.as_deref()).await?;
    if args.json {
        print_json(&list.windows);
    } else {
        let mut table = Table::new(&["BUCKET", "FROM", "LAST CHANGE", "SIZE OF ALL"]);
        for (at, window) in list.windows.iter().enumerate() {
            // Rounded up to the second, so that `--at` with a printed time includes the change at that time.
            let [from, until] = [window.from_us, window.until_us].map(|us| rfc3339(us.next_multiple_of(1_000_000)));
            // A gap may begin within that second.
            let has_gap = list.windows.get(at + 1).is_some_and(|next| next.region == window.region);
            let exact = || rfc3339(window.until_us).replace('Z', &format!(".{:06}Z", window.until_us % 1_000_000));
            let until = if has_gap { exact() } else { until };
            table.row(vec![window.region.clone(), from, until, bytes(window.backup_bytes)]);
        }
        print(&table.render());
    }
    Ok(if list.is_complete && !list.windows.is_empty() { EXIT_DONE } else { EXIT_FAILED })
}

pub async fn run(args: Args) -> Done {
    tokio::select! {
        done = restore(args) => done,
        error = shutdown::interrupted() => Err(CliError { mend: "repeat the command in this directory to go on".to_owned(), ..error }),
    }
}

async fn restore(Args { volume, at, name, path, from, files_only, decrypt, key, world }: Args) -> Done {
    let place = Place::of(Some(volume), ("--path", path), world).await?;
    let options =
        RestoreOptions { volume: place.name(), name, at, path: place.text_or_root()?, from, directory: ".".into(), decrypt };
    let deployment = place.world.location().running()?.with_encryption_key(key.file());
    let restored =
        if files_only { deployment.restore_files(&options, &Up).await? } else { deployment.restore(&options, &Up).await? };
    let RestoreOptions { volume, name, path, .. } = options;
    let (time, names, size) = (rfc3339(restored.time_us), counted(restored.names, "name"), bytes(restored.bytes));
    print(&format!("{name} is {volume}:{path} after its change of {time}: {names}, {size}\n"));
    if let Some(directory) = &restored.directory {
        print(&format!("in {}, `farshore mount {name} DIR` shows it, and `farshore down` stops it\n", directory.display()));
    }
    if restored.partial_files == 0 {
        return Ok(EXIT_DONE);
    }
    let fix = match &restored.unfinished {
        Some(journal) => {
            format!("repeat the command when the other buckets answer; to use the volume as it is, remove {}", journal.display())
        }
        None => "`farshore backup` lists the moments that are complete".to_owned(),
    };
    Err(CliError::failed(counted_with(restored.partial_files, "file", ["lacks blocks", "lack blocks"]), fix))
}

/// Starts the new deployment by `farshore up`.
struct Up;

impl Launcher for Up {
    fn place(&self, topology: &Topology) -> Result<Topology, Error> {
        Ok(ports::on_free_ports(topology)?)
    }

    fn start<'a>(&'a self, directory: &'a Path) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut up = Command::new(std::env::current_exe().map_err(|error| io_failed("find this program", &error))?);
            up.arg("up")
                .current_dir(directory)
                .env_remove("FARSHORE_TOPOLOGY")
                .env_remove("FARSHORE_DIR")
                .env_remove("FARSHORE_TOKEN");
            if !up.stdout(Stdio::null()).status().map_err(|error| io_failed("run `farshore up`", &error))?.success() {
                return Err(Error::failed(
                    format!("the deployment in {} did not start", directory.display()),
                    "correct the error that `up` printed, and repeat the command",
                ));
            }
            Ok(())
        })
    }
}
