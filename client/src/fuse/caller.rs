//! The thread that made a request, and whether it still wants to wait for the answer.
//!
//! A thread that is blocked in a request can neither handle a signal nor be killed before it gets an answer. The kernel interrupts the
//! request at the first signal, but does not say which one it is, and sends no second interrupt. So from then on this module polls
//! `/proc` for the thread's pending signals. The kernel sends no interrupt at all for a read ahead, or for a process that exits.
//!
//! A thread outside this process's PID namespace has no entry in `/proc`. Any signal counts as asking it to end, once the request is late.
//!
//! Only `/proc/ID/status` is read, and not on a thread that serves requests: the kernel lets readers of `/proc/ID/stat` wait while a
//! thread of that process is blocked in a request, so that the mount would wait for itself.

use super::interrupts::Interrupts;
use farshore_types::Locked;
use fuser::Request;
use std::sync::Mutex;
use std::time::Duration;

/// Delay before the first check for the signals of a reader. Most reads are answered sooner.
const FIRST_CHECK: Duration = Duration::from_millis(100);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A request without an answer after this time is late.
pub(super) const LATE_AFTER: Duration = Duration::from_secs(10);
/// After this time the mount looks whether the caller is exiting. The kernel drops all signals for such a process, so the mount must end its wait.
const EXIT_CHECK: Duration = Duration::from_secs(2);

/// Signals that do not end a program without a handler: they are ignored, or stop and continue it.
const NOTICES: [libc::c_int; 8] =
    [libc::SIGCHLD, libc::SIGURG, libc::SIGWINCH, libc::SIGCONT, libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU];
/// Signals that interrupt a request even if the program handles them. Other handled signals, such as timers, are part of its normal work:
/// `git` shows its progress with SIGALRM, and a slow call must not fail because of that.
const END_SIGNALS: [libc::c_int; 4] = [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM];

/// Most threads that are remembered as writers of one open file. With more, no process is a bystander.
const WRITERS_MAX: usize = 64;

/// The id of the user and of the group `nobody`.
const NOBODY: u32 = 65534;

/// The user and the group of a request's caller. If ids may be mapped, the kernel names only the owners of new files, and the thread is asked.
pub(super) fn ids(request: &Request) -> (u32, u32) {
    request.uid().zip(request.gid()).or_else(|| Thread(request.pid()).ids()).unwrap_or((NOBODY, NOBODY))
}

/// The threads that have written through one open file. An entry beyond [`WRITERS_MAX`] marks the list as incomplete.
#[derive(Debug, Default)]
pub(super) struct Writers(Mutex<Vec<Thread>>);

impl Writers {
    pub fn add(&self, writer: Thread) {
        let mut writers = self.0.locked();
        if writers.len() <= WRITERS_MAX && !writers.contains(&writer) {
            writers.push(writer);
        }
    }

    /// All writers; `None` if there are none, or too many.
    fn all(&self) -> Option<Vec<Thread>> {
        let writers = self.0.locked();
        (1..=WRITERS_MAX).contains(&writers.len()).then(|| writers.clone())
    }
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub thread: Thread,
    /// The request's id, which an interrupt names.
    pub request: u64,
    /// Whether the thread may wait for a page, and not for the request. A signal then causes no interrupt.
    is_read: bool,
}

impl Caller {
    pub fn of(request: &Request) -> Caller {
        Caller { thread: Thread(request.pid()), request: request.request_id().0, is_read: false }
    }

    pub fn of_read(request: &Request) -> Caller {
        Caller { is_read: true, ..Caller::of(request) }
    }

    /// Returns when a signal asks the thread to end. If its process exits, returns when `exit` does, which is told whether a signal has killed
    /// the process. Calls `late` after [`LATE_AFTER`], and keeps the returned guard.
    pub async fn gives_up<T, F: Future>(self, interrupts: &Interrupts, exit: impl FnOnce(bool) -> F, late: impl FnOnce() -> T) {
        let interrupt = interrupts.listen(self.request);
        let is_signalled = async {
            if self.is_read && self.thread.is_seen() {
                tokio::time::sleep(FIRST_CHECK).await
            } else {
                interrupt.arrived().await
            }
            self.ends().await;
        };
        let exits = async {
            tokio::time::sleep(EXIT_CHECK).await;
            // A thread that waits for a request cannot begin to exit, so one look is enough.
            let status = self.thread.status().await.filter(|status| is_exiting(status))?;
            Box::pin(exit(was_killed(&status))).await;
            Some(())
        };
        let is_late = async {
            tokio::time::sleep(LATE_AFTER).await;
            let _is_late = late();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = is_signalled => {}
            Some(()) = exits => {}
            () = is_late => {}
        }
    }

    /// Returns when a pending signal kills the thread, or asks it to end.
    pub async fn ends(self) {
        if !self.thread.is_seen() {
            return tokio::time::sleep(LATE_AFTER).await;
        }
        // If the status cannot be read, the thread is gone. The request goes on.
        while !self.thread.status().await.is_some_and(|status| !is_exiting(&status) && is_asked_to_end(&status)) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

/// The id of a thread. It is 0 for one outside this process's PID namespace, and for requests that the kernel makes for itself, such as
/// writing back pages. Those are never interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Thread(pub u32);

impl Thread {
    pub fn is_seen(self) -> bool {
        self.0 != 0
    }

    /// Whether all writers are living threads of other processes. A thread that has ended may have been of the caller's process.
    pub async fn is_bystander_of(self, writers: &Writers) -> bool {
        let Some(writers) = writers.all().filter(|writers| !writers.contains(&self)) else { return false };
        let are_others = move |own: u32| writers.iter().all(|writer| writer.process().is_some_and(|process| process != own));
        tokio::task::spawn_blocking(move || self.process().is_some_and(are_others)).await.unwrap_or(false)
    }

    /// The id of the thread's process; `None` if the thread has ended.
    pub fn process(self) -> Option<u32> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0)).ok()?;
        status.lines().find_map(|line| line.strip_prefix("Tgid:"))?.trim().parse().ok()
    }

    /// The user and the group as which it uses files.
    fn ids(self) -> Option<(u32, u32)> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0)).ok()?;
        let id = |name: &str| status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().nth(3)?.parse().ok();
        id("Uid:").zip(id("Gid:"))
    }

    pub async fn status(self) -> Option<String> {
        tokio::task::spawn_blocking(move || std::fs::read_to_string(format!("/proc/{}/status", self.0))).await.ok()?.ok()
    }
}

/// A process that ends gives its memory back before it closes its files.
fn is_exiting(status: &str) -> bool {
    !status.lines().any(|line| line.starts_with("VmSize:"))
}

/// Whether a process exits because another one, or a terminal, has sent it a signal. That signal stays pending. The threads of any process
/// that exits may have a SIGKILL of their own.
fn was_killed(status: &str) -> bool {
    has_ending_signal(status, &["ShdPnd"])
}

/// Whether a pending signal kills the thread, or asks it to end. The kernel turns most fatal signals into SIGKILL.
fn is_asked_to_end(status: &str) -> bool {
    has_ending_signal(status, &["SigPnd", "ShdPnd"])
}

/// `sets` names the lines of the status with the pending signals that count.
fn has_ending_signal(status: &str, sets: &[&str]) -> bool {
    let mask = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
    };
    let all = |signals: &[libc::c_int]| signals.iter().fold(0_u64, |all, signal| all | 1 << (signal - 1));
    let arriving = sets.iter().fold(0, |all, set| all | mask(set)) & !mask("SigBlk") & !mask("SigIgn");
    let caught = mask("SigCgt");
    arriving & ((caught & all(&END_SIGNALS)) | (!caught & !all(&NOTICES))) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(pending: &str, shared: &str, blocked: &str, ignored: &str, caught: &str) -> String {
        let masks = format!("SigPnd:\t{pending}\nShdPnd:\t{shared}\nSigBlk:\t{blocked}\nSigIgn:\t{ignored}\nSigCgt:\t{caught}\n");
        format!("Name:\tcp\nVmSize:\t9 kB\n{masks}")
    }

    const NONE: &str = "0000000000000000";
    const KILL: &str = "0000000000000100";
    const INTERRUPT: &str = "0000000000000002";
    const CHILD_AND_STOP: &str = "0000000000050000";
    const ALARM: &str = "0000000000002000";
    const ALL: &str = "ffffffffffffffff";

    #[test]
    fn a_signal_ends_the_wait_unless_it_is_blocked_ignored_or_a_mere_notice() {
        let gives_up = |status: String| is_asked_to_end(&status);
        assert!(!gives_up(status(NONE, NONE, NONE, NONE, NONE)), "a hard mount waits for ever");
        assert!(gives_up(status(KILL, NONE, NONE, NONE, NONE)));
        assert!(gives_up(status(NONE, INTERRUPT, NONE, NONE, NONE)));
        assert!(!gives_up(status(NONE, INTERRUPT, INTERRUPT, NONE, NONE)));
        assert!(!gives_up(status(NONE, INTERRUPT, NONE, INTERRUPT, NONE)));
        assert!(!gives_up(status(NONE, CHILD_AND_STOP, NONE, NONE, NONE)));
    }

    #[test]
    fn of_the_signals_that_a_program_handles_only_those_that_ask_for_its_end_do() {
        let gives_up = |pending| is_asked_to_end(&status(NONE, pending, NONE, NONE, ALL));
        assert!(!gives_up(ALARM), "it shows its progress");
        assert!(!gives_up(CHILD_AND_STOP));
        assert!(gives_up(INTERRUPT));
        assert!(is_asked_to_end(&status(NONE, ALARM, NONE, NONE, NONE)), "without a handler it ends the program");
    }

    fn writers(threads: &[Thread]) -> Writers {
        let writers = Writers::default();
        threads.iter().for_each(|thread| writers.add(*thread));
        writers
    }

    #[test]
    fn the_writers_of_a_file_are_bounded() {
        let many = writers(&(1..1000).map(Thread).collect::<Vec<_>>());
        assert_eq!(many.all(), None);
        assert_eq!(many.0.lock().unwrap().len(), WRITERS_MAX + 1);
        assert_eq!(writers(&[Thread(1); 100]).all(), Some(vec![Thread(1)]));
    }

    #[tokio::test]
    async fn a_bystander_belongs_to_another_process_than_a_living_writer() {
        let thread = || {
            let id = std::fs::read_link("/proc/thread-self").unwrap();
            Thread(id.file_name().unwrap().to_str().unwrap().parse().unwrap())
        };
        let own = thread();
        let (other, mut child) = (std::thread::spawn(thread), std::process::Command::new("sleep").arg("60").spawn().unwrap());
        let program = Thread(child.id());
        assert!(program.is_bystander_of(&writers(&[own])).await && own.is_bystander_of(&writers(&[program])).await);
        assert!(!own.is_bystander_of(&writers(&[own])).await);
        assert!(
            !other.join().unwrap().is_bystander_of(&writers(&[own])).await,
            "it is a thread of the same process, or has ended"
        );
        assert!(!own.is_bystander_of(&writers(&[])).await, "nobody has written");
        let both = writers(&[own, program]);
        assert!(!own.is_bystander_of(&both).await, "it wrote before the other one");
        assert!(!Thread(std::process::id()).is_bystander_of(&both).await, "a thread of its process wrote");
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!own.is_bystander_of(&writers(&[program])).await, "the writer has ended");
    }

    #[test]
    fn a_process_that_ends_does_not_wait_for_ever() {
        let ends = status(NONE, NONE, NONE, NONE, NONE).replace("VmSize", "Threads");
        assert!(is_exiting(&ends) && !is_exiting(&status(NONE, NONE, NONE, NONE, NONE)));
        assert!(was_killed(&status(NONE, INTERRUPT, NONE, NONE, NONE)));
        assert!(!was_killed(&status(KILL, NONE, NONE, NONE, NONE)), "another of its threads has called exit");
    }

    #[test]
    fn the_status_of_this_thread_is_understood() {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        assert!(status.contains("SigPnd:\t") && !is_exiting(&status) && !is_asked_to_end(&status));
    }
}
