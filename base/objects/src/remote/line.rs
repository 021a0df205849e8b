//! TCP connections that report how much the other end has acknowledged. They lie below TLS.

use super::watch::{Meter, Moved};
use farshore_types::Locked;
use hyper_util::client::legacy::connect::{Connected, Connection};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Counts a connection's received and acknowledged bytes for the requests that use it.
#[derive(Debug)]
pub(super) struct Gauge {
    /// `None` once the connection is closed, since its descriptor may then be another file's.
    socket: Mutex<Option<RawFd>>,
    received: AtomicU64,
    written: AtomicU64,
}

impl Gauge {
    fn socket(&self) -> MutexGuard<'_, Option<RawFd>> {
        self.socket.locked()
    }
}

impl Meter for Gauge {
    fn moved(&self) -> Moved {
        let written = self.written.load(Ordering::Relaxed);
        let socket = self.socket();
        let queued = socket.map_or(0, unacknowledged);
        Moved { received: self.received.load(Ordering::Relaxed), acknowledged: written.saturating_sub(queued) }
    }
}

/// Bytes that the kernel holds because the other end has not acknowledged them.
fn unacknowledged(socket: RawFd) -> u64 {
    let mut queued: libc::c_int = 0;
    // SAFETY: the caller holds the lock that keeps the descriptor open, and the call writes one integer.
    let failed = unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &mut queued) } != 0;
    if failed { 0 } else { u64::try_from(queued).unwrap_or(0) }
}

/// A connection with its gauge.
#[derive(Debug)]
pub(super) struct Line {
    stream: TcpStream,
    gauge: Arc<Gauge>,
}

impl Line {
    pub fn new(stream: TcpStream) -> Line {
        let socket = Mutex::new(Some(stream.as_raw_fd()));
        Line { stream, gauge: Arc::new(Gauge { socket, received: AtomicU64::new(0), written: AtomicU64::new(0) }) }
    }

    fn wrote(&self, polled: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = polled {
            self.gauge.written.fetch_add(*bytes as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        // The stream closes its descriptor after this.
        *self.gauge.socket() = None;
    }
}

impl Connection for Line {
    /// hyper hands the gauge to each request that uses this connection.
    fn connected(&self) -> Connected {
        Connected::new().extra(self.gauge.clone())
    }
}

impl AsyncRead for Line {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.gauge.received.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for Line {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, data);
        self.wrote(&polled);
        polled
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.wrote(&polled);
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
