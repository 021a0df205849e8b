//! `farshore mount VOLUME DIR`: the life of a mount, from its checks to its end.

mod args;
mod background;
mod config;
mod point;
mod takeover;
mod tuning;
mod writeback;

pub use args::Args;
pub use tuning::rate;

use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::mounting::socket::{Description, Socket};
use crate::mounting::subdir::Subdir;
use crate::mounting::{self, ROOT, remount};
use crate::output::{bytes, note, try_print};
use crate::place::{Place, has_path};
use crate::world::mounts;
use crate::{fstab, log_file, shutdown};
use farshore_client::Volume;
use farshore_client::fuse::{self, MountOptions, MountSettings, Mounted};
use farshore_client::internal::{ClientConfig, DEFAULT_CALL_TIMEOUT};
use farshore_control::Deployment;
use farshore_control::internal::connect;
use farshore_control::internal::journals::RUNBOOK;
use farshore_types::name::quoted;
use farshore_types::{Ino, counted};
use point::{check_outside, clear_mount_point, is_served};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use takeover::Running;

pub async fn run(mut args: Args) -> Done {
    if has_path(args.volume.as_ref()) && !args.generic.iter().any(|option| option == mounting::options::REMOUNT) {
        let place = Place::of(Some(args.volume), ("--subdir", args.subdir), args.world).await?;
        (args.volume, args.subdir, args.world) = (place.name(), place.text()?.filter(|path| path != "/"), place.world);
    }
    let dir = &args.dir_to_mount_on;
    if args.generic.iter().any(|option| option == mounting::options::REMOUNT) {
        return remount::run(dir, args.flags(), &fstab::given(&[])).await;
    }
    let (world, name) = args.world.location().of_client(&args.volume, DEFAULT_CALL_TIMEOUT).await?;
    let running = if args.takeover { Running::on(&world, dir).await? } else { None };
    match running.as_ref().map_or_else(|| clear_mount_point(&world, dir), |_| Ok(())) {
        // `mount -a` does not recognise a mount whose source is spelled otherwise than in /etc/fstab.
        Err(_) if fstab::is_helper() && is_served(&world, dir, &name) => return Ok(EXIT_DONE),
        cleared => cleared?,
    }
    let config = config::config(&world, &name, &args).await?;
    let given = given_options(&world, args.subdir.as_deref());
    let at_boot = args.update_fstab.then(|| fstab::field(&given, &args.generic)).transpose()?;
    config.cache_dirs.iter().try_for_each(|cache| check_outside("--cache-dir", cache, dir))?;
    args.log.iter().try_for_each(|log| check_outside("--log", log, dir))?;
    args.tuning.check(&config)?;
    if args.background {
        return background::run(&world, &args).await;
    }
    let log =
        args.log.as_deref().map(|path| log_file::Log::open(path).map_err(|error| io_error("write", path, &error))).transpose()?;
    args.metrics.serve_after(running.as_ref().map(Running::options).unwrap_or_default()).await?;
    let mut ended = std::pin::pin!(shutdown::requested());
    let (volume, subdir, settings) = tokio::select! {
        connected = connect_with_session(config, &args, running.is_some()) => connected?,
        () = &mut ended => return Err(CliError::failed("stopped before the volume was mounted", "")),
    };
    let mounted = match attach(&volume, &name, &args, settings, running.as_ref()).await {
        Ok(mounted) => Arc::new(mounted),
        Err(error) => {
            let _ = volume.shutdown().await;
            return Err(error);
        }
    };
    let socket = Socket::open(mounted.clone(), Description::of(&volume, subdir.is_some(), given), subdir);
    let registered = mounts::register(&world.dir, mounted.point());
    match at_boot.map(|options| fstab::update(&args.volume, mounted.point(), &options)) {
        // Programs use a mount that was taken over.
        Some(Err(error)) if running.is_some() => note(&format!("note: the mount goes on, but {}", error.what)),
        Some(Err(error)) => {
            let _ = end(&mounted, &volume).await;
            return Err(error);
        }
        Some(Ok(_)) | None => {}
    }
    if running.is_some() {
        socket.bound().await;
    }
    note_other_users(&args);
    try_print(&mounted_message(&args.volume, mounted.point(), ""));
    if let Some(log) = log {
        log.take_over();
    }
    leave_stdout();
    tokio::select! {
        () = mounted.wait() => {}
        () = socket.unmounted() => {}
        () = &mut ended => tracing::info!("writing what is buffered, then unmounting; another signal ends at once and loses it"),
    }
    let done = end(&mounted, &volume).await;
    drop(registered);
    socket.finish(done.as_ref().err()).await;
    done
}

/// Mounts the volume on its directory, or takes over the mount that runs there.
async fn attach(
    volume: &Arc<Volume>,
    name: &str,
    args: &Args,
    settings: MountSettings,
    running: Option<&Running>,
) -> Result<Mounted, CliError> {
    let dir = &args.dir_to_mount_on;
    if !dir.try_exists().unwrap_or(true) {
        std::fs::create_dir_all(dir).map_err(|error| io_error("make the directory", dir, &error))?;
    }
    // mount(8) finds a line of /etc/fstab in the kernel's table by its source. fusermount3 would split a source at its commas.
    let is_listed = (fstab::is_helper() || args.update_fstab) && (mounting::user() == ROOT || !args.volume.contains(','));
    let fsname = if is_listed { args.volume.clone() } else { fsname(name) };
    let options = MountOptions { read_only: volume.is_read_only(), allow_other: args.allow_other, threads: 0, fsname };
    let mounted = match running {
        Some(running) => running.take_over(volume.clone(), options, args.flags(), settings).await,
        None => fuse::mount_configured(volume.clone(), dir, options, args.flags(), settings).map_err(|error| error.to_string()),
    };
    if fstab::is_helper() {
        // SAFETY: setsid takes no arguments. See `background` for why it comes only now.
        unsafe { libc::setsid() };
    }
    mounted.map_err(|what| CliError::failed(what, ""))
}

/// Unmounts and ends the session. Succeeds only if everything that programs have written is committed.
async fn end(mounted: &Mounted, volume: &Volume) -> Done {
    mounted.unmount().await;
    let kept = volume.kept_back();
    if kept.changes > 0 {
        tracing::info!("committing {} ({}) that this mount has kept back", counted(kept.changes, "change"), bytes(kept.bytes));
    }
    let uncommitted = volume.shutdown().await.err().map(|error| error.to_string());
    let inherited = Some(volume.kept_back().changes).filter(|changes| *changes > 0);
    let uncommitted =
        uncommitted.or(inherited.map(|changes| format!("an earlier mount's journal still has {}", counted(changes, "change"))));
    let reasons: Vec<String> = mounted.loss().map(|loss| loss.to_string()).into_iter().chain(uncommitted).collect();
    if reasons.is_empty() {
        return Ok(EXIT_DONE);
    }
    let fix = match kept.changes {
        0 => "see the mount's log".to_owned(),
        _ => format!(
            "see the mount's log; keep its cache directory, and upload the rest with `farshore staged upload`: see {RUNBOOK}"
        ),
    };
    Err(CliError::failed(format!("not everything was written: {}", reasons.join("; ")), fix))
}

/// FUSE keeps everybody but the mount's owner out, which those who mount as root seldom expect.
fn note_other_users(args: &Args) {
    if mounting::user() == ROOT && !args.allow_other {
        note("note: other users cannot use this mount; for them, mount with --allow-other, or with allow_other in /etc/fstab");
    }
}

/// Returns when the cluster has admitted the session. From then on `status` and `down` know of the mount.
async fn connect_with_session(
    config: ClientConfig,
    args: &Args,
    is_takeover: bool,
) -> Result<(Arc<Volume>, Option<Subdir>, MountSettings), CliError> {
    mounting::bucket::check_keys(&config).await?;
    let config = ClientConfig { limits: args.tuning.limits(), on_progress: background::report_progress, ..config };
    let volume = connect::connect(&crate::terminal::context(false), config).await?;
    match find_root(&volume, args, is_takeover).await {
        Ok((subdir, settings)) => Ok((volume, subdir, settings)),
        Err(error) => {
            let _ = volume.shutdown().await;
            Err(error)
        }
    }
}

/// Finds the directory that the mount is to show, and completes the settings with it.
async fn find_root(volume: &Arc<Volume>, args: &Args, is_takeover: bool) -> Result<(Option<Subdir>, MountSettings), CliError> {
    let unread = |error| CliError::failed(format!("cannot read the root directory: {error}"), "see `farshore status`");
    volume.getattr(Ino::ROOT).await.map_err(unread)?;
    args.tuning.metadata.apply(volume);
    let mut settings = args.tuning.settings(args.flags());
    let mut subdir: Option<Subdir> = None;
    if let Some(path) = &args.subdir {
        settings.root = subdir.insert(Subdir::find(volume, path, settings.root_squash, is_takeover).await?).ino;
    }
    // Only now, so that a directory which the mount has made for itself is committed.
    args.writeback.apply(volume)?;
    Ok((subdir, settings))
}

/// The options for `/etc/fstab` and for other commands. They name the world's files explicitly, because a mount at boot runs in another directory.
fn given_options(world: &Deployment, subdir: Option<&str>) -> Vec<String> {
    let found = [("dir", world.dir.root()), ("topology", &world.topology.origin)];
    let found = found.into_iter().filter(|(_, path)| !world.topology.text.is_empty() && path.exists());
    fstab::given(&Vec::from_iter(found.chain(subdir.map(|path| ("subdir", Path::new(path))))))
}

/// The source of a volume's mounts in the system's table.
pub fn fsname(volume: &str) -> String {
    format!("farshore:{volume}")
}

fn mounted_message(volume: &str, point: &Path, more: &str) -> String {
    format!("{volume} is mounted on {}{more}\n", quoted(point.as_os_str().as_bytes()))
}

/// Sends what is printed from now on to stderr. The parent of a background mount reads stdout only until the mount is ready.
fn leave_stdout() {
    // SAFETY: both descriptors stay open for the life of the process.
    unsafe { libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO) };
}
