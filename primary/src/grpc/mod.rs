//! gRPC for a node: one listener with four services for all its groups, and the connections to its peers. A group itself uses only channels.

mod host;
mod keeper;
mod query_stream;
mod routes;
mod services;
mod shared_calls;
mod transport;

pub use farshore_wire::listen::ServeError;
pub use routes::{Group, GroupControl, HostOutcome, Routes};
pub use services::{BoundNode, bind, pump};
pub use shared_calls::SharedCalls;
pub use transport::GrpcTransport;
