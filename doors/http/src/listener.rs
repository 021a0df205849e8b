//! Accepts connections of HTTP/1.1, with TLS unless they stay on this machine.

use crate::body::RequestBody;
use crate::fragment::{Noticed, Watched};
use crate::stall::Socket;
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// Most open connections. Further ones wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 1024;
/// How long a client may take for its handshake, and for the head of its next request.
const HEAD_WITHIN: Duration = Duration::from_secs(15);
/// Most bytes of a request's head. It is also the most that is read from a connection at once.
const HEAD_BYTES_MAX: usize = 256 << 10;
/// How long a connection is drained after its last answer. A close with unread bytes would make the client's kernel drop that answer.
const LINGER: Duration = Duration::from_secs(2);
/// How long requests may go on after the shutdown was requested.
const GRACE: Duration = Duration::from_secs(10);
/// The pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which the certificate's files are read again.
const RELOAD_EVERY: Duration = Duration::from_secs(10);
/// The methods that metrics name.
const METHODS: [&str; 13] =
    ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS", "PROPFIND", "PROPPATCH", "MKCOL", "COPY", "MOVE", "LOCK", "UNLOCK"];

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Registers the description of each metric of the servers.
pub fn describe_metrics() {
    describe_counter!("farshore_server_requests_total", Unit::Count, "Requests that a gateway or a WebDAV server has answered.");
    describe_histogram!(
        "farshore_server_request_duration_seconds",
        Unit::Seconds,
        "Time until the head of the answer was ready."
    );
}

/// A certificate with its chain, and its key, in PEM.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("{0} is reachable from other machines, so it needs TLS")]
    NeedsTls(SocketAddr),
    #[error("{}: {why}", .file.display())]
    Tls { file: PathBuf, why: String },
    #[error("cannot listen on {address}: {source}")]
    Bind { address: SocketAddr, source: std::io::Error },
}

impl TlsFiles {
    fn load(&self) -> Result<TlsAcceptor, ListenError> {
        let wrong = |file: &PathBuf, why: String| ListenError::Tls { file: file.clone(), why };
        let read =
            |file: &PathBuf| farshore_disk::text::read(file).map_err(|error| wrong(file, format!("it cannot be read: {error}")));
        let chain = CertificateDer::pem_slice_iter(read(&self.certificate)?.as_bytes()).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|error| wrong(&self.certificate, format!("it is no certificate in PEM: {error}")))?;
        // The parser's own message may quote the key.
        let key = PrivateKeyDer::from_pem_slice(read(&self.key)?.as_bytes())
            .map_err(|_| wrong(&self.key, "it cannot be read as a key in PEM".to_owned()))?;
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config =
            builder.with_safe_default_protocol_versions().and_then(|it| it.with_no_client_auth().with_single_cert(chain, key));
        Ok(Arc::new(config.map_err(|error| wrong(&self.certificate, format!("it cannot be used with this key: {error}")))?)
            .into())
    }
}

/// The address from which a request has come. Each request has it as an extension.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub IpAddr);

/// A server that listens but does not answer yet.
pub struct Listener {
    listener: TcpListener,
    address: SocketAddr,
    tls: Option<(TlsFiles, TlsAcceptor)>,
}

impl Listener {
    /// Port 0 takes any free port.
    pub async fn bind(address: SocketAddr, tls: Option<TlsFiles>) -> Result<Listener, ListenError> {
        if tls.is_none() && !address.ip().to_canonical().is_loopback() {
            return Err(ListenError::NeedsTls(address));
        }
        let tls = tls.map(|files| files.load().map(|acceptor| (files, acceptor))).transpose()?;
        let failed = |source| ListenError::Bind { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        Ok(Listener { address: listener.local_addr().map_err(failed)?, listener, tls })
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Answers requests until `shutdown` resolves, and then lets those under way finish. `protocol` is the label in the metrics.
    pub async fn serve<F, B>(
        mut self,
        protocol: &'static str,
        answer: impl Fn(Request<RequestBody>) -> F + Clone + Send + Sync + 'static,
        shutdown: impl Future<Output = ()>,
    ) where
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data: Send, Error: Into<AnyError> + Send> + Send + 'static,
    {
        let (stop, mut connections, mut shutdown) = (watch::Sender::new(false), JoinSet::new(), std::pin::pin!(shutdown));
        let mut reload = tokio::time::interval(RELOAD_EVERY);
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                Some(_) = connections.join_next() => continue,
                _ = reload.tick() => {
                    self.reload();
                    continue;
                }
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
            };
            let Ok((stream, peer)) = accepted.and_then(|accepted| accepted.0.set_nodelay(true).map(|()| accepted)) else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (tls, answer, stopped) = (self.tls.as_ref().map(|tls| tls.1.clone()), answer.clone(), stop.subscribe());
            let answer = move |mut request: Request<RequestBody>| {
                request.extensions_mut().insert(Peer(peer.ip()));
                answer(request)
            };
            connections.spawn(async move {
                let socket = Socket::new(stream);
                let Some(tls) = tls else { return converse(Box::new(socket), protocol, answer, stopped).await };
                if let Ok(Ok(secured)) = tokio::time::timeout(HEAD_WITHIN, tls.accept(socket)).await {
                    converse(Box::new(secured), protocol, answer, stopped).await;
                }
            });
        }
        drop(self.listener);
        stop.send_replace(true);
        if tokio::time::timeout(GRACE, connections.join_all()).await.is_err() {
            tracing::warn!("requests that were under way at the shutdown are aborted");
        }
    }

    fn reload(&mut self) {
        let Some((files, acceptor)) = &mut self.tls else { return };
        match files.load() {
            Ok(loaded) => *acceptor = loaded,
            Err(error) => tracing::warn!("{error}; the certificate of before stays in use"),
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn converse<F, B>(
    mut stream: Box<dyn Stream>,
    protocol: &'static str,
    answer: impl Fn(Request<RequestBody>) -> F + Send + Sync,
    mut stopped: watch::Receiver<bool>,
) where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data: Send, Error: Into<AnyError> + Send> + Send + 'static,
{
    let fragments = Noticed::default();
    let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
        fragments.mark(&mut request);
        let method = METHODS.into_iter().find(|known| *known == request.method()).unwrap_or("other");
        let (answering, began) = (answer(request.map(RequestBody::new)), Instant::now());
        // A task of its own, because a change of the volume must not be cancelled halfway when its client hangs up.
        tokio::spawn(async move {
            let mut response = answering.await;
            // Clients of S3 sign by this date, and hyper's own stands still after the clock has gone back.
            let now = httpdate::fmt_http_date(std::time::SystemTime::now());
            response.headers_mut().insert(http::header::DATE, now.try_into().expect("a date is ASCII"));
            let status = response.status().as_str().to_owned();
            counter!("farshore_server_requests_total", "protocol" => protocol, "method" => method, "status" => status)
                .increment(1);
            histogram!("farshore_server_request_duration_seconds", "protocol" => protocol, "method" => method)
                .record(began.elapsed());
            response
        })
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_WITHIN).max_buf_size(HEAD_BYTES_MAX).auto_date_header(true);
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(Watched(&mut stream, fragments.clone())), service));
    let ended = tokio::select! {
        ended = &mut connection => ended,
        _ = stopped.changed() => {
            connection.as_mut().graceful_shutdown();
            connection.as_mut().await
        }
    };
    drop(connection);
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection has ended early");
    }
    let drain = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(u64::MAX), &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER, drain).await;
}
