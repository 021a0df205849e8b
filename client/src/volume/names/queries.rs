//! Sends queries, each after the local creations that it must see.

use super::entries::unexpected;
use crate::error::{FsError, OpError};
use crate::session::Session;
use crate::volume::Volume;
use crate::volume::cache::MetadataCache;
use farshore_types::{Attr, ExtentView, Ino, LogIndex, Query, QueryReply};
use std::sync::Arc;

impl Volume {
    pub(in crate::volume) async fn ask(&self, query: Query, context: impl Fn() -> String) -> Result<QueryReply, FsError> {
        self.creations.wait_for_query(&query).await;
        self.session.query(query).await.map_err(|error| FsError::of_op(error, context()))
    }

    pub(in crate::volume) async fn ask_attr(&self, query: Query, context: impl Fn() -> String) -> Result<Attr, FsError> {
        self.ask_attr_at(query, context).await.map(|(attr, _)| attr)
    }

    /// Attributes that no cache of this client has answered.
    #[cfg(feature = "fuse")]
    pub(crate) async fn getattr_uncached(&self, ino: Ino) -> Result<Attr, FsError> {
        self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await
    }

    /// Asks for attributes. Also returns the index of the state that they come from.
    pub(in crate::volume) async fn ask_attr_at(
        &self,
        query: Query,
        context: impl Fn() -> String,
    ) -> Result<(Attr, LogIndex), FsError> {
        self.creations.wait_for_query(&query).await;
        attr_in(self.session.query_at(query).await, context)
    }

    /// Answers a program's query, under a promise if there is one.
    pub(in crate::volume) async fn read_metadata(&self, query: Query) -> Result<(QueryReply, LogIndex), OpError> {
        self.creations.wait_for_query(&query).await;
        self.session.read(query, false).await
    }
}

/// Asks for the slices of a chunk of an open inode, and passes them to the cache.
pub(in crate::volume) async fn ask_slices(
    session: &Session,
    cache: &MetadataCache,
    ino: Ino,
    chunk: u32,
) -> Result<Arc<[ExtentView]>, FsError> {
    let (since, context) = (cache.seq(), || format!("slices of chunk {chunk} of {ino}"));
    match session.query(Query::Slices { ino, chunk }).await.map_err(|error| FsError::of_op(error, context()))? {
        QueryReply::Slices(slices) => {
            let slices: Arc<[ExtentView]> = slices.into();
            cache.slices_answered(ino, chunk, slices.clone(), since);
            Ok(slices)
        }
        other => Err(unexpected(&other, context())),
    }
}

/// The attributes in an answer, and the index of their state.
pub(in crate::volume) fn attr_in(
    answer: Result<(QueryReply, LogIndex), OpError>,
    context: impl Fn() -> String,
) -> Result<(Attr, LogIndex), FsError> {
    match answer.map_err(|error| FsError::of_op(error, context()))? {
        (QueryReply::Attr(attr), index) => Ok((attr, index)),
        (other, _) => Err(unexpected(&other, context())),
    }
}
