//! A slow line in front of a bucket's server, for tests: a proxy on loopback.

use crate::Pace;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Bytes that pass at once.
const STEP: usize = 4 << 10;
/// Buffers of the proxy's sockets. Bytes in them are acknowledged but have not crossed the line yet, so the buffers are small.
const SOCKET_BYTES: u32 = 16 << 10;
const BACKLOG: u32 = 64;

/// The line. It carries as many bytes a second in each direction, for all connections together.
#[derive(Clone, Debug)]
pub struct SlowLine {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    up: Pace,
    down: Pace,
    dead: AtomicBool,
    uploads: AtomicU64,
    sent: AtomicU64,
}

impl SlowLine {
    /// Listens on a port of its own, and passes everything on to `server`.
    pub async fn to(server: SocketAddr, bytes_per_second: u64) -> io::Result<SlowLine> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(SOCKET_BYTES)?;
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        let listener = socket.listen(BACKLOG)?;
        let state = State {
            up: Pace::new(bytes_per_second),
            down: Pace::new(bytes_per_second),
            dead: AtomicBool::new(false),
            uploads: AtomicU64::new(0),
            sent: AtomicU64::new(0),
        };
        let line = SlowLine { address: listener.local_addr()?, state: Arc::new(state) };
        let state = line.state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connection(state.clone(), client, server));
            }
        });
        Ok(line)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// From now on nothing passes, and no connection ends.
    pub fn die(&self) {
        self.state.dead.store(true, Ordering::Relaxed);
    }

    /// Uploads that began.
    pub fn uploads(&self) -> u64 {
        self.state.uploads.load(Ordering::Relaxed)
    }

    /// Bytes that passed to the server.
    pub fn sent(&self) -> u64 {
        self.state.sent.load(Ordering::Relaxed)
    }
}

async fn connection(state: Arc<State>, client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(SOCKET_BYTES)?;
    let (from_server, to_server) = socket.connect(server).await?.into_split();
    let (from_client, to_client) = client.into_split();
    let up = pass(&state, &state.up, from_client, to_server, |part| {
        // Each request starts a new read, because its client waits for the previous response.
        state.uploads.fetch_add(u64::from(part.starts_with(b"PUT /")), Ordering::Relaxed);
        state.sent.fetch_add(part.len() as u64, Ordering::Relaxed);
    });
    let down = pass(&state, &state.down, from_server, to_client, |_| {});
    // The end of either direction ends the connection.
    tokio::select! {
        ended = up => ended,
        ended = down => ended,
    }
}

async fn pass(
    state: &State,
    pace: &Pace,
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    see: impl Fn(&[u8]),
) -> io::Result<()> {
    let mut part = [0; STEP];
    loop {
        let length = from.read(&mut part).await?;
        if length == 0 {
            return Ok(());
        }
        pace.pass(length).await;
        if state.dead.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        see(&part[..length]);
        to.write_all(&part[..length]).await?;
    }
}
