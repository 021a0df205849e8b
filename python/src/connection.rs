//! A connected volume, and its calls on paths. A path starts with a slash, at the root that the token shows.

use crate::error;
use crate::file::Handle;
use crate::runtime::{Owned, Runtime};
use farshore_client::fs::{self, Attr, Caller, NodeKind, OpenOptions, TimeChange, Timestamp};
use farshore_client::{CacheGroupOptions, ConnectOptions, Consistency, FileSystem, KeyFile};
use futures::TryStreamExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How long the end of a session may take. The cluster does not depend on hearing of it (law 11).
const END_WITHIN: Duration = Duration::from_secs(3);

/// The attributes of an inode.
#[pyclass(frozen, get_all, module = "farshore._native")]
pub(crate) struct Attributes {
    kind: &'static str,
    size: u64,
    mode: u32,
    uid: u32,
    gid: u32,
    ino: u64,
    nlink: u32,
    mtime: f64,
    created: f64,
    version: u64,
}

impl Attributes {
    fn of(attr: &Attr) -> Attributes {
        let (kind, format) = match attr.kind {
            NodeKind::File => ("file", libc::S_IFREG),
            NodeKind::Directory => ("directory", libc::S_IFDIR),
            NodeKind::Symlink => ("link", libc::S_IFLNK),
            NodeKind::Fifo => ("other", libc::S_IFIFO),
            NodeKind::Socket => ("other", libc::S_IFSOCK),
            NodeKind::CharDevice => ("other", libc::S_IFCHR),
            NodeKind::BlockDevice => ("other", libc::S_IFBLK),
        };
        let seconds = |time: Timestamp| time.secs as f64 + f64::from(time.nanos) / 1e9;
        Attributes {
            kind,
            size: attr.size,
            mode: format | u32::from(attr.mode),
            uid: attr.uid,
            gid: attr.gid,
            ino: attr.ino.number(),
            nlink: attr.nlink,
            mtime: seconds(attr.mtime),
            created: seconds(attr.btime.unwrap_or(attr.ctime)),
            version: attr.version.0,
        }
    }
}

/// The fields of the class `Settings` in `python/farshore/_connections.py`.
#[derive(FromPyObject)]
struct Settings {
    token: PathBuf,
    region: Option<String>,
    consistency: Option<String>,
    read_only: bool,
    cache_dirs: Vec<PathBuf>,
    cache_size: u64,
    metadata_cache: Option<usize>,
    cache_group: Option<String>,
    encryption_key: Option<PathBuf>,
    background_jobs: bool,
    connect_timeout: f64,
    call_timeout: f64,
}

impl Settings {
    fn options(&self) -> PyResult<ConnectOptions> {
        // A time that is too long to represent means no limit.
        let duration = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or(farshore_client::HARD);
        let mut options = ConnectOptions::new()
            .name(format!("python, process {}", std::process::id()))
            .read_only(self.read_only)
            .cache(&self.cache_dirs, self.cache_size)
            .background_jobs(self.background_jobs)
            .connect_timeout(duration(self.connect_timeout))
            .call_timeout(duration(self.call_timeout));
        if let Some(region) = &self.region {
            options = options.region(region);
        }
        if let Some(name) = &self.consistency {
            let known = [Consistency::CloseToOpen, Consistency::Region].into_iter().find(|known| known.to_string() == *name);
            let unknown =
                || PyValueError::new_err(format!("consistency is {name:?}; it must be \"close-to-open\" or \"region\""));
            options = options.consistency(known.ok_or_else(unknown)?);
        }
        if let Some(files) = self.metadata_cache {
            options = options.metadata_cache(files);
        }
        if let Some(path) = &self.encryption_key {
            options = options.encryption_key(KeyFile::new(path));
        }
        if let Some(name) = &self.cache_group {
            let mut group = CacheGroupOptions::new(name);
            group.is_sharing = false;
            options = options.cache_group(group);
        }
        Ok(options)
    }
}

/// The user of this process, with its umask. umask(2) could read that only by changing it for all threads.
fn caller() -> Caller {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let umask = status.lines().find_map(|line| u16::from_str_radix(line.strip_prefix("Umask:")?.trim(), 8).ok());
    umask.map_or_else(Caller::process, |umask| Caller::process().with_umask(umask))
}

/// One session with a volume.
#[pyclass(frozen, module = "farshore._native")]
pub(crate) struct Connection {
    fs: Owned<FileSystem>,
    volume: Arc<str>,
}

impl Connection {
    fn call<T: Send + 'static, F>(&self, py: Python<'_>, work: impl FnOnce(FileSystem) -> F) -> PyResult<T>
    where
        F: Future<Output = fs::Result<T>> + Send + 'static,
    {
        let (runtime, fs) = self.fs.get()?;
        runtime.run(py, work(fs.clone()))?.map_err(|error| error::of_call(&self.volume, &error))
    }
}

#[pymethods]
impl Connection {
    #[new]
    fn new(py: Python<'_>, url: String, settings: Settings) -> PyResult<Connection> {
        let (runtime, options) = (Runtime::current(py)?, settings.options()?);
        let connected = runtime.run(py, async move { options.connect(&url, settings.token).await })?;
        let fs = connected.map_err(|error| error::of_connecting(&error))?.as_caller(caller());
        Ok(Connection { volume: fs.volume().record().name.as_str().into(), fs: Owned::new(runtime, fs) })
    }

    /// Whether the token allows new names, but neither to remove nor to replace any.
    #[getter]
    fn only_appends(&self) -> PyResult<bool> {
        Ok(self.fs.get()?.1.volume().session().only_appends())
    }

    fn stat(&self, py: Python<'_>, path: PathBuf, follow: bool) -> PyResult<Attributes> {
        let found =
            self.call(py, |fs| async move { if follow { fs.metadata(path).await } else { fs.symlink_metadata(path).await } });
        found.map(|metadata| Attributes::of(&metadata))
    }

    fn scandir(&self, py: Python<'_>, path: PathBuf) -> PyResult<Vec<(OsString, Attributes)>> {
        let described = |entry: fs::DirEntry| (entry.file_name().to_owned(), Attributes::of(entry.metadata()));
        self.call(py, |fs| async move { fs.read_dir(path).await?.map_ok(described).try_collect().await })
    }

    /// `mode` is one that Python's `open` takes. The caller has checked it.
    fn open(&self, py: Python<'_>, path: PathBuf, mode: &str) -> PyResult<(Handle, Attributes)> {
        let options = OpenOptions::new()
            .read(mode.contains(['r', '+']))
            .write(mode.contains(['w', 'x', '+']))
            .append(mode.contains('a'))
            .create(mode.contains(['w', 'a']))
            .truncate(mode.contains('w'))
            .create_new(mode.contains('x'));
        let only_reads = mode == "rb";
        let (file, metadata) = self.call(py, |fs| async move {
            let file = fs.open_with(path, options).await?;
            let metadata = file.metadata().await?;
            // Each read of a file of one chunk needs this answer. With it, cached data needs no other thread. A read reports a failure.
            if only_reads && metadata.size <= farshore_types::CHUNK_SIZE {
                drop(file.locate(0).await);
            }
            Ok((file, metadata))
        })?;
        Ok((Handle::new(self.fs.get()?.0, self.volume.clone(), file), Attributes::of(&metadata)))
    }

    fn mkdir(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.create_dir(path).await })
    }

    fn makedirs(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.create_dir_all(path).await })
    }

    fn unlink(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.remove_file(path).await })
    }

    fn rmdir(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.remove_dir(path).await })
    }

    fn rename(&self, py: Python<'_>, source: PathBuf, target: PathBuf, replace: bool) -> PyResult<()> {
        let mode = if replace { fs::RenameMode::Replace } else { fs::RenameMode::NoReplace };
        self.call(py, |fs| async move { fs.rename_with(source, target, mode).await })
    }

    fn clone_file(&self, py: Python<'_>, source: PathBuf, target: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.clone_tree(source, target, false).await })
    }

    fn symlink(&self, py: Python<'_>, target: PathBuf, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.symlink(target, path).await })
    }

    fn readlink(&self, py: Python<'_>, path: PathBuf) -> PyResult<OsString> {
        self.call(py, |fs| async move { fs.read_link(path).await }).map(PathBuf::into_os_string)
    }

    fn chmod(&self, py: Python<'_>, path: PathBuf, mode: u16) -> PyResult<()> {
        self.call(py, |fs| async move { fs.set_permissions(path, mode).await })
    }

    fn touch(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        self.call(py, |fs| async move { fs.set_times(path, Some(TimeChange::Now), Some(TimeChange::Now)).await })
    }

    /// Ends the session. The caller has closed the files that it has written.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.call(py, |fs| async move { tokio::time::timeout(END_WITHIN, fs.shutdown()).await.unwrap_or(Ok(())) })
    }
}
