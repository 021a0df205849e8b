//! A node's name and address in Raft's membership. Every node, even one that has just joined, learns the others' names and
//! addresses from the membership alone, never from a file.
//!
//! A member is persisted in membership entries and checkpoints as one string, `NAME@HOST:PORT`. A bare `HOST:PORT` is a member
//! from before names were stored. A name never contains `@`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Names a leadership by term and node, because one term can have several leaders.
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;

/// Position of an entry in the Raft log.
pub type LogId = openraft::LogId<LeaderId>;

/// A membership, and the log position of the entry that set it.
pub type StoredMembership = openraft::StoredMembership<LeaderId, u64, Member>;

/// Separates name and address.
const BETWEEN: char = '@';

/// Name and address of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Empty if it is not known.
    pub name: String,
    /// `host:port` that others dial.
    pub address: String,
}

impl Member {
    pub fn new(name: &str, address: &str) -> Member {
        Member { name: name.to_owned(), address: address.to_owned() }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.is_empty() {
            return f.write_str(&self.address);
        }
        write!(f, "{}{BETWEEN}{}", self.name, self.address)
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (name, address) = text.split_once(BETWEEN).unwrap_or(("", &text));
        Ok(Member::new(name, address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_the_encoding_is_fixed_and_a_bare_address_is_an_old_member() {
        let member = Member::new("use-a", "h:1");
        let bytes = postcard::to_stdvec(&member).unwrap();
        assert_eq!(bytes, b"\x09use-a@h:1");
        assert_eq!(postcard::from_bytes::<Member>(&bytes).unwrap(), member);
        let old = postcard::to_stdvec(&openraft::BasicNode::new("h:1")).unwrap();
        assert_eq!(old, b"\x03h:1");
        assert_eq!(postcard::from_bytes::<Member>(&old).unwrap(), Member::new("", "h:1"));
        assert_eq!(postcard::to_stdvec(&Member::new("", "h:1")).unwrap(), old);
    }
}
