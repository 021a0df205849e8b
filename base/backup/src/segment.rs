//! The bytes of a segment of the log: magic and version (8), the index before its first entry (8), the chain there (32), each entry's
//! length (4) and canonical bytes, and the chain after the last entry (32). Numbers are big-endian. The chains are its checksum, and tie
//! it to one history.

use bytes::{Buf, Bytes};
use farshore_changelog::extend;
use farshore_types::{Chain, LogIndex};

const MAGIC: &[u8; 8] = b"FARBLOG1";

/// Consecutive entries.
#[derive(Debug, PartialEq, Eq)]
pub struct Entries {
    /// The index before the first entry, and the chain there.
    pub after: (LogIndex, Chain),
    pub canonical: Vec<Bytes>,
}

impl Entries {
    /// Each entry with its index and the chain before it.
    pub fn indexed(&self) -> impl Iterator<Item = ((LogIndex, Chain), &Bytes)> {
        self.canonical.iter().scan(self.after, |at, entry| {
            let (index, before) = (at.0.next(), at.1);
            *at = (index, extend(&before, index, entry));
            Some(((index, before), entry))
        })
    }

    fn last_chain(&self) -> Chain {
        self.indexed().last().map_or(self.after.1, |((index, before), entry)| extend(&before, index, entry))
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = [&MAGIC[..], &self.after.0.0.to_be_bytes(), &self.after.1.0].concat();
        for entry in &self.canonical {
            bytes.extend((entry.len() as u32).to_be_bytes());
            bytes.extend_from_slice(entry);
        }
        bytes.extend(self.last_chain().0);
        bytes.into()
    }

    /// `None` if the bytes are damaged, or of another version.
    pub fn decode(mut bytes: Bytes) -> Option<Entries> {
        let take = |bytes: &mut Bytes, length: usize| (length <= bytes.len()).then(|| bytes.split_to(length));
        let chain = |bytes: Bytes| bytes[..].try_into().ok().map(Chain);
        let last = chain(bytes.split_off(bytes.len().checked_sub(size_of::<Chain>())?))?;
        take(&mut bytes, MAGIC.len()).filter(|magic| magic[..] == *MAGIC)?;
        let index = LogIndex(bytes.try_get_i64().ok()?.try_into().ok()?);
        let mut entries = Entries { after: (index, chain(take(&mut bytes, size_of::<Chain>())?)?), canonical: vec![] };
        while !bytes.is_empty() {
            let length = bytes.try_get_u32().ok()?;
            entries.canonical.push(take(&mut bytes, length as usize)?);
        }
        (entries.last_chain() == last).then_some(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_segment_has_golden_bytes_and_no_other_bytes_pass() {
        let entries = Entries { after: (LogIndex(258), Chain([7; 32])), canonical: vec!["ab".into(), "c".into()] };
        let bytes = entries.encode();
        assert_eq!(bytes[..59], [&b"FARBLOG1\0\0\0\0\0\0\x01\x02"[..], &[7; 32], b"\0\0\0\x02ab\0\0\0\x01c"].concat());
        assert_eq!(bytes[59..], extend(&extend(&Chain([7; 32]), LogIndex(259), b"ab"), LogIndex(260), b"c").0);
        assert_eq!(Entries::decode(bytes.clone()), Some(entries));
        assert_eq!(farshore_mutate::each(&bytes, |other| Entries::decode(other.to_vec().into()).is_some()), 0);
    }
}
