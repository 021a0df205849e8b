//! Notices a `#` in the target of a request, which `hyper` cuts off with all that follows. A client that fails to escape it in a name would
//! otherwise replace or delete the directory or the file that has the rest of the name.

use farshore_types::Locked;
use http::Request;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Longest beginning of a request that is searched.
const LINE_BYTES_MAX: usize = 8 << 10;

/// A request has this extension if its target had a fragment.
#[derive(Clone, Copy, Debug)]
pub struct HasFragment;

/// The method and the target before the `#`, of the last read that began like a request with a fragment.
#[derive(Clone, Default)]
pub(crate) struct Noticed(Arc<Mutex<Option<Vec<u8>>>>);

impl Noticed {
    fn look_at(&self, read: &[u8]) {
        let line = &read[..read.len().min(LINE_BYTES_MAX)];
        let method = line.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
        if line[method..].starts_with(b" /")
            && let Some(end) = line[method + 1..].iter().position(|byte| b"# ".contains(byte)).map(|at| method + 1 + at)
            && line[end] == b'#'
        {
            *self.0.locked() = Some(line[..end].to_vec());
        }
    }

    /// A body may begin like a request too, so the line must be that of this one.
    pub fn mark<B>(&self, request: &mut Request<B>) {
        if self.0.locked().take().is_some_and(|line| line == format!("{} {}", request.method(), request.uri()).as_bytes()) {
            request.extensions_mut().insert(HasFragment);
        }
    }
}

/// A connection whose reads are looked at. A client that waits for each answer begins each request with a read of its own.
pub(crate) struct Watched<S>(pub S, pub Noticed);

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buf))?;
        self.1.look_at(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
