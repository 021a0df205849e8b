//! Decides who a caller is, and what it may do (decision 0092). Apply checks operations once more, by the token of their session.

use crate::machine::revocations;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Access, Grant, LogTime, Token, TokenId, rfc3339};
use farshore_wire::accept::Caller;
use farshore_wire::admin::AdminCall;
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

impl Principal {
    /// A node, or the holder of an operator's certificate.
    pub const OPERATOR: Principal = Principal { token: None, grant: Grant::ALL };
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
            Holder::Node | Holder::Operator => Ok(Principal::OPERATOR),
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

/// The rights with which a caller may make a call, or why it may not.
pub fn permit(principal: Result<Principal, String>, call: &AdminCall) -> Result<Principal, String> {
    use AdminCall as A;
    // Clients use this call to find the leader, and a node that is behind may not have their token yet.
    if *call == A::Health {
        return Ok(Principal { token: None, grant: Grant { is_operator: false, access: Access::ReadOnly, ..Grant::ALL } });
    }
    let principal @ Principal { token, grant } = principal?;
    let is_allowed = match call {
        // Every client gets these in its welcome anyway.
        A::Volume | A::Zone => true,
        // Every client must be able to learn that its changes are safe (law 37). The answers stay within the token's directory.
        A::Watermarks | A::Walk { .. } | A::Presence { .. } | A::Cache { .. } => true,
        A::TrashEvict { .. } | A::Unpurged { .. } if grant.is_confined() && grant.access == Access::ReadWrite => true,
        // A token belongs to one volume, and a node's log is about all of them.
        A::NodeLog { .. } if token.is_some() => {
            return Err(
                "a node's log is not for the token of a volume: use the token file of the deployment's operator".to_owned()
            );
        }
        _ => grant.is_operator,
    };
    is_allowed
        .then_some(principal)
        .ok_or_else(|| format!("{FOR_OPERATORS}: use an operator's token file, or a token made with --operator"))
}
