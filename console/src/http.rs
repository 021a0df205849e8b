//! The HTTP server. A poller asks the clusters for figures, and requests return what it has found last. Only the list of owed
//! blocks is asked for on request, because the clusters must search directories for their paths.

use crate::login::{self, Login};
use crate::metrics;
use crate::observe::{Observer, ReplicationStatus};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use farshore_types::topology::Topology;
use farshore_wire::tls::Identity;
use farshore_wire::view::{LagView, StatusView};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Pause between two polls of the clusters' figures.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Owed blocks that the API lists for each region. A list is used for [`POLL_EVERY`], however many ask.
const OWED_MAX: u32 = 20;
/// How long open requests may go on after the console was told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const PAGE: &str = include_str!("page.html");
/// The page loads nothing from other origins, and no other page may embed it.
const PAGE_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; frame-ancestors 'none'";

/// Returns the process id of a local process by its name; `None` if it does not run.
pub type PidOf = Arc<dyn Fn(&str) -> Option<u32> + Send + Sync>;

/// What the console shows.
pub struct ConsoleConfig {
    pub identity: Identity,
    pub login: Login,
    pub topology: Topology,
    pub volume: String,
    pub pid_of: PidOf,
}

struct Console {
    observer: Observer,
    pid_of: PidOf,
    seen: watch::Receiver<Polled>,
    owed: tokio::sync::Mutex<Option<(Instant, Arc<ReplicationStatus>)>>,
}

#[derive(Clone, Default)]
struct Polled {
    status: Option<Arc<StatusView>>,
    replication: Option<Arc<ReplicationStatus>>,
}

/// Serves until `shutdown` resolves.
pub async fn serve(config: ConsoleConfig, listener: TcpListener, shutdown: impl Future<Output = ()>) -> std::io::Result<()> {
    let (publish, seen) = watch::channel(Polled::default());
    let observer = Observer::new(config.identity, config.topology, config.volume);
    let console = Arc::new(Console { observer, pid_of: config.pid_of, seen, owed: Default::default() });
    let (stop, mut stopped) = watch::channel(false);
    let router = router(console.clone()).layer(axum::middleware::from_fn_with_state(Arc::new(config.login), login::guard));
    let server = axum::serve(crate::bounded::BoundedListener::new(listener), router).with_graceful_shutdown(async move {
        // An error means that the sender was dropped, which also means to stop.
        let _ = stopped.wait_for(|stop| *stop).await;
    });
    let mut server = std::pin::pin!(server.into_future());
    let poller = poll(&console, &publish);
    tokio::select! {
        result = &mut server => return result,
        () = poller => unreachable!("the poller never ends"),
        () = shutdown => {}
    }
    let _ = stop.send(true);
    // Bounded, because a client may keep its connection open.
    tokio::time::timeout(DRAIN_MAX, server).await.unwrap_or(Ok(()))
}

async fn poll(console: &Console, publish: &watch::Sender<Polled>) {
    loop {
        let status = console.observer.status(|name| (console.pid_of)(name));
        let (status, replication) = tokio::join!(status, console.observer.replication(0));
        publish.send_replace(Polled { status: Some(Arc::new(status)), replication: Some(Arc::new(replication)) });
        tokio::time::sleep(POLL_EVERY).await;
    }
}

fn router(console: Arc<Console>) -> Router {
    Router::new()
        .route("/", get(page))
        .route("/metrics", get(metrics_text))
        .route("/api/v1/lag", get(lag))
        .route("/api/v1/status", get(status))
        .route("/api/v1/replication", get(replication))
        .with_state(console)
}

async fn page() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, PAGE_POLICY),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, PAGE).into_response()
}

async fn lag(State(console): State<Arc<Console>>) -> Json<LagView> {
    Json(console.observer.lag())
}

/// Answers 503 before the first poll: unknown is not the same as empty (law 28).
async fn status(State(console): State<Arc<Console>>) -> Response {
    let seen = console.seen.borrow().status.clone();
    match seen.as_deref() {
        Some(seen) => Json(seen).into_response(),
        None => (StatusCode::SERVICE_UNAVAILABLE, "not observed yet; ask again in a second\n").into_response(),
    }
}

async fn replication(State(console): State<Arc<Console>>) -> Response {
    // The lock lets only one request at a time ask the clusters.
    let mut owed = console.owed.lock().await;
    let fresh = owed.take().filter(|(at, _)| at.elapsed() < POLL_EVERY);
    let (at, status) = match fresh {
        Some(fresh) => fresh,
        None => (Instant::now(), Arc::new(console.observer.replication(OWED_MAX).await)),
    };
    *owed = Some((at, status.clone()));
    Json(&*status).into_response()
}

async fn metrics_text(State(console): State<Arc<Console>>) -> Response {
    let Polled { status, replication } = console.seen.borrow().clone();
    let text = metrics::render(&console.observer, status.as_deref(), replication.as_deref());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn fetch(address: &str, path: &str) -> String {
        fetch_with(address, path, "Host: localhost:9\r\nCookie: other=1; console=secret").await
    }

    async fn fetch_with(address: &str, path: &str, headers: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn page_api_and_metrics_answer_without_any_cluster() {
        let topology = Topology::parse(include_str!("../../topology.toml"), "topology.toml").unwrap();
        let mut next = 2;
        let topology = topology.readdressed(|mut address| {
            // Low ports on which nobody listens here.
            address.set_port(next);
            next += 1;
            address
        });
        let login = Login { cookie: "console=secret".into(), redeem: Box::new(|code| code == "code") };
        let identity = Identity::sample(farshore_wire::tls::Holder::Operator);
        let config =
            ConsoleConfig { identity, login, topology: topology.unwrap(), volume: "demo".into(), pid_of: Arc::new(|_| None) };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let served = tokio::spawn(serve(config, listener, async {
            let _ = stopped.await;
        }));
        let page = fetch(&address, "/").await;
        assert!(page.starts_with("HTTP/1.1 200") && page.contains("content-security-policy") && page.contains("/api/v1/lag"));
        let lag = fetch(&address, "/api/v1/lag").await;
        assert!(lag.contains("\"stale\":true") && lag.contains("\"committed\":null") && lag.contains("UNKNOWN"), "{lag}");
        let metrics = fetch(&address, "/metrics").await;
        assert!(metrics.contains("farshore_build_info") && !metrics.contains("farshore_log_committed_index"), "{metrics}");
        assert!(fetch(&address, "/nothing").await.starts_with("HTTP/1.1 404"));
        for (path, headers, status) in [
            ("/", "Host: 127.0.0.1:9", "401"),
            ("/api/v1/status", "Host: [::1]:9\r\nCookie: console=secre", "401"),
            ("/login/other", "Host: localhost", "401"),
            ("/metrics", "Host: localhost", "200"),
            ("/metrics", "Host: localhost.example.org:9", "421"),
            ("/", "Host: example.org\r\nCookie: console=secret", "421"),
        ] {
            let answer = fetch_with(&address, path, headers).await;
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status}")) && !answer.contains("secret"),
                "{path} {headers}: {answer}"
            );
        }
        assert!(
            fetch_with(&address, "/login/code", "Host: localhost").await.contains("set-cookie: console=secret; Path=/; HttpOnly")
        );
        stop.send(()).unwrap();
        served.await.unwrap().unwrap();
    }

    #[test]
    fn the_page_needs_nothing_from_elsewhere() {
        for foreign in ["http://", "https://", "src=", "@import", "innerHTML"] {
            assert!(!PAGE.contains(foreign), "the page has {foreign}");
        }
    }
}
