//! Starts and ends the one mount that a claim has on a node.
//!
//! A mount ends with the container in which it was started. So the driver can leave this to another process of itself, whose successor
//! takes the mounts over before it ends.

use crate::calls::{Busy, TOKEN, internal};
use crate::proto::node_client::NodeClient;
use crate::proto::{StageRequest, VolumeAt};
use crate::{claims, kernel};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::process::Command;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// The pause before a takeover is tried again.
const TAKE_AGAIN: Duration = Duration::from_secs(5);
/// Interval at which a process that is to end counts its mounts. Another process takes them over, and tells it nothing.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// For so long, a token without a mount is that of a mount which another mounter is starting.
const STARTING_MAX: Duration = Duration::from_secs(120);

pub struct MountOptions {
    /// The program `farshore`.
    pub program: PathBuf,
    pub volume: String,
    pub region: String,
    /// Where the token, the options, the owner and the log of each mount lie.
    pub directory: PathBuf,
    /// Options as in `/etc/fstab`, which come before those of a claim.
    pub options: Vec<String>,
}

/// Stands in the file `owner` of each mount that this process has started or taken over.
static OWNER: LazyLock<String> = LazyLock::new(|| hex::encode(rand::random::<[u8; 16]>()));
/// Is held while a mount passes to this process.
static TAKING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub enum Mounter {
    Here(Arc<MountOptions>),
    /// The socket of the process that mounts.
    Elsewhere(PathBuf),
}

async fn connect(socket: &Path) -> Result<NodeClient<Channel>, Status> {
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

/// Replaces a file in one step. Only this user can read it.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    farshore_disk::write_durably(path, text.as_bytes(), 0o600)
}

/// Keeps a renewal from bringing back a token file that is replaced or removed meanwhile.
pub(crate) fn lock_tokens(directory: &Path) -> io::Result<File> {
    File::open(directory).and_then(|directory| directory.lock().map(|()| directory))
}

pub(crate) fn token_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    let is_hash = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem.len() == claims::hashed("").len());
    Ok(paths.filter(|path| path.extension().is_some_and(|it| it == "token") && is_hash(path)).collect())
}

fn is_own(token: &Path) -> bool {
    fs::read_to_string(token.with_extension("owner")).is_ok_and(|owner| owner == *OWNER)
}

impl MountOptions {
    fn file(&self, staging_path: &str, extension: &str) -> PathBuf {
        self.directory.join(claims::hashed(staging_path)).with_extension(extension)
    }

    fn own(&self, staging_path: &str) -> Result<(), Status> {
        write_private(&self.file(staging_path, "owner"), &OWNER).map_err(internal)
    }

    async fn mount(&self, StageRequest { context, staging_path, used, .. }: StageRequest) -> Result<(), Status> {
        let is_served = kernel::at(&staging_path, kernel::is_served).await?;
        let token =
            context.get(TOKEN).ok_or_else(|| Status::failed_precondition("the volume is not attached, so it has no token"))?;
        if !is_served {
            self.own(&staging_path)?;
        }
        // A mount that has outlasted a detachment by force needs the token of the new attachment.
        lock_tokens(&self.directory)
            .and_then(|_turn| write_private(&self.file(&staging_path, "token"), token))
            .map_err(internal)?;
        if is_served {
            return Ok(());
        }
        let of_claim = used.and_then(|used| used.file_system).map(|it| it.options).unwrap_or_default().join(",");
        self.start(&staging_path, &of_claim, None).await?;
        write_private(&self.file(&staging_path, "options"), &of_claim).map_err(internal)
    }

    fn options_with(&self, of_claim: &str) -> String {
        Vec::from_iter(self.options.iter().map(String::as_str).chain([of_claim]).filter(|options| !options.is_empty())).join(",")
    }

    async fn start(&self, path: &str, of_claim: &str, flag: Option<&str>) -> Result<(), Status> {
        let (mut command, options) = (Command::new(&self.program), self.options_with(of_claim));
        command.args(["mount", "--background", "--allow-other", "--region", &self.region]).args(flag);
        command.arg("--token").arg(self.file(path, "token")).arg("--log").arg(self.file(path, "log"));
        command.args((!options.is_empty()).then_some(["-o", &options]).into_iter().flatten());
        run(command.args(["--", &self.volume, path])).await
    }

    /// Fails unless the mount has committed everything. A mount that has ended before that is started again, and commits what it has left.
    async fn unmount(&self, path: &str) -> Result<(), Status> {
        let (kept, mut is_served) = (self.file(path, "options"), kernel::at(path, kernel::is_served).await?);
        if !is_served && let Ok(options) = fs::read_to_string(&kept) {
            match self.start(path, &options, None).await {
                Ok(()) => is_served = true,
                // The claim's token is revoked when it is detached by force. What such a mount has staged stays listed in `farshore staged`.
                Err(_) if !self.options_with(&options).split(',').any(|option| option == "writeback") => {}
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
        let _turn = lock_tokens(&self.directory).map_err(internal)?;
        // A file that is missing was removed by an earlier call.
        ["options", "token", "owner", "log"].iter().for_each(|extension| drop(fs::remove_file(self.file(path, extension))));
        Ok(())
    }

    /// A mount whose process is dead has nothing to pass on.
    async fn take(self: Arc<Self>, path: String) -> Result<(), Status> {
        let _taking = TAKING.lock().await;
        if kernel::at(&path, kernel::is_served).await? {
            let old = "an earlier release has started it, so drain this node, which that release needs once more";
            let options = fs::read_to_string(self.file(&path, "options")).map_err(|_| Status::failed_precondition(old))?;
            self.start(&path, &options, Some("--takeover")).await?;
            tracing::info!("the mount on {path} is taken over");
        }
        self.own(&path)
    }

    /// Returns when each mount of this process has been unstaged or taken over.
    pub(crate) async fn outlast_mounts(&self) {
        for round in 0_u64.. {
            let (taking, mounts) = (TAKING.lock().await, farshore_client::internal::fuse::our_mounts());
            let points = mounts.iter().filter_map(|mount| mount.point.to_str());
            match points.filter(|point| is_own(&self.file(point, "token"))).count() {
                0 => return,
                left if round % 600 == 0 => tracing::warn!("this process ends when its {left} mounts are taken over or unstaged"),
                _ => {}
            }
            drop(taking);
            tokio::time::sleep(COUNT_EVERY).await;
        }
    }

    /// Tries until no mount of another mounter is left. A mount refuses while it cannot commit.
    pub(crate) async fn take_over(self: &Arc<Self>, busy: &Busy) {
        loop {
            let mounts = farshore_client::internal::fuse::our_mounts();
            let points: Vec<&str> = mounts.iter().filter_map(|mount| mount.point.to_str()).collect();
            let (mut tokens, mut is_done) = (token_files(&self.directory).unwrap_or_default(), true);
            tokens.retain(|token| !is_own(token));
            for token in tokens {
                let age = fs::metadata(&token).and_then(|it| it.modified()).ok().and_then(|time| time.elapsed().ok());
                is_done &= match points.iter().find(|point| self.file(point, "token") == token) {
                    Some(path) => busy.run("TakeOver", (*path).to_owned(), self.clone().take((*path).to_owned())).await.is_ok(),
                    None => token.with_extension("options").exists() || age.is_none_or(|age| age > STARTING_MAX),
                };
            }
            if is_done {
                return;
            }
            tokio::time::sleep(TAKE_AGAIN).await;
        }
    }
}

impl Mounter {
    /// Where the files of its mounts lie.
    pub(crate) fn directory(&self) -> &Path {
        match self {
            Mounter::Here(options) => &options.directory,
            Mounter::Elsewhere(socket) => socket.parent().unwrap_or(socket),
        }
    }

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
