//! The invitations that this host has made, and what has become of each. Pure.

use super::calls::{InvitationState, InvitationView, NewBucket};
use farshore_types::rfc3339;
use farshore_wire::base64::Base64;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Most invitations that are kept. The oldest that is not open makes room.
const KEPT_MAX: usize = 256;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Register {
    entries: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub id: String,
    /// Of the secret.
    pub hash: Base64,
    pub node: String,
    pub region: String,
    pub bucket: Option<NewBucket>,
    pub expires_us: u64,
    pub end: Option<End>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum End {
    Revoked,
    Used { time_us: u64, from: IpAddr, public_key: Base64 },
}

impl Entry {
    fn state(&self, now_us: u64) -> InvitationState {
        match self.end {
            Some(End::Revoked) => InvitationState::Revoked,
            Some(End::Used { .. }) => InvitationState::Used,
            None if now_us >= self.expires_us => InvitationState::Expired,
            None => InvitationState::Open,
        }
    }

    pub fn view(&self, now_us: u64) -> InvitationView {
        let used = if let Some(End::Used { time_us, from, .. }) = &self.end { Some((rfc3339(*time_us), *from)) } else { None };
        let ((used, used_from), expires) = (used.unzip(), rfc3339(self.expires_us));
        let (id, node, region) = (self.id.clone(), self.node.clone(), self.region.clone());
        InvitationView { id, node, region, state: self.state(now_us), expires, used, used_from }
    }

    fn revoke(&mut self) {
        (self.end, self.bucket) = (Some(End::Revoked), None);
    }
}

impl Register {
    /// An earlier open invitation of the same node is revoked, so that no two hosts get one name.
    pub fn add(&mut self, entry: Entry, now_us: u64) -> Result<(), String> {
        let is_open = |known: &Entry| known.state(now_us) == InvitationState::Open;
        self.entries.iter_mut().filter(|known| known.node == entry.node && is_open(known)).for_each(Entry::revoke);
        if self.entries.len() >= KEPT_MAX {
            let oldest = self.entries.iter().position(|known| !is_open(known));
            self.entries.remove(oldest.ok_or_else(|| format!("{KEPT_MAX} invitations are open; revoke some"))?);
        }
        self.entries.push(entry);
        Ok(())
    }

    pub fn views(&self, now_us: u64) -> Vec<InvitationView> {
        self.entries.iter().map(|entry| entry.view(now_us)).collect()
    }

    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    pub fn revoke(&mut self, id: &str, now_us: u64) -> Result<InvitationView, String> {
        let entry = self.entries.iter_mut().find(|entry| entry.id == id).ok_or("this host has made no such invitation")?;
        if let Some(End::Used { time_us, from, .. }) = &entry.end {
            let time = rfc3339(*time_us);
            return Err(format!("{from} has used it at {time}, and has a node's certificate; see docs/concepts/SECURITY.md"));
        }
        entry.revoke();
        Ok(entry.view(now_us))
    }

    /// Marks an invitation as used. The key that has used it may come again, because the answer can get lost, and nobody else can use the
    /// certificate of that key.
    pub fn redeem(
        &mut self,
        (id, secret): (&str, &str),
        public_key: Base64,
        from: IpAddr,
        now_us: u64,
    ) -> Result<&Entry, String> {
        let is_meant = |entry: &&mut Entry| entry.id == id && blake3::hash(secret.as_bytes()) == entry.hash.0[..];
        let entry = self.entries.iter_mut().find(is_meant).ok_or("the inviting host knows no such invitation")?;
        let why = match &entry.end {
            Some(End::Used { public_key: first, .. }) if *first == public_key => return Ok(entry),
            Some(End::Used { time_us, from, .. }) => format!("was used by {from} at {}", rfc3339(*time_us)),
            Some(End::Revoked) => "was revoked".to_owned(),
            None if now_us >= entry.expires_us => format!("expired at {}", rfc3339(entry.expires_us)),
            None => {
                entry.end = Some(End::Used { time_us: now_us, from, public_key });
                return Ok(entry);
            }
        };
        Err(format!("the invitation {why}; `farshore node invite` makes a new one"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: &str, node: &str) -> Entry {
        let hash = Base64(blake3::hash(b"secret").as_bytes().to_vec());
        Entry { id: id.into(), hash, node: node.into(), region: "r".into(), bucket: None, expires_us: 10, end: None }
    }

    #[test]
    fn an_invitation_serves_one_key_until_it_expires_or_is_revoked() {
        let mut register = Register::default();
        [("1", "a"), ("2", "b"), ("3", "c"), ("4", "c"), ("5", "d")]
            .into_iter()
            .for_each(|(id, node)| register.add(entry(id, node), 0).unwrap());
        register.revoke("2", 0).unwrap();
        for (id, secret, key, now_us, refusal) in [
            ("1", "guess", 1, 0, "no such"),
            ("1", "secret", 1, 9, ""),
            ("1", "secret", 2, 9, "was used by 10.0.0.1"),
            ("1", "secret", 1, 11, ""),
            ("2", "secret", 1, 0, "revoked"),
            ("3", "secret", 1, 0, "revoked"),
            ("5", "secret", 1, 10, "expired"),
        ] {
            let error = register.redeem((id, secret), Base64(vec![key]), [10, 0, 0, 1].into(), now_us).err().unwrap_or_default();
            assert!(error.contains(refusal) && error.is_empty() == refusal.is_empty(), "{id}: {error}");
        }
        assert!(register.revoke("1", 0).unwrap_err().contains("has a node's certificate"));
    }

    #[test]
    fn law_27_open_invitations_are_bounded_and_ended_ones_make_room() {
        let mut register = Register::default();
        (0..KEPT_MAX).for_each(|at| register.add(entry("id", &at.to_string()), 0).unwrap());
        assert!(register.add(entry("id", "more"), 0).is_err());
        register.add(entry("id", "more"), 10).unwrap();
        assert_eq!(register.views(0).len(), KEPT_MAX);
    }
}
