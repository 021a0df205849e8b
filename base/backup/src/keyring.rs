//! The keyring in the backup of an encrypted volume, by which a restore opens it without any cluster.
//!
//! A failover can lose a rotation whose old key is destroyed. So a keyring is replaced only by one that is known to be later. Otherwise the
//! backup keeps the keys of both, until the next rotation (law 37).

use farshore_types::{Keyring, Lineage, LogIndex};
use serde::{Deserialize, Serialize};

/// The name of the object that has a [`StoredKeyring`] as JSON. The checkpoints and segments of such a volume are encrypted.
pub fn keyring_object(volume: &str) -> String {
    format!("{volume}/backup/keyring")
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredKeyring {
    #[serde(flatten)]
    keyring: Keyring,
    /// The release e34e12a9 did not write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    written: Option<Written>,
}

/// The state of the volume when the object was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Written {
    failovers: u32,
    index: LogIndex,
    /// The volume's own keys were the first so many.
    own_keys: usize,
}

impl StoredKeyring {
    /// What the bucket should have, if it has `stored`, and the volume has `keyring` at `index` of a history. `None` if that is `stored`.
    pub fn next(stored: Option<&StoredKeyring>, keyring: &Keyring, lineage: &Lineage, index: LogIndex) -> Option<StoredKeyring> {
        let failovers = lineage.rank().failovers;
        let written = Some(Written { failovers, index, own_keys: keyring.wrapped.len() });
        let mut next = StoredKeyring { keyring: keyring.clone(), written };
        let Some(stored) = stored.filter(|stored| stored.keyring.backup_key == keyring.backup_key) else { return Some(next) };
        let is_later = match &stored.written {
            Some(then) if then.failovers > failovers => return None,
            Some(then) if stored.keyring.wrapped.get(..then.own_keys) == Some(&keyring.wrapped[..]) => {
                if then.failovers == failovers {
                    return None;
                }
                false
            }
            Some(then) => {
                lineage.0.iter().find(|epoch| epoch.failovers > then.failovers).is_none_or(|next| then.index <= next.start)
            }
            None => failovers == 0,
        };
        let is_missing = |fingerprint| keyring.wrapped.iter().all(|own| own.fingerprint != fingerprint);
        next.keyring
            .wrapped
            .extend(stored.keyring.wrapped.iter().filter(|key| !is_later && is_missing(key.fingerprint)).cloned());
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Epoch, WrappedKey};

    fn keyring(key: u8) -> Keyring {
        Keyring {
            backup_key: [1; 32],
            wrapped: vec![WrappedKey { fingerprint: [key; 32], bytes: vec![key] }],
            foreign_key: vec![],
        }
    }

    /// The keys in the bucket after the volume had each of these, at an index and after so many failovers. The first failover goes back to 10.
    fn stored_after(steps: &[(u8, u64, u32)]) -> Vec<u8> {
        let mut stored = None;
        for (key, index, failovers) in steps {
            let epochs = (0..=*failovers).map(|failovers| Epoch {
                failovers,
                start: LogIndex(10 * u64::from(failovers)),
                ..Epoch::default()
            });
            stored =
                StoredKeyring::next(stored.as_ref(), &keyring(*key), &Lineage(epochs.collect()), LogIndex(*index)).or(stored);
        }
        stored.unwrap().keyring.wrapped.iter().map(|key| key.bytes[0]).collect()
    }

    #[test]
    fn law_37_a_keyring_is_replaced_only_by_a_later_one() {
        assert_eq!(stored_after(&[(1, 5, 0), (2, 15, 0)]), [2]);
        assert_eq!(stored_after(&[(1, 5, 0), (2, 11, 1)]), [2], "the rotation came before the failover");
        assert_eq!(stored_after(&[(2, 15, 0), (1, 11, 1), (1, 12, 1)]), [1, 2], "the failover has lost the rotation");
        assert_eq!(stored_after(&[(2, 15, 0), (1, 11, 1), (1, 21, 2)]), [1, 2]);
        assert_eq!(stored_after(&[(2, 15, 0), (1, 11, 1), (3, 12, 1)]), [3]);
        assert_eq!(stored_after(&[(1, 11, 1), (2, 15, 0)]), [1], "the old primary has not heard of the failover");
    }

    #[test]
    fn law_26_the_object_is_a_keyring_with_one_more_key() {
        let json = serde_json::to_string(&StoredKeyring::next(None, &keyring(1), &Lineage::default(), LogIndex(7))).unwrap();
        assert!(json.ends_with(r#""foreign_key":[],"written":{"failovers":0,"index":7,"own_keys":1}}"#), "{json}");
        assert_eq!(serde_json::from_str::<Keyring>(&json).unwrap(), keyring(1));
        let older: StoredKeyring = serde_json::from_str(&serde_json::to_string(&keyring(1)).unwrap()).unwrap();
        assert_eq!(older, StoredKeyring { keyring: keyring(1), written: None });
    }
}
