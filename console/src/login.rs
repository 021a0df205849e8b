//! Keeps the other users of this machine, and foreign pages in the operator's browser, away from the console.
//!
//! A link that works once sets a cookie. `/metrics` has figures alone, like those of nodes, and needs none. Every request must name a
//! loopback host, because a foreign page can make its own name point here.
//!
//! The cookie gives read access. Actions need a key, which only an operator's link gives. The key is no cookie, because a browser sends
//! those to every port of the host, and with requests that foreign pages cause. The page keeps it, and sends it in a header.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use farshore_types::Locked;
use farshore_wire::token::hash;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The path of a link, before its code.
pub const LINK_PATH: &str = "/login/";
/// The code of an operator's link begins with this.
pub const OPERATOR_CODE: &str = "operator-";
const KEY_HEADER: &str = "x-farshore-key";
/// How long a key is valid, and how many are. The oldest ends first, and all end with the process.
const KEY_LIFE: Duration = Duration::from_secs(12 * 3600);
const KEYS_MAX: usize = 64;

/// The credentials that admit a browser to the console.
pub struct Login {
    /// The cookie as `NAME=VALUE`. A browser sends the cookies of a host to all its ports, so each console has a name of its own.
    pub cookie: String,
    /// Returns whether this is the code of a link, and ends that link.
    pub redeem: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

pub(crate) struct Authenticator {
    pub login: Login,
    /// The hashes of the operators' keys, each with the time at which it was made.
    pub keys: Mutex<Vec<([u8; 32], Instant)>>,
}

impl Authenticator {
    /// Whether a request has an operator's key.
    pub fn may_act(&self, headers: &HeaderMap) -> bool {
        let shown = headers.get(KEY_HEADER).map(|key| hash(key.as_bytes()));
        self.keys.locked().iter().any(|(key, made)| Some(*key) == shown && made.elapsed() < KEY_LIFE)
    }

    fn new_key(&self) -> String {
        let (key, mut keys) = (format!("{:032x}", rand::random::<u128>()), self.keys.locked());
        keys.truncate(KEYS_MAX - 1);
        keys.insert(0, (hash(key.as_bytes()), Instant::now()));
        key
    }
}

pub(crate) async fn guard(State(authenticator): State<Arc<Authenticator>>, request: Request, next: Next) -> Response {
    match answer(&authenticator, request.uri().path(), request.headers()) {
        Some(answer) => answer,
        None => next.run(request).await,
    }
}

/// `None` if the request may pass.
fn answer(authenticator: &Authenticator, path: &str, headers: &HeaderMap) -> Option<Response> {
    let login = &authenticator.login;
    let text = |name| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    if !text(header::HOST).next().is_some_and(is_loopback) {
        return Some((StatusCode::MISDIRECTED_REQUEST, "ask for localhost or a loopback address\n").into_response());
    }
    // Hashes are compared, so that the timing does not reveal how much of a guess is right.
    let is_ours = |cookie: &str| hash(cookie.trim().as_bytes()) == hash(login.cookie.as_bytes());
    let is_known = text(header::COOKIE).flat_map(|cookies| cookies.split(';')).any(is_ours);
    let redeemed = path.strip_prefix(LINK_PATH).filter(|code| (login.redeem)(code));
    if redeemed.is_some() || (is_known && path.starts_with(LINK_PATH)) {
        let cookie = format!("{}; Path=/; HttpOnly; SameSite=Lax", login.cookie);
        let is_operator = redeemed.is_some_and(|code| code.starts_with(OPERATOR_CODE));
        let page = if is_operator { format!("/#key={}", authenticator.new_key()) } else { "/".to_owned() };
        return Some((StatusCode::SEE_OTHER, [(header::SET_COOKIE, cookie), (header::LOCATION, page)]).into_response());
    }
    let refusal = (StatusCode::UNAUTHORIZED, "open the link that `farshore console --link` prints; each one works once\n");
    (!is_known && path != "/metrics").then(|| refusal.into_response())
}

/// Any port counts, because the operator may come through a tunnel.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    farshore_types::host::is_loopback(name)
}
