//! Reads the rows of extended attributes. Each attribute has a row, and the inode's flags say which kinds of them it has.
//!
//! A change of the mode does not rewrite the access ACL. Instead every reader takes the three entries that a mode shows from the mode, so the
//! two cannot differ.

use crate::inode::Inode;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::packed::Unpack;
use crate::row::{Value, decode};
use crate::txn::SharedRead;
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Acl, Ino, InodeFlags, Xattr};

/// The row of an attribute: its value as it is.
pub(crate) struct XattrRow(pub Vec<u8>);

impl Value for XattrRow {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.0);
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<XattrRow> {
        (low_bits == 0).then(|| XattrRow(from.rest().to_vec()))
    }
}

/// Parses the value in the row of an ACL.
pub(crate) fn stored_acl(key: &[u8], value: &[u8]) -> Result<Acl, StorageError> {
    Acl::parse(value).ok_or_else(|| StorageError::damaged(Space::Shared, key, "the value is no ACL"))
}

/// All extended attributes of an inode, in byte order of names.
pub(crate) fn all(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<Vec<Xattr>, StorageError> {
    let (prefix, mut xattrs) = (key::xattrs(ino), Vec::new());
    if !inode.flags.has_any(InodeFlags::XATTRS) {
        return Ok(xattrs);
    }
    for row in shared.rows(&prefix, &prefix.end())? {
        let (key, bytes) = row?;
        let (name, XattrRow(value)) = (&key[prefix.len()..], decode::<XattrRow>(key, bytes)?);
        let value = if name == ACCESS_ACL { stored_acl(key, &value)?.with_mode(inode.mode).to_bytes() } else { value };
        xattrs.push(Xattr { name: name.to_vec(), value });
    }
    Ok(xattrs)
}
