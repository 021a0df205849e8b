//! Starts nodes on tokio. This is a crate of its own, because consensus takes a minute to compile for a runtime. Here it depends on neither
//! the client nor `control`, so an edit of those does not compile it again.

use farshore_primary::{Node, NodeParts, StartError};
use futures::future::BoxFuture;
use openraft::TokioRuntime;
use std::sync::Arc;

/// Starts a node on tokio.
// Boxed and never inlined, so that the code is compiled here and not in each crate that calls it.
#[inline(never)]
pub fn start(parts: NodeParts) -> BoxFuture<'static, Result<Arc<Node>, StartError>> {
    Box::pin(Node::start::<TokioRuntime>(parts))
}
