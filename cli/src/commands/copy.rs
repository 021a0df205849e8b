//! `farshore cp | cat`: files into a volume and out of it, without a mount.

use super::down::unrecorded;
use super::mount::fsname;
use super::paths::{Where, connect, connect_in_deployment, parse_all, so_far, with_client};
use crate::error::{CliError, Done, io_error};
use crate::files::{self, Drafts, Failure, OutputFile, Remote, Tally};
use crate::mounting::path::{LastLink, touches_volume};
use crate::progress::{Progress, Unit};
use crate::world::mounts;
use farshore_client::Volume;
use farshore_client::internal::fuse;
use farshore_treesync::cp::{Cp, Item};
use farshore_treesync::{Directory, Entry, Event, Kind, Monitor, Store, VolumeDirectory};
use farshore_types::NodeKind;
use farshore_types::name::{names_of, quoted};
use futures::TryStreamExt;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const CP_HELP: &str = "\
A file appears under its name only when it is complete. One that is there with the same size, mode and time is compared, and is not copied \
again if its bytes are the same too. So a copy that was broken off can be repeated and goes on with the rest.

Copied are files, directories, symbolic links, FIFOs, sockets and devices with their modes, extended attributes, ACLs and capabilities, and the \
times of files and directories; not their owners, set-id bits, SELinux labels and the flags of chattr. \
The umask applies to what has no ACL, unless you give --preserve. \
Devices, capabilities and other attributes that only root can set leave a volume only with --privileged. \
Each hard link becomes a file of its own. Holes stay holes. What cannot be copied is named, and the exit code is then 1.";

#[derive(Debug, clap::Args)]
pub struct CatArgs {
    /// VOLUME:/PATH or paths in a mount, printed one after the other
    #[arg(required = true)]
    pub paths: Vec<OsString>,
    #[command(flatten)]
    pub key: crate::deployment_args::KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

#[derive(Debug, clap::Args)]
pub struct CpArgs {
    /// From and to; one side is VOLUME:/PATH or lies in a mount, the other is a path here, or - for stdin or stdout
    #[arg(required = true, num_args = 2..)]
    pub paths: Vec<OsString>,
    /// Copy directories with everything in them
    #[arg(short = 'r', short_alias = 'R')]
    pub recursive: bool,
    /// Copy every file again, without comparing it
    #[arg(short = 'I', long)]
    pub ignore_times: bool,
    /// Copy modes as they are, without applying the umask
    #[arg(short = 'p', long)]
    pub preserve: bool,
    /// Also copy devices, capabilities and the attributes in security. and trusted. out of a volume, where every holder of a token can make them
    #[arg(long)]
    pub privileged: bool,
    #[command(flatten)]
    pub key: crate::deployment_args::KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

pub async fn cat(mut args: CatArgs) -> Done {
    args.at.resolve(&mut args.paths, LastLink::Followed).await?;
    let (volume, paths) = parse_all(&args.paths)?;
    let tally = Tally::new(Progress::new(Unit::Bytes, true));
    let mut out = OutputFile::stdout()?;
    let print = async |volume: &Arc<Volume>| print_all(volume, &paths, &mut out, &tally).await;
    with_client(connect(&args.at, Some(&args.key), &volume, false), &Drafts::default(), print).await?;
    Ok(tally.exit_code())
}

async fn find(volume: &Arc<Volume>, path: &Remote, follows: bool) -> Result<(VolumeDirectory, Entry), Failure> {
    let attr = if follows { files::resolve_followed(volume, path).await? } else { files::resolve(volume, path).await? };
    Ok(VolumeDirectory::found(volume.clone(), &path.volume, &path.parts, &attr))
}

async fn print_all(volume: &Arc<Volume>, paths: &[Remote], out: &mut OutputFile, tally: &Tally) -> Result<(), CliError> {
    tally.progress.begin("reading", None);
    for path in paths {
        let printed = async {
            let (store, file) = find(volume, path, true).await?;
            let (mut segments, mut end) = (store.read(&file), 0);
            while let Some((offset, data)) = segments.try_next().await? {
                out.write(offset - end, &data).await?;
                tally.progress.advance(offset - end + data.len() as u64);
                end = offset + data.len() as u64;
            }
            Ok::<u64, Failure>(end)
        };
        match printed.await {
            Ok(bytes) => tally.add(bytes),
            Err(failure) => tally.leave_out(failure)?,
        }
    }
    Ok(out.flush().await?)
}

/// If no path is `VOLUME:/PATH`, takes the side that lies in a mount for that of the volume: the destination, or else the sources.
async fn choose_side(CpArgs { paths, at, recursive, .. }: &mut CpArgs) {
    if paths.iter().any(|path| files::is_remote(path)) {
        return;
    }
    let last = paths.len() - 1;
    for (side, link) in
        [(last..last + 1, LastLink::Followed), (0..last, if *recursive { LastLink::Kept } else { LastLink::Followed })]
    {
        let mut words = paths[side.clone()].to_vec();
        if words.iter().all(|word| word != "-") && at.resolve(&mut words, link).await.is_ok() {
            if side.start == last && paths[last].as_bytes().ends_with(b"/") {
                words[0].push("/");
            }
            return paths[side].clone_from_slice(&words);
        }
    }
}

pub async fn cp(mut args: CpArgs) -> Done {
    choose_side(&mut args).await;
    let is_local = |path: &OsString| !files::is_remote(path) && !touches_volume(Path::new(path));
    args.privileged |= args.paths[..args.paths.len() - 1].iter().all(is_local);
    let (to, from) = args.paths.split_last().expect("clap asks for two paths at least");
    // A progress bar would be mixed into the file's content on the terminal.
    let prints = to == "-" && std::io::stdout().is_terminal();
    let tally = Arc::new(Tally::new(Progress::new(Unit::Bytes, prints)));
    let remote = from.iter().filter(|from| files::is_remote(from)).count();
    let copied = match (files::is_remote(to), remote) {
        (true, 0) => upload(&args, from, to, &tally).await,
        (false, count) if count == from.len() => download(&args, from, to, &tally).await,
        (true, _) => return Err(CliError::not_yet("cp from one path in a volume to another")),
        (false, 0) => {
            return Err(CliError::usage(
                "cp: neither side is VOLUME:/PATH, or lies in a mount",
                "use cp(1) for files of this machine",
            ));
        }
        (false, _) => {
            return Err(CliError::usage("cp: some of the files are in a volume, some are not", "copy them one after the other"));
        }
    };
    tally.progress.finish();
    copied.map_err(|error| so_far(error, &tally, &tally.summary("copied")))?;
    eprintln!("{}", tally.summary("copied"));
    Ok(tally.exit_code())
}

async fn upload(args: &CpArgs, from: &[OsString], to: &OsStr, tally: &Arc<Tally>) -> Result<(), CliError> {
    let to = files::parse(to)?;
    let (drafts, mounts) = (Arc::new(Drafts::default()), mounts_of(args, &to.volume).await?);
    let work = async |volume: &Arc<Volume>| {
        if volume.session().only_appends() {
            let what = "this token may only append, and cp renames each file when it is complete";
            return Err(CliError::failed(what, "use a token with --read-write, or write through a mount"));
        }
        let (directory, new_name) = match files::resolve_followed(volume, &to).await {
            Ok(attr) if attr.kind == NodeKind::Directory => (to.clone(), None),
            Err(failure) if failure.general || (to.slash && !args.recursive) => return Err(failure.error),
            _ if from.len() > 1 => return Err(not_a_directory(&to.shown())),
            _ => files::parent_of(volume, &to).await.map(|(directory, _, name)| (directory, Some(name)))?,
        };
        let destination = VolumeDirectory::new(volume.clone(), &to.volume, &directory.parts).for_cp(drafts.clone());
        let (cp, mut items) = (engine(args, Arc::new(destination), mounts, tally), Vec::new());
        for from in from {
            if from == "-" {
                let is_directory =
                    || CliError::usage(format!("{} is a directory", to.shown()), "name the file that stdin goes to");
                tally.progress.begin("copying stdin", None);
                tally.add(cp.store(&new_name.ok_or_else(is_directory)?, files::stdin()?).await.map_err(Failure::from)?);
                return Ok(());
            }
            let found =
                Directory::find(Path::new(from), !args.recursive || from.as_bytes().ends_with(b"/")).map_err(Failure::from);
            let name = new_name.clone().or_else(|| base_name(Path::new(from)));
            items.extend(item(args, found, from.as_bytes(), name, tally)?);
        }
        check_names(&mut items, new_name.filter(|_| to.slash).map(|_| to.shown()), tally)?;
        tally.progress.begin("copying", None);
        Ok(cp.copy(&items).await.map_err(Failure::from)?)
    };
    with_client(connect(&args.at, Some(&args.key), &to.volume, true), &drafts, work).await
}

async fn download(args: &CpArgs, from: &[OsString], to: &OsStr, tally: &Arc<Tally>) -> Result<(), CliError> {
    let (volume, paths) = parse_all(from)?;
    let mut to = PathBuf::from(to);
    let there = std::fs::metadata(&to).ok();
    let into = there.as_ref().is_some_and(|there| there.is_dir());
    let in_place = to == Path::new("-") || there.as_ref().is_some_and(|there| !there.is_dir() && !there.is_file());
    if there.is_some_and(|there| there.is_file()) && !in_place {
        // A link to a file stays a link, as with cp(1).
        to = to.canonicalize().unwrap_or(to);
    }
    let new_name = base_name(&to).filter(|_| !into);
    if !into && !in_place && (paths.len() > 1 || new_name.is_none()) {
        return Err(not_a_directory(&quoted(to.as_os_str().as_bytes())));
    }
    let (drafts, mounts) = (Arc::new(Drafts::default()), mounts_of(args, &volume).await?);
    let work = async |volume: &Arc<Volume>| {
        if in_place {
            let mut out = if to == Path::new("-") { OutputFile::stdout()? } else { OutputFile::open(&to).await? };
            return print_all(volume, &paths, &mut out, tally).await;
        }
        let mut items = Vec::new();
        for path in &paths {
            let (found, name) = (find(volume, path, !args.recursive).await, new_name.as_ref().or(path.parts.last()).cloned());
            items.extend(item(args, found, &path.whole(), name, tally)?);
        }
        check_names(
            &mut items,
            (!into && to.as_os_str().as_bytes().ends_with(b"/")).then(|| quoted(to.as_os_str().as_bytes())),
            tally,
        )?;
        let directory = if into { to.clone() } else { parent_here(&to) };
        std::fs::metadata(directory.join("")).map_err(|error| io_error("write", &to, &error))?;
        let destination = Directory::for_cp(&directory, drafts.clone());
        tally.progress.begin("copying", None);
        Ok(engine(args, Arc::new(destination), mounts, tally).copy(&items).await.map_err(Failure::from)?)
    };
    let connecting = async {
        let (deployment, client) = connect_in_deployment(&args.at, Some(&args.key), &volume, false).await?;
        if args.recursive {
            deployment.note_lost_journals(Some(&volume), "the copy").await;
        }
        Ok(client)
    };
    with_client(connecting, &drafts, work).await
}

/// Devices of the volume's mounts on this machine, through which a tree may lead to its own copy.
async fn mounts_of(args: &CpArgs, volume: &str) -> Result<Vec<u64>, CliError> {
    let mut mounted = if args.recursive { fuse::mounts_of(&fsname(volume)) } else { vec![] };
    if mounted.is_empty() {
        return Ok(vec![]);
    }
    let dir = args.at.world.location().directory()?;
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

/// What was `found` at `path`, unless it cannot be copied.
fn item(
    args: &CpArgs,
    found: Result<(impl Store + 'static, Entry), Failure>,
    path: &[u8],
    name: Option<Vec<u8>>,
    tally: &Tally,
) -> Result<Option<Item>, CliError> {
    let failure = match found {
        Ok((_, entry)) if entry.kind == Kind::Directory && !args.recursive => {
            CliError::failed(format!("{} is a directory", quoted(path)), "copy it with -r").into()
        }
        Ok((source, entry)) => return Ok(Some(Item { source: Arc::new(source), entry, name, path: path.to_vec() })),
        Err(failure) => failure,
    };
    tally.leave_out(failure).map(|()| None)
}

/// Leaves out an item that would replace an earlier one. `new_directory` is the destination if it ends in a slash and does not exist.
fn check_names(items: &mut Vec<Item>, new_directory: Option<String>, tally: &Tally) -> Result<(), CliError> {
    let mut taken = HashMap::new();
    for item in std::mem::take(items) {
        let is_directory = item.entry.kind == Kind::Directory;
        if let Some(path) = new_directory.as_ref().filter(|_| !is_directory) {
            return Err(CliError::failed(format!("{path} is no directory that exists"), "create it, or leave its slash out"));
        }
        if is_directory || *taken.entry(item.name.clone()).or_insert(item.entry.identity) == item.entry.identity {
            items.push(item);
        } else {
            tally.leave_out(CliError::failed(
                format!("{} has the name of an earlier file", quoted(&item.path)),
                "copy it elsewhere",
            ))?;
        }
    }
    Ok(())
}

fn engine(args: &CpArgs, destination: Arc<dyn Store>, mounts: Vec<u64>, tally: &Arc<Tally>) -> Cp {
    let tally = tally.clone();
    let monitor = Monitor::new(move |event| match event {
        Event::Begun(file) => tally.progress.set_message(&quoted(&file.key)),
        Event::Read(bytes) => tally.progress.advance(bytes),
        Event::Total(bytes) => tally.progress.set_total(bytes),
        Event::Copied(entry) if entry.kind != Kind::Directory => tally.add(entry.size),
        Event::Unchanged(entry) => {
            tally.progress.spare(entry.size);
            tally.add_unchanged();
        }
        // The engine returns an error that concerns all entries, instead of reporting it.
        Event::Failed(error) => drop(tally.leave_out(error.clone())),
        _ => {}
    });
    Cp {
        destination,
        ignores_times: args.ignore_times,
        preserves_modes: args.preserve,
        privileged: args.privileged,
        mounts,
        monitor: Arc::new(monitor),
    }
}

/// The name under which a copy of a path appears in a directory. `None` for paths such as `.`, whose content is copied.
fn base_name(path: &Path) -> Option<Vec<u8>> {
    names_of(path.as_os_str().as_bytes()).next_back().filter(|last| !matches!(*last, b"." | b"..")).map(<[u8]>::to_vec)
}

fn parent_here(path: &Path) -> PathBuf {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned()
}

fn not_a_directory(path: &str) -> CliError {
    CliError::usage(format!("{path} is not a directory"), "to copy several files, name a directory that exists")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_a_name_unless_its_content_is_meant() {
        let name = |path: &str| base_name(Path::new(path)).map(|name| String::from_utf8(name).unwrap());
        assert_eq!((name("a/b").as_deref(), name("a/b//").as_deref()), (Some("b"), Some("b")));
        for content in [".", "..", "a/.", "a/./", "/"] {
            assert_eq!(name(content), None, "{content}");
        }
    }
}
