//! Keeps written data that a failover has stranded: it was written to a state of its file that the present history may lack (law 9).
//! Data that may have been written under a lost lock is stranded in the same way (law 33).
//!
//! The data goes to a staging directory of its own, because programs may open and write the same files again. It leaves the write buffer
//! once it is on disk. Only `farshore staged upload` uploads it.

use super::stall_monitor::stage;
use super::{FileRecord, STRANDED, Staging};
use crate::session::{OpError, Session};
use crate::volume::table::{OpenInode, OpenInodes};
use crate::volume::write::buffer::Uploads;
use farshore_types::{Attr, Op, Query, QueryReply, StagedData};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long the cluster may take to name all paths, or to take a report.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// An inode with stranded data, and its last known attributes.
pub(in crate::volume) type Stranded = (Arc<OpenInode>, Attr);

/// Files that are being staged into one directory.
struct Batch {
    staging: Staging,
    files: Vec<Stranded>,
    report: StagedData,
    /// Whether a disk error for this batch was logged.
    has_warned: bool,
}

/// The stranded files that are not yet both on disk and reported. The write buffer bounds the data.
#[derive(Default)]
pub(super) struct StrandedQueue {
    batches: Vec<Batch>,
}

impl StrandedQueue {
    /// Stages and reports stranded data. The next call retries any failed step. Returns whether no stranded data is left only in memory.
    pub async fn run(&mut self, open: &OpenInodes, uploads: &Uploads, session: &Session) -> bool {
        for file in open.take_stranded() {
            self.add(file, uploads);
        }
        for mut batch in std::mem::take(&mut self.batches) {
            if let Err(error) = batch.stage(uploads, session).await
                && !std::mem::replace(&mut batch.has_warned, true)
            {
                tracing::error!("data that was written before a failover stays in memory, since the disk refuses it: {error}");
            }
            if !batch.files.is_empty() || !batch.send_report(session).await {
                self.batches.push(batch);
            }
        }
        self.batches.iter().all(|batch| batch.files.is_empty())
    }

    fn add(&mut self, file: Stranded, uploads: &Uploads) {
        // A staging directory can hold only one writer's data for each inode.
        let takes = |batch: &Batch| batch.report.files == 0 && batch.files.iter().all(|(inode, _)| inode.ino != file.0.ino);
        match self.batches.iter().position(takes) {
            Some(at) => self.batches[at].files.push(file),
            None => {
                let staging = uploads.staging.another();
                self.batches.push(Batch { staging, files: vec![file], report: StagedData::default(), has_warned: false });
            }
        }
    }
}

impl Batch {
    async fn stage(&mut self, uploads: &Uploads, session: &Session) -> io::Result<()> {
        let end = Instant::now() + ANSWER_WITHIN;
        while let Some((inode, attr)) = self.files.last().cloned() {
            let (ino, mode, uid, gid) = (attr.ino, attr.mode_without_acl(), attr.uid, attr.gid);
            let path = match timeout_at(end, session.query(Query::PathOf { ino })).await {
                Ok(Ok(QueryReply::Path(path))) => path,
                _ => None,
            };
            let (parent, created) = inode.made_as.get().cloned().unzip();
            let (version, (modified, _)) = (STRANDED, inode.writer.modified());
            let record = FileRecord { ino, version, path, mode, uid, gid, parent, created, modified, ..FileRecord::default() };
            stage(&self.staging, uploads, &inode, record).await?;
            // A stall before the failover may have staged the same slices. Until now that was their only durable copy.
            uploads.staging.release(ino).await;
            self.report.files += 1;
            self.report.bytes += inode.writer.uncommitted_bytes();
            self.files.pop();
            // A flush that still waits for a bucket must not hold up the other files.
            tokio::spawn(async move { inode.writer.forget_stranded().await });
        }
        Ok(())
    }

    /// Reports the batch to the cluster. Returns whether the cluster has answered, or no report is needed.
    async fn send_report(&self, session: &Session) -> bool {
        let files = farshore_types::counted(self.report.files, "file");
        let what = format!("{} bytes of {files} were not committed before a failover or the loss of a lock", self.report.bytes);
        let Some(path) = self.staging.path() else {
            tracing::warn!("{what}, and this client has no directory to keep them in");
            return true;
        };
        let data = Some(StagedData { directory: path.display().to_string(), ..self.report.clone() });
        let answer = timeout(ANSWER_WITHIN, session.call(Op::ReportStaged { staging: self.staging.id, data })).await;
        let is_answered = matches!(answer, Ok(Ok(_) | Err(OpError::Refused(_))));
        if is_answered {
            tracing::warn!("{what}; they are kept in {}: see `farshore staged export`", path.display());
        }
        is_answered
    }
}
