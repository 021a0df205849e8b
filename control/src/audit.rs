//! Reads the audit logs of all nodes as one log, in the order of time.
//!
//! Each zone has its own logs, whose paths begin at the top of a part. They are completed with the present or last path of that top.

use crate::trash::reader::TrashReader;
use crate::{Context, Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::{is_at_or_below, text};
use farshore_types::rfc3339;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::audit::{AuditCursor, AuditPage, AuditRecord};
use futures::future::join_all;
use serde::Serialize;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a node may take for a page.
const DEADLINE: Duration = Duration::from_secs(30);
/// How often a reader that follows the logs looks for new zones.
const ZONES_EVERY: Duration = Duration::from_secs(30);

/// The options of [`Deployment::audit`].
#[derive(Clone, Debug, Default)]
pub struct AuditOptions {
    /// `None` means the only volume.
    pub volume: Option<String>,
    /// The time of the first record, in microseconds since 1970.
    pub since_us: u64,
    /// Only the records about this absolute path, and about those below it.
    pub path: Option<String>,
}

/// A record, with the node that has written it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct AuditEntry {
    /// The record's time, as RFC 3339 writes it.
    pub time: String,
    pub node: String,
    #[serde(flatten)]
    pub record: AuditRecord,
}

/// A position in the logs of all nodes.
pub struct AuditReader {
    client: AdminClient,
    deployment: Deployment,
    options: AuditOptions,
    zones: Vec<Deployment>,
    zones_asked: Option<Instant>,
    sources: Vec<Source>,
    /// Made anew for each round through the logs, because directories are renamed.
    names: Option<TrashReader>,
    /// Whether a zone or a path was not found, so that records may be missing.
    has_gaps: bool,
}

impl Deployment {
    /// Begins to read the audit log. No node is asked yet.
    pub fn audit(&self, options: AuditOptions) -> Result<AuditReader, Error> {
        if self.volume(options.volume.as_deref())?.audit.is_none() {
            return Err(Error::invalid(
                "the volume has no audit log",
                "write `audit = { keep = \"30d\" }` under it, and run `farshore apply`",
            ));
        }
        if options.path.as_ref().is_some_and(|path| !path.starts_with('/')) {
            return Err(Error::invalid("--path is not absolute", "write for example /projects/ada"));
        }
        let deployment = self.for_volume(options.volume.as_deref())?;
        let (client, sources, zones) = (deployment.admin(DEADLINE)?, Source::all_of(&deployment), vec![deployment.clone()]);
        Ok(AuditReader { client, deployment, options, zones, sources, zones_asked: None, names: None, has_gaps: false })
    }
}

impl AuditReader {
    /// The oldest record that was not returned yet. `None` at the present end of the logs; a later call looks for new records.
    #[boxed]
    pub async fn next(&mut self) -> Option<AuditEntry> {
        if self.names.is_none() {
            self.find_zones().await;
            self.names = Some(TrashReader::new(&self.zones));
        }
        while let Some((zone, mut entry)) = self.next_of_any_zone().await {
            if self.zones.len() == 1 {
                return Some(entry);
            }
            let event = &mut entry.record.event;
            for path in [&mut event.path, &mut event.to] {
                if let Some(path) = path.as_mut().filter(|path| path.starts_with('/')) {
                    self.complete(zone, path).await;
                }
            }
            if self.options.path.as_ref().is_none_or(|top| event.is_below(top)) {
                return Some(entry);
            }
        }
        self.names = None;
        None
    }

    async fn find_zones(&mut self) {
        if self.zones_asked.is_some_and(|asked| asked.elapsed() < ZONES_EVERY) {
            return;
        }
        match self.deployment.zones().await {
            Ok(zones) => {
                for zone in zones.into_iter().skip(self.zones.len()) {
                    self.sources.extend(Source::all_of(&zone));
                    self.zones.push(zone);
                }
            }
            Err(error) => self.note_gap(&format!("the records of further zones may be missing: {}", error.what)),
        }
        self.zones_asked = Some(Instant::now());
    }

    async fn complete(&mut self, zone: ZoneId, path: &mut String) {
        let Some(names) = &mut self.names else { return };
        match names.path_of(zone, path.as_bytes()).await {
            Ok(Some(whole)) => *path = text(&whole),
            Ok(None) if self.options.path.as_ref().is_none_or(|top| is_at_or_below(path.as_bytes(), top.as_bytes())) => {}
            Ok(None) => self.note_gap(
                "a directory at which a zone began is gone for good, so its records have no path; leave --path out to see them",
            ),
            Err(error) => self.note_gap(&format!("the paths of some records are not known: {}", error.what)),
        }
    }

    fn note_gap(&mut self, note: &str) {
        if !std::mem::replace(&mut self.has_gaps, true) {
            self.deployment.context.note(note);
        }
    }

    async fn next_of_any_zone(&mut self) -> Option<(ZoneId, AuditEntry)> {
        // Only a single zone knows the whole paths, and can select by them.
        let (context, below) = (&self.deployment.context, self.options.path.as_ref().filter(|_| self.zones.len() == 1));
        let fills: Vec<_> =
            self.sources.iter_mut().map(|source| source.fill(&self.client, context, self.options.since_us, below)).collect();
        join_all(fills).await;
        let firsts = self.sources.iter_mut().filter_map(|source| Some((source.unread.front()?.time_us, source)));
        let Some((_, source)) = firsts.min_by_key(|(time, _)| *time) else {
            self.sources.iter_mut().for_each(|source| source.is_at_end = false);
            return None;
        };
        let record = source.unread.pop_front()?;
        Some((source.zone, AuditEntry { time: rfc3339(record.time_us), node: source.node.clone(), record }))
    }

    /// Whether every node has answered its last request. A note names each node that has not.
    pub fn is_complete(&self) -> bool {
        !self.has_gaps && !self.sources.iter().any(|source| source.has_failed)
    }
}

/// The log of one node, as far as it was read.
#[derive(Default)]
struct Source {
    zone: ZoneId,
    node: String,
    address: String,
    at: AuditCursor,
    unread: VecDeque<AuditRecord>,
    is_at_end: bool,
    has_failed: bool,
}

impl Source {
    fn all_of(zone: &Deployment) -> Vec<Source> {
        let nodes = zone.topology.clusters().flat_map(|region| &region.nodes);
        nodes
            .map(|node| Source { zone: zone.zone(), node: node.name.clone(), address: node.address(), ..Source::default() })
            .collect()
    }

    /// Reads until there is a record to return, or the log ends for now.
    async fn fill(&mut self, client: &AdminClient, context: &Context, since_us: u64, below: Option<&String>) {
        while self.unread.is_empty() && !self.is_at_end {
            let call = AdminCall::Audit { at: self.at, since_us, below: below.cloned() };
            let page = client.for_zone(self.zone).call(&self.address, &call).await.and_then(AuditPage::try_from);
            if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, page.is_err()), &page) {
                let zone = if self.zone.is_first() { String::new() } else { format!("zone {} on ", self.zone) };
                context.note(&format!("the records of {zone}{} are missing: {error}", self.node));
            }
            self.is_at_end = !page.as_ref().is_ok_and(|page| page.more);
            if let Ok(page) = page {
                (self.at, self.unread) = (page.next, page.records.into());
            }
        }
    }
}
