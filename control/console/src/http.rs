//! The HTTP server. Most requests get what the poller has found last. Lists that can be long are fetched from the clusters for each
//! request: blocks with their files, workers, sessions and directories.

mod actions;
mod content;
mod node_log;
mod records;
mod scope;
mod volumes;

use self::volumes::Volumes;
use crate::actions::{Jobs, Operations, Performer, Program};
use crate::assets::asset;
use crate::bearer::Tokens;
use crate::events::Event;
use crate::history::History;
use crate::keys::Keys;
use crate::login::{Admission, Authenticator, Login, Peer, Rights};
use crate::observe::{Observer, why_not_serving};
use crate::poller::Poller;
use crate::webhook::{self, Post};
use axum::extract::{ConnectInfo, Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Json, Router};
use farshore_control::internal::io_failed;
use farshore_control::{Error, Location};
use farshore_types::Locked;
use farshore_types::name::text;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_wire::admin::AdminCall;
use farshore_wire::parts::STOPPED_SECONDS;
use farshore_wire::tls::Identity;
use farshore_wire::wall_us;
use serde::Deserialize;
use serde_json::json;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

/// Blocks that the API lists for a region, and events.
const BLOCKS_MAX: u32 = 20;
const EVENTS_MAX: usize = 1000;
/// Requests that ask a cluster at the same time. The others wait.
const ASKING_MAX: usize = 8;
/// How long open requests may go on after the console was told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Returns the process id of a local process by its name; `None` if it does not run.
pub type PidOf = Arc<dyn Fn(&str) -> Option<u32> + Send + Sync>;

/// The configuration of [`serve`]: the volume that the console shows, and the resources that it uses.
pub struct ConsoleConfig {
    pub identity: Identity,
    pub login: Login,
    pub topology: Topology,
    pub volume: String,
    pub pid_of: PidOf,
    /// For its history and events. It is made if it is missing.
    pub directory: PathBuf,
    /// The command line's program, and the arguments by which a command finds the deployment.
    pub command: (PathBuf, Vec<OsString>),
    pub webhook: Option<Post>,
}

/// The configuration of [`serve_deployment`].
pub struct ConsoleOptions {
    /// The deployment. Restarts of nodes, and regions with an embedded bucket, need its supervisor.
    pub location: Location,
    /// The topology file to which changes of the regions are written, if the location names only a copy of it.
    pub topology_to_edit: Option<PathBuf>,
    pub login: Login,
    pub pid_of: PidOf,
    pub webhook: Option<Post>,
}

struct Console {
    /// Replaced when the regions change.
    poller: Mutex<Arc<Poller>>,
    authenticator: Arc<Authenticator>,
    tokens: Tokens,
    jobs: Arc<Jobs>,
    asking: Semaphore,
}

type Shared = State<Arc<Console>>;
type Answer = Result<Json<serde_json::Value>, (StatusCode, String)>;

/// Serves the console of a deployment until `shutdown` resolves.
pub async fn serve_deployment(
    options: ConsoleOptions,
    listener: TcpListener,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Error> {
    let ConsoleOptions { location, topology_to_edit, login, pid_of, webhook } = options;
    let deployment = location.running()?;
    let volume = deployment.volume(None)?.name.clone();
    let jobs = Jobs::new(Performer::Library(Operations { location, topology_to_edit }), volume, None);
    let poller = Poller::new(deployment.observer(None)?, deployment.dir.console(), pid_of);
    let volumes = Volumes::of(Console::new(poller, login, Some(deployment.dir.console_secret("keys")), jobs));
    volumes.reload()?;
    let served = run(volumes, webhook, listener, shutdown).await;
    served.map_err(|error| io_failed("serve the console", &error))
}

/// Like [`serve_deployment`], but each action runs the program that `config` names. Such a console adds and removes no regions.
pub async fn serve(config: ConsoleConfig, listener: TcpListener, shutdown: impl Future<Output = ()>) -> std::io::Result<()> {
    let (path, arguments) = config.command;
    let jobs = Jobs::new(Performer::Program(Program { path, arguments }), config.volume.clone(), None);
    let poller = Poller::new(Observer::new(config.identity, config.topology, config.volume), config.directory, config.pid_of);
    run(Volumes::of(Console::new(poller, config.login, None, jobs)), config.webhook, listener, shutdown).await
}

async fn run(
    volumes: Arc<Volumes>,
    webhook: Option<Post>,
    listener: TcpListener,
    shutdown: impl Future<Output = ()>,
) -> std::io::Result<()> {
    let (stop, mut stopped) = watch::channel(false);
    let router: Router = Router::new().fallback(volumes::dispatch).with_state(volumes.clone());
    let router = router.into_make_service_with_connect_info::<Peer>();
    let server = axum::serve(crate::bounded::BoundedListener::new(listener), router).with_graceful_shutdown(async move {
        // An error means that the sender was dropped, which also means to stop.
        let _ = stopped.wait_for(|stop| *stop).await;
    });
    let mut server = std::pin::pin!(server.into_future());
    tokio::select! {
        result = &mut server => return result,
        () = volumes.poll(webhook.as_ref()) => unreachable!("the poller never ends"),
        () = shutdown => {}
    }
    let _ = stop.send(true);
    // Bounded, because a client may keep its connection open.
    tokio::time::timeout(DRAIN_MAX, server).await.unwrap_or(Ok(()))
}

fn routes() -> Vec<(&'static str, MethodRouter<Arc<Console>>)> {
    vec![
        ("/", get(|| asset(Path("index.html".to_owned())))),
        ("/assets/{*name}", get(asset)),
        ("/metrics", get(metrics)),
        ("/api/v1/lag", get(async |State(console): Shared| Json(console.poller().observer.lag()))),
        ("/api/v1/status", get(status)),
        ("/api/v1/replication", get(replication)),
        ("/api/v1/overview", get(overview)),
        ("/api/v1/region", get(region)),
        ("/api/v1/history", get(history)),
        ("/api/v1/log", get(node_log::answer)),
        ("/api/v1/events", get(events)),
        ("/api/v1/sessions", get(sessions)),
        ("/api/v1/tree", get(tree)),
        ("/api/v1/tokens", get(content::tokens)),
        ("/api/v1/quotas", get(content::quotas)),
        ("/api/v1/snapshots", get(content::snapshots)),
        ("/api/v1/zones", get(content::zones)),
        ("/api/v1/trash", get(content::trash)),
        ("/api/v1/backups", get(records::backups)),
        ("/api/v1/losses", get(records::losses)),
        ("/api/v1/audit", get(records::audit)),
        ("/api/v1/invitations", get(records::invitations)),
        ("/api/v1/actions", post(actions::begin)),
        ("/api/v1/actions/{id}", get(actions::show)),
        ("/api/v1/actions/{id}/cancel", post(actions::cancel)),
    ]
}

/// Runs before every route, and attaches its [`Rights`] to a request that may pass.
async fn guard(State(console): Shared, ConnectInfo(peer): ConnectInfo<Peer>, mut request: Request, next: Next) -> Response {
    let rights = match console.authenticator.admit(&request, peer) {
        Admission::Pass(rights) => rights,
        Admission::Answer(answer) => return *answer,
        Admission::Bearer(secret, caller) => match console.tokens.check(&console.poller().observer, &secret, caller).await {
            Ok(rights) => rights,
            Err(refusal) => return refusal.into_response(),
        },
    };
    request.extensions_mut().insert(rights);
    next.run(request).await
}

async fn metrics(Extension(volumes): Extension<Arc<Volumes>>) -> Response {
    let text = volumes.metrics();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

/// The query parameters of all endpoints.
#[derive(Deserialize)]
struct QueryParams {
    #[serde(default)]
    region: String,
    /// How far back.
    seconds: Option<u64>,
    /// The names of a directory's path, each in hexadecimal digits, because names are bytes.
    #[serde(default)]
    path: String,
    /// The last name of the page before, in the same digits.
    #[serde(default)]
    after: String,
}

fn unavailable(why: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

impl Console {
    fn new(poller: Poller, login: Login, keys_file: Option<PathBuf>, jobs: Arc<Jobs>) -> Arc<Console> {
        let anonymous_api = poller.observer.topology().anonymous_api;
        let authenticator = Authenticator { login, anonymous_api, keys: Keys::load(keys_file) };
        Console::with_authenticator(poller, Arc::new(authenticator), jobs)
    }

    fn with_authenticator(poller: Poller, authenticator: Arc<Authenticator>, jobs: Arc<Jobs>) -> Arc<Console> {
        let poller = Mutex::new(Arc::new(poller));
        Arc::new(Console { poller, authenticator, tokens: Tokens::default(), jobs, asking: Semaphore::new(ASKING_MAX) })
    }

    fn poller(&self) -> Arc<Poller> {
        self.poller.locked().clone()
    }

    /// Polls, and goes on with the new topology when an action has changed the regions. A restart would lose the output of that
    /// action. Never ends.
    async fn poll(&self, post: Option<&Post>) {
        loop {
            let poller = self.poller();
            let sender = futures::future::OptionFuture::from(post.map(|post| webhook::run(&poller, post)));
            tokio::select! {
                _ = futures::future::join(sender, poller.run()) => {}
                () = self.jobs.regions_changed.notified() => {}
            }
            let Performer::Library(operations) = &self.jobs.performer else { continue };
            let loaded =
                operations.location.running().and_then(|it| it.for_volume(Some(poller.observer.volume()))).map(|it| it.topology);
            let loaded = loaded.map_err(|error| format!("the console shows the regions of an earlier topology: {}", error.what));
            poller.record_result("topology", loaded.as_ref().map(drop).map_err(String::clone));
            if let Ok(topology) = loaded {
                *self.poller.locked() = Arc::new(poller.with_topology(topology));
            }
        }
    }

    fn region(&self, name: &str) -> Result<RegionSpec, (StatusCode, String)> {
        self.poller()
            .observer
            .topology()
            .region(name)
            .cloned()
            .ok_or((StatusCode::NOT_FOUND, "name a region with ?region=".to_owned()))
    }

    /// The cluster whose figures are shown: the primary, or a mirror while the primary does not answer.
    fn observed_cluster(&self) -> Result<RegionSpec, (StatusCode, String)> {
        let lag = self.poller().observer.lag();
        self.region(&lag.observer).map_err(|_| unavailable(why_not_serving(&lag).unwrap_or_default()))
    }
}

/// Answers 503 without a recent poll: unknown is not the same as empty (law 28).
async fn status(State(console): Shared) -> Answer {
    let snapshot = Some(console.poller().snapshot()).filter(|snapshot| snapshot.age_seconds() < STOPPED_SECONDS);
    Ok(Json(json!(snapshot.ok_or_else(|| unavailable("not observed lately; ask again in a second"))?.status)))
}

async fn replication(State(console): Shared) -> Answer {
    let _turn = console.asking.acquire().await;
    Ok(Json(json!(console.poller().observer.replication(BLOCKS_MAX).await)))
}

/// All that the pages need each second.
async fn overview(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    Extension(volumes): Extension<Arc<Volumes>>,
    headers: HeaderMap,
) -> Answer {
    let poller = console.poller();
    let (snapshot, last_event) = (poller.snapshot(), poller.events.locked().last_id());
    let (status, problems) = (&snapshot.status, snapshot.problems.values().flatten());
    Ok(Json(json!({
        "now_us": wall_us(),
        "polled_seconds_ago": (snapshot.polled_us > 0).then(|| snapshot.age_seconds()),
        "stopped_seconds": STOPPED_SECONDS,
        "may_act": rights == Rights::Operate,
        "running": if rights == Rights::Operate { console.jobs.running(has_token(&headers)) } else { vec![] },
        "lag": poller.observer.lag(),
        "traffic": status.traffic,
        "replication": snapshot.replication,
        "rates": snapshot.rates,
        "nodes": status.nodes,
        "buckets": status.buckets,
        "volume": status.volumes.first(),
        "volumes": if has_token(&headers) { vec![] } else { volumes.list() },
        "staged": status.staged,
        "cache_groups": status.cache_groups,
        "notices": problems.chain(&status.notices).collect::<Vec<_>>(),
        "last_event": last_event,
    })))
}

/// A region's failing and oldest blocks, and its workers.
async fn region(State(console): Shared, Query(asked): Query<QueryParams>) -> Answer {
    let (region, poller) = (&console.region(&asked.region)?, console.poller());
    let (keeper, observer) =
        (&if region.nodes.is_empty() { console.observed_cluster()? } else { region.clone() }, &poller.observer);
    let _turn = console.asking.acquire().await;
    let failing = AdminCall::ReplicationFailing { limit: BLOCKS_MAX, region: Some(region.name.clone()) };
    let (view, failing) = tokio::join!(observer.replication_of(region, keeper, 1), observer.ask_zones(keeper, &failing));
    Ok(Json(json!({ "replication": view, "failing": failing.map_err(unavailable)? })))
}

async fn history(State(console): Shared, Query(asked): Query<QueryParams>) -> Answer {
    let (region, history) = (console.region(&asked.region)?.name, History::new(&console.poller().directory));
    let read = tokio::task::spawn_blocking(move || history.read(&region, wall_us() / 1_000_000, asked.seconds.unwrap_or(3600)));
    Ok(Json(json!(read.await.map_err(unavailable)?.map_err(unavailable)?)))
}

/// The newest first.
async fn events(State(console): Shared, Extension(rights): Extension<Rights>, Query(asked): Query<QueryParams>) -> Answer {
    let since = wall_us().saturating_sub(asked.seconds.unwrap_or(3600).saturating_mul(1_000_000));
    let poller = console.poller();
    let events = poller.events.locked();
    let is_shown = |event: &&Event| event.time_us >= since && (rights == Rights::Operate || !event.is_about_token());
    Ok(Json(json!(events.after(0).rev().filter(is_shown).take(EVENTS_MAX).collect::<Vec<_>>())))
}

async fn sessions(State(console): Shared) -> Answer {
    let _turn = console.asking.acquire().await;
    let poller = console.poller();
    let clusters = poller.observer.known_sessions().await.into_iter().map(|(region, found)| {
        match (found.sessions, found.error.map(|error| error.to_string())) {
            (sessions, None) => json!({ "region": region.name, "sessions": sessions }),
            (None, error) => json!({ "region": region.name, "error": error }),
            (sessions, error) => json!({ "region": region.name, "sessions": sessions, "error": error }),
        }
    });
    Ok(Json(clusters.collect()))
}

async fn tree(State(console): Shared, Query(asked): Query<QueryParams>) -> Answer {
    let names: Option<Vec<Vec<u8>>> = asked.path.split('/').map(|name| hex::decode(name).ok()).collect();
    let names = names.ok_or((StatusCode::BAD_REQUEST, "write each name of the path in hexadecimal digits".to_owned()))?;
    let after = hex::decode(&asked.after).ok().filter(|name| !name.is_empty());
    let _turn = console.asking.acquire().await;
    let tree = console
        .poller()
        .observer
        .tree(&console.observed_cluster()?, &names.join(&b'/'), after.as_deref())
        .await
        .map_err(|error| unavailable(error.what))?;
    let entries = tree.entries.iter().map(|entry| {
        let (name, directory) = (text(&entry.name), entry.is_directory.then(|| hex::encode(&entry.name)));
        let is_text = str::from_utf8(&entry.name).is_ok();
        json!({ "name": name, "is_text": is_text, "directory": directory, "bytes": entry.bytes, "files": entry.files, "at_least": entry.at_least })
    });
    let names: Vec<String> = names.iter().filter(|name| !name.is_empty()).map(|name| text(name)).collect();
    let mut answer = json!({ "names": names, "entries": entries.collect::<Vec<_>>(), "more": tree.more, "usage": tree.usage });
    if let Some(last) = tree.entries.last().filter(|_| tree.more) {
        answer["last"] = json!(hex::encode(&last.name));
    }
    Ok(Json(answer))
}

/// Whether the caller has shown a token, which is that of one volume.
fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key(header::AUTHORIZATION)
}

fn check_operator(rights: Rights) -> Result<(), (StatusCode, String)> {
    let refusal = "this is for operators: open the link that `farshore console --link --operator` prints, or send a token \
                   of `farshore token create --operator`";
    if rights == Rights::Operate { Ok(()) } else { Err((StatusCode::FORBIDDEN, refusal.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn fetch(address: &str, path: &str) -> String {
        fetch_with(address, path, "Host: localhost:9\r\nCookie: other=1; console=secret").await
    }

    async fn fetch_with(address: &str, path: &str, headers: &str) -> String {
        send(address, &format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n")).await
    }

    /// The status of the answer to an action with this key.
    async fn act(address: &str, key: &str) -> String {
        let head = "Host: localhost\r\nCookie: console=secret\r\nContent-Type: application/json\r\nConnection: close";
        let body = "Content-Length: 20\r\n\r\n{\"action\":\"restart\"}";
        send(address, &format!("POST /api/v1/actions HTTP/1.1\r\n{head}\r\nX-Farshore-Key: {key}\r\n{body}")).await[9..12]
            .to_owned()
    }

    async fn send(address: &str, request: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn page_api_and_metrics_answer_without_any_cluster() {
        let topology = Topology::parse(include_str!("../../../topology.toml"), "topology.toml").unwrap();
        // A socket that is bound and does not listen keeps its port, and refuses connections.
        let mut closed = vec![];
        let topology = topology.readdressed(|_| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            let address = socket.local_addr().unwrap();
            closed.push(socket);
            address
        });
        let login = Login { cookie: "console=secret".into(), redeem: Box::new(|code| code == "code" || code == "operator-code") };
        let identity = Identity::sample(farshore_wire::tls::Holder::Operator);
        let directory = tempfile::tempdir().unwrap();
        let config = ConsoleConfig {
            identity,
            login,
            topology: topology.unwrap(),
            volume: "demo".into(),
            pid_of: Arc::new(|_| None),
            directory: directory.path().to_owned(),
            command: ("true".into(), vec![]),
            webhook: None,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let served = tokio::spawn(serve(config, listener, async {
            let _ = stopped.await;
        }));
        let page = fetch(&address, "/").await;
        assert!(page.starts_with("HTTP/1.1 200") && page.contains("content-security-policy") && page.contains("/assets/app.js"));
        let lag = fetch(&address, "/api/v1/lag").await;
        assert!(lag.contains("\"stale\":true") && lag.contains("\"committed\":null") && lag.contains("UNKNOWN"), "{lag}");
        let metrics = fetch(&address, "/metrics").await;
        assert!(metrics.contains("farshore_build_info") && !metrics.contains("farshore_log_committed_index"), "{metrics}");
        assert!(fetch(&address, "/nothing").await.starts_with("HTTP/1.1 404"));
        for (path, headers, status) in [
            ("/", "Host: 127.0.0.1:9", "401"),
            ("/api/v1/status", "Host: [::1]:9\r\nCookie: console=secre", "401"),
            ("/api/v1/lag", "Host: localhost", "401"),
            ("/api/v1/lag", "Host: localhost\r\nAuthorization: Bearer guess", "401"),
            ("/api/v1/lag", "Host: localhost\r\nAuthorization: Bearer fst_0707070707070707_x", "503"),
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
        for link in ["/login/code", "/login/operator-guess"] {
            assert!(fetch(&address, link).await.replace("#key=", "").contains("location: /\r\n"), "{link} gives no key");
        }
        let answer = fetch(&address, "/login/operator-code").await;
        let key = &answer.split_once("location: /#key=").unwrap().1[..32];
        assert_eq!([act(&address, "").await, act(&address, &key[1..]).await, act(&address, key).await], ["403", "403", "200"]);
        assert!(fetch(&address, "/api/v1/history?region=../x").await.starts_with("HTTP/1.1 404"));
        stop.send(()).unwrap();
        served.await.unwrap().unwrap();
    }

    /// The scenario `interface` calls each route of the list.
    #[test]
    fn each_route_is_in_the_list_of_the_interface() {
        let listed = include_str!("../../../interface/routes.txt");
        for (path, _) in routes() {
            let is_listed = listed.lines().any(|line| line.split(' ').nth(1) == Some(path));
            assert!(is_listed, "interface/routes.txt lacks {path}: call it in chaos/live/tests/live/interface/routes.rs");
        }
    }
}
