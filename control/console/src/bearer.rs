//! Checks the bearer tokens of scripts. A bearer token is the secret of one of the volume's tokens, so it is made, listed and revoked as
//! every other one is.
//!
//! Each request is judged by a list of tokens that was fetched after the request arrived. So a revocation holds at once, and nobody is
//! admitted while no cluster answers. Requests that wait together share one fetch, which bounds what strangers can cost a cluster (law 27).

use crate::login::{Rights, unauthorized};
use crate::observe::Observer;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use farshore_types::{Ino, LogTime, Token};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::{token, wall_us};
use std::net::IpAddr;
use std::time::Instant;
use tokio::sync::Mutex;

/// Why a bearer token does not admit its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Unknown,
    Expired,
    OtherNetwork,
    Subdirectory,
    NoCluster,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, why) = match self {
            Refusal::Unknown => {
                return unauthorized("the volume has no such token: send the `token` from a file of `farshore token create`");
            }
            Refusal::Expired => return unauthorized("the token has expired: make another one with `farshore token create`"),
            Refusal::OtherNetwork => (
                StatusCode::FORBIDDEN,
                "the token's --from excludes this caller, or a proxy hides it: use a token without --from\n",
            ),
            Refusal::Subdirectory => {
                (StatusCode::FORBIDDEN, "the console shows names from the whole volume: use a token without --subdir\n")
            }
            Refusal::NoCluster => {
                (StatusCode::SERVICE_UNAVAILABLE, "no cluster answers, so the token cannot be checked; see `farshore status`\n")
            }
        };
        (status, why).into_response()
    }
}

/// The result of asking the clusters for their tokens.
struct Fetched {
    began: Instant,
    /// `None` if no cluster has answered.
    tokens: Option<Vec<Token>>,
}

#[derive(Default)]
pub(crate) struct Tokens(Mutex<Option<Fetched>>);

impl Tokens {
    /// The rights that a secret gives. `caller` is `None` if the caller's address is not known.
    pub async fn check(&self, observer: &Observer, secret: &str, caller: Option<IpAddr>) -> Result<Rights, Refusal> {
        token::id_of(secret.as_bytes()).ok_or(Refusal::Unknown)?;
        let arrived = Instant::now();
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|last| last.began <= arrived) {
            *last = Some(Fetched { began: Instant::now(), tokens: fetch(observer).await });
        }
        let tokens = last.as_ref().and_then(|last| last.tokens.as_deref()).ok_or(Refusal::NoCluster)?;
        judge(tokens, secret, caller, LogTime(wall_us()))
    }
}

/// Asks the cluster whose figures the console shows, which is the primary while that answers, and then the others.
async fn fetch(observer: &Observer) -> Option<Vec<Token>> {
    let observed = observer.lag().observer;
    let mut clusters: Vec<_> = observer.topology().clusters().collect();
    clusters.sort_by_key(|region| region.name != observed);
    for region in clusters {
        if let Ok(AdminAnswer::Tokens { tokens, .. }) = observer.ask(region, &AdminCall::Tokens).await {
            return Some(tokens);
        }
    }
    None
}

fn judge(tokens: &[Token], secret: &str, caller: Option<IpAddr>, now: LogTime) -> Result<Rights, Refusal> {
    let id = token::id_of(secret.as_bytes());
    let is_shown = |known: &&Token| Some(known.id) == id && token::is_secret_of(secret.as_bytes(), known);
    let known = tokens.iter().find(is_shown).ok_or(Refusal::Unknown)?;
    if known.has_expired(now) {
        return Err(Refusal::Expired);
    }
    if !caller.map_or(known.from.is_empty(), |caller| token::allows_address(&known.from, caller)) {
        return Err(Refusal::OtherNetwork);
    }
    if known.grant.root != Ino::ROOT {
        return Err(Refusal::Subdirectory);
    }
    Ok(if known.grant.is_operator { Rights::Operate } else { Rights::Read })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Grant, TokenId};

    #[test]
    fn a_token_gives_no_more_at_the_console_than_at_a_node() {
        let (id, local) = (TokenId([7; 8]), Some(IpAddr::from([127, 0, 0, 1])));
        let (secret, guess) = (token::secret(id, [1; 32]), token::secret(id, [2; 32]));
        let (hash, name, subdir) = (token::hash(secret.as_bytes()), String::new(), "/".to_owned());
        let operator = Token { id, hash, name, grant: Grant::ALL, subdir, from: vec![], expires: None };
        let client = Token { grant: Grant { is_operator: false, ..Grant::ALL }, ..operator.clone() };
        let from = |network: &str| Token { from: vec![network.to_owned()], ..client.clone() };
        for (known, shown, caller, expected) in [
            (operator.clone(), &secret, local, Ok(Rights::Operate)),
            (operator, &guess, local, Err(Refusal::Unknown)),
            (client.clone(), &secret, None, Ok(Rights::Read)),
            (Token { expires: Some(LogTime(6)), ..client.clone() }, &secret, local, Ok(Rights::Read)),
            (Token { expires: Some(LogTime(5)), ..client.clone() }, &secret, local, Err(Refusal::Expired)),
            (from("127.0.0.0/8"), &secret, local, Ok(Rights::Read)),
            (from("127.0.0.0/8"), &secret, None, Err(Refusal::OtherNetwork)),
            (from("10.1.0.0/16"), &secret, local, Err(Refusal::OtherNetwork)),
            (
                Token { grant: Grant { root: Ino(9), ..client.grant }, ..client.clone() },
                &secret,
                local,
                Err(Refusal::Subdirectory),
            ),
        ] {
            assert_eq!(judge(std::slice::from_ref(&known), shown, caller, LogTime(5)), expected, "{known:?}");
        }
    }
}
