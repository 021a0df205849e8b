//! Keeps the other users of this machine, and foreign pages in the operator's browser, away from the console.
//!
//! A link that works once sets a cookie. `/metrics` has figures alone, like those of nodes, and needs none. Every request must name a
//! loopback host, because a foreign page can make its own name point here.
//!
//! The cookie gives read access. Actions need a key, which only an operator's link gives. The key is no cookie, because a browser sends
//! those to every port of the host, and with requests that foreign pages cause. The page keeps it, and sends it in a header.
//!
//! Scripts send a token of the volume instead, which [`crate::bearer`] checks. With the topology's `console.anonymous_api`, scripts on this
//! machine read three routes without one.

use crate::bounded::BoundedListener;
use crate::keys::Keys;
use axum::extract::Request;
use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use farshore_wire::token::hash;
use std::net::IpAddr;

/// The path of a link, before its code.
pub const LINK_PATH: &str = "/login/";
/// The code of an operator's link begins with this.
pub const OPERATOR_CODE: &str = "operator-";
/// A `POST` to it ends the key that it shows, and takes the cookie from the browser.
const SIGN_OUT_PATH: &str = "/sign-out";
const KEY_HEADER: &str = "x-farshore-key";
/// The routes that `console.anonymous_api` opens. Release 7dc3be6 served them without a login.
const ANONYMOUS_PATHS: [&str; 3] = ["/api/v1/lag", "/api/v1/status", "/api/v1/replication"];
/// Headers by which a proxy says that it calls for somebody else, who may be on any machine.
const PROXY_HEADERS: [&str; 6] = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "via"];
const NO_CREDENTIALS: &str = "send `Authorization: Bearer SECRET` with the `token` from a file of `farshore token create`, or open the \
                              link that `farshore console --link` prints. With `anonymous_api = true` under [console] in the \
                              topology, this machine reads lag, status and replication without either, but not through a proxy";

/// The credentials that admit a browser to the console.
pub struct Login {
    /// The cookie as `NAME=VALUE`. A browser sends the cookies of a host to all its ports, so each console has a name of its own.
    pub cookie: String,
    /// Returns whether this is the code of a link, and ends that link.
    pub redeem: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

pub(crate) struct Authenticator {
    pub login: Login,
    pub anonymous_api: bool,
    pub keys: Keys,
}

fn shown_key(headers: &HeaderMap) -> &[u8] {
    headers.get(KEY_HEADER).map_or(&[], |key| key.as_bytes())
}

/// The address from which a connection comes.
#[derive(Clone, Copy)]
pub(crate) struct Peer(pub IpAddr);

impl Connected<IncomingStream<'_, BoundedListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, BoundedListener>) -> Peer {
        Peer(stream.remote_addr().ip().to_canonical())
    }
}

/// What an admitted request may do. The guard attaches it to the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rights {
    Read,
    Operate,
}

/// The guard's decision about a request, as far as it needs no cluster.
pub(crate) enum Admission {
    Pass(Rights),
    /// The clusters know whether this secret is a token's. The address is the caller's, or `None` behind a proxy.
    Bearer(String, Option<IpAddr>),
    Answer(Box<Response>),
}

impl Authenticator {
    pub fn admit(&self, request: &Request, Peer(peer): Peer) -> Admission {
        let (path, headers) = (request.uri().path(), request.headers());
        let text = |name| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        let answer = |answer: Response| Admission::Answer(Box::new(answer));
        if !text(header::HOST).next().is_some_and(is_loopback) {
            return answer((StatusCode::MISDIRECTED_REQUEST, "ask for localhost or a loopback address\n").into_response());
        }
        // Hashes are compared, so that the timing does not reveal how much of a guess is right.
        let is_ours = |cookie: &str| hash(cookie.trim().as_bytes()) == hash(self.login.cookie.as_bytes());
        let is_known = text(header::COOKIE).flat_map(|cookies| cookies.split(';')).any(is_ours);
        let redeemed = path.strip_prefix(LINK_PATH).filter(|code| (self.login.redeem)(code));
        if redeemed.is_some() || (is_known && path.starts_with(LINK_PATH)) {
            let cookie = format!("{}; Path=/; HttpOnly; SameSite=Lax", self.login.cookie);
            // A viewer's empty key replaces that of an operator who has used the browser before.
            let key =
                |code: &str| if code.starts_with(OPERATOR_CODE) { self.keys.draw(&self.login.cookie) } else { String::new() };
            let page = redeemed.map_or_else(|| "/".to_owned(), |code| format!("/#key={}", key(code)));
            return answer((StatusCode::SEE_OTHER, [(header::SET_COOKIE, cookie), (header::LOCATION, page)]).into_response());
        }
        if is_known && path == SIGN_OUT_PATH && request.method() == Method::POST {
            self.keys.end(&self.login.cookie, shown_key(headers));
            let cookie = format!("{}=; Path=/; Max-Age=0", self.login.cookie.split('=').next().unwrap_or_default());
            return answer((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response());
        }
        if is_known {
            return Admission::Pass(if self.keys.has(&self.login.cookie, shown_key(headers)) {
                Rights::Operate
            } else {
                Rights::Read
            });
        }
        let caller = Some(peer).filter(|_| !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)));
        let is_open =
            self.anonymous_api && ANONYMOUS_PATHS.contains(&path) && [Method::GET, Method::HEAD].contains(request.method());
        if path == "/metrics" || (is_open && caller.is_some_and(|caller| caller.is_loopback())) {
            return Admission::Pass(Rights::Read);
        }
        let credentials = text(header::AUTHORIZATION).next().and_then(|value| value.split_once(' '));
        match credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
            Some((_, secret)) => Admission::Bearer(secret.trim().to_owned(), caller),
            None if path.starts_with("/api/") => answer(unauthorized(NO_CREDENTIALS)),
            None => answer(unauthorized("open the link that `farshore console --link` prints; each one works once")),
        }
    }
}

pub(crate) fn unauthorized(why: &str) -> Response {
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], format!("{why}\n")).into_response()
}

/// Any port counts, because the operator may come through a tunnel.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    farshore_types::host::is_loopback(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1";

    /// The decision about a request without a body, in a word.
    fn decide(anonymous_api: bool, peer: &str, line: &str, headers: &[(&str, &str)]) -> String {
        let login = Login { cookie: "console=secret".into(), redeem: Box::new(|_| false) };
        let (method, path) = line.split_once(' ').unwrap();
        let host = headers.iter().all(|(name, _)| *name != "host").then_some(&("host", "localhost:7400"));
        let request = Request::builder().method(method).uri(path);
        let request = headers.iter().chain(host).fold(request, |request, (name, value)| request.header(*name, *value));
        let authenticator = Authenticator { login, anonymous_api, keys: Keys::default() };
        match authenticator.admit(&request.body(Default::default()).unwrap(), Peer(peer.parse().unwrap())) {
            Admission::Pass(rights) => format!("{rights:?}"),
            Admission::Bearer(secret, caller) => format!("{secret} from {caller:?}"),
            Admission::Answer(answer) => answer.status().as_str().to_owned(),
        }
    }

    #[test]
    fn anonymous_api_opens_three_routes_for_reading_and_nothing_else() {
        for line in ["GET /api/v1/lag", "GET /api/v1/status?x=1", "HEAD /api/v1/replication"] {
            assert_eq!([true, false].map(|is_on| decide(is_on, LOCAL, line, &[])), ["Read", "401"], "{line}");
        }
        for path in ["/", "/api/v1/tree", "/api/v1/overview", "/api/v1/lag/", "/api/v1/lag/../tree", "/api/v1/actions/1"] {
            assert_eq!(decide(true, LOCAL, &format!("GET {path}"), &[]), "401", "{path}");
        }
        for line in ["POST /api/v1/lag", "POST /api/v1/actions"] {
            assert_eq!(decide(true, LOCAL, line, &[]), "401", "{line}");
        }
    }

    #[test]
    fn anonymous_api_is_not_for_other_machines_foreign_pages_or_callers_of_a_proxy() {
        let lag = |peer, headers: &[(&str, &str)]| decide(true, peer, "GET /api/v1/lag", headers);
        assert_eq!([lag("::1", &[]), lag("192.0.2.1", &[])], ["Read", "401"]);
        assert_eq!(lag(LOCAL, &[("host", "rebound.example.org:7400")]), "421");
        for name in ["Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "Via"] {
            assert_eq!(lag(LOCAL, &[(name, LOCAL)]), "401", "{name}");
        }
    }

    #[test]
    fn a_bearer_token_is_checked_with_the_caller_s_address_if_that_is_known() {
        let tree = |headers: &[(&str, &str)]| decide(false, LOCAL, "GET /api/v1/tree", headers);
        assert_eq!(tree(&[("authorization", "bearer s")]), "s from Some(127.0.0.1)");
        assert_eq!(tree(&[("authorization", "Bearer s"), ("via", "1.1 proxy")]), "s from None");
        assert_eq!(tree(&[("authorization", "Bearer s"), ("host", "example.org")]), "421");
        assert_eq!([tree(&[("authorization", "Basic s")]), tree(&[("authorization", "Bearer")])], ["401", "401"]);
    }
}
