//! `farshore debug bundle`: writes one archive with the information needed to diagnose a fault.
//!
//! The bundle has only what this file lists, and no secrets: topologies must not have any, and views and logs have none (law 31).

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, io_error};
use crate::output::{json, note, print};
use crate::world::process;
use farshore_console::events;
use farshore_wire::wall_us;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// The bundle includes at most this many bytes from the end of each log.
const LOG_BYTES_MAX: u64 = 4 << 20;
/// Most owed blocks that the bundle lists for each region.
const BLOCKS_MAX: u32 = 100;

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Write the topology, the state of all clusters, and the events and logs in the deployment's directory into an archive
    Bundle {
        /// The volume [default: the topology's first one]
        volume: Option<String>,
        /// The archive, which must not exist [default: farshore-debug-SECONDS.tar.gz]
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

/// Writes the bundle. If a cluster does not answer or a log cannot be read, the bundle has the error instead.
pub async fn run(Action::Bundle { volume, output, world }: Action) -> Done {
    let world = world.location().running()?;
    let observer = world.observer(volume.as_deref())?;
    let status = observer.status(|name| process::alive(&world.dir, name).map(|file| file.pid));
    let (status, replication, known) = tokio::join!(status, observer.replication(BLOCKS_MAX), observer.known_sessions());
    // A cluster with a silent zone has two entries: its sessions and the error.
    let mut sessions = vec![];
    for (region, found) in known {
        let entries = [found.sessions.map(Ok), found.error.map(|error| Err(error.to_string()))];
        sessions.extend(entries.into_iter().flatten().map(|entry| (&region.name, entry)));
    }
    let kernel = std::fs::read_to_string("/proc/version").unwrap_or_default();
    let texts = [
        ("version.txt", format!("farshore {}\n{kernel}", crate::args::VERSION)),
        ("topology.toml", without_comments(&world.topology.text)),
        ("status.json", json(&status, true)),
        ("lag.json", json(&observer.lag(), true)),
        ("replication.json", json(&replication, true)),
        ("sessions.json", json(&sessions, true)),
    ];
    let logs = std::fs::read_dir(world.dir.root().join("logs")).into_iter().flatten().flatten();
    let logs: Vec<_> = logs.filter(|log| log.file_type().is_ok_and(|kind| kind.is_file())).collect();
    if logs.is_empty() {
        note(
            "the bundle has no logs, since `farshore up` has started nothing here: add `journalctl -u 'farshore-*'`, and the mounts' logs",
        );
    }
    let files = logs.iter().map(|log| (Path::new("logs").join(log.file_name()), log.path()));
    let files = files.chain([(events::FILE.into(), world.dir.console().join(events::FILE))]);
    let files =
        files.map(|(name, path)| (name, end_of(&path).unwrap_or_else(|error| format!("not read: {error}\n").into_bytes())));
    let path = output.unwrap_or_else(|| format!("farshore-debug-{}.tar.gz", wall_us() / 1_000_000).into());
    let members = texts.into_iter().map(|(name, text)| (name.into(), text.into_bytes())).chain(files);
    write(&path, members).map_err(|error| io_error("write", &path, &error))?;
    print(&format!("{}\nIt has no credentials and no tokens. It does have names of hosts, buckets and files.\n", path.display()));
    Ok(EXIT_DONE)
}

/// Strips the comments, because somebody may have written a secret into one.
fn without_comments(topology: &str) -> String {
    topology.parse::<toml::Table>().map(|values| values.to_string()).unwrap_or_default()
}

fn end_of(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, vec![]);
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_BYTES_MAX)))?;
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
}

/// The archive appears whole or not at all, and only its owner can read it.
fn write(path: &Path, members: impl Iterator<Item = (PathBuf, Vec<u8>)>) -> io::Result<()> {
    let draft = tempfile::NamedTempFile::new_in(std::path::absolute(path)?.parent().unwrap_or(path))?;
    let mut archive = tar::Builder::new(GzEncoder::new(draft, Compression::fast()));
    for (name, bytes) in members {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(wall_us() / 1_000_000);
        archive.append_data(&mut header, Path::new("farshore-debug").join(name), bytes.as_slice())?;
    }
    archive.into_inner()?.finish()?.persist_noclobber(path).map(drop).map_err(|error| error.error)
}
