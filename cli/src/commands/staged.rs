//! `farshore staged list|upload|export|dismiss`: data that clients could not commit for a while, and the journals of mounts with
//! `--writeback`.

use crate::deployment_args::{DeploymentArgs, KeyArgs};
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{bytes, print, print_json};
use crate::progress::{Progress, Unit};
use crate::render;
use farshore_client::internal::{Export, Exported, JournalListing, Recovered, export_staged, list_journals, list_staged};
use farshore_client::{FsError, Volume};
use farshore_control::Deployment;
use farshore_control::internal::connect::{self, ClientOptions};
use farshore_control::internal::journals::{self, RUNBOOK};
use farshore_control::internal::observe::why_not_serving;
use farshore_control::internal::silence;
use farshore_control::keys::{KEY_VARIABLE, KeyFile};
use farshore_types::counted;
use farshore_types::{Op, Uuid};
use farshore_wire::journal::JournalState;
use farshore_wire::view::StatusView;
use serde_json::json;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where mounts without `--cache-dir` keep staged data if this machine has no world.
const SYSTEM_DIR: &str = "/var/lib/farshore";
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List what clients hold, also those that have ended
    List {
        /// The volume [default: the topology's first one]
        volume: Option<String>,
        /// List the files in this cache directory of this machine instead
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        /// List only the journals of mounts with --writeback. JSON has them only with this option
        #[arg(long)]
        journals: bool,
        #[command(flatten)]
        world: DeploymentArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Upload what ended mounts have left in a cache directory, also one of another host that this machine reaches
    Upload {
        /// The volume
        volume: String,
        /// The cache directory of the mounts [default: the one that mounts use without --cache-dir]
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        /// Upload only the journal whose id begins so, even if a host that hangs still has its lock; that host is fenced
        #[arg(long, value_name = "ID")]
        take: Option<String>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Write what is kept in a cache directory of this machine to ordinary files, for example after a failover
    Export {
        /// The directory for the files. Each has the kept bytes at their offsets, and holes elsewhere
        to: PathBuf,
        /// The cache directory of the mounts [default: the one that mounts use without --cache-dir]
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Do not list a client's data any more, for example because its disk is lost. Nothing is removed on the client's machine
    Dismiss {
        /// The volume
        volume: String,
        /// The first digits of the id that `list` shows
        id: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

pub async fn run(args: Args) -> Done {
    match args.action {
        Action::List { cache_dir: Some(directory), journals, json, .. } => {
            if !journals {
                list_staged_here(&directory, json)?;
            }
            if journals || !json {
                list_journals_here(&directory, json)?;
            }
            Ok(EXIT_DONE)
        }
        Action::List { volume, world, journals, json, .. } => {
            list(&world.location().with_volume(volume.as_deref()).await?, volume.as_deref(), journals, json).await
        }
        Action::Upload { volume, cache_dir, take, key, world } => {
            let (world, name) = world.location().of_client(&volume, farshore_client::internal::DEFAULT_CALL_TIMEOUT).await?;
            upload(&world.with_encryption_key(key.file()), &name, cache_dir, take.as_deref()).await
        }
        Action::Export { to, cache_dir: Some(directory), key, .. } => export(&directory, &to, &key),
        Action::Export { to, key, world, .. } => export(&default_dir(&world.location().declared()?), &to, &key),
        Action::Dismiss { volume, id, world } => dismiss(&world.location().with_volume(Some(&volume)).await?, &volume, &id).await,
    }
}

/// Where a mount without `--cache-dir` keeps staged data. A user who may not write to the machine's directory gets another one.
pub fn default_dir(world: &Deployment) -> PathBuf {
    let shared = if world.dir.exists() { world.dir.root().join("mounts") } else { PathBuf::from(SYSTEM_DIR) };
    let own = crate::log_file::user_state_dir().filter(|_| !may_write(&shared));
    own.map_or(shared, |own| own.join("mounts"))
}

/// Whether this user can write to a directory, or can make it.
pub fn may_write(directory: &Path) -> bool {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    rustix::fs::access(existing, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK).is_ok()
}

async fn status(world: &Deployment, volume: Option<&str>) -> Result<StatusView, CliError> {
    let observer = world.observer(volume)?;
    let status = observer.status(|_| None).await;
    if status.volumes.is_empty() {
        let cause = silence::cause(&observer).await;
        return Err(CliError { what: format!("it is not known what clients hold: {}", cause.what), ..cause.into() });
    }
    Ok(status)
}

async fn list(world: &Deployment, volume: Option<&str>, only_journals: bool, json: bool) -> Done {
    let status = status(world, volume).await?;
    let kept = journals::table(&status.journals, status.more_journals, usize::MAX);
    match (json, only_journals) {
        (true, true) => print_json(&status.journals),
        (true, false) => print_json(&status.staged),
        (false, true) => print(&kept),
        (false, false) => print(&(render::staged(&status.staged) + &kept)),
    }
    // Writers report to the primary, so the list may be incomplete without it.
    let outage = why_not_serving(&world.observer(volume)?.poll_lag().await);
    outage.map_or(Ok(EXIT_DONE), |why| Err(CliError::failed(format!("the volume does not serve: {why}"), "")))
}

fn list_staged_here(directory: &Path, json: bool) -> Result<(), CliError> {
    let listed = list_staged(directory);
    let listed = listed.map_err(|error| crate::error::io_error("read", directory, &error))?;
    if json {
        let files = listed.iter().map(
            |file| json!({ "id": file.staging.to_string(), "ino": file.ino.number(), "path": file.path, "bytes": file.bytes }),
        );
        print_json(&files.collect::<Vec<_>>());
        return Ok(());
    }
    for file in listed {
        let path = file.path.unwrap_or_else(|| format!("inode {}", file.ino));
        print(&format!("{}  {}  {}\n", &file.staging.to_string()[..8], bytes(file.bytes), path.escape_debug()));
    }
    Ok(())
}

fn journals_in(directory: &Path) -> Result<Vec<JournalListing>, CliError> {
    list_journals(directory).map_err(|error| crate::error::io_error("read", directory, &error))
}

fn list_journals_here(directory: &Path, json: bool) -> Result<(), CliError> {
    let listed = journals_in(directory)?;
    if json {
        let journals =
            listed.iter().map(|it| json!({ "id": it.journal.to_string(), "path": it.path.to_string_lossy(), "bytes": it.bytes }));
        print_json(&journals.collect::<Vec<_>>());
        return Ok(());
    }
    for it in listed {
        print(&format!("{}  {}  journal {}\n", &it.journal.to_string()[..8], bytes(it.bytes), shown(&it.path)));
    }
    Ok(())
}

fn shown(path: &Path) -> String {
    path.display().to_string().escape_debug().to_string()
}

fn export(directory: &Path, to: &Path, key: &KeyArgs) -> Done {
    let key = key.file().or_else(|| std::env::var_os(KEY_VARIABLE).map(KeyFile::new));
    let Export { files, skipped } = export_staged(directory, to, key.as_ref()).map_err(|error| {
        let what = format!("cannot export from {} to {}: {error}", directory.display(), to.display());
        CliError::failed(what, "name a new directory, as the user of the mounts")
    })?;
    for Exported { file, ranges } in &files {
        print(&format!("{}  bytes {ranges:?}\n", shown(file)));
    }
    print(&format!("{} exported from {}\n", counted(files.len(), "file"), directory.display()));
    for what in &skipped {
        print(&format!("skipped {}\n", what.escape_debug()));
    }
    for journal in journals_in(directory)? {
        print(&format!(
            "of the journal {} only files are exported, without their directories; `farshore staged upload` commits all its changes\n",
            shown(&journal.path)
        ));
    }
    if !skipped.is_empty() {
        let mend = "files that end in .partial lack data; repeat the command with a new directory, as the user of the mounts";
        return Err(CliError::failed("not everything was exported", mend));
    }
    Ok(EXIT_DONE)
}

/// The only journal in a cache directory whose id has this prefix.
fn journal_named(directory: &Path, prefix: &str) -> Result<JournalListing, CliError> {
    let mut matching =
        journals_in(directory)?.into_iter().filter(|it| !prefix.is_empty() && it.journal.to_string().starts_with(prefix));
    let (Some(journal), None) = (matching.next(), matching.next()) else {
        let what = format!("--take: {prefix:?} is not the id of exactly one journal in {}", shown(directory));
        return Err(CliError::usage(what, "see `farshore staged list --cache-dir DIR`"));
    };
    Ok(journal)
}

/// Returns what was recovered of staged data, and of journals.
async fn recover(client: &Volume, directory: &Path, taken: Option<Uuid>) -> Result<(Recovered, Recovered), FsError> {
    match taken {
        Some(journal) => Ok((Recovered::default(), client.adopt_journal(directory, journal).await?)),
        None => Ok((client.upload_staged(directory).await?, client.upload_journals(directory).await?)),
    }
}

/// Shows how much of the present journal is left.
async fn show_progress(client: &Volume) -> Infallible {
    let mut progress = None;
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        let kept = client.kept_back();
        if kept.changes > 0 {
            let progress = progress.get_or_insert_with(|| {
                let progress = Progress::new(Unit::Nothing, false);
                progress.begin("uploading a journal", None);
                progress
            });
            progress.set_message(&format!("{} ({}) left", counted(kept.changes, "change"), bytes(kept.bytes)));
        }
    }
}

async fn upload(world: &Deployment, name: &str, directory: Option<PathBuf>, take: Option<&str>) -> Done {
    let volume = world.volume(Some(name))?;
    let directory = directory.unwrap_or_else(|| default_dir(world));
    let taken = take.map(|prefix| journal_named(&directory, prefix)).transpose()?.map(|it| it.journal);
    let mut config = connect::config(world, volume, &ClientOptions::default()).await?;
    config.background_jobs = false;
    let client = connect::connect(&world.context, config).await?;
    let uploaded = tokio::select! {
        uploaded = recover(&client, &directory, taken) => uploaded,
        never = show_progress(&client) => match never {},
    };
    let ended = client.shutdown().await;
    let mend = "what could not be uploaded is still there; repeat the command";
    let (staged, kept) =
        uploaded.and_then(|uploaded| ended.map(|()| uploaded)).map_err(|error| CliError::failed(error.to_string(), mend))?;
    let (files, count) = (staged.files + kept.files, staged.bytes + kept.bytes);
    print(&format!("{}, {} uploaded from {}\n", counted(files, "file"), bytes(count), directory.display()));
    for path in &staged.conflicts {
        print(&format!("conflict copy {}: {}\n", path.escape_debug(), render::NOT_UPLOADED));
    }
    for path in &kept.conflicts {
        print(&format!("conflict directory {}: {}\n", path.escape_debug(), render::NOT_REPLAYED));
    }
    let is_meant = |it: &JournalListing| it.volume == client.record().uuid && taken.is_none_or(|id| id == it.journal);
    let left: Vec<String> = journals_in(&directory)?.into_iter().filter(is_meant).map(|it| shown(&it.path)).collect();
    if left.is_empty() {
        return Ok(EXIT_DONE);
    }
    let what = format!("these journals are left, because they are locked by a running process or damaged: {}", left.join(", "));
    Err(CliError::failed(
        what,
        format!("a mount that runs uploads its own journal; if its host hangs, add --take ID: see {RUNBOOK}"),
    ))
}

/// A journal and the report of its conflict directory have the same id, and are dismissed together.
async fn dismiss(world: &Deployment, name: &str, prefix: &str) -> Done {
    let StatusView { staged, journals, .. } = status(world, Some(name)).await?;
    let ids = staged.iter().map(|report| &report.id).chain(journals.iter().map(|journal| &journal.id));
    let mut matching = ids.filter(|id| !prefix.is_empty() && id.starts_with(prefix)).collect::<BTreeSet<_>>().into_iter();
    let (Some(id), None) = (matching.next(), matching.next()) else {
        return Err(CliError::usage(format!("{prefix:?} is not the id of exactly one report"), "see `farshore staged list`"));
    };
    let journal = journals.iter().find(|journal| journal.id == *id);
    if let Some(journal) = journal.filter(|journal| !journal.state.is_lost()) {
        let what = match journal.state {
            JournalState::Unknown => {
                format!("it is not known whether {} still runs: the primary does not answer", journal.client())
            }
            _ => format!("{} is still in contact, and commits this journal itself", journal.client()),
        };
        return Err(CliError::failed(what, format!("only the journal of a lost client can be dismissed: see {RUNBOOK}")));
    }
    let staging = Uuid::parse(id).ok_or_else(|| CliError::failed(format!("{id:?} is no id"), ""))?;
    let client = connect::for_metadata(world, world.volume(Some(name))?).await?;
    let dismissed = async {
        if journal.is_some() {
            client.dismiss_journal(staging).await.map_err(|error| error.to_string())?;
        }
        client.session().call(Op::ReportStaged { staging, data: None }).await.map_err(|error| error.to_string())
    };
    let dismissed = dismissed.await;
    let ended = client.shutdown().await;
    if let Err(error) = dismissed {
        return Err(CliError::failed(format!("the report was not dismissed: {error}"), "repeat the command"));
    }
    Ok(if ended.is_ok() { EXIT_DONE } else { EXIT_FAILED })
}
