//! The volume as the library's file system. It shows files and directories, and no symbolic links or devices.

use crate::content::{self, Download, Upload};
use crate::guard::{Names, names_of};
use crate::properties;
use crate::visit::Visit;
use dav_server::davpath::DavPath;
use dav_server::fs::{
    DavDirEntry, DavFile, DavFileSystem, DavMetaData, DavProp, FsError as DavError, FsFuture, FsResult, FsStream, OpenOptions,
    ReadDirMeta,
};
use farshore_client::internal::Use;
use farshore_client::{FsErrorKind, StatFs, Volume};
use farshore_server::names::{self, system_time};
use farshore_server::{Access, Expected};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, Locked, NodeKind, RenameMode};
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, StreamExt, TryStreamExt};
use http::StatusCode;
use std::time::SystemTime;

#[derive(Clone, Debug)]
pub(crate) struct Metadata(pub Attr);

impl Metadata {
    pub fn boxed(attr: Attr) -> Box<dyn DavMetaData> {
        Box::new(Metadata(attr))
    }
}

impl DavMetaData for Metadata {
    fn len(&self) -> u64 {
        self.0.size
    }

    fn is_dir(&self) -> bool {
        self.0.kind == NodeKind::Directory
    }

    fn modified(&self) -> FsResult<SystemTime> {
        Ok(system_time(self.0.mtime))
    }

    fn accessed(&self) -> FsResult<SystemTime> {
        Ok(system_time(self.0.atime))
    }

    fn created(&self) -> FsResult<SystemTime> {
        Ok(system_time(self.0.btime.unwrap_or(self.0.mtime)))
    }

    fn executable(&self) -> FsResult<bool> {
        Ok(self.0.mode & 0o100 != 0)
    }

    /// Versions can repeat after a failover, and the time tells them apart.
    fn etag(&self) -> Option<String> {
        let Attr { ino, version, ctime, .. } = &self.0;
        Some(format!("{:x}-{:x}-{:x}.{:x}", ino.0, version.0, ctime.secs, ctime.nanos))
    }
}

struct Entry(DirEntry);

impl DavDirEntry for Entry {
    fn name(&self) -> Vec<u8> {
        self.0.name.clone()
    }

    fn metadata(&self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        ready(Ok(Metadata::boxed(self.0.attr.clone()))).boxed()
    }
}

fn is_shown(parent: Ino, entry: &DirEntry) -> bool {
    matches!(entry.attr.kind, NodeKind::File | NodeKind::Directory) && names::is_public(parent, &entry.name)
}

impl Visit {
    fn entries(&self, directory: Ino) -> FsStream<DirEntry> {
        let visit = self.clone();
        Volume::entries(self.volume.clone(), directory, None).map(move |entry| visit.of(entry)).boxed()
    }

    async fn list(&self, path: Names) -> FsResult<FsStream<Box<dyn DavDirEntry>>> {
        let (visit, directory) = (self.clone(), self.directory(&path).await?);
        self.of(self.actor.check_at(&self.volume, directory, Use::List).await)?;
        let entries = self.entries(directory).try_filter(move |entry| ready(is_shown(directory, entry)));
        let remember = move |entry: DirEntry| {
            if visit.asked.method == "PROPFIND" {
                *visit.listed.locked() = Some(([&path[..], std::slice::from_ref(&entry.name)].concat(), entry.attr.clone()));
            }
            Box::new(Entry(entry)) as Box<dyn DavDirEntry>
        };
        Ok(entries.map_ok(remember).boxed())
    }

    async fn make_directory(&self, path: Names) -> FsResult<()> {
        let (parent, name) = self.place(&path).await?;
        let Some(below) = self.asked.destination.as_ref().and_then(|top| path.strip_prefix(&top[..])) else {
            return self.of(self.actor.make_directory(&self.volume, parent, name, &[]).await).map(drop);
        };
        let source = self.find(&[&self.asked.target[..], below].concat()).await?;
        self.of(self.actor.check(&self.volume, &source, Use::Read).await)?;
        let made = self.of(self.actor.make_directory(&self.volume, parent, name, &[&source]).await)?;
        if let Some(old) = self.replaced_at(&path, NodeKind::Directory) {
            self.of(old.give_to(&self.volume, made.ino).await)?;
        }
        // The library does not copy the properties of a collection.
        self.of(properties::copy(&self.volume, &source, &made).await)
    }

    /// The library has removed all that it was shown. The links and devices in the directory go with it.
    async fn remove_directory(&self, path: Names) -> FsResult<()> {
        let ((parent, name), directory) = (self.place(&path).await?, self.directory(&path).await?);
        self.check_removal(parent, &path).await?;
        self.note_replaced().await?;
        self.check_move().await?;
        self.forget_directory(&path);
        match self.volume.rmdir(parent, name).await {
            Err(error) if error.is(ErrorKind::NotEmpty) => {}
            removed => return self.of(removed),
        }
        let mut entries = self.entries(directory);
        while let Some(entry) = entries.try_next().await? {
            if is_shown(directory, &entry) || entry.attr.kind == NodeKind::Directory {
                return Err(DavError::Exists);
            }
            self.of(self.actor.check_at(&self.volume, directory, Use::Remove(&entry.attr)).await)?;
            self.of(self.volume.unlink(directory, &entry.name).await)?;
        }
        self.of(self.volume.rmdir(parent, name).await)
    }

    async fn check_removal(&self, parent: Ino, path: &[Vec<u8>]) -> FsResult<()> {
        if !self.actor.is_checked() {
            return Ok(());
        }
        self.of(self.actor.check_at(&self.volume, parent, Use::Remove(&self.find(path).await?)).await)
    }

    async fn unlink(&self, path: Names) -> FsResult<()> {
        let (parent, name) = self.place(&path).await?;
        // A file replaces another in one step, so that a failure leaves the old one.
        if self.saw_file() && self.asked.destination.as_ref() == Some(&path) {
            return Ok(());
        }
        self.check_removal(parent, &path).await?;
        self.note_replaced().await?;
        self.check_move().await?;
        self.of(match self.required_at(&path) {
            Some(seen) => self.volume.unlink_unchanged(parent, name, seen).await,
            None => self.volume.unlink(parent, name).await,
        })
    }

    async fn move_to(&self, from: Names, to: Names) -> FsResult<()> {
        let ((parent, name), (new_parent, new_name)) = (self.place(&from).await?, self.place(&to).await?);
        let mode = match self.expected_at_destination() {
            Expected::Anything => RenameMode::Replace,
            Expected::Nothing => RenameMode::NoReplace,
            Expected::Version(Attr { ino, version, .. }) => RenameMode::ReplaceVersion { ino, version },
        };
        let rename = || self.volume.rename(parent, name, new_parent, new_name, mode);
        let moved = self.find(&from).await?;
        let access = self.access_for(&moved, &to).await?;
        self.of(self.check_rename(&moved, (parent, new_parent), access.is_some()).await)?;
        let Some(access) = access else { return self.of(rename().await) };
        // Its other names keep their access.
        if moved.kind == NodeKind::File && moved.nlink > 1 {
            content::copy(self, from.clone(), to.clone()).await?;
            return self.of(self.volume.unlink(parent, name).await);
        }
        let own = self.of(Access::with_privileges(&self.volume, &moved).await)?;
        let replaced = async {
            access.give_to(&self.volume, moved.ino).await?;
            rename().await
        }
        .await;
        // After any other error the rename may have been made.
        if let Err(error) = &replaced
            && matches!(error.kind, FsErrorKind::Refused(_) | FsErrorKind::AcrossZones)
            && !error.is(ErrorKind::SessionLost)
        {
            self.of(own.give_to(&self.volume, moved.ino).await)?;
        }
        self.of(replaced)?;
        if self.replaces_entries() { self.hand_on_access(&to).await } else { Ok(()) }
    }

    /// The access of what a move overwrites, if that is of the same kind. Editors save a file by moving a new one onto it (law 36).
    /// A collection whose entries replace others moves closed.
    async fn access_for(&self, moved: &Attr, to: &[Vec<u8>]) -> FsResult<Option<Access>> {
        if self.replaces_entries() {
            return self.of(Access::of(&self.volume, moved).await).map(|own| Some(own.for_owner_alone()));
        }
        if moved.kind == NodeKind::Directory || !self.asked.overwrites {
            return Ok(self.replaced_at(to, moved.kind).cloned());
        }
        let (parent, name) = self.place(to).await?;
        let Some(old) = self.of(names::entry(&self.volume, parent, name).await)? else { return Ok(None) };
        self.of(self.actor.check_replace(&self.volume, parent, &old).await)?;
        match old.kind == NodeKind::File && old.ino != moved.ino {
            true => self.of(Access::of(&self.volume, &old).await).map(Some),
            false => Ok(None),
        }
    }

    /// The bytes that are used, and those that there is room for in all.
    async fn space(&self) -> FsResult<(u64, Option<u64>)> {
        match self.of(self.volume.usage(Ino::ROOT).await)?.space {
            Some(quota) => Ok((quota.used, Some(quota.limit))),
            None => self.of(self.volume.statfs().await).map(|all| (all.used_bytes, Some(all.used_bytes + StatFs::FREE_BYTES))),
        }
    }
}

impl DavFileSystem for Visit {
    fn open<'a>(&'a self, path: &'a DavPath, options: OpenOptions) -> FsFuture<'a, Box<dyn DavFile>> {
        Box::pin(async move {
            let file: Box<dyn DavFile> = match options.write {
                true => Box::new(Upload::begin(self, &names_of(path), &options).await?),
                false => Box::new(Download::begin(self, &names_of(path)).await?),
            };
            Ok(file)
        })
    }

    fn read_dir<'a>(&'a self, path: &'a DavPath, _: ReadDirMeta) -> FsFuture<'a, FsStream<Box<dyn DavDirEntry>>> {
        self.list(names_of(path)).boxed()
    }

    fn metadata<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, Box<dyn DavMetaData>> {
        Box::pin(async move { self.find(&names_of(path)).await.map(Metadata::boxed) })
    }

    fn create_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.make_directory(names_of(path)).boxed()
    }

    fn remove_dir<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.remove_directory(names_of(path)).boxed()
    }

    fn remove_file<'a>(&'a self, path: &'a DavPath) -> FsFuture<'a, ()> {
        self.unlink(names_of(path)).boxed()
    }

    fn rename<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        self.move_to(names_of(from), names_of(to)).boxed()
    }

    fn copy<'a>(&'a self, from: &'a DavPath, to: &'a DavPath) -> FsFuture<'a, ()> {
        content::copy(self, names_of(from), names_of(to)).boxed()
    }

    fn have_props<'a>(&'a self, _: &'a DavPath) -> BoxFuture<'a, bool> {
        ready(true).boxed()
    }

    fn patch_props<'a>(&'a self, path: &'a DavPath, patch: Vec<(bool, DavProp)>) -> FsFuture<'a, Vec<(StatusCode, DavProp)>> {
        Box::pin(async move {
            let attr = self.find(&names_of(path)).await?;
            self.of(self.actor.check(&self.volume, &attr, Use::Describe).await)?;
            self.of(properties::patch(&self.volume, &attr, patch).await)
        })
    }

    /// The library adds all of these to every answer, so `get_prop` would only repeat one.
    fn get_props<'a>(&'a self, path: &'a DavPath, _: bool) -> FsFuture<'a, Vec<DavProp>> {
        Box::pin(async move {
            let attr = self.find(&names_of(path)).await?;
            let is_shown = self.of(self.actor.may_read(&self.volume, &attr).await)?;
            if is_shown { self.of(properties::all(&self.volume, &attr).await) } else { Ok(Vec::new()) }
        })
    }

    fn get_quota(&self) -> FsFuture<'_, (u64, Option<u64>)> {
        self.space().boxed()
    }
}
