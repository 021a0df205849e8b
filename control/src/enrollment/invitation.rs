//! An invitation as its holder has it, and the operations with which an operator makes, lists and revokes one.

use super::calls::{DEADLINE, HostCall, InvitationView, NewBucket};
use super::stored;
use crate::{Deployment, Error};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use farshore_macros::boxed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MAGIC: &str = "farshore-invitation";

/// Whoever has it can become a node, once. It cannot be printed by accident (law 31).
#[derive(Clone, Serialize, Deserialize)]
pub struct Invitation {
    pub id: String,
    pub deployment: String,
    pub node: String,
    pub region: String,
    pub expires_us: u64,
    /// The first host's node.
    pub address: String,
    pub(super) secret: String,
    /// The only CA that the new host trusts.
    pub(super) authority: String,
    /// A client's certificate and its key. Without a token they allow nothing but to reach the first host's node.
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Invitation {
    /// One line without blanks.
    pub fn text(&self) -> String {
        let json = stored::encode(MAGIC, self).expect("plain data always serialises");
        format!("{MAGIC}:{}", BASE64_URL_SAFE_NO_PAD.encode(json))
    }

    /// Takes the line also if a terminal or a mail program has wrapped it.
    pub fn parse(text: &[u8]) -> Result<Invitation, Error> {
        let packed: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let encoded = packed.strip_prefix(format!("{MAGIC}:").as_bytes());
        let decoded = match encoded.map(|encoded| BASE64_URL_SAFE_NO_PAD.decode(encoded)) {
            None if packed.is_empty() => Err("it is empty"),
            None => Err("it does not begin as one does"),
            Some(json) => stored::decode(MAGIC, &json.unwrap_or_default()),
        };
        decoded.map_err(|why| {
            Error::invalid(format!("this is no invitation: {why}"), "pass on all that `farshore node invite` prints")
        })
    }
}

impl Deployment {
    /// Invites one node. `region` may be `None` if only one region has nodes, and a new region needs a bucket.
    #[doc(hidden)]
    #[boxed]
    pub async fn invite(
        &self,
        node: &str,
        region: Option<&str>,
        bucket: Option<NewBucket>,
        lifetime: Duration,
    ) -> Result<Invitation, Error> {
        self.host()?;
        let clusters: Vec<&str> = self.topology.clusters().map(|region| region.name.as_str()).collect();
        let declared = self.topology.node(node).map(|member| member.region.name.as_str());
        let region = match (region.or(declared), clusters.as_slice()) {
            (Some(region), _) | (None, &[region]) => region.to_owned(),
            _ => {
                return Err(Error::invalid(
                    "the deployment has several regions",
                    format!("name one with --region: {}", clusters.join(", ")),
                ));
            }
        };
        self.call_own_host(&HostCall::Invite { node: node.to_owned(), region, bucket, seconds: lifetime.as_secs() }).await
    }

    /// The oldest first.
    #[doc(hidden)]
    #[boxed]
    pub async fn invitations(&self) -> Result<Vec<InvitationView>, Error> {
        self.call_own_host(&HostCall::Invitations).await
    }

    /// `id` may also be a node's name, which means its open invitation.
    #[doc(hidden)]
    #[boxed]
    pub async fn revoke_invitation(&self, id: &str) -> Result<InvitationView, Error> {
        self.call_own_host(&HostCall::Revoke { id: id.to_owned() }).await
    }

    async fn call_own_host<T: DeserializeOwned>(&self, call: &HostCall) -> Result<T, Error> {
        let address = self.node(&self.host()?.node)?.node.address();
        Ok(call.send(&self.admin(DEADLINE)?, &address).await?)
    }
}
