//! Mounts a volume. The states of a mount: `mount` -> serving -> ended (by [`Mounted::unmount`], by umount(8), or by an
//! abort of the connection).
//!
//! An unmount never hangs. It commits open files first, as long as data moves. If the mount is in use, it then unmounts by
//! force, and the kernel answers all further requests itself. Requests that still wait in this process fail with EIO.

use super::adapter::Adapter;
use super::kernel::{self, DEVICE, HELPER};
use super::notify::{self, Attributes, Queue};
use super::read;
use super::shared::Shared;
use crate::Volume;
use fuser::{Config, MountOption, Session, SessionACL};
use std::io;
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
/// Longest time that an unmount waits for the session's threads, before and after the connection is aborted.
const END_WITHIN: Duration = Duration::from_secs(90);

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

/// A mounted volume. Dropping it without [`Mounted::unmount`] unmounts it by force.
pub struct Mounted {
    point: PathBuf,
    connection: u64,
    shared: Arc<Shared>,
    queue: Arc<Queue>,
    ended: watch::Receiver<bool>,
    forwarding: tokio::task::JoinHandle<()>,
}

/// Mounts a volume on a directory and serves it on the current tokio runtime.
pub fn mount(volume: Arc<Volume>, dir: &Path, options: MountOptions) -> Result<Mounted, MountError> {
    let runtime = Handle::try_current().map_err(|_| MountError::NoRuntime)?;
    let point = check_directory(dir)?;
    check_device()?;
    let shared = Shared::new(volume.clone(), runtime.clone());
    // Subscribes before the first request, so that no change to data in the kernel's caches is missed.
    let invalidations = volume.subscribe();
    let session = start_session(Adapter { shared: shared.clone() }, &point, &options)?;
    let thread = |source| MountError::Thread { source };
    let queue = Arc::new(Queue::default());
    notify::start(queue.clone(), session.notifier(), shared.kernel.clone()).map_err(thread)?;
    let attributes = Attributes::start(session.notifier()).map_err(thread)?;
    assert!(shared.attributes.set(attributes).is_ok(), "a mount has one session");
    let connection = kernel::mounted_on(&point).ok().flatten().map_or(0, |line| line.device_minor);
    if let Err(error) = kernel::set_readahead(connection, READAHEAD_KIB) {
        tracing::debug!("the kernel reads ahead as it does by default: {error}");
    }
    let (end, ended) = watch::channel(false);
    let (serving, queue_of_session) = (shared.clone(), queue.clone());
    let serve = move || {
        if let Err(error) = session.run() {
            tracing::warn!("the mount's session ended with an error: {error}");
        }
        serving.close();
        queue_of_session.close();
        end.send_replace(true);
    };
    std::thread::Builder::new().name("farshore-fuse".into()).spawn(serve).map_err(thread)?;
    runtime.spawn(read::watch(Arc::downgrade(&shared)));
    let forward_to = queue.clone();
    let forwarding = runtime.spawn(async move {
        loop {
            forward_to.push(invalidations.next().await);
        }
    });
    Ok(Mounted { point, connection, shared, queue, ended, forwarding })
}

/// Checks that a directory can be mounted on. Returns its path as the kernel shows it.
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
        let line = kernel::mounted_on(&point)?;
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

fn start_session(adapter: Adapter, point: &Path, options: &MountOptions) -> Result<Session<Adapter>, MountError> {
    let mut config = Config::default();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let [least, most] = DEFAULT_THREADS;
    config.n_threads = Some(if options.threads == 0 { processors.clamp(least, most) } else { options.threads.min(THREADS_MAX) });
    config.clone_fd = true;
    config.acl = if options.allow_other { SessionACL::All } else { SessionACL::Owner };
    let refused = |source| MountError::Refused { dir: point.to_owned(), source };
    if kernel::is_root() {
        let device = kernel::mount_as_root(point, &options.fsname, options.read_only, options.allow_other).map_err(refused)?;
        let acl = config.acl;
        return Session::from_fd(adapter, device, acl, config).map_err(|source| {
            // The mount exists, but nothing serves it. Unmounts it, so that no dead mount is left.
            let _ = kernel::unmount_point(point, libc::MNT_DETACH);
            refused(source)
        });
    }
    if std::process::Command::new(HELPER).arg("-V").output().is_err() {
        return Err(MountError::NoHelper);
    }
    config.mount_options = vec![
        MountOption::FSName(options.fsname.clone()),
        MountOption::Subtype(kernel::SUBTYPE.into()),
        MountOption::DefaultPermissions,
    ];
    if options.read_only {
        config.mount_options.push(MountOption::RO);
    }
    Session::new(adapter, point, &config).map_err(refused)
}

impl Mounted {
    /// The directory on which the volume is mounted.
    pub fn point(&self) -> &Path {
        &self.point
    }

    /// Waits until the mount has ended for any reason, and its open files were committed as far as possible.
    pub async fn wait(&self) {
        // An error means that the session's thread is gone, so the mount has ended as well.
        let _ = self.ended.clone().wait_for(|ended| *ended).await;
    }

    /// Commits open files, unmounts, and waits until the session has ended. Files that are still open below the mount
    /// then fail with an error. May be called more than once.
    pub async fn unmount(&self) {
        if !*self.ended.borrow() {
            self.commit().await;
            if let Err(error) = self.detach(false).await {
                tracing::debug!("{} is in use ({error}); unmounting it by force", self.point.display());
                self.write_back().await;
                self.commit().await;
                if let Err(error) = self.detach(true).await {
                    tracing::warn!("{} could not be unmounted: {error}", self.point.display());
                }
            }
            self.shared.close();
            if tokio::time::timeout(END_WITHIN, self.wait()).await.is_err() {
                tracing::warn!("the mount on {} did not end; aborting its connection", self.point.display());
                if let Err(error) = kernel::abort_connection(self.connection) {
                    tracing::warn!("the connection could not be aborted: {error}");
                }
                let _ = tokio::time::timeout(END_WITHIN, self.wait()).await;
            }
        }
        self.queue.close();
        self.forwarding.abort();
    }

    /// Commits as much as possible. The volume's shutdown stages the rest.
    async fn commit(&self) {
        if let Err(error) = self.shared.volume.commit_all().await {
            tracing::warn!("not everything could be committed before the unmount: {error}");
        }
    }

    /// Writes back dirty pages of mapped files. The kernel sends them to this mount, so the call must not block a
    /// thread that answers requests.
    async fn write_back(&self) {
        let point = self.point.clone();
        let work = tokio::task::spawn_blocking(move || kernel::write_back(&point));
        match self.shared.volume.while_moving(work).await {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) => tracing::warn!("could not write back the pages of {}: {error}", self.point.display()),
            _ => tracing::error!("pages of {} were not all written back before the unmount", self.point.display()),
        }
    }

    /// Unmounts; with `force` also while files are open.
    async fn detach(&self, force: bool) -> io::Result<()> {
        let (point, connection) = (self.point.clone(), self.connection);
        let work = tokio::task::spawn_blocking(move || detach(&point, connection, force));
        work.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    }
}

/// Unmounts this connection, but not another mount that may have taken its place on the directory.
fn detach(point: &Path, connection: u64, force: bool) -> io::Result<()> {
    match kernel::mounted_on(point)? {
        Some(line) if connection == 0 || line.device_minor == connection => {}
        _ => return Ok(()),
    }
    // `MNT_FORCE` aborts the connection, so that no request stays without an answer.
    let flags = if force { libc::MNT_FORCE | libc::MNT_DETACH } else { 0 };
    match kernel::unmount_point(point, flags) {
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => kernel::unmount_by_helper(point, force),
        other => other,
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        self.forwarding.abort();
        if *self.ended.borrow() {
            return;
        }
        self.shared.close();
        if let Err(error) = detach(&self.point, self.connection, true) {
            tracing::warn!("{} could not be unmounted: {error}", self.point.display());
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
        assert!(matches!(proc, MountError::Mounted { .. }), "{proc}");
        std::fs::remove_dir_all(&base).unwrap();
    }
}
