//! The items of `farshore-control`, part 2 of 3.

use crate::names::*;

// farshore_control::deployment::record

sealed_struct!(control::deployment::record::Record {
    name: String, id: String, volumes: BTreeMap<String, VolumeIds>, topology: String,
});
implements!(control::deployment::record::Record: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn is_of_first_release(it: &control::deployment::record::Record) -> bool {
        control::deployment::record::Record::is_of_first_release(it)
    }
    fn needs_conversion(it: &control::deployment::record::Record, dir: &Directory) -> bool {
        control::deployment::record::Record::needs_conversion(it, dir)
    }
    fn convert(it: &mut control::deployment::record::Record, topology: &Topology) {
        control::deployment::record::Record::convert(it, topology)
    }
    fn on_hosts(it: control::deployment::record::Record) -> control::deployment::record::Record {
        control::deployment::record::Record::on_hosts(it)
    }
    fn of_volume(applied: &Topology, volume: &VolumeRecord, known: Option<control::deployment::record::Record>)
        -> control::deployment::record::Record {
        control::deployment::record::Record::of_volume(applied, volume, known)
    }
    fn take_clusters(it: &mut control::deployment::record::Record, volume: &VolumeRecord) {
        control::deployment::record::Record::take_clusters(it, volume)
    }
    fn has_hosts(it: &control::deployment::record::Record) -> bool { control::deployment::record::Record::has_hosts(it) }
    fn was_founded(it: &control::deployment::record::Record) -> bool { control::deployment::record::Record::was_founded(it) }
    fn cluster_of(it: &control::deployment::record::Record, region: &str) -> Option<ClusterId> {
        control::deployment::record::Record::cluster_of(it, region)
    }
    fn add_volumes(it: &mut control::deployment::record::Record, topology: &Topology, draw: impl FnMut() -> Uuid) {
        control::deployment::record::Record::add_volumes(it, topology, draw)
    }
    fn is_new_in(it: &control::deployment::record::Record, volume: &str, region: &str) -> bool {
        control::deployment::record::Record::is_new_in(it, volume, region)
    }
    fn set_new_in(it: &mut control::deployment::record::Record, volume: &str, region: &str) {
        control::deployment::record::Record::set_new_in(it, volume, region)
    }
    fn set_bootstrapped(it: &mut control::deployment::record::Record, volume: &str, region: &str) -> bool {
        control::deployment::record::Record::set_bootstrapped(it, volume, region)
    }
    fn take_volume(it: &mut control::deployment::record::Record, volume: &VolumeRecord) {
        control::deployment::record::Record::take_volume(it, volume)
    }
    fn keep_volume(it: &mut control::deployment::record::Record, earlier: &control::deployment::record::Record, name: &str) {
        control::deployment::record::Record::keep_volume(it, earlier, name)
    }
    fn keep_bucket_of(it: &mut control::deployment::record::Record, volume: &str, region: &str, bucket: Uuid) {
        control::deployment::record::Record::keep_bucket_of(it, volume, region, bucket)
    }
    fn forget_volume(it: &mut control::deployment::record::Record, volume: &str) {
        control::deployment::record::Record::forget_volume(it, volume)
    }
    fn draw(topology: &Topology, draw: impl FnMut() -> Uuid) -> control::deployment::record::Record {
        control::deployment::record::Record::draw(topology, draw)
    }
    fn number(it: &control::deployment::record::Record, topology: &mut Topology) {
        control::deployment::record::Record::number(it, topology)
    }
    fn running(it: &control::deployment::record::Record, dir: &Directory) -> Result<Topology, control::Error> {
        control::deployment::record::Record::running(it, dir)
    }
    fn declared(it: &control::deployment::record::Record, dir: &Directory) -> Result<Topology, control::Error> {
        control::deployment::record::Record::declared(it, dir)
    }
    fn topologies(it: &control::deployment::record::Record, dir: &Directory) -> Vec<Topology> {
        control::deployment::record::Record::topologies(it, dir)
    }
    fn begin_change(it: &mut control::deployment::record::Record, topology: &Topology, replaced: &[(&str, Uuid)],
        draw: impl FnMut() -> Uuid) {
        control::deployment::record::Record::begin_change(it, topology, replaced, draw)
    }
    fn keep_bucket(it: &mut control::deployment::record::Record, region: &str, bucket: Uuid) {
        control::deployment::record::Record::keep_bucket(it, region, bucket)
    }
    fn set_cluster(it: &mut control::deployment::record::Record, region: &str, cluster: ClusterId) {
        control::deployment::record::Record::set_cluster(it, region, cluster)
    }
    fn clusters(it: &control::deployment::record::Record) -> Vec<(String, ClusterId)> {
        control::deployment::record::Record::clusters(it)
    }
    fn forget_cluster(it: &mut control::deployment::record::Record, region: &str) {
        control::deployment::record::Record::forget_cluster(it, region)
    }
    fn is_marked(it: &control::deployment::record::Record, region: &RegionSpec) -> bool {
        control::deployment::record::Record::is_marked(it, region)
    }
    fn set_marked(it: &mut control::deployment::record::Record, region: &RegionSpec) {
        control::deployment::record::Record::set_marked(it, region)
    }
    fn end_change(it: &mut control::deployment::record::Record) { control::deployment::record::Record::end_change(it) }
    fn is_changing(it: &control::deployment::record::Record) -> bool { control::deployment::record::Record::is_changing(it) }
    fn is_founded(it: &control::deployment::record::Record, region: &str) -> bool {
        control::deployment::record::Record::is_founded(it, region)
    }
    fn found(it: &mut control::deployment::record::Record, regions: &[&RegionSpec]) -> bool {
        control::deployment::record::Record::found(it, regions)
    }
    fn declare(it: &mut control::deployment::record::Record, topology: &Topology) {
        control::deployment::record::Record::declare(it, topology)
    }
    fn ids<'s>(it: &'s control::deployment::record::Record, volume: &str) -> Option<(Uuid, BTreeMap<&'s str, Uuid>)> {
        control::deployment::record::Record::ids(it, volume)
    }
    fn to_json(it: &control::deployment::record::Record) -> String { control::deployment::record::Record::to_json(it) }
    fn from_json(text: &str) -> Result<control::deployment::record::Record, String> {
        control::deployment::record::Record::from_json(text)
    }
    fn load(dir: &Directory) -> Result<Option<control::deployment::record::Record>, control::Error> {
        control::deployment::record::Record::load(dir)
    }
    fn load_any(dir: &Directory) -> Result<Option<control::deployment::record::Record>, control::Error> {
        control::deployment::record::Record::load_any(dir)
    }
    fn save(it: &control::deployment::record::Record, dir: &Directory) -> Result<(), control::Error> {
        control::deployment::record::Record::save(it, dir)
    }
    fn check_name(it: &control::deployment::record::Record, dir: &Directory, topology: &Topology) -> Result<(), control::Error> {
        control::deployment::record::Record::check_name(it, dir, topology)
    }
};

sealed_struct!(VolumeIds { uuid: String, buckets: BTreeMap<String, String> });
implements!(VolumeIds: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);

// farshore_control::deployment::steps

open_struct!(Present<'static> {
    topology: &'static Topology, volume: &'static VolumeRecord, primary: &'static str, unfounded: &'static [String],
    retired: &'static [String], lost: &'static [String],
});
implements!(Present<'static>: Send + Sync + Copy);

const _: () = {
    fn is_at(record: &RegionRecord, url: &BucketUrl) -> bool { control::deployment::steps::is_at(record, url) }
    fn relied_on<'a>(steps: &'a [control::plan::Step], primary: &'a str) -> BTreeSet<&'a str> {
        control::deployment::steps::relied_on(steps, primary)
    }
    fn steps(present: Present<'_>, declared: &Topology) -> Result<Vec<control::plan::Step>, control::Error> {
        control::deployment::steps::steps(present, declared)
    }
};

// farshore_control::doctor

open_enum!(Preflight { Run, Skip });
implements!(Preflight: Send + Sync + Copy + Debug + Default + Eq);
const _: () = {
    async fn run(it: Preflight, deployment: &Deployment, regions: &[&RegionSpec], fresh: &[&str]) -> Result<(), control::Error> {
        send(Preflight::run(it, deployment, regions, fresh)).await
    }
};

sealed_struct!(Diagnosis { findings: Vec<SourcedFinding>, passed: bool });
implements!(Diagnosis: Send + Sync + Clone + Debug + Serialize);

open_struct!(DoctorOptions { bucket: Option<String> });
implements!(DoctorOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Report { findings: Vec<Finding> });
implements!(Report: Send + Sync);
const _: () = {
    fn about(subject: String) -> Report { Report::about(subject) }
    fn add(it: &mut Report, check: &str, severity: Severity, found: impl ToString, fix: &str) {
        Report::add(it, check, severity, found, fix)
    }
};

sealed_struct!(SourcedFinding { from: String, finding: Finding });
implements!(SourcedFinding: Send + Sync + Clone + Debug + Serialize);

const _: () = {
    fn new_probe(volume: &str) -> String { control::doctor::new_probe(volume) }
};

// farshore_control::doctor::bucket

const _: &str = control::doctor::bucket::KEYS;
const _: () = {
    async fn examine(deployment: &Deployment, record: Option<&control::deployment::record::Record>, region: &RegionSpec,
        is_in_use: bool) -> Vec<Finding> {
        send(control::doctor::bucket::examine(deployment, record, region, is_in_use)).await
    }
    async fn examine_witness(deployment: &Deployment, spec: &BucketSpec) -> Vec<Finding> {
        send(control::doctor::bucket::examine_witness(deployment, spec)).await
    }
};

// farshore_control::doctor::machine

const _: () = {
    fn disk(directory: &Path) -> Vec<Finding> { control::doctor::machine::disk(directory) }
    async fn node(client: &AdminClient, node: &NodeSpec) -> Vec<Finding> {
        send(control::doctor::machine::node(client, node)).await
    }
    fn space(directory: &Path) -> Report { control::doctor::machine::space(directory) }
};

// farshore_control::doctor::volume

const _: () = {
    async fn examine(deployment: &Deployment, running: &Topology) -> Result<Vec<Finding>, control::Error> {
        send(control::doctor::volume::examine(deployment, running)).await
    }
};

// farshore_control::handover

open_enum!(control::handover::Exported { No, Yes, Doubtful });
implements!(control::handover::Exported: Send + Sync + Copy + Debug + Eq);

sealed_enum!(Line<'static> {
    Summary(control::handover::Summary),
    Operation { epoch: u64, region: String, index: LogIndex, time: String, host: &'static str, session: String,
        sequence: Sequence, status: &'static str, operation: String, inode: Option<Ino>, path: Option<String>, to: Option<String>,
        ranges: &'static [ByteRange] },
    Absent(&'static Gaps), Change(control::handover::Change),
});
implements!(Line<'static>: Send + Sync + Debug + Serialize);

sealed_struct!(control::handover::Change { epoch: u64, index: LogIndex, time: String, action: String, detail: String });
implements!(control::handover::Change: Send + Sync + Debug + Serialize + From<&'static LostChange>);

sealed_struct!(Choice {
    possible: bool, why_not: Option<String>, index: Option<LogIndex>, operations_lost: Option<u64>, bytes_lost: Option<u64>,
    lost_at_least: bool, unread_entries_at_least: u64, absent: Option<Vec<Gaps>>,
    changes_undone: Option<Vec<control::handover::Change>>,
});
implements!(Choice: Send + Sync + Debug + Serialize);

open_struct!(DismissOptions { volume: Option<String>, force: bool });
implements!(DismissOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Dismissal { volume: String, changed: bool, manifest: control::handover::Summary });
implements!(Dismissal: Send + Sync + Debug + Display + Serialize);

sealed_struct!(control::handover::Export { losses: Losses, exported: control::handover::Exported });
implements!(control::handover::Export: Send + Sync + Debug);

sealed_struct!(Failback {
    volume: String, to: String, epoch: u64, dry_run: bool, common_index: LogIndex, entries_undone: u64,
    bytes_diverged: Option<u64>, bytes_moved: u64, blocks_repaired: u64, manifest: control::handover::Summary,
    switchover: Option<Switchover>,
});
implements!(Failback: Send + Sync + Debug + Display + Serialize);

open_struct!(FailbackOptions {
    volume: Option<String>, to: String, dry_run: bool, stay_mirror: bool, outputs: Outputs, timeout: Duration,
});
implements!(FailbackOptions: Send + Sync + Clone + Debug);
const _: () = {
    fn new(to: impl Into<String>) -> FailbackOptions { FailbackOptions::new(to) }
};

sealed_struct!(FailedVolume { volume: String, error: String });
implements!(FailedVolume: Send + Sync + Debug + Serialize);

sealed_struct!(control::handover::Failover {
    volume: String, from: String, to: String, epoch: u64, at: At, changed: bool, seconds: f64, absent: Option<Vec<Gaps>>,
    manifest: control::handover::Summary, journals: Option<Vec<JournalView>>,
});
implements!(control::handover::Failover: Send + Sync + Debug + Display + Serialize);

open_struct!(FailoverOptions {
    volume: Option<String>, to: String, at: Option<At>, confirm_dead: Vec<String>, accept_divergence: bool, force: bool,
    patience: Duration, outputs: Outputs,
});
implements!(FailoverOptions: Send + Sync + Clone + Debug);
const _: () = {
    fn new(to: impl Into<String>) -> FailoverOptions { FailoverOptions::new(to) }
};

sealed_struct!(FailoverPreview {
    volume: String, from: String, to: String, dry_run: bool, old_primary: &'static str, knowledge_age_seconds: Option<f64>,
    mounts: Vec<Mount>, journals: Option<Vec<JournalView>>, metadata: Choice, data: Choice,
});
implements!(FailoverPreview: Send + Sync + Debug + Display + Serialize);

sealed_struct!(Failovers {
    to: String, moved: Vec<control::handover::Failover>, previews: Vec<FailoverPreview>, untouched: Vec<String>,
    failed: Vec<FailedVolume>,
});
implements!(Failovers: Send + Sync + Debug + Display + Serialize);

sealed_struct!(Fence { region: String, role: Role, knows_epoch: bool });
implements!(Fence: Send + Sync + Debug + Display + Serialize);

open_struct!(FenceOptions { volume: Option<String>, region: String, dry_run: bool });
implements!(FenceOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Gaps { path: Option<String>, inode: Ino, bytes: u64, ranges: Vec<ByteRange> });
implements!(Gaps: Send + Sync + Clone + Debug + Default + Serialize);

sealed_struct!(Losses { is_open: bool, absent: Option<Vec<Gaps>> });
implements!(Losses: Send + Sync + Debug + Display);
const _: () = {
    fn summary(it: &Losses) -> control::handover::Summary { Losses::summary(it) }
    fn operations(it: &Losses) -> impl Iterator<Item = Line<'_>> { send(Losses::operations(it)) }
    fn changes(it: &Losses) -> Vec<control::handover::Change> { Losses::changes(it) }
    fn lines(it: &Losses) -> impl Iterator<Item = Line<'_>> { send(Losses::lines(it)) }
    fn operations_table(it: &Losses) -> String { Losses::operations_table(it) }
    fn changes_table(it: &Losses) -> String { Losses::changes_table(it) }
    fn absent_table(it: &Losses) -> String { Losses::absent_table(it) }
    fn advice(it: &Losses, exported: control::handover::Exported) -> String { Losses::advice(it, exported) }
};

open_struct!(ManifestOptions { volume: Option<String>, epoch: Option<u64> });
implements!(ManifestOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Mount { host: String, mount: String, region: String, in_contact: bool });
implements!(Mount: Send + Sync + Debug + Serialize);

open_struct!(Outputs { manifest: Option<PathBuf>, export: Option<PathBuf> });
implements!(Outputs: Send + Sync + Clone + Debug + Default);

sealed_struct!(control::handover::Summary {
    complete: bool, operations: usize, acknowledged: usize, in_doubt: usize, bytes: u64, unread_entries_at_least: u64,
    unread_regions: Vec<String>, control_changes: usize,
});
implements!(control::handover::Summary: Send + Sync + Debug + Serialize);

sealed_struct!(Switchover {
    volume: String, from: String, to: String, epoch: u64, dry_run: bool, changed: bool, ready: bool, waits_for: Option<String>,
    attempts: u32, stall_seconds: Option<f64>, skipped: Option<Vec<Gaps>>, mounts: Vec<Mount>, journals: Option<Vec<JournalView>>,
});
implements!(Switchover: Send + Sync + Debug + Default + Display + Serialize);

open_struct!(SwitchoverOptions { volume: Option<String>, to: String, dry_run: bool, allow_behind: bool, timeout: Duration });
implements!(SwitchoverOptions: Send + Sync + Clone + Debug);
const _: () = {
    fn new(to: impl Into<String>) -> SwitchoverOptions { SwitchoverOptions::new(to) }
};

// farshore_control::heal

implements!(Heal: Send + Sync);
const _: () = {
    async fn run(it: &mut Heal, dry_run: bool) -> Healed { send(Heal::run(it, dry_run)).await }
    async fn stop_workers(it: &mut Heal, within: Duration) { send(Heal::stop_workers(it, within)).await }
};

open_struct!(Healed { volume: String, regions: Vec<FullSyncView>, errors: Vec<control::Error> });
implements!(Healed: Send + Sync + Debug);
const _: () = {
    fn is_whole(it: &Healed) -> bool { Healed::is_whole(it) }
};

const _: () = {
    fn unrepaired(report: &FullSyncView) -> u64 { control::heal::unrepaired(report) }
};

// farshore_control::keys

sealed_struct!(Keys { fingerprints: Vec<String>, behind: Vec<String> });
implements!(Keys: Send + Sync + Clone + Debug + Eq + Serialize);

const _: &str = control::keys::KEY_VARIABLE;

// farshore_control::members

sealed_struct!(Ahead { name: String, entries: u64 });
implements!(Ahead: Send + Sync + Debug + Serialize);

sealed_struct!(MembersChanged { region: String, added: Option<String>, removed: Option<String>, members: MembersView });
implements!(MembersChanged: Send + Sync + Debug + Display + Serialize);

open_struct!(RecoverOptions { node: String, dry_run: bool, confirm_dead: Vec<String>, force: bool });
implements!(RecoverOptions: Send + Sync + Clone + Debug + Default);

sealed_struct!(Recovery {
    volume: String, region: String, node: String, dry_run: bool, changed: bool, epoch: u64, last_index: LogIndex,
    last_time: String, removed: Vec<String>, silent: Vec<String>, ahead: Vec<Ahead>, was_recovered: bool,
});
implements!(Recovery: Send + Sync + Debug + Serialize);

sealed_struct!(Restarted { name: String, seconds: f64 });
implements!(Restarted: Send + Sync + Debug + Display + Serialize);

sealed_struct!(Restarts { restarted: Vec<Restarted> });
implements!(Restarts: Send + Sync + Debug + Serialize);

// farshore_control::observe

open_enum!(RegionReplication {
    Known(Box<ReplicationView>), Unknown { region: String, state: &'static str, figures: Option<u64>, error: String },
});
implements!(RegionReplication: Send + Sync + Clone + Debug + PartialEq + Serialize);
const _: () = {
    fn known(it: &RegionReplication) -> Option<&ReplicationView> { RegionReplication::known(it) }
    fn region(it: &RegionReplication) -> &str { RegionReplication::region(it) }
};

open_struct!(LagAnswer { region: String, view: LagView, age: Duration });
implements!(LagAnswer: Send + Sync + Clone + Debug);

open_struct!(control::observe::Member { name: String, address: String });
implements!(control::observe::Member: Send + Sync + Clone + Debug + Eq);

implements!(Observer: Send + Sync + Debug);
const _: () = {
    async fn node_log(it: &Observer, name: &str, lines: u32) -> Result<NodeLog, control::Error> {
        send(Observer::node_log(it, name, lines)).await
    }
    fn new(identity: Identity, topology: Topology, volume: impl Into<String>) -> Observer {
        Observer::new(identity, topology, volume)
    }
    fn with_topology(it: &Observer, topology: Topology) -> Observer { Observer::with_topology(it, topology) }
    fn topology(it: &Observer) -> &Topology { Observer::topology(it) }
    fn volume(it: &Observer) -> &str { Observer::volume(it) }
    async fn poll_lag(it: &Observer) -> LagView { send(Observer::poll_lag(it)).await }
    async fn ask_lag(it: &Observer, region: &RegionSpec) -> Result<LagView, Outage> { send(Observer::ask_lag(it, region)).await }
    fn outage(it: &Observer, region: &str) -> Option<Outage> { Observer::outage(it, region) }
    fn record_lag(it: &Observer, region: &RegionSpec, answer: Result<LagView, Outage>, at: Instant) -> bool {
        Observer::record_lag(it, region, answer, at)
    }
    async fn ask(it: &Observer, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        send(Observer::ask(it, region, call)).await
    }
    async fn primary(it: &Observer) -> Result<&RegionSpec, AdminError> { send(Observer::primary(it)).await }
    fn lag(it: &Observer) -> LagView { Observer::lag(it) }
    fn heard_seconds(it: &Observer) -> Vec<(String, Option<f64>)> { Observer::heard_seconds(it) }
    async fn status(it: &Observer, pid_of: impl Fn(&str) -> Option<u32>) -> StatusView { Observer::status(it, pid_of).await }
    async fn status_is_send(it: &Observer, pid_of: impl Fn(&str) -> Option<u32> + Send) -> StatusView {
        send(Observer::status(it, pid_of)).await
    }
    async fn replication(it: &Observer, limit: u32) -> ReplicationStatus { send(Observer::replication(it, limit)).await }
    async fn replication_of(it: &Observer, region: &RegionSpec, keeper: &RegionSpec, limit: u32) -> RegionReplication {
        send(Observer::replication_of(it, region, keeper, limit)).await
    }
    async fn sessions(it: &Observer) -> Vec<(&RegionSpec, Result<Vec<SessionView>, AdminError>)> {
        send(Observer::sessions(it)).await
    }
    async fn ask_keeper(it: &Observer, region: &RegionSpec, call: impl Fn(Option<String>) -> AdminCall)
        -> Result<AdminAnswer, AdminError> {
        Observer::ask_keeper(it, region, call).await
    }
    async fn ask_keeper_is_send(it: &Observer, region: &RegionSpec, call: impl Fn(Option<String>) -> AdminCall + Send)
        -> Result<AdminAnswer, AdminError> {
        send(Observer::ask_keeper(it, region, call)).await
    }
    async fn probe(it: &Observer, region: &RegionSpec) -> RegionProbe { send(Observer::probe(it, region)).await }
};

open_struct!(RegionProbe {
    region: String, health: BTreeMap<String, Health>, errors: BTreeMap<String, String>, clock_offsets: BTreeMap<String, f64>,
    status: Option<ClusterStatus>, members: Option<Vec<control::observe::Member>>,
});
implements!(RegionProbe: Send + Sync + Clone + Debug + Default);

open_struct!(ReplicationStatus { volume: String, regions: Vec<RegionReplication> });
implements!(ReplicationStatus: Send + Sync + Clone + Debug + PartialEq + Serialize);

const _: Duration = control::observe::CALL_DEADLINE;
const _: f64 = control::observe::HEARD_SECONDS_MAX;
const _: () = {
    fn addresses(region: &RegionSpec) -> Vec<String> { control::observe::addresses(region) }
    fn bucket_health(region: &str, lines: &[RegionLag]) -> BucketHealth { control::observe::bucket_health(region, lines) }
    fn is_broken(verdicts: &[RegionVerdict]) -> bool { control::observe::is_broken(verdicts) }
    fn merge_lag(topology: &Topology, volume: &str, answers: &[LagAnswer], now_us: u64) -> LagView {
        control::observe::merge_lag(topology, volume, answers, now_us)
    }
    fn merge_status(topology: &Topology, probes: &[RegionProbe], lag: &LagView, pid_of: impl Fn(&str) -> Option<u32>, now_us: u64)
        -> StatusView {
        control::observe::merge_status(topology, probes, lag, pid_of, now_us)
    }
    fn overall(view: &LagView) -> Level { control::observe::overall(view) }
    async fn primary<'t>(client: &AdminClient, topology: &'t Topology, nodes: &[String]) -> Result<&'t RegionSpec, AdminError> {
        send(control::observe::primary(client, topology, nodes)).await
    }
    fn region_verdicts(topology: &Topology, view: &LagView) -> Vec<RegionVerdict> {
        control::observe::region_verdicts(topology, view)
    }
    fn unknown(region: &str, error: &dyn Display) -> RegionReplication { control::observe::unknown(region, error) }
    fn why_not_serving(view: &LagView) -> Option<String> { control::observe::why_not_serving(view) }
};
