//! Decodes the blocks that JuiceFS has written (decision 0134).
//!
//! A block is compressed whole, as one block of LZ4 or one frame of Zstandard. An encrypted object then has the length of its wrapped key
//! (2 bytes, big-endian), that of its nonce (1), the wrapped key, the nonce, the ciphertext and its tag. The key is wrapped by RSA-OAEP.

use crate::block::CodecError;
use crate::cipher::{Cipher, SALT_BYTES, Salt};
use crate::compression::expand;
use crate::key::VolumeKey;
use bytes::Bytes;
use farshore_types::Compression;
use farshore_types::foreign::{ForeignCipher, ForeignEncoding};
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use rsa::PrivateKey;
use rsa::oaep::Oaep;
use rsa::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use sha2::Sha256;
use zeroize::Zeroizing;

/// The label with which JuiceFS wraps the key of each object.
const LABEL: &[u8] = b"keys";

/// The content of an object. `key` is the RSA key of an encrypted volume, in which nothing is taken for plain.
pub(crate) fn decrypt(cipher: Option<ForeignCipher>, key: Option<&PrivateKey>, stored: &Bytes) -> Result<Bytes, CodecError> {
    match (cipher, key) {
        (None, None) => Ok(stored.clone()),
        (Some(cipher), Some(key)) => open(cipher, key, stored).ok_or(CodecError::Changed),
        _ => Err(CodecError::Changed),
    }
}

fn open(cipher: ForeignCipher, key: &PrivateKey, stored: &[u8]) -> Option<Bytes> {
    let (&[high, low, nonce_length], rest) = stored.split_first_chunk()?;
    let (wrapped, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes([high, low])))?;
    let (nonce, sealed) = rest.split_at_checked(usize::from(nonce_length))?;
    let secret = Zeroizing::new(key.decrypt(Oaep::<Sha256>::new_with_label(LABEL), wrapped).ok()?);
    let algorithm = match cipher {
        ForeignCipher::Aes256Gcm => &AES_256_GCM,
        ForeignCipher::ChaCha20Poly1305 => &CHACHA20_POLY1305,
    };
    let (key, mut data) = (LessSafeKey::new(UnboundKey::new(algorithm, &secret).ok()?), sealed.to_vec());
    let length = key.open_in_place(Nonce::try_assume_unique_for_key(nonce).ok()?, Aad::empty(), &mut data).ok()?.len();
    Some(Bytes::from(data).slice(..length))
}

/// The block of `size` bytes whose object is `stored`.
pub(crate) fn decode(
    encoding: ForeignEncoding,
    key: Option<&PrivateKey>,
    size: u32,
    stored: &Bytes,
) -> Result<Bytes, CodecError> {
    let packed = decrypt(encoding.cipher, key, stored)?;
    if encoding.compression == Compression::None {
        return Some(packed).filter(|data| data.len() == size as usize).ok_or(CodecError::Changed);
    }
    let mut data = vec![0; size as usize];
    expand(encoding.compression, &packed, &mut data).then(|| data.into()).ok_or(CodecError::Changed)
}

fn cipher_of(volume: &VolumeKey, salt: &[u8]) -> Cipher {
    Cipher::new(&volume.derive("farshore 2026-12-29 key of foreign blocks", &[salt]))
}

/// The RSA key of a volume's foreign blocks, as its keyring has it: a salt, and the key in PKCS#8 under the volume's own key.
pub(crate) fn seal_key(volume: &VolumeKey, key: &PrivateKey) -> Option<Vec<u8>> {
    let salt: Salt = rand::random();
    let mut sealed = [&salt[..], key.to_pkcs8_der().ok()?.as_bytes()].concat();
    cipher_of(volume, &salt).seal(0, &mut sealed, SALT_BYTES);
    Some(sealed)
}

/// The inverse of [`seal_key`].
pub(crate) fn open_key(volume: &VolumeKey, sealed: &[u8]) -> Option<PrivateKey> {
    let (salt, sealed) = sealed.split_at_checked(SALT_BYTES)?;
    PrivateKey::from_pkcs8_der(cipher_of(volume, salt).open(0, &mut Zeroizing::new(sealed.to_vec()))?).ok()
}

impl VolumeKey {
    /// The content of an object that JuiceFS has encrypted and not compressed.
    pub fn open_foreign(&self, cipher: ForeignCipher, stored: &Bytes) -> Result<Bytes, CodecError> {
        decrypt(Some(cipher), self.foreign.as_ref(), stored)
    }
}
