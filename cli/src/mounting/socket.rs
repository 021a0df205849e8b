//! The socket at which the process of a mount says what it serves, and how it has ended. An ioctl on the mount could do neither while
//! the cluster is silent, and would keep the mount in use.
//!
//! The socket has an abstract name with the number of the FUSE connection, so it leaves no file behind. Any user can take such a
//! name, so both sides check who the other is. The mount sends lines of JSON. A command sends one byte: that it has
//! unmounted, that it asks for the path of the mount's root, that it sets the consistency, or that it takes the mount over. After that last byte the client library
//! has the socket.

use super::subdir::Subdir;
use super::{ROOT, user};
use crate::error::CliError;
use crate::output::{bytes, note};
use crate::progress::{Progress, Unit};
use farshore_client::fuse::Mounted;
use farshore_client::internal::Reading;
use farshore_client::internal::fuse::MountLine;
use farshore_client::{Consistency, Volume};
use farshore_types::{KeptBack, counted};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines, Take};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// The pause before the mount tries again to listen or to accept. The mount that had the number before may still have the name.
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// The interval at which a mount that is ending shows that it lives.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// How long a command waits for the next line.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long an unmount waits for the mount to accept it, and how long a mount waits until its result is sent.
const COURTESY_MAX: Duration = Duration::from_secs(2);
/// Most bytes that a command reads. It is enough for the heartbeats of a day.
const RECEIVED_BYTES_MAX: u64 = 8 << 20;
/// The bytes that a command sends.
const ASKS_FOR_ROOT: u8 = 1;
const TAKES_OVER: u8 = 2;
const SETS_CLOSE_TO_OPEN: u8 = 8;
const SETS_REGION: u8 = 9;
/// Every other byte means an unmount too. An older command sends 0, and cannot read [`Message::Draining`].
const UNMOUNTED: u8 = 3;
const ENDING: &str = "its process is ending";

/// What a mount says about itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    pub is_read_only: bool,
    /// Whether its root is a subdirectory of the volume.
    pub is_confined: bool,
    /// Its long options, as in `/etc/fstab`, without keys.
    pub options: Vec<String>,
    /// Whether it can name the path of that subdirectory. It cannot if its token hides the directories above.
    #[serde(default)]
    pub names_root: bool,
    /// Whether its program knows takeovers. An older one would read that request as an unmount.
    #[serde(default)]
    pub allows_takeover: bool,
    /// How it reads at present. `None` if it always reads at one cluster, and from an older program, to which no consistency may be sent.
    #[serde(default)]
    pub reading: Option<Reading>,
}

impl Description {
    /// The file or directory that an option names.
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        self.options.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('=')).map(PathBuf::from)
    }
}

impl Description {
    pub fn of(volume: &Volume, has_subdir: bool, options: Vec<String>) -> Description {
        let (is_confined, names_root) = (has_subdir || volume.is_confined(), has_subdir && !volume.is_confined());
        Description {
            is_read_only: volume.is_read_only(),
            is_confined,
            options,
            names_root,
            allows_takeover: true,
            reading: None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Message {
    Mount(Description),
    /// The present path of the mount's root, if it has one.
    Root(Option<String>),
    Ending,
    /// Like `Ending`, while the mount commits what it has kept back.
    Draining {
        changes: u64,
        bytes: u64,
    },
    /// The volume still shows on another directory, so the process goes on.
    Stays,
    Ended,
    Failed {
        what: String,
        mend: String,
    },
}

fn name(connection: u64) -> String {
    format!("\0farshore-mount-{connection}")
}

/// The mount's side.
pub struct Socket {
    mounted: Arc<Mounted>,
    description: Description,
    subdir: Option<Subdir>,
    unmounted: Notify,
    is_bound: watch::Sender<bool>,
    /// Each connected command has a receiver.
    result: watch::Sender<Option<Message>>,
}

impl Socket {
    /// Listens until the kernel has sent its last request.
    pub fn open(mounted: Arc<Mounted>, description: Description, subdir: Option<Subdir>) -> Arc<Socket> {
        let (listener, disconnected) = (UnixListener::bind(name(mounted.connection())), mounted.disconnected());
        let (unmounted, is_bound, result) = Default::default();
        let socket = Arc::new(Socket { mounted, description, subdir, unmounted, is_bound, result });
        let listening = socket.clone().listen(listener);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = listening => {}
                () = disconnected => {}
            }
        });
        socket
    }

    async fn listen(self: Arc<Self>, mut bound: io::Result<UnixListener>) {
        loop {
            self.is_bound.send_replace(bound.is_ok());
            match &bound {
                Ok(listener) => match listener.accept().await {
                    Ok((stream, _)) if stream.peer_cred().is_ok_and(|peer| [ROOT, user()].contains(&peer.uid())) => {
                        tokio::spawn(self.clone().answer(stream, self.result.subscribe()));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(RETRY_EVERY).await,
                },
                Err(_) => {
                    sleep(RETRY_EVERY).await;
                    bound = UnixListener::bind(name(self.mounted.connection()));
                }
            }
        }
    }

    fn describe(&self) -> Message {
        Message::Mount(Description { reading: self.mounted.volume().reading(), ..self.description.clone() })
    }

    async fn answer(self: Arc<Self>, mut stream: UnixStream, mut result: watch::Receiver<Option<Message>>) -> io::Result<()> {
        send(&mut stream, &self.describe()).await?;
        let (mut is_unmounted, mut reads_progress) = (false, false);
        loop {
            let ended = result.borrow_and_update().clone();
            if let Some(message) = ended {
                return send(&mut stream, &message).await;
            }
            tokio::select! {
                _ = result.changed() => {}
                () = sleep(HEARTBEAT_EVERY), if is_unmounted => send(&mut stream, &self.heartbeat(reads_progress)).await?,
                byte = stream.read_u8(), if !is_unmounted => {
                    let byte = byte?;
                    if byte == TAKES_OVER {
                        if let Err(error) = self.mounted.give_to(stream).await {
                            tracing::warn!("this process goes on with the mount: {error}");
                        }
                        return Ok(());
                    }
                    if [SETS_CLOSE_TO_OPEN, SETS_REGION].contains(&byte) {
                        let consistency = if byte == SETS_REGION { Consistency::Region } else { Consistency::CloseToOpen };
                        tracing::info!(%consistency, "a command has set the consistency");
                        self.mounted.volume().set_consistency(consistency);
                        return send(&mut stream, &self.describe()).await;
                    }
                    if let (ASKS_FOR_ROOT, Some(subdir)) = (byte, &self.subdir) {
                        let path = timeout(SILENCE_MAX, subdir.present_path()).await?;
                        return send(&mut stream, &Message::Root(path)).await;
                    }
                    if self.mounted.is_attached() {
                        return send(&mut stream, &Message::Stays).await;
                    }
                    (is_unmounted, reads_progress) = (true, byte == UNMOUNTED);
                    self.unmounted.notify_one();
                }
            }
        }
    }

    fn heartbeat(&self, reads_progress: bool) -> Message {
        let KeptBack { changes, bytes, .. } = self.mounted.volume().kept_back();
        if reads_progress && changes > 0 { Message::Draining { changes, bytes } } else { Message::Ending }
    }

    /// Waits a moment for the socket's name, which the mount's last process has until shortly after a takeover.
    pub async fn bound(&self) {
        let _ = timeout(COURTESY_MAX, self.is_bound.subscribe().wait_for(|is_bound| *is_bound)).await;
    }

    /// Resolves when `farshore umount` has unmounted the last directory. Containers or open files may still hold the mount.
    pub async fn unmounted(&self) {
        self.unmounted.notified().await;
    }

    /// Sends the result of the mount to the commands that wait for it.
    pub async fn finish(&self, error: Option<&CliError>) {
        let failed = |error: &CliError| Message::Failed { what: error.what.clone(), mend: error.mend.clone() };
        self.result.send_replace(Some(error.map_or(Message::Ended, failed)));
        let _ = timeout(COURTESY_MAX, self.result.closed()).await;
    }
}

async fn send(stream: &mut UnixStream, message: &Message) -> io::Result<()> {
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await
}

/// A command's side.
pub struct Peer {
    lines: Lines<BufReader<Take<OwnedReadHalf>>>,
    out: OwnedWriteHalf,
}

impl Peer {
    /// `None` if the process is dead, is another user's, runs in another network namespace, or is of a release without the socket.
    async fn connect(mount: &MountLine) -> Option<Peer> {
        let owner = mount.owner.filter(|owner| [ROOT, *owner].contains(&user()))?;
        let stream = UnixStream::connect(name(mount.device_minor)).await.ok()?;
        let is_owner = stream.peer_cred().is_ok_and(|peer| peer.uid() == owner);
        let (input, out) = stream.into_split();
        is_owner.then(|| Peer { lines: BufReader::new(input.take(RECEIVED_BYTES_MAX)).lines(), out })
    }

    /// Connects, and gives the mount a moment to accept, because it stops listening when it is unmounted.
    pub async fn before_unmount(mount: &MountLine) -> Option<Peer> {
        let mut peer = Peer::connect(mount).await?;
        match timeout(COURTESY_MAX, peer.next()).await {
            Ok(Err(_)) => None,
            _ => Some(peer),
        }
    }

    async fn next(&mut self) -> Result<Message, String> {
        match timeout(SILENCE_MAX, self.lines.next_line()).await {
            Ok(Ok(Some(line))) => serde_json::from_str(&line).map_err(|_| "its process is of another version".to_owned()),
            Ok(_) => Err("its process has ended without an answer".to_owned()),
            Err(_) => Err(format!("its process has not answered for {} s", SILENCE_MAX.as_secs())),
        }
    }

    /// Says that the directory is unmounted. Waits as long as the process works on its end, and returns its result.
    pub async fn wait_for_end(mut self) -> Result<(), CliError> {
        // A process that has ended already has sent its result.
        let _ = self.out.write_u8(UNMOUNTED).await;
        let mut drain = None;
        loop {
            match self.next().await {
                Ok(Message::Draining { changes, bytes }) => {
                    let (progress, total) = &*drain.get_or_insert_with(|| (begin_drain(changes, bytes), bytes));
                    progress.set_position(total.saturating_sub(bytes));
                    progress.set_message(&format!("{} left", counted(changes, "change")));
                }
                Ok(Message::Mount(_) | Message::Root(_) | Message::Ending) => {}
                Ok(Message::Stays | Message::Ended) => return Ok(()),
                Ok(Message::Failed { what, mend }) => return Err(CliError::failed(format!("it is unmounted, but {what}"), mend)),
                Err(why) => {
                    let what = format!("it is unmounted, but {why}, so it is not known whether everything was written");
                    return Err(CliError::failed(what, "see the mount's log, and `farshore staged list`"));
                }
            }
        }
    }
}

fn begin_drain(changes: u64, count: u64) -> Progress {
    let kept = format!("{} ({})", counted(changes, "change"), bytes(count));
    note(&format!("the mount commits {kept} that it has kept back; it goes on if you interrupt this command"));
    let progress = Progress::new(Unit::Bytes, false);
    progress.begin("committing", Some(count));
    progress
}

/// Asks the process of a mount about it. The error is the reason why there is no answer.
pub async fn describe(mount: &MountLine) -> Result<Description, String> {
    Ok(greet(mount).await?.1)
}

/// As [`describe`]. Also returns the path in the volume that the mount shows as its root.
pub async fn describe_with_root(mount: &MountLine) -> Result<(Description, String), String> {
    let (mut peer, description) = greet(mount).await?;
    if !description.is_confined {
        return Ok((description, "/".to_owned()));
    }
    if !description.names_root {
        return Err("it shows only the subdirectory of its token".to_owned());
    }
    peer.out.write_u8(ASKS_FOR_ROOT).await.map_err(|_| ENDING)?;
    match peer.next().await? {
        Message::Root(Some(path)) => Ok((description, path)),
        Message::Root(None) => Err("the directory of its --subdir has no path any more".to_owned()),
        _ => Err(ENDING.to_owned()),
    }
}

/// Sets the consistency of a mount if one is given, and returns how the mount reads. `None` if it always reads at one cluster.
pub async fn consistency(mount: &MountLine, wanted: Option<Consistency>) -> Result<Option<Reading>, String> {
    let (mut peer, description) = greet(mount).await?;
    let byte = match wanted.filter(|_| description.reading.is_some()) {
        None => return Ok(description.reading),
        Some(Consistency::CloseToOpen) => SETS_CLOSE_TO_OPEN,
        Some(Consistency::Region) => SETS_REGION,
    };
    peer.out.write_u8(byte).await.map_err(|_| ENDING)?;
    match peer.next().await? {
        Message::Mount(description) => Ok(description.reading),
        _ => Err(ENDING.to_owned()),
    }
}

/// Asks the process of a mount, whose description allows that, to pass the mount on through the returned socket.
pub async fn begin_takeover(mount: &MountLine) -> Result<UnixStream, String> {
    let (Peer { lines, mut out }, _) = greet(mount).await?;
    out.write_u8(TAKES_OVER).await.map_err(|_| ENDING)?;
    lines.into_inner().into_inner().into_inner().reunite(out).map_err(|error| error.to_string())
}

async fn greet(mount: &MountLine) -> Result<(Peer, Description), String> {
    let unreachable = "its process is out of reach: it is dead, another user's, in another container, or of an older version";
    let mut peer = Peer::connect(mount).await.ok_or(unreachable)?;
    match peer.next().await? {
        Message::Mount(description) => Ok((peer, description)),
        _ => Err(ENDING.to_owned()),
    }
}
