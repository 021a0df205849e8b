//! Keeps the other users of this machine, and foreign pages in the operator's browser, away from the console.
//!
//! A link that works once sets a cookie. `/metrics` has figures alone, like those of nodes, and needs none. Every request must name a
//! loopback host, because a foreign page can make its own name point here.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use farshore_wire::token::hash;
use std::net::IpAddr;
use std::sync::Arc;

/// The path of a link, before its code.
pub const LINK_PATH: &str = "/login/";

/// Who may see the console.
pub struct Login {
    /// The cookie as `NAME=VALUE`. A browser sends the cookies of a host to all its ports, so each console has a name of its own.
    pub cookie: String,
    /// Returns whether this is the code of a link, and ends that link.
    pub redeem: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

pub(crate) async fn guard(State(login): State<Arc<Login>>, request: Request, next: Next) -> Response {
    match answer(&login, request.uri().path(), request.headers()) {
        Some(answer) => answer,
        None => next.run(request).await,
    }
}

/// `None` if the request may pass.
fn answer(login: &Login, path: &str, headers: &HeaderMap) -> Option<Response> {
    let text = |name| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    if !text(header::HOST).next().is_some_and(is_loopback) {
        return Some((StatusCode::MISDIRECTED_REQUEST, "ask for localhost or a loopback address\n").into_response());
    }
    // Hashes are compared, so that the time does not tell how much of a guess is right.
    let is_ours = |cookie: &str| hash(cookie.trim().as_bytes()) == hash(login.cookie.as_bytes());
    let is_known = text(header::COOKIE).flat_map(|cookies| cookies.split(';')).any(is_ours);
    if path.strip_prefix(LINK_PATH).is_some_and(|code| (login.redeem)(code) || is_known) {
        let cookie = format!("{}; Path=/; HttpOnly; SameSite=Lax", login.cookie);
        return Some((StatusCode::SEE_OTHER, [(header::SET_COOKIE, cookie), (header::LOCATION, "/".to_owned())]).into_response());
    }
    let refusal = (StatusCode::UNAUTHORIZED, "open the link that `farshore console --link` prints; each one works once\n");
    (!is_known && path != "/metrics").then(|| refusal.into_response())
}

/// Any port counts, because the operator may come through a tunnel.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
