//! Accepts connections, and shuts down gracefully.

use crate::connections::{Connections, Slot};
use crate::error::ServeError;
use crate::keys::{BucketKeys, Rights};
use crate::service::Service;
use farshore_objects::Credentials;
use farshore_objects::store::{Sharing, Store};
use hyper::header::{DATE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::{Service as HttpService, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use s3s::service::{S3Service, S3ServiceBuilder};
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use tokio::net::{TcpListener, TcpStream};

/// Most open connections; one more waits, and others in the kernel's queue. Each has one request at a time, with at most
/// [`crate::answer::VERIFIED_BYTES_MAX`] of an object in memory.
const CONNECTIONS_MAX: u32 = 512;
/// How long a client may take to send the headers of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long in-flight requests may go on after the shutdown was requested.
const GRACE: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The configuration of a bucket server.
#[derive(Clone, Debug)]
pub struct BucketConfig {
    /// The directory of the objects; created if it is missing.
    pub directory: PathBuf,
    /// Port 0 takes any free port; [`Server::address`] tells which.
    pub listen: SocketAddr,
    pub bucket_name: String,
    /// The one key pair that has access, which the server reloads if it came from a file. [`Credentials::chain`] is refused.
    pub credentials: Credentials,
}

/// A server that listens but does not answer yet.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    service: S3Service,
    connections: Arc<Connections>,
}

impl Server {
    /// Binds the address before it opens the directory, so that nothing is created if the address is in use.
    pub async fn bind(config: BucketConfig) -> Result<Server, ServeError> {
        if !s3s::path::check_bucket_name(&config.bucket_name) {
            return Err(ServeError::BucketName(config.bucket_name));
        }
        if config.credentials.is_chain() {
            return Err(ServeError::NoKeys);
        }
        let failed = |source| ServeError::Bind { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let mut builder =
            S3ServiceBuilder::new(Service::new(open_store(config.directory.clone()).await?, config.bucket_name.clone()));
        builder.set_auth(BucketKeys::new(config.credentials));
        builder.set_access(Rights);
        Ok(Server { listener, address, service: builder.build(), connections: Connections::new(CONNECTIONS_MAX) })
    }

    /// Where the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Answers requests until `shutdown` resolves, then gives in-flight requests a few seconds to finish.
    pub async fn run(self, shutdown: impl Future<Output = ()>) {
        tracing::info!(address = %self.address, "the bucket's server listens");
        let mut shutdown = pin!(shutdown);
        loop {
            let next = async {
                let accepted = self.listener.accept().await;
                // Ask for a slot only after accepting, because asking may evict an idle connection.
                (accepted, self.connections.slot().await)
            };
            let (accepted, slot) = tokio::select! {
                () = &mut shutdown => break,
                next = next => next,
            };
            match accepted {
                Ok((stream, _)) => drop(tokio::spawn(serve_connection(stream, self.service.clone(), slot))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(self.listener);
        if tokio::time::timeout(GRACE, self.connections.end_all()).await.is_err() {
            tracing::warn!("aborted in-flight requests at the shutdown");
        }
    }
}

/// Binds and runs.
pub async fn serve(config: BucketConfig, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
    Server::bind(config).await?.run(shutdown).await;
    Ok(())
}

async fn open_store(directory: PathBuf) -> Result<Store, ServeError> {
    let opened = tokio::task::spawn_blocking(move || Store::open(&directory, Sharing::Alone)).await;
    Ok(opened.map_err(|_| ServeError::Stopped)??)
}

/// Clients sign by the date of the last answer. hyper's own date stands still after the clock has gone back, so they would all be refused.
fn dated<B>(mut answer: hyper::Response<B>) -> hyper::Response<B> {
    let now = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())).expect("a date is ASCII");
    answer.headers_mut().insert(DATE, now);
    answer
}

/// Answers the requests of a connection until either side closes it.
async fn serve_connection(stream: TcpStream, service: S3Service, slot: Slot) {
    // Answers are written whole, so delaying them to send more at once (Nagle's algorithm) would not help.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY on a connection");
    }
    let (slot, is_known) = (&slot, &AtomicBool::new(false));
    let service = service_fn(|request: hyper::Request<_>| {
        // The body of a form is read before its signature, and an unauthenticated client may take for ever to send it.
        let is_signed = request.headers().contains_key("authorization") || request.method() != hyper::Method::POST;
        slot.set_busy(is_signed);
        let answer = HttpService::call(&service, request);
        async move {
            let answer = answer.await;
            is_known.fetch_or(answer.as_ref().is_ok_and(|answer| answer.status().is_success()), Ordering::Relaxed);
            slot.set_busy(false);
            answer.map(dated)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = slot.ended() => {
            // A graceful shutdown would wait for an unauthenticated client to finish its request.
            if !is_known.load(Ordering::Relaxed) && !slot.is_busy() {
                return;
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}
