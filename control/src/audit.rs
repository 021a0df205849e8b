//! Reads the audit logs of all nodes as one log, in the order of time.

use crate::{Context, Deployment, Error};
use farshore_macros::boxed;
use farshore_types::rfc3339;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use farshore_wire::audit::{AuditCursor, AuditRecord};
use futures::future::join_all;
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

/// How long a node may take for a page.
const DEADLINE: Duration = Duration::from_secs(30);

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
    context: Context,
    options: AuditOptions,
    sources: Vec<Source>,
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
        let part = self.for_volume(options.volume.as_deref())?;
        let client = part.admin(DEADLINE)?;
        let sources = part.topology.nodes().map(|member| Source {
            node: member.node.name.clone(),
            address: member.node.address(),
            ..Source::default()
        });
        Ok(AuditReader { client, context: self.context.clone(), options, sources: sources.collect() })
    }
}

impl AuditReader {
    /// The oldest record that was not returned yet. `None` at the present end of the logs; a later call looks for new records.
    #[boxed]
    pub async fn next(&mut self) -> Option<AuditEntry> {
        let fills: Vec<_> =
            self.sources.iter_mut().map(|source| source.fill(&self.client, &self.context, &self.options)).collect();
        join_all(fills).await;
        let firsts = self.sources.iter_mut().filter_map(|source| Some((source.unread.front()?.time_us, source)));
        let Some((_, source)) = firsts.min_by_key(|(time, _)| *time) else {
            self.sources.iter_mut().for_each(|source| source.is_at_end = false);
            return None;
        };
        let record = source.unread.pop_front()?;
        Some(AuditEntry { time: rfc3339(record.time_us), node: source.node.clone(), record })
    }

    /// Whether every node has answered its last request. A note names each node that has not.
    pub fn is_complete(&self) -> bool {
        !self.sources.iter().any(|source| source.has_failed)
    }
}

/// The log of one node, as far as it was read.
#[derive(Default)]
struct Source {
    node: String,
    address: String,
    at: AuditCursor,
    unread: VecDeque<AuditRecord>,
    is_at_end: bool,
    has_failed: bool,
}

impl Source {
    /// Reads until there is a record to return, or the log ends for now.
    async fn fill(&mut self, client: &AdminClient, context: &Context, options: &AuditOptions) {
        while self.unread.is_empty() && !self.is_at_end {
            let call = AdminCall::Audit { at: self.at, since_us: options.since_us, below: options.path.clone() };
            let page = client.call(&self.address, &call).await.and_then(|answer| match answer {
                AdminAnswer::Audit(page) => Ok(page),
                other => Err(unexpected(&self.address, &other)),
            });
            if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, page.is_err()), &page) {
                context.note(&format!("the records of {} are missing: {error}", self.node));
            }
            self.is_at_end = !page.as_ref().is_ok_and(|page| page.more);
            if let Ok(page) = page {
                (self.at, self.unread) = (page.next, page.records.into());
            }
        }
    }
}
