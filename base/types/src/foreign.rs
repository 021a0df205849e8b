//! Foreign slices: those whose blocks another program has stored, and that a volume reads where they are (decision 0134).
//!
//! Their ids lie in the reserved slot, so no cluster issues them (law 7). The counter has the slice's number in the other program, and
//! above it how the blocks are encoded. So a block's name alone says how to decode it, in any bucket and without a cluster.

use crate::{COUNTER_BITS, Compression, RESERVED_SLOT, SliceId};

/// Bits of a foreign slice's own number.
pub const FOREIGN_NUMBER_BITS: u32 = COUNTER_BITS - 2 * CHOICE_BITS;
/// Bits for the compression, and as many for the cipher. The highest value of each is free for other kinds of foreign slices.
const CHOICE_BITS: u32 = 2;
/// An imported file's ids have this value for the cipher, and a hash in all bits below it.
const IMPORTED_CHOICE: u64 = (1 << CHOICE_BITS) - 1;
const IMPORTED_BITS: u32 = COUNTER_BITS - CHOICE_BITS;
const CIPHERS: [Option<ForeignCipher>; 3] = [None, Some(ForeignCipher::Aes256Gcm), Some(ForeignCipher::ChaCha20Poly1305)];

/// The cipher of a block whose key is wrapped by RSA, and stored in front of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignCipher {
    Aes256Gcm,
    ChaCha20Poly1305,
}

/// How JuiceFS has encoded the blocks of a volume: each is compressed whole, and then encrypted whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForeignEncoding {
    pub compression: Compression,
    pub cipher: Option<ForeignCipher>,
}

impl ForeignEncoding {
    /// Whether an object has the block's bytes as they are.
    pub fn is_plain(self) -> bool {
        self == ForeignEncoding::default()
    }

    /// The id of the slice with this number; `None` if the number is too large.
    pub fn id(self, number: u64) -> Option<SliceId> {
        let compression = Compression::ALL.iter().position(|method| *method == self.compression)?;
        let cipher = CIPHERS.iter().position(|cipher| *cipher == self.cipher)?;
        let choices = (cipher << CHOICE_BITS | compression) as u64;
        (number >> FOREIGN_NUMBER_BITS == 0).then(|| SliceId(RESERVED_SLOT.id(choices << FOREIGN_NUMBER_BITS | number)))
    }
}

impl SliceId {
    /// The id under which clients cache a chunk of an imported file. It has 46 bits of `hash`, and is never in metadata (decision 0138).
    pub fn imported(hash: u64) -> SliceId {
        SliceId(RESERVED_SLOT.id(IMPORTED_CHOICE << IMPORTED_BITS | hash & ((1 << IMPORTED_BITS) - 1)))
    }

    /// Whether it comes from [`SliceId::imported`].
    pub fn is_imported(self) -> bool {
        self == SliceId::imported(self.0)
    }

    /// The encoding and the number of a foreign slice; `None` for any other.
    pub fn foreign(self) -> Option<(ForeignEncoding, u64)> {
        if self.slot() != RESERVED_SLOT {
            return None;
        }
        let choice = |place: u32| (self.0 >> (FOREIGN_NUMBER_BITS + place * CHOICE_BITS)) as usize % (1 << CHOICE_BITS);
        let encoding = ForeignEncoding { compression: *Compression::ALL.get(choice(0))?, cipher: *CIPHERS.get(choice(1))? };
        Some((encoding, self.0 % (1 << FOREIGN_NUMBER_BITS)))
    }

    /// Whether its blocks are foreign, and can only be decoded whole.
    pub fn is_foreign_encoded(self) -> bool {
        self.foreign().is_some_and(|(encoding, _)| !encoding.is_plain())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_an_id_says_the_encoding_and_the_number() {
        let sealed = ForeignEncoding { compression: Compression::Zstd, cipher: Some(ForeignCipher::Aes256Gcm) };
        let other = ForeignEncoding { compression: Compression::Lz4, cipher: Some(ForeignCipher::ChaCha20Poly1305) };
        let golden = [
            (ForeignEncoding::default(), 0x7FFF_0000_0000_0007),
            (sealed, 0x7FFF_6000_0000_0007),
            (other, 0x7FFF_9000_0000_0007),
        ];
        for (encoding, id) in golden {
            assert_eq!((encoding.id(7), SliceId(id).foreign()), (Some(SliceId(id)), Some((encoding, 7))));
        }
        assert_eq!(
            (sealed.id(1 << FOREIGN_NUMBER_BITS), SliceId(7).foreign(), SliceId(0x7FFF_3000_0000_0007).foreign()),
            (None, None, None)
        );
    }
}
