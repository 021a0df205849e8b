//! The body of a request, with bounds on its pauses and on what a decoder may hold of it.

use crate::stall::StallTimer;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

/// Most bytes of a body that may be read without [`Unconsumed::reset`].
const UNCONSUMED_MAX: u64 = 64 << 20;

/// Counts the bytes that were read of a body and have not reached their handler. A decoder in between may collect a whole chunk, whose
/// length the client chooses.
#[derive(Clone, Debug, Default)]
pub struct Unconsumed(Arc<AtomicU64>);

impl Unconsumed {
    /// Says that the handler has got bytes.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub struct RequestBody {
    incoming: Incoming,
    timer: StallTimer,
    unconsumed: Option<Unconsumed>,
}

impl RequestBody {
    pub(crate) fn new(incoming: Incoming) -> RequestBody {
        RequestBody { incoming, timer: StallTimer::default(), unconsumed: None }
    }

    /// From now on the body fails if 64 MiB of it are unconsumed.
    pub fn bound_unconsumed(&mut self) -> Unconsumed {
        self.unconsumed.insert(Unconsumed::default()).clone()
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.incoming).poll_frame(context);
        let frame = ready!(self.timer.watch(context, polled))?.transpose().map_err(io::Error::other)?;
        let length = frame.as_ref().and_then(Frame::data_ref).map_or(0, |data| data.len() as u64);
        if self.unconsumed.as_ref().is_some_and(|count| count.0.fetch_add(length, Ordering::Relaxed) > UNCONSUMED_MAX) {
            return Poll::Ready(Some(Err(io::Error::other(format!("a chunk has more than {} MiB", UNCONSUMED_MAX >> 20)))));
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
