//! Passes the kernel's interrupts to the requests that wait.
//!
//! The kernel interrupts a request once, for the first signal that its caller gets. A request is listed here only while it waits. fuser
//! repeats an interrupt that comes before that.

use farshore_types::Locked;
use fuser::Errno;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// The waiting requests of one mount, by their ids. Their number is bounded by that of the admitted requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Interrupts(Arc<Mutex<BTreeMap<u64, watch::Sender<bool>>>>);

/// Lists a request until it is dropped.
pub(super) struct Interrupt {
    all: Interrupts,
    request: u64,
    has_arrived: watch::Receiver<bool>,
}

impl Interrupts {
    pub fn listen(&self, request: u64) -> Interrupt {
        let (sender, has_arrived) = watch::channel(false);
        self.0.locked().insert(request, sender);
        Interrupt { all: self.clone(), request, has_arrived }
    }

    /// Fails with EAGAIN if the request does not wait yet.
    pub fn deliver(&self, request: u64) -> Result<(), Errno> {
        self.0.locked().get(&request).ok_or(Errno::EAGAIN)?.send_replace(true);
        Ok(())
    }
}

impl Interrupt {
    /// Resolves once the kernel has interrupted the request.
    pub async fn arrived(&self) {
        let is_gone = self.has_arrived.clone().wait_for(|has_arrived| *has_arrived).await.is_err();
        if is_gone {
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.all.0.locked().remove(&self.request);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn an_interrupt_reaches_its_request_only_while_that_waits() {
        let interrupts = Interrupts::default();
        let delivered = |request| interrupts.deliver(request).map_err(i32::from);
        assert_eq!(delivered(2), Err(libc::EAGAIN));
        let (one, other) = (interrupts.listen(2), interrupts.listen(4));
        assert_eq!(delivered(2), Ok(()));
        assert_eq!((one.arrived().now_or_never(), other.arrived().now_or_never()), (Some(()), None));
        drop(one);
        assert_eq!(delivered(2), Err(libc::EAGAIN));
    }
}
