//! The items of `farshore-control`, part 1 of 3.

use crate::names::*;

// farshore_control

sealed_enum!(control::ErrorKind { Invalid, Refused, Unavailable, TimedOut, Io, Failed });
implements!(control::ErrorKind: Send + Sync + Copy + Debug + Eq);

implements!(Context: Send + Sync + Clone + Debug + Default);
const _: () = {
    fn with_timeout(it: Context, timeout: Duration) -> Context { Context::with_timeout(it, timeout) }
    fn with_progress(it: Context, callback: impl Fn(Event<'_>) + Send + Sync + 'static) -> Context {
        Context::with_progress(it, callback)
    }
    fn timeout(it: &Context) -> Option<Duration> { Context::timeout(it) }
    fn next_step(it: &Context) { Context::next_step(it) }
    fn for_each_call(it: &Context, usual: Duration) -> Duration { Context::for_each_call(it, usual) }
    fn limit(it: &Context, usual: Duration) -> Duration { Context::limit(it, usual) }
    fn patience(it: &Context, usual: Duration) -> Duration { Context::patience(it, usual) }
    fn at_most(it: &Context, usual: Duration) -> Duration { Context::at_most(it, usual) }
    fn wait(it: &Context, what: impl Into<String>, within: Duration) -> Wait { Context::wait(it, what, within) }
    fn wait_for_answer(it: &Context, what: impl Into<String>, usual: Duration) -> Wait {
        Context::wait_for_answer(it, what, usual)
    }
    fn task(it: &Context, what: impl Into<String>, unit: Unit, total: Option<u64>) -> Task {
        Context::task(it, what, unit, total)
    }
    fn note(it: &Context, text: &str) { Context::note(it, text) }
    fn done(it: &Context, step: &str) { Context::done(it, step) }
};

sealed_struct!(Deployment {
    topology: Topology, dir: Directory, token: Option<PathBuf>, context: Context, supervisor: Option<Arc<dyn Supervisor>>,
});
implements!(Deployment: Send + Sync + Clone + Debug);
const _: () = {
    async fn apply(it: &Deployment, options: &ApplyOptions) -> Result<Applied, control::Error> {
        send(Deployment::apply(it, options)).await
    }
    fn audit(it: &Deployment, options: AuditOptions) -> Result<AuditReader, control::Error> { Deployment::audit(it, options) }
    async fn backups(it: &Deployment, volume: Option<&str>) -> Result<BackupList, control::Error> {
        send(Deployment::backups(it, volume)).await
    }
    async fn restore(it: &Deployment, options: &RestoreOptions, launcher: &dyn Launcher) -> Result<Restored, control::Error> {
        send(Deployment::restore(it, options, launcher)).await
    }
    async fn restore_files(it: &Deployment, options: &RestoreOptions, launcher: &dyn Launcher)
        -> Result<Restored, control::Error> {
        send(Deployment::restore_files(it, options, launcher)).await
    }
    fn ensure_ca(it: &Deployment) -> Result<bool, control::Error> { Deployment::ensure_ca(it) }
    fn issue_certificate(it: &Deployment, options: &CertificateOptions) -> Result<IssuedCertificate, control::Error> {
        Deployment::issue_certificate(it, options)
    }
    async fn gc(it: &Deployment, volume: Option<&str>, delete: bool) -> Result<Collected, control::Error> {
        send(Deployment::gc(it, volume, delete)).await
    }
    async fn fsck(it: &Deployment, options: &FsckOptions) -> Result<Checked, control::Error> {
        send(Deployment::fsck(it, options)).await
    }
    async fn create_volume(it: &Deployment, volume: &str, preflight: Preflight) -> Result<VolumeRecord, control::Error> {
        send(Deployment::create_volume(it, volume, preflight)).await
    }
    async fn volume_record(it: &Deployment) -> Result<VolumeRecord, control::Error> { send(Deployment::volume_record(it)).await }
    async fn set_write_bucket(it: &Deployment, region: &str, bucket: &str) -> Result<VolumeRecord, control::Error> {
        send(Deployment::set_write_bucket(it, region, bucket)).await
    }
    fn new(topology: Topology, dir: Directory, token: Option<PathBuf>) -> Deployment { Deployment::new(topology, dir, token) }
    fn with_context(it: Deployment, context: Context) -> Deployment { Deployment::with_context(it, context) }
    fn with_identity(it: Deployment, identity: Identity) -> Deployment { Deployment::with_identity(it, identity) }
    fn identity(it: &Deployment) -> Result<Identity, control::Error> { Deployment::identity(it) }
    fn token_file(it: &Deployment) -> Result<Option<TokenFile>, control::Error> { Deployment::token_file(it) }
    fn admin(it: &Deployment, deadline: Duration) -> Result<AdminClient, control::Error> { Deployment::admin(it, deadline) }
    fn volume<'s>(it: &'s Deployment, name: Option<&str>) -> Result<&'s VolumeSpec, control::Error> {
        Deployment::volume(it, name)
    }
    fn for_volume(it: &Deployment, name: Option<&str>) -> Result<Deployment, control::Error> { Deployment::for_volume(it, name) }
    fn observer(it: &Deployment, volume: Option<&str>) -> Result<Observer, control::Error> { Deployment::observer(it, volume) }
    fn region<'s>(it: &'s Deployment, name: &str) -> Result<&'s RegionSpec, control::Error> { Deployment::region(it, name) }
    fn node<'s>(it: &'s Deployment, name: &str) -> Result<NodeInRegion<'s>, control::Error> { Deployment::node(it, name) }
    fn regions<'s>(it: &'s Deployment, name: Option<&str>) -> Result<Vec<&'s RegionSpec>, control::Error> {
        Deployment::regions(it, name)
    }
    async fn doctor(it: &Deployment, options: &DoctorOptions) -> Result<Diagnosis, control::Error> {
        send(Deployment::doctor(it, options)).await
    }
    async fn examine_machine(it: &Deployment, node: &str) -> Result<Vec<Finding>, control::Error> {
        send(Deployment::examine_machine(it, node)).await
    }
    async fn failover_all(it: &Deployment, options: &FailoverOptions, dry_run: bool) -> Result<Failovers, control::Error> {
        send(Deployment::failover_all(it, options, dry_run)).await
    }
    async fn failback(it: &Deployment, options: &FailbackOptions) -> Result<Failback, control::Error> {
        send(Deployment::failback(it, options)).await
    }
    async fn failover(it: &Deployment, options: &FailoverOptions) -> Result<control::handover::Failover, control::Error> {
        send(Deployment::failover(it, options)).await
    }
    async fn fence(it: &Deployment, options: &FenceOptions) -> Result<Fence, control::Error> {
        send(Deployment::fence(it, options)).await
    }
    async fn losses(it: &Deployment, options: &ManifestOptions) -> Result<Losses, control::Error> {
        send(Deployment::losses(it, options)).await
    }
    async fn export_losses(it: &Deployment, options: &ManifestOptions, outputs: &Outputs)
        -> Result<control::handover::Export, control::Error> {
        send(Deployment::export_losses(it, options, outputs)).await
    }
    async fn dismiss_losses(it: &Deployment, options: &DismissOptions) -> Result<Dismissal, control::Error> {
        send(Deployment::dismiss_losses(it, options)).await
    }
    async fn preview_failover(it: &Deployment, options: &FailoverOptions) -> Result<FailoverPreview, control::Error> {
        send(Deployment::preview_failover(it, options)).await
    }
    async fn switchover(it: &Deployment, options: &SwitchoverOptions) -> Result<Switchover, control::Error> {
        send(Deployment::switchover(it, options)).await
    }
    async fn begin_heal(it: &Deployment, volume: Option<&str>) -> Result<Heal, control::Error> {
        send(Deployment::begin_heal(it, volume)).await
    }
    fn with_encryption_key(it: Deployment, key: Option<KeyFile>) -> Deployment { Deployment::with_encryption_key(it, key) }
    async fn keys(it: &Deployment, volume: Option<&str>) -> Result<Keys, control::Error> {
        send(Deployment::keys(it, volume)).await
    }
    async fn rotate_key(it: &Deployment, volume: Option<&str>, new: &KeyFile, keep_old: bool) -> Result<Keys, control::Error> {
        send(Deployment::rotate_key(it, volume, new, keep_old)).await
    }
    async fn add_node(it: &Deployment, name: &str) -> Result<MembersChanged, control::Error> {
        send(Deployment::add_node(it, name)).await
    }
    async fn remove_node(it: &Deployment, name: &str) -> Result<MembersChanged, control::Error> {
        send(Deployment::remove_node(it, name)).await
    }
    async fn replace_node(it: &Deployment, old: &str, new: &str) -> Result<MembersChanged, control::Error> {
        send(Deployment::replace_node(it, old, new)).await
    }
    async fn recover(it: &Deployment, options: &RecoverOptions) -> Result<Recovery, control::Error> {
        send(Deployment::recover(it, options)).await
    }
    async fn restart_nodes(it: &Deployment, names: Option<&[String]>) -> Result<Restarts, control::Error> {
        send(Deployment::restart_nodes(it, names)).await
    }
    async fn add_standby_nodes(it: &Deployment, regions: &[&RegionSpec]) -> Result<(), control::Error> {
        send(Deployment::add_standby_nodes(it, regions)).await
    }
    async fn node_log(it: &Deployment, name: &str, lines: u32) -> Result<NodeLog, control::Error> {
        send(Deployment::node_log(it, name, lines)).await
    }
    async fn plan(it: &Deployment, options: &PlanOptions) -> Result<Comparison, control::Error> {
        send(Deployment::plan(it, options)).await
    }
    async fn quotas(it: &Deployment, volume: Option<&str>) -> Result<QuotaList, control::Error> {
        send(Deployment::quotas(it, volume)).await
    }
    async fn quota(it: &Deployment, volume: Option<&str>, subject: &QuotaSubject) -> Result<QuotaView, control::Error> {
        send(Deployment::quota(it, volume, subject)).await
    }
    async fn set_quota(it: &Deployment, volume: Option<&str>, subject: &QuotaSubject, argument_3: (Option<u64>, Option<u64>))
        -> Result<QuotaView, control::Error> {
        send(Deployment::set_quota(it, volume, subject, argument_3)).await
    }
    async fn delete_quota(it: &Deployment, volume: Option<&str>, subject: &QuotaSubject) -> Result<QuotaView, control::Error> {
        send(Deployment::delete_quota(it, volume, subject)).await
    }
    async fn preview_region_change(it: &Deployment, request: &RegionRequest) -> Result<control::plan::Preview, control::Error> {
        send(Deployment::preview_region_change(it, request)).await
    }
    async fn change_region(it: &Deployment, request: &RegionRequest) -> Result<Applied, control::Error> {
        send(Deployment::change_region(it, request)).await
    }
    async fn mirrors(it: &Deployment, volume: Option<&str>) -> Result<Mirrors, control::Error> {
        send(Deployment::mirrors(it, volume)).await
    }
    async fn steer(it: &Deployment, volume: Option<&str>, target: Option<&str>, steering: &Steering)
        -> Result<Vec<Steered>, control::Error> {
        send(Deployment::steer(it, volume, target, steering)).await
    }
    async fn snapshots(it: &Deployment, volume: Option<&str>) -> Result<SnapshotList, control::Error> {
        send(Deployment::snapshots(it, volume)).await
    }
    async fn create_snapshot(it: &Deployment, volume: Option<&str>, name: Option<&str>, path: &str)
        -> Result<SnapshotInfo, control::Error> {
        send(Deployment::create_snapshot(it, volume, name, path)).await
    }
    async fn delete_snapshot(it: &Deployment, volume: Option<&str>, name: &str) -> Result<(), control::Error> {
        send(Deployment::delete_snapshot(it, volume, name)).await
    }
    async fn schedule_snapshots(it: &Deployment, volume: Option<&str>, rule: SnapshotRule) -> Result<(), control::Error> {
        send(Deployment::schedule_snapshots(it, volume, rule)).await
    }
    async fn unschedule_snapshots(it: &Deployment, volume: Option<&str>, name: &str) -> Result<(), control::Error> {
        send(Deployment::unschedule_snapshots(it, volume, name)).await
    }
    async fn restore_snapshot(it: &Deployment, volume: Option<&str>, restore: &SnapshotRestore)
        -> Result<SnapshotRestored, control::Error> {
        send(Deployment::restore_snapshot(it, volume, restore)).await
    }
    async fn create_token(it: &Deployment, options: &TokenOptions) -> Result<TokenChange, control::Error> {
        send(Deployment::create_token(it, options)).await
    }
    async fn tokens(it: &Deployment, volume: Option<&str>, region: Option<&str>) -> Result<TokenList, control::Error> {
        send(Deployment::tokens(it, volume, region)).await
    }
    async fn revoke_token(it: &Deployment, volume: &str, id: &str) -> Result<TokenChange, control::Error> {
        send(Deployment::revoke_token(it, volume, id)).await
    }
    async fn trash(it: &Deployment, filter: &TrashFilter, limit: usize) -> Result<TrashList, control::Error> {
        send(Deployment::trash(it, filter, limit)).await
    }
    async fn restore_trash(it: &Deployment, filter: &TrashFilter) -> Result<TrashRestored, control::Error> {
        send(Deployment::restore_trash(it, filter)).await
    }
    async fn empty_trash(it: &Deployment, volume: Option<&str>) -> Result<(), control::Error> {
        send(Deployment::empty_trash(it, volume)).await
    }
    async fn set_trash_days(it: &Deployment, volume: Option<&str>, days: u32) -> Result<(), control::Error> {
        send(Deployment::set_trash_days(it, volume, days)).await
    }
    async fn plan_upgrade(it: &Deployment, volume: Option<&str>) -> Result<Upgrade, control::Error> {
        send(Deployment::plan_upgrade(it, volume)).await
    }
    async fn upgrade(it: &Deployment, plan: &mut Upgrade) -> Result<(), control::Error> {
        send(Deployment::upgrade(it, plan)).await
    }
    async fn plan_requirement(it: &Deployment, volume: Option<&str>, feature: Features, required: bool)
        -> Result<Requirement, control::Error> {
        send(Deployment::plan_requirement(it, volume, feature, required)).await
    }
    async fn set_requirement(it: &Deployment, plan: &mut Requirement) -> Result<(), control::Error> {
        send(Deployment::set_requirement(it, plan)).await
    }
    fn check_destroyable(it: &Deployment, volume: &str) -> Result<(), control::Error> {
        Deployment::check_destroyable(it, volume)
    }
    async fn destroy_volume(it: &Deployment, options: &DestroyOptions) -> Result<Destroyed, control::Error> {
        send(Deployment::destroy_volume(it, options)).await
    }
    async fn add_volume(it: &Deployment, new: &NewVolume) -> Result<VolumeRecord, control::Error> {
        send(Deployment::add_volume(it, new)).await
    }
    async fn add_volume_with(it: &Deployment, new: &NewVolume, blocks: &BlockOptions) -> Result<VolumeRecord, control::Error> {
        send(Deployment::add_volume_with(it, new, blocks)).await
    }
    fn console_directory(it: &Deployment, volume: Option<&str>) -> Result<PathBuf, control::Error> {
        Deployment::console_directory(it, volume)
    }
    fn created_volumes(it: &Deployment, region: Option<&str>) -> Result<Vec<Deployment>, control::Error> {
        Deployment::created_volumes(it, region)
    }
};

implements!(Directory: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn new(root: impl AsRef<Path>) -> Directory { Directory::new(root) }
    fn root(it: &Directory) -> &Path { Directory::root(it) }
    fn record(it: &Directory) -> PathBuf { Directory::record(it) }
    fn topology(it: &Directory) -> PathBuf { Directory::topology(it) }
    fn pids(it: &Directory) -> PathBuf { Directory::pids(it) }
    fn pid_file(it: &Directory, process: &str) -> PathBuf { Directory::pid_file(it, process) }
    fn end_file(it: &Directory, process: &str) -> PathBuf { Directory::end_file(it, process) }
    fn console_origin(it: &Directory) -> PathBuf { Directory::console_origin(it) }
    fn mounts(it: &Directory) -> PathBuf { Directory::mounts(it) }
    fn log(it: &Directory, process: &str) -> PathBuf { Directory::log(it, process) }
    fn converting(it: &Directory) -> PathBuf { Directory::converting(it) }
    fn nodes(it: &Directory) -> PathBuf { Directory::nodes(it) }
    fn node(it: &Directory, name: &str) -> PathBuf { Directory::node(it, name) }
    fn bucket(it: &Directory, region: &str) -> PathBuf { Directory::bucket(it, region) }
    fn secret(it: &Directory, region: &str) -> PathBuf { Directory::secret(it, region) }
    fn console_secret(it: &Directory, what: &str) -> PathBuf { Directory::console_secret(it, what) }
    fn console(it: &Directory) -> PathBuf { Directory::console(it) }
    fn tls(it: &Directory) -> PathBuf { Directory::tls(it) }
    fn cache(it: &Directory) -> PathBuf { Directory::cache(it) }
    fn exists(it: &Directory) -> bool { Directory::exists(it) }
    fn is_foreign(it: &Directory) -> bool { Directory::is_foreign(it) }
    fn check_not_foreign(it: &Directory) -> Result<(), control::Error> { Directory::check_not_foreign(it) }
    fn create_root(it: &Directory) -> Result<(), control::Error> { Directory::create_root(it) }
    fn create(it: &Directory) -> Result<(), control::Error> { Directory::create(it) }
    fn lock(it: &Directory) -> Result<DirectoryLock, control::Error> { Directory::lock(it) }
    fn lock_for_change(it: &Directory) -> Result<DirectoryLock, control::Error> { Directory::lock_for_change(it) }
    fn check_removable(it: &Directory) -> Result<(), control::Error> { Directory::check_removable(it) }
    fn remove(it: &Directory) -> Result<(), control::Error> { Directory::remove(it) }
};

open_struct!(control::Error { kind: control::ErrorKind, what: String, fix: String });
implements!(control::Error: Send + Sync + Clone + Eq + std::error::Error + From<AccessError> + From<AdminError> + From<Expired>
    + From<KeyError>);
const _: () = {
    fn new(kind: control::ErrorKind, what: impl Into<String>, fix: impl Into<String>) -> control::Error {
        control::Error::new(kind, what, fix)
    }
    fn invalid(what: impl Into<String>, fix: impl Into<String>) -> control::Error { control::Error::invalid(what, fix) }
    fn refused(what: impl Into<String>, fix: impl Into<String>) -> control::Error { control::Error::refused(what, fix) }
    fn unavailable(what: impl Into<String>, fix: impl Into<String>) -> control::Error { control::Error::unavailable(what, fix) }
    fn timed_out(what: impl Into<String>, fix: impl Into<String>) -> control::Error { control::Error::timed_out(what, fix) }
    fn failed(what: impl Into<String>, fix: impl Into<String>) -> control::Error { control::Error::failed(what, fix) }
};

open_struct!(Location {
    topology: Option<PathBuf>, dir: Option<PathBuf>, token: Option<PathBuf>, context: Context,
    supervisor: Option<Arc<dyn Supervisor>>,
});
implements!(Location: Send + Sync + Clone + Debug + Default);
const _: () = {
    fn declared(it: &Location) -> Result<Deployment, control::Error> { Location::declared(it) }
    async fn to_change(it: &Location) -> Result<Deployment, control::Error> { send(Location::to_change(it)).await }
    fn running(it: &Location) -> Result<Deployment, control::Error> { Location::running(it) }
    fn directory(it: &Location) -> Result<Directory, control::Error> { Location::directory(it) }
    fn file(it: &Location) -> Option<PathBuf> { Location::file(it) }
    async fn of_client(it: &Location, volume: &str, patience: Duration) -> Result<(Deployment, String), control::Error> {
        send(Location::of_client(it, volume, patience)).await
    }
};

const _: () = {
    fn io_error(doing: &str, path: &Path, error: &io::Error) -> control::Error { control::io_error(doing, path, error) }
    fn io_failed(doing: &str, error: &io::Error) -> control::Error { control::io_failed(doing, error) }
    fn volume_error(path: &str, error: &FsError) -> control::Error { control::volume_error(path, error) }
};

// farshore_control::apply

sealed_struct!(Applied { bootstrapped: Option<String>, done: Vec<control::plan::Step> });
implements!(Applied: Send + Sync + Debug + Display + Serialize);

open_struct!(ApplyOptions { lost: Vec<String>, destroyed: Vec<String>, wait: bool, preflight: Preflight });
implements!(ApplyOptions: Send + Sync + Clone + Debug + Default);

// farshore_control::audit

sealed_struct!(AuditEntry { time: String, node: String, record: AuditRecord });
implements!(AuditEntry: Send + Sync + Clone + Debug + Serialize);

open_struct!(AuditOptions { volume: Option<String>, since_us: u64, path: Option<String> });
implements!(AuditOptions: Send + Sync + Clone + Debug + Default);

implements!(AuditReader: Send + Sync);
const _: () = {
    async fn next(it: &mut AuditReader) -> Option<AuditEntry> { send(AuditReader::next(it)).await }
    fn is_complete(it: &AuditReader) -> bool { AuditReader::is_complete(it) }
};

// farshore_control::backup

sealed_struct!(BackupList { windows: Vec<BackupWindow>, is_complete: bool });
implements!(BackupList: Send + Sync + Clone + Debug);

sealed_struct!(BackupWindow { from_us: u64, region: String, until_us: u64, backup_bytes: u64 });
implements!(BackupWindow: Send + Sync + Clone + Debug + Serialize);

open_struct!(RestoreOptions {
    volume: String, name: String, at: Option<RestoreTime>, path: String, from: Option<String>, directory: PathBuf,
});
implements!(RestoreOptions: Send + Sync + Clone + Debug);

open_struct!(RestoreTime { text: String, time_us: u64 });
implements!(RestoreTime: Send + Sync + Clone + Debug);

sealed_struct!(Restored {
    time_us: u64, names: u64, bytes: u64, directory: Option<PathBuf>, partial_files: u64, unfinished: Option<PathBuf>,
});
implements!(Restored: Send + Sync + Clone + Debug);

struct OwnLauncher;
impl Launcher for OwnLauncher {
    fn place(&self, _: &Topology) -> Result<Topology, control::Error> { any() }
    fn start<'a>(&'a self, _: &'a Path) -> futures::future::BoxFuture<'a, Result<(), control::Error>> { any() }
}
const _: () = {
    fn place(it: &dyn Launcher, topology: &Topology) -> Result<Topology, control::Error> { <dyn Launcher>::place(it, topology) }
    fn start<'a>(it: &'a dyn Launcher, directory: &'a Path) -> futures::future::BoxFuture<'a, Result<(), control::Error>> {
        <dyn Launcher>::start(it, directory)
    }
};

// farshore_control::backup::moving

const _: () = {
    async fn move_backup(deployment: &Deployment, before: &Topology, name: &str) -> Result<(), control::Error> {
        send(control::backup::moving::move_backup(deployment, before, name)).await
    }
    async fn withdraw_ended(deployment: &Deployment, before: &Topology) {
        send(control::backup::moving::withdraw_ended(deployment, before)).await
    }
    async fn withdraw_moments(deployment: &Deployment, region: &RegionSpec) -> Result<(), control::Error> {
        send(control::backup::moving::withdraw_moments(deployment, region)).await
    }
};

// farshore_control::certificate

open_struct!(CertificateOptions { holder: wire::tls::Holder, name: String, out: PathBuf, lifetime: Duration });
implements!(CertificateOptions: Send + Sync + Clone + Debug);

sealed_struct!(IssuedCertificate { expires_us: u64 });
implements!(IssuedCertificate: Send + Sync + Copy + Debug);

// farshore_control::check

open_struct!(Checked {
    volume: String, metadata: Recount, after_repair: Option<Recount>, regions: Vec<FullSyncView>, errors: Vec<control::Error>,
});
implements!(Checked: Send + Sync + Debug + Serialize);
const _: () = {
    fn latest(it: &Checked) -> &Recount { Checked::latest(it) }
    fn is_clean(it: &Checked) -> bool { Checked::is_clean(it) }
};

open_struct!(Collected {
    volume: String, delete: bool, held: HeldBytes, faults: u64, regions: Vec<RegionGarbage>, errors: Vec<control::Error>,
});
implements!(Collected: Send + Sync + Debug + Serialize);

open_struct!(FsckOptions { volume: Option<String>, repair: bool, metadata_only: bool });
implements!(FsckOptions: Send + Sync + Clone + Debug + Default);

open_struct!(RegionGarbage { region: String, garbage: Garbage, deleted: wire::view::Amount, unknown_objects: Option<u64> });
implements!(RegionGarbage: Send + Sync + Clone + Debug + Eq + Serialize);

// farshore_control::clones

open_struct!(Cloned { source: String, destination: String, ino: u64, inodes: u64, bytes: u64 });
implements!(Cloned: Send + Sync + Clone + Debug + Display + Eq + Serialize);

const _: () = {
    async fn clone_tree(volume: &Volume, argument_1: (Ino, String), argument_2: (Ino, &[u8], String), cloner: Cloner,
        report: impl FnMut(CloneProgress)) -> Result<Cloned, control::Error> {
        control::clones::clone_tree(volume, argument_1, argument_2, cloner, report).await
    }
    async fn clone_tree_is_send(volume: &Volume, argument_1: (Ino, String), argument_2: (Ino, &[u8], String), cloner: Cloner,
        report: impl FnMut(CloneProgress) + Send) -> Result<Cloned, control::Error> {
        send(control::clones::clone_tree(volume, argument_1, argument_2, cloner, report)).await
    }
};

// farshore_control::connect

open_struct!(ClientOptions { region: Option<String>, read_only: bool, flip: bool, bucket: GivenBucket, bucket2: GivenBucket });
implements!(ClientOptions: Send + Sync + Clone + Debug + Default);

open_struct!(GivenBucket { url: Option<String>, keys: Option<objects::Credentials> });
implements!(GivenBucket: Send + Sync + Clone + Debug + Default);

const _: () = {
    fn beside(deployment: &Deployment, volume: &VolumeSpec, region: &str) -> Result<ClientConfig, control::Error> {
        control::connect::beside(deployment, volume, region)
    }
    async fn config(deployment: &Deployment, volume: &VolumeSpec, options: &ClientOptions)
        -> Result<ClientConfig, control::Error> {
        send(control::connect::config(deployment, volume, options)).await
    }
    async fn config_with(deployment: &Deployment, volume: &VolumeSpec, options: &ClientOptions, consistency: Option<Consistency>)
        -> Result<ClientConfig, control::Error> {
        send(control::connect::config_with(deployment, volume, options, consistency)).await
    }
    async fn connect(context: &Context, config: ClientConfig) -> Result<Arc<Volume>, control::Error> {
        send(control::connect::connect(context, config)).await
    }
    async fn connect_reporting(context: &Context, config: ClientConfig, limits: TransferLimits, on_progress: &(dyn Fn() + Sync))
        -> Result<Arc<Volume>, control::Error> {
        send(control::connect::connect_reporting(context, config, limits, on_progress)).await
    }
    async fn connect_with(context: &Context, config: ClientConfig, limits: TransferLimits)
        -> Result<Arc<Volume>, control::Error> {
        send(control::connect::connect_with(context, config, limits)).await
    }
    async fn primary(deployment: &Deployment, volume: &VolumeSpec, patience: Duration) -> Result<String, control::Error> {
        send(control::connect::primary(deployment, volume, patience)).await
    }
    fn without_key(config: ClientConfig) -> ClientConfig { control::connect::without_key(config) }
};

// farshore_control::deployment

const _: &str = control::deployment::DEFAULT_TOPOLOGY;

// farshore_control::deployment::dir

implements!(DirectoryLock: Send + Sync + Debug);

const _: &str = control::deployment::dir::DEFAULT_DIR;
