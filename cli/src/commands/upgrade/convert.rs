//! Converts the directory of a stopped deployment of release 7dc3be6. `farshore-legacy` converts the nodes' files, and this module the rest.
//!
//! Replacing `world.json` commits the conversion. Until then the release can still run on the directory, so a repeated command begins anew.
//! Afterwards that release refuses the record, later ones refuse the directory while it has the file `converting`, and a repeated command
//! finishes the swap.

use super::Args;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{bytes, note, print, print_json};
use crate::world::process;
use farshore_control::Deployment;
use farshore_control::Directory;
use farshore_control::internal::deployment::record::Record;
use farshore_control::internal::deployment::tls;
use farshore_disk::{rewrite_durably, sync_directory, write_durably};
use farshore_legacy::{Error, RELEASE, Summary};
use farshore_types::NodeId;
use farshore_types::counted;
use farshore_types::topology::Topology;
use serde::Serialize;
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use toml_edit::{DocumentMut, value};

/// The key of `[console]` that lets the release's scripts read the API without a login.
const ANONYMOUS_API: &str = "anonymous_api";

#[derive(Default, Serialize)]
struct Report {
    dir: String,
    from: &'static str,
    /// The volume's version afterwards.
    version: u32,
    dry_run: bool,
    /// `None` if an earlier command has converted the state, and this one has only finished the swap.
    state: Option<Summary>,
    /// The directories with the release's files.
    originals: Vec<PathBuf>,
    /// The topology file that has got the key `anonymous_api`.
    edited_topology: Option<PathBuf>,
}

/// Whether the directory is one of the release, or its conversion is not finished.
pub fn is_due(dir: &Directory) -> Result<bool, CliError> {
    Ok(Record::load_any(dir)?.is_some_and(|record| record.needs_conversion(dir)))
}

pub fn run(args: &Args, dir: &Directory) -> Done {
    check_owner(dir)?;
    let _lock = dir.lock()?;
    let gone = || CliError::failed(format!("{} was removed", dir.root().display()), "");
    let mut record = Record::load_any(dir)?.ok_or_else(gone)?;
    let world = Deployment::new(record.declared(dir)?, dir.clone(), None);
    world.volume(args.volume.as_deref())?;
    check_stopped(dir, &world.topology)?;
    let mut report = Report { dir: dir.root().display().to_string(), from: RELEASE, version: 1, ..Report::default() };
    report.dry_run = args.dry_run;
    if record.is_of_first_release() {
        let converted = Topology::parse(&with_anonymous_api(&record.topology), dir.topology())?;
        let prepared = prepare(dir, &record, &converted);
        let prepared =
            prepared.and_then(|summary| if args.dry_run { Ok(summary) } else { keep_record(dir, &record).map(|()| summary) });
        if args.dry_run || prepared.is_err() {
            farshore_legacy::discard(&dir.nodes()).map_err(failed)?;
        }
        report.state = Some(prepared?);
        if !args.dry_run {
            record.convert(&converted);
            record.save(dir)?;
        }
    }
    if !args.dry_run {
        finish(args, dir, &record, &mut report)?;
    }
    if args.json {
        print_json(&report);
    } else {
        print(&summary(&report));
    }
    Ok(EXIT_DONE)
}

/// New files belong to the user who converts, and the nodes must be able to write them.
fn check_owner(dir: &Directory) -> Result<(), CliError> {
    let owner = fs::metadata(dir.record()).map_err(|error| io_error("read", &dir.record(), &error))?.uid();
    if owner == crate::mounting::user() {
        return Ok(());
    }
    let what = format!("{} belongs to user {owner}", dir.root().display());
    Err(CliError::failed(what, "run the command as that user, so that the nodes can write the new files"))
}

fn check_stopped(dir: &Directory, topology: &Topology) -> Result<(), CliError> {
    let mut running = process::running(dir);
    // A node that `up` has not started has no pid file, but LMDB locks a file while the node's state is open.
    let names = topology.nodes().map(|member| member.node.name.clone());
    running.extend(names.filter(|name| is_locked(&dir.node(name).join("state/lock.mdb"))));
    running.sort();
    running.dedup();
    if running.is_empty() {
        return Ok(());
    }
    let what = format!("{} is in use by {}", dir.root().display(), running.join(", "));
    Err(CliError::failed(what, "unmount the volume everywhere, stop its processes with `farshore down`, and repeat the command"))
}

/// Whether another process has a POSIX lock on the file.
fn is_locked(path: &Path) -> bool {
    let Ok(file) = fs::File::open(path) else { return false };
    // SAFETY: all zeros is a valid value of this structure of integers, and describes the whole file.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = libc::F_WRLCK as libc::c_short;
    // SAFETY: the descriptor is open, and the structure lives until the call returns.
    let asked = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETLK, &mut lock) };
    asked == 0 && lock.l_type != libc::F_UNLCK as libc::c_short
}

/// Writes and verifies the nodes' new files beside the old ones.
fn prepare(dir: &Directory, record: &Record, topology: &Topology) -> Result<Summary, CliError> {
    let scratch = dir.root().join("converting.tmp");
    // An id has 53 bits, so that every reader of JSON keeps it exact.
    let draw = || NodeId(rand::random_range(1..1 << 53));
    let deployment =
        farshore_legacy::Deployment { topology, nodes: &dir.nodes(), scratch: &scratch, is_founded: record.was_founded(), draw };
    let prepared = farshore_legacy::prepare(&deployment);
    if scratch.exists() {
        fs::remove_dir_all(&scratch).map_err(|error| io_error("remove", &scratch, &error))?;
    }
    prepared.map_err(|error| {
        let error = failed(error);
        CliError { mend: format!("{}\nthe files of {RELEASE} are unchanged", error.mend), ..error }
    })
}

fn failed(error: Error) -> CliError {
    let mend = match error {
        Error::Unreadable(_) => "bring the files back from a copy, or run the old program until `status` shows all nodes healthy",
        Error::Unwritable(_) => "make room on the disk, or fix what the error names, and repeat the command",
        Error::Mismatch(_) => "this is a defect of the program: report it, and go on with the old program",
    };
    CliError::failed(error.to_string(), mend)
}

/// Copies the release's record and topology, and marks the directory as being converted.
fn keep_record(dir: &Directory, record: &Record) -> Result<(), CliError> {
    let original = Directory::new(dir.root().join(RELEASE));
    original.create_root()?;
    record.save(&original)?;
    write_durably(&dir.converting(), b"", 0o600).map_err(|error| io_error("write", &dir.converting(), &error))
}

/// Does everything that follows the commit. Each step can be repeated.
fn finish(args: &Args, dir: &Directory, record: &Record, report: &mut Report) -> Result<(), CliError> {
    report.originals = farshore_legacy::swap(&dir.nodes()).map_err(failed)?;
    report.originals.insert(0, dir.root().join(RELEASE));
    let topology = record.declared(dir)?;
    tls::ensure(dir, &topology)?;
    if topology.console.is_some() {
        match args.world.location().file().map(|file| edit_topology(&file, &record.name).map(|edited| edited.then_some(file))) {
            Some(Ok(edited)) => report.edited_topology = edited,
            failed => {
                failed.and_then(Result::err).inspect(|error| note(&error.what));
                note(&format!(
                    "if you start this deployment from a topology file, add `{ANONYMOUS_API} = true` to its [console]"
                ));
            }
        }
    }
    let removed = fs::remove_file(dir.converting()).and_then(|()| sync_directory(dir.root()));
    removed.map_err(|error| io_error("remove", &dir.converting(), &error))
}

/// Adds the key to the operator's own file too, because `up` refuses a file that differs from the record. Returns whether it has changed
/// the file.
fn edit_topology(file: &Path, name: &str) -> Result<bool, CliError> {
    let failed = |error| io_error("edit", file, &error);
    let text = farshore_disk::text::read(file).map_err(failed)?;
    if Topology::parse(&text, file)?.name != name {
        return Err(CliError::failed(format!("{} declares another deployment, and stays as it is", file.display()), ""));
    }
    let edited = with_anonymous_api(&text);
    if edited != text {
        rewrite_durably(file, edited.as_bytes(), 0o644).map_err(failed)?;
    }
    Ok(edited != text)
}

/// The text of a valid topology with the key set, unless it has no console or has the key. Comments and layout stay.
fn with_anonymous_api(text: &str) -> String {
    let mut document: DocumentMut = text.parse().expect("the text was parsed before");
    match document.get_mut("console").and_then(|console| console.as_table_like_mut()) {
        Some(console) if !console.contains_key(ANONYMOUS_API) => {
            console.insert(ANONYMOUS_API, value(true));
            document.to_string()
        }
        _ => text.to_owned(),
    }
}

fn summary(report: &Report) -> String {
    let Report { dir, state, originals, edited_topology, .. } = report;
    let mut text = String::new();
    for region in state.iter().flat_map(|state| &state.regions) {
        text.extend(region.skipped.iter().map(|why| format!("not used: {why}\n")));
        let source = match &region.source {
            Some(source) => format!("read {source} and {}", counted(region.replayed, "log entry")),
            None => "takes the primary's state".to_owned(),
        };
        let owed = region
            .owed_blocks
            .map_or("every block will be looked for".to_owned(), |count| format!("{} to copy", counted(count, "block")));
        text += &format!("{}: {source}; {owed}, {} to delete\n", region.region, region.pending_deletions);
    }
    if let Some(state) = state {
        text += &format!("verified: {}, {}\n", counted(state.inodes, "inode"), bytes(state.bytes));
    }
    if report.dry_run {
        let verdict =
            if state.is_some() { "can be converted" } else { "is converted in part, and the command would finish that" };
        return text + &format!("{dir} {verdict}; nothing was changed\n");
    }
    if let Some(file) = edited_topology {
        text += &format!("{} now has `{ANONYMOUS_API} = true`, so that scripts read the API as before\n", file.display());
    }
    text += &format!("the files of {RELEASE} are kept in these directories; remove them once you have seen your files again:\n");
    text.extend(originals.iter().map(|original| format!("  {}\n", original.display())));
    text + &format!("{dir} is converted: start it with `farshore up`, then `farshore upgrade` raises it to the newest version\n")
}

#[cfg(test)]
mod tests {
    use super::with_anonymous_api;

    #[test]
    fn the_key_is_added_once_and_comments_stay() {
        let table = "# ours\n[console] # the page\nlisten = \"127.0.0.1:1\" # here\n\n[raft]\n";
        let edited = with_anonymous_api(table);
        assert_eq!(edited, table.replace("# here\n", "# here\nanonymous_api = true\n"));
        assert_eq!(with_anonymous_api(&edited), edited);
        let inline: toml::Table = with_anonymous_api("console = { listen = \"127.0.0.1:1\" }\n").parse().unwrap();
        assert_eq!(inline["console"]["anonymous_api"].as_bool(), Some(true));
        for unchanged in ["name = \"none\"\n", "[console]\nanonymous_api = false\n"] {
            assert_eq!(with_anonymous_api(unchanged), unchanged);
        }
    }
}
