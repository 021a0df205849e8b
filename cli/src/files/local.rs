//! Trees of this machine, as source and as target of a copy.

use super::copy::{About, Entry, MODE_KEPT, Sink, Source, Target, keeps_group};
use super::{Failure, IO_SIZE, xattrs};
use crate::error::CliError;
use bytes::Bytes;
use farshore_control::drafts::{DRAFT, Drafts, draft_name, is_abandoned};
use farshore_types::name::quoted;
use farshore_types::{Ino, NodeKind, Timestamp, Xattr};
use futures::stream::{self, Stream};
use std::ffi::{CString, OsStr};
use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

/// The permissions that the owner needs to fill a directory. The directory gets its real mode afterwards.
const OPEN: u32 = 0o700;

pub struct LocalTree<'a> {
    pub drafts: &'a Drafts,
    /// Devices of the mounts of the volume on the other side of the copy.
    pub mounts: &'a [u64],
}

impl LocalTree<'_> {
    fn inode_at(&self, path: &Path) -> Option<Ino> {
        let metadata = if self.mounts.is_empty() { None } else { fs::metadata(path).ok() };
        metadata.filter(|metadata| self.mounts.contains(&metadata.dev())).map(|metadata| Ino(metadata.ino()))
    }
}

/// Reads the attributes that a copy preserves from the file at a path. Follows a symbolic link only with `follow`.
pub fn about(path: &Path, follow: bool) -> Result<About, Failure> {
    let metadata = if follow { fs::metadata(path) } else { fs::symlink_metadata(path) };
    metadata.map(|metadata| about_of(&metadata)).map_err(|error| Failure::on_machine("read", path, &error))
}

fn about_of(metadata: &Metadata) -> About {
    let kind = match metadata.file_type() {
        kind if kind.is_dir() => NodeKind::Directory,
        kind if kind.is_symlink() => NodeKind::Symlink,
        kind if kind.is_fifo() => NodeKind::Fifo,
        kind if kind.is_socket() => NodeKind::Socket,
        kind if kind.is_char_device() => NodeKind::CharDevice,
        kind if kind.is_block_device() => NodeKind::BlockDevice,
        _ => NodeKind::File,
    };
    let is_device = matches!(kind, NodeKind::CharDevice | NodeKind::BlockDevice);
    About {
        kind,
        mode: metadata.mode() as u16 & MODE_KEPT,
        size: if kind == NodeKind::File { metadata.len() } else { 0 },
        rdev: if is_device { encode_device(metadata.rdev()) } else { 0 },
        mtime: Timestamp { secs: metadata.mtime(), nanos: metadata.mtime_nsec() as u32 },
        may_have_xattrs: true,
        has_acl: false,
    }
}

/// The device number as the kernel encodes it for FUSE, in 32 bits.
fn encode_device(device: libc::dev_t) -> u32 {
    let (major, minor) = (libc::major(device), libc::minor(device));
    (minor & 0xff) | (major << 8) | ((minor & !0xff) << 12)
}

fn decode_device(device: u32) -> libc::dev_t {
    libc::makedev((device & 0xfff00) >> 8, (device & 0xff) | ((device >> 12) & 0xfff00))
}

/// The name under which a copy of a path appears in a directory. `None` for paths such as `.`, whose content is copied.
pub fn base_name(path: &Path) -> Option<Vec<u8>> {
    let bytes = path.as_os_str().as_bytes();
    let last = bytes.split(|byte| *byte == b'/').rfind(|part| !part.is_empty())?;
    (last != b"." && last != b"..").then(|| last.to_vec())
}

/// Reads a file to its end.
pub async fn copy_to_sink(
    from: &mut (impl AsyncRead + Unpin),
    failed: impl Fn(io::Error) -> Failure,
    to: &mut impl Sink,
) -> Result<(), Failure> {
    loop {
        let mut buf = Vec::new();
        (&mut *from).take(IO_SIZE as u64).read_to_end(&mut buf).await.map_err(&failed)?;
        if buf.is_empty() {
            return Ok(());
        }
        to.write(Bytes::from(buf)).await?;
    }
}

impl Source for LocalTree<'_> {
    type Node = PathBuf;

    fn shown(&self, node: &PathBuf) -> String {
        quoted(node.as_os_str().as_bytes())
    }

    fn inode(&self, directory: &PathBuf) -> Option<Ino> {
        self.inode_at(directory)
    }

    fn entries(&self, directory: &PathBuf) -> impl Stream<Item = Result<Entry<PathBuf>, Failure>> {
        let failed = move |error: io::Error| Failure::on_machine("read", directory, &error);
        let (listing, failure) = match fs::read_dir(directory) {
            Ok(listing) => (Some(listing), None),
            Err(error) => (None, Some(Err(failed(error)))),
        };
        let entries = listing.into_iter().flatten().map(move |entry| {
            let entry = entry.map_err(failed)?;
            let node = entry.path();
            Ok(Entry { name: entry.file_name().as_bytes().to_vec(), about: about(&node, false)?, node })
        });
        stream::iter(failure.into_iter().chain(entries))
    }

    async fn link(&self, node: &PathBuf) -> Result<Vec<u8>, Failure> {
        let target = fs::read_link(node).map_err(|error| Failure::on_machine("read", node, &error))?;
        Ok(target.as_os_str().as_bytes().to_vec())
    }

    async fn xattrs(&self, node: &PathBuf, about: &About) -> Result<Vec<Xattr>, Failure> {
        // The path in an argument may be a link that the copy follows.
        let is_followed = about.kind != NodeKind::Symlink && node.is_symlink();
        let read = if is_followed { node.canonicalize().and_then(|path| xattrs::read(&path)) } else { xattrs::read(node) };
        read.map_err(|error| Failure::on_machine("read the extended attributes of", node, &error))
    }

    async fn read(&self, file: &PathBuf, to: &mut impl Sink) -> Result<(), Failure> {
        let failed = |error| Failure::on_machine("read", file, &error);
        let from = Arc::new(File::open(file).await.map_err(failed)?.into_std().await);
        let mut at = 0;
        loop {
            let from = from.clone();
            let segment = tokio::task::spawn_blocking(move || next_segment(&from, at)).await;
            match segment.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(failed)? {
                Segment::Hole(bytes) => {
                    at += bytes;
                    to.skip(bytes).await?;
                }
                Segment::Data(data) if data.is_empty() => return Ok(()),
                Segment::Data(data) => {
                    at += data.len() as u64;
                    to.write(Bytes::from(data)).await?;
                }
            }
        }
    }
}

/// The next part of a file: data or a hole.
enum Segment {
    /// Empty at the end of the file.
    Data(Vec<u8>),
    Hole(u64),
}

fn next_segment(mut file: &fs::File, at: u64) -> io::Result<Segment> {
    let hole = hole_at(file, at)?;
    if hole > 0 {
        return Ok(Segment::Hole(hole));
    }
    let length = data_at(file, at).map_or(IO_SIZE as u64, |length| length.min(IO_SIZE as u64));
    file.seek(SeekFrom::Start(at))?;
    let mut data = Vec::new();
    file.take(length).read_to_end(&mut data)?;
    Ok(Segment::Data(data))
}

/// Length of the data from an offset to the next hole; `None` if the file system reports none, as for the files of `/proc`.
fn data_at(file: &fs::File, at: u64) -> Option<u64> {
    // SAFETY: the descriptor is open until the call returns.
    let hole = unsafe { libc::lseek(file.as_raw_fd(), libc::off_t::try_from(at).ok()?, libc::SEEK_HOLE) };
    u64::try_from(hole).ok()?.checked_sub(at).filter(|length| *length > 0)
}

/// Length of the hole at an offset; 0 if there is none, or if the file system does not report holes.
fn hole_at(file: &fs::File, at: u64) -> io::Result<u64> {
    // Reads the length before the seek, so that data appended after the seek is not taken for a hole.
    let end = file.metadata()?.len();
    let Ok(offset) = libc::off_t::try_from(at) else { return Ok(0) };
    // SAFETY: the descriptor is open until the call returns.
    let data = unsafe { libc::lseek(file.as_raw_fd(), offset, libc::SEEK_DATA) };
    let next = match u64::try_from(data) {
        Ok(data) => data,
        Err(_) if io::Error::last_os_error().raw_os_error() == Some(libc::ENXIO) => end,
        Err(_) => at,
    };
    Ok(next.saturating_sub(at))
}

pub struct LocalDraft {
    file: File,
    /// The file's length, if it ends in a hole.
    hole_to: Option<u64>,
    draft: PathBuf,
    destination: PathBuf,
    about: About,
}

impl Sink for LocalDraft {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
        self.hole_to = None;
        self.file.write_all(&buf).await.map_err(|error| Failure::on_machine("write", &self.destination, &error))
    }

    async fn skip(&mut self, bytes: u64) -> Result<(), Failure> {
        let moved = self.file.seek(SeekFrom::Current(bytes as i64)).await;
        self.hole_to = Some(moved.map_err(|error| Failure::on_machine("write", &self.destination, &error))?);
        Ok(())
    }
}

impl Target for LocalTree<'_> {
    type Directory = PathBuf;
    type Draft = LocalDraft;

    fn inode(&self, directory: &PathBuf) -> Option<Ino> {
        self.inode_at(directory)
    }

    async fn stat(&self, directory: &PathBuf, name: &[u8]) -> Result<Option<About>, Failure> {
        let path = directory.join(OsStr::from_bytes(name));
        match fs::symlink_metadata(&path) {
            Ok(metadata) => Ok(Some(About { has_acl: xattrs::has_acl(&path), ..about_of(&metadata) })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::on_machine("look at", &path, &error)),
        }
    }

    async fn clear(&self, directory: &PathBuf) {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_name().as_bytes().starts_with(DRAFT.as_bytes())) {
            let changed = entry.metadata().map(|metadata| Timestamp { secs: metadata.ctime(), nanos: 0 });
            if changed.is_ok_and(|changed| is_abandoned(entry.file_name().as_bytes(), changed)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    async fn enter(&self, directory: &PathBuf, name: &[u8], about: &About) -> Result<(PathBuf, bool), Failure> {
        let path = directory.join(OsStr::from_bytes(name));
        let made = DirBuilder::new()
            .mode(u32::from(about.mode_without_acl()) | OPEN)
            .create(&path)
            .and_then(|()| xattrs::remove_acl(&path));
        match made {
            Ok(()) => return Ok((path, true)),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(Failure::on_machine("make", &path, &error)),
            Err(_) => {}
        }
        let there = fs::symlink_metadata(&path).map_err(|error| Failure::on_machine("look at", &path, &error))?;
        if !there.is_dir() {
            let what = format!("{} is in the way of a directory", self.shown(&path));
            return Err(CliError::failed(what, "move it away, or copy to another place").into());
        }
        // An earlier, complete copy may have taken the owner's bits away.
        let mode = u32::from(about.narrowed(there.mode() as u16, xattrs::has_acl(&path))) | OPEN;
        if mode != there.mode() {
            // If this fails, the copies of its files or its attributes report errors.
            let _ = fs::set_permissions(&path, Permissions::from_mode(mode));
        }
        Ok((path, false))
    }

    async fn set_attributes(&self, directory: &PathBuf, about: &About) -> Result<(), Failure> {
        let time = about.mtime.to_system_time().map_or(Ok(()), |time| fs::File::open(directory)?.set_modified(time));
        let done =
            time.and_then(|()| fs::set_permissions(directory, Permissions::from_mode(u32::from(about.mode_without_acl()))));
        let done = done.and_then(|()| xattrs::remove_acl(directory));
        done.map_err(|error| Failure::on_machine("set mode and time of", directory, &error))
    }

    async fn set_xattrs(&self, directory: &PathBuf, name: &[u8], all: &[Xattr]) -> Result<(), Failure> {
        let path = directory.join(OsStr::from_bytes(name));
        xattrs::write(&path, all).map_err(|error| Failure::on_machine("set the extended attributes of", &path, &error))
    }

    async fn begin(&self, directory: &PathBuf, name: &[u8], about: &About, _free: bool) -> Result<LocalDraft, Failure> {
        let destination = directory.join(OsStr::from_bytes(name));
        let draft = directory.join(draft_name());
        self.drafts.begin_here(draft.clone());
        match File::options().write(true).create_new(true).mode(0o600).open(&draft).await {
            Ok(file) => Ok(LocalDraft { file, hole_to: None, draft, destination, about: about.clone() }),
            Err(error) => {
                self.drafts.end_here(&draft);
                Err(Failure::on_machine("write", &destination, &error))
            }
        }
    }

    async fn finish(&self, draft: LocalDraft) -> Result<(), Failure> {
        let LocalDraft { mut file, hole_to, draft, destination, about } = draft;
        let finished = async {
            file.flush().await?;
            if let Some(length) = hole_to {
                file.set_len(length).await?;
            }
            let file = file.into_std().await;
            if let Some(old) = fs::symlink_metadata(&destination).ok().filter(Metadata::is_file) {
                // Only root gives files away, and others only to their own groups.
                let group =
                    keeps_group(if xattrs::has_acl(&destination) { 0 } else { old.mode() as u16 }, about.mode).then(|| old.gid());
                let chown = |uid| std::os::unix::fs::fchown(&file, uid, group);
                let _ = chown(Some(old.uid())).or_else(|_| chown(None));
            }
            xattrs::remove_acl(&draft)?;
            file.set_permissions(Permissions::from_mode(u32::from(about.mode_without_acl())))?;
            about.mtime.to_system_time().map_or(Ok(()), |time| file.set_modified(time))?;
            fs::rename(&draft, &destination)
        };
        let finished = finished.await;
        if finished.is_err() {
            let _ = fs::remove_file(&draft);
        }
        self.drafts.end_here(&draft);
        finished.map_err(|error| Failure::on_machine("write", &destination, &error))
    }

    async fn discard(&self, draft: LocalDraft) {
        let _ = fs::remove_file(&draft.draft);
        self.drafts.end_here(&draft.draft);
    }

    async fn make(&self, directory: &PathBuf, name: &[u8], about: &About, link: Option<Vec<u8>>) -> Result<(), Failure> {
        let destination = directory.join(OsStr::from_bytes(name));
        let make = |path: &Path| match &link {
            Some(target) => symlink(OsStr::from_bytes(target), path),
            None => make_special(path, about),
        };
        let made = match make(&destination) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let draft = directory.join(draft_name());
                let replaced = make(&draft).and_then(|()| fs::rename(&draft, &destination));
                replaced.inspect_err(|_| drop(fs::remove_file(&draft)))
            }
            made => made,
        };
        made.map_err(|error| Failure::on_machine("make", &destination, &error))
    }
}

fn make_special(path: &Path, about: &About) -> io::Result<()> {
    let kind = match about.kind {
        NodeKind::Fifo => libc::S_IFIFO,
        NodeKind::Socket => libc::S_IFSOCK,
        NodeKind::CharDevice => libc::S_IFCHR,
        NodeKind::BlockDevice => libc::S_IFBLK,
        _ => return Err(io::Error::from_raw_os_error(libc::EINVAL)),
    };
    let target = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: the path is a C string that lives until the call returns.
    if unsafe { libc::mknod(target.as_ptr(), kind | libc::mode_t::from(about.mode_without_acl()), decode_device(about.rdev)) }
        != 0
    {
        return Err(io::Error::last_os_error());
    }
    xattrs::remove_acl(path)?;
    // The umask has taken bits away.
    fs::set_permissions(path, Permissions::from_mode(u32::from(about.mode_without_acl())))
}

/// Stdout, or a file that is written in place, such as a device.
pub struct OutputFile(File);

impl OutputFile {
    /// Opens a device, FIFO or the like, which waits for the other side of a FIFO.
    pub async fn open(path: &Path) -> Result<OutputFile, Failure> {
        let opened = File::options().write(true).open(path).await;
        opened.map(OutputFile).map_err(|error| Failure::on_machine("write", path, &error))
    }

    pub fn stdout() -> Result<OutputFile, CliError> {
        Ok(OutputFile(standard(io::stdout())?))
    }

    /// Waits until everything is written.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush().await.map_err(unwritten)
    }
}

impl Sink for OutputFile {
    async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
        self.0.write_all(&buf).await.map_err(unwritten)
    }
}

/// The reader of a pipe may exit early, as `head` does. The command then ends by SIGPIPE, like other Unix tools.
fn unwritten(error: io::Error) -> Failure {
    let error = match error.kind() {
        ErrorKind::BrokenPipe => CliError::ended_by(libc::SIGPIPE, "", ""),
        _ => crate::error::io_failed("write the output", &error),
    };
    Failure { error, general: true }
}

/// Opens stdin or stdout for the runtime, which reads and writes it on threads that may block.
pub fn standard(stream: impl std::os::fd::AsFd) -> Result<File, CliError> {
    let owned = stream.as_fd().try_clone_to_owned();
    let owned = owned.map_err(|error| CliError::failed(format!("cannot use stdin or stdout: {error}"), "is it closed?"))?;
    Ok(File::from_std(owned.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_path_has_a_name_unless_its_content_is_meant() {
        let name = |path: &str| base_name(Path::new(path)).map(|name| String::from_utf8(name).unwrap());
        assert_eq!((name("a/b").as_deref(), name("a/b//").as_deref()), (Some("b"), Some("b")));
        for content in [".", "..", "a/.", "a/./", "/"] {
            assert_eq!(name(content), None, "{content}");
        }
    }

    /// Counts the bytes that are written, not those of holes, and passes everything on.
    struct Written<K>(K, u64);

    impl<K: Sink> Sink for Written<K> {
        async fn write(&mut self, buf: Bytes) -> Result<(), Failure> {
            self.1 += buf.len() as u64;
            self.0.write(buf).await
        }

        async fn skip(&mut self, bytes: u64) -> Result<(), Failure> {
            self.0.skip(bytes).await
        }
    }

    #[tokio::test]
    async fn a_hole_is_neither_read_nor_written() {
        const LENGTH: u64 = 1 << 40;
        let dir = tempfile::tempdir().unwrap();
        let (from, directory) = (dir.path().join("from"), dir.path().to_owned());
        let file = fs::File::create(&from).unwrap();
        file.write_all_at(b"begin", 0).unwrap();
        file.write_all_at(b"middle", LENGTH / 2).unwrap();
        file.set_len(LENGTH).unwrap();
        let drafts = Drafts::default();
        let tree = LocalTree { drafts: &drafts, mounts: &[] };
        let about = about(&from, false).unwrap();
        let mut sink = Written(tree.begin(&directory, b"to", &about, true).await.unwrap(), 0);
        tree.read(&from, &mut sink).await.unwrap();
        assert!(sink.1 <= 2 * IO_SIZE as u64, "{} bytes were written", sink.1);
        tree.finish(sink.0).await.unwrap();
        let to = fs::File::open(dir.path().join("to")).unwrap();
        let mut middle = [0; 6];
        to.read_exact_at(&mut middle, LENGTH / 2).unwrap();
        assert_eq!((to.metadata().unwrap().len(), &middle), (LENGTH, b"middle"));
    }

    #[test]
    fn device_numbers_and_times_come_back() {
        for device in [0, libc::makedev(8, 1), libc::makedev(259, 70_000), libc::makedev(4095, 0xfffff)] {
            assert_eq!(decode_device(encode_device(device)), device);
        }
        let before = Timestamp { secs: -2, nanos: 500_000_000 }.to_system_time().unwrap();
        assert_eq!(UNIX_EPOCH.duration_since(before).unwrap(), Duration::from_millis(1500));
    }
}
