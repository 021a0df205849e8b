//! The attributes that a copy gets, and the order in which it gets them, so that nobody gains access on the way (law 36).
//!
//! The group's bits of an inode with an ACL are the ACL's mask, and may allow too much without it. So only the owner has access while the
//! ACL changes, and that stays so if the new one cannot be set.

pub use crate::volume::OWNER_BITS;
use crate::volume::SetAttr;
use crate::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::xattr::{ACCESS_ACL, CAPABILITY};
use farshore_types::{Attr, SET_GID, Xattr, XattrMode};

/// The bits of a mode for the group and for others.
pub const SHARED_BITS: u16 = 0o077;
const SET_ID: u16 = 0o6000;
/// The owner needs this bit to set an attribute in `user.`.
const OWNER_WRITES: u16 = 0o200;

#[derive(Clone, Debug, Default)]
pub struct Attributes {
    /// The mode, the owner, the group and the times.
    pub change: SetAttr,
    pub xattrs: Vec<Xattr>,
    /// Which of its other extended attributes the inode loses.
    pub replaces: Option<fn(&[u8]) -> bool>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Change(SetAttr),
    Remove(Vec<u8>),
    /// The only step after whose failure the others go on, so that a target without extended attributes gets the rest.
    Set(Xattr),
}

impl Attributes {
    /// The mode of a copy that does not have its ACL yet.
    pub fn closed_mode(&self) -> Option<u16> {
        let has_acl = self.xattrs.iter().any(|xattr| xattr.name == ACCESS_ACL);
        self.change.mode.map(|mode| if has_acl { mode & !SHARED_BITS } else { mode })
    }

    /// The attributes of a copy that is still being filled, and has the `present` mode. It has no ACL, and a directory still passes its
    /// group on.
    pub fn unfinished(&self, is_directory: bool, present: u16) -> Attributes {
        let bits = if is_directory { OWNER_BITS | present & SET_GID } else { 0 };
        let change = SetAttr { mode: self.closed_mode().map(|mode| mode | bits), ..SetAttr::default() };
        Attributes { change, xattrs: Vec::new(), replaces: self.replaces }
    }

    /// The steps for an inode that has this mode, owner, group and these extended attributes.
    pub fn steps(&self, mode: u16, (uid, gid): (u32, u32), present: &[Xattr]) -> Vec<Step> {
        let (uid, gid) = (self.change.uid.filter(|new| *new != uid), self.change.gid.filter(|new| *new != gid));
        // A change of the owner clears capabilities and set-id bits, so it comes first.
        let stays = |xattr: &Xattr| present.contains(xattr) && (xattr.name != CAPABILITY || uid.or(gid).is_none());
        let is_replaced =
            |name: &[u8]| self.replaces.is_some_and(|it| it(name)) && self.xattrs.iter().all(|new| new.name != name);
        let removed: Vec<Vec<u8>> = present.iter().map(|old| old.name.clone()).filter(|name| is_replaced(name)).collect();
        let (acl, others): (Vec<Xattr>, Vec<Xattr>) =
            self.xattrs.iter().filter(|new| !stays(new)).cloned().partition(|new| new.name == ACCESS_ACL);
        if removed.is_empty() && acl.is_empty() && others.is_empty() {
            let change = SetAttr { mode: self.change.mode.filter(|new| *new != mode), uid, gid, ..self.change };
            // A write or a change of the owner may have cleared these bits since `mode` was read.
            let mode = change.mode.or(self.change.mode.filter(|mode| mode & SET_ID != 0));
            return Vec::from_iter((change != SetAttr::default()).then_some(Step::Change(SetAttr { mode, ..change })));
        }
        let shut = if acl.is_empty() && removed.iter().all(|name| name != ACCESS_ACL) { 0 } else { SHARED_BITS };
        let first = SetAttr { mode: self.change.mode.map(|mode| mode & !shut | OWNER_WRITES), uid, gid, ..SetAttr::default() };
        // Setting an ACL also sets the permission bits.
        let mode = if acl.is_empty() { self.change.mode } else { self.closed_mode() };
        let last = SetAttr { mode, uid: None, gid: None, ..self.change };
        let steps = [Step::Change(first)].into_iter().chain(removed.into_iter().map(Step::Remove));
        let steps = steps.chain(others.into_iter().map(Step::Set)).chain([Step::Change(last)]);
        steps.chain(acl.into_iter().map(Step::Set)).filter(|step| *step != Step::Change(SetAttr::default())).collect()
    }

    /// Gives them to an inode of a volume.
    #[boxed]
    pub async fn give_to(&self, volume: &Volume, attr: &Attr) -> Result<(), FsError> {
        self.offer_to(volume, attr).await?
    }

    /// As [`Attributes::give_to`]. The inner error is that of a [`Step::Set`].
    #[boxed]
    pub async fn offer_to(&self, volume: &Volume, attr: &Attr) -> Result<Result<(), FsError>, FsError> {
        let (ino, mut outcome) = (attr.ino, Ok(()));
        for step in self.steps(attr.mode, (attr.uid, attr.gid), &volume.xattrs(attr).await?) {
            match step {
                Step::Change(change) => volume.setattr(ino, change).await.map(drop)?,
                Step::Remove(name) => volume.remove_xattr(ino, &name).await.map(drop)?,
                Step::Set(new) => match volume.set_xattr(ino, &new.name, &new.value, XattrMode::Set).await {
                    Err(error) if error.is_general() => return Err(error),
                    set => outcome = outcome.and(set.map(drop)),
                },
            }
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_36_only_the_owner_has_access_while_an_acl_changes() {
        let xattr = |name: &[u8]| Xattr { name: name.to_vec(), value: vec![1] };
        let mode = |mode| SetAttr { mode: Some(mode), ..SetAttr::default() };
        let (acl, note) = (xattr(ACCESS_ACL), xattr(b"user.note"));
        let bare = Attributes { change: mode(0o440), xattrs: vec![], replaces: Some(|name| name == ACCESS_ACL) };
        let full = Attributes { xattrs: vec![acl.clone(), note.clone()], ..bare.clone() };
        let set = [Step::Change(mode(0o600)), Step::Set(note), Step::Change(mode(0o400)), Step::Set(acl)];
        assert_eq!(full.steps(0o644, (0, 0), &[]), set);
        let removed = [Step::Change(mode(0o600)), Step::Remove(ACCESS_ACL.to_vec()), Step::Change(mode(0o440))];
        assert_eq!(bare.steps(0o440, (0, 0), &full.xattrs), removed);
        assert_eq!(full.steps(0o440, (0, 0), &full.xattrs), []);
    }
}
