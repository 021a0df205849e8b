//! Decides who a caller is, and what it may do (decision 0092). Apply checks operations once more, by the token of their session.

use crate::machine::revocations;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Access, Grant, LogTime, Token, TokenId, rfc3339};
use farshore_wire::accept::Caller;
use farshore_wire::admin::{AdminCall, ExtendedCall};
use farshore_wire::admin_client::FOR_OPERATORS;
use farshore_wire::tls::Holder;
use farshore_wire::token;

/// A caller whose rights are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Principal {
    /// `None` if the caller's certificate grants the rights.
    pub token: Option<TokenId>,
    pub grant: Grant,
}

/// The rights of a caller that shows this secret, which may be empty, or why it has none.
pub fn authenticate(
    kv: &dyn KvRead,
    caller: Caller,
    secret: &[u8],
    now: LogTime,
) -> Result<Result<Principal, String>, StorageError> {
    if secret.is_empty() {
        return Ok(match caller.holder {
            Holder::Node | Holder::Operator => Ok(Principal { token: None, grant: Grant::ALL }),
            Holder::Client => Err("a client needs a token; `farshore token create` makes one".to_owned()),
        });
    }
    let Some(id) = token::id_of(secret) else { return Ok(Err("the token is damaged; copy its file again".to_owned())) };
    let known = revocations::unrevoked(kv, id)?.filter(|known| token::is_secret_of(secret, known));
    Ok(valid(id, known, now).and_then(|known| {
        if token::allows_address(&known.from, caller.address) {
            return Ok(Principal { token: Some(id), grant: known.grant });
        }
        Err(format!("token {id} may not be used from {}, only from {}", caller.address, known.from.join(", ")))
    }))
}

/// Why a token is no longer valid; `None` if it still is.
pub fn lapse(kv: &dyn KvRead, id: TokenId, now: LogTime) -> Result<Option<String>, StorageError> {
    Ok(valid(id, revocations::unrevoked(kv, id)?, now).err())
}

fn valid(id: TokenId, known: Option<Token>, now: LogTime) -> Result<Token, String> {
    let known =
        known.ok_or_else(|| format!("token {id} was revoked, or this cluster has never had it; see `farshore token list`"))?;
    match known.expires.filter(|_| known.has_expired(now)) {
        Some(at) => Err(format!("token {id} expired at {}; `farshore token create` makes a new one", rfc3339(at.0))),
        None => Ok(known),
    }
}

/// Why a caller may not make an operator's call; `None` if it may.
pub fn objection(principal: Result<Principal, String>, call: &AdminCall) -> Option<String> {
    match (principal, call) {
        // Clients use this call to find the leader, and a node that is behind may not have their token yet.
        (_, AdminCall::Health) => None,
        (Err(why), _) => Some(why),
        // Every client gets this record in its welcome anyway.
        (Ok(_), AdminCall::Volume) => None,
        // A token belongs to one volume, and a node's log is about all of them.
        (Ok(Principal { token: Some(_), .. }), AdminCall::NodeLog { .. }) => {
            Some("a node's log is not for the token of a volume: use the token file of the deployment's operator".to_owned())
        }
        (Ok(principal), _) => (!principal.grant.is_operator).then(for_operators),
    }
}

/// The rights with which a caller may make a call, or why it may not.
pub fn permit(principal: Result<Principal, String>, call: &ExtendedCall) -> Result<Grant, String> {
    let Principal { grant, .. } = principal?;
    let is_its_own = matches!(call, ExtendedCall::TrashEvict { .. } | ExtendedCall::Unpurged { .. })
        && grant.is_confined()
        && grant.access == Access::ReadWrite;
    // Every client gets the zones in its welcome anyway, and must be able to learn that its changes are safe (law 37). A walk stays within
    // the token's directory.
    if grant.is_operator
        || is_its_own
        || matches!(call, ExtendedCall::Zone | ExtendedCall::Watermarks | ExtendedCall::Walk { .. })
    {
        Ok(grant)
    } else {
        Err(for_operators())
    }
}

fn for_operators() -> String {
    format!("{FOR_OPERATORS}: use an operator's token file, or a token made with --operator")
}
