//! Signals that ask a process to end: Ctrl-C, SIGTERM, and the end of its terminal.
//!
//! The first signal starts an orderly shutdown. A second signal has its default action and kills at once, so that nobody has to wait for a
//! shutdown that hangs.

use crate::error::CliError;
use futures::future::select_all;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The delay before a second signal kills. `timeout` and some shells deliver the first signal twice.
const KILLS_AFTER: Duration = Duration::from_millis(300);

/// Resolves at the first signal. Signals count from this call on, even if the future is polled later.
pub fn requested() -> impl Future<Output = ()> + Send + 'static {
    let asked = asked();
    async {
        asked.await;
    }
}

/// For a command that can be broken off: resolves at the first signal, to the error with which the command ends. Once the future
/// is dropped, signals kill.
pub fn interrupted() -> impl Future<Output = CliError> + Send + 'static {
    let (asked, mut guard) = (asked(), SignalGuard(true));
    async move {
        let number = asked.await;
        guard.disarm();
        CliError::ended_by(number, "interrupted", "")
    }
}

/// While armed, restores the signals' default actions on drop. The runtime's handlers stay installed, and would swallow the signals.
struct SignalGuard(bool);

impl SignalGuard {
    fn disarm(&mut self) {
        self.0 = false;
    }
}

impl Drop for SignalGuard {
    fn drop(&mut self) {
        if self.0 {
            asking().for_each(by_default);
        }
    }
}

/// The signals that request a shutdown. SIGHUP is left out if it is ignored, as under `nohup`.
fn asking() -> impl Iterator<Item = libc::c_int> {
    [libc::SIGINT, libc::SIGTERM, libc::SIGHUP].into_iter().filter(|number| *number != libc::SIGHUP || !is_ignored(*number))
}

fn asked() -> impl Future<Output = libc::c_int> + Send + 'static {
    let signals: Vec<_> = asking().filter_map(|number| Some((number, signal(SignalKind::from_raw(number)).ok()?))).collect();
    async {
        let waits = signals.into_iter().map(|(number, mut signal)| {
            Box::pin(async move {
                signal.recv().await;
                number
            })
        });
        let waits: Vec<_> = waits.collect();
        if waits.is_empty() {
            // Without handlers, the signals' default action ends the process, as requested.
            return std::future::pending().await;
        }
        let (number, ..) = select_all(waits).await;
        // Uses its own thread, because the runtime's threads may all be busy with the shutdown.
        std::thread::spawn(|| {
            std::thread::sleep(KILLS_AFTER);
            asking().for_each(by_default);
        });
        number
    }
}

/// Ends this process by a signal, so that a shell that runs it in a loop ends the loop as well.
pub fn die_of(number: libc::c_int) {
    by_default(number);
    // SAFETY: raise takes an integer.
    unsafe { libc::raise(number) };
}

fn by_default(number: libc::c_int) {
    // SAFETY: the default action needs no memory of this process.
    unsafe { libc::signal(number, libc::SIG_DFL) };
}

fn is_ignored(number: libc::c_int) -> bool {
    // SAFETY: all zeros is a valid sigaction, and the call fills it without changing the signal's action.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}
