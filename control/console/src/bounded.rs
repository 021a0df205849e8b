//! A listener for plain HTTP, which any user of the machine can reach. It bounds the open connections, and so their memory and descriptors
//! (law 27). At the bound, further ones wait in the kernel's queue.

use axum::serve::Listener;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, Join, ReadBuf};
use tokio::net::TcpListener;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const CONNECTIONS_MAX: usize = 128;

pub struct BoundedListener {
    listener: TcpListener,
    free: Arc<Semaphore>,
}

/// The reading half of a connection. The connection counts against the bound until this half is dropped.
pub struct Counted {
    half: OwnedReadHalf,
    _permit: OwnedSemaphorePermit,
}

impl BoundedListener {
    pub fn new(listener: TcpListener) -> BoundedListener {
        BoundedListener { listener, free: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }
}

impl Listener for BoundedListener {
    type Io = Join<Counted, OwnedWriteHalf>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        let permit = self.free.clone().acquire_owned().await.expect("the semaphore is never closed");
        let (stream, from) = Listener::accept(&mut self.listener).await;
        let (half, writer) = stream.into_split();
        (tokio::io::join(Counted { half, _permit: permit }, writer), from)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_read(cx, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn law_27_a_connection_beyond_the_bound_waits_until_another_has_ended() {
        let mut listener = BoundedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (address, mut open) = (listener.local_addr().unwrap(), vec![]);
        for _ in 0..CONNECTIONS_MAX {
            open.push((std::net::TcpStream::connect(address).unwrap(), listener.accept().await));
        }
        let _waiting = tokio::net::TcpStream::connect(address).await.unwrap();
        tokio::task::yield_now().await;
        assert!(listener.accept().now_or_never().is_none());
        open.pop();
        listener.accept().await;
    }
}
