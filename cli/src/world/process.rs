//! Starts, recognises and stops the world's processes.
//!
//! A pid file holds a pid, the start time and the boot id. A process is ours only if the start time and the command line of that
//! pid match and the machine has not rebooted since. So a recycled pid is never killed.

use crate::error::{CliError, io_error, io_failed};
use crate::log_file;
use farshore_control::Directory;
use farshore_control::internal::enrollment::Host;
use farshore_disk::write_durably;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Passes a started process the path of its pid file.
const PID_FILE_VARIABLE: &str = "FARSHORE_PID_FILE";
/// How long a process may take to end after SIGTERM.
const TERM_MAX: Duration = Duration::from_secs(15);
/// How long a process may take to end after SIGTERM, if the command was interrupted.
pub const SOON: Duration = Duration::from_millis(500);
/// How long the kernel may take to end a process after SIGKILL.
const KILL_MAX: Duration = Duration::from_secs(5);
/// How long the kernel may take to load a program.
const LOAD_MAX: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// How much of a log's end an error shows.
const TAIL_LINES_MAX: usize = 12;
const TAIL_BYTES_MAX: u64 = 8 << 10;

/// The path of this program. It is read early and kept, because the kernel no longer reports it once an upgrade has replaced the file.
pub static PROGRAM: LazyLock<std::io::Result<PathBuf>> = LazyLock::new(std::env::current_exe);

/// One process of the world: its name, and the hidden verb that it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessSpec {
    pub name: String,
    /// For example `["node", "use-a"]`.
    pub verb: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PidFile {
    pub pid: u32,
    /// Clock ticks after boot, as /proc/PID/stat has it.
    pub start: u64,
    pub boot: String,
    pub verb: Vec<String>,
}

/// Starts a process in a session of its own, its output appended to its log.
pub fn start(dir: &Directory, spec: &ProcessSpec) -> Result<Child, CliError> {
    let exe = PROGRAM.as_ref().map_err(|error| io_failed("find this program", error))?;
    let log_path = dir.log(&spec.name);
    let mut command = Command::new(exe);
    let log = log_file::open(&log_path, &mut command).map_err(|error| io_error("write", &log_path, &error))?;
    let errors = log.try_clone().map_err(|error| io_error("write", &log_path, &error))?;
    // Removes the note that says why the previous process ended.
    let _ = fs::remove_file(dir.end_file(&spec.name));
    // The file of a host is kept up to date, and has a new volume before the record's copy does.
    let topology = Host::load(dir)?.map_or_else(|| dir.topology(), |host| host.topology);
    command.args(&spec.verb).arg("--topology").arg(topology).arg("--dir").arg(dir.root());
    // Nodes never see a volume's key.
    for variable in farshore_codec::PASSPHRASE_VARIABLES {
        command.env_remove(variable);
    }
    let path = dir.pid_file(&spec.name);
    command.env(PID_FILE_VARIABLE, &path).current_dir("/").stdin(Stdio::piped()).stdout(log).stderr(errors);
    let mut child = spawn_apart(&mut command).map_err(|error| io_failed(&format!("start {}", spec.name), &error))?;
    // The child waits until its stdin is closed, which happens after the pid file is written.
    let _gate = child.stdin.take();
    let file = PidFile::of(child.id(), &spec.verb)
        .ok_or_else(|| CliError::failed(format!("{} ended at once\n{}", spec.name, tail(&log_path)), "see its log"))?;
    let json = serde_json::to_vec(&file).expect("plain data always serialises");
    write_durably(&path, &json, 0o600).map_err(|error| io_error("write", &path, &error))?;
    Ok(child)
}

/// In a child of [`start`], waits until `start` has returned or the parent has died. Fails unless the pid file names this process:
/// otherwise no command could find the process, and it would block its successor's port. `main` calls this before it runs a command.
pub fn await_pid_file() -> Result<(), CliError> {
    let Some(path) = std::env::var_os(PID_FILE_VARIABLE) else { return Ok(()) };
    // SAFETY: the process has no other thread yet. Its own children must not inherit the variable.
    unsafe { std::env::remove_var(PID_FILE_VARIABLE) };
    let _ = std::io::stdin().read(&mut [0]);
    let file = fs::read(path).ok().and_then(|bytes| serde_json::from_slice::<PidFile>(&bytes).ok());
    let is_ours = file.is_some_and(|file| file.pid == std::process::id());
    if is_ours { Ok(()) } else { Err(CliError::failed("the command that started this process has not recorded it", "repeat it")) }
}

/// Spawns into a session of its own, so that no terminal's signals reach it. Returns when [`PidFile::is_alive`] can recognise the process.
pub fn spawn_apart(command: &mut Command) -> std::io::Result<Child> {
    // SAFETY: setsid is async-signal-safe and touches no memory of this process.
    unsafe {
        command.pre_exec(|| if libc::setsid() < 0 { Err(std::io::Error::last_os_error()) } else { Ok(()) });
    }
    let (child, began) = (command.spawn()?, Instant::now());
    // `spawn` returns in the middle of `execve`, when the kernel shows no command line yet.
    let is_loading = || start_time(child.id()).is_some() && command_line(child.id()).is_ok_and(|line| line.is_empty());
    while is_loading() && began.elapsed() < LOAD_MAX {
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(child)
}

impl PidFile {
    /// Reads the start time of a running process from the kernel; `None` if it has ended.
    pub fn of(pid: u32, verb: &[String]) -> Option<PidFile> {
        Some(PidFile { pid, start: start_time(pid)?, boot: boot_id(), verb: verb.to_vec() })
    }

    /// Whether this same process still runs.
    pub fn is_alive(&self) -> bool {
        self.boot == boot_id() && start_time(self.pid) == Some(self.start) && runs_verb(self.pid, &self.verb)
    }

    /// Whether the process may still hold its ports and locks. An exiting process holds them until its last thread has gone.
    fn lingers(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        let has_threads = || fs::read_dir(format!("/proc/{}/task", self.pid)).is_ok_and(|threads| threads.count() > 1);
        self.boot == boot_id() && parse_stat(&stat).is_some_and(|(runs, start)| start == self.start && (runs || has_threads()))
    }
}

/// Records why this process ends. The note is in the world's directory, because the disk of the node's own directory may be what
/// failed.
pub fn record_end(dir: &Directory, name: &str, why: &str) {
    if let Err(error) = fs::write(dir.end_file(name), why) {
        tracing::warn!(%error, "cannot record why this process ends");
    }
}

/// Why the last process of this name ended, if it has recorded that.
pub fn end_of(dir: &Directory, name: &str) -> Option<String> {
    fs::read_to_string(dir.end_file(name)).ok().filter(|why| !why.is_empty())
}

/// The running process of this name.
pub fn alive(dir: &Directory, name: &str) -> Option<PidFile> {
    let bytes = fs::read(dir.pid_file(name)).ok()?;
    serde_json::from_slice::<PidFile>(&bytes).ok().filter(PidFile::is_alive)
}

/// All processes with a pid file: the name, and the process if it runs.
pub fn all(dir: &Directory) -> Vec<(String, Option<PidFile>)> {
    let entries = fs::read_dir(dir.pids()).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".json").map(str::to_owned));
    let mut all: Vec<_> = names.map(|name| (name.clone(), alive(dir, &name))).collect();
    all.sort_by(|left, right| left.0.cmp(&right.0));
    all
}

/// Names of the processes that were stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Stopped {
    pub stopped: Vec<String>,
    /// Processes that had to be killed, because they did not end in time.
    pub killed: Vec<String>,
}

/// Asks all processes to end, waits, and kills the rest. Removes all pid files.
pub fn stop_all(dir: &Directory) -> Result<Stopped, CliError> {
    stop(dir, all(dir), TERM_MAX)
}

/// Like [`stop_all`], for some processes.
pub fn stop_some(dir: &Directory, specs: &[ProcessSpec]) -> Result<Stopped, CliError> {
    stop(dir, specs.iter().map(|spec| (spec.name.clone(), alive(dir, &spec.name))).collect(), TERM_MAX)
}

/// Like [`stop_all`], for one process.
pub fn stop_one(dir: &Directory, name: &str) -> Result<Stopped, CliError> {
    stop(dir, vec![(name.to_owned(), alive(dir, name))], TERM_MAX)
}

/// Stops all processes but `spared`, in about a second. A process that is killed recovers when it is started again.
pub fn stop_soon(dir: &Directory, spared: &[String]) -> Result<Stopped, CliError> {
    stop(dir, all(dir).into_iter().filter(|(name, _)| !spared.contains(name)).collect(), SOON)
}

/// Names of the running processes.
pub fn running(dir: &Directory) -> Vec<String> {
    all(dir).into_iter().filter(|(_, process)| process.is_some()).map(|(name, _)| name).collect()
}

fn stop(dir: &Directory, processes: Vec<(String, Option<PidFile>)>, within: Duration) -> Result<Stopped, CliError> {
    let mut living = Vec::new();
    for (name, process) in processes {
        match process {
            Some(process) => living.push((name, process)),
            None => forget(dir, &name),
        }
    }
    let done = end(&living, within)?;
    living.iter().for_each(|(name, _)| forget(dir, name));
    Ok(done)
}

/// Asks processes to end, and kills those that have not after `within`.
pub fn end(living: &[(String, PidFile)], within: Duration) -> Result<Stopped, CliError> {
    let mut done = Stopped::default();
    living.iter().for_each(|(_, process)| signal(process, libc::SIGTERM));
    wait_gone(living, within);
    for (name, process) in living {
        if process.is_alive() {
            signal(process, libc::SIGKILL);
            done.killed.push(name.clone());
        } else {
            done.stopped.push(name.clone());
        }
    }
    wait_gone(living, KILL_MAX);
    if let Some((name, process)) = living.iter().find(|(_, process)| process.is_alive()) {
        let what = format!("{name} (pid {}) does not end, not even when killed", process.pid);
        return Err(CliError::failed(what, "is its disk hanging? Try `farshore down` again later"));
    }
    Ok(done)
}

/// Ends a child of this process in the same way.
pub fn end_child(child: &mut Child, within: Duration) -> std::io::Result<()> {
    if child.try_wait()?.is_some() {
        return Ok(());
    }
    // SAFETY: the child was not waited for yet, so the pid is still its own.
    unsafe { libc::kill(child.id() as libc::pid_t, libc::SIGTERM) };
    let end = Instant::now() + within;
    while child.try_wait()?.is_none() {
        if Instant::now() >= end {
            child.kill()?;
            child.wait()?;
            break;
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}

/// Waits until the process of this name has ended by itself. Returns whether it has, and then removes its pid file.
pub fn has_ended(dir: &Directory, name: &str, at_most: Duration) -> bool {
    let Some(process) = alive(dir, name) else {
        forget(dir, name);
        return true;
    };
    let process = [(name.to_owned(), process)];
    wait_gone(&process, at_most);
    let ended = !process[0].1.is_alive();
    if ended {
        forget(dir, name);
    }
    ended
}

/// Waits until all have ended, at most so long.
pub fn wait_gone(processes: &[(String, PidFile)], at_most: Duration) {
    let end = Instant::now() + at_most;
    while Instant::now() < end && processes.iter().any(|(_, process)| process.lingers()) {
        std::thread::sleep(POLL_EVERY);
    }
}

fn signal(process: &PidFile, signal: i32) {
    if let (true, Ok(pid)) = (process.is_alive(), i32::try_from(process.pid)) {
        // SAFETY: kill takes two integers; the process was just recognised as ours.
        unsafe { libc::kill(pid, signal) };
    }
}

fn forget(dir: &Directory, name: &str) {
    // A pid file of a dead process is harmless; the next start overwrites it.
    let _ = fs::remove_file(dir.pid_file(name));
}

/// Start time in ticks after boot; `None` for a pid that is free or a process that has ended (a zombie too).
fn start_time(pid: u32) -> Option<u64> {
    parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?).and_then(|(runs, start)| runs.then_some(start))
}

/// Whether the main thread runs, and the start time. The name in parentheses may contain anything, so fields are counted from its end: the
/// first is the state, the 20th the start time.
fn parse_stat(stat: &str) -> Option<(bool, u64)> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    Some((!matches!(*fields.first()?, "Z" | "X"), fields.get(19)?.parse().ok()?))
}

fn command_line(pid: u32) -> std::io::Result<Vec<u8>> {
    fs::read(format!("/proc/{pid}/cmdline"))
}

fn runs_verb(pid: u32, verb: &[String]) -> bool {
    command_line(pid).is_ok_and(|line| {
        let mut words = line.split(|byte| *byte == 0).skip(1);
        verb.iter().all(|word| words.next() == Some(word.as_bytes()))
    })
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// The last lines of a log.
pub fn tail(path: &Path) -> String {
    tail_from(path, 0)
}

/// The last lines of a log, without those before the offset `start`.
pub fn tail_from(path: &Path, start: u64) -> String {
    let mut text = Vec::new();
    if let Ok(mut file) = fs::File::open(path) {
        let length = file.metadata().map_or(0, |meta| meta.len());
        let _ = file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES_MAX).max(start)));
        let _ = file.take(TAIL_BYTES_MAX).read_to_end(&mut text);
    }
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let last = lines[lines.len().saturating_sub(TAIL_LINES_MAX)..].join("\n");
    format!("the end of {}:\n{last}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper() -> (Child, PidFile) {
        let child = spawn_apart(Command::new("sleep").arg("600")).unwrap();
        let file = PidFile::of(child.id(), &["600".to_owned()]).unwrap();
        (child, file)
    }

    #[test]
    fn a_stat_line_is_read_from_behind_the_name() {
        let rest = "S 1 2 3 0 -1 4194560 9 0 0 0 1 2 0 0 20 0 1 0 8675309 1 2";
        assert_eq!(parse_stat(&format!("12 (a) b (c) {rest}")), Some((true, 8_675_309)));
        assert_eq!(parse_stat(&format!("12 (x) Z{}", &rest[1..])), Some((false, 8_675_309)));
        assert_eq!(parse_stat("12 (x) S 1"), None);
        assert_eq!(parse_stat(""), None);
    }

    #[test]
    fn a_process_is_recognised_as_soon_as_it_is_spawned() {
        for _ in 0..200 {
            let (mut child, file) = sleeper();
            let is_alive = file.is_alive();
            child.kill().unwrap();
            child.wait().unwrap();
            assert!(is_alive);
        }
    }

    #[test]
    fn a_recycled_pid_is_not_ours() {
        let (mut child, file) = sleeper();
        assert!(file.is_alive());
        assert!(!PidFile { start: file.start + 1, ..file.clone() }.is_alive());
        assert!(!PidFile { boot: "another".into(), ..file.clone() }.is_alive());
        assert!(!PidFile { verb: vec!["601".into()], ..file.clone() }.is_alive());
        child.kill().unwrap();
        wait_gone(&[("x".into(), file.clone())], KILL_MAX);
        assert!(!file.is_alive(), "a zombie counts as ended");
        child.wait().unwrap();
    }

    #[test]
    fn stopping_ends_ours_and_spares_a_stranger_behind_a_recycled_pid() {
        let dir = tempfile::tempdir().unwrap();
        let world = Directory::new(dir.path());
        world.create().unwrap();
        let (mut ours, file) = sleeper();
        let (mut stranger, other) = sleeper();
        let recycled = PidFile { start: other.start + 1, ..other.clone() };
        for (name, file) in [("ours", &file), ("stranger", &recycled)] {
            fs::write(world.pid_file(name), serde_json::to_vec(file).unwrap()).unwrap();
        }
        fs::write(world.pid_file("garbage"), "{").unwrap();
        assert_eq!(alive(&world, "ours"), Some(file.clone()));
        assert_eq!(stop_all(&world).unwrap(), Stopped { stopped: vec!["ours".into()], killed: vec![] });
        assert!(!file.is_alive() && other.is_alive());
        assert!(all(&world).is_empty());
        ours.wait().unwrap();
        stranger.kill().unwrap();
        stranger.wait().unwrap();
    }

    #[test]
    fn the_tail_is_short_and_a_missing_log_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        assert!(tail(&path).contains("the end of"));
        let text: String = (0..5000).map(|line| format!("line {line}\n")).collect();
        fs::write(&path, text).unwrap();
        let tail = tail(&path);
        assert!(tail.ends_with("line 4999") && tail.lines().count() == TAIL_LINES_MAX + 1, "{tail}");
    }
}
