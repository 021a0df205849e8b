//! The service that makes claims, snapshots and tokens. Each call can be repeated, also after it was interrupted.

use crate::calls::{Answer, Busy, capabilities, check_use, internal, require, status};
use crate::claims;
use crate::issuer::Issuer;
use crate::proto::{self, *};
use farshore_client::FileSystem;
use farshore_client::internal::paths::{self, Removal};
use farshore_control::Deployment;
use farshore_control::quotas::QuotaSubject;
use farshore_control::snapshots::{SnapshotInfo, SnapshotRestore};
use farshore_control::token::TokenInfo;
use farshore_types::Access;
use std::io::ErrorKind;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// It creates and deletes volumes (1), attaches them (2), takes snapshots (5), clones (7), attaches for reading (8), and expands (9).
const CAPABILITIES: [i32; 6] = [1, 2, 5, 7, 8, 9];
/// Pods run as any user.
const CLAIM_MODE: u16 = 0o777;
/// So only the directory of all claims keeps the users of other mounts out of them.
const TOP_MODE: u16 = 0o700;

pub struct ControllerOptions {
    /// The deployment, with an operator's rights.
    pub deployment: Deployment,
    /// A client of the whole volume, as root.
    pub files: FileSystem,
    pub issuer: Issuer,
}

pub struct Controller {
    pub(crate) work: Arc<ControllerOptions>,
    busy: Busy,
}

impl Controller {
    pub fn new(options: ControllerOptions) -> Controller {
        Controller { work: Arc::new(options), busy: Busy::default() }
    }
}

impl ControllerOptions {
    fn volume(&self) -> Option<&str> {
        Some(self.issuer.volume())
    }

    async fn exists(&self, id: &str) -> Result<bool, Status> {
        if !claims::is_path(id) {
            return Ok(false);
        }
        match self.files.symlink_metadata(id).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(false),
            found => found.map(|it| it.is_dir()).map_err(internal),
        }
    }

    async fn find(&self, id: &str) -> Result<(), Status> {
        let missing = || Status::not_found(format!("the volume has no directory {id:?}; a handle is an absolute path"));
        self.exists(id).await?.then_some(()).ok_or_else(missing)
    }

    /// The limit of a directory's quota, and what it uses.
    async fn quota(&self, id: &str) -> Result<Option<(u64, u64)>, Status> {
        let all = self.deployment.quotas(self.volume()).await.map_err(status)?.quotas;
        Ok(all
            .iter()
            .find(|quota| quota.path.as_deref() == Some(id))
            .and_then(|quota| Some((quota.max_bytes?, quota.used_bytes))))
    }

    async fn set_quota(&self, id: &str, bytes: u64) -> Result<u64, Status> {
        let set = self.deployment.set_quota(self.volume(), &QuotaSubject::Path(id.to_owned()), (Some(bytes), None)).await;
        set.map(|_| bytes).map_err(status)
    }

    async fn snapshot(&self, id: &str) -> Result<Option<SnapshotInfo>, Status> {
        let all = self.deployment.snapshots(self.volume()).await.map_err(status)?.snapshots;
        Ok(all.into_iter().rfind(|snapshot| snapshot.name == id && id.starts_with(claims::SNAPSHOT_PREFIX)))
    }

    /// Makes the directory of all claims, and closes it if it is open to all users. A group that an operator has let in stays.
    async fn close_top(&self) -> Result<(), Status> {
        self.files.create_dir_all(claims::TOP).await.map_err(internal)?;
        let top = self.files.metadata(claims::TOP).await.map_err(internal)?;
        if top.uid != 0 {
            self.files.set_owner(claims::TOP, Some(0), None).await.map_err(internal)?;
        }
        if top.uid != 0 || top.mode & 0o007 != 0 {
            self.files.set_permissions(claims::TOP, TOP_MODE).await.map_err(internal)?;
        }
        Ok(())
    }

    /// Makes a claim's directory, which appears with all its content.
    async fn fill(&self, id: &str, source: Option<&source::Of>, bytes: u64) -> Result<(), Status> {
        let fits = |used: u64| match used <= bytes {
            true => Ok(()),
            false => Err(Status::out_of_range(format!("the source has {used} bytes; ask for at least so many"))),
        };
        self.close_top().await?;
        match source {
            None => self.files.create_dir(id).await.map_err(internal),
            Some(source::Of::Volume(Id { id: source })) => {
                self.find(source).await?;
                fits(self.quota(source).await?.map_or(0, |(_, used)| used))?;
                self.files.clone_tree(source, id, true).await.map_err(internal)
            }
            Some(source::Of::Snapshot(Id { id: name })) => {
                let snapshot = self.snapshot(name).await?.ok_or_else(|| Status::not_found("there is no such snapshot"))?;
                fits(snapshot.bytes)?;
                let restore = SnapshotRestore { name: snapshot.name, to: Some(id.to_owned()), ..SnapshotRestore::default() };
                self.deployment.restore_snapshot(self.volume(), &restore).await.map(drop).map_err(status)
            }
        }
    }

    /// A claim is complete when it has its quota.
    async fn create(&self, id: String, request: CreateRequest) -> Result<Created, Status> {
        let (range, source) = (request.capacity.unwrap_or_default(), request.source.as_ref().and_then(|it| it.of.as_ref()));
        let wanted = claims::capacity(range)?;
        if !self.exists(&id).await? {
            self.fill(&id, source, wanted).await?;
        }
        let bytes = match self.quota(&id).await? {
            Some((limit, _)) if claims::allows(range, limit) => limit,
            Some((limit, _)) => return Err(Status::already_exists(format!("the claim exists with {limit} bytes"))),
            None if source.is_some() => self.set_quota(&id, wanted).await?,
            None => {
                self.files.set_permissions(&id, CLAIM_MODE).await.map_err(internal)?;
                self.set_quota(&id, wanted).await?
            }
        };
        Ok(Created { volume: Some(created::Volume { capacity: bytes as i64, id, source: request.source }) })
    }

    async fn delete(&self, id: &str) -> Result<Empty, Status> {
        if !self.exists(id).await? {
            return Ok(Empty {});
        }
        if !claims::is_claim(id) {
            return Err(Status::failed_precondition("the driver deletes only its own claims; set the reclaim policy to Retain"));
        }
        self.detach(id, "").await?;
        let mut left = None;
        let note = |removal| {
            if let Removal::Left(error) = removal {
                left.get_or_insert(error);
            }
        };
        let removed = paths::remove(self.files.volume(), id.as_bytes(), true, note).await;
        left.map_or(removed, Err).map(|()| Empty {}).map_err(internal)
    }

    async fn expand(&self, id: &str, range: ByteRange) -> Result<Expanded, Status> {
        let wanted = claims::capacity(range)?;
        self.find(id).await?;
        let bytes = match self.quota(id).await? {
            Some((limit, _)) if limit >= wanted => limit,
            Some(_) => self.set_quota(id, wanted).await?,
            None => {
                return Err(Status::failed_precondition(
                    "the directory has no quota to raise; set one with `farshore quota set`",
                ));
            }
        };
        Ok(Expanded { capacity: bytes as i64 })
    }

    /// The tokens of a directory for one node, or for all if `node` is empty.
    async fn tokens_of(&self, id: &str, node: &str) -> Result<Vec<TokenInfo>, Status> {
        let (all, name) = (self.deployment.tokens_made_for(self.volume(), id).await.map_err(status)?, claims::token_name(node));
        let is_meant = |token: &TokenInfo| token.name == name || node.is_empty() && token.name.starts_with(&name);
        Ok(all.into_iter().filter(is_meant).collect())
    }

    /// A repeated call makes another token, and leaves the earlier one to the mount that may have it.
    async fn attach(&self, id: &str, node: &str, is_read_only: bool) -> Result<Attached, Status> {
        self.find(id).await?;
        let Some((region, _)) = node.split_once('/').filter(|(region, _)| self.deployment.region(region).is_ok()) else {
            return Err(Status::not_found(format!("the node {node:?} is in no region of the volume; see its driver's --region")));
        };
        if claims::is_claim(id) {
            self.close_top().await?;
        }
        let access = if is_read_only { Access::ReadOnly } else { Access::ReadWrite };
        if self.tokens_of(id, node).await?.iter().any(|token| token.access != access) {
            return Err(Status::already_exists("the node has the volume with another access"));
        }
        Ok(Attached { context: self.issuer.issue((id, access), claims::token_name(node), region).await? })
    }

    async fn detach(&self, id: &str, node: &str) -> Result<Empty, Status> {
        for token in self.tokens_of(id, node).await? {
            self.deployment.revoke_token(self.issuer.volume(), &token.id).await.map_err(status)?;
        }
        Ok(Empty {})
    }

    async fn take_snapshot(&self, name: &str, id: String) -> Result<SnapshotTaken, Status> {
        let snapshot = match self.snapshot(name).await? {
            Some(known) if known.state == "deleting" => return Err(Status::aborted("a snapshot of this name is being deleted")),
            Some(known) if known.path != id => return Err(Status::already_exists("a snapshot of another volume has this name")),
            Some(known) => known,
            None => {
                self.find(&id).await?;
                self.deployment.create_snapshot(self.volume(), Some(name), &id).await.map_err(status)?
            }
        };
        let taken: jiff::Timestamp = snapshot.taken.parse().map_err(internal)?;
        let taken = Some(snapshot_taken::Time { seconds: taken.as_second(), nanos: taken.subsec_nanosecond() });
        let (bytes, is_ready) = (snapshot.bytes as i64, snapshot.state == "ready");
        Ok(SnapshotTaken { snapshot: Some(snapshot_taken::Snapshot { bytes, id: snapshot.name, volume: id, taken, is_ready }) })
    }

    async fn delete_snapshot(&self, id: &str) -> Result<Empty, Status> {
        if self.snapshot(id).await?.is_some() {
            self.deployment.delete_snapshot(self.volume(), id).await.map_err(status)?;
        }
        Ok(Empty {})
    }
}

fn check_uses(uses: &[Use]) -> Result<(), Status> {
    check_use(uses.first())?;
    uses.iter().try_for_each(|used| check_use(Some(used)).map(drop))
}

#[tonic::async_trait]
impl proto::controller_server::Controller for Controller {
    async fn controller_get_capabilities(&self, _: Request<Empty>) -> Answer<Capabilities> {
        Ok(Response::new(capabilities(&CAPABILITIES)))
    }

    async fn create_volume(&self, request: Request<CreateRequest>) -> Answer<Created> {
        let (work, request) = (self.work.clone(), request.into_inner());
        require(&[("name", &request.name)]).and(check_uses(&request.uses))?;
        if let Some(name) = request.parameters.keys().find(|name| !name.starts_with("csi.storage.k8s.io/")) {
            return Err(Status::invalid_argument(format!(
                "there is no parameter {name:?}; options of mounts go into mountOptions"
            )));
        }
        let id = claims::path_of(&request.name);
        self.busy.run("CreateVolume", id.clone(), async move { work.create(id, request).await }).await
    }

    async fn delete_volume(&self, request: Request<Id>) -> Answer<Empty> {
        let (work, Id { id }) = (self.work.clone(), request.into_inner());
        require(&[("volume id", &id)])?;
        self.busy.run("DeleteVolume", id.clone(), async move { work.delete(&id).await }).await
    }

    async fn validate_volume_capabilities(&self, request: Request<ValidateRequest>) -> Answer<Validated> {
        let ValidateRequest { volume, uses } = request.into_inner();
        require(&[("volume id", &volume), ("volume capabilities", if uses.is_empty() { "" } else { "some" })])?;
        self.work.find(&volume).await?;
        Ok(Response::new(match check_uses(&uses) {
            Ok(()) => Validated { confirmed: Some(validated::Confirmed { uses }), why_not: String::new() },
            Err(refusal) => Validated { confirmed: None, why_not: refusal.message().to_owned() },
        }))
    }

    async fn controller_expand_volume(&self, request: Request<ExpandRequest>) -> Answer<Expanded> {
        let (work, ExpandRequest { volume, capacity }) = (self.work.clone(), request.into_inner());
        require(&[("volume id", &volume)])?;
        let range = capacity.ok_or_else(|| Status::invalid_argument("the call lacks its capacity range"))?;
        self.busy.run("ControllerExpandVolume", volume.clone(), async move { work.expand(&volume, range).await }).await
    }

    async fn controller_publish_volume(&self, request: Request<AttachRequest>) -> Answer<Attached> {
        let (work, AttachRequest { volume, node, used, is_read_only }) = (self.work.clone(), request.into_inner());
        require(&[("volume id", &volume), ("node id", &node)])?;
        let (thing, is_read_only) = (format!("{volume} on {node}"), check_use(used.as_ref())? || is_read_only);
        self.busy.run("ControllerPublishVolume", thing, async move { work.attach(&volume, &node, is_read_only).await }).await
    }

    async fn controller_unpublish_volume(&self, request: Request<DetachRequest>) -> Answer<Empty> {
        let (work, DetachRequest { volume, node }) = (self.work.clone(), request.into_inner());
        require(&[("volume id", &volume)])?;
        self.busy
            .run("ControllerUnpublishVolume", format!("{volume} on {node}"), async move { work.detach(&volume, &node).await })
            .await
    }

    async fn create_snapshot(&self, request: Request<SnapshotRequest>) -> Answer<SnapshotTaken> {
        let (work, SnapshotRequest { volume, name }) = (self.work.clone(), request.into_inner());
        require(&[("volume id", &volume), ("name", &name)])?;
        let name = claims::snapshot_of(&name);
        self.busy.run("CreateSnapshot", name.clone(), async move { work.take_snapshot(&name, volume).await }).await
    }

    async fn delete_snapshot(&self, request: Request<Id>) -> Answer<Empty> {
        let (work, Id { id }) = (self.work.clone(), request.into_inner());
        require(&[("snapshot id", &id)])?;
        self.busy.run("DeleteSnapshot", id.clone(), async move { work.delete_snapshot(&id).await }).await
    }
}
