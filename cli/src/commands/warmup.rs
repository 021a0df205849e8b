//! `farshore warmup PATH..`: fills the cache on disk before anybody reads, says what is in it, or empties it.

use super::paths::{Where, parse_all, with_client};
use crate::cache::CacheArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED, io_error};
use crate::files::{self, Drafts};
use crate::output::{bytes, print, print_json};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use farshore_client::Volume;
use farshore_client::internal::fuse::{ControlError, MountControl};
use farshore_client::internal::{CacheAction, CacheFigures, CacheReport, CacheRequest, CacheStart, CacheTarget, CacheWork};
use farshore_control::internal::connect;
use farshore_disk::text;
use farshore_types::counted;
use farshore_types::name::text;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The first and the longest pause between two polls of the job's progress.
const ASK_FIRST: Duration = Duration::from_millis(5);
const ASK_MAX: Duration = Duration::from_millis(200);
/// Most bytes of a list of paths.
const LIST_BYTES_MAX: u64 = 256 << 20;

pub const HELP: &str = "\
A path in a mount is about the cache of that mount, or about its cache group. VOLUME:/PATH is about the cache in --cache-dir, or else in its default, for mounts to \
come that use the same. What is there already is not fetched again, so a command that was broken off can be repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Files and directories: paths in mounts, or VOLUME:/PATH
    #[arg(required_unless_present = "file")]
    pub paths: Vec<OsString>,
    /// Take paths from this file as well, one a line, with comments after `#` and quotes if need be; `-` is standard input
    #[arg(long, short = 'f', value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Most blocks at once; fewer are fetched if the link carries no more
    #[arg(long, short = 'p', value_name = "COUNT", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub threads: u32,
    /// Return at once; the mount goes on, and its log has the result
    #[arg(long, short = 'b', conflicts_with = "json")]
    pub background: bool,
    /// Fetch nothing, and say how much is in the cache
    #[arg(long, conflicts_with = "evict")]
    pub check: bool,
    /// Remove the files from the cache
    #[arg(long)]
    pub evict: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
    /// For VOLUME:/PATH: work on this cache group, where each member fetches its share
    #[arg(long, value_name = "NAME", conflicts_with_all = ["cache_dir", "cache_size", "free_space"])]
    pub cache_group: Option<String>,
    #[command(flatten)]
    pub cache: CacheArgs,
    #[command(flatten)]
    pub at: Where,
}

impl Args {
    fn action(&self) -> CacheAction {
        match (self.check, self.evict) {
            (true, _) => CacheAction::Check,
            (_, true) => CacheAction::Evict,
            _ => CacheAction::Fill,
        }
    }

    fn paths(&self) -> Result<Vec<OsString>, CliError> {
        let mut paths = self.paths.clone();
        if let Some(file) = &self.file {
            let list = match file == Path::new("-") {
                true => text::bytes(std::io::stdin().lock(), LIST_BYTES_MAX),
                false => std::fs::File::open(file).and_then(|file| text::bytes(file, LIST_BYTES_MAX)),
            };
            paths.extend(list.map_err(|error| io_error("read", file, &error))?.split(|byte| *byte == b'\n').filter_map(listed));
        }
        if paths.is_empty() {
            Err(CliError::usage("there are no paths to warm up", "name files or directories"))
        } else {
            Ok(paths)
        }
    }
}

/// The path in a line of a list. A name may look like a comment or a quotation, so a line stands as it is if this machine has such a file.
fn listed(line: &[u8]) -> Option<OsString> {
    let (whole, said) = (OsStr::from_bytes(line), text::entry(line));
    let is_literal = said != Some(line) && Path::new(whole).symlink_metadata().is_ok();
    (if is_literal { Some(whole) } else { said.map(OsStr::from_bytes) }).map(with_home)
}

/// No shell has read a list, so `~/` is expanded here, by the rule for the files that a topology names.
fn with_home(path: &OsStr) -> OsString {
    farshore_objects::key_file("".as_ref(), path.as_ref()).into()
}

pub async fn run(args: Args) -> Done {
    let paths = args.paths()?;
    let progress = Progress::new(Unit::Bytes, args.json);
    let figures = match paths.iter().filter(|path| files::is_remote(path)).count() {
        0 => {
            let interrupted = shutdown::interrupted();
            tokio::select! {
                done = in_mounts(&args, paths, &progress) => done?,
                error = interrupted => return Err(error),
            }
        }
        count if count == paths.len() => in_volume(&args, &paths, &progress).await?,
        _ => {
            let mend = "name paths in mounts, or VOLUME:/PATH, one kind at a time";
            return Err(CliError::usage("some of the paths are in mounts, some are not", mend));
        }
    };
    match args.action() {
        _ if args.json => print_json(&figures),
        _ if args.background => print("the mount goes on in the background; its log has the result\n"),
        action => print(&summary(action, &figures)),
    }
    Ok(if figures.failed == 0 { EXIT_DONE } else { EXIT_FAILED })
}

fn summary(action: CacheAction, figures: &CacheFigures) -> String {
    let CacheFigures { files, failed, bytes: all, cached_bytes: cached, limit_bytes: limit, .. } = *figures;
    let did = match action {
        CacheAction::Fill => {
            let more =
                if all > limit { format!("; the cache holds {}, so not all of it stays", bytes(limit)) } else { String::new() };
            format!("{} fetched, {} were in the cache already{more}", bytes(all - cached), bytes(cached))
        }
        CacheAction::Check => {
            let percent = (cached * 100).checked_div(all).unwrap_or(100);
            format!("{} are in the cache ({percent}%)", bytes(cached))
        }
        CacheAction::Evict => format!("{} removed from the cache", bytes(cached)),
    };
    let left = if failed == 0 { String::new() } else { format!("; {failed} left out, see above") };
    format!("{}, {}: {did}{left}\n", counted(files, "file"), bytes(all))
}

/// Where the work is done.
enum CacheOwner<'a> {
    Mount(Arc<MountControl>),
    Here(&'a Arc<Volume>, CacheWork),
}

impl CacheOwner<'_> {
    async fn ask(&mut self, request: CacheRequest) -> Result<CacheReport, CliError> {
        match self {
            CacheOwner::Here(volume, work) => Ok(work.ask(volume, request)),
            CacheOwner::Mount(mount) => {
                let mount = mount.clone();
                let asked = tokio::task::spawn_blocking(move || mount.ask(&request)).await;
                asked.map_err(|error| CliError::failed(format!("the mount was not asked: {error}"), ""))?.map_err(failed)
            }
        }
    }

    /// Runs the job on `targets`, and shows its progress. With `--background`, returns as soon as the job has begun.
    async fn work(mut self, args: &Args, targets: Vec<CacheTarget>, progress: &Progress) -> Result<CacheFigures, CliError> {
        for target in targets {
            whole(self.ask(CacheRequest { target: Some(target), start: None }).await?)?;
        }
        let start = CacheStart { action: args.action(), threads: args.threads, background: args.background };
        let mut report = self.ask(CacheRequest { target: None, start: Some(start) }).await?;
        if args.background {
            return whole(report);
        }
        let doing = match args.action() {
            CacheAction::Fill => "warming up",
            CacheAction::Check => "checking",
            CacheAction::Evict => "evicting",
        };
        progress.begin(doing, None);
        let mut pause = ASK_FIRST;
        while !report.ended {
            show(args.action(), &report, progress);
            if report.errors.is_empty() {
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(ASK_MAX);
            }
            report = self.ask(CacheRequest::default()).await?;
        }
        show(args.action(), &report, progress);
        progress.finish();
        whole(report)
    }
}

/// The figures of a report, or the failure that ended the job.
fn whole(report: CacheReport) -> Result<CacheFigures, CliError> {
    let mend = "what is in the cache stays there; repeat the command for the rest";
    report.failure.map_or(Ok(report.figures), |failure| Err(CliError::failed(failure, mend)))
}

fn show(action: CacheAction, report: &CacheReport, progress: &Progress) {
    report.errors.iter().for_each(|error| progress.print_error(&CliError::failed(error, "")));
    let CacheFigures { bytes, cached_bytes, total_bytes, .. } = report.figures;
    // Cached bytes need no fetch, so counting them would make the rate and the time left wrong.
    let spared = if action == CacheAction::Fill { cached_bytes } else { 0 };
    progress.set_position(bytes - spared);
    if let Some(total) = total_bytes {
        progress.set_total(total.max(bytes) - spared);
    }
}

fn failed(error: ControlError) -> CliError {
    CliError::failed(error.to_string(), "")
}

type Mounts = Vec<(MountControl, Vec<CacheTarget>)>;

/// Adds a path to the mount that has it.
fn add(mounts: &mut Mounts, path: &OsStr) -> Result<(), ControlError> {
    let path = Path::new(path);
    for (mount, targets) in mounts.iter_mut() {
        if let Some(target) = mount.target(path)? {
            targets.push(target);
            return Ok(());
        }
    }
    let mount = MountControl::of(path)?;
    let target = mount.target(path)?;
    mounts.push((mount, target.into_iter().collect()));
    Ok(())
}

async fn in_mounts(args: &Args, paths: Vec<OsString>, progress: &Progress) -> Result<CacheFigures, CliError> {
    if args.cache.is_given() || args.cache_group.is_some() || args.at.region.is_some() {
        let mend = "leave --region and the options of the cache out, or name VOLUME:/PATH";
        return Err(CliError::usage("a mount has a cache and a region of its own", mend));
    }
    let find = move || {
        let (mut mounts, mut errors) = (Mounts::new(), vec![]);
        paths.iter().for_each(|path| errors.extend(add(&mut mounts, path).err()));
        (mounts, errors)
    };
    let found = tokio::task::spawn_blocking(find).await;
    let (mounts, errors) = found.map_err(|error| CliError::failed(format!("the paths were not found: {error}"), ""))?;
    let mut all = CacheFigures { failed: errors.len() as u64, ..CacheFigures::default() };
    errors.into_iter().for_each(|error| progress.print_error(&failed(error)));
    for (mount, targets) in mounts {
        let done = CacheOwner::Mount(Arc::new(mount)).work(args, targets, progress).await?;
        all.files += done.files;
        all.failed += done.failed;
        all.bytes += done.bytes;
        all.cached_bytes += done.cached_bytes;
        all.limit_bytes = all.limit_bytes.saturating_add(done.limit_bytes);
    }
    Ok(all)
}

async fn in_volume(args: &Args, paths: &[OsString], progress: &Progress) -> Result<CacheFigures, CliError> {
    if args.background {
        let mend = "leave --background out, or warm up a path in a mount";
        return Err(CliError::usage("--background needs a mount to run the job", mend));
    }
    let (volume, paths) = parse_all(paths)?;
    let connecting = async {
        let (world, _) = args.at.world.location().of_client(&volume, farshore_client::internal::DEFAULT_CALL_TIMEOUT).await?;
        let mut config =
            connect::without_key(connect::config(&world, world.volume(Some(&volume))?, &args.at.client(true)).await?);
        config.cache_group =
            crate::commands::cache::GroupArgs { cache_group: args.cache_group.clone(), ..Default::default() }.options(false);
        config.background_jobs = false;
        if config.cache_group.is_none() {
            args.cache.apply(&world, &mut config)?;
        }
        Ok::<_, CliError>(connect::connect(&world.context, config).await?)
    };
    let work = async |client: &Arc<Volume>| {
        let (mut targets, mut missing) = (vec![], 0);
        for path in &paths {
            match files::resolve_followed(client, path).await {
                Ok(attr) => targets.push(CacheTarget { ino: attr.ino.number(), path: text(&path.whole()) }),
                Err(failure) if failure.general => return Err(failure.error),
                Err(failure) => {
                    progress.print_error(&failure.error);
                    missing += 1;
                }
            }
        }
        let done = CacheOwner::Here(client, CacheWork::default()).work(args, targets, progress).await?;
        Ok(CacheFigures { failed: done.failed + missing, ..done })
    };
    with_client(connecting, &Drafts::default(), work).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_says_what_was_done() {
        let known = CacheFigures { limit_bytes: 1 << 30, ..CacheFigures::default() };
        let figures = CacheFigures { files: 3, bytes: 4 << 20, cached_bytes: 1 << 20, ..known };
        let said = |action, figures: &CacheFigures| summary(action, figures).trim_end().to_owned();
        assert_eq!(said(CacheAction::Fill, &figures), "3 files, 4.0 MiB: 3.0 MiB fetched, 1.0 MiB were in the cache already");
        assert_eq!(said(CacheAction::Check, &figures), "3 files, 4.0 MiB: 1.0 MiB are in the cache (25%)");
        assert_eq!(said(CacheAction::Evict, &figures), "3 files, 4.0 MiB: 1.0 MiB removed from the cache");
        let small = CacheFigures { limit_bytes: 2 << 20, ..figures };
        assert!(said(CacheAction::Fill, &small).ends_with("; the cache holds 2.0 MiB, so not all of it stays"));
        let nothing = CacheFigures { failed: 2, ..CacheFigures::default() };
        assert_eq!(said(CacheAction::Check, &nothing), "0 files, 0 B: 0 B are in the cache (100%); 2 left out, see above");
    }

    #[test]
    fn a_listed_path_of_a_volume_loses_its_blanks_and_its_comment() {
        for line in ["demo:/a b ", "demo:/a b\r", "demo:/a b  # first", " 'demo:/a b'"] {
            assert_eq!(listed(line.as_bytes()), Some("demo:/a b".into()), "{line:?}");
        }
        assert_eq!(listed(b"'demo:/a #b '"), Some("demo:/a #b ".into()));
    }

    #[test]
    fn a_listed_path_may_begin_at_the_home_directory() {
        let home = std::env::home_dir().unwrap();
        assert_eq!(listed(b"'~/mnt/a b' # mine"), Some(home.join("mnt/a b").into()));
        for plain in ["~mnt/a", "mnt/~/a/", "demo:/~/a"] {
            assert_eq!(listed(plain.as_bytes()), Some(plain.into()));
        }
    }
}
