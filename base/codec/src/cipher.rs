//! AES-256-GCM for a series of numbered messages. Each key serves one series, so the number is the nonce.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

/// By so many bytes a sealed message is longer.
pub const TAG_BYTES: usize = 16;
pub const SALT_BYTES: usize = 16;

/// Random bytes that make a derived key unique. They are stored in the clear.
pub type Salt = [u8; SALT_BYTES];

/// The key of one block, staged file or object of a backup.
#[derive(Debug)]
pub struct Cipher(LessSafeKey);

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl Cipher {
    pub(crate) fn new(key: &[u8; 32]) -> Cipher {
        Cipher(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has the length of AES-256")))
    }

    /// Encrypts `buffer[from..]` in place, and appends its tag. No other message may ever be sealed under this number.
    pub fn seal(&self, number: u64, buffer: &mut Vec<u8>, from: usize) {
        let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut buffer[from..]);
        buffer.extend_from_slice(tag.expect("no message comes near the 64 GiB of GCM").as_ref());
    }

    /// Decrypts a message in place. `None` if it was changed, or was sealed with another key or number.
    pub fn open<'a>(&self, number: u64, sealed: &'a mut [u8]) -> Option<&'a [u8]> {
        self.0.open_in_place(nonce(number), Aad::empty(), sealed).ok().map(|plain| &*plain)
    }
}
