//! Sends queries, each after the local creations that it must see.

use super::entries::unexpected;
use crate::error::{FsError, OpError};
use crate::volume::Volume;
use farshore_types::{Attr, LogIndex, Query, QueryReply};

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
