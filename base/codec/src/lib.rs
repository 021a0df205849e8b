//! Compresses and encrypts blocks, and keeps the keys for that (decision 0128).
//!
//! - A [`Codec`] turns a block into the bytes that are stored, and back. [`Frames`] says where each part of a block is stored, so that a
//!   reader fetches and decodes only what it needs.
//! - A [`VolumeKey`] is the secret of one volume, from which all other keys are derived. A [`KeyFile`] names an RSA key that wraps it.
//! - [`seal_backup`] encrypts an object of a backup without any secret, so that nodes can do it.
//!
//! The checksums in metadata cover the stored bytes. So whoever only copies or verifies blocks needs nothing from here but [`is_whole`].

mod backup;
mod block;
mod cipher;
mod compression;
mod foreign;
mod frames;
mod key;
mod key_file;
mod pieces;

pub use backup::{backup_label, seal_backup};
pub use block::{Codec, CodecError, Encoding};
pub use cipher::{Cipher, SALT_BYTES, Salt, TAG_BYTES};
pub use frames::{FRAME_BYTES, Frames, MAGIC, MAX_STORED_BYTES, is_whole};
pub use key::VolumeKey;
pub use key_file::{KeyError, KeyFile, PASSPHRASE_VARIABLES};
pub use pieces::joined;
