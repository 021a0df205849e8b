//! A driver of the Container Storage Interface, by which Kubernetes gives pods directories of a volume (decision 0133).
//!
//! The [`Controller`] makes claims, snapshots and tokens. A [`Node`] binds a claim's mount into pods, and its [`Mounter`] starts that mount,
//! in this process or in one that outlives it. The controller's [`Issuer`] shares credentials with the nodes.

mod calls;
mod claims;
mod controller;
mod credentials;
mod issuer;
mod kernel;
mod mounter;
mod node;
mod sharing;

#[allow(clippy::all, clippy::pedantic, unreachable_pub, missing_docs, reason = "it is generated")]
pub mod proto {
    tonic::include_proto!("csi.v1");
}

pub use controller::{Controller, ControllerOptions};
pub use issuer::Issuer;
pub use mounter::{MountOptions, Mounter};
pub use node::Node;
pub use sharing::Sharing;

use proto::controller_server::ControllerServer;
use proto::identity_server::{Identity, IdentityServer};
use proto::node_server::NodeServer;
use proto::{Capabilities, Capability, Empty, PluginInfo, capability};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response};

/// The plugin's capabilities: it has a controller, and expands volumes that are in use.
const CONTROLLER_SERVICE: i32 = 1;
const ONLINE_EXPANSION: i32 = 1;

/// The services of one process.
pub struct Driver {
    /// The name by which storage classes know the driver.
    pub name: String,
    pub controller: Option<Controller>,
    pub node: Option<Node>,
}

struct Plugin(String);

#[tonic::async_trait]
impl Identity for Plugin {
    async fn get_plugin_info(&self, _: Request<Empty>) -> calls::Answer<PluginInfo> {
        Ok(Response::new(PluginInfo { name: self.0.clone(), version: env!("CARGO_PKG_VERSION").to_owned() }))
    }

    async fn get_plugin_capabilities(&self, _: Request<Empty>) -> calls::Answer<Capabilities> {
        let mut capabilities = calls::capabilities(&[CONTROLLER_SERVICE]);
        capabilities
            .all
            .push(Capability { of_service: None, of_expansion: Some(capability::Number { number: ONLINE_EXPANSION }) });
        Ok(Response::new(capabilities))
    }

    /// A restart of the driver would not help a cluster that is away, so this does not ask it.
    async fn probe(&self, _: Request<Empty>) -> calls::Answer<Empty> {
        Ok(Response::new(Empty {}))
    }
}

/// Listens at a socket that only this user can use. It replaces that of an earlier process.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    if std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).map(|()| listener)
}

impl Driver {
    /// Answers calls until `shutdown` resolves. Kubernetes repeats those that were under way.
    pub async fn serve(self, listener: UnixListener, shutdown: impl Future<Output = ()>) -> io::Result<()> {
        let (work, node) = (self.controller.as_ref().map(|controller| controller.work.clone()), self.node.clone());
        let sharing = async { Some(work?.issuer.keep_shared().await) };
        let renewal = async { Some(node?.keep_renewed().await) };
        let services = tonic::transport::Server::builder()
            .add_service(IdentityServer::new(Plugin(self.name)))
            .add_optional_service(self.controller.map(ControllerServer::new))
            .add_optional_service(self.node.map(NodeServer::new));
        tokio::select! {
            ended = services.serve_with_incoming(UnixListenerStream::new(listener)) => ended.map_err(io::Error::other),
            Some(never) = sharing => match never {},
            Some(never) = renewal => match never {},
            () = shutdown => Ok(()),
        }
    }
}
