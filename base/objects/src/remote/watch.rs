//! Ends requests whose connection is silent. Others may take as long as they need.
//!
//! [`Watch::during`] samples the connection in regular steps. A step is silent if no byte arrived and the other end acknowledged
//! none. Bytes that a socket has only accepted are no progress: a kernel takes megabytes for an endpoint that has died.

use super::line::Gauge;
use crate::transfer::Transfer;
use farshore_types::Locked;
use hyper::http::Extensions;
use hyper_util::client::legacy::connect::CaptureConnection;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Silent steps in a row that end a request.
const STEPS: u32 = 10;

tokio::task_local! {
    static USED: Arc<Mutex<Option<Used>>>;
}

/// The bytes that a connection has moved so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    pub received: u64,
    /// Bytes that the other end has acknowledged. The kernel may have taken more.
    pub acknowledged: u64,
}

/// Measures what a request has moved. The watch asks once in each step.
pub trait Meter: Send + Sync {
    fn moved(&self) -> Moved;
}

/// Where the watch finds the meter of the latest request. An attempt may ask for a token first.
enum Used {
    Connection(CaptureConnection),
    Meter(Arc<dyn Meter>),
}

/// Registers the connection that the calling task's request uses. The HTTP client calls this.
pub(super) fn uses(connection: CaptureConnection) {
    set_used(Used::Connection(connection));
}

/// Registers a meter for the calling task's request, for SDKs that hide their connections.
pub fn measure_by(meter: Arc<dyn Meter>) {
    set_used(Used::Meter(meter));
}

fn set_used(latest: Used) {
    // Outside a watch there is nothing to register with, and the request has no timeout.
    let _ = USED.try_with(|used| *used.locked() = Some(latest));
}

/// Watches one attempt, to the end of its answer.
pub(super) struct Watch {
    silence: Duration,
    used: Arc<Mutex<Option<Used>>>,
    last_sample: Option<(Arc<dyn Meter>, Moved)>,
    transfer: Arc<Transfer>,
}

impl Watch {
    /// `silence`: how long nothing may move.
    pub fn new(silence: Duration) -> Watch {
        Watch { silence, used: Arc::default(), last_sample: None, transfer: Transfer::current() }
    }

    /// Waits for `work`. `None` if the connection fell silent.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(USED.scope(self.used.clone(), work));
        let mut silent = 0;
        while silent < STEPS {
            if let Ok(done) = tokio::time::timeout(self.silence / STEPS, &mut work).await {
                self.transfer.answered();
                return Some(done);
            }
            silent = if self.has_moved() || self.transfer.is_held() { 0 } else { silent + 1 };
        }
        None
    }

    /// Whether the connection has moved anything since the last sample. A request that waits for a connection moves nothing.
    fn has_moved(&mut self) -> bool {
        let Some(gauge) = self.gauge() else { return false };
        let now = gauge.moved();
        let before = match &self.last_sample {
            Some((meter, moved)) if Arc::ptr_eq(meter, &gauge) => *moved,
            // Bytes that the connection moved before this request do not count for the request.
            _ => {
                self.last_sample = Some((gauge, now));
                return true;
            }
        };
        let received = now.received.saturating_sub(before.received);
        let acknowledged = now.acknowledged.saturating_sub(before.acknowledged);
        self.transfer.count(received, acknowledged);
        if received + acknowledged > 0 {
            self.last_sample = Some((gauge, now));
        }
        received + acknowledged > 0
    }

    /// The gauge of the connection that the request uses now. hyper takes another connection if a kept one turns out to be closed.
    fn gauge(&self) -> Option<Arc<dyn Meter>> {
        match self.used.locked().as_ref()? {
            Used::Meter(meter) => Some(meter.clone()),
            Used::Connection(connection) => {
                let mut extras = Extensions::new();
                connection.connection_metadata().as_ref()?.get_extras(&mut extras);
                Some(extras.remove::<Arc<Gauge>>()?)
            }
        }
    }
}
