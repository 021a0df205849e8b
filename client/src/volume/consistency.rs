//! Says at which cluster a client reads, and changes its consistency and its metadata cache while it runs.

use super::{ATTRIBUTE_TTL, Volume};
use crate::error::FsError;
use crate::session::streams::{Consistency, QueryClass, REGION_AGE_MAX, Source};
use farshore_types::{Query, QueryReply};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How a client with [`MetadataChoice::Region`](crate::config::MetadataChoice::Region) reads at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reading {
    pub consistency: Consistency,
    pub source: Source,
}

impl Volume {
    /// `None` if the client always reads at one cluster.
    #[doc(hidden)]
    pub fn reading(&self) -> Option<Reading> {
        self.session.reading().map(|(consistency, source)| Reading { consistency, source })
    }

    /// Whether names and attributes come from a mirror although this client writes. They may then lack another region's last changes.
    pub(crate) fn reads_at_mirror(&self) -> bool {
        matches!(self.session.reading(), Some((_, Source::Region)))
    }

    /// Whether this client has a lease of its journal on the inode, so that no other client changes it.
    #[cfg(feature = "fuse")]
    pub(crate) async fn is_leased(&self, ino: farshore_types::Ino) -> Result<bool, FsError> {
        Ok(self.leased_attr(ino).await?.is_some())
    }

    /// Changes the consistency, also for the calls that wait. Returns `None`, and changes nothing, if the client always reads at one cluster.
    pub fn set_consistency(&self, consistency: Consistency) -> Option<Reading> {
        self.session.set_consistency(consistency);
        self.reading()
    }

    /// [`ATTRIBUTE_TTL`], less the age that names and attributes may already have when the client's region answers with them.
    #[doc(hidden)]
    pub fn attribute_ttl(&self) -> Duration {
        match self.session.reading() {
            Some((_, Source::Region)) => ATTRIBUTE_TTL.saturating_sub(REGION_AGE_MAX),
            _ => ATTRIBUTE_TTL,
        }
    }

    /// The number of files whose names, attributes and slices the client keeps in memory at most. It answers for them without a query,
    /// under promises that the cluster recalls before another client's change returns.
    pub fn metadata_cache(&self) -> usize {
        self.session.metadata_cache()
    }

    /// Changes that number, and empties the cache. With 0 every open asks the cluster, and no writer waits for this client.
    pub fn set_metadata_cache(&self, files: usize) {
        self.session.set_metadata_cache(files);
        self.cache().keep_slices_of(files);
    }

    /// Asks the primary, wherever the client reads. A merge needs that: apply checks it against the changes after the index at which the
    /// primary has handed it out, and the region may not have reached that index.
    pub(super) async fn ask_primary(&self, query: Query, context: impl Fn() -> String) -> Result<QueryReply, FsError> {
        self.creations.wait_for_query(&query).await;
        let answer = self.session.query_as(query, QueryClass::Primary).await;
        answer.map(|(reply, _)| reply).map_err(|error| FsError::of_op(error, context()))
    }
}
