//! The calls about a host, and their answers. Some have secrets, so they cannot be printed (law 31).

use super::declaration::{Declaration, Stamp};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::base64::Base64;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;

/// How long a host may take to answer.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);

/// All but `Redeem` are for nodes and operators. The answer's type stands at each.
#[derive(Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub(super) enum HostCall {
    /// The host's [`Declaration`], if it is newer.
    Declaration { known: Option<Stamp> },
    /// Whether the host has this declaration now, and no rival of it.
    Declare { declaration: Declaration },
    /// The new [`super::Invitation`].
    Invite { node: String, region: String, bucket: Option<NewBucket>, seconds: u64 },
    /// An [`InvitationView`] of each.
    Invitations,
    /// The [`InvitationView`].
    Revoke { id: String },
    /// The certificate for the key.
    Redeem { id: String, secret: String, public_key: Base64 },
    /// The [`NewBucket`] of an invitation, if it has one.
    Bucket { id: String },
    /// Why the host cannot open a connection to this address, or `None` if it has.
    Reach { address: String },
    /// The CA's key, if the host has it. Only nodes get it.
    Authority,
    /// The number of the node's present run. The node restarts if that is `run`, so a repetition restarts nothing.
    Restart { run: Option<u64> },
    /// The volumes that a command or the console of this host changes now. `None` among them stands for the whole deployment.
    Changes,
}

impl HostCall {
    pub async fn send<T: DeserializeOwned>(&self, client: &AdminClient, address: &str) -> Result<T, AdminError> {
        let answer = client.call_host(address, serde_json::to_value(self).expect("plain data always serialises")).await?;
        let malformed = |_| AdminError::Malformed { address: address.to_owned(), detail: "an unexpected answer".to_owned() };
        serde_json::from_value(answer).map_err(malformed)
    }
}

/// The bucket of a region that an invitation adds.
#[derive(Clone, Serialize, Deserialize)]
pub struct NewBucket {
    pub url: String,
    /// The kind and the place of its credentials, as the topology has them.
    pub credentials: Option<(String, String)>,
    /// The content of the file that they name, which all hosts get.
    pub keys: Option<String>,
}

/// An invitation without its secret. Times are written as RFC 3339 says.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InvitationView {
    pub id: String,
    pub node: String,
    pub region: String,
    pub state: InvitationState,
    pub expires: String,
    pub used: Option<String>,
    pub used_from: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InvitationState {
    Open,
    Used,
    Revoked,
    Expired,
}
