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
    },
    Absent(&'a Gaps),
    Change(Change),
}

/// A line as it is written. [`Line::Operation`] can gain no field.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ZonedLine<'a> {
    #[serde(flatten)]
    pub line: Line<'a>,
    /// For an operation of a volume with several zones: the one in which its `index` and `sequence` count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<u16>,
    /// For a change of a file's content or attributes: its names besides `path` in the history that is kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_paths: Vec<String>,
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
        self.manifest.operations.iter().map(move |op| Line::Operation {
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
        })
    }

    /// The lost changes of regions, tokens and settings.
    pub fn changes(&self) -> Vec<Change> {
        self.manifest.changes.iter().map(Change::from).collect()
    }

    /// Adds the zones and the further names to all of [`Losses::operations`] or of [`Losses::lines`].
    pub fn with_zones_and_names<'a>(&'a self, lines: impl Iterator<Item = Line<'a>>) -> impl Iterator<Item = ZonedLine<'a>> {
        let (mut zones, mut operations) = (self.zones.iter().map(|zone| zone.0), self.manifest.operations.iter());
        lines.map(move |line| {
            let op = if matches!(line, Line::Operation { .. }) { operations.next() } else { None };
            let other_paths = op.into_iter().flat_map(|op| self.other_paths(op)).map(name::text).collect();
            ZonedLine { zone: op.and_then(|_| zones.next()), other_paths, line }
        })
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
