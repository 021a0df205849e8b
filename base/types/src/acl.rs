//! POSIX access control lists, in the form in which Linux passes them as extended attributes: a version of 4 bytes, and then for each entry
//! a tag (2 bytes), permissions (2) and an id (4), all little-endian.

use crate::Attr;

/// Longest ACL in bytes, inclusive: 511 entries. The kernel reads an ACL of a FUSE file system into one page.
pub const MAX_ACL_BYTES: usize = 4096;

const HEADER: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
/// The id of an entry that names nobody.
const NO_ID: u32 = u32::MAX;
const ALL_PERMISSIONS: u16 = 0o7;

/// Whom an entry is for. Entries are in the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AclTag {
    Owner,
    User(u32),
    OwningGroup,
    Group(u32),
    /// The most that named users and all groups get.
    Mask,
    Other,
}

impl AclTag {
    fn of(number: u16, id: u32) -> Option<AclTag> {
        match number {
            0x01 => Some(AclTag::Owner),
            0x02 if id != NO_ID => Some(AclTag::User(id)),
            0x04 => Some(AclTag::OwningGroup),
            0x08 if id != NO_ID => Some(AclTag::Group(id)),
            0x10 => Some(AclTag::Mask),
            0x20 => Some(AclTag::Other),
            _ => None,
        }
    }

    fn number_and_id(self) -> (u16, u32) {
        match self {
            AclTag::Owner => (0x01, NO_ID),
            AclTag::User(id) => (0x02, id),
            AclTag::OwningGroup => (0x04, NO_ID),
            AclTag::Group(id) => (0x08, id),
            AclTag::Mask => (0x10, NO_ID),
            AclTag::Other => (0x20, NO_ID),
        }
    }
}

/// A valid ACL. Each entry has the permissions to read (4), write (2) and execute (1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl(Vec<(AclTag, u16)>);

impl Acl {
    /// Sorts the entries. `None` if a tag is repeated, if the owner, the owning group or the others have no entry, or if somebody is named
    /// and there is no mask.
    pub fn new(entries: impl IntoIterator<Item = (AclTag, u16)>) -> Option<Acl> {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort_unstable();
        let acl = Acl(entries);
        let is_valid = acl.0.windows(2).all(|pair| pair[0].0 != pair[1].0)
            && acl.0.iter().all(|(_, permissions)| *permissions <= ALL_PERMISSIONS)
            && [AclTag::Owner, AclTag::OwningGroup, AclTag::Other].into_iter().all(|tag| acl.get(tag).is_some())
            && (acl.is_minimal() || acl.get(AclTag::Mask).is_some());
        is_valid.then_some(acl)
    }

    /// Reads the value of an extended attribute; `None` if it is no valid ACL.
    pub fn parse(value: &[u8]) -> Option<Acl> {
        let (entries, []) = value.strip_prefix(&HEADER)?.as_chunks::<ENTRY_BYTES>() else { return None };
        let entry = |&[tag_low, tag_high, low, high, id @ ..]: &[u8; ENTRY_BYTES]| {
            Some((AclTag::of(u16::from_le_bytes([tag_low, tag_high]), u32::from_le_bytes(id))?, u16::from_le_bytes([low, high])))
        };
        Acl::new(entries.iter().map(entry).collect::<Option<Vec<_>>>()?)
    }

    /// The value of the extended attribute.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        for (tag, permissions) in &self.0 {
            let (number, id) = tag.number_and_id();
            bytes.extend(number.to_le_bytes().into_iter().chain(permissions.to_le_bytes()).chain(id.to_le_bytes()));
        }
        bytes
    }

    /// Its entries, in order.
    pub fn entries(&self) -> &[(AclTag, u16)] {
        &self.0
    }

    /// The permissions in the entry with this tag, before the mask.
    pub fn get(&self, tag: AclTag) -> Option<u16> {
        self.0.iter().find(|(of, _)| *of == tag).map(|(_, permissions)| *permissions)
    }

    /// Whether it says no more than a mode does.
    pub fn is_minimal(&self) -> bool {
        self.0.len() == 3
    }

    /// The entries that a mode shows, each with the position of its bits.
    fn classes(&self) -> [(AclTag, u16); 3] {
        [(AclTag::Owner, 6), (if self.is_minimal() { AclTag::OwningGroup } else { AclTag::Mask }, 3), (AclTag::Other, 0)]
    }

    /// `mode` with the permission bits that correspond to this ACL.
    pub fn over_mode(&self, mode: u16) -> u16 {
        self.classes().into_iter().fold(mode & !0o777, |mode, (tag, shift)| mode | (self.get(tag).unwrap_or(0) << shift))
    }

    /// The ACL after a chmod(2) to this mode.
    #[must_use]
    pub fn with_mode(mut self, mode: u16) -> Acl {
        let classes = self.classes();
        for (tag, permissions) in &mut self.0 {
            if let Some((_, shift)) = classes.iter().find(|(of, _)| *of == *tag) {
                *permissions = (mode >> shift) & ALL_PERMISSIONS;
            }
        }
        self
    }

    /// Whether a user has all the `wanted` permissions on an inode with this ACL. One entry must give them all.
    pub fn allows(&self, wanted: u16, attr: &Attr, uid: u32, is_member: impl Fn(u32) -> bool) -> bool {
        let mask = self.get(AclTag::Mask).unwrap_or(ALL_PERMISSIONS);
        let suffice = |permissions: u16| permissions & wanted == wanted;
        if uid == attr.uid {
            return self.get(AclTag::Owner).is_some_and(suffice);
        }
        if let Some(permissions) = self.get(AclTag::User(uid)) {
            return suffice(permissions & mask);
        }
        let of_groups = self.0.iter().filter(|(tag, _)| match *tag {
            AclTag::OwningGroup => is_member(attr.gid),
            AclTag::Group(gid) => is_member(gid),
            _ => false,
        });
        let best = of_groups.map(|(_, permissions)| suffice(permissions & mask)).max();
        best.unwrap_or_else(|| self.get(AclTag::Other).is_some_and(suffice))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::AclTag::*;
    use super::*;
    use crate::{Ino, NodeKind};

    fn sample() -> Acl {
        Acl::new([(Other, 1), (Owner, 6), (User(7), 7), (OwningGroup, 4), (Group(9), 2), (Mask, 6)]).unwrap()
    }

    #[test]
    fn law_26_an_acl_has_linuxs_bytes_and_an_invalid_one_is_refused() {
        let hex = "0200000001000600ffffffff020007000700000004000400ffffffff080002000900000010000600ffffffff20000100ffffffff";
        let bytes = farshore_mutate::unhex(hex);
        assert_eq!((sample().to_bytes(), Acl::parse(&bytes)), (bytes.clone(), Some(sample())));
        farshore_mutate::each(&bytes, |bytes| Acl::parse(bytes).is_some());
        let base = [(Owner, 6), (OwningGroup, 4), (Other, 0)];
        assert!(Acl::new(base).unwrap().is_minimal() && Acl::new(base[1..].to_vec()).is_none());
        for wrong in [(User(7), 4), (Other, 4), (Mask, 8)] {
            assert_eq!(Acl::new(base.into_iter().chain([wrong])), None, "{wrong:?}");
        }
    }

    #[test]
    fn the_group_bits_of_the_mode_are_the_mask() {
        assert_eq!(sample().over_mode(0o2777), 0o2661);
        let changed = sample().with_mode(0o750);
        assert_eq!([Owner, User(7), OwningGroup, Mask, Other].map(|tag| changed.get(tag).unwrap()), [7, 7, 4, 5, 0]);
    }

    #[test]
    fn the_first_class_that_matches_decides() {
        let attr = Attr { uid: 1, gid: 2, ..Attr::zero(Ino(5), NodeKind::File) };
        let allowed =
            |uid, groups: &[u32]| [4, 2, 1, 6].map(|wanted| sample().allows(wanted, &attr, uid, |gid| groups.contains(&gid)));
        assert_eq!(allowed(1, &[]), [true, true, false, true]);
        assert_eq!(allowed(7, &[]), [true, true, false, true], "the mask takes the permission to execute");
        assert_eq!(allowed(8, &[2, 9]), [true, true, false, false], "no one group may read and write");
        assert_eq!(allowed(8, &[3]), [false, false, true, false]);
    }
}
