//! Signals to processes, and programs that must end within a deadline.

use crate::world::SOON;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The interval between two checks of a child.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The output and exit status of a program.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// Runs a program to its end. Panics if it runs for longer than `bound`.
pub fn run(command: &mut Command, bound: Duration) -> Ended {
    // Files instead of pipes: background processes of the program may keep a pipe open, and a full pipe would block it.
    let mut stdout = tempfile::tempfile().expect("a temporary file can be made");
    let mut stderr = tempfile::tempfile().expect("a temporary file can be made");
    let share = |file: &File| Stdio::from(file.try_clone().expect("a descriptor can be shared"));
    command.stdin(Stdio::null()).stdout(share(&stdout)).stderr(share(&stderr));
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?} cannot be started: {error}"));
    let end = Instant::now() + bound;
    let status = loop {
        if let Some(status) = child.try_wait().expect("a child can be asked") {
            break status;
        }
        if Instant::now() >= end {
            let _ = child.kill();
            let _ = child.wait();
            panic!("{command:?} has not ended within {} s\n{}", bound.as_secs(), String::from_utf8_lossy(&whole(&mut stderr)));
        }
        std::thread::sleep(LOOK_EVERY);
    };
    Ended { status, stdout: whole(&mut stdout), stderr: String::from_utf8_lossy(&whole(&mut stderr)).into_owned() }
}

/// Runs a program that must succeed within `bound`, and returns what it has printed.
#[track_caller]
pub fn succeed(command: &mut Command, bound: Duration) -> String {
    let ended = run(command, bound);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert!(ended.status.success(), "{command:?} has failed ({}): {said}{}", ended.status, ended.stderr);
    said
}

/// A process that is killed when this is dropped.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn whole(file: &mut File) -> Vec<u8> {
    let mut bytes = Vec::new();
    file.rewind().expect("a file can be read from its start");
    file.read_to_end(&mut bytes).expect("a temporary file can be read");
    bytes
}

/// Sends a signal; `false` if there is no such process. After SIGSTOP it returns only when the process has stopped.
pub fn signal(pid: u32, signal: libc::c_int) -> bool {
    let target = libc::pid_t::try_from(pid).expect("a process's number fits");
    assert!(pid > 1, "a signal to {pid} would reach more than one process");
    // SAFETY: kill accesses no memory of this process.
    let exists = unsafe { libc::kill(target, signal) == 0 };
    let end = Instant::now() + SOON;
    while exists && signal == libc::SIGSTOP && is_alive(pid) && !is_stopped(pid) {
        assert!(Instant::now() < end, "process {pid} does not stop");
        std::thread::sleep(Duration::from_millis(1));
    }
    exists
}

/// The kernel gives SIGSTOP to one thread, which stops all others. Until that one gets a processor, they go on serving.
fn is_stopped(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.any(|thread| state(&thread.path()) == Some('T'))
}

/// The letter for the state of the process or thread that has this directory in `/proc` (proc_pid_stat(5)).
fn state(directory: &Path) -> Option<char> {
    std::fs::read_to_string(directory.join("stat")).ok()?.rsplit(") ").next()?.chars().next()
}

/// Whether the process runs the program at `binary`. If not, its id was reused, and the process must not be killed.
pub fn runs(pid: u32, binary: &Path) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| is_program(&exe, binary))
}

/// Also accepts a program that was rebuilt since: the kernel then appends " (deleted)" to its path.
fn is_program(exe: &Path, binary: &Path) -> bool {
    exe == binary || exe.to_str().and_then(|exe| exe.strip_suffix(" (deleted)")).is_some_and(|exe| Path::new(exe) == binary)
}

/// Whether a process exists and is not a zombie. A killed process exists, and holds its ports, until its last thread has ended.
pub fn is_alive(pid: u32) -> bool {
    let runs = state(Path::new(&format!("/proc/{pid}"))).is_some_and(|state| !matches!(state, 'Z' | 'X'));
    runs || std::fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1)
}

/// Waits until a process is gone; `false` if it still exists after `bound`. For code that must not panic.
pub fn is_gone_within(pid: u32, bound: Duration) -> bool {
    let end = Instant::now() + bound;
    while is_alive(pid) {
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(LOOK_EVERY);
    }
    true
}

pub fn wait_gone(pid: u32, bound: Duration) {
    crate::wait_for(&format!("process {pid} to end"), bound, || (!is_alive(pid)).then_some(()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_runs_to_its_end_and_its_words_are_kept() {
        let ended = run(Command::new("sh").args(["-c", "echo out; echo err >&2; exit 3"]), Duration::from_secs(10));
        assert_eq!((ended.status.code(), ended.stdout.as_slice(), ended.stderr.as_str()), (Some(3), &b"out\n"[..], "err\n"));
    }

    #[test]
    #[should_panic(expected = "has not ended within 0 s")]
    fn a_program_that_does_not_end_fails() {
        run(Command::new("sleep").arg("100"), Duration::ZERO);
    }

    #[test]
    fn a_process_is_known_by_its_program_also_after_that_was_replaced() {
        let is = |exe: &str| is_program(Path::new(exe), Path::new("/t/debug/farshore"));
        assert!(is("/t/debug/farshore") && is("/t/debug/farshore (deleted)"));
        assert!(!is("/t/debug/other") && !is("/t/debug/other (deleted)") && !is("/t/debug/farshore (copied)"));
        let mut child = Command::new("sleep").arg("100").spawn().unwrap();
        let sleep = std::fs::read_link(format!("/proc/{}/exe", child.id())).unwrap();
        assert!(runs(child.id(), &sleep) && !runs(child.id(), Path::new("/t/debug/farshore")));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!runs(child.id(), &sleep));
    }

    #[test]
    fn a_process_has_stopped_when_its_signal_returns() {
        let child = Running(Command::new("sleep").arg("100").spawn().unwrap());
        for _ in 0..100 {
            assert!(signal(child.0.id(), libc::SIGSTOP) && is_stopped(child.0.id()));
            assert!(signal(child.0.id(), libc::SIGCONT) && !is_stopped(child.0.id()));
        }
    }

    #[test]
    fn a_process_that_ended_is_not_alive() {
        let mut child = Command::new("sleep").arg("100").spawn().unwrap();
        assert!(is_alive(child.id()));
        assert!(signal(child.id(), libc::SIGKILL));
        wait_gone(child.id(), Duration::from_secs(10));
        child.wait().unwrap();
    }
}
