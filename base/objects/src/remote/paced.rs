//! Request and response bodies, paced by their transfer's bandwidth limit.

use crate::transfer::Transfer;
use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Bytes of a paced upload that pass at once.
pub const STEP: usize = 16 << 10;
/// Most bytes to preallocate for an announced content length.
const RESERVED_MAX: u64 = 16 << 20;

/// Collects the body of an answer. Copies each buffer while it is still in the processor's cache.
pub struct Download {
    data: BytesMut,
    transfer: Arc<Transfer>,
}

impl Download {
    /// Begins a body that should have `length` bytes. The head of its answer counts as progress.
    pub fn begin(length: u64) -> Download {
        let transfer = Transfer::current();
        transfer.answered();
        Download { data: BytesMut::with_capacity(length.min(RESERVED_MAX) as usize), transfer }
    }

    pub async fn add(&mut self, buf: &[u8]) {
        self.transfer.pass_down(buf.len()).await;
        self.data.extend_from_slice(buf);
    }

    pub fn end(self) -> Bytes {
        self.data.freeze()
    }
}

/// The body of an upload.
pub(crate) struct Paced {
    left: Bytes,
    transfer: Arc<Transfer>,
    /// The wait for the next step.
    turn: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl Paced {
    pub fn new(data: Bytes) -> Paced {
        Paced { left: data, transfer: Transfer::current(), turn: None }
    }
}

impl std::fmt::Debug for Paced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Paced({} bytes)", self.left.len())
    }
}

impl Body for Paced {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let step = if self.transfer.is_paced() { self.left.len().min(STEP) } else { self.left.len() };
        if step == 0 {
            return Poll::Ready(None);
        }
        let transfer = self.transfer.clone();
        let turn = self.turn.get_or_insert_with(|| Box::pin(async move { transfer.pass_up(step).await }));
        ready!(turn.as_mut().poll(cx));
        self.turn = None;
        Poll::Ready(Some(Ok(Frame::data(self.left.split_to(step)))))
    }

    fn is_end_stream(&self) -> bool {
        self.left.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left.len() as u64)
    }
}
