//! Accepts connections, and hands on only those whose other end has shown a certificate of this world.
//!
//! A peer without such a certificate gets no further than the handshake. The number of concurrent handshakes is bounded. At the bound, the
//! listener aborts the oldest handshake of the address that has most. So one machine's idle connections cannot lock others out, and cost
//! little memory and no thread. After the handshake, `unauthenticated` bounds the connections of clients until they have shown a token.

use crate::silence::Watched;
use crate::tls::{Holder, Identity};
use crate::unauthenticated::{Account, Budget};
use futures::FutureExt;
use futures::future::{AbortHandle, Abortable, BoxFuture};
use futures::stream::{self, FuturesUnordered, Stream, StreamExt};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

/// Most handshakes under way.
pub const HANDSHAKES_MAX: usize = 256;
/// Interval of the checks for silence. Several silent intervals close a connection, which frees what a dead peer holds. Callers that must
/// know sooner set their own deadline.
const SILENCE_CHECK_EVERY: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The party at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub holder: Holder,
    pub address: IpAddr,
}

impl Caller {
    /// A caller in the node's own process.
    pub const LOCAL: Caller = Caller { holder: Holder::Operator, address: IpAddr::V4(Ipv4Addr::LOCALHOST) };

    pub fn of<T>(request: &tonic::Request<T>) -> Result<Caller, tonic::Status> {
        Ok(Connection::of(request)?.caller)
    }
}

/// A connection, as stored in the extensions of each of its requests.
#[derive(Clone, Debug)]
pub struct Connection {
    caller: Caller,
    /// `None` if the certificate alone gives rights.
    account: Option<Arc<Account>>,
}

impl Connection {
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Result<&Connection, tonic::Status> {
        request.extensions().get().ok_or_else(|| tonic::Status::permission_denied("the connection has no certificate"))
    }

    /// Counts a call before its body is decoded. Returns whether it may begin.
    pub(crate) fn begin_call(&self, has_valid_token: impl FnOnce(Caller) -> bool) -> bool {
        let Some(account) = &self.account else { return true };
        account.called(has_valid_token(self.caller));
        !account.is_closed()
    }
}

/// A connection whose handshake is complete.
#[derive(Debug)]
pub struct Accepted {
    stream: TlsStream<Watched>,
    connection: Connection,
}

impl Accepted {
    /// Fails if the connection was evicted from the budget for unauthenticated connections.
    fn stream_unless_closed(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut TlsStream<Watched>>> {
        match self.connection.account.as_ref().inspect(|account| account.watch(cx.waker())) {
            Some(account) if account.is_closed() => {
                Err(io::Error::other("connections without a valid token use too much memory"))
            }
            _ => Ok(Pin::new(&mut self.stream)),
        }
    }
}

/// The handshakes under way, by address, the oldest first. Each has a number.
#[derive(Default)]
struct Handshakes {
    running: FuturesUnordered<BoxFuture<'static, (IpAddr, u64, Option<Accepted>)>>,
    of: BTreeMap<IpAddr, VecDeque<(u64, AbortHandle)>>,
    begun: u64,
    budget: Arc<Budget>,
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
        let abortable = Abortable::new(handshake(stream, address, identity.clone(), self.budget.clone()), registration);
        self.running.push(abortable.map(move |ended| (address, number, ended.ok().flatten())).boxed());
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

async fn handshake(stream: TcpStream, address: IpAddr, identity: Identity, budget: Arc<Budget>) -> Option<Accepted> {
    // Without TCP_NODELAY, small frames would wait for the acknowledgement of earlier ones.
    stream.set_nodelay(true).ok()?;
    let loaded = identity.loaded();
    let negotiated = TlsAcceptor::from(loaded.server.clone()).accept(Watched::new(stream, SILENCE_CHECK_EVERY)).await;
    // A stranger must not be able to fill the log.
    let stream = negotiated.inspect_err(|error| tracing::debug!(%address, %error, "a handshake failed")).ok()?;
    let holder = loaded.holder_of(stream.get_ref().1.peer_certificates()?.first()?)?;
    let account = (holder == Holder::Client).then(|| Arc::new(budget.open(address)));
    Some(Accepted { stream, connection: Connection { caller: Caller { holder, address }, account } })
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
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.connection.clone()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.stream_unless_closed(cx)?.poll_read(cx, buffer);
        if let Some(account) = &self.connection.account {
            account.received(buffer.filled().len() - before);
        }
        read
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.stream_unless_closed(cx)?.poll_write(cx, data)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.stream_unless_closed(cx)?.poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_closed(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_closed(cx)?.poll_shutdown(cx)
    }
}
