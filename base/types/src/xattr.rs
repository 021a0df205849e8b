//! Extended attributes: their namespaces and their limits (decision 0111).

use crate::{ErrorKind, InodeFlags};
use serde::{Deserialize, Serialize};

/// The version that introduced extended attributes, the flags that protect an inode, and birth times.
pub const XATTRS_SINCE: u32 = 2;
/// Longest name in bytes, inclusive, with its namespace. It is Linux's limit.
pub const MAX_XATTR_NAME: usize = 255;
/// Longest value in bytes, inclusive. It is Linux's limit.
pub const MAX_XATTR_VALUE: usize = 64 << 10;
/// Most extended attributes of one inode, inclusive. So many names always fit into the 64 KiB that listxattr(2) can return.
pub const MAX_XATTRS: usize = 256;
/// Most bytes of all names and values of one inode, inclusive.
pub const MAX_XATTR_BYTES: usize = 256 << 10;
const _: () = assert!(MAX_XATTRS * (MAX_XATTR_NAME + 1) <= 64 << 10, "every list of names can be returned");

/// The name of the ACL that decides who may use an inode.
pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The name of the ACL that new inodes in a directory inherit.
pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
/// The name of a program's file capabilities.
pub const CAPABILITY: &[u8] = b"security.capability";
/// The name of an imported file's reference to its object (decision 0138). It is in no [`Namespace`], so no program can read, set or copy it.
pub const IMPORT_XATTR: &[u8] = b"farshore.import";

/// An extended attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Xattr {
    /// With its namespace, such as `user.`.
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}

/// setxattr's flags. The order of the variants is part of the persisted and wire formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum XattrMode {
    /// Creates the attribute, or replaces its value.
    Set,
    /// Fails with [`ErrorKind::Exists`] if the inode has the attribute.
    Create,
    /// Fails with [`ErrorKind::NoXattr`] unless the inode has the attribute.
    Replace,
}

/// The namespace of a name, which decides who may read and change the attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespace {
    User,
    Trusted,
    Security,
    /// The two ACLs, which are the only names in `system.`.
    Acl,
}

impl Namespace {
    /// Checks a name. As on ext4, a name in an unknown namespace is [`ErrorKind::Unsupported`].
    pub fn of(name: &[u8]) -> Result<Namespace, ErrorKind> {
        if name.len() > MAX_XATTR_NAME {
            return Err(ErrorKind::NameTooLong);
        }
        if name == ACCESS_ACL || name == DEFAULT_ACL {
            return Ok(Namespace::Acl);
        }
        let known = [("user.", Namespace::User), ("trusted.", Namespace::Trusted), ("security.", Namespace::Security)];
        let found = known.into_iter().find(|(prefix, _)| name.starts_with(prefix.as_bytes()));
        let (prefix, namespace) = found.ok_or(ErrorKind::Unsupported)?;
        if name.len() == prefix.len() || name.contains(&0) { Err(ErrorKind::InvalidArgument) } else { Ok(namespace) }
    }
}

impl InodeFlags {
    /// The flag without which an inode certainly has no extended attribute of this name.
    pub fn of_xattr(name: &[u8]) -> InodeFlags {
        match name {
            ACCESS_ACL => InodeFlags::ACCESS_ACL,
            DEFAULT_ACL => InodeFlags::DEFAULT_ACL,
            CAPABILITY => InodeFlags::CAPABILITY,
            IMPORT_XATTR => InodeFlags::IMPORTED,
            _ => InodeFlags::OTHER_XATTRS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_a_known_namespace_and_linuxs_length() {
        let long = |length: usize| format!("user.{}", "n".repeat(length - 5));
        for (name, expected) in [
            ("trusted.overlay.opaque", Ok(Namespace::Trusted)),
            ("security.capability", Ok(Namespace::Security)),
            ("system.posix_acl_default", Ok(Namespace::Acl)),
            (long(MAX_XATTR_NAME).as_str(), Ok(Namespace::User)),
            (long(MAX_XATTR_NAME + 1).as_str(), Err(ErrorKind::NameTooLong)),
            ("system.nfs4_acl", Err(ErrorKind::Unsupported)),
            ("", Err(ErrorKind::Unsupported)),
            ("user.", Err(ErrorKind::InvalidArgument)),
            ("user.a\0b", Err(ErrorKind::InvalidArgument)),
        ] {
            assert_eq!(Namespace::of(name.as_bytes()), expected, "{name}");
        }
    }
}
