//! The loss manifest as JSON. Scripts rely on these names.

use super::absent::Gaps;
use super::changes::Change;
use super::losses::Losses;
use farshore_types::loss::{ByteRange, LostOperation};
use farshore_types::{Ino, LogIndex, Sequence, name, rfc3339};
use serde::Serialize;

/// How a file with a manifest begins.
pub const BEGINNING: &str = r#"{"kind":"summary""#;

/// The counts of a loss manifest. They are lower bounds unless it is `complete`.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    pub complete: bool,
    pub operations: usize,
    pub acknowledged: usize,
    pub in_doubt: usize,
    pub bytes: u64,
    pub unread_entries_at_least: u64,
    pub unread_regions: Vec<String>,
    /// The number of lost changes of regions, tokens and settings.
    pub control_changes: usize,
}

/// One line of an exported loss manifest.
#[derive(Debug, Serialize)]
#[non_exhaustive]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Line<'a> {
    Summary(Summary),
    Operation {
        epoch: u64,
        region: String,
        index: LogIndex,
        time: String,
        host: &'a str,
        session: String,
        sequence: Sequence,
        status: &'static str,
        operation: String,
        inode: Option<u64>,
        path: Option<String>,
        to: Option<String>,
        ranges: &'a [ByteRange],
        /// On a volume with several zones: the one in which `index` and `sequence` count.
        #[serde(skip_serializing_if = "Option::is_none")]
        zone: Option<u16>,
        /// For a change of a file's content or attributes: its names besides `path` in the history that is kept.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        other_paths: Vec<String>,
    },
    Absent(&'a Gaps),
    Change(Change),
}

pub fn verb(op: &LostOperation) -> String {
    format!("{:?}", op.verb).to_lowercase()
}

impl Losses {
    /// The counts.
    pub fn summary(&self) -> Summary {
        let operations = &self.manifest.operations;
        let acknowledged = operations.iter().filter(|op| op.acknowledged).count();
        Summary {
            complete: self.manifest.is_complete(),
            operations: operations.len(),
            acknowledged,
            in_doubt: operations.len() - acknowledged,
            bytes: operations.iter().map(LostOperation::bytes).sum(),
            unread_entries_at_least: self.manifest.unread_entries,
            unread_regions: self.manifest.unread_clusters.iter().map(|cluster| self.survey.name(*cluster)).collect(),
            control_changes: self.manifest.changes.len(),
        }
    }

    /// The lost operations.
    pub fn operations(&self) -> impl Iterator<Item = Line<'_>> {
        self.manifest.operations.iter().enumerate().map(move |(at, op)| Line::Operation {
            epoch: op.epoch.number,
            region: self.survey.name(op.epoch.cluster),
            index: op.index,
            time: rfc3339(op.time.0),
            host: &op.host,
            session: op.session.to_string(),
            sequence: op.sequence,
            status: if op.acknowledged { "acknowledged" } else { "in_doubt" },
            operation: verb(op),
            inode: op.ino.map(Ino::number),
            path: op.path.as_deref().map(name::text),
            to: op.to.as_deref().map(name::text),
            ranges: &op.ranges,
            zone: self.zones.get(at).map(|zone| zone.0),
            other_paths: self.other_paths(op).map(name::text).collect(),
        })
    }

    /// The lost changes of regions, tokens and settings.
    pub fn changes(&self) -> Vec<Change> {
        self.manifest.changes.iter().map(Change::from).collect()
    }

    /// All lines of an export.
    pub fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        let absent = self.absent.iter().flatten().map(Line::Absent);
        std::iter::once(Line::Summary(self.summary()))
            .chain(self.operations())
            .chain(absent)
            .chain(self.changes().into_iter().map(Line::Change))
    }
}
