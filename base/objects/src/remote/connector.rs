//! The HTTP client that replaces the SDKs' own: hyper, over connections that report their progress ([`Line`]).
//!
//! An SDK's own client can only limit the time of a request, which cuts off large transfers on a slow link.
//!
//! Requests to a cloud use the proxy that environment variables name. Requests to a self-hosted server never use a proxy.

use super::line::Line;
use super::watch;
use crate::{BucketUrl, Connections};
use hyper::body::Body;
use hyper::{Request, Uri};
use hyper_rustls::{ConfigBuilderExt, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{HttpConnector as TcpConnector, capture_connection};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use socket2::SockRef;
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

/// How long an unused connection is kept. The embedded server takes a bounded number of them.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// `Lower Effort` of RFC 8622, as the whole byte of the IP header.
const TOS_LOWER_EFFORT: u32 = 0x04;
/// Linux's priority for bulk traffic, which its queues serve last.
const PRIORITY_BULK: u32 = 2;
/// Bytes that the kernel takes from a background connection before it has sent them. The kernel sends these bytes even when the
/// request is given up.
const UNSENT_MAX: u32 = 128 << 10;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;
type Connecting = Pin<Box<dyn Future<Output = Result<TokioIo<Line>, BoxError>> + Send>>;

/// A pool of connections for requests whose bodies have the type `B`.
#[derive(Debug)]
pub(crate) struct Pool<B>(Client<HttpsConnector<ProxyDialer>, B>);

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> Pool<B> {
    /// The connections to a bucket's service. Only `https` needs certificates.
    pub fn to(url: &BucketUrl, connections: Connections) -> io::Result<Pool<B>> {
        let tls = if url.is_plain_http() {
            with_ring()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth()
        } else {
            trusting(url.options().ca.as_deref())?
        };
        Ok(Pool::new(connections, tls, url.is_cloud().then(Matcher::from_env)))
    }

    /// The connections by which an SDK asks its cloud, and the machine itself, for keys.
    pub fn for_keys(connections: Connections, tls: ClientConfig) -> Pool<B> {
        Pool::new(connections, tls, Some(Matcher::from_env()))
    }

    pub fn new(connections: Connections, tls: ClientConfig, proxies: Option<Matcher>) -> Pool<B> {
        let way = ProxyDialer { dial: Dial::new(connections), proxies: proxies.map(Arc::new) };
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().wrap_connector(way);
        Pool(Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(connector))
    }

    /// Sends a request, and registers its connection with the watch of the calling task.
    pub fn request(&self, mut request: Request<B>) -> ResponseFuture {
        watch::uses(capture_connection(&mut request));
        self.0.request(request)
    }
}

fn with_ring() -> io::Result<ConfigBuilder<ClientConfig, WantsVerifier>> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    config.with_safe_default_protocol_versions().map_err(io::Error::other)
}

/// Accepts only certificates of the authorities in the PEM file `ca`; without one, of those that the machine trusts.
pub(crate) fn trusting(ca: Option<&Path>) -> io::Result<ClientConfig> {
    let config = with_ring()?;
    let Some(ca) = ca else { return Ok(config.with_native_roots()?.with_no_client_auth()) };
    let failed = |why: &dyn fmt::Display| io::Error::other(format!("no CA certificate can be read from {}: {why}", ca.display()));
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(farshore_disk::text::read(ca).map_err(|error| failed(&error))?.as_bytes()) {
        roots.add(certificate.map_err(|error| failed(&error))?).map_err(|error| failed(&error))?;
    }
    if roots.is_empty() {
        return Err(failed(&"it has no certificate"));
    }
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

#[derive(Debug, thiserror::Error)]
#[error("cannot connect through the proxy {address}")]
struct ProxyError {
    address: Uri,
    source: BoxError,
}

/// Makes connections to a service, directly or through a proxy.
#[derive(Clone)]
struct ProxyDialer {
    dial: Dial,
    /// `None`: always connect directly.
    proxies: Option<Arc<Matcher>>,
}

impl Service<Uri> for ProxyDialer {
    type Response = TokioIo<Line>;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.dial.poll_ready(cx)
    }

    fn call(&mut self, to: Uri) -> Connecting {
        let proxy = self.proxies.as_ref().and_then(|proxies| proxies.intercept(&to));
        let Some(proxy) = proxy.filter(|_| to.scheme_str() == Some("https")) else { return self.dial.call(to) };
        let address = proxy.uri().clone();
        if address.scheme_str() != Some("http") {
            let why = format!("the environment names the proxy {address}, but only http:// proxies are supported");
            return Box::pin(async move { Err(why.into()) });
        }
        let mut tunnel = Tunnel::new(address.clone(), self.dial.clone());
        if let Some(auth) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(auth.clone());
        }
        let connecting = tunnel.call(to);
        Box::pin(async move { connecting.await.map_err(|error| ProxyError { address, source: error.into() }.into()) })
    }
}

/// Makes TCP connections.
#[derive(Clone)]
struct Dial {
    tcp: TcpConnector,
    connections: Connections,
}

impl Dial {
    fn new(connections: Connections) -> Dial {
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Dial { tcp, connections }
    }
}

impl Service<Uri> for Dial {
    type Response = TokioIo<Line>;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, to: Uri) -> Connecting {
        let Connections { connect, background, .. } = self.connections;
        let connecting = tokio::time::timeout(connect, self.tcp.call(to));
        Box::pin(async move {
            let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {connect:?}"));
            let stream = connecting.await.map_err(late)??.into_inner();
            if background && let Err(error) = yield_to_others(&stream) {
                tracing::debug!(%error, "a connection for copies has the priority of others");
            }
            Ok(TokioIo::new(Line::new(stream)))
        })
    }
}

fn yield_to_others(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_notsent_lowat(UNSENT_MAX)?;
    if stream.peer_addr()?.is_ipv4() {
        socket.set_tos_v4(TOS_LOWER_EFFORT)?;
    } else {
        socket.set_tclass_v6(TOS_LOWER_EFFORT)?;
    }
    // Set this last, because setting the type of service also changes the priority.
    socket.set_priority(PRIORITY_BULK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::faults::read_head;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_cloud_is_reached_by_the_proxy_of_the_surroundings() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let asked = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let head = read_head(&mut stream).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            String::from_utf8(head).unwrap()
        });
        let proxies = |proxy: String| Some(Arc::new(Matcher::builder().all(proxy).build()));
        let mut way =
            ProxyDialer { dial: Dial::new(Connections::default()), proxies: proxies(format!("http://me:secret@{address}")) };
        way.call(Uri::from_static("https://data.s3.amazonaws.com/")).await.unwrap();
        let head = asked.await.unwrap();
        assert!(head.starts_with("CONNECT data.s3.amazonaws.com:443 ") && head.contains("Proxy-Authorization: Basic "), "{head}");

        let refused = |error: BoxError| error.to_string();
        let error = way.call(Uri::from_static("https://data.s3.amazonaws.com/")).await.map(drop).map_err(refused).unwrap_err();
        assert!(error.contains(&address.to_string()) && !error.contains("secret"), "{error}");
        let mut socks =
            ProxyDialer { dial: Dial::new(Connections::default()), proxies: proxies("socks5://localhost:1".to_owned()) };
        let error = socks.call(Uri::from_static("https://far.example/")).await.map(drop).map_err(refused).unwrap_err();
        assert!(error.contains("only http:// proxies"), "{error}");
    }

    #[test]
    fn an_authority_that_cannot_be_read_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let (missing, empty) = (directory.path().join("none.pem"), directory.path().join("empty.pem"));
        std::fs::write(&empty, "nothing").unwrap();
        for ca in [missing, empty] {
            let url = BucketUrl::parse(&format!("s3+https://h/data?ca={}", ca.display())).unwrap();
            let error = Pool::<String>::to(&url, Connections::default()).map(drop).unwrap_err().to_string();
            assert!(error.contains(ca.to_str().unwrap()), "{error}");
        }
    }
}
