//! On whose behalf a request acts: whose permissions are checked, who owns what it makes, and how open that is (law 36).
//!
//! The checks follow the rules of Linux. Like those of a mount they run in the client, on attributes that may be a second old.

use crate::names::{self, DIRECTORY_MODE};
use farshore_client::fs::{Caller, Cause};
use farshore_client::internal::Use;
use farshore_client::internal::process_owner;
use farshore_client::{FsError, FsErrorKind, Volume};
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, NewNode, NodeKind, SET_GID};
use farshore_wire::token::GatewayUser;

pub(crate) const OWNER_BITS: u16 = 0o700;
/// How often a directory is looked for again because another client has made and removed it meanwhile.
const ATTEMPTS_MAX: u32 = 16;

/// The default one passes every check, has no umask, and makes files for the user of this process.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    caller: Option<Caller>,
    umask: u16,
    /// Whether the request has asked that only the owner may use what it writes.
    pub(crate) is_private: bool,
}

impl Actor {
    pub(crate) fn of(user: Option<&GatewayUser>) -> Actor {
        let caller = user.map(|user| Caller::new(user.uid, user.gid).with_groups(user.groups.iter().copied()));
        Actor { caller, ..Actor::default() }
    }

    pub fn with_umask(&self, umask: u16) -> Actor {
        Actor { umask, ..self.clone() }
    }

    pub fn with_privacy(&self, is_private: bool) -> Actor {
        Actor { is_private, ..self.clone() }
    }

    /// Whether a check can fail.
    pub fn is_checked(&self) -> bool {
        self.checked().is_some()
    }

    fn checked(&self) -> Option<&Caller> {
        self.caller.as_ref().filter(|caller| caller.uid() != 0)
    }

    /// The owner and the group of what it makes.
    pub fn owner(&self) -> (u32, u32) {
        self.caller.as_ref().map_or_else(process_owner, |caller| (caller.uid(), caller.gid()))
    }

    pub fn acts_as_owner(&self, attr: &Attr) -> bool {
        self.checked().is_none_or(|caller| caller.uid() == attr.uid)
    }

    /// Fails with [`FsErrorKind::Forbidden`] unless the inode may be used in this way.
    pub async fn check(&self, volume: &Volume, attr: &Attr, what: Use<'_>) -> Result<(), FsError> {
        let Some(caller) = self.checked() else { return Ok(()) };
        Box::pin(caller.check_use(volume, attr, what)).await.map_err(|cause| match cause {
            Cause::Volume(error) => error,
            refusal => FsError::new(FsErrorKind::Forbidden, format!("user {}: {refusal}", caller.uid())),
        })
    }

    /// As [`Actor::check`], for an inode whose attributes are not at hand.
    pub async fn check_at(&self, volume: &Volume, ino: Ino, what: Use<'_>) -> Result<(), FsError> {
        if self.is_checked() { self.check(volume, &volume.getattr(ino).await?, what).await } else { Ok(()) }
    }

    /// Whether the inode's content may be shown, and with it the extended attributes that describe that content.
    pub async fn may_read(&self, volume: &Volume, attr: &Attr) -> Result<bool, FsError> {
        match self.check(volume, attr, Use::Read).await {
            Err(error) if error.kind == FsErrorKind::Forbidden => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// For a request that changes who may use an inode.
    pub fn check_owner(&self, attr: &Attr) -> Result<(), FsError> {
        let refusal = || FsError::new(FsErrorKind::Forbidden, "only the owner may change who may use a file");
        self.acts_as_owner(attr).then_some(()).ok_or_else(refusal)
    }

    /// What replaces `old` gets its owner. So the permission to remove it is not enough: others would take the content for that owner's.
    #[boxed]
    pub async fn check_replace(&self, volume: &Volume, parent: Ino, old: &Attr) -> Result<(), FsError> {
        self.check_at(volume, parent, Use::Remove(old)).await?;
        self.check(volume, old, Use::Write).await?;
        if self.is_private { self.check_owner(old) } else { Ok(()) }
    }

    /// As [`names::directories`]. All of them, and `top`, must allow a search.
    pub async fn directories(&self, volume: &Volume, top: Ino, path: &[impl AsRef<[u8]>]) -> Result<Vec<Attr>, FsError> {
        let found = names::directories(volume, top, path).await?;
        self.check_at(volume, top, Use::Search).await?;
        for directory in &found {
            self.check(volume, directory, Use::Search).await?;
        }
        Ok(found)
    }

    /// The directory at the end of these names, in which a name may then be looked up.
    pub async fn directory(&self, volume: &Volume, top: Ino, path: &[impl AsRef<[u8]>]) -> Result<Option<Ino>, FsError> {
        Ok(names::last_of(top, &self.directories(volume, top, path).await?, path.len()))
    }

    /// Makes a directory for the entries of `sources`. Fails with [`ErrorKind::Exists`] if the name is taken.
    #[boxed]
    pub async fn make_directory(&self, volume: &Volume, parent: Ino, name: &[u8], sources: &[&Attr]) -> Result<Attr, FsError> {
        let (mode, (uid, gid)) = (self.new_mode(volume, parent, DIRECTORY_MODE, sources).await?, self.owner());
        volume.make(parent, name, NewNode::Directory, mode, uid, gid).await
    }

    /// Finds a directory or makes it for `sources`, and says whether it has made it. Fails with [`ErrorKind::NotDirectory`] if something
    /// else has the name.
    #[boxed]
    pub async fn ensure_directory(
        &self,
        volume: &Volume,
        parent: Ino,
        name: &[u8],
        sources: &[&Attr],
    ) -> Result<(Attr, bool), FsError> {
        self.check_at(volume, parent, Use::Search).await?;
        for _ in 0..ATTEMPTS_MAX {
            match names::entry(volume, parent, name).await? {
                Some(attr) if attr.kind == NodeKind::Directory => return Ok((attr, false)),
                Some(_) => return Err(FsError::refused(ErrorKind::NotDirectory, "find a directory")),
                None => match self.make_directory(volume, parent, name, sources).await {
                    Err(error) if error.is(ErrorKind::Exists) => {}
                    made => return made.map(|attr| (attr, true)),
                },
            }
        }
        Err(FsError::refused(ErrorKind::Busy, "make a directory whose name others keep changing"))
    }

    /// Checks that `directory` takes a new inode, and returns its mode. That allows its group and others no more than `mode`, the request,
    /// the umask and each of its sources do. As in Linux, a default ACL takes the place of the umask.
    pub(crate) async fn new_mode(
        &self,
        volume: &Volume,
        directory: Ino,
        mut mode: u16,
        sources: &[&Attr],
    ) -> Result<u16, FsError> {
        self.check_at(volume, directory, Use::Create).await?;
        if self.is_private {
            return Ok(mode & OWNER_BITS);
        }
        if sources.is_empty() && mode & self.umask == 0 {
            return Ok(mode);
        }
        let directory = volume.getattr(directory).await?;
        let gid = if directory.mode & SET_GID == 0 { self.owner().1 } else { directory.gid };
        for source in sources {
            let allowed = source.mode_without_acl();
            let of_group = if source.gid == gid { allowed & 0o070 } else { (allowed & 0o007) << 3 };
            mode &= OWNER_BITS | of_group | allowed & 0o007;
        }
        Ok(if directory.flags.has_any(InodeFlags::DEFAULT_ACL) { mode } else { mode & !self.umask })
    }
}
