//! The items of `farshore-client`, part 1 of 3.

use crate::names::*;

// farshore_client

sealed_enum!(AccessError {
    Url { url: String }, SecretInUrl, TokenFile { path: Option<PathBuf>, why: String }, NoToken { path: PathBuf },
    NoNodes { path: PathBuf, volume: String }, Credentials { why: String }, UnknownRegion { region: String, known: Vec<String> },
    Consistency { wanted: Consistency }, Mirror { region: String, primary: String }, Unreachable { why: String },
    Refused { why: String }, Start(ConnectError), Root(FsError),
});
implements!(AccessError: Send + Sync + std::error::Error + From<AdminError>);
const _: () = {
    fn cause(it: &AccessError) -> String { AccessError::cause(it) }
    fn fix(it: &AccessError) -> String { AccessError::fix(it) }
};

open_enum!(CacheAction { Fill, Check, Evict });
implements!(CacheAction: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_enum!(ConnectError {
    NoNodes { what: String }, NoBucket { region: String, known: String }, NoLeader { volume: String, seconds: u64, last: String },
    Refused { volume: String, text: String }, Bucket { url: String, source: BucketError },
    NoIdentity { url: String, volume: String, detail: String }, WrongVolume { url: String, theirs: String, ours: String },
    WrongIncarnation { url: String, region: String, detail: String }, Cache { path: String, source: io::Error },
    Key { volume: String, source: KeyError }, CacheGroup { name: String, why: String },
});
implements!(ConnectError: Send + Sync + std::error::Error);

open_enum!(Consistency { CloseToOpen, Region });
implements!(Consistency: Send + Sync + Copy + Debug + Default + DeserializeOwned + Display + Eq + Serialize);

open_enum!(Durable { AtCall, AtClose });
implements!(Durable: Send + Sync + Copy + Debug + Default + Eq);

open_enum!(FreeSpace { Bytes(u64), Share(f64) });
implements!(FreeSpace: Send + Sync + Copy + Debug + PartialEq);

open_enum!(FsErrorKind { Refused(types::ErrorKind), Unknown, Unreadable, BadHandle, Closed });
implements!(FsErrorKind: Send + Sync + Copy + Debug + Eq);

open_enum!(Invalidation { Inode(Ino), Entry { parent: Ino, name: Vec<u8> }, Slices(Ino), Reset });
implements!(Invalidation: Send + Sync + Clone + Debug + Eq);

open_enum!(MetadataChoice { Primary, Mirror { region: String }, Region { region: String, consistency: Consistency } });
implements!(MetadataChoice: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn with_consistency(it: MetadataChoice, consistency: Consistency) -> Option<MetadataChoice> {
        MetadataChoice::with_consistency(it, consistency)
    }
    fn reads_without_primary(it: &MetadataChoice) -> bool { MetadataChoice::reads_without_primary(it) }
};

open_enum!(OpError { Refused(types::ErrorKind), Unknown, SessionLost, Denied, Closed });
implements!(OpError: Send + Sync + Copy + Eq + std::error::Error);

open_enum!(ReadData<'static> { Shared(Bytes), Buffered(&'static [u8]) });
implements!(ReadData<'static>: Send + Sync + Debug + Deref<Target = [u8]>);

open_enum!(WorkerError { Connect(ConnectError), NoSlots });
implements!(WorkerError: Send + Sync + std::error::Error + From<ConnectError>);

open_struct!(BlockRef { key: BlockKey, crc32c: u32, stored_length: u32 });
implements!(BlockRef: Send + Sync + Copy + Debug + Hash + Ord);
const _: () = {
    fn plain(key: BlockKey, crc32c: u32) -> BlockRef { BlockRef::plain(key, crc32c) }
};

open_struct!(CacheFigures { files: u64, failed: u64, bytes: u64, cached_bytes: u64, total_bytes: Option<u64>, limit_bytes: u64 });
implements!(CacheFigures: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

sealed_struct!(CacheGroupOptions { name: String, is_sharing: bool, listen: Option<SocketAddr>, weight: u32, grace: Duration });
implements!(CacheGroupOptions: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn new(name: impl Into<String>) -> CacheGroupOptions { CacheGroupOptions::new(name) }
};

open_struct!(CacheReport { figures: CacheFigures, errors: Vec<String>, ended: bool, failure: Option<String> });
implements!(CacheReport: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(CacheRequest { target: Option<CacheTarget>, start: Option<CacheStart> });
implements!(CacheRequest: Send + Sync + Clone + Debug + Default + DeserializeOwned + Eq + Serialize);

open_struct!(CacheStart { action: CacheAction, threads: u32, background: bool });
implements!(CacheStart: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(CacheTarget { ino: u64, path: String });
implements!(CacheTarget: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

implements!(CacheWork: Send + Sync + Default);
const _: () = {
    fn ask(it: &mut CacheWork, volume: &Arc<Volume>, request: CacheRequest) -> CacheReport { CacheWork::ask(it, volume, request) }
};

open_struct!(ClientConfig {
    identity: Identity, volume: String, clusters: Vec<ClusterEndpoints>, buckets: Vec<RegionBucket>, region: String,
    metadata: MetadataChoice, rank: Rank, read_only: bool, durable: Durable,
    first_bucket: Option<(BucketUrl, Option<objects::Credentials>)>, keys: Arc<dyn KeySource>, connections: Connections,
    cache_dirs: Vec<PathBuf>, cache_size: u64, cache_free: FreeSpace, cache_writes: bool, buffer_size: u64, host: String,
    mount: String, options: String, background_jobs: bool, call_timeout: Duration, bucket_wait: Duration,
    staging_dir: Option<PathBuf>, stalled_after: Duration, encryption_key: Option<KeyFile>, key_is_optional: bool,
    cache_group: Option<CacheGroupOptions>,
});
implements!(ClientConfig: Send + Sync + Clone + Debug);
const _: () = {
    fn new(identity: Identity, volume: &str, region: &str, clusters: Vec<ClusterEndpoints>, buckets: Vec<RegionBucket>)
        -> ClientConfig {
        ClientConfig::new(identity, volume, region, clusters, buckets)
    }
    fn is_read_only(it: &ClientConfig) -> bool { ClientConfig::is_read_only(it) }
};

open_struct!(ClusterEndpoints { region: String, nodes: Vec<String> });
implements!(ClusterEndpoints: Send + Sync + Clone + Debug + Eq);

implements!(ConnectOptions: Send + Sync + Clone + Debug + Default);
const _: () = {
    fn new() -> ConnectOptions { ConnectOptions::new() }
    fn region(it: ConnectOptions, region: impl Into<String>) -> ConnectOptions { ConnectOptions::region(it, region) }
    fn bucket_region(it: ConnectOptions, region: impl Into<String>) -> ConnectOptions {
        ConnectOptions::bucket_region(it, region)
    }
    fn consistency(it: ConnectOptions, consistency: Consistency) -> ConnectOptions {
        ConnectOptions::consistency(it, consistency)
    }
    fn read_only(it: ConnectOptions, read_only: bool) -> ConnectOptions { ConnectOptions::read_only(it, read_only) }
    fn connect_timeout(it: ConnectOptions, connect_timeout: Duration) -> ConnectOptions {
        ConnectOptions::connect_timeout(it, connect_timeout)
    }
    fn call_timeout(it: ConnectOptions, call_timeout: Duration) -> ConnectOptions {
        ConnectOptions::call_timeout(it, call_timeout)
    }
    fn cache(it: ConnectOptions, directories: impl IntoIterator<Item = impl Into<PathBuf>>, bytes: u64) -> ConnectOptions {
        ConnectOptions::cache(it, directories, bytes)
    }
    fn staging_dir(it: ConnectOptions, directory: impl Into<PathBuf>) -> ConnectOptions {
        ConnectOptions::staging_dir(it, directory)
    }
    fn background_jobs(it: ConnectOptions, background_jobs: bool) -> ConnectOptions {
        ConnectOptions::background_jobs(it, background_jobs)
    }
    fn name(it: ConnectOptions, name: impl Into<String>) -> ConnectOptions { ConnectOptions::name(it, name) }
    fn encryption_key(it: ConnectOptions, key: KeyFile) -> ConnectOptions { ConnectOptions::encryption_key(it, key) }
    fn cache_group(it: ConnectOptions, group: CacheGroupOptions) -> ConnectOptions { ConnectOptions::cache_group(it, group) }
    async fn connect(it: &ConnectOptions, url: &str, token: impl AsRef<Path>) -> Result<FileSystem, AccessError> {
        ConnectOptions::connect(it, url, token).await
    }
    async fn connect_is_send(it: &ConnectOptions, url: &str, token: impl AsRef<Path> + Send) -> Result<FileSystem, AccessError> {
        send(ConnectOptions::connect(it, url, token)).await
    }
};

implements!(Counters: Send + Sync + Debug + Default);
const _: () = {
    fn fallback_blocks(it: &Counters) -> u64 { Counters::fallback_blocks(it) }
    fn absent_blocks(it: &Counters) -> u64 { Counters::absent_blocks(it) }
    fn readonly_rejections(it: &Counters) -> u64 { Counters::readonly_rejections(it) }
    fn bucket_gets(it: &Counters) -> u64 { Counters::bucket_gets(it) }
    fn bucket_puts(it: &Counters) -> u64 { Counters::bucket_puts(it) }
    fn damaged_cache_blocks(it: &Counters) -> u64 { Counters::damaged_cache_blocks(it) }
    fn damaged_bucket_blocks(it: &Counters) -> u64 { Counters::damaged_bucket_blocks(it) }
    fn disk_cache_hits(it: &Counters) -> u64 { Counters::disk_cache_hits(it) }
    fn breaker_skips(it: &Counters) -> u64 { Counters::breaker_skips(it) }
};

open_struct!(client::Export { files: Vec<client::Exported>, skipped: Vec<String> });
implements!(client::Export: Send + Sync + Clone + Debug + Default + Eq);

open_struct!(client::Exported { file: PathBuf, ranges: Vec<Range<u64>> });
implements!(client::Exported: Send + Sync + Clone + Debug + Eq);

implements!(FileHandle: Send + Sync + Clone + Debug);
const _: () = {
    fn ino(it: &FileHandle) -> Ino { FileHandle::ino(it) }
    fn flags(it: &FileHandle) -> OpenFlags { FileHandle::flags(it) }
};

implements!(FileSystem: Send + Sync + Clone + Debug);
const _: () = {
    async fn clone_tree(it: &FileSystem, from: impl AsRef<Path>, to: impl AsRef<Path>, preserve: bool) -> client::fs::Result<()> {
        FileSystem::clone_tree(it, from, to, preserve).await
    }
    async fn clone_tree_is_send(it: &FileSystem, from: impl AsRef<Path> + Send, to: impl AsRef<Path> + Send, preserve: bool)
        -> client::fs::Result<()> {
        send(FileSystem::clone_tree(it, from, to, preserve)).await
    }
    async fn read_dir(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<ReadDir> {
        FileSystem::read_dir(it, path).await
    }
    async fn read_dir_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<ReadDir> {
        send(FileSystem::read_dir(it, path)).await
    }
    async fn read_dir_after(it: &FileSystem, path: impl AsRef<Path>, name: impl AsRef<OsStr>) -> client::fs::Result<ReadDir> {
        FileSystem::read_dir_after(it, path, name).await
    }
    async fn read_dir_after_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, name: impl AsRef<OsStr> + Send)
        -> client::fs::Result<ReadDir> {
        send(FileSystem::read_dir_after(it, path, name)).await
    }
    async fn metadata(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<Metadata> {
        FileSystem::metadata(it, path).await
    }
    async fn metadata_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<Metadata> {
        send(FileSystem::metadata(it, path)).await
    }
    async fn symlink_metadata(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<Metadata> {
        FileSystem::symlink_metadata(it, path).await
    }
    async fn symlink_metadata_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<Metadata> {
        send(FileSystem::symlink_metadata(it, path)).await
    }
    async fn set_permissions(it: &FileSystem, path: impl AsRef<Path>, mode: u16) -> client::fs::Result<()> {
        FileSystem::set_permissions(it, path, mode).await
    }
    async fn set_permissions_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, mode: u16) -> client::fs::Result<()> {
        send(FileSystem::set_permissions(it, path, mode)).await
    }
    async fn set_owner(it: &FileSystem, path: impl AsRef<Path>, uid: Option<u32>, gid: Option<u32>) -> client::fs::Result<()> {
        FileSystem::set_owner(it, path, uid, gid).await
    }
    async fn set_owner_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, uid: Option<u32>, gid: Option<u32>)
        -> client::fs::Result<()> {
        send(FileSystem::set_owner(it, path, uid, gid)).await
    }
    async fn set_times(it: &FileSystem, path: impl AsRef<Path>, atime: Option<TimeChange>, mtime: Option<TimeChange>)
        -> client::fs::Result<()> {
        FileSystem::set_times(it, path, atime, mtime).await
    }
    async fn set_times_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, atime: Option<TimeChange>,
        mtime: Option<TimeChange>) -> client::fs::Result<()> {
        send(FileSystem::set_times(it, path, atime, mtime)).await
    }
    async fn set_len(it: &FileSystem, path: impl AsRef<Path>, size: u64) -> client::fs::Result<()> {
        FileSystem::set_len(it, path, size).await
    }
    async fn set_len_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, size: u64) -> client::fs::Result<()> {
        send(FileSystem::set_len(it, path, size)).await
    }
    async fn create_dir(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::create_dir(it, path).await
    }
    async fn create_dir_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<()> {
        send(FileSystem::create_dir(it, path)).await
    }
    async fn create_dir_all(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::create_dir_all(it, path).await
    }
    async fn create_dir_all_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<()> {
        send(FileSystem::create_dir_all(it, path)).await
    }
    async fn symlink(it: &FileSystem, target: impl AsRef<Path>, link: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::symlink(it, target, link).await
    }
    async fn symlink_is_send(it: &FileSystem, target: impl AsRef<Path> + Send, link: impl AsRef<Path> + Send)
        -> client::fs::Result<()> {
        send(FileSystem::symlink(it, target, link)).await
    }
    async fn read_link(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<PathBuf> {
        FileSystem::read_link(it, path).await
    }
    async fn read_link_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<PathBuf> {
        send(FileSystem::read_link(it, path)).await
    }
    async fn hard_link(it: &FileSystem, original: impl AsRef<Path>, link: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::hard_link(it, original, link).await
    }
    async fn hard_link_is_send(it: &FileSystem, original: impl AsRef<Path> + Send, link: impl AsRef<Path> + Send)
        -> client::fs::Result<()> {
        send(FileSystem::hard_link(it, original, link)).await
    }
    async fn remove_file(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::remove_file(it, path).await
    }
    async fn remove_file_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<()> {
        send(FileSystem::remove_file(it, path)).await
    }
    async fn remove_dir(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::remove_dir(it, path).await
    }
    async fn remove_dir_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<()> {
        send(FileSystem::remove_dir(it, path)).await
    }
    async fn rename(it: &FileSystem, from: impl AsRef<Path>, to: impl AsRef<Path>) -> client::fs::Result<()> {
        FileSystem::rename(it, from, to).await
    }
    async fn rename_is_send(it: &FileSystem, from: impl AsRef<Path> + Send, to: impl AsRef<Path> + Send)
        -> client::fs::Result<()> {
        send(FileSystem::rename(it, from, to)).await
    }
    async fn rename_with(it: &FileSystem, from: impl AsRef<Path>, to: impl AsRef<Path>, mode: RenameMode)
        -> client::fs::Result<()> {
        FileSystem::rename_with(it, from, to, mode).await
    }
    async fn rename_with_is_send(it: &FileSystem, from: impl AsRef<Path> + Send, to: impl AsRef<Path> + Send, mode: RenameMode)
        -> client::fs::Result<()> {
        send(FileSystem::rename_with(it, from, to, mode)).await
    }
    async fn open(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<File> { FileSystem::open(it, path).await }
    async fn open_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<File> {
        send(FileSystem::open(it, path)).await
    }
    async fn create(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<File> { FileSystem::create(it, path).await }
    async fn create_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<File> {
        send(FileSystem::create(it, path)).await
    }
    async fn open_with(it: &FileSystem, path: impl AsRef<Path>, options: OpenOptions) -> client::fs::Result<File> {
        FileSystem::open_with(it, path, options).await
    }
    async fn open_with_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, options: OpenOptions) -> client::fs::Result<File> {
        send(FileSystem::open_with(it, path, options)).await
    }
    async fn read(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<Vec<u8>> { FileSystem::read(it, path).await }
    async fn read_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<Vec<u8>> {
        send(FileSystem::read(it, path)).await
    }
    async fn write(it: &FileSystem, path: impl AsRef<Path>, data: impl AsRef<[u8]>) -> client::fs::Result<()> {
        FileSystem::write(it, path, data).await
    }
    async fn write_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, data: impl AsRef<[u8]> + Send)
        -> client::fs::Result<()> {
        send(FileSystem::write(it, path, data)).await
    }
    async fn xattr(it: &FileSystem, path: impl AsRef<Path>, name: impl AsRef<[u8]>) -> client::fs::Result<Option<Vec<u8>>> {
        FileSystem::xattr(it, path, name).await
    }
    async fn xattr_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, name: impl AsRef<[u8]> + Send)
        -> client::fs::Result<Option<Vec<u8>>> {
        send(FileSystem::xattr(it, path, name)).await
    }
    async fn list_xattrs(it: &FileSystem, path: impl AsRef<Path>) -> client::fs::Result<Vec<Vec<u8>>> {
        FileSystem::list_xattrs(it, path).await
    }
    async fn list_xattrs_is_send(it: &FileSystem, path: impl AsRef<Path> + Send) -> client::fs::Result<Vec<Vec<u8>>> {
        send(FileSystem::list_xattrs(it, path)).await
    }
    async fn set_xattr(it: &FileSystem, path: impl AsRef<Path>, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>, mode: XattrMode)
        -> client::fs::Result<()> {
        FileSystem::set_xattr(it, path, name, value, mode).await
    }
    async fn set_xattr_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, name: impl AsRef<[u8]> + Send,
        value: impl AsRef<[u8]> + Send, mode: XattrMode) -> client::fs::Result<()> {
        send(FileSystem::set_xattr(it, path, name, value, mode)).await
    }
    async fn remove_xattr(it: &FileSystem, path: impl AsRef<Path>, name: impl AsRef<[u8]>) -> client::fs::Result<()> {
        FileSystem::remove_xattr(it, path, name).await
    }
    async fn remove_xattr_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, name: impl AsRef<[u8]> + Send)
        -> client::fs::Result<()> {
        send(FileSystem::remove_xattr(it, path, name)).await
    }
    async fn set_flags(it: &FileSystem, path: impl AsRef<Path>, flags: InodeFlags) -> client::fs::Result<()> {
        FileSystem::set_flags(it, path, flags).await
    }
    async fn set_flags_is_send(it: &FileSystem, path: impl AsRef<Path> + Send, flags: InodeFlags) -> client::fs::Result<()> {
        send(FileSystem::set_flags(it, path, flags)).await
    }
    fn new(volume: Arc<Volume>) -> FileSystem { FileSystem::new(volume) }
    fn as_caller(it: &FileSystem, caller: Caller) -> FileSystem { FileSystem::as_caller(it, caller) }
    fn caller(it: &FileSystem) -> &Caller { FileSystem::caller(it) }
    fn volume(it: &FileSystem) -> &Arc<Volume> { FileSystem::volume(it) }
    async fn statfs(it: &FileSystem) -> client::fs::Result<StatFs> { send(FileSystem::statfs(it)).await }
    async fn wait_for_dropped_files(it: &FileSystem) -> client::fs::Result<()> {
        send(FileSystem::wait_for_dropped_files(it)).await
    }
    async fn shutdown(it: &FileSystem) -> client::fs::Result<()> { send(FileSystem::shutdown(it)).await }
};

open_struct!(Fragment { block: BlockRef, inside: u32, at: u32, length: u32 });
implements!(Fragment: Send + Sync + Copy + Debug + Ord);

open_struct!(FsError { kind: FsErrorKind, context: String });
implements!(FsError: Send + Sync + Clone + Eq + std::error::Error);
const _: () = {
    fn new(kind: FsErrorKind, context: impl Into<String>) -> FsError { FsError::new(kind, context) }
    fn refused(kind: types::ErrorKind, context: impl Into<String>) -> FsError { FsError::refused(kind, context) }
    fn is(it: &FsError, kind: types::ErrorKind) -> bool { FsError::is(it, kind) }
    fn is_general(it: &FsError) -> bool { FsError::is_general(it) }
    fn errno(it: &FsError) -> i32 { FsError::errno(it) }
};

implements!(InvalidationStream: Send + Sync + Debug);
const _: () = {
    async fn next(it: &InvalidationStream) -> Invalidation { send(InvalidationStream::next(it)).await }
    fn try_next(it: &InvalidationStream) -> Option<Invalidation> { InvalidationStream::try_next(it) }
};

open_struct!(JournalListing { volume: Uuid, journal: Uuid, path: PathBuf, bytes: u64 });
implements!(JournalListing: Send + Sync + Clone + Debug + Eq);

open_struct!(MountStats {
    cpu_seconds: f64, memory_bytes: Option<u64>, buffered_bytes: u64, operations: BTreeMap<String, Timed>, read_bytes: u64,
    written_bytes: u64, metadata: Timed, cache_read_bytes: u64, cache_written_bytes: u64, bucket_read_bytes: u64,
    bucket_written_bytes: u64,
});
implements!(MountStats: Send + Sync + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize);
const _: () = {
    fn of(volume: &Volume) -> MountStats { MountStats::of(volume) }
};

open_struct!(OpenFlags { read: bool, write: bool, append: bool, truncate: bool, keep_set_id: bool });
implements!(OpenFlags: Send + Sync + Copy + Debug + Default + Eq);
const _: () = {
    const _: OpenFlags = OpenFlags::READ_WRITE;
};

implements!(ReadBuffer: Send + Sync + Debug + Default);

sealed_struct!(Reading { consistency: Consistency, source: Source });
implements!(Reading: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Recovered { files: u64, bytes: u64, conflicts: Vec<String> });
implements!(Recovered: Send + Sync + Clone + Debug + Default + Eq);

open_struct!(RegionBucket { region: String, url: BucketUrl, credentials: Option<objects::Credentials> });
implements!(RegionBucket: Send + Sync + Clone + Debug);

implements!(Session: Send + Sync + Debug);
const _: () = {
    async fn call(it: &Session, op: Op) -> Result<(Reply, LogIndex), OpError> { send(Session::call(it, op)).await }
    async fn query(it: &Session, query: Query) -> Result<QueryReply, OpError> { send(Session::query(it, query)).await }
    async fn query_at(it: &Session, query: Query) -> Result<(QueryReply, LogIndex), OpError> {
        send(Session::query_at(it, query)).await
    }
    fn only_appends(it: &Session) -> bool { Session::only_appends(it) }
    fn generation(it: &Session) -> u64 { Session::generation(it) }
    fn connections(it: &Session) -> u64 { Session::connections(it) }
    fn highest_index(it: &Session) -> LogIndex { Session::highest_index(it) }
    async fn shutdown(it: &Session) { send(Session::shutdown(it)).await }
};

open_struct!(SetAttr {
    mode: Option<u16>, uid: Option<u32>, gid: Option<u32>, size: Option<u64>, atime: Option<TimeChange>,
    mtime: Option<TimeChange>,
});
implements!(SetAttr: Send + Sync + Copy + Debug + Default + Eq);

open_struct!(StagedListing { volume: Uuid, staging: Uuid, path: Option<String>, ino: Ino, bytes: u64 });
implements!(StagedListing: Send + Sync + Clone + Debug + Eq);

open_struct!(StatFs { used_bytes: u64, used_inodes: u64, block_size: u32 });
implements!(StatFs: Send + Sync + Copy + Debug + Eq);
const _: () = {
    const _: u64 = StatFs::FREE_BYTES;
};

open_struct!(Timed { count: u64, nanoseconds: u64 });
implements!(Timed: Send + Sync + Copy + Debug + Default + DeserializeOwned + Eq + Serialize);

sealed_struct!(TransferLimits {
    uploads: Option<NonZeroU32>, upload_rate: Option<NonZeroU64>, download_rate: Option<NonZeroU64>,
});
implements!(TransferLimits: Send + Sync + Copy + Debug + Default + Eq);
