//! Encrypts the objects of a backup to the volume's public X25519 key, so that the nodes that write them hold no secret.
//!
//! An object is the magic `FARBENC1`, a public key of its own (32 bytes), a label in the clear after its length (1 byte), and one
//! message of AES-256-GCM (law 26). The key of the message comes from the secret that the two X25519 keys share, the label and the name.

use crate::block::CodecError;
use crate::cipher::Cipher;
use crate::key::VolumeKey;
use bytes::Bytes;
use farshore_types::Keyring;
use x25519_dalek::{PublicKey, SharedSecret, StaticSecret};

const MAGIC: &[u8; 8] = b"FARBENC1";

fn private_key(key: &VolumeKey) -> StaticSecret {
    StaticSecret::from(*key.derive("farshore 2026-12-28 backup key", &[]))
}

pub(crate) fn public_key(key: &VolumeKey) -> [u8; 32] {
    PublicKey::from(&private_key(key)).to_bytes()
}

fn cipher(shared: &SharedSecret, [of_object, of_volume]: [&[u8; 32]; 2], label: &[u8], name: &str) -> Cipher {
    let material = [shared.as_bytes(), of_object, of_volume, &[label.len() as u8][..], label, name.as_bytes()].concat();
    Cipher::new(&blake3::derive_key("farshore 2026-12-28 backup object", &material))
}

/// Encrypts an object of a backup. The same name and content give the same bytes, because the next leader may write an object again. So
/// whoever guesses a whole object can confirm that guess, which is why only large ones with hashes in them are sealed.
pub fn seal_backup(keyring: &Keyring, name: &str, label: &[u8], data: &[u8]) -> Bytes {
    let length = u8::try_from(label.len()).expect("a label is a few numbers");
    let mut hasher = blake3::Hasher::new_derive_key("farshore 2026-12-28 key of a backup object");
    hasher.update(&keyring.backup_key).update(blake3::hash(name.as_bytes()).as_bytes()).update(data);
    let secret = StaticSecret::from(*hasher.finalize().as_bytes());
    let (public, shared) = (PublicKey::from(&secret).to_bytes(), secret.diffie_hellman(&keyring.backup_key.into()));
    let mut sealed = [MAGIC, &public[..], &[length], label, data].concat();
    let from = sealed.len() - data.len();
    cipher(&shared, [&public, &keyring.backup_key], label, name).seal(0, &mut sealed, from);
    sealed.into()
}

/// The public key, the label and the message.
fn split(sealed: &[u8]) -> Option<(&[u8; 32], &[u8], &[u8])> {
    let (public, rest) = sealed.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (length, rest) = rest.split_first()?;
    rest.split_at_checked(usize::from(*length)).map(|(label, message)| (public, label, message))
}

/// The label of an object that [`seal_backup`] has made; `None` for any other object.
pub fn backup_label(sealed: &[u8]) -> Option<&[u8]> {
    split(sealed).map(|(_, label, _)| label)
}

impl VolumeKey {
    /// The content of an object that [`seal_backup`] has made under this name.
    pub fn open_backup(&self, name: &str, sealed: &[u8]) -> Result<Bytes, CodecError> {
        let (public, label, message) = split(sealed).ok_or(CodecError::Changed)?;
        let (shared, mut message) = (private_key(self).diffie_hellman(&PublicKey::from(*public)), message.to_vec());
        let cipher = cipher(&shared, [public, &self.keyring().backup_key], label, name);
        let length = cipher.open(0, &mut message).ok_or(CodecError::Changed)?.len();
        message.truncate(length);
        Ok(message.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_sealed_object_has_golden_bytes_and_opens_only_under_its_name_with_its_key() {
        let key = VolumeKey::sample(1);
        let sealed = seal_backup(key.keyring(), "v/backup/a", b"label", b"entries");
        assert_eq!(key.open_backup("v/backup/a", &sealed).unwrap(), "entries");
        assert_eq!(key.open_backup("v/backup/b", &sealed), Err(CodecError::Changed));
        assert_eq!(VolumeKey::sample(2).open_backup("v/backup/a", &sealed), Err(CodecError::Changed));
        assert_eq!(
            farshore_mutate::hex(&sealed),
            "46415242454e4331572b8e8b5a0dc5a1342fec2082bafd630485dc1e29639b2a6f2ad7073eb89418056c6162656ca2d8938c095367f726d0890a81dd284608ca584b975c7c"
        );
        let count = farshore_mutate::count() / 100;
        assert_eq!(farshore_mutate::some(count, &sealed, |bytes| key.open_backup("v/backup/a", bytes).is_ok()), 0);
    }
}
