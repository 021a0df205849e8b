//! Tells the streams of a far mount from an ordinary one. A far mount is in a mirror's region, and has two streams under one session id:
//! it writes at the primary and reads at the mirror.

use super::refuse::refused;
use crate::machine::role::Tenure;
use crate::node::Node;
use farshore_types::{ClusterId, Role, SessionId};
use farshore_wire::v1::{Hello, Refused, hello::Kind, refused::Kind as Why};

/// What a connection is for. A client that changes its source connects again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// The session's only stream.
    #[default]
    Direct,
    /// The writing stream of a session that reads at this mirror, and uses a reply only when the mirror has applied it.
    Writing(ClusterId),
    Reading,
}

impl Route {
    pub fn reads_at(self) -> Option<ClusterId> {
        if let Route::Writing(cluster) = self { Some(cluster) } else { None }
    }
}

/// The route that a client asks for. To be called before the client is registered: a reading stream that reached the primary would close
/// the writing stream of its own session.
pub(super) fn of(node: &Node, hello: &Hello, tenure: Tenure) -> Result<Route, Refused> {
    if !hello.reading && hello.reads_at.is_none() {
        return Ok(Route::Direct);
    }
    match (hello.kind(), hello.reading, hello.reads_at.map(u8::try_from)) {
        (Kind::Writer, false, Some(Ok(cluster))) if ClusterId(cluster) != node.config.cluster => {
            Ok(Route::Writing(ClusterId(cluster)))
        }
        (Kind::Writer, false, Some(Ok(_))) => Ok(Route::Direct),
        (Kind::Reader, true, None) => match tenure.role {
            Role::Mirror if node.state.header()?.zones.is_some() => {
                Err(refused(Why::NotReady, "the volume has several zones: read on the writing stream"))
            }
            Role::Mirror => Ok(Route::Reading),
            Role::Primary => Err(refused(Why::NotMirror, "this cluster is the primary: read on the writing stream")),
            _ => Err(refused(Why::NotReady, "this cluster is not a mirror now")),
        },
        _ => Err(refused(Why::Invalid, "only a reader may set `reading`, and only a writer `reads_at`, which names a cluster")),
    }
}

/// Puts a route into effect, after the connection has got its welcome.
pub(super) fn begin(node: &Node, session: SessionId, connection: u64, route: Route) -> Result<(), Refused> {
    node.registry.set_route(session, connection, route);
    if route == Route::Reading {
        node.registry.send_first_position(session, node.state.header()?.index);
    }
    Ok(())
}
