//! `farshore cp | cat`: files into a volume and out of it, without a mount.

use super::down::unrecorded;
use super::mount::fsname;
use super::paths::{Where, connect_in_deployment, parse_all, so_far, with_client, with_content};
use crate::error::{CliError, Done};
use crate::files::copy::{About, Copier, Counted, Job, Source, Target};
use crate::files::{self, Drafts, Failure, InodePath, LocalTree, OutputFile, Remote, Tally, VolumeTree};
use crate::progress::{Progress, Unit};
use crate::world::mounts;
use farshore_client::{Volume, fuse};
use farshore_types::name::quoted;
use farshore_types::{NodeKind, Timestamp};
use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Mode of a file that is read from stdin.
const STDIN_MODE: u16 = 0o644;

pub const CP_HELP: &str = "\
A file appears under its name only when it is complete. One that is there with the same size, mode and time of modification is not copied \
again, so a copy that was broken off can be repeated and goes on with the rest.

Copied are files, directories, symbolic links, FIFOs, sockets and devices with their modes, extended attributes, ACLs and capabilities, and the \
times of files and directories; not their owners, set-id bits, SELinux labels and the flags of chattr. \
Each hard link becomes a file of its own. Holes stay holes. What cannot be copied is named, and the exit code is then 1.";

#[derive(Debug, clap::Args)]
pub struct CatArgs {
    /// VOLUME:/PATH, printed one after the other
    #[arg(required = true)]
    pub paths: Vec<OsString>,
    #[command(flatten)]
    pub key: crate::deployment_args::KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

#[derive(Debug, clap::Args)]
pub struct CpArgs {
    /// From and to; one side is VOLUME:/PATH, the other a path here, or - for stdin or stdout
    #[arg(required = true, num_args = 2..)]
    pub paths: Vec<OsString>,
    /// Copy directories with everything in them
    #[arg(short = 'r', short_alias = 'R')]
    pub recursive: bool,
    /// Copy also files that are there with the same size, mode and time
    #[arg(short = 'I', long)]
    pub ignore_times: bool,
    #[command(flatten)]
    pub key: crate::deployment_args::KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

pub async fn cat(args: CatArgs) -> Done {
    let (volume, paths) = parse_all(&args.paths)?;
    let tally = Tally::new(Progress::new(Unit::Bytes, true));
    let mut out = OutputFile::stdout()?;
    let print = async |volume: &Volume| print_all(volume, &paths, &mut out, &tally).await;
    with_content((&args.at, &args.key), &volume, false, &Drafts::default(), print).await?;
    Ok(tally.exit_code())
}

async fn print_all(volume: &Volume, paths: &[Remote], out: &mut OutputFile, tally: &Tally) -> Result<(), CliError> {
    let drafts = Drafts::default();
    let tree = VolumeTree { volume, drafts: &drafts };
    tally.progress.begin("reading", None);
    for path in paths {
        let printed = async {
            let attr = files::resolve_followed(volume, path).await?;
            let mut counted = Counted { sink: &mut *out, bytes: 0, tally };
            tree.read(&InodePath { ino: attr.ino, path: path.whole() }, &mut counted).await?;
            Ok::<u64, Failure>(counted.bytes)
        };
        match printed.await {
            Ok(bytes) => tally.add(bytes),
            Err(failure) => tally.leave_out(failure)?,
        }
    }
    Ok(out.flush().await?)
}

pub async fn cp(args: CpArgs) -> Done {
    let (to, from) = args.paths.split_last().expect("clap asks for two paths at least");
    // A progress bar would be mixed into the file's content on the terminal.
    let prints = to == "-" && std::io::stdout().is_terminal();
    let tally = Tally::new(Progress::new(Unit::Bytes, prints));
    let remote = from.iter().filter(|from| files::is_remote(from)).count();
    let copied = match (files::is_remote(to), remote) {
        (true, 0) => upload(&args, from, to, &tally).await,
        (false, count) if count == from.len() => download(&args, from, to, &tally).await,
        (true, _) => return Err(CliError::not_yet("cp from one path in a volume to another")),
        (false, 0) => return Err(CliError::usage("cp: neither side is VOLUME:/PATH", "use cp(1) for files of this machine")),
        (false, _) => {
            return Err(CliError::usage("cp: some of the files are in a volume, some are not", "copy them one after the other"));
        }
    };
    tally.progress.finish();
    copied.map_err(|error| so_far(error, &tally, &tally.summary("copied")))?;
    eprintln!("{}", tally.summary("copied"));
    Ok(tally.exit_code())
}

async fn upload(args: &CpArgs, from: &[OsString], to: &OsStr, tally: &Tally) -> Result<(), CliError> {
    let to = files::parse(to)?;
    let (drafts, mounts) = (&Drafts::default(), &mounts_of(args, &to.volume).await?);
    let work = async |volume: &Volume| {
        let (local, remote) = (LocalTree { drafts, mounts }, VolumeTree { volume, drafts });
        let failovers = volume.failovers();
        let into = match files::resolve_followed(volume, &to).await {
            Ok(attr) if attr.kind == NodeKind::Directory => Some(InodePath { ino: attr.ino, path: to.whole() }),
            Err(failure) if failure.general || (to.slash && !args.recursive) => return Err(failure.error),
            _ => None,
        };
        if from.len() > 1 && into.is_none() {
            return Err(not_a_directory(&to.shown()));
        }
        let mut jobs = Vec::new();
        for from in from {
            if from == "-" {
                if into.is_some() {
                    return Err(CliError::usage(format!("{} is a directory", to.shown()), "name the file that stdin goes to"));
                }
                let (directory, name) = files::parent_of(volume, &to).await?;
                return copy_stdin(&remote, &directory, &name, tally).await;
            }
            let node = PathBuf::from(from);
            let about = match files::about_local(&node, !args.recursive || from.as_bytes().ends_with(b"/")) {
                Ok(about) => about,
                Err(failure) => {
                    tally.leave_out(failure)?;
                    continue;
                }
            };
            let (directory, name) = match &into {
                Some(into) => (into.clone(), files::base_name(&node)),
                None => files::parent_of(volume, &to).await.map(|(directory, name)| (directory, Some(name)))?,
            };
            jobs.push(Job { node, about, directory, name });
        }
        copier(args, &local, &remote, tally).run(jobs).await?;
        if volume.may_have_lost_writes(failovers) {
            return Err(CliError::failed("a failover may have undone some of the copies", "repeat the command"));
        }
        Ok(())
    };
    with_content((&args.at, &args.key), &to.volume, true, drafts, work).await
}

async fn copy_stdin(to: &VolumeTree<'_>, directory: &InodePath, name: &[u8], tally: &Tally) -> Result<(), CliError> {
    let mtime = Timestamp::from_log_time(farshore_types::LogTime(farshore_wire::wall_us()));
    // The new file has no ACL, without which the old one's mode may allow too much.
    let old = to.volume.lookup(directory.ino, name).await.ok().filter(|old| old.kind == NodeKind::File);
    let mode = old.map_or(STDIN_MODE, |old| old.mode_without_acl() & 0o777);
    let about = About { kind: NodeKind::File, mode, size: 0, rdev: 0, mtime, may_have_xattrs: false, has_acl: false };
    to.clear(directory).await;
    let mut counted = Counted { sink: to.begin_inheriting(directory, name, &about, false).await?.0, bytes: 0, tally };
    tally.progress.begin("copying stdin", None);
    let failed = |error| crate::error::io_failed("read stdin", &error).into();
    let read = files::copy_to_sink(&mut files::standard(std::io::stdin())?, failed, &mut counted).await;
    let Counted { sink: draft, bytes, .. } = counted;
    if let Err(failure) = read {
        to.discard(draft).await;
        return Err(failure.error);
    }
    to.finish(draft).await?;
    tally.add(bytes);
    Ok(())
}

async fn download(args: &CpArgs, from: &[OsString], to: &OsStr, tally: &Tally) -> Result<(), CliError> {
    let (volume, paths) = parse_all(from)?;
    let mut to = PathBuf::from(to);
    let there = std::fs::metadata(&to).ok();
    let into = there.as_ref().is_some_and(|there| there.is_dir());
    let in_place = to == Path::new("-") || there.as_ref().is_some_and(|there| !there.is_dir() && !there.is_file());
    if paths.len() > 1 && !into && !in_place {
        return Err(not_a_directory(&quoted(to.as_os_str().as_bytes())));
    }
    if there.is_some_and(|there| there.is_file()) {
        // A link to a file stays a link, as with cp(1).
        to = to.canonicalize().unwrap_or(to);
    }
    let (drafts, mounts) = (&Drafts::default(), &mounts_of(args, &volume).await?);
    let work = async |volume: &Volume| {
        if in_place {
            let mut out = if to == Path::new("-") { OutputFile::stdout()? } else { OutputFile::open(&to).await? };
            return print_all(volume, &paths, &mut out, tally).await;
        }
        let mut jobs = Vec::new();
        for path in &paths {
            let found = match args.recursive {
                true => files::resolve(volume, path).await,
                false => files::resolve_followed(volume, path).await,
            };
            let attr = match found {
                Ok(attr) => attr,
                Err(failure) => {
                    tally.leave_out(failure)?;
                    continue;
                }
            };
            let (directory, name) = match files::base_name(&to) {
                _ if into => (to.clone(), path.parts.last().cloned()),
                Some(name) => (parent_here(&to), Some(name)),
                None => return Err(not_a_directory(&quoted(to.as_os_str().as_bytes()))),
            };
            jobs.push(Job { node: InodePath { ino: attr.ino, path: path.whole() }, about: About::from(&attr), directory, name });
        }
        copier(args, &VolumeTree { volume, drafts }, &LocalTree { drafts, mounts }, tally).run(jobs).await
    };
    let connecting = async {
        let (deployment, client) = connect_in_deployment(&args.at, Some(&args.key), &volume, false).await?;
        if args.recursive {
            deployment.note_lost_journals(Some(&volume), "the copy").await;
        }
        Ok(client)
    };
    with_client(connecting, drafts, async |volume| work(volume).await).await
}

/// Devices of the volume's mounts on this machine, through which a tree may lead to its own copy.
async fn mounts_of(args: &CpArgs, volume: &str) -> Result<Vec<u64>, CliError> {
    let mut mounted = if args.recursive { fuse::mounts_of(&fsname(volume)) } else { vec![] };
    if mounted.is_empty() {
        return Ok(vec![]);
    }
    let dir = args.at.world.location().running()?.dir;
    // Another world on this machine may have a volume of the same name. The world's directory knows its own mounts, and the clusters know
    // those that have no record there.
    if dir.exists() {
        let mut ours: Vec<PathBuf> = mounts::live(&dir).into_iter().map(|mount| mount.point).collect();
        if mounted.iter().any(|(point, _)| !ours.contains(point)) {
            ours.extend(unrecorded(&args.at.world, &dir).await.here);
        }
        mounted.retain(|(point, _)| ours.contains(point));
    }
    Ok(mounted.into_iter().map(|(_, device)| device).collect())
}

fn copier<'a, S: Source, T: Target>(args: &CpArgs, from: &'a S, to: &'a T, tally: &'a Tally) -> Copier<'a, S, T> {
    Copier { from, to, tally, recursive: args.recursive, everything: args.ignore_times }
}

fn parent_here(path: &Path) -> PathBuf {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned()
}

fn not_a_directory(path: &str) -> CliError {
    CliError::usage(format!("{path} is not a directory"), "to copy several files, name a directory that exists")
}
