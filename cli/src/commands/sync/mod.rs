//! `farshore sync`: between any two of buckets, directories and volumes.

mod args;
mod side;

pub use args::Args;

use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::mounting::path::touches_volume;
use crate::output::{bytes, note, print_json, try_print};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use farshore_client::Volume;
use farshore_treesync::{Counts, Error, ErrorKind, Event, Kind, Monitor};
use farshore_types::name::quoted;
use futures::future::join_all;
use side::{Role, Side};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long an interrupted sync may take to abort its uploads. The next one aborts the rest.
const CLEANUP_MAX: Duration = Duration::from_secs(30);
/// How long the end of a session may take. All that was reported as copied is committed by then.
const SESSION_END_MAX: Duration = Duration::from_secs(2);

pub const HELP: &str = "\
Copies what is in SRC into DST. A file that is there with the same size is compared, unless its time shows that it is a copy. A file appears under its name \
only when it is complete, so a sync can be broken off and repeated. Deletions come last, and only if both sides could be listed. \
What cannot be copied is named, and the exit code is then 1.";

pub async fn run(args: Args) -> Done {
    let mut options = args.options()?;
    let mut source = Side::parse(&args.src, args.src_credentials.as_ref(), "--src-credentials")?;
    let mut destination = Side::parse(&args.dst, args.dst_credentials.as_ref(), "--dst-credentials")?;
    options.privileged |= matches!(&source, Side::Directory(path) if !touches_volume(path));
    if let Some(keys) = args.keys.get()?.or(args.credentials.clone()) {
        side::give_keys([&mut source, &mut destination], &keys.read()?)?;
    }
    if let Some(class) = &args.storage_class {
        destination = destination.with_storage_class(class)?;
    }
    if args.key.encrypt_rsa_key.is_some() && ![&source, &destination].iter().any(|side| matches!(side, Side::Volume(_))) {
        return Err(CliError::usage(
            "--encrypt-rsa-key opens an encrypted volume, and neither side is a volume",
            "sync encrypts no objects",
        ));
    }
    let prints = args.verbose || (args.dry && !args.json);
    let progress = Arc::new(Progress::new(Unit::Bytes, prints));
    let (monitor, mut clients) = (Arc::new(monitor(progress.clone(), prints)), Vec::new());
    let sync = async {
        let moves = !args.dry && (options.delete_src || options.delete_src_after);
        let source = source.open(&args, (Role::Source, moves), &mut clients).await?;
        let destination = match destination {
            Side::Directory(path) if moves => side::open_for_move(&path, &args, &mut clients).await?,
            other => other.open(&args, (Role::Destination, !args.dry), &mut clients).await?,
        };
        progress.begin("syncing", None);
        until_interrupted(farshore_treesync::sync(source, destination, options, monitor.clone()), &monitor).await
    };
    let done = sync.await;
    progress.finish();
    end_sessions(&clients).await;
    let counts = monitor.counts();
    if done.is_ok() || counts != Counts::default() {
        if args.json { print_json(&counts) } else { note(&summary(&counts, args.dry)) }
    }
    done.map(|()| if counts.failed == 0 { EXIT_DONE } else { EXIT_FAILED })
}

async fn until_interrupted(sync: impl Future<Output = Result<(), Error>>, monitor: &Monitor) -> Result<(), CliError> {
    let mut sync = pin!(sync);
    tokio::select! {
        done = &mut sync => done.map_err(failed),
        interrupted = shutdown::interrupted() => {
            monitor.stop();
            let _ = tokio::time::timeout(CLEANUP_MAX, sync).await;
            Err(CliError { mend: "repeat the command for the rest".to_owned(), ..interrupted })
        }
    }
}

async fn end_sessions(clients: &[Arc<Volume>]) {
    let _ = tokio::time::timeout(SESSION_END_MAX, join_all(clients.iter().map(|volume| volume.session().shutdown()))).await;
}

fn failed(error: Error) -> CliError {
    if error.kind == ErrorKind::Usage { CliError::usage(error.message, "") } else { CliError::failed(error.message, "") }
}

/// A reader that closes the pipe does not end the sync.
fn monitor(progress: Arc<Progress>, prints: bool) -> Monitor {
    Monitor::new(move |event| {
        let (verb, entry) = match event {
            Event::Read(bytes) => return progress.advance(bytes),
            Event::Begun(_) | Event::Unchanged(_) | Event::Total(_) => return,
            Event::Failed(error) => return progress.print_error(&failed(error.clone())),
            Event::Ignored(entry) => {
                let what = if entry.kind == Kind::BrokenLink { "a link that cannot be followed" } else { "a special file" };
                return note(&format!("warning: {} is {what}, and is not copied", quoted(&entry.key)));
            }
            Event::Copied(entry) => ("copy", entry),
            Event::Updated(entry) => ("perms", entry),
            Event::DeletedFromDestination(entry) => ("delete-dst", entry),
            Event::DeletedFromSource(entry) => ("delete-src", entry),
        };
        if prints {
            try_print(&format!("{verb} {}\n", quoted(&entry.key)));
        }
    })
}

fn summary(counts: &Counts, is_dry: bool) -> String {
    let others = [
        (counts.updated, "with new permissions"),
        (counts.checked, "compared"),
        (counts.skipped, "skipped"),
        (counts.excluded, "excluded"),
        (counts.deleted_dst, "deleted from the destination"),
        (counts.deleted_src, "deleted from the source"),
        (counts.failed, "failed"),
    ];
    let others: String = others.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}")).collect();
    format!("{}{} copied ({}){others}", if is_dry { "dry run: " } else { "" }, counts.copied, bytes(counts.copied_bytes))
}
