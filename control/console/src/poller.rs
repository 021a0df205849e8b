//! Asks each cluster about every second, and records what is known each second. A cluster that hangs holds up neither the others nor
//! the record, and a disk that hangs holds up only the record.

use crate::events::{self, Event, EventFile, Events, KINDS, Observation, Recorder};
use crate::history::{Figures, History};
use crate::http::PidOf;
use crate::observe::{HEARD_SECONDS_MAX, Observer, RegionProbe, RegionReplication, merge_status, unknown};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{Locked, rfc3339};
use farshore_wire::parts::{Part, STOPPED_SECONDS};
use farshore_wire::view::{LagView, StatusView};
use farshore_wire::wall_us;
use futures::future::join_all;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const SECOND: Duration = Duration::from_secs(1);
/// The file whose modification time records the last poll.
const POLLED: &str = "polled";
/// Rates are means over this time, because a whole block is counted in one step.
const RATE_OVER: Duration = Duration::from_secs(5);
/// Seconds of points that wait for the disk. Further ones are dropped.
const UNWRITTEN_MAX: usize = 10;

/// When the console that has this directory last finished a poll, in microseconds since 1970; `None` if it never did.
pub fn last_poll_us(directory: &Path) -> Option<u64> {
    let modified = std::fs::metadata(directory.join(POLLED)).ok()?.modified().ok()?;
    Some(modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_micros() as u64)
}

/// The console's observations at one time, besides the lag.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    /// Microseconds since 1970; 0 before the first poll.
    pub polled_us: u64,
    /// Before the first poll: when the console started.
    pub started_us: u64,
    pub status: StatusView,
    pub replication: Vec<RegionReplication>,
    /// By region: the bytes a second that become owed, and that are copied.
    pub rates: BTreeMap<String, [Option<f64>; 2]>,
    pub event_counts: BTreeMap<&'static str, u64>,
    /// Why `history` or `webhook` does not work, if it does not.
    pub problems: BTreeMap<&'static str, Option<String>>,
}

impl Snapshot {
    pub fn age_seconds(&self) -> f64 {
        wall_us().saturating_sub(self.polled_us) as f64 / 1e6
    }
}

/// The last answers, each with its time.
#[derive(Default)]
struct Answers {
    probes: BTreeMap<String, (Instant, RegionProbe)>,
    ledgers: BTreeMap<String, (Instant, RegionReplication)>,
    /// By region: the ledger's totals of bytes owed and copied, for the last [`RATE_OVER`].
    totals: BTreeMap<String, VecDeque<(Instant, [u64; 2])>>,
}

impl Answers {
    fn take(&mut self, ledger: RegionReplication) {
        let (region, now) = (ledger.region().to_owned(), Instant::now());
        let totals = self.totals.entry(region.clone()).or_default();
        totals.extend(
            ledger.known().and_then(|view| view.ledger.as_ref()).map(|it| (now, [it.owed_bytes_total, it.copied_bytes_total])),
        );
        while totals.get(1).is_some_and(|(at, _)| at.elapsed() >= RATE_OVER) {
            totals.pop_front();
        }
        self.ledgers.insert(region, (now, ledger));
    }

    /// The rates of bytes owed and copied. A rate is also unknown if its total has fallen, as when a ledger is reset.
    fn rates(&self, region: &str) -> [Option<f64>; 2] {
        let ends = self.totals.get(region).and_then(|totals| totals.front().zip(totals.back()));
        let ends = ends.filter(|(first, last)| first.0 < last.0 && is_fresh(last.0));
        [0, 1].map(|at| {
            ends.and_then(|(first, last)| Some(last.1[at].checked_sub(first.1[at])? as f64 / (last.0 - first.0).as_secs_f64()))
        })
    }
}

fn is_fresh(at: Instant) -> bool {
    at.elapsed().as_secs_f64() <= HEARD_SECONDS_MAX
}

pub(crate) struct Poller {
    pub observer: Observer,
    pub directory: PathBuf,
    pub events: Mutex<Events>,
    pub problems: Mutex<BTreeMap<&'static str, Option<String>>>,
    pub pid_of: PidOf,
    answers: Mutex<Answers>,
    snapshot: Mutex<Arc<Snapshot>>,
    /// The event that says that the console has started, until it is recorded.
    start: Mutex<Option<Event>>,
}

/// The figures of each region at one second.
type Points = (u64, Vec<(String, Figures)>);

impl Poller {
    pub fn new(observer: Observer, directory: PathBuf, pid_of: PidOf) -> Poller {
        let mut start = started(last_poll_us(&directory));
        let earlier = events::read(&directory).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                start.text += &format!("; it cannot read its earlier events in {}: {error}", directory.display());
                start.level = farshore_wire::health::Level::Unknown;
            }
            vec![]
        });
        let (events, start) = (Events::of(earlier).into(), Some(start).into());
        let (problems, answers) = Default::default();
        let snapshot = Arc::new(Snapshot { started_us: wall_us(), ..Snapshot::default() }).into();
        Poller { observer, directory, events, problems, pid_of, answers, snapshot, start }
    }

    /// The poller that goes on after this one has ended, with a changed topology.
    pub fn with_topology(&self, topology: Topology) -> Poller {
        Poller {
            observer: self.observer.with_topology(topology),
            directory: self.directory.clone(),
            events: self.events.locked().clone().into(),
            problems: self.problems.locked().clone().into(),
            pid_of: self.pid_of.clone(),
            answers: Mutex::default(),
            snapshot: self.snapshot().into(),
            start: self.start.locked().take().into(),
        }
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.locked().clone()
    }

    /// Never ends.
    pub async fn run(&self) {
        let (points, unwritten) = mpsc::channel(UNWRITTEN_MAX);
        let clusters = join_all(self.observer.topology().clusters().map(|region| self.follow(region)));
        tokio::join!(clusters, self.sample_each_second(points), self.write(unwritten));
    }

    async fn follow(&self, cluster: &RegionSpec) {
        let nodes = async {
            loop {
                let probe = self.observer.probe(cluster).await;
                self.answers.locked().probes.insert(cluster.name.clone(), (Instant::now(), probe));
                pause(SECOND).await;
            }
        };
        let figures = async {
            loop {
                let is_primary = self.observer.record_lag(cluster, self.observer.ask_lag(cluster).await, Instant::now());
                let regions = self.observer.topology().regions().iter();
                let kept = regions.filter(|region| region.name == cluster.name || (is_primary && region.nodes.is_empty()));
                let ledgers = join_all(kept.map(|region| self.observer.replication_of(region, cluster, 0))).await;
                ledgers.into_iter().for_each(|ledger| self.answers.locked().take(ledger));
                pause(SECOND).await;
            }
        };
        tokio::join!(nodes, figures);
    }

    async fn sample_each_second(&self, points: mpsc::Sender<Points>) {
        let mut recorder = Recorder::after(&self.events.locked());
        let mut counts: BTreeMap<&'static str, u64> = KINDS.map(|kind| (kind, 0)).into();
        counts.extend(self.snapshot().event_counts.clone());
        loop {
            // Samples in the middle of each second, so that jitter cannot give one second two points and the next none.
            pause(Duration::from_micros(1_000_000 - (wall_us() + 500_000) % 1_000_000)).await;
            let (now_us, lag) = (wall_us(), self.observer.lag());
            let Some((probes, mut snapshot)) = self.merge(&lag, now_us) else { continue };
            let observation =
                Observation { lag: &lag, status: &snapshot.status, replication: &snapshot.replication, probes: &probes };
            let start = self.start.locked().take();
            for event in start.into_iter().chain(recorder.observe(observation, now_us)) {
                counts.iter_mut().filter(|(kind, _)| **kind == event.kind).for_each(|(_, count)| *count += 1);
                self.events.locked().push(event);
            }
            if points.try_send((now_us / 1_000_000, figures(&lag, &snapshot))).is_err() {
                self.record_result("history", Err(format!("the disk of {} does not answer", self.directory.display())));
            }
            (snapshot.event_counts, snapshot.problems) = (counts.clone(), self.problems.locked().clone());
            *self.snapshot.locked() = Arc::new(snapshot);
        }
    }

    /// Returns `None` until each cluster has been polled once. Before that, a missing answer does not mean an outage.
    fn merge(&self, lag: &LagView, now_us: u64) -> Option<(Vec<RegionProbe>, Snapshot)> {
        let (topology, answers) = (self.observer.topology(), self.answers.locked());
        let probes = topology.clusters().map(|cluster| answers.ledgers.get(&cluster.name).and(answers.probes.get(&cluster.name)));
        let probes =
            probes.collect::<Option<Vec<_>>>()?.into_iter().filter(|(at, _)| at.elapsed().as_secs_f64() < 2.0 * STOPPED_SECONDS);
        let probes: Vec<RegionProbe> = probes.map(|(_, probe)| probe.clone()).collect();
        let ledger = |region: &RegionSpec| match answers.ledgers.get(&region.name).filter(|(at, _)| is_fresh(*at)) {
            Some((_, ledger)) => ledger.clone(),
            None => {
                let keeper = if region.nodes.is_empty() { &lag.primary } else { &region.name };
                let cause = self.observer.outage(keeper).map(|outage| format!(": {}", outage.cause)).unwrap_or_default();
                unknown(&region.name, &format!("the cluster that keeps its ledger does not answer{cause}"))
            }
        };
        let snapshot = Snapshot {
            polled_us: now_us,
            status: merge_status(topology, &probes, lag, |name| (self.pid_of)(name), now_us),
            replication: topology.regions().iter().map(ledger).collect(),
            rates: topology.regions().iter().map(|region| (region.name.clone(), answers.rates(&region.name))).collect(),
            ..Snapshot::default()
        };
        Some((probes, snapshot))
    }

    async fn write(&self, mut unwritten: mpsc::Receiver<Points>) {
        let mut file = EventFile::new(&self.directory);
        while let Some((time, points)) = unwritten.recv().await {
            let (due, directory) = (file.due(&self.events.locked()), self.directory.clone());
            let work = move || {
                let mut write = || -> io::Result<()> {
                    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
                    file.write(&due)?;
                    points.iter().try_for_each(|(region, figures)| History::new(&directory).record(region, time, figures))?;
                    std::fs::File::create(directory.join(POLLED))?.set_modified(std::time::SystemTime::now())
                };
                (write().map_err(|error| format!("cannot write to {}: {error}", directory.display())), file)
            };
            let Ok((written, back)) = tokio::task::spawn_blocking(work).await else { return };
            file = back;
            self.record_result("history", written);
        }
    }

    /// Records whether `what` works. Logs only changes.
    pub fn record_result(&self, what: &'static str, result: Result<(), String>) {
        let before = self.problems.locked().insert(what, result.clone().err()).flatten();
        match (before, result) {
            (None, Err(error)) => tracing::error!("{error}"),
            (Some(_), Ok(())) => tracing::info!("the {what} works again"),
            _ => {}
        }
    }
}

/// Waits for the next poll, because clusters answer and do not push. This is where a test can stop the poller.
async fn pause(time: Duration) {
    tokio::time::sleep(time).await;
    while Part::Console.is_stopped_by_test() {
        tokio::time::sleep(SECOND).await;
    }
}

fn started(last_poll_us: Option<u64>) -> Event {
    let gap = last_poll_us.map(|at| format!("; it has seen nothing since {}", rfc3339(at))).unwrap_or_default();
    let (kind, level, text) = ("console".to_owned(), farshore_wire::health::Level::Well, format!("the console has started{gap}"));
    Event { time_us: wall_us(), subject: kind.clone(), kind, level, text, ..Event::default() }
}

fn figures(lag: &LagView, snapshot: &Snapshot) -> Vec<(String, Figures)> {
    let heard = lag.regions.iter().filter(|line| line.age_seconds.is_some_and(|age| age <= HEARD_SECONDS_MAX));
    let point = |line: &farshore_wire::view::RegionLag| {
        let [owed_rate, copy_rate] = snapshot.rates.get(&line.region).copied().unwrap_or_default();
        let owed = line.bytes_behind.map(|bytes| bytes as f64);
        (line.region.clone(), [line.metadata_seconds_behind, line.data_seconds_behind, owed, owed_rate, copy_rate])
    };
    heard.map(point).collect()
}
