//! `farshore ls | rm | stat`, and what they have in common with `cp` and `cat`: a client without a mount.

use super::consistency::Mode;
use crate::deployment_args::{DeploymentArgs, KeyArgs};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::files::{self, Drafts, ENTRIES_AT_ONCE, Remote, Tally};
use crate::mounting::path::{LastLink, check_removable, resolve_as};
use crate::output::{Table, print, print_bytes, print_json, print_json_line};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use farshore_client::Volume;
use farshore_client::internal::Durable;
use farshore_control::internal::connect::{self, ClientOptions};
use farshore_types::name::{quoted, text};
use farshore_types::{Attr, NodeKind, rfc3339};
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;
use std::time::Duration;

/// How long an interrupted command may take to remove unfinished files and to end its session.
const CLEANUP_MAX: Duration = Duration::from_millis(800);

/// Where the files are read.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Where {
    /// The region of this machine, whose nodes and bucket are used first [default: the primary region; with only a token, the nearest one]
    #[arg(long)]
    pub region: Option<String>,
    /// What it sees of changes in other regions; `region` needs --region [default: close-to-open]
    #[arg(long, value_name = "MODE", value_enum)]
    pub consistency: Option<Mode>,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

pub const LS_HELP: &str =
    "Names are quoted on a terminal, as ls(1) does. To a pipe or a file they are written as they are, one a line.";

#[derive(Debug, clap::Args)]
pub struct LsArgs {
    /// VOLUME:/PATH, or a path in a mount
    pub path: OsString,
    /// Show mode, owner, size and time
    #[arg(short = 'l')]
    pub long: bool,
    /// End each name with a zero byte instead of a newline, for `xargs -0`
    #[arg(short = '0', long, conflicts_with_all = ["long", "json"])]
    pub null: bool,
    /// Print a line of JSON for each entry; a name that is not UTF-8 is there in full as `name_bytes`
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub at: Where,
}

#[derive(Debug, clap::Args)]
pub struct RmArgs {
    /// VOLUME:/PATH, or a path in a mount
    #[arg(required = true)]
    pub paths: Vec<OsString>,
    /// Remove directories with everything in them
    #[arg(short = 'r', short_alias = 'R')]
    pub recursive: bool,
    #[command(flatten)]
    pub at: Where,
}

#[derive(Debug, clap::Args)]
pub struct StatArgs {
    /// VOLUME:/PATH, or a path in a mount
    #[arg(required = true)]
    pub paths: Vec<OsString>,
    /// Print JSON, one object after the other
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub at: Where,
}

/// Connects a client without a mount and without background work, does `work`, and ends the session. A signal breaks the work off.
pub async fn with_volume<T>(
    at: &Where,
    volume: &str,
    writes: bool,
    work: impl AsyncFnOnce(&Volume) -> Result<T, CliError>,
) -> Result<T, CliError> {
    with_client(connect(at, None, volume, writes), &Drafts::default(), async |volume| work(volume).await).await
}

/// Like [`with_volume`], with the client that `connecting` returns. After an error or a signal it removes the `drafts`.
pub async fn with_client<T>(
    connecting: impl Future<Output = Result<Arc<Volume>, CliError>>,
    drafts: &Drafts,
    work: impl AsyncFnOnce(&Arc<Volume>) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let mut interrupted = std::pin::pin!(shutdown::interrupted());
    let volume = tokio::select! {
        volume = connecting => volume?,
        error = &mut interrupted => return Err(error),
    };
    let done = tokio::select! {
        done = work(&volume) => done,
        error = &mut interrupted => Err(error),
    };
    if done.is_err() {
        // Removes unfinished files instead of flushing them.
        let end = async {
            drafts.remove(&volume).await;
            volume.session().shutdown().await;
        };
        let _ = tokio::time::timeout(CLEANUP_MAX, end).await;
        return done;
    }
    tokio::select! {
        ended = volume.shutdown() => {
            ended.map_err(|error| CliError::failed(format!("not everything was written: {error}"), "repeat the command"))?;
            done
        }
        error = &mut interrupted => Err(error),
    }
}

/// Connects a client without a mount and without background work.
pub async fn connect(at: &Where, key: Option<&KeyArgs>, volume: &str, writes: bool) -> Result<Arc<Volume>, CliError> {
    Ok(connect_in_deployment(at, key, volume, writes).await?.1)
}

/// As [`connect`], and also returns the deployment.
pub async fn connect_in_deployment(
    at: &Where,
    key: Option<&KeyArgs>,
    volume: &str,
    writes: bool,
) -> Result<(farshore_control::Deployment, Arc<Volume>), CliError> {
    let (world, _) = at.world.location().of_client(volume, farshore_client::internal::DEFAULT_CALL_TIMEOUT).await?;
    let world = world.with_encryption_key(key.and_then(KeyArgs::file));
    let volume = world.volume(Some(volume))?;
    let mut config = connect::config(&world, volume, &at.client(!writes)).await?;
    config.background_jobs = false;
    // A copy counts a file as done only at its close, so the file need not be durable earlier.
    config.durable = Durable::AtClose;
    let client = connect::connect(&world.context, if key.is_some() { config } else { connect::without_key(config) }).await?;
    Ok((world, client))
}

/// Parses paths, which must be in one volume. Returns its name with them.
pub fn parse_all(words: &[OsString]) -> Result<(String, Vec<Remote>), CliError> {
    let paths = words.iter().map(|word| files::parse(word)).collect::<Result<Vec<_>, _>>()?;
    let volume = paths.first().map(|path| path.volume.clone()).unwrap_or_default();
    if paths.iter().any(|path| path.volume != volume) {
        return Err(CliError::usage("the paths are in different volumes", "one volume at a time"));
    }
    Ok((volume, paths))
}

impl Where {
    pub fn client(&self, read_only: bool) -> ClientOptions {
        let consistency = self.consistency.map(Into::into).unwrap_or_default();
        ClientOptions { region: self.region.clone(), consistency, read_only, ..ClientOptions::default() }
    }

    /// Replaces each path in a mount by `VOLUME:/PATH`, and takes the mount's deployment unless the command names one.
    pub async fn resolve(&mut self, words: &mut [OsString], last: LastLink) -> Result<(), CliError> {
        let (given, mut found) = (self.world.clone(), None);
        for word in words.iter_mut().filter(|word| !files::is_remote(word)) {
            let (path, world) = resolve_as(word, last, given.clone()).await?;
            if found.get_or_insert_with(|| world.clone()) != &world {
                return Err(CliError::usage("the paths are in mounts of different deployments", "one volume at a time"));
            }
            *word = OsString::from_vec([path.whole(), if path.slash { b"/".to_vec() } else { vec![] }].concat());
        }
        self.world = found.unwrap_or(given);
        Ok(())
    }
}

pub async fn ls(mut args: LsArgs) -> Done {
    args.at.resolve(std::slice::from_mut(&mut args.path), LastLink::Followed).await?;
    let path = files::parse(&args.path)?;
    with_volume(&args.at, &path.volume, false, async |volume| list(volume, &path, &args).await).await?;
    Ok(EXIT_DONE)
}

/// Lists page by page, so that memory is bounded for a directory of any size.
async fn list(volume: &Volume, path: &Remote, args: &LsArgs) -> Result<(), CliError> {
    let attr = files::resolve_followed(volume, path).await?;
    if attr.kind != NodeKind::Directory {
        show_entries(&[(path.parts.last().cloned().unwrap_or_default(), attr)], args);
        return Ok(());
    }
    let mut after = None;
    loop {
        let page = if args.long || args.json {
            volume.readdir(attr.ino, after.take(), ENTRIES_AT_ONCE).await
        } else {
            volume.readdir_names(attr.ino, after.take(), ENTRIES_AT_ONCE).await
        };
        let (entries, more) = page.map_err(|error| files::failed(&path.shown(), &error))?;
        after = entries.last().map(|entry| entry.name.clone());
        let named: Vec<_> = entries.into_iter().map(|entry| (entry.name, entry.attr)).collect();
        show_entries(&named, args);
        if !more {
            return Ok(());
        }
    }
}

fn show_entries(entries: &[(Vec<u8>, Attr)], args: &LsArgs) {
    if args.json {
        entries.iter().for_each(|(name, attr)| print_json_line(&as_json(name, attr)));
        return;
    }
    let end = if args.null { 0 } else { b'\n' };
    print_bytes(&lines(entries, args.long, !args.null && std::io::stdout().is_terminal(), end));
}

/// A line for each entry. For people names are quoted, and those of directories end in a slash.
fn lines(entries: &[(Vec<u8>, Attr)], long: bool, people: bool, end: u8) -> Vec<u8> {
    let mut prefixes = long.then(|| columns(entries)).into_iter().flatten();
    let mut text = Vec::new();
    for (name, attr) in entries {
        text.extend(prefixes.next().unwrap_or_default().into_bytes());
        if people {
            text.extend(quoted(name).into_bytes());
            text.extend((attr.kind == NodeKind::Directory).then_some(b'/'));
        } else {
            text.extend(name);
        }
        text.push(end);
    }
    text
}

/// Returns the columns before each name in a long listing.
fn columns(entries: &[(Vec<u8>, Attr)]) -> Vec<String> {
    let mut table = Table::new(&["MODE", "LINKS", "UID", "GID", "SIZE", "MODIFIED"]);
    for (_, attr) in entries {
        let figures =
            [u64::from(attr.nlink), u64::from(attr.uid), u64::from(attr.gid), attr.size].map(|figure| figure.to_string());
        let mut row = vec![mode_text(attr)];
        row.extend(figures);
        row.push(time_text(attr));
        table.row(row);
    }
    // Leaves out the heading, because users of `ls -l` know the columns.
    table.render().lines().skip(1).map(|line| format!("{line}  ")).collect()
}

fn mode_text(attr: &Attr) -> String {
    let kind = match attr.kind {
        NodeKind::File => '-',
        NodeKind::Directory => 'd',
        NodeKind::Symlink => 'l',
        NodeKind::Fifo => 'p',
        NodeKind::Socket => 's',
        NodeKind::CharDevice => 'c',
        NodeKind::BlockDevice => 'b',
    };
    let bits = (0..9).rev().map(|bit| if attr.mode >> bit & 1 == 1 { ['x', 'w', 'r'][bit % 3] } else { '-' });
    std::iter::once(kind).chain(bits).collect()
}

fn time_text(attr: &Attr) -> String {
    rfc3339(u64::try_from(attr.mtime.secs).unwrap_or(0).saturating_mul(1_000_000))
}

fn as_json(name: &[u8], attr: &Attr) -> serde_json::Value {
    let mut value = serde_json::json!({
        "name": text(name),
        "ino": attr.ino.number(),
        "kind": format!("{:?}", attr.kind).to_ascii_lowercase(),
        "mode": format!("{:04o}", attr.mode),
        "uid": attr.uid,
        "gid": attr.gid,
        "nlink": attr.nlink,
        "size": attr.size,
        "mtime": time_text(attr),
        "mtime_nanos": attr.mtime.nanos,
        "version": attr.version.0,
    });
    if std::str::from_utf8(name).is_err() {
        value["name_bytes"] = name.into();
    }
    value
}

pub async fn stat(mut args: StatArgs) -> Done {
    args.at.resolve(&mut args.paths, LastLink::Kept).await?;
    let (volume, paths) = parse_all(&args.paths)?;
    let tally = Tally::new(Progress::new(Unit::Steps, true));
    let stat_all = async |volume: &Volume| {
        for path in &paths {
            match files::resolve(volume, path).await {
                Ok(attr) if args.json => print_json(&as_json(&path.whole(), &attr)),
                Ok(attr) => print(&described(path, &attr)),
                Err(failure) => tally.leave_out(failure)?,
            }
        }
        Ok(())
    };
    with_volume(&args.at, &volume, false, stat_all).await?;
    Ok(tally.exit_code())
}

fn described(path: &Remote, attr: &Attr) -> String {
    let json = as_json(&path.whole(), attr);
    let object = json.as_object().expect("it was made as an object");
    let value = |key: &str, value: &serde_json::Value| match (key, value.as_str()) {
        ("name", _) => path.shown(),
        (_, Some(text)) => text.to_owned(),
        (_, None) => value.to_string(),
    };
    let keys = object.iter().filter(|(key, _)| *key != "name_bytes");
    keys.map(|(key, found)| format!("{key:12} {}\n", value(key, found))).collect()
}

pub async fn rm(mut args: RmArgs) -> Done {
    args.paths.iter().try_for_each(|word| check_removable(word))?;
    args.at.resolve(&mut args.paths, LastLink::Kept).await?;
    let (volume, paths) = parse_all(&args.paths)?;
    let tally = Tally::new(Progress::new(Unit::Steps, false));
    tally.progress.begin("removing", None);
    let remove = async |volume: &Volume| {
        for path in &paths {
            files::remove(volume, path, args.recursive, &tally).await?;
        }
        Ok(())
    };
    let done = with_volume(&args.at, &volume, true, remove).await;
    tally.progress.finish();
    done.map_err(|error| so_far(error, &tally, &format!("{} removed", farshore_types::counted(tally.done(), "name"))))?;
    Ok(tally.exit_code())
}

/// Adds the work that a command had completed to the error that ends the command.
pub fn so_far(error: CliError, tally: &Tally, did: &str) -> CliError {
    if tally.done() == 0 {
        return error;
    }
    let again = format!("{did} until then; repeat the command for the rest");
    let mend = if error.mend.is_empty() { again } else { format!("{}\n{again}", error.mend) };
    CliError { mend, ..error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Ino, LogIndex, Timestamp};

    fn directory() -> Attr {
        let time = Timestamp { secs: 951_782_400, nanos: 0 };
        Attr {
            ino: Ino(7),
            kind: NodeKind::Directory,
            mode: 0o751,
            uid: 1,
            gid: 2,
            nlink: 3,
            size: 4096,
            holes: 0,
            rdev: 0,
            atime: time,
            mtime: time,
            ctime: time,
            version: LogIndex(1),
            flags: Default::default(),
            btime: None,
        }
    }

    #[test]
    fn a_long_listing_reads_like_ls() {
        let entries = [(b"a b".to_vec(), directory())];
        let line = "drwxr-x--x  3      1    2    4096  2000-02-29T00:00:00Z  'a b'/\n";
        assert_eq!(lines(&entries, true, true, b'\n'), line.as_bytes());
        assert_eq!(as_json(b"x", &directory())["mode"], "0751");
    }

    #[test]
    fn a_terminal_gets_names_escaped_and_a_program_gets_them_as_they_are() {
        let entries = [(b"caf\xe9\x1b[2J".to_vec(), directory())];
        let shown = lines(&entries, false, true, b'\n');
        assert_eq!(shown, b"'caf'$'\\351\\033''[2J'/\n");
        assert_eq!(lines(&entries, false, false, b'\n'), b"caf\xe9\x1b[2J\n");
        assert_eq!(lines(&entries, false, false, 0), b"caf\xe9\x1b[2J\0");
        let json = as_json(&entries[0].0, &directory());
        assert_eq!(json["name"], "caf\\351\u{1b}[2J");
        assert_eq!(json["name_bytes"][3], 0xe9);
        assert!(as_json(b"x", &directory())["name_bytes"].is_null());
    }
}
