//! Protects written data whose upload or commit has stalled.
//!
//! Data has stalled if it has waited for its commit for [`ClientConfig::stalled_after`](crate::config::ClientConfig::stalled_after), and
//! in that time nothing was uploaded or committed, or one failed upload has not got through. A slow bucket does not stall: it
//! accepts part of a block now and then. Programs that write go on waiting. Meanwhile the monitor stages the data
//! ([`crate::volume::write::staging`]), updates the log and the metrics, and reports the uncommitted data to the cluster. The log also says when
//! the data moves again.
//!
//! A client that stops commits what it can, and stages the rest. If that takes long, it stages everything meanwhile, since whoever
//! stops it may kill it soon.

use super::stranded::StrandedQueue;
use super::{FileRecord, Staging, UNMATCHED};
use crate::error::FsError;
use crate::session::Session;
use crate::volume::table::{OpenInode, OpenInodes};
use crate::volume::write::buffer::Uploads;
use farshore_types::{Attr, ErrorKind, NodeKind, Op, Query, QueryReply, StagedData};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between checks for a stall.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Interval between those checks while the client stops.
const CHECK_AT_STOP: Duration = Duration::from_millis(50);
/// How long the cluster may take to answer a question about a staged file, or to take a report.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Files about which the cluster is asked at once.
const DESCRIBED_MAX: usize = 32;
/// Disk space for the records that are staged with a file's data, in bytes.
const RECORDS_BYTES: u64 = 1 << 20;

/// The last report sent to the cluster.
#[derive(Debug, Default)]
struct Report {
    data: Option<StagedData>,
    /// Whether the cluster may have a different report, because an answer is missing.
    is_doubtful: bool,
}

/// A summary of the uncommitted data that a client holds, for people.
struct DirtySummary {
    /// Says how much data there is, and where it is kept.
    sentence: String,
    /// Files that still have a name. Without one, nobody could open a file after this client has ended.
    files: u64,
    /// Whether a crash of the client would lose nothing.
    is_staged: bool,
}

pub(in crate::volume) struct StallMonitor {
    open: Arc<OpenInodes>,
    uploads: Arc<Uploads>,
    session: Arc<Session>,
    stalled_after: Duration,
    /// Whether this client has removed a name since the last check, perhaps the last name of a file with staged data.
    removed: AtomicBool,
    /// When the client began to stop.
    stopping: OnceLock<Instant>,
    /// Locked during staging. True once this client has left the staged data to the next client.
    has_left: tokio::sync::Mutex<bool>,
    report: tokio::sync::Mutex<Report>,
    stranded: tokio::sync::Mutex<StrandedQueue>,
}

impl StallMonitor {
    pub fn new(open: Arc<OpenInodes>, uploads: Arc<Uploads>, session: Arc<Session>, stalled_after: Duration) -> StallMonitor {
        let (removed, stopping, has_left, report, stranded) = Default::default();
        StallMonitor { open, uploads, session, stalled_after, removed, stopping, has_left, report, stranded }
    }

    /// Records that this client has removed or replaced a name.
    pub fn name_removed(&self) {
        self.removed.store(true, Ordering::Release);
    }

    /// Runs until `stop` is true.
    pub async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let (mut began, mut warned) = (None, None);
        let mut staged_at: Option<Instant> = None;
        loop {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                _ = tokio::time::sleep(CHECK_EVERY) => {}
            }
            let has_left = self.has_left.lock().await;
            if *has_left {
                return;
            }
            self.stage_stranded().await;
            // Stages again at once, so that the next client does not restore a removed file.
            if self.removed.swap(false, Ordering::AcqRel) && self.uploads.staging.is_used() {
                staged_at = None;
            }
            let still_for = self.stalled_for(self.uploads.failing_for());
            metrics::gauge!("farshore_stalled_seconds").set(still_for.unwrap_or_default().as_secs_f64());
            metrics::gauge!("farshore_writeback_unuploaded_bytes").set(self.uploads.buffered() as f64);
            let is_due = staged_at.is_none_or(|at| at.elapsed() >= self.stalled_after);
            match still_for {
                Some(still_for) if is_due => {
                    let DirtySummary { sentence, is_staged, .. } = self.stage_all().await;
                    if warned.replace(is_staged) != Some(is_staged) {
                        let (seconds, reason) = (still_for.as_secs(), self.reason());
                        tracing::warn!("written data has stalled for {seconds} s, and writers wait: {reason}; {sentence}");
                    }
                    began.get_or_insert(Instant::now() - still_for);
                    staged_at = Some(Instant::now());
                }
                None if self.stops_slowly() => {
                    if is_due {
                        let DirtySummary { sentence, .. } = self.stage_all().await;
                        tracing::info!("the last uploads take long: {sentence}");
                        staged_at = Some(Instant::now());
                    }
                }
                Some(_) => {}
                None => {
                    if let Some(began) = began.take() {
                        tracing::info!("written data moves again, after {} s", began.elapsed().as_secs());
                    }
                    (staged_at, warned) = (None, None);
                    self.clear().await;
                }
            }
        }
    }

    /// Returns whether no stranded data waits in memory.
    async fn stage_stranded(&self) -> bool {
        self.stranded.lock().await.run(&self.open, &self.uploads, &self.session).await
    }

    /// How long data has stalled, if an upload has been failing for `failing_for`; `None` if it has not.
    fn stalled_for(&self, failing_for: Option<Duration>) -> Option<Duration> {
        let oldest = self.open.dirty().iter().filter_map(|inode| inode.writer.dirty_for()).max()?;
        Some(stall(oldest, self.uploads.progress.still_for(), failing_for)).filter(|stall| *stall >= self.stalled_after)
    }

    /// Whether data still waits for its commit although the client began to stop a while ago.
    fn stops_slowly(&self) -> bool {
        let is_late = self.stopping.get().is_some_and(|since| since.elapsed() >= self.stalled_after / 2);
        is_late && self.open.dirty().iter().any(|inode| !inode.writer.is_clean())
    }

    /// Why data does not move.
    fn reason(&self) -> String {
        let is_failing = self.uploads.failing_for().is_some();
        let otherwise = if is_failing { "the bucket has refused a block" } else { "the cluster does not answer a commit" };
        self.uploads.progress.reason().unwrap_or_else(|| otherwise.to_owned())
    }

    /// Stages everything that is not committed, and reports it.
    async fn stage_all(&self) -> DirtySummary {
        let (mut files, mut bytes, mut failure) = (0, 0, None::<io::Error>);
        let is_cluster_there = AtomicBool::new(true);
        let dirty: Vec<_> = self.open.dirty().into_iter().filter(|inode| !inode.writer.is_clean()).collect();
        for batch in dirty.chunks(DESCRIBED_MAX) {
            let asked: Vec<_> = batch.iter().map(|inode| self.describe(inode, &is_cluster_there)).collect();
            let records = futures::future::join_all(asked).await;
            for (inode, record) in batch.iter().zip(records) {
                let Some(record) = record else {
                    self.uploads.staging.discard(inode.ino).await;
                    continue;
                };
                files += 1;
                bytes += inode.writer.uncommitted_bytes();
                // `ResourceBusy` concerns one file with a stranded writer, not the disk, so other files are still staged.
                if failure.as_ref().is_none_or(|error| error.kind() == io::ErrorKind::ResourceBusy) {
                    failure = stage(&self.uploads.staging, &self.uploads, inode, record).await.err().or(failure);
                }
            }
        }
        let directory = self.uploads.staging.path();
        let is_staged = directory.is_some() && failure.is_none();
        let location = match (&directory, &failure) {
            (None, _) => "only in memory, since the client has no directory for them".to_owned(),
            (Some(directory), None) => format!("kept in {}", directory.display()),
            (Some(directory), Some(error)) => {
                format!("partly only in memory, since {} takes no more: {error}", directory.display())
            }
        };
        let staged = self.uploads.staging.bytes().await;
        metrics::gauge!("farshore_staged_bytes").set(staged as f64);
        let directory = directory.filter(|_| staged > 0).map(|path| path.display().to_string()).unwrap_or_default();
        self.send_report((files > 0).then(|| StagedData { directory, files, bytes, conflicts: vec![] })).await;
        let sentence = if files == 0 {
            "the waiting data belongs only to unlinked files".to_owned()
        } else {
            format!("{bytes} bytes of {} are {location}", farshore_types::counted(files, "file"))
        };
        DirtySummary { sentence, files, is_staged }
    }

    /// Builds the record that is stored with a file's staged data. `None` if the file has no name any more: nobody could open it
    /// after this client has ended.
    async fn describe(&self, inode: &OpenInode, is_cluster_there: &AtomicBool) -> Option<FileRecord> {
        let (ino, failovers) = (inode.ino, self.session.failovers());
        let attr = match self.ask(Query::GetAttr { ino }, is_cluster_there).await {
            Some(Ok(QueryReply::Attr(attr))) if attr.nlink == 0 => return None,
            Some(Ok(QueryReply::Attr(attr))) => attr,
            _ => self.open.cache.last_known(ino).unwrap_or_else(|| Attr::zero(ino, NodeKind::File)),
        };
        let path = match self.ask(Query::PathOf { ino }, is_cluster_there).await {
            Some(Ok(QueryReply::Path(path))) => path,
            _ => None,
        };
        let (parent, created) = match inode.creation().map(|creation| creation.parent_and_name()) {
            Some((parent, name)) => (Some(parent), Some(name)),
            None => match self.ask(Query::Parent { ino }, is_cluster_there).await {
                Some(Ok(QueryReply::Parent(parent))) => (Some(parent), None),
                _ => (None, None),
            },
        };
        let (modified, _) = inode.writer.modified();
        // A stranded writer's record must not pass for one of the present history.
        let failovers = if inode.writer.is_stranded() { 0 } else { failovers };
        let Attr { version, uid, gid, .. } = attr;
        let mode = attr.mode_without_acl();
        // The next client must not put such data into the file: the lock will be gone (law 33), or it would overwrite other appends.
        let is_unsafe_later = self.open.locked.has_exclusive() || inode.writer.is_displaced(attr.size);
        let version = if is_unsafe_later { UNMATCHED } else { version };
        Some(FileRecord { ino, version, path, mode, uid, gid, sent: BTreeMap::new(), parent, created, modified, failovers })
    }

    /// Asks the cluster, unless it did not answer an earlier question.
    async fn ask(&self, query: Query, is_cluster_there: &AtomicBool) -> Option<Result<QueryReply, crate::error::OpError>> {
        if !is_cluster_there.load(Ordering::Relaxed) {
            return None;
        }
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.session.query(query)).await.ok();
        is_cluster_there.fetch_and(answer.is_some(), Ordering::Relaxed);
        answer
    }

    /// Reports this client's uncommitted data to the cluster; `None`: there is none. Gives up soon, because the next check retries.
    async fn send_report(&self, data: Option<StagedData>) {
        let mut report = self.report.lock().await;
        let op = Op::ReportStaged { staging: self.uploads.staging.id, data: data.clone() };
        if !report.is_doubtful && report.data == data {
            return;
        }
        report.is_doubtful = true;
        match tokio::time::timeout(ANSWER_WITHIN, self.session.call(op)).await {
            Ok(Ok(_)) => *report = Report { data, is_doubtful: false },
            Ok(Err(error)) => tracing::warn!("cannot report the waiting data to the cluster: {error}"),
            Err(_) => {}
        }
    }

    /// Withdraws the report and removes the staging directory, once nothing is staged.
    async fn clear(&self) {
        if self.uploads.staging.is_used() {
            self.uploads.staging.tidy().await;
            metrics::gauge!("farshore_staged_bytes").set(self.uploads.staging.bytes().await as f64);
        }
        if self.uploads.staging.bytes().await == 0 {
            self.send_report(None).await;
        }
    }

    /// Brings the cluster's reports of staged data up to date, because no later process knows of them. Everything else is committed.
    #[cfg(feature = "fuse")]
    pub async fn settle(&self) {
        let _no_check_runs = self.has_left.lock().await;
        self.stage_stranded().await;
        self.clear().await;
    }

    /// Returns when written data has stalled, or nothing has moved for as long since the call.
    #[cfg(feature = "fuse")]
    pub async fn until_stalled(&self) {
        let began = Instant::now();
        let moves = || self.uploads.progress.still_since(began) < self.stalled_after;
        while moves() && self.stalled_for(self.uploads.failing_for()).is_none() {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Stages what is not committed, for a program that will not wait for the commit.
    #[cfg(feature = "fuse")]
    pub async fn stage_now(self: Arc<Self>) {
        let has_left = self.has_left.lock().await;
        if !*has_left && let DirtySummary { sentence, files: 1.., .. } = self.stage_all().await {
            tracing::warn!("a program has ended before its data was committed: {sentence}");
        }
    }

    /// Runs one step of the shutdown to completion. Returns `None` if written data stops making progress.
    pub async fn while_moving<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let since = *self.stopping.get_or_init(Instant::now);
        // One failing upload does not end the stop while others move.
        let moves = || self.stalled_for(None).is_none() && self.uploads.progress.still_since(since) < self.stalled_after;
        let stalls = async {
            while moves() {
                tokio::time::sleep(CHECK_AT_STOP).await;
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = stalls => None,
        }
    }

    /// Stages the data that is still uncommitted at shutdown. Returns an error that describes this data; `None` if there is none.
    pub async fn leave(&self) -> Option<FsError> {
        let mut has_left = self.has_left.lock().await;
        *has_left = true;
        self.stage_stranded().await;
        let stalled = self.leave_stalled().await;
        // A failover may have stranded more meanwhile.
        if self.stage_stranded().await {
            return stalled;
        }
        Some(FsError::io("the disk refuses data from before a failover: only what `farshore staged export` finds is kept"))
    }

    async fn leave_stalled(&self) -> Option<FsError> {
        if self.open.dirty().iter().all(|inode| inode.writer.is_clean()) {
            self.clear().await;
            return None;
        }
        let DirtySummary { sentence, files, is_staged } = self.stage_all().await;
        if files == 0 {
            self.clear().await;
            return None;
        }
        self.uploads.staging.leave().await;
        let next = match is_staged {
            true => "the next mount with the same cache directory uploads them, and so does `farshore staged upload`",
            false => "what is only in memory is lost now",
        };
        Some(FsError::refused(ErrorKind::Io, format!("not everything could be committed: {}; {sentence}; {next}", self.reason())))
    }
}

/// Stages what is not committed of a file. If the disk is full, evicts cached blocks, which can be fetched again.
pub(in crate::volume) async fn stage(
    staging: &Staging,
    uploads: &Uploads,
    inode: &OpenInode,
    record: FileRecord,
) -> io::Result<()> {
    let full = match staging.stage(record.clone(), || inode.writer.uncommitted()).await {
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => error,
        done => return done,
    };
    if uploads.free_cache(inode.writer.uncommitted_bytes() + RECORDS_BYTES).await == 0 {
        return Err(full);
    }
    staging.stage(record, || inode.writer.uncommitted()).await
}

/// How long the oldest uncommitted data has waited while nothing moved, or while one upload kept failing.
fn stall(dirty_for: Duration, still_for: Duration, failing_for: Option<Duration>) -> Duration {
    dirty_for.min(still_for.max(failing_for.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failing_upload_is_a_stall_although_others_move() {
        let [short, long, longer] = [1, 20, 30].map(Duration::from_secs);
        assert_eq!(stall(longer, short, None), short, "the bucket is only slow");
        assert_eq!(stall(longer, short, Some(long)), long);
        assert_eq!(stall(short, long, Some(long)), short, "the data is new");
    }
}
