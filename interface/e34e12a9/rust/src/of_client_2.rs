//! The items of `farshore-client`, part 2 of 3.

use crate::names::*;

// farshore_client

implements!(Volume: Send + Sync);
const _: () = {
    async fn append(it: &Volume, handle: &FileHandle, data: Bytes) -> Result<usize, FsError> {
        send(Volume::append(it, handle, data)).await
    }
    fn read_now<'a>(it: &Volume, handle: &FileHandle, offset: u64, len: u32, buffer: &'a mut ReadBuffer) -> Option<ReadData<'a>> {
        Volume::read_now(it, handle, offset, len, buffer)
    }
    fn records_atime(it: &Volume) -> bool { Volume::records_atime(it) }
    async fn clone_tree(it: &Volume, source: Ino, argument_2: (Ino, &[u8]), cloner: Cloner, report: impl FnMut(CloneProgress))
        -> Result<Attr, FsError> {
        Volume::clone_tree(it, source, argument_2, cloner, report).await
    }
    async fn clone_tree_is_send(it: &Volume, source: Ino, argument_2: (Ino, &[u8]), cloner: Cloner,
        report: impl FnMut(CloneProgress) + Send) -> Result<Attr, FsError> {
        send(Volume::clone_tree(it, source, argument_2, cloner, report)).await
    }
    async fn read(it: &Volume, handle: &FileHandle, offset: u64, len: u32) -> Result<Bytes, FsError> {
        send(Volume::read(it, handle, offset, len)).await
    }
    async fn drop_behind(it: &Volume, handle: &FileHandle, offset: u64, len: u32) {
        send(Volume::drop_behind(it, handle, offset, len)).await
    }
    async fn open(it: &Volume, ino: Ino, flags: OpenFlags) -> Result<(FileHandle, Attr), FsError> {
        send(Volume::open(it, ino, flags)).await
    }
    async fn create(it: &Volume, parent: Ino, name: &[u8], mode: u16, argument_4: (u32, u32), flags: OpenFlags)
        -> Result<(FileHandle, Attr), FsError> {
        send(Volume::create(it, parent, name, mode, argument_4, flags)).await
    }
    async fn write(it: &Volume, handle: &FileHandle, offset: u64, data: Bytes) -> Result<usize, FsError> {
        send(Volume::write(it, handle, offset, data)).await
    }
    async fn write_at(it: &Volume, handle: &FileHandle, offset: u64, data: Bytes) -> Result<usize, FsError> {
        send(Volume::write_at(it, handle, offset, data)).await
    }
    fn write_now(it: &Volume, handle: &FileHandle, offset: u64, data: &[u8]) -> Option<usize> {
        Volume::write_now(it, handle, offset, data)
    }
    async fn truncate(it: &Volume, ino: Ino, size: u64) -> Result<Attr, FsError> { send(Volume::truncate(it, ino, size)).await }
    async fn extend(it: &Volume, handle: &FileHandle, size: u64) -> Result<(), FsError> {
        send(Volume::extend(it, handle, size)).await
    }
    async fn flush(it: &Volume, handle: &FileHandle) -> Result<(), FsError> { send(Volume::flush(it, handle)).await }
    async fn flush_for_writer(it: &Volume, handle: &FileHandle) { send(Volume::flush_for_writer(it, handle)).await }
    async fn fsync(it: &Volume, handle: &FileHandle) -> Result<(), FsError> { send(Volume::fsync(it, handle)).await }
    async fn fsync_names(it: &Volume, dir: Ino) -> Result<(), FsError> { send(Volume::fsync_names(it, dir)).await }
    async fn release(it: &Volume, handle: FileHandle) -> Result<(), FsError> { send(Volume::release(it, handle)).await }
    async fn release_unheard(it: &Volume, handle: FileHandle) -> Result<(), FsError> {
        send(Volume::release_unheard(it, handle)).await
    }
    async fn shutdown(it: &Volume) -> Result<(), FsError> { send(Volume::shutdown(it)).await }
    async fn commit_all(it: &Volume) -> Result<(), FsError> { send(Volume::commit_all(it)).await }
    async fn punch(it: &Volume, handle: &FileHandle, offset: u64, length: u64, extend: bool) -> Result<(), FsError> {
        send(Volume::punch(it, handle, offset, length, extend)).await
    }
    async fn seek(it: &Volume, handle: &FileHandle, offset: u64, target: SeekTarget) -> Result<Option<u64>, FsError> {
        send(Volume::seek(it, handle, offset, target)).await
    }
    async fn lock(it: &Volume, handle: &FileHandle, lock: FileLock) -> Result<(), FsError> {
        send(Volume::lock(it, handle, lock)).await
    }
    async fn try_lock(it: &Volume, handle: &FileHandle, lock: FileLock) -> Result<Option<FileLock>, FsError> {
        send(Volume::try_lock(it, handle, lock)).await
    }
    async fn test_lock(it: &Volume, handle: &FileHandle, lock: FileLock) -> Result<Option<FileLock>, FsError> {
        send(Volume::test_lock(it, handle, lock)).await
    }
    async fn unlock(it: &Volume, handle: &FileHandle, lock: FileLock) -> Result<(), FsError> {
        send(Volume::unlock(it, handle, lock)).await
    }
    fn has_locks(it: &Volume, ino: Ino) -> bool { Volume::has_locks(it, ino) }
    async fn salvage_slices(it: &Volume) -> Result<u64, FsError> { send(Volume::salvage_slices(it)).await }
    async fn merge_chunks(it: &Volume) -> Result<u64, FsError> { send(Volume::merge_chunks(it)).await }
    async fn lookup(it: &Volume, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        send(Volume::lookup(it, parent, name)).await
    }
    async fn lookup_current(it: &Volume, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
        send(Volume::lookup_current(it, parent, name)).await
    }
    async fn getattr(it: &Volume, ino: Ino) -> Result<Attr, FsError> { send(Volume::getattr(it, ino)).await }
    fn just_found(it: &Volume, ino: Ino) -> Option<(Attr, Duration)> { Volume::just_found(it, ino) }
    async fn setattr(it: &Volume, ino: Ino, change: SetAttr) -> Result<Attr, FsError> {
        send(Volume::setattr(it, ino, change)).await
    }
    async fn make(it: &Volume, parent: Ino, name: &[u8], node: NewNode, mode: u16, uid: u32, gid: u32) -> Result<Attr, FsError> {
        send(Volume::make(it, parent, name, node, mode, uid, gid)).await
    }
    async fn unlink(it: &Volume, parent: Ino, name: &[u8]) -> Result<(), FsError> { send(Volume::unlink(it, parent, name)).await }
    async fn unlink_inode(it: &Volume, parent: Ino, name: &[u8], ino: Ino) -> Result<(), FsError> {
        send(Volume::unlink_inode(it, parent, name, ino)).await
    }
    async fn rmdir(it: &Volume, parent: Ino, name: &[u8]) -> Result<(), FsError> { send(Volume::rmdir(it, parent, name)).await }
    async fn rename(it: &Volume, parent: Ino, name: &[u8], new_parent: Ino, new_name: &[u8], mode: RenameMode)
        -> Result<(), FsError> {
        send(Volume::rename(it, parent, name, new_parent, new_name, mode)).await
    }
    async fn link(it: &Volume, ino: Ino, new_parent: Ino, new_name: &[u8]) -> Result<Attr, FsError> {
        send(Volume::link(it, ino, new_parent, new_name)).await
    }
    async fn readlink(it: &Volume, ino: Ino) -> Result<Vec<u8>, FsError> { send(Volume::readlink(it, ino)).await }
    async fn readdir(it: &Volume, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<types::DirEntry>, bool), FsError> {
        send(Volume::readdir(it, ino, after, limit)).await
    }
    async fn statfs(it: &Volume) -> Result<StatFs, FsError> { send(Volume::statfs(it)).await }
    async fn parent(it: &Volume, ino: Ino) -> Result<Ino, FsError> { send(Volume::parent(it, ino)).await }
    async fn path_of(it: &Volume, ino: Ino) -> Result<Option<String>, FsError> { send(Volume::path_of(it, ino)).await }
    async fn usage(it: &Volume, ino: Ino) -> Result<UsageView, FsError> { send(Volume::usage(it, ino)).await }
    fn reading(it: &Volume) -> Option<Reading> { Volume::reading(it) }
    fn set_consistency(it: &Volume, consistency: Consistency) -> Option<Reading> { Volume::set_consistency(it, consistency) }
    fn attribute_ttl(it: &Volume) -> Duration { Volume::attribute_ttl(it) }
    async fn upload_staged(it: &Volume, directory: &Path) -> Result<Recovered, FsError> {
        send(Volume::upload_staged(it, directory)).await
    }
    async fn share_range(it: &Volume, argument_1: (&FileHandle, u64), argument_2: (&FileHandle, u64), length: u64)
        -> Result<Option<u64>, FsError> {
        send(Volume::share_range(it, argument_1, argument_2, length)).await
    }
    async fn create_unnamed(it: &Volume, parent: Ino, mode: u16, argument_3: (u32, u32), flags: OpenFlags)
        -> Result<(FileHandle, Attr), FsError> {
        send(Volume::create_unnamed(it, parent, mode, argument_3, flags)).await
    }
    fn kept_back(it: &Volume) -> KeptBack { Volume::kept_back(it) }
    async fn upload_journals(it: &Volume, directory: &Path) -> Result<Recovered, FsError> {
        send(Volume::upload_journals(it, directory)).await
    }
    async fn adopt_journal(it: &Volume, directory: &Path, journal: Uuid) -> Result<Recovered, FsError> {
        send(Volume::adopt_journal(it, directory, journal)).await
    }
    async fn dismiss_journal(it: &Volume, journal: Uuid) -> Result<(), FsError> {
        send(Volume::dismiss_journal(it, journal)).await
    }
    fn enable_writeback(it: &Volume, options: WriteBackOptions) -> Result<(), FsError> { Volume::enable_writeback(it, options) }
    async fn commit_kept(it: &Volume) -> Result<(), FsError> { send(Volume::commit_kept(it)).await }
    fn has_xattrs(it: &Volume) -> bool { Volume::has_xattrs(it) }
    async fn xattrs(it: &Volume, attr: &Attr) -> Result<Arc<[Xattr]>, FsError> { send(Volume::xattrs(it, attr)).await }
    async fn xattr(it: &Volume, attr: &Attr, name: &[u8]) -> Result<Option<Vec<u8>>, FsError> {
        send(Volume::xattr(it, attr, name)).await
    }
    async fn set_xattr(it: &Volume, ino: Ino, name: &[u8], value: &[u8], mode: XattrMode) -> Result<Attr, FsError> {
        send(Volume::set_xattr(it, ino, name, value, mode)).await
    }
    async fn remove_xattr(it: &Volume, ino: Ino, name: &[u8]) -> Result<Attr, FsError> {
        send(Volume::remove_xattr(it, ino, name)).await
    }
    async fn replace_xattrs(it: &Volume, attr: &Attr, wanted: &[Xattr], is_replaced: fn(&[u8]) -> bool) -> Result<(), FsError> {
        send(Volume::replace_xattrs(it, attr, wanted, is_replaced)).await
    }
    async fn set_flags(it: &Volume, ino: Ino, flags: InodeFlags) -> Result<Attr, FsError> {
        send(Volume::set_flags(it, ino, flags)).await
    }
    async fn connect(config: ClientConfig) -> Result<Arc<Volume>, ConnectError> { send(Volume::connect(config)).await }
    async fn connect_with(config: ClientConfig, limits: TransferLimits) -> Result<Arc<Volume>, ConnectError> {
        send(Volume::connect_with(config, limits)).await
    }
    async fn connect_reporting(config: ClientConfig, limits: TransferLimits, on_progress: &(dyn Fn() + Sync))
        -> Result<Arc<Volume>, ConnectError> {
        send(Volume::connect_reporting(config, limits, on_progress)).await
    }
    fn record(it: &Volume) -> &VolumeRecord { Volume::record(it) }
    fn config(it: &Volume) -> &ClientConfig { Volume::config(it) }
    fn is_read_only(it: &Volume) -> bool { Volume::is_read_only(it) }
    fn is_confined(it: &Volume) -> bool { Volume::is_confined(it) }
    fn confined_to(it: &Volume) -> Option<Ino> { Volume::confined_to(it) }
    fn subscribe(it: &Volume) -> InvalidationStream { Volume::subscribe(it) }
    fn session(it: &Volume) -> &Session { Volume::session(it) }
    fn counters(it: &Volume) -> &Counters { Volume::counters(it) }
    fn buffered_bytes(it: &Volume) -> u64 { Volume::buffered_bytes(it) }
};

const _: Worker = Worker;
implements!(Worker: Send + Sync);
const _: () = {
    async fn run(config: ClientConfig, options: WorkerOptions, shutdown: tokio::sync::watch::Receiver<bool>)
        -> Result<(), WorkerError> {
        send(Worker::run(config, options, shutdown)).await
    }
};

open_struct!(WorkerOptions { slots: u32, bandwidth: Option<u64>, inflight_bytes: u64 });
implements!(WorkerOptions: Send + Sync + Clone + Debug + Default + Eq);

sealed_struct!(WriteBackOptions { bytes_max: u64, drain_max: Duration });
implements!(WriteBackOptions: Send + Sync + Copy + Debug + Default + Eq);

#[derive(Debug)]
struct OwnKeySource;
impl KeySource for OwnKeySource {
    fn keys(&self, _: &BucketUrl) -> Option<objects::Credentials> { any() }
}
const _: () = {
    fn keys(it: &dyn KeySource, url: &BucketUrl) -> Option<objects::Credentials> { <dyn KeySource>::keys(it, url) }
};

const _: Duration = client::ATTRIBUTE_TTL;
const _: Duration = client::DEFAULT_CALL_TIMEOUT;
const _: u32 = client::DEFAULT_SLOTS;
const _: Duration = client::HARD;
const _: u32 = client::READ_MAX;
const _: () = {
    fn chunk_fragments(views: &[ExtentView], length: u32, block_size: u32) -> Option<Vec<Fragment>> {
        client::chunk_fragments(views, length, block_size)
    }
    async fn connect(url: &str, token: impl AsRef<Path>) -> Result<FileSystem, AccessError> { client::connect(url, token).await }
    async fn connect_is_send(url: &str, token: impl AsRef<Path> + Send) -> Result<FileSystem, AccessError> {
        send(client::connect(url, token)).await
    }
    fn describe_metrics() { client::describe_metrics() }
    fn export_staged(directory: &Path, to: &Path) -> io::Result<client::Export> { client::export_staged(directory, to) }
    fn export_staged_with(directory: &Path, to: &Path, key_file: Option<&KeyFile>) -> io::Result<client::Export> {
        client::export_staged_with(directory, to, key_file)
    }
    fn list_journals(directory: &Path) -> io::Result<Vec<JournalListing>> { client::list_journals(directory) }
    fn list_staged(directory: &Path) -> io::Result<Vec<StagedListing>> { client::list_staged(directory) }
};

// farshore_client::connecting

open_struct!(Placement<'static> { region: &'static str, is_named: bool, has_cluster: bool, read_only: bool, flip: bool });
implements!(Placement<'static>: Send + Sync + Copy + Debug);
const _: () = {
    fn choice(it: &Placement<'_>, primary: &str) -> MetadataChoice { Placement::choice(it, primary) }
    fn metadata(it: &Placement<'_>, primary: &str) -> Option<MetadataChoice> { Placement::metadata(it, primary) }
};

sealed_struct!(TokenAccess {
    deployment: String, nodes: Vec<String>, identity: Identity, is_read_only: bool, allows_background_jobs: bool,
});
implements!(TokenAccess: Send + Sync + Clone + Debug);
const _: () = {
    fn read(url: &VolumeUrl, path: &Path) -> Result<TokenAccess, AccessError> { TokenAccess::read(url, path) }
};

open_struct!(VolumeUrl { nodes: Vec<String>, volume: String });
implements!(VolumeUrl: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn parse(text: &str) -> Result<VolumeUrl, AccessError> { VolumeUrl::parse(text) }
};

const _: &str = client::connecting::SCHEME;
const _: () = {
    async fn any_volume(client: &AdminClient, nodes: &[String]) -> Result<(String, VolumeRecord), AdminError> {
        send(client::connecting::any_volume(client, nodes)).await
    }
    fn hostname() -> String { client::connecting::hostname() }
    fn responsive_first(clusters: &mut [ClusterEndpoints], found: &Discovery) {
        client::connecting::responsive_first(clusters, found)
    }
    fn token_credentials(file: &Path, url: &BucketUrl) -> Result<objects::Credentials, AccessError> {
        client::connecting::token_credentials(file, url)
    }
    async fn volume_record(client: &AdminClient, nodes: &[String]) -> Result<VolumeRecord, AdminError> {
        send(client::connecting::volume_record(client, nodes)).await
    }
};

// farshore_client::fs

sealed_enum!(Cause { Volume(FsError), PermissionDenied(&'static str), NotPermitted(&'static str), TooManyLinks });
implements!(Cause: Send + Sync + Clone + Eq + std::error::Error + From<FsError>);
const _: () = {
    fn errno(it: &Cause) -> i32 { Cause::errno(it) }
};

implements!(Caller: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn new(uid: u32, gid: u32) -> Caller { Caller::new(uid, gid) }
    fn root() -> Caller { Caller::root() }
    fn process() -> Caller { Caller::process() }
    fn with_groups(it: Caller, groups: impl IntoIterator<Item = u32>) -> Caller { Caller::with_groups(it, groups) }
    fn with_umask(it: Caller, umask: u16) -> Caller { Caller::with_umask(it, umask) }
    fn uid(it: &Caller) -> u32 { Caller::uid(it) }
    fn gid(it: &Caller) -> u32 { Caller::gid(it) }
    fn cloner(it: &Caller, preserve: bool) -> Cloner { Caller::cloner(it, preserve) }
};

implements!(client::fs::DirEntry: Send + Sync + Clone + Debug);
const _: () = {
    fn file_name(it: &client::fs::DirEntry) -> &OsStr { client::fs::DirEntry::file_name(it) }
    fn path(it: &client::fs::DirEntry) -> PathBuf { client::fs::DirEntry::path(it) }
    fn metadata(it: &client::fs::DirEntry) -> &Metadata { client::fs::DirEntry::metadata(it) }
};

implements!(client::fs::Error: Send + Sync + Clone + std::error::Error);
implements!(io::Error: From<client::fs::Error>);
const _: () = {
    fn operation(it: &client::fs::Error) -> &'static str { client::fs::Error::operation(it) }
    fn path(it: &client::fs::Error) -> &Path { client::fs::Error::path(it) }
    fn cause(it: &client::fs::Error) -> &Cause { client::fs::Error::cause(it) }
    fn errno(it: &client::fs::Error) -> i32 { client::fs::Error::errno(it) }
    fn kind(it: &client::fs::Error) -> io::ErrorKind { client::fs::Error::kind(it) }
};

implements!(File: Send + Sync + Clone + Debug);
const _: () = {
    fn path(it: &File) -> &Path { File::path(it) }
    async fn read_at(it: &File, offset: u64, len: u32) -> client::fs::Result<Bytes> { send(File::read_at(it, offset, len)).await }
    async fn locate(it: &File, offset: u64) -> client::fs::Result<()> { send(File::locate(it, offset)).await }
    fn read_now<'a>(it: &File, offset: u64, len: u32, buffer: &'a mut ReadBuffer) -> Option<ReadData<'a>> {
        File::read_now(it, offset, len, buffer)
    }
    async fn write_at(it: &File, offset: u64, data: impl Into<Bytes>) -> client::fs::Result<()> {
        File::write_at(it, offset, data).await
    }
    async fn write_at_is_send(it: &File, offset: u64, data: impl Into<Bytes> + Send) -> client::fs::Result<()> {
        send(File::write_at(it, offset, data)).await
    }
    async fn metadata(it: &File) -> client::fs::Result<Metadata> { send(File::metadata(it)).await }
    async fn set_len(it: &File, size: u64) -> client::fs::Result<()> { send(File::set_len(it, size)).await }
    async fn punch_hole(it: &File, offset: u64, len: u64) -> client::fs::Result<()> {
        send(File::punch_hole(it, offset, len)).await
    }
    async fn seek_data(it: &File, offset: u64) -> client::fs::Result<Option<u64>> { send(File::seek_data(it, offset)).await }
    async fn seek_hole(it: &File, offset: u64) -> client::fs::Result<Option<u64>> { send(File::seek_hole(it, offset)).await }
    async fn sync_all(it: &File) -> client::fs::Result<()> { send(File::sync_all(it)).await }
    async fn close(it: File) -> client::fs::Result<()> { send(File::close(it)).await }
    fn into_stream(it: File) -> FileStream { File::into_stream(it) }
    async fn lock(it: &File) -> client::fs::Result<()> { send(File::lock(it)).await }
    async fn lock_shared(it: &File) -> client::fs::Result<()> { send(File::lock_shared(it)).await }
    async fn try_lock(it: &File) -> client::fs::Result<bool> { send(File::try_lock(it)).await }
    async fn try_lock_shared(it: &File) -> client::fs::Result<bool> { send(File::try_lock_shared(it)).await }
    async fn unlock(it: &File) -> client::fs::Result<()> { send(File::unlock(it)).await }
    async fn lock_range(it: &File, range: impl RangeBounds<u64>, mode: LockMode) -> client::fs::Result<()> {
        File::lock_range(it, range, mode).await
    }
    async fn lock_range_is_send(it: &File, range: impl RangeBounds<u64> + Send, mode: LockMode) -> client::fs::Result<()> {
        send(File::lock_range(it, range, mode)).await
    }
    async fn try_lock_range(it: &File, range: impl RangeBounds<u64>, mode: LockMode) -> client::fs::Result<bool> {
        File::try_lock_range(it, range, mode).await
    }
    async fn try_lock_range_is_send(it: &File, range: impl RangeBounds<u64> + Send, mode: LockMode) -> client::fs::Result<bool> {
        send(File::try_lock_range(it, range, mode)).await
    }
    async fn unlock_range(it: &File, range: impl RangeBounds<u64>) -> client::fs::Result<()> {
        File::unlock_range(it, range).await
    }
    async fn unlock_range_is_send(it: &File, range: impl RangeBounds<u64> + Send) -> client::fs::Result<()> {
        send(File::unlock_range(it, range)).await
    }
};

implements!(FileStream: Send + AsyncRead + AsyncSeek + AsyncWrite + Debug);
const _: () = {
    fn file(it: &FileStream) -> &File { FileStream::file(it) }
    async fn close(it: FileStream) -> client::fs::Result<()> { send(FileStream::close(it)).await }
};

implements!(Metadata: Send + Sync + Clone + Debug + Eq + Deref<Target = Attr>);
const _: () = {
    fn is_file(it: &Metadata) -> bool { Metadata::is_file(it) }
    fn is_dir(it: &Metadata) -> bool { Metadata::is_dir(it) }
    fn is_symlink(it: &Metadata) -> bool { Metadata::is_symlink(it) }
};

implements!(OpenOptions: Send + Sync + Copy + Debug + Default);
const _: () = {
    fn new() -> OpenOptions { OpenOptions::new() }
    fn read(it: OpenOptions, read: bool) -> OpenOptions { OpenOptions::read(it, read) }
    fn write(it: OpenOptions, write: bool) -> OpenOptions { OpenOptions::write(it, write) }
    fn append(it: OpenOptions, append: bool) -> OpenOptions { OpenOptions::append(it, append) }
    fn truncate(it: OpenOptions, truncate: bool) -> OpenOptions { OpenOptions::truncate(it, truncate) }
    fn create(it: OpenOptions, create: bool) -> OpenOptions { OpenOptions::create(it, create) }
    fn create_new(it: OpenOptions, create_new: bool) -> OpenOptions { OpenOptions::create_new(it, create_new) }
    fn mode(it: OpenOptions, mode: u16) -> OpenOptions { OpenOptions::mode(it, mode) }
};

implements!(ReadDir: Send + Sync + Debug + futures::stream::Stream<Item = Result<client::fs::DirEntry, client::fs::Error>>);

same!(client::fs::Result<u64>, Result<u64, client::fs::Error>);

// farshore_client::fuse

open_enum!(AtimeMode { Noatime, Relatime, Strictatime });
implements!(AtimeMode: Send + Sync + Copy + Debug + Default + Eq);

open_enum!(ControlError {
    Path { path: PathBuf, source: io::Error }, Elsewhere { path: PathBuf }, Denied { path: PathBuf }, Version { path: PathBuf },
    Failed { path: PathBuf, source: io::Error },
});
implements!(ControlError: Send + Sync + std::error::Error);

sealed_enum!(EndError { Discarded(FsError), PagesRefused(String), NotWrittenBack(String), Aborted });
implements!(EndError: Send + Sync + Clone + Eq + std::error::Error);

open_enum!(MountError {
    Missing { dir: PathBuf }, NotADirectory { dir: PathBuf }, NotEmpty { dir: PathBuf },
    Mounted { dir: PathBuf, kind: String, source_name: String }, Dead { dir: PathBuf }, NoDevice,
    DeviceRefused { source: io::Error }, NoHelper, Refused { dir: PathBuf, source: io::Error },
    Directory { dir: PathBuf, source: io::Error }, NoRuntime, Thread { source: io::Error },
});
implements!(MountError: Send + Sync + std::error::Error);

sealed_enum!(TakeoverError {
    Differs(String), Refused(String), OtherUser(u32), Format(u32), Broken(io::Error), Mount(MountError),
});
implements!(TakeoverError: Send + Sync + std::error::Error + From<MountError> + From<io::Error>);

open_enum!(UnmountError {
    NotMounted { dir: PathBuf }, NotOurs { dir: PathBuf, kind: String }, Busy { dir: PathBuf },
    Refused { dir: PathBuf, source: io::Error }, Failed { dir: PathBuf, source: io::Error },
});
implements!(UnmountError: Send + Sync + std::error::Error);

implements!(MountControl: Send + Sync + Debug);
const _: () = {
    fn of(path: &Path) -> Result<MountControl, ControlError> { MountControl::of(path) }
    fn target(it: &MountControl, path: &Path) -> Result<Option<CacheTarget>, ControlError> { MountControl::target(it, path) }
    fn ask(it: &MountControl, request: &CacheRequest) -> Result<CacheReport, ControlError> { MountControl::ask(it, request) }
    fn stats(it: &MountControl) -> Result<MountStats, ControlError> { MountControl::stats(it) }
};

implements!(MountFlags: Send + Sync + Copy + Debug + Default + Eq);
const _: () = {
    fn with(it: MountFlags, word: &str) -> Option<MountFlags> { MountFlags::with(it, word) }
    fn read_only_if(it: MountFlags, is_read_only: bool) -> MountFlags { MountFlags::read_only_if(it, is_read_only) }
    fn is_read_only(it: MountFlags) -> bool { MountFlags::is_read_only(it) }
    fn atime_mode(it: MountFlags) -> AtimeMode { MountFlags::atime_mode(it) }
    fn words() -> impl Iterator<Item = &'static str> { send(MountFlags::words()) }
};

sealed_struct!(MountLine { device_minor: u64, root: PathBuf, point: PathBuf, kind: String, source: String, owner: Option<u32> });
implements!(MountLine: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn volume(it: &MountLine) -> &str { MountLine::volume(it) }
    fn device(it: &MountLine) -> u64 { MountLine::device(it) }
};

open_struct!(MountOptions { read_only: bool, allow_other: bool, threads: usize, fsname: String });
implements!(MountOptions: Send + Sync + Clone + Debug + Default + Eq);

sealed_struct!(MountSettings {
    root: Ino, attr_cache: Duration, entry_cache: Duration, dir_entry_cache: Duration, open_cache: Duration, atime: AtimeMode,
    root_squash: Option<(u32, u32)>,
});
implements!(MountSettings: Send + Sync + Copy + Debug + Default + Eq);

implements!(Mounted: Send + Sync);
const _: () = {
    fn point(it: &Mounted) -> &Path { Mounted::point(it) }
    fn volume(it: &Mounted) -> &Volume { Mounted::volume(it) }
    async fn wait(it: &Mounted) { send(Mounted::wait(it)).await }
    fn connection(it: &Mounted) -> u64 { Mounted::connection(it) }
    fn disconnected(it: &Mounted) -> impl Future<Output = ()> + Send + use<> { Mounted::disconnected(it) }
    fn is_attached(it: &Mounted) -> bool { Mounted::is_attached(it) }
    async fn unmount(it: &Mounted) { send(Mounted::unmount(it)).await }
    fn loss(it: &Mounted) -> Option<EndError> { Mounted::loss(it) }
    async fn give_to(it: &Mounted, stream: tokio::net::UnixStream) -> Result<(), TakeoverError> {
        send(Mounted::give_to(it, stream)).await
    }
};

const _: () = {
    fn is_dead(point: &Path) -> bool { client::fuse::is_dead(point) }
    fn is_mounted(dir: &Path) -> bool { client::fuse::is_mounted(dir) }
    fn mount(volume: Arc<Volume>, dir: &Path, options: MountOptions) -> Result<Mounted, MountError> {
        client::fuse::mount(volume, dir, options)
    }
    fn mount_configured(volume: Arc<Volume>, dir: &Path, options: MountOptions, flags: MountFlags, settings: MountSettings)
        -> Result<Mounted, MountError> {
        client::fuse::mount_configured(volume, dir, options, flags, settings)
    }
    fn mount_on(dir: &Path) -> Option<MountLine> { client::fuse::mount_on(dir) }
    fn mount_point(dir: &Path) -> io::Result<PathBuf> { client::fuse::mount_point(dir) }
    fn mount_with(volume: Arc<Volume>, dir: &Path, options: MountOptions, flags: MountFlags) -> Result<Mounted, MountError> {
        client::fuse::mount_with(volume, dir, options, flags)
    }
    fn mounts_of(fsname: &str) -> Vec<(PathBuf, u64)> { client::fuse::mounts_of(fsname) }
    fn our_mounts() -> Vec<MountLine> { client::fuse::our_mounts() }
    fn remount(point: &Path, flags: MountFlags) -> io::Result<()> { client::fuse::remount(point, flags) }
    async fn take_over(volume: Arc<Volume>, dir: &Path, options: MountOptions, flags: MountFlags, settings: MountSettings,
        stream: tokio::net::UnixStream) -> Result<Mounted, TakeoverError> {
        send(client::fuse::take_over(volume, dir, options, flags, settings, stream)).await
    }
    fn unmount_dir(dir: &Path, force: bool) -> Result<(), UnmountError> { client::fuse::unmount_dir(dir, force) }
};
