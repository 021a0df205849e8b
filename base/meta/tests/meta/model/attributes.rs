//! The model's extended attributes and ACLs, and its immutable and append-only flags. It has no modes: `xattrs.rs` tests how they follow ACLs.

use super::*;
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY, DEFAULT_ACL};

#[derive(Clone, Debug, Default)]
pub(super) struct Attributes {
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    flags: InodeFlags,
}

impl Model {
    pub(super) fn set_xattr(&mut self, ino: Ino, name: &[u8], value: Option<&Vec<u8>>, mode: XattrMode) -> Verdict {
        if matches!(self.nodes.get(&ino).ok_or(ErrorKind::Stale)?, Node::Other(_)) && name.starts_with(b"user.") {
            return Err(ErrorKind::NotPermitted);
        }
        let is_acl = name == ACCESS_ACL || name == DEFAULT_ACL;
        if is_acl && self.is_symlink(ino) {
            return Err(ErrorKind::Unsupported);
        }
        if name == DEFAULT_ACL && value.is_some() && !self.is_directory(ino) {
            return Err(ErrorKind::NotDirectory);
        }
        let xattrs = &mut self.attributes.entry(ino).or_default().xattrs;
        match (xattrs.contains_key(name), if is_acl { XattrMode::Set } else { mode }, value) {
            (false, _, None) if is_acl => None,
            (true, XattrMode::Create, _) => return Err(ErrorKind::Exists),
            (false, XattrMode::Replace, _) | (false, _, None) => return Err(ErrorKind::NoXattr),
            (_, _, Some(value)) => xattrs.insert(name.to_vec(), value.clone()),
            (_, _, None) => xattrs.remove(name),
        };
        Ok(())
    }

    fn is_symlink(&self, ino: Ino) -> bool {
        matches!(self.nodes.get(&ino), Some(Node::Other(NodeKind::Symlink)))
    }

    /// Gives the inode that an operation has made, if any, the default ACL of its directory. `known` has the inodes from before.
    pub(super) fn inherit(&mut self, op: &Op, known: &BTreeSet<Ino>) {
        let (Op::Make { parent, .. } | Op::MakeAs { parent, .. } | Op::MakeUnnamed { parent, .. } | Op::Rename { parent, .. }) =
            op
        else {
            return;
        };
        let made = self.nodes.keys().copied().find(|ino| !known.contains(ino) && !self.is_symlink(*ino));
        let default = self.attributes.get(parent).and_then(|of| of.xattrs.get(DEFAULT_ACL)).cloned();
        let (Some(made), Some(default)) = (made, default) else { return };
        let names: &[&[u8]] = if self.is_directory(made) { &[ACCESS_ACL, DEFAULT_ACL] } else { &[ACCESS_ACL] };
        self.attributes.entry(made).or_default().xattrs.extend(names.iter().map(|name| (name.to_vec(), default.clone())));
    }

    pub(super) fn set_flags(&mut self, ino: Ino, flags: InodeFlags) -> Verdict {
        if matches!(self.nodes.get(&ino).ok_or(ErrorKind::Stale)?, Node::Other(_)) {
            return Err(ErrorKind::InvalidArgument);
        }
        self.attributes.entry(ino).or_default().flags = flags;
        Ok(())
    }

    fn length(&self, ino: Ino) -> u64 {
        if let Some(Node::File(length, _)) = self.nodes.get(&ino) { *length } else { 0 }
    }

    /// The inode whose content or owner an operation changes, and whether it only adds bytes at the end.
    fn changed_by(&self, op: &Op) -> Option<(Ino, bool)> {
        let is_beyond = |ino: &Ino, chunk: u32, at: u32| u64::from(chunk) * CHUNK_SIZE + u64::from(at) >= self.length(*ino);
        Some(match op {
            Op::SetAttr { ino, .. } | Op::Truncate { ino, .. } | Op::Punch { ino, .. } => (*ino, false),
            Op::Extend { ino, size } if *size > self.length(*ino) => (*ino, true),
            Op::CommitSlices { ino, slices, .. } | Op::CommitStaged { ino, slices, .. } => {
                (*ino, slices.iter().all(|slice| is_beyond(ino, slice.chunk, slice.position)))
            }
            Op::AppendSlices { ino, .. } => (*ino, true),
            // A random append has three new bytes.
            Op::CommitAppend { ino, slice, .. } => (*ino, is_beyond(ino, slice.chunk, slice.position + slice.size - 3)),
            Op::ShareSlices { ino, ranges, .. } => (*ino, ranges.iter().all(|it| is_beyond(ino, it.chunk, it.range.position))),
            _ => return None,
        })
    }

    /// Whether a flag forbids the operation. It may have other reasons to fail too.
    pub(super) fn forbids(&self, op: &Op) -> bool {
        let has = |ino: &Ino, flags| self.attributes.get(ino).is_some_and(|of| of.flags.has_any(flags));
        let (is_immutable, is_protected) =
            (|ino: &Ino| has(ino, InodeFlags::IMMUTABLE), |ino: &Ino| has(ino, InodeFlags::PROTECTIONS));
        let is_fixed = |parent: &Ino, name: &Vec<u8>| {
            self.names(*parent)
                .ok()
                .and_then(|names| names.get(name))
                .is_some_and(|ino| is_protected(parent) || is_protected(ino))
        };
        match op {
            Op::Make { parent, .. } | Op::MakeAs { parent, .. } | Op::MakeUnnamed { parent, .. } => is_immutable(parent),
            Op::Unlink { parent, name } | Op::Rmdir { parent, name } => is_immutable(parent) || is_fixed(parent, name),
            Op::Rename { parent, name, new_parent, new_name, .. } => {
                is_immutable(parent) || is_immutable(new_parent) || is_fixed(parent, name) || is_fixed(new_parent, new_name)
            }
            Op::Link { ino, new_parent, .. } => is_protected(ino) || is_immutable(new_parent),
            Op::SetXattr { ino, .. } => is_protected(ino),
            op => self.changed_by(op).is_some_and(|(ino, adds)| if adds { is_immutable(&ino) } else { is_protected(&ino) }),
        }
    }

    /// The inode that loses its capabilities if the operation succeeds.
    pub(super) fn loses_capability(&self, op: &Op) -> Option<Ino> {
        self.changed_by(op).map(|(ino, _)| ino).filter(|ino| self.nodes.contains_key(ino) && !self.is_directory(*ino))
    }

    pub(super) fn clear_capability(&mut self, ino: Ino) {
        self.attributes.entry(ino).or_default().xattrs.remove(CAPABILITY);
    }

    pub(super) fn compare_attributes(&self, h: &History<Memory>, ino: Ino) {
        let Attributes { mut xattrs, flags } = self.attributes.get(&ino).cloned().unwrap_or_default();
        if let Some(acl) = xattrs.get_mut(ACCESS_ACL) {
            *acl = Acl::parse(acl).unwrap().with_mode(h.attr(ino).mode).to_bytes();
        }
        let summary = xattrs.keys().fold(flags, |all, name| all.with(InodeFlags::of_xattr(name)));
        assert_eq!(h.attr(ino).flags.0 & InodeFlags::PROTECTIONS.with(InodeFlags::XATTRS).0, summary.0, "flags of {ino}");
        assert_eq!(h.xattrs(ino), xattrs.into_iter().collect::<Vec<_>>(), "attributes of {ino}");
    }
}
