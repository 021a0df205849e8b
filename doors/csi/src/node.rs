//! The service on each machine with pods. What it knows of them is in the kernel's table of mounts.

use crate::calls::{Answer, Busy, capabilities, check_use, require};
use crate::credentials::NodeCredentials;
use crate::proto::statistics::{Usage, usage::Unit};
use crate::proto::{self, Capabilities, Empty, Id, PublishRequest, StageRequest, Statistics, VolumeAt};
use crate::{Mounter, kernel};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// It stages volumes (1), and has statistics (2).
const CAPABILITIES: [i32; 2] = [1, 2];

#[derive(Clone)]
pub struct Node {
    id: String,
    mounter: Arc<Mounter>,
    credentials: Arc<NodeCredentials>,
    busy: Busy,
}

impl Node {
    /// `credentials` is the file with what the controller shares with the nodes.
    pub fn new(region: &str, name: &str, mounter: Mounter, credentials: Option<PathBuf>) -> Node {
        let credentials = Arc::new(NodeCredentials(credentials));
        Node { id: format!("{region}/{name}"), mounter: Arc::new(mounter), credentials, busy: Busy::default() }
    }

    pub(crate) async fn keep_renewed(&self) -> Infallible {
        self.credentials.keep_renewed(self.mounter.directory()).await
    }

    /// Returns when this process's children serve all mounts that earlier mounters have started or are starting.
    pub async fn take_over(&self) {
        if let Mounter::Here(options) = &*self.mounter {
            options.take_over(&self.busy).await;
        }
    }

    /// Returns when no mount would end with this process's container.
    pub async fn outlast_mounts(&self) {
        if let Mounter::Here(options) = &*self.mounter {
            options.outlast_mounts().await;
        }
    }
}

async fn publish(PublishRequest { staging_path, path, .. }: PublishRequest, is_read_only: bool) -> Result<Empty, Status> {
    // Otherwise the pod would write into the empty directory on the node's disk.
    if !kernel::at(&staging_path, kernel::is_served).await? {
        return Err(Status::failed_precondition(
            "the volume is not mounted on this node; end all its pods here, and start them again",
        ));
    }
    kernel::at(&path, move |path| kernel::bind(staging_path.as_ref(), path, is_read_only)).await.map(|()| Empty {})
}

fn unpublish(path: &Path) -> std::io::Result<Empty> {
    kernel::unmount(path)?;
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(Empty {}),
    }
}

async fn statistics(path: String) -> Result<Statistics, Status> {
    let space = kernel::at(&path, |path| kernel::is_mounted(path)?.then(|| kernel::space(path)).transpose()).await?;
    let space = space.ok_or_else(|| Status::not_found("no volume is mounted there"))?;
    let usage = |unit: Unit, total: u64, free: u64| {
        let [total, free] = [total, free].map(|amount| i64::try_from(amount).unwrap_or(i64::MAX));
        Usage { free, total, used: total - free, unit: unit.into() }
    };
    let bytes = usage(Unit::Bytes, space.f_blocks.saturating_mul(space.f_frsize), space.f_bavail.saturating_mul(space.f_frsize));
    Ok(Statistics { usages: vec![bytes, usage(Unit::Inodes, space.f_files, space.f_ffree)] })
}

#[tonic::async_trait]
impl proto::node_server::Node for Node {
    async fn node_get_capabilities(&self, _: Request<Empty>) -> Answer<Capabilities> {
        Ok(Response::new(capabilities(&CAPABILITIES)))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Answer<Id> {
        Ok(Response::new(Id { id: self.id.clone() }))
    }

    async fn node_stage_volume(&self, request: Request<StageRequest>) -> Answer<Empty> {
        let (mounter, mut request) = (self.mounter.clone(), request.into_inner());
        require(&[("volume id", &request.volume), ("staging path", &request.staging_path)])?;
        check_use(request.used.as_ref())?;
        self.credentials.complete(&mut request.context)?;
        let path = request.staging_path.clone();
        self.busy.run("NodeStageVolume", path, async move { mounter.stage(request).await.map(|()| Empty {}) }).await
    }

    async fn node_unstage_volume(&self, request: Request<VolumeAt>) -> Answer<Empty> {
        let (mounter, request) = (self.mounter.clone(), request.into_inner());
        require(&[("volume id", &request.volume), ("staging path", &request.path)])?;
        self.busy
            .run("NodeUnstageVolume", request.path.clone(), async move { mounter.unstage(request).await.map(|()| Empty {}) })
            .await
    }

    async fn node_publish_volume(&self, request: Request<PublishRequest>) -> Answer<Empty> {
        let request = request.into_inner();
        require(&[("volume id", &request.volume), ("target path", &request.path)])?;
        let is_read_only = check_use(request.used.as_ref())? || request.is_read_only;
        self.busy.run("NodePublishVolume", request.path.clone(), publish(request, is_read_only)).await
    }

    async fn node_unpublish_volume(&self, request: Request<VolumeAt>) -> Answer<Empty> {
        let VolumeAt { volume, path } = request.into_inner();
        require(&[("volume id", &volume), ("target path", &path)])?;
        self.busy.run("NodeUnpublishVolume", path.clone(), async move { kernel::at(&path, unpublish).await }).await
    }

    /// A mount that waits for its cluster holds one thread, and not one for each call.
    async fn node_get_volume_stats(&self, request: Request<VolumeAt>) -> Answer<Statistics> {
        let VolumeAt { volume, path } = request.into_inner();
        require(&[("volume id", &volume), ("volume path", &path)])?;
        self.busy.run("NodeGetVolumeStats", format!("the space of {path}"), statistics(path)).await
    }
}
