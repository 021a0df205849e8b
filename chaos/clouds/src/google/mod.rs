//! A FAKE of Google Cloud Storage. We wrote it from the sources of Google's client, and nobody has compared it with the real service.
//! Each of its answers says so in the header `server`.
//!
//! One port speaks both transports of the client: HTTP for contents (`rest`), and gRPC for everything else (`grpc`).

mod grpc;
mod messages;
mod rest;
mod store;

use crate::Server;
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, SERVER};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use store::Store;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};

/// Google's client obeys `http_proxy`. With an address of its own, the fake can be exempted from a proxy that other servers must ignore.
const LISTEN: &str = "127.0.0.2:0";
const NAME: &str = "Farshore's fake of Google Cloud Storage";

type Answer = Response<UnsyncBoxBody<Bytes, Infallible>>;

pub(crate) struct Fake {
    state: Arc<State>,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[derive(Default)]
struct State {
    store: Mutex<Store>,
    is_stopped: watch::Sender<bool>,
}

impl State {
    fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Fake {
    /// Writes the files of keys into `directory`, and listens.
    pub fn start(directory: &Path) -> io::Result<(Fake, SocketAddr)> {
        for user in ["owner", "no_listing", "wrong"] {
            std::fs::write(directory.join(format!("{user}.keys")), format!("access_token=canary-{user}\n"))?;
        }
        let listener = std::net::TcpListener::bind(LISTEN)?;
        listener.set_nonblocking(true)?;
        let (address, state) = (listener.local_addr()?, Arc::new(State::default()));
        state.store().address = address.to_string();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.spawn(accept(listener, state.clone()));
        let (alive, ended) = oneshot::channel();
        let thread = std::thread::spawn(move || runtime.block_on(ended).unwrap_or_default());
        Ok((Fake { state, running: Some((alive, thread)) }, address))
    }
}

impl Server for Fake {
    fn rot(&self, key: &str) {
        let mut store = self.state.store();
        let object = store.objects.get_mut(key).expect("a test damages only what it has stored");
        object.data = [&[object.data[0] ^ 1], &object.data[1..]].concat().into();
    }

    fn set_stopped(&self, is_stopped: bool) {
        self.state.is_stopped.send_replace(is_stopped);
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        if let Some((alive, thread)) = self.running.take() {
            drop(alive);
            // A thread that has panicked has said why.
            let _ = thread.join();
        }
    }
}

async fn accept(listener: std::net::TcpListener, state: Arc<State>) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let ((stream, _), state) = (listener.accept().await?, state.clone());
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            let service = service_fn(move |request| answer(state.clone(), request));
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
        });
    }
}

async fn answer(state: Arc<State>, request: Request<Incoming>) -> hyper::Result<Answer> {
    state.is_stopped.subscribe().wait_for(|is_stopped| !is_stopped).await.expect("the state holds the sender");
    let ((head, mut body), mut received, mut outcome) = (request.into_parts(), Vec::new(), Ok(()));
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => received.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            Err(error) => {
                outcome = Err(error);
                break;
            }
        }
    }
    let request = Request::from_parts(head, Bytes::from(received));
    if outcome.is_err() && request.uri().path().starts_with("/resume/") {
        rest::answer(&mut state.store(), &request);
    }
    outcome?;
    let mut answer = match request.uri().path().strip_prefix("/google.storage.v2.Storage/") {
        Some(method) => grpc::answer(&mut state.store(), method, &request),
        None => rest::answer(&mut state.store(), &request).map(|body| Full::new(body).boxed_unsync()),
    };
    answer.headers_mut().insert(SERVER, HeaderValue::from_static(NAME));
    Ok(answer)
}
