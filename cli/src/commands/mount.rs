//! `farshore mount VOLUME DIR`.

use crate::cache::CacheArgs;
use crate::commands::staged;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error, io_failed};
use crate::exporter::MetricsArgs;
use crate::fstab;
use crate::log_file;
use crate::mounting::socket::{Description, Socket};
use crate::mounting::{self, ROOT, remount};
use crate::output::{note, print, try_print};
use crate::shutdown;
use crate::world::mounts;
use crate::world::process::{self, spawn_apart, tail_from};
use farshore_client::fuse::{self, MountFlags, MountOptions, Mounted};
use farshore_client::{DEFAULT_CALL_TIMEOUT, Durable, HARD, Volume};
use farshore_control::Deployment;
use farshore_control::connect::{self, ClientOptions, GivenBucket};
use farshore_objects::Credentials;
use farshore_types::name::{printable, quoted};
use farshore_types::{Access, Ino};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe;

/// How long a mount in the background may take.
const MOUNTED_MAX: Duration = Duration::from_secs(90);
/// How long a mount waits for its bucket at most. A machine that boots may mount before the bucket is there.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(60);
/// Environment variables that pass keys to a mount in the background. Arguments would be visible to every user of the machine.
const ENV_ACCESS: &str = "FARSHORE_ACCESS_KEY";
const ENV_SECRET: &str = "FARSHORE_SECRET_KEY";
const ENV_ACCESS2: &str = "FARSHORE_ACCESS_KEY2";
const ENV_SECRET2: &str = "FARSHORE_SECRET_KEY2";
/// Longest name of a log in bytes, without what is put around it. Names of files have at most 255.
const LOG_NAME_MAX: usize = 200;

#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub struct Args {
    /// The volume's name, or farshore://HOST:PORT,HOST:PORT/VOLUME with --token
    pub volume: String,
    /// The directory to mount on; it is made if it does not exist
    pub dir_to_mount_on: PathBuf,
    /// The region whose bucket is used first [default: the primary region]
    #[arg(long)]
    pub region: Option<String>,
    /// Mount read-only; with the region of a mirror, its metadata is read there too
    #[arg(long)]
    pub read_only: bool,
    /// Write from a mirror's region: blocks go to the bucket there first, metadata to the primary
    #[arg(long)]
    pub flip: bool,
    /// Use this bucket first instead of the region's own, for this mount only: a URL or a region's name; with --bucket2: the primary's bucket
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// Access key for --bucket, or else for the primary's bucket; other users see arguments, so better set the variable
    #[arg(long, env = ENV_ACCESS, hide_env_values = true)]
    pub access_key: Option<String>,
    /// Its secret key; other users see arguments, so better set the variable
    #[arg(long, env = ENV_SECRET, hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Reach the other region's bucket at this URL; with --flip it is used first
    #[arg(long, value_name = "URL")]
    pub bucket2: Option<String>,
    /// Access key for the other region's bucket
    #[arg(long, env = ENV_ACCESS2, hide_env_values = true)]
    pub access_key2: Option<String>,
    /// Its secret key
    #[arg(long, env = ENV_SECRET2, hide_env_values = true)]
    pub secret_key2: Option<String>,
    #[command(flatten)]
    pub cache: CacheArgs,
    /// Also cache the whole blocks of large files that this mount writes. Otherwise they are cached when they are read
    #[arg(long)]
    pub cache_writes: bool,
    /// Answer with an error when a bucket or the cluster has not answered for this long, such as 30s [default: wait until it does]
    #[arg(long, value_name = "DURATION")]
    pub soft: Option<String>,
    /// Run in the background; the command returns once the directory is mounted
    #[arg(long, visible_alias = "background-mount", short = 'd')]
    pub background: bool,
    /// Also mount it at every boot: write it into /etc/fstab, and link /sbin/mount.farshore
    #[arg(long)]
    pub update_fstab: bool,
    /// Neither copy blocks between regions nor merge small writes in the background
    #[arg(long)]
    pub no_bgjob: bool,
    /// Let other users access the mount
    #[arg(long)]
    pub allow_other: bool,
    /// Options as in /etc/fstab, separated by commas: any of this command without its dashes, and those of mount(8) such as noexec
    #[arg(short = 'o', value_name = "OPTIONS", value_parser = mounting::options::generic)]
    pub generic: Vec<String>,
    /// When new files and changed attributes are durable
    #[arg(long, value_name = "WHEN", value_enum, default_value_t)]
    pub durable: When,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// `--durable`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum When {
    /// When the call that made or changed them returns
    #[default]
    Call,
    /// With the file's data, when its close or fsync returns: faster for many small files
    Close,
}

impl Args {
    fn flags(&self) -> MountFlags {
        mounting::options::flags(&self.generic).read_only_if(self.read_only)
    }
}

pub async fn run(args: Args) -> Done {
    let dir = &args.dir_to_mount_on;
    if args.generic.iter().any(|option| option == mounting::options::REMOUNT) {
        return remount::run(dir, args.flags(), &fstab::given(&[])).await;
    }
    let (world, name) = args.world.location().of_client(&args.volume, DEFAULT_CALL_TIMEOUT).await?;
    match clear_mount_point(&world, dir) {
        // `mount -a` does not recognise a mount whose source is spelled otherwise than in /etc/fstab.
        Err(_) if fstab::is_helper() && is_served(&world, dir, &name) => return Ok(EXIT_DONE),
        cleared => cleared?,
    }
    let config = config(&world, &name, &args).await?;
    let given = given_options(&world);
    let at_boot = args.update_fstab.then(|| fstab::field(&given, &args.generic)).transpose()?;
    config.cache_dirs.iter().try_for_each(|cache| check_cache_dir(cache, dir))?;
    if args.background {
        return background(&world, &args).await;
    }
    args.metrics.serve().await?;
    let mut ended = std::pin::pin!(shutdown::requested());
    let volume = tokio::select! {
        volume = connect_with_session(config) => volume?,
        () = &mut ended => return Err(CliError::failed("stopped before the volume was mounted", "")),
    };
    let mounted = match attach(&volume, &name, &args) {
        Ok(mounted) => Arc::new(mounted),
        Err(error) => {
            let _ = volume.shutdown().await;
            return Err(error);
        }
    };
    let description = Description { is_read_only: volume.is_read_only(), is_confined: volume.is_confined(), options: given };
    let socket = Socket::open(mounted.clone(), description);
    let registered = mounts::register(&world.dir, mounted.point());
    if let Some(Err(error)) = at_boot.map(|options| fstab::update(&args.volume, mounted.point(), &options)) {
        let _ = end(&mounted, &volume).await;
        return Err(error);
    }
    note_other_users(&args);
    try_print(&mounted_message(&args.volume, mounted.point(), ""));
    leave_stdout();
    tokio::select! {
        () = mounted.wait() => {}
        () = socket.unmounted() => {}
        () = &mut ended => tracing::info!("writing what is buffered, then unmounting; another signal ends at once and loses it"),
    }
    let done = end(&mounted, &volume).await;
    drop(registered);
    socket.finish(done.as_ref().err()).await;
    done
}

/// Mounts the volume on its directory.
fn attach(volume: &Arc<Volume>, name: &str, args: &Args) -> Result<Mounted, CliError> {
    let dir = &args.dir_to_mount_on;
    if !dir.try_exists().unwrap_or(true) {
        std::fs::create_dir_all(dir).map_err(|error| io_error("make the directory", dir, &error))?;
    }
    // mount(8) finds a line of /etc/fstab in the kernel's table by its source. fusermount3 would split a source at its commas.
    let is_listed = (fstab::is_helper() || args.update_fstab) && (mounting::user() == ROOT || !args.volume.contains(','));
    let fsname = if is_listed { args.volume.clone() } else { fsname(name) };
    let options = MountOptions { read_only: volume.is_read_only(), allow_other: args.allow_other, threads: 0, fsname };
    let mounted = fuse::mount_with(volume.clone(), dir, options, args.flags());
    if fstab::is_helper() {
        // SAFETY: setsid takes no arguments. See `background` for why it comes only now.
        unsafe { libc::setsid() };
    }
    mounted.map_err(|error| CliError::failed(error.to_string(), ""))
}

/// Unmounts and ends the session. Succeeds only if everything that programs have written is committed.
async fn end(mounted: &Mounted, volume: &Volume) -> Done {
    mounted.unmount().await;
    let uncommitted = volume.shutdown().await.err().map(|error| error.to_string());
    let reasons: Vec<String> = mounted.loss().map(|loss| loss.to_string()).into_iter().chain(uncommitted).collect();
    if reasons.is_empty() {
        return Ok(EXIT_DONE);
    }
    Err(CliError::failed(format!("not everything was written: {}", reasons.join("; ")), "see the mount's log"))
}

/// FUSE keeps everybody but the mount's owner out, which those who mount as root seldom expect.
fn note_other_users(args: &Args) {
    if mounting::user() == ROOT && !args.allow_other {
        note("note: other users cannot use this mount; for them, mount with --allow-other, or with allow_other in /etc/fstab");
    }
}

/// Returns when the cluster has admitted the session. From then on `status` and `down` know of the mount.
async fn connect_with_session(config: farshore_client::ClientConfig) -> Result<Arc<Volume>, CliError> {
    mounting::bucket::check_keys(&config).await?;
    let volume = connect::connect(&crate::terminal::context(false), config).await?;
    if let Err(error) = volume.getattr(Ino::ROOT).await {
        let _ = volume.shutdown().await;
        return Err(CliError::failed(format!("cannot read the root directory: {error}"), "see `farshore status`"));
    }
    Ok(volume)
}

/// The options for `/etc/fstab` and for other commands. They name the world's files explicitly, because a mount at boot runs in another directory.
fn given_options(world: &Deployment) -> Vec<String> {
    let found = [("dir", world.dir.root()), ("topology", &world.topology.origin)];
    fstab::given(&found.into_iter().filter(|(_, path)| !world.topology.text.is_empty() && path.exists()).collect::<Vec<_>>())
}

async fn config(world: &Deployment, name: &str, args: &Args) -> Result<farshore_client::ClientConfig, CliError> {
    let volume = world.volume(Some(name))?;
    let token = world.token_file()?.unwrap_or_default();
    let given = |url: &Option<String>, keys: [&Option<String>; 2], names: [&str; 2]| match keys {
        [Some(access), Some(secret)] => Ok(GivenBucket { url: url.clone(), keys: Some(Credentials::new(access, secret)) }),
        [None, None] => Ok(GivenBucket { url: url.clone(), keys: None }),
        _ => Err(CliError::usage("an access key needs a secret key, and the reverse", format!("set {}", names.join(" and ")))),
    };
    let client_options = ClientOptions {
        region: args.region.clone(),
        read_only: args.flags().is_read_only() || token.access == Some(Access::ReadOnly),
        flip: args.flip,
        bucket: given(&args.bucket, [&args.access_key, &args.secret_key], [ENV_ACCESS, ENV_SECRET])?,
        bucket2: given(&args.bucket2, [&args.access_key2, &args.secret_key2], [ENV_ACCESS2, ENV_SECRET2])?,
    };
    let mut config = connect::config(world, volume, &client_options).await?;
    args.cache.apply(world, &mut config)?;
    config.cache_writes = args.cache_writes;
    let named = config.cache_dirs.first().filter(|_| args.cache.cache_dir.is_some()).cloned();
    config.staging_dir = Some(named.unwrap_or_else(|| staged::default_dir(world)));
    config.call_timeout = match &args.soft {
        None => HARD,
        Some(text) => crate::moment::positive_wait(text)
            .map_err(|mend| CliError::usage(format!("--soft: {text:?} is not a duration"), mend))?,
    };
    config.bucket_wait = config.call_timeout.min(BUCKET_WAIT_MAX);
    config.background_jobs = !args.no_bgjob && token.background_jobs != Some(false);
    config.durable = match args.durable {
        When::Call => Durable::AtCall,
        When::Close => Durable::AtClose,
    };
    let point = std::path::absolute(&args.dir_to_mount_on).unwrap_or_else(|_| args.dir_to_mount_on.clone());
    config.mount = point.display().to_string();
    config.options = args.metrics.append_to(&options(args));
    Ok(config)
}

/// The options of this mount, for operators.
fn options(args: &Args) -> String {
    let mut words: Vec<String> = Vec::new();
    words.extend(args.region.as_ref().map(|region| format!("region={region}")));
    words.extend(args.flags().is_read_only().then(|| "read-only".to_owned()));
    words.extend(args.flip.then(|| "flip".to_owned()));
    words.extend(args.bucket.as_ref().map(|_| "bucket".to_owned()));
    words.extend(args.bucket2.as_ref().map(|_| "bucket2".to_owned()));
    words.extend(args.no_bgjob.then(|| "no-bgjob".to_owned()));
    words.extend((args.durable == When::Close).then(|| "durable=close".to_owned()));
    words.extend(args.soft.as_ref().map(|limit| format!("soft={limit}")));
    words.join(",")
}

/// The source of a volume's mounts in the system's table.
pub fn fsname(volume: &str) -> String {
    format!("farshore:{volume}")
}

fn mounted_message(volume: &str, point: &Path, more: &str) -> String {
    format!("{volume} is mounted on {}{more}\n", quoted(point.as_os_str().as_bytes()))
}

/// Refuses a directory on which Farshore is mounted. Clears a mount whose process has died.
fn clear_mount_point(world: &Deployment, dir: &Path) -> Result<(), CliError> {
    let Some(point) = fuse::mount_point(dir).ok().filter(|point| fuse::is_mounted(point)) else { return Ok(()) };
    let shown = quoted(point.as_os_str().as_bytes());
    if lives(world, &point) {
        let mend = format!("unmount it first with `farshore umount {shown}`, or name another directory");
        return Err(CliError::failed(format!("a volume is mounted on {shown} already"), mend));
    }
    fuse::unmount_dir(&point, true).map_err(|error| CliError::failed(error.to_string(), ""))?;
    note(&format!("a mount whose process had died was on {shown}; it is unmounted"));
    Ok(())
}

/// Whether the process of the mount on `point` runs. A mount that has a record is not touched, because it may hang.
fn lives(world: &Deployment, point: &Path) -> bool {
    mounts::live(&world.dir).iter().any(|mount| mount.point == point) || !fuse::is_dead(point)
}

/// Whether a running process serves this volume on the directory.
fn is_served(world: &Deployment, dir: &Path, volume: &str) -> bool {
    fuse::mount_on(dir).is_some_and(|mount| mount.volume() == volume && lives(world, &mount.point))
}

/// Refuses a cache directory below the mount point, because the mount would deadlock on itself.
fn check_cache_dir(cache: &Path, dir: &Path) -> Result<(), CliError> {
    if !real_path(cache).starts_with(real_path(dir)) {
        return Ok(());
    }
    let shown = |path: &Path| quoted(path.as_os_str().as_bytes());
    let what = format!("--cache-dir: {} lies in {}, where the volume is to be mounted", shown(cache), shown(dir));
    Err(CliError::usage(what, "name a directory on a disk of this machine"))
}

/// The path without symbolic links, as far as it exists.
fn real_path(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?));
    // Collecting the components removes a slash at the end.
    absolute.ancestors().find_map(real).unwrap_or(absolute.clone()).components().collect()
}

/// Sends what is printed from now on to stderr. The parent of a background mount reads stdout only until the mount is ready.
fn leave_stdout() {
    // SAFETY: both descriptors stay open for the life of the process.
    unsafe { libc::dup2(libc::STDERR_FILENO, libc::STDOUT_FILENO) };
}

/// Starts the same command detached from the terminal. Returns when that process has mounted the directory.
async fn background(world: &Deployment, args: &Args) -> Done {
    let point = real_path(&args.dir_to_mount_on);
    let interrupted = shutdown::interrupted();
    let mut command = same_in_foreground(args)?;
    let log_path = log_path(world, &point).map_err(|error| io_failed("make a directory for the mount's log", &error))?;
    let log = log_file::open(&log_path, &mut command).map_err(|error| io_error("write", &log_path, &error))?;
    let logged_before = log.metadata().map_or(0, |log| log.len());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
    // During an automount, the kernel lets only the automounter's process group reach the directory. So the child stays in that
    // group until it has mounted.
    let child = if fstab::is_helper() { command.spawn() } else { spawn_apart(&mut command) };
    let mut child = child.map_err(|error| io_failed("start the mount", &error))?;
    let mounted = tokio::select! {
        line = first_line(&mut child) => line.map_err(|error| io_failed("hear of the mount", &error))?,
        () = tokio::time::sleep(MOUNTED_MAX) => false,
        interrupted = interrupted => {
            let _ = process::end_child(&mut child, process::SOON);
            return Err(interrupted);
        }
    };
    if !mounted {
        let how = match child.try_wait().ok().flatten() {
            Some(status) => format!("ended ({status})"),
            None => format!("is not there after {} s, and was given up", MOUNTED_MAX.as_secs()),
        };
        let _ = process::end_child(&mut child, process::SOON);
        return Err(CliError::failed(format!("the mount on {} {how}", point.display()), tail_from(&log_path, logged_before)));
    }
    note_other_users(args);
    print(&mounted_message(&args.volume, &point, &format!("; it logs to {}", log_path.display())));
    Ok(EXIT_DONE)
}

/// Waits for the child's first line, which reports the mount. Returns `false` if the child exits instead.
async fn first_line(child: &mut Child) -> std::io::Result<bool> {
    let stdout = child.stdout.take().expect("it was asked for a pipe");
    let mut line = Vec::new();
    BufReader::new(pipe::Receiver::from_owned_fd(stdout.into())?).read_until(b'\n', &mut line).await?;
    if line.is_empty() {
        // The child's exit closes the pipe shortly before its status is available.
        child.wait()?;
    }
    Ok(!line.is_empty())
}

/// The same command without `--background`, and with keys in the environment.
fn same_in_foreground(args: &Args) -> Result<Command, CliError> {
    let exe = std::env::current_exe().map_err(|error| io_failed("find this program", &error))?;
    let mut command = Command::new(exe);
    let same = |word: &std::ffi::OsString| *word != "--background" && *word != "-d" && *word != "--background-mount";
    let mut words = mounting::options::command_line().into_iter().skip(1).filter(same);
    let keys = [
        ("--access-key", ENV_ACCESS, &args.access_key),
        ("--secret-key", ENV_SECRET, &args.secret_key),
        ("--access-key2", ENV_ACCESS2, &args.access_key2),
        ("--secret-key2", ENV_SECRET2, &args.secret_key2),
    ];
    let is_key = |word: &str| keys.iter().any(|(option, ..)| *option == word);
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        if is_key(&text) {
            words.next();
        } else if !text.split_once('=').is_some_and(|(option, _)| is_key(option)) {
            command.arg(word);
        }
    }
    for (_, name, value) in keys {
        if let Some(value) = value {
            command.env(name, value);
        }
    }
    Ok(command)
}

/// The mount's log: in the world's directory if there is one, else among this user's logs.
fn log_path(world: &Deployment, point: &Path) -> std::io::Result<PathBuf> {
    let name = log_name(point);
    Ok(if world.dir.exists() { world.dir.log(&name) } else { log_file::own_dir()?.join(format!("{name}.log")) })
}

/// Turns the path into one file name. A long path is cut to its end, after a hash of the whole path.
fn log_name(point: &Path) -> String {
    let name = format!("mount{}", printable(&point.display().to_string()).replace('/', "-"));
    if name.len() <= LOG_NAME_MAX {
        return name;
    }
    let hash = blake3::hash(point.as_os_str().as_bytes()).to_hex();
    let begin = format!("mount-{}-", &hash[..16]);
    let cut = name.len() - (LOG_NAME_MAX - begin.len());
    let end = name.char_indices().find(|(at, _)| *at >= cut).map_or("", |(at, _)| &name[at..]);
    begin + end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_path_has_a_log_of_its_own_with_a_short_name() {
        assert_eq!(log_name(Path::new("/mnt/demo")), "mount-mnt-demo");
        let long = |top: &str| log_name(Path::new(&format!("/{top}/{}demo", "caf\u{e9}s/".repeat(50))));
        assert!(long("a").len() <= LOG_NAME_MAX && long("a").ends_with("s-demo"), "{}", long("a"));
        assert_ne!(long("a"), long("b"), "they differ where the name is cut off");
    }

    #[test]
    fn a_cache_below_the_mount_is_refused_however_it_is_named() {
        let temp = tempfile::tempdir().unwrap();
        let (point, link) = (temp.path().join("point"), temp.path().join("link"));
        std::fs::create_dir(&point).unwrap();
        std::os::unix::fs::symlink(&point, &link).unwrap();
        for cache in [point.clone(), point.join("new/cache"), link.join("cache")] {
            let refused = check_cache_dir(&cache, &point).unwrap_err();
            assert!(refused.exit == 2 && refused.what.contains("--cache-dir"), "{refused}");
        }
        for cache in [temp.path().join("point-cache"), temp.path().join("new/cache"), temp.path().to_owned()] {
            check_cache_dir(&cache, &point).unwrap();
        }
    }
}
