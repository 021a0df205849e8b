//! `--background`: starts the mount as a process of its own, with a log.

use super::args::{Args, ENV_ACCESS, ENV_ACCESS2, ENV_SECRET, ENV_SECRET2};
use super::point::real_path;
use super::{mounted_message, note_other_users};
use crate::error::{CliError, Done, EXIT_DONE, io_error, io_failed};
use crate::output::{print, try_print};
use crate::world::process::{self, spawn_apart, tail_from};
use crate::{fstab, log_file, mounting, shutdown};
use farshore_control::Deployment;
use farshore_types::name::printable;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::unix::pipe;

/// How long a mount in the background may take without reporting progress.
const MOUNTED_MAX: Duration = Duration::from_secs(90);
/// Tells a mount that its parent reads its stdout, where it reports progress with this line.
const PROGRESS_VARIABLE: &str = "FARSHORE_REPORT_PROGRESS";
const PROGRESS_LINE: &str = "committing an earlier journal\n";
/// Longest name of a log in bytes, without what is put around it. Names of files have at most 255.
const LOG_NAME_MAX: usize = 200;

/// Starts the same command detached from the terminal. Returns when that process has mounted the directory.
pub(super) async fn run(world: &Deployment, args: &Args) -> Done {
    let point = real_path(&args.dir_to_mount_on);
    let interrupted = shutdown::interrupted();
    let mut command = same_in_foreground(args)?;
    let log_path = args.log.as_ref().map_or_else(|| log_path(world, &point), std::path::absolute);
    let log_path = log_path.map_err(|error| io_failed("make a directory for the mount's log", &error))?;
    let log = log_file::open(&log_path, &mut command).map_err(|error| io_error("write", &log_path, &error))?;
    let logged_before = log.metadata().map_or(0, |log| log.len());
    command.env(PROGRESS_VARIABLE, "1").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
    // During an automount, the kernel lets only the automounter's process group reach the directory. So the child stays in that
    // group until it has mounted.
    let child = if fstab::is_helper() { command.spawn() } else { spawn_apart(&mut command) };
    let mut child = child.map_err(|error| io_failed("start the mount", &error))?;
    let mounted = tokio::select! {
        mounted = has_mounted(&mut child) => mounted.map_err(|error| io_failed("hear of the mount", &error))?,
        interrupted = interrupted => {
            let _ = process::end_child(&mut child, process::SOON);
            return Err(interrupted);
        }
    };
    if !mounted {
        let how = match child.try_wait().ok().flatten() {
            Some(status) => format!("ended ({status})"),
            None => format!("is not there after {} s without progress, and was given up", MOUNTED_MAX.as_secs()),
        };
        let _ = process::end_child(&mut child, process::SOON);
        return Err(CliError::failed(format!("the mount on {} {how}", point.display()), tail_from(&log_path, logged_before)));
    }
    note_other_users(args);
    print(&mounted_message(&args.volume, &point, &format!("; it logs to {}", log_path.display())));
    Ok(EXIT_DONE)
}

/// Extends the deadline of the parent, if this mount was started in the background.
pub(super) fn report_progress() {
    if std::env::var_os(PROGRESS_VARIABLE).is_some() {
        try_print(PROGRESS_LINE);
    }
}

/// Waits for the line that reports the mount. Returns `false` if the child exits instead, or makes no progress.
async fn has_mounted(child: &mut Child) -> std::io::Result<bool> {
    let stdout = pipe::Receiver::from_owned_fd(child.stdout.take().expect("it was asked for a pipe").into())?;
    let Some(line) = line_after_progress(stdout, MOUNTED_MAX).await? else { return Ok(false) };
    if line.is_empty() {
        // The child's exit closes the pipe shortly before its status is available.
        child.wait()?;
    }
    Ok(!line.is_empty())
}

/// The first line that is no report of progress, which is empty at the end of the output. `None` after a silence of `patience`.
async fn line_after_progress(output: impl AsyncRead + Unpin, patience: Duration) -> std::io::Result<Option<Vec<u8>>> {
    let mut output = BufReader::new(output);
    loop {
        let mut line = Vec::new();
        let Ok(read) = tokio::time::timeout(patience, output.read_until(b'\n', &mut line)).await else { return Ok(None) };
        read?;
        if line != PROGRESS_LINE.as_bytes() {
            return Ok(Some(line));
        }
    }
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

/// The mount's default log: in the world's directory if there is one, else among this user's logs.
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
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn progress_extends_the_deadline_and_silence_ends_it() {
        const PATIENCE: Duration = Duration::from_millis(200);
        let (mut child, mut parent) = tokio::io::duplex(4096);
        let mounts = async {
            for _ in 0..30 {
                child.write_all(PROGRESS_LINE.as_bytes()).await.unwrap();
                tokio::time::sleep(PATIENCE / 10).await;
            }
            child.write_all(b"mounted\n").await.unwrap();
            std::future::pending::<()>().await;
        };
        // The child runs first, so a pause of the whole test is no silence.
        tokio::select! {
            biased;
            () = mounts => unreachable!("it never ends"),
            line = line_after_progress(&mut parent, PATIENCE) => assert_eq!(line.unwrap().unwrap(), b"mounted\n"),
        }
        assert_eq!(line_after_progress(&mut parent, PATIENCE).await.unwrap(), None);
        drop(child);
        assert_eq!(line_after_progress(&mut parent, PATIENCE).await.unwrap(), Some(Vec::new()));
    }

    #[test]
    fn a_long_path_has_a_log_of_its_own_with_a_short_name() {
        assert_eq!(log_name(Path::new("/mnt/demo")), "mount-mnt-demo");
        let long = |top: &str| log_name(Path::new(&format!("/{top}/{}demo", "caf\u{e9}s/".repeat(50))));
        assert!(long("a").len() <= LOG_NAME_MAX && long("a").ends_with("s-demo"), "{}", long("a"));
        assert_ne!(long("a"), long("b"), "they differ where the name is cut off");
    }
}
