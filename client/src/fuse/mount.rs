//! Mounts a volume. The states of a mount: `mount` -> serving -> ended (by [`Mounted::unmount`], by umount(8), or by an
//! abort of the connection), or passed to another process ([`super::takeover`]).
//!
//! An unmount never hangs. It first has the kernel write back mapped pages ([`super::ending`]) and commits open files, as long as data
//! moves. Then it aborts the connection, because a container may hold the mount as well. The kernel answers all further requests
//! itself. Requests that still wait in this process fail with EIO.

use super::adapter::Adapter;
use super::connection::Connection;
use super::ending::EndError;
use super::flags::MountFlags;
use super::kernel::{self, DEVICE, HELPER};
use super::notify::Attributes;
use super::settings::{AtimeMode, MountSettings};
use super::shared::Shared;
use super::{atime, open_cache, read};
use crate::Volume;
use farshore_macros::boxed;
use fuser::{Config, MountOption, Notifier, Session, SessionACL};
use rustix::mount::UnmountFlags;
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Least and greatest default number of threads that read requests. Otherwise there is one for each processor. They spawn work, and answer
/// the reads that need no wait.
const DEFAULT_THREADS: [usize; 2] = [2, 8];
/// Most threads that read requests, whatever the options say.
const THREADS_MAX: usize = 64;
/// The kernel's readahead, in KiB: the size of its longest request. By default a stream takes eight times as many requests.
const READAHEAD_KIB: u32 = 1024;
/// How long an unmount waits for the connection to end. One that cannot be aborted ends with this process.
const END_WITHIN: Duration = Duration::from_secs(3);

/// How to mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountOptions {
    /// Mount read-only: the kernel itself answers every change with EROFS.
    pub read_only: bool,
    /// Give users other than the one who mounts access. The kernel checks permissions either way.
    pub allow_other: bool,
    /// Threads that read requests; 0: a default.
    pub threads: usize,
    /// The source shown in the table of mounts, `farshore:VOLUME`.
    pub fsname: String,
}

/// Why a mount failed. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("{dir} does not exist; create it with `mkdir -p {dir}`")]
    Missing { dir: PathBuf },
    #[error("{dir} is not a directory; name an empty directory")]
    NotADirectory { dir: PathBuf },
    #[error("{dir} is not empty; what is in it would be hidden: name an empty directory")]
    NotEmpty { dir: PathBuf },
    #[error("{dir} is a mount of {source_name} ({kind}) already; unmount it first with `farshore umount {dir}`")]
    Mounted { dir: PathBuf, kind: String, source_name: String },
    #[error("{dir} is a mount whose process died; clear it with `farshore umount {dir}`")]
    Dead { dir: PathBuf },
    #[error(
        "this machine has no {DEVICE}; load the module with `modprobe fuse` (in a container: --device {DEVICE} --cap-add SYS_ADMIN), or use `farshore cp` and `ls`, which need no mount"
    )]
    NoDevice,
    #[error("{DEVICE} cannot be opened: {source}; run as root, or let this user read and write it")]
    DeviceRefused { source: io::Error },
    #[error("only root can mount without {HELPER}; install the package fuse3, or run as root")]
    NoHelper,
    #[error("the kernel refused the mount on {dir}: {source}; mounting needs root with CAP_SYS_ADMIN, or {HELPER}")]
    Refused { dir: PathBuf, source: io::Error },
    #[error("{dir} cannot be examined: {source}")]
    Directory { dir: PathBuf, source: io::Error },
    #[error("there is no tokio runtime to serve the mount; call `mount` from a task of one")]
    NoRuntime,
    #[error("a thread of the mount could not be started: {source}")]
    Thread { source: io::Error },
}

/// How a mount was made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub flags: MountFlags,
    pub allow_other: bool,
    /// Threads that read requests.
    pub threads: usize,
}

impl Setup {
    pub fn of(options: &MountOptions, flags: MountFlags) -> Setup {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let [least, most] = DEFAULT_THREADS;
        let threads = if options.threads == 0 { processors.clamp(least, most) } else { options.threads.min(THREADS_MAX) };
        Setup { flags: flags.read_only_if(options.read_only), allow_other: options.allow_other, threads }
    }

    pub fn config(self) -> Config {
        let mut config = Config::default();
        config.n_threads = Some(self.threads);
        config.acl = if self.allow_other { SessionACL::All } else { SessionACL::Owner };
        config
    }
}

/// A mounted volume. Dropping it without [`Mounted::unmount`] unmounts it by force.
pub struct Mounted {
    point: PathBuf,
    connection: Connection,
    notifier: Notifier,
    /// The descriptor of the connection, which `notifier` keeps open.
    pub(super) descriptor: RawFd,
    pub(super) setup: Setup,
    pub(super) shared: Arc<Shared>,
    /// Locked during an unmount and during a takeover.
    pub(super) exclusive: tokio::sync::Mutex<()>,
    ended: watch::Sender<bool>,
    forwarding: tokio::task::JoinHandle<()>,
}

/// Mounts a volume on a directory and serves it on the current tokio runtime.
pub fn mount(volume: Arc<Volume>, dir: &Path, options: MountOptions) -> Result<Mounted, MountError> {
    mount_configured(volume, dir, options, MountFlags::default(), MountSettings::default())
}

/// As [`mount`], with other flags and settings than the default ones.
pub fn mount_configured(
    volume: Arc<Volume>,
    dir: &Path,
    options: MountOptions,
    flags: MountFlags,
    settings: MountSettings,
) -> Result<Mounted, MountError> {
    let runtime = Handle::try_current().map_err(|_| MountError::NoRuntime)?;
    let point = check_directory(dir)?;
    check_device()?;
    let shared = Shared::new(volume, runtime, settings, options.allow_other);
    let setup = Setup::of(&options, flags);
    let session = start_session(Adapter { shared: shared.clone() }, &point, &options.fsname, setup)?;
    serve(shared, session, point, setup)
}

/// Starts the threads and the tasks of a mount.
pub(super) fn serve(shared: Arc<Shared>, session: Session<Adapter>, point: PathBuf, setup: Setup) -> Result<Mounted, MountError> {
    let (runtime, settings, descriptor) = (shared.runtime.clone(), shared.settings, session.as_fd().as_raw_fd());
    let thread = |source| MountError::Thread { source };
    shared.invalidations.start(&session.notifier(), shared.root()).map_err(thread)?;
    let attributes = Attributes::start(session.notifier(), shared.root()).map_err(thread)?;
    assert!(shared.attributes.set(attributes).is_ok(), "a mount has one session");
    let (connection, notifier) = (Connection::of(&point), session.notifier());
    shared.connection.get_or_init(|| connection.clone());
    if let Err(error) = kernel::set_readahead(connection.number, READAHEAD_KIB) {
        tracing::debug!("the kernel reads ahead as it does by default: {error}");
    }
    let ended = watch::Sender::new(false);
    let (serving, end) = (shared.clone(), EndsOnDrop(ended.clone()));
    let serve = move || {
        if let Err(error) = session.run() {
            tracing::warn!("the mount's session ended with an error: {error}");
        }
        serving.close();
        serving.invalidations.close();
        drop(end);
    };
    std::thread::Builder::new().name("farshore-fuse".into()).spawn(serve).map_err(thread)?;
    runtime.spawn(read::watch(Arc::downgrade(&shared)));
    if !settings.open_cache.is_zero() {
        runtime.spawn(open_cache::sweep(shared.clone()));
    }
    if settings.atime != AtimeMode::Noatime {
        runtime.spawn(atime::send(shared.clone()));
    }
    let of_mount = shared.clone();
    let forwarding = runtime.spawn(async move {
        of_mount.takeover.completed().await;
        of_mount.invalidations.forward().await;
    });
    let exclusive = Default::default();
    Ok(Mounted { point, connection, notifier, descriptor, setup, shared, exclusive, ended, forwarding })
}

/// Says that the mount has ended, also if the thread of its session panics.
struct EndsOnDrop(watch::Sender<bool>);

impl Drop for EndsOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

/// Checks that a directory can be mounted on. Returns its path as the kernel shows it. It may be the empty root of another file
/// system, as a container's volume and the trigger of an automount are.
fn check_directory(dir: &Path) -> Result<PathBuf, MountError> {
    let dir = dir.to_owned();
    let metadata = match std::fs::metadata(&dir) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(MountError::Missing { dir }),
        Err(error) if error.raw_os_error() == Some(libc::ENOTCONN) => return Err(MountError::Dead { dir }),
        Err(source) => return Err(MountError::Directory { dir, source }),
    };
    if !metadata.is_dir() {
        return Err(MountError::NotADirectory { dir });
    }
    let examined = || -> io::Result<_> {
        // Follows all symbolic links, also the last one: the mount is on the directory itself.
        let point = dir.canonicalize()?;
        let line = kernel::mounted_on(&point)?.filter(kernel::MountLine::is_ours);
        let is_empty = std::fs::read_dir(&point)?.next().is_none();
        Ok((point, line, is_empty))
    };
    match examined() {
        Ok((_, Some(line), _)) => Err(MountError::Mounted { dir, kind: line.kind, source_name: line.source }),
        Ok((_, None, false)) => Err(MountError::NotEmpty { dir }),
        Ok((point, None, true)) => Ok(point),
        Err(source) => Err(MountError::Directory { dir, source }),
    }
}

fn check_device() -> Result<(), MountError> {
    match std::fs::File::options().read(true).write(true).open(DEVICE) {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::ENXIO)) => {
            Err(MountError::NoDevice)
        }
        Err(source) => Err(MountError::DeviceRefused { source }),
    }
}

fn start_session(adapter: Adapter, point: &Path, fsname: &str, setup: Setup) -> Result<Session<Adapter>, MountError> {
    let mut config = setup.config();
    let refused = |source| MountError::Refused { dir: point.to_owned(), source };
    if crate::user::process_owner().0 == 0 {
        let device = kernel::mount_as_root(point, fsname, setup.flags, setup.allow_other).map_err(refused)?;
        let acl = config.acl;
        return Session::from_fd(adapter, device, acl, config).map_err(|source| {
            // The mount exists, but nothing serves it. Unmounts it, so that no dead mount is left.
            let _ = kernel::unmount_point(point, UnmountFlags::DETACH);
            refused(source)
        });
    }
    if std::process::Command::new(HELPER).arg("-V").output().is_err() {
        return Err(MountError::NoHelper);
    }
    config.mount_options = vec![
        MountOption::FSName(fsname.to_owned()),
        MountOption::Subtype(kernel::SUBTYPE.into()),
        MountOption::DefaultPermissions,
    ];
    config.mount_options.extend(setup.flags.for_helper());
    Session::new(adapter, point, &config).map_err(refused)
}

impl Mounted {
    /// The directory on which the volume is mounted.
    pub fn point(&self) -> &Path {
        &self.point
    }

    pub fn volume(&self) -> &Volume {
        &self.shared.volume
    }

    /// Waits until the mount has ended for any reason, and its open files were committed as far as possible.
    #[boxed]
    pub async fn wait(&self) {
        // It cannot fail, since `self` has a sender.
        let _ = self.ended.subscribe().wait_for(|ended| *ended).await;
    }

    /// The number of the connection to the kernel, which is the minor number of the mount's device.
    pub fn connection(&self) -> u64 {
        self.connection.number
    }

    /// Resolves after the kernel's last request, which may be long before [`Mounted::wait`] does.
    pub fn disconnected(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut disconnected = self.shared.ending.disconnected.subscribe();
        async move {
            // An error means that the mount is gone.
            let _ = disconnected.wait_for(|disconnected| *disconnected).await;
        }
    }

    /// Whether the volume still shows anywhere in the mount namespace of this process. If not, only containers and open files hold it.
    pub fn is_attached(&self) -> bool {
        self.connection.is_attached()
    }

    /// Writes back mapped pages, commits open files, unmounts, and waits until the session has ended. Files that are still open
    /// below the mount then fail with an error, in every mount namespace. May be called more than once.
    #[boxed]
    pub async fn unmount(&self) {
        let _exclusive = self.exclusive.lock().await;
        let _ = tokio::time::timeout(atime::LAST_WITHIN, self.shared.send_accesses()).await;
        if !self.shared.ending.is_disconnected() {
            self.commit().await;
            self.shared.write_back(self.notifier.clone()).await;
            self.commit().await;
        }
        if !self.shared.ending.is_disconnected() {
            let (point, connection) = (self.point.clone(), self.connection.clone());
            let _ = tokio::task::spawn_blocking(move || disconnect(&point, &connection)).await;
            self.shared.close();
        }
        match tokio::time::timeout(END_WITHIN, self.disconnected()).await {
            Ok(()) => self.wait().await,
            Err(_) => tracing::info!("the mount on {} is still in use, and ends with this process", self.point.display()),
        }
        self.shared.invalidations.close();
        self.forwarding.abort();
    }

    /// After [`Mounted::unmount`]: why written data has not reached the volume, if some has not. For the data that has, see
    /// [`FileSystem::shutdown`](crate::FileSystem::shutdown).
    pub fn loss(&self) -> Option<EndError> {
        self.shared.ending.loss()
    }

    /// Ends the mount in this process, and leaves it to another one.
    pub(super) fn let_go(&self) {
        self.shared.ending.let_go();
        self.shared.close();
        self.shared.invalidations.close();
        self.forwarding.abort();
        self.ended.send_replace(true);
    }

    /// Commits as much as possible. The volume's shutdown stages the rest.
    async fn commit(&self) {
        if let Err(error) = self.shared.volume.commit_all().await {
            tracing::warn!("not everything could be committed before the unmount: {error}");
            self.shared.ending.commit_failed(&error);
        }
    }
}

/// Unmounts by force and aborts the connection, so that no request stays without an answer.
fn disconnect(point: &Path, connection: &Connection) {
    if let Err(error) = detach(point, connection) {
        tracing::warn!("{} could not be unmounted: {error}", point.display());
    }
    if let Err(error) = connection.abort() {
        tracing::debug!("the connection could not be aborted: {error}");
    }
}

/// Unmounts this connection, but not another mount that may have taken its place on the directory.
fn detach(point: &Path, connection: &Connection) -> io::Result<()> {
    match kernel::mounted_on(point)? {
        Some(line) if line.device_minor == connection.number && connection.is_attached() => {}
        Some(line) if line.is_ours() && connection.number == 0 => {}
        _ => return Ok(()),
    }
    // `MNT_FORCE` aborts the connection too. The root of a user namespace may not be allowed to use it.
    for flags in [UnmountFlags::FORCE | UnmountFlags::DETACH, UnmountFlags::DETACH] {
        match kernel::unmount_point(point, flags) {
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => {}
            done => return done,
        }
    }
    kernel::unmount_by_helper(point, true)
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.shared.takeover.is_pending() {
            return self.let_go();
        }
        self.forwarding.abort();
        if !self.shared.ending.is_disconnected() {
            self.shared.close();
            disconnect(&self.point, &self.connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_30_a_directory_that_cannot_serve_gets_a_sentence_with_the_mend() {
        let base = std::env::temp_dir().join(format!("farshore-mount-{}", std::process::id()));
        std::fs::create_dir_all(base.join("full/inner")).unwrap();
        std::fs::create_dir_all(base.join("empty")).unwrap();
        std::fs::write(base.join("file"), "x").unwrap();
        let said = |name: &str| check_directory(&base.join(name)).unwrap_err().to_string();
        assert!(said("missing").contains("mkdir -p"), "{}", said("missing"));
        assert!(said("file").contains("not a directory"));
        assert!(said("full").contains("not empty"));
        assert_eq!(check_directory(&base.join("empty")).unwrap(), base.canonicalize().unwrap().join("empty"));
        let proc = check_directory(Path::new("/proc")).unwrap_err();
        assert!(matches!(proc, MountError::NotEmpty { .. }), "{proc}");
        std::fs::remove_dir_all(&base).unwrap();
    }
}
