//! An invitation as its holder has it, and the operations with which an operator makes, lists and revokes one.

use super::calls::{DEADLINE, HostCall, InvitationState, InvitationView, NewBucket};
use super::stored;
use crate::{Deployment, Error};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use farshore_macros::boxed;
use futures::future::join_all;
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
    /// The inviting host's node.
    pub address: String,
    pub(super) secret: String,
    /// The only CA that the new host trusts.
    pub(super) authority: String,
    /// A client's certificate and its key. Without a token they allow nothing but to reach the inviting host's node.
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Invitation {
    /// One line without blanks.
    pub fn text(&self) -> String {
        let json = stored::encode(MAGIC, self).expect("plain data always serialises");
        format!("{MAGIC}:{}", BASE64_URL_SAFE_NO_PAD.encode(json))
    }

    /// Takes the line also if a terminal or a mail program has wrapped it, and from a fence of Markdown in other text.
    pub fn parse(text: &[u8]) -> Result<Invitation, Error> {
        let lines = Vec::from_iter(text.split(|byte| *byte == b'\n'));
        let mut parts = lines.split(|line| line.trim_ascii().starts_with(b"```"));
        let unfenced = parts.nth(1).unwrap_or(&lines).iter().copied().flatten();
        let packed: Vec<u8> = unfenced.copied().filter(|byte| !byte.is_ascii_whitespace() && *byte != b'`').collect();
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
        let own = self.node(&self.host()?.node)?.node.address();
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
        let (client, seconds) = (self.admin(DEADLINE)?, lifetime.as_secs());
        let made: Invitation = HostCall::Invite { node: node.to_owned(), region, bucket, seconds }.send(&client, &own).await?;
        // No two hosts may get one name.
        for (address, earlier) in self.invitations_by_host().await? {
            if earlier.node == node && earlier.id != made.id && earlier.state == InvitationState::Open {
                HostCall::Revoke { id: earlier.id }.send::<InvitationView>(&client, &address).await?;
            }
        }
        Ok(made)
    }

    /// Those of one host after another, and the oldest of each first.
    #[doc(hidden)]
    #[boxed]
    pub async fn invitations(&self) -> Result<Vec<InvitationView>, Error> {
        Ok(self.invitations_by_host().await?.into_iter().map(|(_, invitation)| invitation).collect())
    }

    /// `id` may also be a node's name, which means its open invitation.
    #[doc(hidden)]
    #[boxed]
    pub async fn revoke_invitation(&self, id: &str) -> Result<InvitationView, Error> {
        let meant = self.invitations_by_host().await?.into_iter().filter(|(_, it)| it.id == id || it.node == id);
        let (address, InvitationView { id, .. }) =
            meant.max_by_key(|(_, it)| it.state == InvitationState::Open).ok_or_else(|| {
                Error::refused("no host that answers has such an invitation", "`farshore node invitations` lists them")
            })?;
        Ok(HostCall::Revoke { id }.send(&self.admin(DEADLINE)?, &address).await?)
    }

    /// Each invitation with the address of the host that has made it, which alone redeems it. Fails if this host does not answer.
    async fn invitations_by_host(&self) -> Result<Vec<(String, InvitationView)>, Error> {
        let (own, client, call) = (self.host()?.node, self.admin(DEADLINE)?, HostCall::Invitations);
        let hosts = Vec::from_iter(self.topology.members().map(|member| (member.node.name.clone(), member.node.address())));
        let asked = Vec::from_iter(hosts.iter().map(|(_, address)| call.send::<Vec<InvitationView>>(&client, address)));
        let mut all = vec![];
        for ((name, address), answer) in hosts.iter().zip(join_all(asked).await) {
            match answer {
                Ok(made) => all.extend(made.into_iter().map(|invitation| (address.clone(), invitation))),
                Err(error) if *name == own => return Err(error.into()),
                Err(error) => self.context.note(&format!("note: the invitations that {name} has made are not known: {error}")),
            }
        }
        Ok(all)
    }
}
