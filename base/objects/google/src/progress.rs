//! Reports a request's progress to the silence watch, although the SDK hides its connections.
//!
//! A download progresses when data arrives. An upload progresses when the SDK takes more data: the watch does not count what fills the
//! buffers at the start, and after that only acknowledgements free buffer space. While the SDK takes nothing, the kernel's [`Backlog`]
//! measures progress.

use crate::backlog::Backlog;
use bytes::Bytes;
use farshore_objects::Transfer;
use farshore_objects::remote::STEP;
use farshore_objects::remote::watch::{self, Meter, Moved};
use farshore_types::Locked;
use google_cloud_storage::streaming_source::{Seek, SizeHint, StreamingSource};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc::Receiver;

/// The parts of an upload that stay in memory. A broken connection loses what its buffers hold, and what the service has not stored yet.
const PARTS_KEPT: usize = 4;

/// Counts the bytes of a download.
#[derive(Default)]
pub(crate) struct Receiving(AtomicU64);

impl Receiving {
    pub fn watched() -> Arc<Receiving> {
        let receiving = Arc::new(Receiving::default());
        watch::measure_by(receiving.clone());
        receiving
    }

    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Meter for Receiving {
    fn moved(&self) -> Moved {
        Moved { received: self.0.load(Ordering::Relaxed), acknowledged: 0 }
    }
}

/// Estimates the acknowledged bytes of an upload.
struct Sending {
    port: u16,
    /// Bytes that the SDK has taken since the watch's last sample.
    taken: AtomicU64,
    estimate: Mutex<Estimate>,
}

#[derive(Default)]
struct Estimate {
    acknowledged: u64,
    /// The kernel's send backlog when the SDK last took data.
    backlog: Backlog,
    /// Bytes of that backlog which are counted already. The data that refills their buffer space must not count again.
    drained: u64,
}

impl Meter for Sending {
    fn moved(&self) -> Moved {
        let mut estimate = self.estimate.locked();
        let taken = self.taken.swap(0, Ordering::Relaxed);
        if taken > 0 {
            let acknowledged = estimate.acknowledged + taken.saturating_sub(estimate.drained).max(1);
            *estimate = Estimate { acknowledged, backlog: Backlog::towards(self.port), drained: 0 };
        } else {
            let drained = estimate.backlog.drained();
            estimate.acknowledged += drained;
            estimate.drained += drained;
        }
        Moved { received: 0, acknowledged: estimate.acknowledged }
    }
}

/// Hands an upload to the SDK in small buffers, paced by the transfer's bandwidth limit.
pub(crate) struct Source {
    data: Bytes,
    at: usize,
    transfer: Arc<Transfer>,
    sending: Arc<Sending>,
}

impl Source {
    /// `port` is the service's.
    pub fn watched(data: Bytes, port: u16) -> Source {
        let sending = Arc::new(Sending { port, taken: AtomicU64::new(0), estimate: Mutex::default() });
        watch::measure_by(sending.clone());
        Source { data, at: 0, transfer: Transfer::current(), sending }
    }
}

impl StreamingSource for Source {
    type Error = Infallible;

    async fn next(&mut self) -> Option<Result<Bytes, Infallible>> {
        let buf = self.data.slice(self.at..self.data.len().min(self.at + STEP));
        if buf.is_empty() {
            return None;
        }
        self.transfer.pass_up(buf.len()).await;
        self.at += buf.len();
        self.sending.taken.fetch_add(buf.len() as u64, Ordering::Relaxed);
        Some(Ok(buf))
    }

    async fn size_hint(&self) -> Result<SizeHint, Infallible> {
        Ok(SizeHint::with_exact(self.data.len() as u64))
    }
}

impl Seek for Source {
    type Error = Infallible;

    async fn seek(&mut self, offset: u64) -> Result<(), Infallible> {
        self.at = offset.min(self.data.len() as u64) as usize;
        Ok(())
    }
}

/// Hands an upload to the SDK while its parts arrive. It can go back within the last few.
pub(crate) struct Relay {
    part: Source,
    parts: Receiver<Bytes>,
    /// The last parts, with their offsets.
    kept: VecDeque<(u64, Bytes)>,
    size: u64,
    /// The end of `part`.
    end: u64,
}

impl Relay {
    pub fn watched(size: u64, parts: Receiver<Bytes>, port: u16) -> Relay {
        Relay { part: Source::watched(Bytes::new(), port), parts, kept: VecDeque::new(), size, end: 0 }
    }

    /// Goes on at an offset that a kept part has.
    fn resume(&mut self, offset: u64) -> bool {
        let found = self.kept.iter().find(|(start, data)| (*start..start + data.len() as u64).contains(&offset));
        let Some((start, data)) = found else { return false };
        (self.part.data, self.part.at, self.end) = (data.clone(), (offset - start) as usize, start + data.len() as u64);
        true
    }
}

impl StreamingSource for Relay {
    type Error = io::Error;

    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            if let Some(Ok(buf)) = self.part.next().await {
                return Some(Ok(buf));
            }
            if self.end >= self.size {
                return None;
            }
            if !self.resume(self.end) {
                let Some(data) = self.part.transfer.hold(self.parts.recv()).await else {
                    return Some(Err(io::Error::other("the upload was broken off")));
                };
                self.kept.push_back((self.end, data));
                self.kept.drain(..self.kept.len().saturating_sub(PARTS_KEPT));
            }
        }
    }

    async fn size_hint(&self) -> io::Result<SizeHint> {
        Ok(SizeHint::with_exact(self.size))
    }
}

impl Seek for Relay {
    type Error = io::Error;

    async fn seek(&mut self, offset: u64) -> io::Result<()> {
        if offset == self.kept.back().map_or(0, |(start, data)| start + data.len() as u64) {
            (self.part.data, self.part.at, self.end) = (Bytes::new(), 0, offset);
        } else if !self.resume(offset) {
            return Err(io::Error::other("the service has lost more of the upload than is still in memory"));
        }
        Ok(())
    }
}
