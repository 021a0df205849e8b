//! A takeover: a new process goes on with a running mount, and no call of a program fails (decision 0114).
//!
//! The two processes talk over a Unix socket:
//!
//! | step | the old process (`give`) | the new process (`take`) |
//! |---|---|---|
//! | 1 | sends the [`terms`] that the kernel and the cluster have fixed | compares them with its own, and asks for the pause |
//! | 2 | stops reading requests, answers those that run, and commits; sends the [`state`] and the descriptor | sets everything up, and says that it is ready |
//! | 3 | says that it is done, and disconnects from the kernel and the cluster | connects to both |
//!
//! Before step 3 the new process has used neither the descriptor nor the session, so the old one resumes after any failure. Meanwhile
//! requests wait in the kernel. Only requests that wait for a lock pass unanswered ([`waiters`]).

mod channel;
mod give;
mod readers;
mod state;
mod take;
mod terms;
mod waiters;

pub use take::take_over;
pub(super) use waiters::Waiter;

use super::MountError;
use readers::{Protocol, Readers};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use waiters::Waiters;

/// The version of the messages. A field that may be missing, and that an older program may ignore, needs no new one.
const FORMAT: u32 = 1;
/// How long either process waits for a step of the other one that needs no cluster.
const STEP_WITHIN: Duration = Duration::from_secs(10);
/// Interval at which a process looks whether its requests or threads have come to rest.
const POLL_EVERY: Duration = Duration::from_millis(2);

/// Why a takeover has not happened. The old process then goes on with the mount.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TakeoverError {
    #[error("the running mount {0}")]
    Differs(String),
    #[error("the running mount cannot be passed on now: {0}")]
    Refused(String),
    #[error("the other process runs as user {0}; a mount is taken over by the user who has mounted it")]
    OtherUser(u32),
    #[error("the running mount passes its state in format {0}, and this program reads format {FORMAT}; unmount and mount again")]
    Format(u32),
    #[error("the takeover was broken off: {0}")]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Mount(#[from] MountError),
}

/// What a mount keeps so that it can be taken over.
#[derive(Default)]
pub(super) struct Takeover {
    /// What the kernel has offered in its first request.
    offer: OnceLock<Protocol>,
    pub readers: Readers,
    pub waiters: Waiters,
    /// Each thread that works on a request outside of a task holds a clone.
    pub busy: Arc<()>,
    /// Whether the mount still belongs to the old process.
    is_pending: watch::Sender<bool>,
}

impl Takeover {
    pub fn offered(&self, config: &fuser::KernelConfig) {
        self.offer.get_or_init(|| Protocol { minor: config.kernel_abi().1, flags: config.capabilities().bits() });
    }

    pub fn is_pending(&self) -> bool {
        *self.is_pending.borrow()
    }

    /// Resolves once the mount belongs to this process.
    pub async fn completed(&self) {
        // It cannot fail, since `self` has the sender.
        drop(self.is_pending.subscribe().wait_for(|is_pending| !*is_pending).await);
    }
}
