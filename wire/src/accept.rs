//! Accepts connections, and hands on only those whose other end has shown a certificate of this world.
//!
//! A stranger gets no further than the handshake. The handshakes under way have a bound, and at it the oldest one of the address that has
//! most gives way. So idle connections of one machine keep no other out, and cost little memory and no thread.

use crate::silence::Watched;
use crate::tls::{Holder, Identity};
use futures::FutureExt;
use futures::future::{AbortHandle, Abortable, BoxFuture};
use futures::stream::{self, FuturesUnordered, Stream, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

/// Most handshakes under way.
pub const HANDSHAKES_MAX: usize = 256;
/// Interval of the looks whether a connection is silent. Some silent ones in a row end it, which frees what a dead peer holds. Whoever must
/// know sooner has a deadline of its own.
const LOOK: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Who is at the other end of a connection. Every request has it among its extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub holder: Holder,
    pub address: IpAddr,
}

impl Caller {
    /// A caller in the node's own process.
    pub const LOCAL: Caller = Caller { holder: Holder::Operator, address: IpAddr::V4(Ipv4Addr::LOCALHOST) };

    pub fn of<T>(request: &tonic::Request<T>) -> Result<Caller, tonic::Status> {
        request.extensions().get().copied().ok_or_else(|| tonic::Status::permission_denied("the connection has no certificate"))
    }
}

/// A connection whose handshake is complete.
#[derive(Debug)]
pub struct Accepted {
    stream: TlsStream<Watched>,
    caller: Caller,
}

/// The handshakes under way, by address, the oldest first. Each has a number.
#[derive(Default)]
struct Handshakes {
    running: FuturesUnordered<BoxFuture<'static, (IpAddr, u64, Option<Accepted>)>>,
    of: BTreeMap<IpAddr, VecDeque<(u64, AbortHandle)>>,
    begun: u64,
}

impl Handshakes {
    fn begin(&mut self, stream: TcpStream, address: IpAddr, identity: &Identity) {
        if self.running.len() >= HANDSHAKES_MAX
            && let Some((_, oldest)) = self.of.values_mut().max_by_key(|own| own.len()).and_then(VecDeque::pop_front)
        {
            oldest.abort();
        }
        self.begun += 1;
        let (number, (abort, registration)) = (self.begun, AbortHandle::new_pair());
        self.of.entry(address).or_default().push_back((number, abort));
        let shaking = Abortable::new(shake(stream, address, identity.clone()), registration);
        self.running.push(shaking.map(move |ended| (address, number, ended.ok().flatten())).boxed());
    }

    fn ended(&mut self, address: IpAddr, number: u64) {
        if let Some(own) = self.of.get_mut(&address) {
            own.retain(|(other, _)| *other != number);
            if own.is_empty() {
                self.of.remove(&address);
            }
        }
    }
}

async fn shake(stream: TcpStream, address: IpAddr, identity: Identity) -> Option<Accepted> {
    // Without TCP_NODELAY, small frames would wait for the acknowledgement of earlier ones.
    stream.set_nodelay(true).ok()?;
    let loaded = identity.loaded();
    let shaken = TlsAcceptor::from(loaded.server.clone()).accept(Watched::new(stream, LOOK)).await;
    // A stranger must not be able to fill the log.
    let stream = shaken.inspect_err(|error| tracing::debug!(%address, %error, "a handshake failed")).ok()?;
    let holder = loaded.holder_of(stream.get_ref().1.peer_certificates()?.first()?)?;
    Some(Accepted { stream, caller: Caller { holder, address } })
}

/// The connections that arrive at a listener from holders of certificates. The stream has no end and no errors.
pub fn incoming(listener: TcpListener, identity: Identity) -> impl Stream<Item = io::Result<Accepted>> + Send + 'static {
    stream::unfold((listener, identity, Handshakes::default()), |(listener, identity, mut handshakes)| async move {
        loop {
            tokio::select! {
                biased;
                Some((address, number, accepted)) = handshakes.running.next() => {
                    handshakes.ended(address, number);
                    if let Some(accepted) = accepted {
                        return Some((Ok(accepted), (listener, identity, handshakes)));
                    }
                }
                arrived = listener.accept() => match arrived {
                    Ok((stream, from)) => handshakes.begin(stream, from.ip(), &identity),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept a connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    })
}

impl Connected for Accepted {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller
    }
}

impl AsyncRead for Accepted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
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
