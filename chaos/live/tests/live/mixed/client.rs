//! The doors through which a run changes its volume. Each change through a mount or a server is a process of its own, because a thread
//! that waits for a mount would hold up every program that the tests start.

use super::change::{ACL_USER, Change, Kind, USER, bytes};
use super::features::Feature;
use super::presigned;
use super::site::{MOUNTED_MAX, Site};
use super::tree::Content;
use crate::disaster::WITHOUT_PROXIES;
use farshore_client::fs::{Caller, FileSystem, OpenOptions};
use farshore_client::{ConnectOptions, KeyFile};
use farshore_live::world::SOON;
use farshore_live::{Daemon, Mount, MountSpec, process};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// A change that takes longer hangs, because no disaster lasts so long.
pub const CHANGE_WITHIN: Duration = Duration::from_secs(2 * SOON.as_secs());
const LOGIN: [&str; 2] = ["mixed", "of-the-mixed-run"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Door {
    Mount,
    DurableClose,
    WriteBack,
    /// A mount whose token reaches only its tenant's directory.
    Confined,
    Gateway,
    WebDav,
    Library,
    Sync,
}

/// A door that stands here twice is drawn twice as often.
pub const DOORS: [Door; 11] = {
    use Door::*;
    [Mount, Mount, DurableClose, WriteBack, WriteBack, Confined, Gateway, Gateway, WebDav, Library, Sync]
};

impl Door {
    /// The options of a mount or a server.
    fn flags(self, site: &Site, token: &str) -> String {
        let own = match self {
            Door::DurableClose => "--durable close".to_owned(),
            Door::WriteBack => "--writeback".to_owned(),
            Door::Confined => format!("--token {token} {WITHOUT_PROXIES}{}", site.key_flag()),
            _ => String::new(),
        };
        own + match (site.has(Feature::CacheGroup), self) {
            (false, _) => "",
            (true, Door::Confined) => " --cache-group tenants --no-sharing",
            (true, _) => " --cache-group tenants",
        }
    }

    pub fn kinds(self) -> &'static [Kind] {
        use Kind::*;
        match self {
            Door::Gateway => &[Put, Put, Put, Remove],
            Door::WebDav => &[Put, Put, Move, Remove],
            Door::Sync => &[Bring, Remove],
            Door::Library => &[Create, Create, Write, Truncate, Kind::Clone, Rename, Link, Remove, MakeDirectory, Chmod, Chown],
            Door::Mount | Door::DurableClose | Door::WriteBack | Door::Confined => {
                &[Create, Create, Write, Write, Truncate, Copy, Rename, Link, Remove, MakeDirectory, Chmod, Chown, SetAcl]
            }
        }
    }
}

pub enum Way {
    Mounted(Mount),
    Served(Daemon),
    Linked(FileSystem, Runtime),
    Commands,
}

pub struct Client {
    pub door: Door,
    pub region: &'static str,
    name: String,
    /// The length of its log before the present event.
    earlier_lines: usize,
    flags: String,
    /// The tenant's directory in the volume, without a slash at either end.
    home: String,
    pub cache: PathBuf,
    pub way: Way,
}

impl Client {
    pub fn start(site: &Site, door: Door, region: &'static str, home: &str, token: &str) -> Client {
        let name = site.fresh("client");
        let cache = site.world.scratch(&format!("cache-{name}"));
        let flags = door.flags(site, token);
        let serve = |verb: &str| {
            let address = format!("127.0.0.1:{}", site.world.free_port());
            let mut command = site.world.command_in(region, &[verb, "demo", &address, "--region", region, "--cache-dir"]);
            command.arg(&cache).args(flags.split_whitespace());
            command.envs(["FARSHORE_GATEWAY_ACCESS_KEY", "FARSHORE_GATEWAY_SECRET_KEY"].into_iter().zip(LOGIN));
            command.envs(["WEBDAV_USER", "WEBDAV_PASSWORD"].into_iter().zip(LOGIN));
            Way::Served(Daemon::start(&site.world, &mut command, &name, "is served at"))
        };
        let way = match door {
            Door::Mount | Door::DurableClose | Door::WriteBack | Door::Confined => {
                Way::Mounted(site.world.mount(mount_spec(&name, region, &Vec::from_iter(flags.split_whitespace()))))
            }
            Door::Gateway => serve("gateway"),
            Door::WebDav => serve("webdav"),
            Door::Library => site.world.inside(region, || link(site, region, &name)),
            Door::Sync => Way::Commands,
        };
        Client { door, region, name, earlier_lines: 0, flags, home: home.to_owned(), cache, way }
    }

    /// Hands a mount over to a new process.
    pub fn take_over(&mut self, site: &Site) {
        if let Way::Mounted(mount) = &mut self.way {
            let flags = Vec::from_iter(self.flags.split_whitespace());
            let status = mount.try_take_over(&site.world, mount_spec(&self.name, self.region, &flags));
            let had_conflict = || self.door == Door::WriteBack && site.world.client_logs().contains("could not be applied");
            if !(status.success() || status.code() == Some(1) && had_conflict()) {
                site.find(format_args!("the old process of {:?} has ended with {status}", self.door));
            }
        }
    }

    fn log(&self, site: &Site) -> String {
        let prefix = if matches!(self.way, Way::Mounted(_)) { "mount-" } else { "" };
        fs::read_to_string(log_path(site, &format!("{prefix}{}", self.name))).unwrap_or_default()
    }

    pub fn begin_event(&mut self, site: &Site) {
        self.earlier_lines = self.log(site).lines().count();
    }

    /// Counts only the present event.
    pub fn has_salvaged(&self, site: &Site, inode: u64) -> bool {
        self.log(site)
            .lines()
            .skip(self.earlier_lines)
            .any(|line| line.contains(&format!("salvaged from older slices ino={inode} ")))
    }

    pub fn pid(&self) -> Option<u32> {
        match &self.way {
            Way::Mounted(mount) => Some(mount.pid()),
            Way::Served(daemon) => Some(daemon.id()),
            Way::Linked(..) | Way::Commands => None,
        }
    }

    /// The tenant's directory, if the client is a mount.
    pub fn directory(&self) -> Option<PathBuf> {
        let Way::Mounted(mount) = &self.way else { return None };
        Some(if self.door == Door::Confined { mount.path().to_owned() } else { mount.join(&self.home) })
    }

    /// Makes a change, and returns when the door has acknowledged it. With `sync` a mount is also asked for an fsync of what is written.
    pub fn make(&self, site: &Site, change: &Change, sync: bool) -> Result<(), String> {
        match &self.way {
            Way::Mounted(_) => through_mount(&self.directory().unwrap(), change, sync),
            Way::Served(_) => self.through_server(site, change),
            Way::Linked(fs, runtime) => {
                let work = async {
                    tokio::time::timeout(CHANGE_WITHIN, through_library(fs, &Path::new("/").join(&self.home), change)).await
                };
                runtime.block_on(work).unwrap_or_else(|_| panic!("{change:?} hangs")).map_err(|error| error.to_string())
            }
            Way::Commands => self.through_commands(site, change),
        }
    }

    fn url(&self, path: &str) -> String {
        let Way::Served(server) = &self.way else { panic!("{:?} is no server", self.door) };
        let bucket = if self.door == Door::Gateway { "/demo" } else { "" };
        format!("{}{bucket}/{}/{path}", server.said.trim_end_matches('/'), self.home)
    }

    /// Sends one request for a path in the tenant's directory, and returns the answer's body.
    pub fn request(&self, site: &Site, path: &str, options: &[&str]) -> Result<String, String> {
        let mut curl = self.curl(site, &self.url(path));
        curl.args(["--user", &LOGIN.join(":")]).args(options);
        if self.door == Door::Gateway {
            curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        }
        outcome(&mut curl)
    }

    fn curl(&self, site: &Site, url: &str) -> Command {
        let mut curl = Command::new("curl");
        site.world.enter(self.region, curl.args(["-sS", "--fail-with-body", "--noproxy", "*", url]));
        curl
    }

    /// The drawn length decides how a gateway gets a file: by a form, by a presigned URL, or by a signed PUT.
    fn put(&self, site: &Site, path: &str, data: &Content) -> Result<String, String> {
        let (file, key, url) = (as_file(data), format!("{}/{path}", self.home), self.url(path));
        let file = file.path().to_str().unwrap();
        match (self.door, bytes(data).len() % 3) {
            (Door::Gateway, 0) => {
                let mut curl = self.curl(site, url.strip_suffix(&key).unwrap());
                outcome(curl.args(presigned::form(LOGIN, &key)).args(["--form", &format!("file=@{file}")]))
            }
            (Door::Gateway, 1) => outcome(
                self.curl(site, &format!("{url}?{}", presigned::query(LOGIN, &format!("/demo/{key}")))).args(["-T", file]),
            ),
            _ => self.request(site, path, &["-T", file]),
        }
    }

    fn through_server(&self, site: &Site, change: &Change) -> Result<(), String> {
        match change {
            Change::Put { path, data } => self.put(site, path, data),
            Change::Remove { path } if self.door == Door::Gateway && path.len() % 2 == 0 => {
                self.request(site, path, &["-X", "DELETE", "-H", "If-Match: *"])
            }
            Change::Remove { path } => self.request(site, path, &["-X", "DELETE"]),
            Change::Rename { from, to } | Change::Replace { from, to } => {
                self.request(site, from, &["-X", "MOVE", "-H", &format!("Destination: {}", self.url(to))])
            }
            other => panic!("no server is asked for {other:?}"),
        }
        .map(drop)
    }

    fn through_commands(&self, site: &Site, change: &Change) -> Result<(), String> {
        let run = |arguments: &[&str]| outcome(&mut site.world.command_in(self.region, arguments)).map(drop);
        match change {
            Change::Bring { directory, path, data } => {
                let source = tempfile::tempdir().unwrap();
                fs::create_dir(source.path().join(directory))
                    .and_then(|()| fs::write(source.path().join(path), bytes(data)))
                    .unwrap();
                shell(
                    source.path(),
                    &format!("chmod 755 .; chmod 700 {directory}; chmod 600 {path}; chown -R {USER} {directory}"),
                )?;
                run(&["sync", source.path().to_str().unwrap(), &format!("demo:/{}", self.home), "--perms"])
            }
            Change::Remove { path } => run(&["rm", &format!("demo:/{}/{path}", self.home)]),
            other => panic!("no command is asked for {other:?}"),
        }
    }
}

fn mount_spec<'a>(name: &'a str, region: &'a str, flags: &'a [&'a str]) -> MountSpec<'a> {
    MountSpec { name, region: Some(region), flags, within: Some(MOUNTED_MAX) }
}

fn log_path(site: &Site, name: &str) -> PathBuf {
    site.world.scratch("logs").join(format!("{name}.log"))
}

/// The runtime's threads stay in the network of the calling one, and keep a log as the other doors do.
fn link(site: &Site, region: &str, name: &str) -> Way {
    let file = fs::File::create(log_path(site, name)).unwrap();
    let log = tracing::Dispatch::new(tracing_subscriber::fmt().with_ansi(false).with_writer(file).finish());
    let keep_log = move || std::mem::forget(tracing::dispatcher::set_default(&log));
    let runtime = Builder::new_multi_thread().worker_threads(1).on_thread_start(keep_log).enable_all().build().unwrap();
    let mut options = ConnectOptions::new().region(region);
    if site.has(Feature::Encryption) {
        options = options.encryption_key(KeyFile::new(site.key("key.pem")));
    }
    let fs = runtime.block_on(options.connect("demo", &site.world.scratch("").join("library.token"))).unwrap();
    Way::Linked(fs.as_caller(Caller::root().with_umask(0o022)), runtime)
}

async fn through_library(fs: &FileSystem, home: &Path, change: &Change) -> farshore_client::fs::Result<()> {
    let write = async |path: &str, options: OpenOptions, offset: usize, data: &Content| {
        let file = fs.open_with(home.join(path), options.write(true)).await?;
        file.write_at(offset as u64, bytes(data).to_vec()).await?;
        file.close().await
    };
    match change {
        Change::Create { path, mode, data } => write(path, OpenOptions::new().create_new(true).mode(*mode as u16), 0, data).await,
        Change::Write { path, offset, data } => write(path, OpenOptions::new(), *offset, data).await,
        Change::Truncate { path, length } => fs.set_len(home.join(path), *length as u64).await,
        Change::Copy { from, to, .. } => fs.clone_tree(home.join(from), home.join(to), false).await,
        Change::Rename { from, to } => fs.rename(home.join(from), home.join(to)).await,
        Change::Link { from, to } => fs.hard_link(home.join(from), home.join(to)).await,
        Change::Remove { path } => fs.remove_file(home.join(path)).await,
        Change::MakeDirectory { path } => fs.create_dir(home.join(path)).await,
        Change::Chmod { path, mode } => fs.set_permissions(home.join(path), *mode as u16).await,
        Change::Chown { path } => fs.set_owner(home.join(path), Some(USER), None).await,
        other => panic!("the library is not asked for {other:?}"),
    }
}

pub fn through_mount(home: &Path, change: &Change, sync: bool) -> Result<(), String> {
    let write = |before: &str, path: &str, options: &str, data: &Content| {
        let (source, sync) = (as_file(data), if sync { ",fsync" } else { "" });
        shell(home, &format!("{before} exec dd if={} of={path} bs=1M status=none {options}{sync}", source.path().display()))
    };
    let line = match change {
        Change::Create { path, mode, data } => return write(&format!("umask {:o};", 0o666 & !mode), path, "conv=excl", data),
        Change::Write { path, offset, data } => {
            return write("", path, &format!("seek={offset} oflag=seek_bytes conv=notrunc,nocreat"), data);
        }
        Change::Truncate { path, length } => format!("truncate --no-create -s {length} {path}"),
        Change::Copy { from, to, .. } => format!("cp {from} {to}"),
        Change::Rename { from, to } => format!("mv -T {from} {to}"),
        Change::Link { from, to } => format!("ln {from} {to}"),
        Change::Remove { path } => format!("rm {path}"),
        Change::MakeDirectory { path } => format!("mkdir {path}"),
        Change::Chmod { path, mode } => format!("chmod {mode:o} {path}"),
        Change::Chown { path } => format!("chown {USER} {path}"),
        Change::SetAcl { path } => format!("setfacl -m u:{ACL_USER}:r,m::r {path}"),
        other => panic!("no mount is asked for {other:?}"),
    };
    shell(home, &format!("exec {line}"))
}

pub fn as_file(data: &Content) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), bytes(data)).unwrap();
    file
}

/// The shell enters the directory itself, because the start of a process waits for that.
pub fn shell(directory: &Path, script: &str) -> Result<(), String> {
    outcome(Command::new("sh").args(["-ec", &format!("umask 022; cd \"$0\"; {script}")]).arg(directory)).map(drop)
}

fn outcome(command: &mut Command) -> Result<String, String> {
    let ended = process::run(command.env("LC_ALL", "C"), CHANGE_WITHIN);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned();
    if ended.status.success() { Ok(said) } else { Err(said + &ended.stderr) }
}
