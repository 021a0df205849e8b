//! Starts and ends the one mount that a claim has on a node.
//!
//! A mount ends with the container in which it was started. So the driver can leave this to another process of itself, which is not restarted.

use crate::calls::{TOKEN, internal};
use crate::proto::node_client::NodeClient;
use crate::proto::{StageRequest, VolumeAt};
use crate::{claims, kernel};
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

pub struct MountOptions {
    /// The program `farshore`.
    pub program: PathBuf,
    pub volume: String,
    pub region: String,
    /// Where the token, the options and the log of each mount lie.
    pub directory: PathBuf,
    /// Options as in `/etc/fstab`, which come before those of a claim.
    pub options: Vec<String>,
}

pub enum Mounter {
    Here(MountOptions),
    /// The socket of the process that mounts.
    Elsewhere(PathBuf),
}

async fn connect(socket: &std::path::Path) -> Result<NodeClient<Channel>, Status> {
    let away =
        |error| Status::unavailable(format!("the mounter at {} does not answer; does its pod run? {error}", socket.display()));
    Endpoint::from_shared(format!("unix://{}", socket.display()))
        .map_err(internal)?
        .connect()
        .await
        .map(NodeClient::new)
        .map_err(away)
}

/// Its message goes to a file, because a mount in the background could keep a pipe open.
async fn run(command: &mut Command) -> Result<(), Status> {
    let (mut said, mut message) = (tempfile::tempfile().map_err(internal)?, String::new());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::try_clone(&said).map_err(internal)?);
    if command.status().await.map_err(internal)?.success() {
        return Ok(());
    }
    said.rewind().and_then(|()| said.read_to_string(&mut message)).map_err(internal)?;
    Err(internal(message.trim()))
}

impl MountOptions {
    fn file(&self, staging_path: &str, extension: &str) -> PathBuf {
        self.directory.join(claims::hashed(staging_path)).with_extension(extension)
    }

    async fn mount(&self, StageRequest { context, staging_path, used, .. }: StageRequest) -> Result<(), Status> {
        if kernel::at(&staging_path, kernel::is_served).await? {
            return Ok(());
        }
        let token =
            context.get(TOKEN).ok_or_else(|| Status::failed_precondition("the volume is not attached, so it has no token"))?;
        let mut file = tempfile::NamedTempFile::new_in(&self.directory).map_err(internal)?;
        file.write_all(token.as_bytes()).map_err(internal)?;
        file.persist(self.file(&staging_path, "token")).map_err(internal)?;
        let of_claim = used.and_then(|used| used.file_system).map(|it| it.options).unwrap_or_default();
        let options = [&self.options[..], &of_claim].concat().join(",");
        self.start(&staging_path, &options).await?;
        let kept = File::options().write(true).create(true).truncate(true).mode(0o600).open(self.file(&staging_path, "options"));
        kept.and_then(|mut kept| kept.write_all(options.as_bytes())).map_err(internal)
    }

    async fn start(&self, path: &str, options: &str) -> Result<(), Status> {
        let mut command = Command::new(&self.program);
        command.args(["mount", "--background", "--allow-other", "--region", &self.region]);
        command.arg("--token").arg(self.file(path, "token")).arg("--log").arg(self.file(path, "log"));
        command.args((!options.is_empty()).then_some(["-o", options]).into_iter().flatten());
        run(command.args(["--", &self.volume, path])).await
    }

    /// Fails unless the mount has committed everything. A mount that has ended before that is started again, and commits what it has left.
    async fn unmount(&self, path: &str) -> Result<(), Status> {
        let (kept, mut is_served) = (self.file(path, "options"), kernel::at(path, kernel::is_served).await?);
        if !is_served && let Ok(options) = fs::read_to_string(&kept) {
            match self.start(path, &options).await {
                Ok(()) => is_served = true,
                // The claim's token is revoked when it is detached by force. What such a mount has staged stays listed in `farshore staged`.
                Err(_) if !options.split(',').any(|option| option == "writeback") => {}
                Err(refusal) => {
                    let (why, kept) = (refusal.message(), kept.display());
                    return Err(internal(format!(
                        "the claim's mount may have left changes: {why}; to give them up, remove {kept}"
                    )));
                }
            }
        }
        if is_served {
            run(Command::new(&self.program).args(["umount", "--", path])).await?;
        }
        // A file that is missing was removed by an earlier call.
        ["options", "token", "log"].iter().for_each(|extension| drop(fs::remove_file(self.file(path, extension))));
        Ok(())
    }
}

impl Mounter {
    pub(crate) async fn stage(&self, request: StageRequest) -> Result<(), Status> {
        match self {
            Mounter::Here(options) => options.mount(request).await,
            Mounter::Elsewhere(socket) => connect(socket).await?.node_stage_volume(request).await.map(drop),
        }
    }

    pub(crate) async fn unstage(&self, request: VolumeAt) -> Result<(), Status> {
        match self {
            Mounter::Here(options) => options.unmount(&request.path).await,
            Mounter::Elsewhere(socket) => connect(socket).await?.node_unstage_volume(request).await.map(drop),
        }
    }
}
