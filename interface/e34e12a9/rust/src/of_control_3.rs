//! The items of `farshore-control`, part 3 of 3.

use crate::names::*;

// farshore_control::plan

open_enum!(Comparison { Plan(control::plan::Plan), NoDeployment { why: String } });
implements!(Comparison: Send + Sync + Debug);

open_enum!(control::plan::Step {
    AddRegion { region: String }, AddMirror { region: String }, AddCluster { region: String }, RemoveCluster { region: String },
    SetBucketOptions { region: String, to: String }, ReplaceBucket { region: String, from: String, to: String },
    SetWorkers { region: String, from: Vec<String> }, SetTrashDays { days: u32 }, SetCompression { compression: String },
    AddNode { region: String, node: String }, AddStandby { region: String, node: String },
    RemoveNode { region: String, node: String }, MoveBackup { region: String }, RestartNodes { settings: Vec<String> },
    AddVolume { volume: String }, RestartConsole, RemoveRegion { region: String },
});
implements!(control::plan::Step: Send + Sync + Clone + Debug + Display + Eq + Serialize);
const _: () = {
    fn region(it: &control::plan::Step) -> Option<&str> { control::plan::Step::region(it) }
    fn copies_everything(it: &control::plan::Step) -> bool { control::plan::Step::copies_everything(it) }
};

sealed_struct!(Cost {
    blocks: u64, bytes: u64, requests: u64, seconds: f64, requests_per_second: NonZeroU32, is_compressed: bool,
});
implements!(Cost: Send + Sync + Copy + Debug + PartialEq + Serialize);

sealed_struct!(control::plan::Plan { primary: String, steps: Vec<Planned>, interrupted: bool, clients: Vec<String> });
implements!(control::plan::Plan: Send + Sync + Debug + Display + Serialize);

open_struct!(PlanOptions { lost: Vec<String>, rates: Rates });
implements!(PlanOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Planned { step: control::plan::Step, cost: Option<Cost> });
implements!(Planned: Send + Sync + Debug + Serialize);

sealed_struct!(control::plan::Preview { steps: Vec<Planned> });
implements!(control::plan::Preview: Send + Sync + Debug + Display + Serialize);

open_struct!(Rates { bytes_per_second: u64, requests_per_second: NonZeroU32 });
implements!(Rates: Send + Sync + Copy + Debug + Default + Eq);

// farshore_control::progress

sealed_enum!(Event<'static> {
    Note(&'static str), Waiting { what: &'static str, why: &'static str }, Done(&'static str), Task(&'static TaskState),
    TaskEnded(u64),
});
implements!(Event<'static>: Send + Sync + Copy + Debug + Eq);

open_enum!(Unit { Steps, Bytes, Nothing });
implements!(Unit: Send + Sync + Copy + Debug + Eq);

implements!(Task: Send + Sync);
const _: () = {
    fn set_total(it: &Task, total: u64) { Task::set_total(it, total) }
    fn advance(it: &Task, by: u64) { Task::advance(it, by) }
    fn set_position(it: &Task, done: u64) { Task::set_position(it, done) }
    fn set_message(it: &Task, message: &str) { Task::set_message(it, message) }
    fn message(it: &Task) -> String { Task::message(it) }
};

sealed_struct!(TaskState { id: u64, what: String, unit: Unit, done: u64, total: Option<u64>, message: String });
implements!(TaskState: Send + Sync + Clone + Debug + Eq);

// farshore_control::quotas

open_enum!(QuotaSubject { Path(String), User(u32), Group(u32) });
implements!(QuotaSubject: Send + Sync + Clone + Debug + Eq);

sealed_struct!(control::quotas::Summary {
    bytes: u64, inodes: u64, files: Option<u64>, directories: Option<u64>, is_walked: bool,
});
implements!(control::quotas::Summary: Send + Sync + Copy + Debug + Eq + Serialize);

const _: () = {
    async fn summary(volume: &Volume, top: &Attr) -> Result<control::quotas::Summary, FsError> {
        send(control::quotas::summary(volume, top)).await
    }
};

// farshore_control::regions

open_enum!(RegionEdit {
    AddMirror { nodes: Vec<(String, String)>, bucket: BucketOptions, rpo_metadata: Option<String> },
    RemoveMirror { keep_bucket: bool, destroyed: bool }, AddTarget { bucket: BucketOptions, workers_from: Vec<String> },
    RemoveTarget { hand_to: Option<String> },
});
implements!(RegionEdit: Send + Sync + Clone + Debug);

open_struct!(BucketOptions {
    url: Option<String>, credentials: Option<(String, String)>, listen: Option<String>, rpo_data: Option<String>,
});
implements!(BucketOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Mirror {
    region: String, role: RegionRole, cluster: Option<ClusterId>, nodes: Vec<String>, bucket: String, entries_behind: Option<u64>,
    blocks_behind: Option<u64>,
});
implements!(Mirror: Send + Sync + Debug + Serialize);

sealed_struct!(Mirrors { mirrors: Vec<Mirror>, outage: Option<String> });
implements!(Mirrors: Send + Sync + Debug);

open_struct!(RegionRequest { volume: Option<String>, region: String, edit: RegionEdit, wait: bool, preflight: Preflight });
implements!(RegionRequest: Send + Sync + Clone + Debug);

// farshore_control::replication

sealed_enum!(Steering {
    Pause(Terms), Resume, Limit { bytes_per_second: Option<u64>, terms: Terms }, Retry { reason: Option<String> },
    WriteOff { path: Vec<u8>, undo: bool, reason: String, by: String },
});
implements!(Steering: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn limit(context: &Context, bandwidth: &str, terms: Terms) -> Result<Steering, control::Error> {
        Steering::limit(context, bandwidth, terms)
    }
};

sealed_struct!(Steered { region: String, done: bool, error: Option<String>, blocks: Option<u64> });
implements!(Steered: Send + Sync + Clone + Debug + Display + Eq + Serialize);

open_struct!(Terms { length: Duration, reason: String, by: String });
implements!(Terms: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn parse(length: Option<&str>, reason: String, by: String) -> Result<Terms, control::Error> {
        Terms::parse(length, reason, by)
    }
};

const _: () = {
    fn parse_rate(context: &Context, option: &str, text: &str) -> Result<u64, control::Error> {
        control::replication::parse_rate(context, option, text)
    }
};

// farshore_control::snapshots

sealed_struct!(ScheduleInfo { name: String, path: String, every_seconds: u64, keep: u32, failure: Option<String> });
implements!(ScheduleInfo: Send + Sync + Clone + Debug + Serialize);

sealed_struct!(SnapshotInfo {
    name: String, path: String, location: String, index: u64, taken: String, state: &'static str, schedule: Option<String>,
    inodes: u64, bytes: u64,
});
implements!(SnapshotInfo: Send + Sync + Clone + Debug + Serialize);

sealed_struct!(SnapshotList { snapshots: Vec<SnapshotInfo>, schedules: Vec<ScheduleInfo> });
implements!(SnapshotList: Send + Sync + Clone + Debug + Serialize);

open_struct!(SnapshotRestore { name: String, path: Option<String>, to: Option<String>, replace: bool });
implements!(SnapshotRestore: Send + Sync + Clone + Debug + Default);

sealed_struct!(SnapshotRestored { path: String, replaced: Option<String>, inodes: u64, bytes: u64 });
implements!(SnapshotRestored: Send + Sync + Clone + Debug + Serialize);

// farshore_control::supervisor

open_enum!(Process { Node(String), Bucket(String), Console });
implements!(Process: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn name(it: &Process) -> String { Process::name(it) }
};

#[derive(Debug)]
struct OwnSupervisor;
impl Supervisor for OwnSupervisor {
    fn runs(&self, _: &Directory, _: &Process) -> bool { any() }
    fn is_called_by_console(&self, _: &Directory) -> bool { any() }
    fn check_addresses(&self, _: &Directory, _: &Topology, _: &[String]) -> Result<(), control::Error> { any() }
    fn start<'a>(&'a self, _: &'a Deployment, _: &'a [Process]) -> futures::future::BoxFuture<'a, Result<(), control::Error>> {
        any()
    }
    fn stop<'a>(&'a self, _: &'a Directory, _: &'a Process) -> futures::future::BoxFuture<'a, Result<(), control::Error>> {
        any()
    }
    fn await_end<'a>(&'a self, _: &'a Directory, _: &'a Process, _: Duration) -> futures::future::BoxFuture<'a, bool> { any() }
}
const _: () = {
    fn runs(it: &dyn Supervisor, dir: &Directory, process: &Process) -> bool { <dyn Supervisor>::runs(it, dir, process) }
    fn is_called_by_console(it: &dyn Supervisor, dir: &Directory) -> bool { <dyn Supervisor>::is_called_by_console(it, dir) }
    fn check_addresses(it: &dyn Supervisor, dir: &Directory, topology: &Topology, names: &[String])
        -> Result<(), control::Error> {
        <dyn Supervisor>::check_addresses(it, dir, topology, names)
    }
    fn start<'a>(it: &'a dyn Supervisor, deployment: &'a Deployment, processes: &'a [Process])
        -> futures::future::BoxFuture<'a, Result<(), control::Error>> {
        <dyn Supervisor>::start(it, deployment, processes)
    }
    fn stop<'a>(it: &'a dyn Supervisor, dir: &'a Directory, process: &'a Process)
        -> futures::future::BoxFuture<'a, Result<(), control::Error>> {
        <dyn Supervisor>::stop(it, dir, process)
    }
    fn await_end<'a>(it: &'a dyn Supervisor, dir: &'a Directory, process: &'a Process, within: Duration)
        -> futures::future::BoxFuture<'a, bool> {
        <dyn Supervisor>::await_end(it, dir, process, within)
    }
};

// farshore_control::token

open_struct!(CertificateFiles { certificate: PathBuf, key: PathBuf });
implements!(CertificateFiles: Send + Sync + Clone + Debug);

sealed_struct!(TokenChange { token: TokenInfo, unconfirmed: Vec<String> });
implements!(TokenChange: Send + Sync + Clone + Debug);

sealed_struct!(TokenInfo {
    id: String, name: String, access: Access, operator: bool, subdir: String, from: Vec<String>, background_jobs: bool,
    expires: Option<String>, expired: bool,
});
implements!(TokenInfo: Send + Sync + Clone + Debug + Serialize);

sealed_struct!(TokenList { tokens: Vec<TokenInfo>, age_seconds: Option<f64> });
implements!(TokenList: Send + Sync + Clone + Debug + Serialize);

sealed_struct!(TokenOptions {
    volume: String, access: Access, out: PathBuf, is_operator: bool, subdir: String, from: Vec<String>, expires: Option<Duration>,
    background_jobs: bool, name: Option<String>, credentials: Vec<(String, objects::Credentials)>,
    certificate: Option<CertificateFiles>,
});
implements!(TokenOptions: Send + Sync + Clone + Debug);
const _: () = {
    fn new(volume: impl Into<String>, access: Access, out: impl Into<PathBuf>) -> TokenOptions {
        TokenOptions::new(volume, access, out)
    }
};

// farshore_control::trash

open_struct!(TrashFilter { volume: Option<String>, path: Vec<u8>, since_us: u64 });
implements!(TrashFilter: Send + Sync + Clone + Debug + Default);

sealed_struct!(TrashList { trash_days: u32, count: u64, bytes: u64, entries: Vec<Trashed> });
implements!(TrashList: Send + Sync + Clone + Debug + Default + Serialize);

sealed_struct!(TrashRestored { restored: u64, older: u64, failed: u64, failures: Vec<String> });
implements!(TrashRestored: Send + Sync + Clone + Debug + Default + Serialize);

sealed_struct!(Trashed { path: Option<String>, in_trash: String, is_directory: bool, bytes: u64, uid: u32, removed: String });
implements!(Trashed: Send + Sync + Clone + Debug + Serialize);

// farshore_control::upgrade

sealed_struct!(Requirement { volume: String, feature: String, required: bool, shut_out: Vec<SessionView> });
implements!(Requirement: Send + Sync + Debug + Serialize);

sealed_struct!(Upgrade {
    volume: String, from: u32, to: u32, raised: bool, changes: Vec<&'static str>, old_nodes: Vec<String>,
    old_clients: Vec<SessionView>,
});
implements!(Upgrade: Send + Sync + Debug + Serialize);
const _: () = {
    fn consequences(it: &Upgrade) -> String { Upgrade::consequences(it) }
    fn check(it: &Upgrade) -> Result<(), control::Error> { Upgrade::check(it) }
};

// farshore_control::volumes

open_struct!(BlockOptions { compression: Compression, encryption_key: Option<PathBuf> });
implements!(BlockOptions: Send + Sync + Clone + Debug + Default);
const _: () = {
    fn declared(it: &BlockOptions, topology: &Topology, volume: &str) -> Result<Topology, control::Error> {
        BlockOptions::declared(it, topology, volume)
    }
};

open_struct!(DestroyOptions { volume: String, confirm: String, force: bool });
implements!(DestroyOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Destroyed { volume: String, objects: u64 });
implements!(Destroyed: Send + Sync + Debug + Display + Serialize);

open_struct!(NewVolume { name: String, primary: Option<String>, mirrors: Vec<String>, preflight: Preflight });
implements!(NewVolume: Send + Sync + Clone + Debug + Default);

open_struct!(Storage { kind: Option<String>, bucket: String, keys: Option<(String, String)> });
implements!(Storage: Send + Sync + Clone + Default);
const _: () = {
    fn url(it: &Storage) -> Result<BucketUrl, control::Error> { Storage::url(it) }
    fn topology(it: &Storage, volume: &str, region: &str, origin: &Path) -> Result<Topology, control::Error> {
        Storage::topology(it, volume, region, origin)
    }
    fn write(it: &Storage, topology: &Topology) -> Result<(), control::Error> { Storage::write(it, topology) }
};

// farshore_control::wait

sealed_struct!(Expired { why: String });
implements!(Expired: Send + Sync + Debug + Display);

implements!(Wait: Send + Sync);
const _: () = {
    fn quiet(it: Wait) -> Wait { Wait::quiet(it) }
    async fn attempt<T>(it: &Wait, request: impl Future<Output = T>) -> Result<T, Expired> {
        Wait::attempt::<T>(it, request).await
    }
    async fn attempt_is_send<T: Send>(it: &Wait, request: impl Future<Output = T> + Send) -> Result<T, Expired> {
        send(Wait::attempt::<T>(it, request)).await
    }
    async fn pause(it: &Wait, why: impl Display, length: Duration) -> Result<(), Expired> { Wait::pause(it, why, length).await }
    async fn pause_is_send(it: &Wait, why: impl Display + Send, length: Duration) -> Result<(), Expired> {
        send(Wait::pause(it, why, length)).await
    }
    async fn retry<T, F: Future<Output = Result<T, AdminError>>>(it: &Wait, ask: impl Fn() -> F) -> Result<T, AdminError> {
        Wait::retry::<T, F>(it, ask).await
    }
    async fn retry_is_send<T: Send, F: Future<Output = Result<T, AdminError>> + Send>(it: &Wait, ask: impl Fn() -> F + Send)
        -> Result<T, AdminError> {
        send(Wait::retry::<T, F>(it, ask)).await
    }
    async fn noting<T>(it: &Wait, work: impl Future<Output = T>) -> T { Wait::noting::<T>(it, work).await }
    async fn noting_is_send<T: Send>(it: &Wait, work: impl Future<Output = T> + Send) -> T {
        send(Wait::noting::<T>(it, work)).await
    }
    fn set_reason(it: &Wait, why: impl Display) { Wait::set_reason(it, why) }
    fn expired(it: &Wait) -> Expired { Wait::expired(it) }
};
