//! Where the objects of a bucket are in the volume, and how they come and go there.
//!
//! A key is a path. A key that ends in a slash is a directory. The directories above an object are made for it, with the attribute
//! [`IMPLICIT`], and go with their last object. Those that a mount or a PUT of their own has made stay, and so do those whose
//! access somebody has changed, because the next PUT would make them anew with the usual one (law 36).

use crate::conditions::Conditions;
use crate::deletion::Required;
use crate::description::{Description, Digests};
use crate::error::{OrS3, of_volume};
use crate::zones::EarlyDirectory;
use farshore_client::internal::Use;
use farshore_client::internal::paths::IMPLICIT;
use farshore_client::{FsError, Volume};
use farshore_server::names::{self, OWN_PREFIX};
use farshore_server::{Access, Actor, Draft, Expected, Reader};
use farshore_types::xattr::{ACCESS_ACL, DEFAULT_ACL};
use farshore_types::{Attr, ErrorKind, Ino, MAX_NAME, NodeKind, Xattr, XattrMode};
use s3s::{S3Result, s3_error};
use std::sync::Arc;
use std::time::Duration;

/// How often a write begins again because another client has changed its key or removed a directory above it.
const ATTEMPTS_MAX: u32 = 16;
/// A hidden name of an upload that is older was left by a gateway that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
const ABANDONED_AT_ONCE: u32 = 64;

/// A key's names.
pub(crate) struct Key<'a> {
    pub parents: Vec<&'a str>,
    pub name: &'a str,
    pub is_directory: bool,
}

impl Key<'_> {
    pub fn of(key: &str) -> Key<'_> {
        let mut parents: Vec<&str> = key.strip_suffix('/').unwrap_or(key).split('/').collect();
        Key { name: parents.pop().unwrap_or_default(), parents, is_directory: key.ends_with('/') }
    }
}

/// A bucket, for the client of one request.
#[derive(Clone)]
pub(crate) struct Bucket {
    pub volume: Arc<Volume>,
    pub actor: Actor,
    /// Whether the request has the ACL `private`, which holds for its object and not for the directories above that.
    pub is_private: bool,
    pub name: String,
    pub top: Ino,
}

fn no_such_key() -> s3s::S3Error {
    s3_error!(NoSuchKey, "there is no object with this key")
}

pub(crate) fn is_implicit(xattrs: &[Xattr]) -> bool {
    xattrs.iter().any(|xattr| xattr.name == IMPLICIT.as_bytes())
}

/// Describes who may use a directory. It is the value of [`IMPLICIT`].
fn access_of(attr: &Attr, xattrs: &[Xattr]) -> Vec<u8> {
    let acl = |name: &[u8]| xattrs.iter().find(|xattr| xattr.name == name).map_or(&[][..], |xattr| &xattr.value);
    let acls = [acl(ACCESS_ACL), acl(DEFAULT_ACL)].concat();
    let hash = if acls.is_empty() { String::new() } else { format!(":{}", &blake3::hash(&acls).to_hex()[..16]) };
    format!("{:o}:{}:{}{hash}", attr.mode, attr.uid, attr.gid).into_bytes()
}

/// Whether a directory goes with its last object. Release e34e12a9 leaves the attribute empty, which stands for the usual access.
fn may_go(attr: &Attr, xattrs: &[Xattr]) -> bool {
    let (uid, gid) = farshore_client::internal::process_owner();
    let usual = || access_of(&Attr { mode: names::DIRECTORY_MODE, uid, gid, ..attr.clone() }, &[]);
    let implicit = xattrs.iter().find(|xattr| xattr.name == IMPLICIT.as_bytes());
    implicit.is_some_and(|it| access_of(attr, xattrs) == if it.value.is_empty() { usual() } else { it.value.clone() })
}

impl Bucket {
    /// All objects belong to the volume.
    pub fn owner(volume: &Volume) -> s3s::dto::Owner {
        s3s::dto::Owner { id: Some(volume.record().name.clone()), display_name: Some(volume.record().name.clone()) }
    }

    /// Refuses a key that no file can have.
    pub fn writable<'a>(&self, key: &'a str) -> S3Result<Key<'a>> {
        let key = Key::of(key);
        for (depth, name) in key.parents.iter().chain([&key.name]).enumerate() {
            if name.len() > MAX_NAME {
                return Err(s3_error!(KeyTooLongError, "a key has at most {MAX_NAME} bytes between two slashes"));
            }
            if !names::is_public(if depth == 0 { self.top } else { Ino(0) }, name.as_bytes()) {
                return Err(s3_error!(
                    InvalidArgument,
                    "a key is a path: no name in it is empty, `.` or `..`, or one that Farshore keeps"
                ));
            }
        }
        Ok(key)
    }

    /// Who makes the request's object.
    pub fn author(&self) -> Actor {
        self.actor.with_privacy(self.is_private)
    }

    async fn parent(&self, key: &Key<'_>) -> S3Result<Ino> {
        self.actor.directory(&self.volume, self.top, &key.parents).await.or_s3()?.ok_or_else(no_such_key)
    }

    async fn readable_xattrs(&self, attr: &Attr) -> Result<Arc<[Xattr]>, FsError> {
        self.actor.check(&self.volume, attr, Use::Read).await?;
        self.volume.xattrs(attr).await
    }

    /// An MD5 tells of the content, so a user who may not read a file gets the ETag that a mount's file would have.
    pub async fn digests(&self, attr: &Attr) -> Result<Digests, FsError> {
        let is_shown = self.actor.may_read(&self.volume, attr).await?;
        Ok(Digests::of(attr, &if is_shown { self.volume.xattrs(attr).await? } else { Arc::default() }))
    }

    /// Refuses now what the publication of an object would refuse for lack of permission.
    pub async fn check_write(&self, key: &Key<'_>) -> Result<(), FsError> {
        if !self.actor.is_checked() {
            return Ok(());
        }
        let above = self.actor.directories(&self.volume, self.top, &key.parents).await?;
        let nearest = above.last().map_or(self.top, |attr| attr.ino);
        if above.len() == key.parents.len()
            && let Some(old) = names::entry(&self.volume, nearest, key.name.as_bytes()).await?
        {
            return self.author().check_replace(&self.volume, nearest, &old).await;
        }
        self.actor.check_at(&self.volume, nearest, Use::Create).await
    }

    /// The attributes of an object.
    pub async fn find(&self, key: &str) -> S3Result<(Attr, Arc<[Xattr]>)> {
        let key = Key::of(key);
        let parent = self.parent(&key).await?;
        for _ in 0..ATTEMPTS_MAX {
            let found = names::find(&self.volume, parent, key.name.as_bytes()).await.or_s3()?;
            let attr = found.filter(|attr| (attr.kind == NodeKind::Directory) == key.is_directory).ok_or_else(no_such_key)?;
            match self.readable_xattrs(&attr).await {
                // It was replaced since the lookup.
                Err(error) if error.is_missing() => {}
                Ok(xattrs) if key.is_directory && is_implicit(&xattrs) => return Err(no_such_key()),
                xattrs => return Ok((attr, xattrs.or_s3()?)),
            }
        }
        Err(contended())
    }

    /// As [`Bucket::find`], and opens the object unless it is a directory.
    pub async fn open(&self, key: &str) -> S3Result<(Attr, Arc<[Xattr]>, Option<Reader>)> {
        let names = Key::of(key);
        if names.is_directory {
            return self.find(key).await.map(|(attr, xattrs)| (Attr { size: 0, ..attr }, xattrs, None));
        }
        let reader = Reader::find(&self.volume, self.parent(&names).await?, names.name.as_bytes()).await.or_s3()?;
        let reader = reader.ok_or_else(no_such_key)?;
        Ok((reader.attr.clone(), self.readable_xattrs(&reader.attr).await.or_s3()?, Some(reader)))
    }

    /// Begins an object, whose content comes from `sources` if it is a copy. Refuses at once if the conditions do not hold now.
    pub async fn begin(&self, key: &Key<'_>, conditions: &Conditions, sources: &[&Attr]) -> S3Result<Upload> {
        let mut early = None;
        for _ in 0..ATTEMPTS_MAX {
            let above = self.actor.directories(&self.volume, self.top, &key.parents).await.or_s3()?;
            let nearest = above.last().map_or(self.top, |attr| attr.ino);
            let parent = (above.len() == key.parents.len()).then_some(nearest);
            match parent {
                Some(parent) => self.expected(parent, key.name, conditions).await.map(|_| ())?,
                None => conditions.check_write(None)?,
            }
            if self.zone_below(&above, key).await? != self.volume.zone_of(nearest) {
                let path = &key.parents[..=above.len()];
                early.get_or_insert_with(|| EarlyDirectory::new(self, path));
                self.make_directories(path).await?;
                continue;
            }
            match Draft::create_as(&self.volume, self.author(), nearest, sources).await {
                Err(error) if error.is_missing() && above.is_empty() => return Err(crate::buckets::no_such_bucket()),
                Err(error) if error.is_missing() => {}
                draft => return Ok(Upload { draft: draft.or_s3()?, parent, early }),
            }
        }
        Err(contended())
    }

    /// What the name must still have when a write under these conditions takes it.
    async fn expected(&self, parent: Ino, name: &str, conditions: &Conditions) -> S3Result<Expected> {
        if !conditions.bind_write() {
            return Ok(Expected::Anything);
        }
        let Some(attr) = names::entry(&self.volume, parent, name.as_bytes()).await.or_s3()? else {
            return conditions.check_write(None).map(|()| Expected::Nothing);
        };
        match self.digests(&attr).await {
            // The file is gone, so the write will begin again.
            Err(error) if error.is_missing() => {}
            digests => conditions.check_write(Some(&digests.or_s3()?.etag))?,
        }
        Ok(Expected::Version(attr))
    }

    /// Makes an upload the object of its key. Returns its attributes.
    pub async fn publish(
        &self,
        mut upload: Upload,
        key: &Key<'_>,
        about: (&Description, &Digests),
        conditions: &Conditions,
    ) -> S3Result<Attr> {
        self.try_publish(&mut upload, key, about, conditions).await
    }

    /// As [`Bucket::publish`], but it can be repeated.
    pub async fn try_publish(
        &self,
        Upload { draft, parent, early }: &mut Upload,
        key: &Key<'_>,
        (description, digests): (&Description, &Digests),
        conditions: &Conditions,
    ) -> S3Result<Attr> {
        let attr = draft.commit().await.or_s3()?;
        let described = description.xattrs();
        match draft.set_xattrs(&[&described[..], &[digests.xattr(&attr)]].concat()).await {
            // A token that only appends sets no attributes. Its object is like a file of a mount, and nothing that the client gave is lost.
            Err(error) if error.is(ErrorKind::Denied) && described.is_empty() => {}
            set => set.or_s3()?,
        }
        let named = self.give_name(draft, parent.take(), key, conditions).await;
        if named.is_err() {
            draft.retract().await;
            self.prune(&key.parents).await;
        } else if let Some(early) = early {
            early.keep();
        }
        named.map(|()| attr)
    }

    async fn give_name(&self, draft: &mut Draft, mut known: Option<Ino>, key: &Key<'_>, conditions: &Conditions) -> S3Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let parent = match known.take() {
                Some(parent) => parent,
                None => self.make_directories(&key.parents).await?,
            };
            match draft.overwrite(parent, key.name.as_bytes(), &self.expected(parent, key.name, conditions).await?).await {
                Err(error) if error.is(ErrorKind::Changed) || error.is_missing() => {}
                published => return published.or_s3(),
            }
        }
        Err(contended())
    }

    /// Never makes the bucket itself, so a PUT does not bring back one that was deleted meanwhile.
    async fn make_directories(&self, names: &[&str]) -> S3Result<Ino> {
        let is_gone = |error: &FsError| error.is_missing() && !error.is(ErrorKind::NotDirectory);
        for _ in 0..ATTEMPTS_MAX {
            let (mut here, mut made) = (self.top, Vec::new());
            let walk = async {
                for name in names {
                    let (attr, is_new) = self.actor.ensure_directory(&self.volume, here, name.as_bytes(), &[]).await?;
                    here = attr.ino;
                    made.extend(is_new.then_some(attr));
                }
                Ok(())
            };
            let walked: Result<(), FsError> = walk.await;
            for attr in &made {
                if let Ok(xattrs) = self.volume.xattrs(attr).await {
                    // Without the attribute, which some tokens may not set, the directory only stays when it is empty.
                    let _ = self.volume.set_xattr(attr.ino, IMPLICIT.as_bytes(), &access_of(attr, &xattrs), XattrMode::Set).await;
                }
            }
            match walked {
                Err(error) if is_gone(&error) && here == self.top => return Err(crate::buckets::no_such_bucket()),
                Err(error) if is_gone(&error) => {}
                walked => return walked.map(|()| here).or_s3(),
            }
        }
        Err(contended())
    }

    /// Stores an object whose key ends in a slash, and which is a copy if it has `sources`.
    pub async fn put_directory(&self, key: &Key<'_>, description: &Description, sources: &[&Attr]) -> S3Result<()> {
        let parent = self.make_directories(&key.parents).await?;
        let (attr, is_new) = self.author().ensure_directory(&self.volume, parent, key.name.as_bytes(), sources).await.or_s3()?;
        self.actor.check(&self.volume, &attr, Use::Describe).await.or_s3()?;
        if self.is_private && !is_new {
            self.actor.check_owner(&attr).or_s3()?;
            let access = Access::of(&self.volume, &attr).await.or_s3()?;
            access.for_owner_alone().give_to(&self.volume, attr.ino).await.or_s3()?;
        }
        let xattrs = [description.xattrs(), vec![Digests::of_directory().xattr(&attr)]].concat();
        let xattrs: Vec<Xattr> =
            xattrs.into_iter().map(|(name, value)| Xattr { name: name.into(), value: value.into() }).collect();
        self.volume.replace_xattrs(&attr, &xattrs, Description::owns).await.or_s3()
    }

    /// A file that is changed or replaced after it had what was `required` is judged anew.
    pub async fn delete(&self, key: &str, required: &Required) -> S3Result<()> {
        let key = Key::of(key);
        let Some(parent) = self.actor.directory(&self.volume, self.top, &key.parents).await.or_s3()? else {
            return required.check_missing();
        };
        for _ in 0..ATTEMPTS_MAX {
            let (name, found) = (key.name.as_bytes(), names::find(&self.volume, parent, key.name.as_bytes()).await.or_s3()?);
            let Some(attr) = found.filter(|attr| (attr.kind == NodeKind::Directory) == key.is_directory) else {
                return required.check_missing();
            };
            if required.binds() {
                match self.digests(&attr).await {
                    Err(error) if error.is_missing() => continue,
                    digests => required.check(&attr, &digests.or_s3()?)?,
                }
            }
            let remove = async {
                self.actor.check_at(&self.volume, parent, Use::Remove(&attr)).await?;
                match key.is_directory {
                    true => self.delete_directory(parent, &key, &attr).await,
                    false if required.binds() => self.volume.unlink_unchanged(parent, name, &attr).await,
                    false => self.volume.unlink(parent, name).await,
                }
            };
            match remove.await {
                Err(error) if error.is(ErrorKind::Changed) || error.is_missing() && required.binds() => continue,
                Err(error) if !error.is_missing() => return Err(of_volume(&error)),
                _ => self.prune(&key.parents).await,
            }
            return Ok(());
        }
        Err(contended())
    }

    /// A directory that is not empty stays for the objects below it, and goes with the last of them.
    async fn delete_directory(&self, parent: Ino, key: &Key<'_>, attr: &Attr) -> Result<(), FsError> {
        let unless_full = async || match self.remove_directory(parent, key.name, attr).await {
            Err(error) if error.is(ErrorKind::NotEmpty) => Ok(false),
            removed => removed.map(|()| true),
        };
        if unless_full().await? {
            return Ok(());
        }
        self.actor.check(&self.volume, attr, Use::Describe).await?;
        let implicit = Xattr { name: IMPLICIT.into(), value: access_of(attr, &self.volume.xattrs(attr).await?) };
        self.volume.replace_xattrs(attr, &[implicit], Description::owns).await?;
        // The deletion of its last object may have looked at it before it had that attribute.
        unless_full().await.map(drop)
    }

    /// Removes the implicit directories at the end of these names that are empty. One that stays after an error does no harm.
    pub async fn prune(&self, path: &[&str]) {
        let above = names::directories(&self.volume, self.top, path).await.unwrap_or_default();
        for (depth, attr) in above.iter().enumerate().rev() {
            let parent = depth.checked_sub(1).map_or(self.top, |up| above[up].ino);
            let may_go = self.volume.xattrs(attr).await.is_ok_and(|xattrs| may_go(attr, &xattrs));
            if !may_go || self.remove_directory(parent, path[depth], attr).await.is_err() {
                return;
            }
        }
    }

    /// Removes a directory that is empty, except for what killed gateways have left in it.
    pub async fn remove_directory(&self, parent: Ino, name: &str, attr: &Attr) -> Result<(), FsError> {
        let (volume, ino) = (&self.volume, attr.ino);
        self.actor.check_at(volume, parent, Use::Remove(attr)).await?;
        let (entries, _) = volume.readdir(ino, None, ABANDONED_AT_ONCE).await?;
        let is_old = |attr: &Attr| names::system_time(attr.ctime).elapsed().is_ok_and(|age| age > ABANDONED_AFTER);
        if !entries.iter().all(|entry| entry.name.starts_with(OWN_PREFIX.as_bytes()) && is_old(&entry.attr)) {
            return Err(FsError::refused(ErrorKind::NotEmpty, format!("remove {name}")));
        }
        for entry in entries {
            volume.unlink(ino, &entry.name).await?;
        }
        // Its objects were deleted by their keys, perhaps through other gateways, so no listing here says when its removal began.
        volume.forget_listings(ino);
        volume.rmdir(parent, name.as_bytes()).await
    }
}

/// An object that has no name yet.
pub(crate) struct Upload {
    pub draft: Draft,
    /// Its directory, if that existed when it began.
    parent: Option<Ino>,
    early: Option<EarlyDirectory>,
}

fn contended() -> s3s::S3Error {
    s3_error!(ConditionalRequestConflict, "other clients keep changing this key; repeat the request")
}
