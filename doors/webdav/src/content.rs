//! The content of files. What is written replaces a file whole or not at all.

use crate::files::Metadata;
use crate::guard::Names;
use crate::properties;
use crate::refusal::Refusal;
use crate::visit::Visit;
use bytes::{Buf, Bytes};
use dav_server::fs::{DavFile, DavMetaData, FsError as DavError, FsFuture, FsResult, OpenOptions};
use farshore_client::internal::Use;
use farshore_client::{FsError, Volume};
use farshore_server::{Access, Draft, Expected, Reader, names};
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};
use futures::FutureExt;
use futures::future::{OptionFuture, ready};
use std::fmt;
use std::io::SeekFrom;

/// The library seeks only from the start.
fn seek(position: &mut u64, to: SeekFrom) -> FsFuture<'static, u64> {
    let SeekFrom::Start(to) = to else { return unused() };
    *position = to;
    ready(Ok(to)).boxed()
}

fn unused<T: Send + 'static>() -> FsFuture<'static, T> {
    ready(Err(DavError::NotImplemented)).boxed()
}

async fn open(visit: &Visit, path: &[Vec<u8>]) -> FsResult<Reader> {
    let (name, above) = path.split_last().ok_or(DavError::NotFound)?;
    let seen = visit.seen.get().and_then(Option::as_ref).filter(|_| visit.saw_file() && path == visit.asked.target);
    let opened = OptionFuture::from(seen.map(|attr| Reader::open(&visit.volume, attr.ino))).await;
    // Another file may have replaced the one that was seen.
    let reader = match opened.filter(|opened| !opened.as_ref().is_err_and(FsError::is_missing)) {
        Some(opened) => visit.of(opened)?,
        None => visit.of(Reader::find(&visit.volume, visit.directory(above).await?, name).await)?.ok_or(DavError::NotFound)?,
    };
    visit.of(visit.actor.check(&visit.volume, &reader.attr, Use::Read).await).map(|()| reader)
}

pub(crate) struct Download {
    visit: Visit,
    reader: Reader,
    position: u64,
}

impl Download {
    pub async fn begin(visit: &Visit, path: &[Vec<u8>]) -> FsResult<Download> {
        Ok(Download { visit: visit.clone(), reader: open(visit, path).await?, position: 0 })
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visit.fmt(formatter)
    }
}

impl DavFile for Download {
    fn metadata(&mut self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        ready(Ok(Metadata::boxed(self.reader.attr.clone()))).boxed()
    }

    fn read_bytes(&mut self, count: usize) -> FsFuture<'_, Bytes> {
        Box::pin(async move {
            let data = self.visit.of(self.reader.read(self.position..self.position + count as u64).await)?;
            self.position += data.len() as u64;
            Ok(data)
        })
    }

    fn seek(&mut self, to: SeekFrom) -> FsFuture<'_, u64> {
        seek(&mut self.position, to)
    }

    fn write_buf(&mut self, _: Box<dyn Buf + Send>) -> FsFuture<'_, ()> {
        unused()
    }

    fn write_bytes(&mut self, _: Bytes) -> FsFuture<'_, ()> {
        unused()
    }

    fn flush(&mut self) -> FsFuture<'_, ()> {
        unused()
    }
}

pub(crate) struct Upload {
    visit: Visit,
    ino: Ino,
    /// `None` once it has its name.
    draft: Option<Draft>,
    place: (Ino, Vec<u8>),
    expected: Expected,
    position: u64,
    written: u64,
    announced: Option<u64>,
}

impl Upload {
    pub async fn begin(visit: &Visit, path: &[Vec<u8>], options: &OpenOptions) -> FsResult<Upload> {
        let ((parent, name), seen) = (visit.place(path).await?, visit.seen.get().cloned().flatten());
        if seen.is_some() && !visit.saw_file() {
            return Err(visit.refuse(FsError::refused(ErrorKind::IsDirectory, "write a collection")));
        }
        let draft = visit.of(Draft::create_as(&visit.volume, visit.actor.clone(), parent, &[]).await)?;
        let is_lock = visit.asked.method == "LOCK";
        let mut expected = seen.clone().map_or(Expected::Nothing, Expected::Version);
        if options.truncate && !visit.asked.is_conditional {
            expected = Expected::Anything;
        } else if let Some(old) = seen.as_ref().filter(|_| !options.truncate) {
            // Only a range is written.
            let source = visit.of(Reader::open(&visit.volume, old.ino).await)?;
            visit.of(draft.copy(0, &source, 0..old.size).await)?;
        }
        let (position, place) = (seen.filter(|_| options.append).map_or(0, |old| old.size), (parent, name.to_vec()));
        let (visit, ino) = (visit.clone(), draft.ino());
        let mut upload =
            Upload { visit, ino, draft: Some(draft), place, expected, position, written: 0, announced: options.size };
        if is_lock {
            // A lock on a free name makes an empty file, and the library does not flush that.
            upload.finish().await?;
        }
        Ok(upload)
    }

    async fn finish(&mut self) -> FsResult<()> {
        if self.announced.is_some_and(|length| length != self.written) {
            return Err(self.visit.refuse(Refusal::bad_request("the content has another length than was announced")));
        }
        let (draft, (parent, name)) = (self.draft.take().ok_or(DavError::NotImplemented)?, &self.place);
        let volume = &self.visit.volume;
        let prepared = async {
            let new = draft.commit().await?;
            match names::find(volume, *parent, name).await? {
                Some(old) if old.kind == NodeKind::File => keep_properties(volume, &old, &new).await,
                _ => Ok(()),
            }
        };
        self.visit.of(prepared.await)?;
        self.visit.of(publish(draft, (*parent, name), &self.expected).await)
    }
}

/// Gives a file the users' attributes of the one that it replaces.
async fn keep_properties(volume: &Volume, old: &Attr, new: &Attr) -> Result<(), FsError> {
    fn is_kept(name: &[u8]) -> bool {
        name.starts_with(b"user.")
    }
    let kept: Vec<_> = match volume.xattrs(old).await {
        // Another client has replaced it meanwhile.
        Err(error) if error.is_missing() => return Ok(()),
        xattrs => xattrs?.iter().filter(|xattr| is_kept(&xattr.name)).cloned().collect(),
    };
    volume.replace_xattrs(new, &kept, is_kept).await
}

async fn publish(mut draft: Draft, (parent, name): (Ino, &[u8]), expected: &Expected) -> Result<(), FsError> {
    let published = draft.overwrite(parent, name, expected).await;
    draft.close().await;
    published
}

impl fmt::Debug for Upload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visit.fmt(formatter)
    }
}

impl DavFile for Upload {
    /// The library asks after the flush. A file that was replaced since has no ETag to tell.
    fn metadata(&mut self) -> FsFuture<'_, Box<dyn DavMetaData>> {
        Box::pin(async move {
            let found = names::entry(&self.visit.volume, self.place.0, &self.place.1).await.ok().flatten();
            found.filter(|attr| attr.ino == self.ino).map(Metadata::boxed).ok_or(DavError::NotFound)
        })
    }

    fn write_buf(&mut self, mut data: Box<dyn Buf + Send>) -> FsFuture<'_, ()> {
        self.write_bytes(data.copy_to_bytes(data.remaining()))
    }

    fn write_bytes(&mut self, data: Bytes) -> FsFuture<'_, ()> {
        Box::pin(async move {
            let (draft, length) = (self.draft.as_ref().ok_or(DavError::NotImplemented)?, data.len() as u64);
            self.visit.of(draft.write(self.position, data).await)?;
            (self.position, self.written) = (self.position + length, self.written + length);
            Ok(())
        })
    }

    fn seek(&mut self, to: SeekFrom) -> FsFuture<'_, u64> {
        // An append begins at the end, although the library seeks to 0.
        if self.position > 0 { ready(Ok(self.position)).boxed() } else { seek(&mut self.position, to) }
    }

    fn flush(&mut self) -> FsFuture<'_, ()> {
        self.finish().boxed()
    }

    fn read_bytes(&mut self, _: usize) -> FsFuture<'_, Bytes> {
        unused()
    }
}

/// A draft in `parent` with the content and the properties of a file, whose blocks it shares.
pub(crate) async fn duplicate(visit: &Visit, source: &Reader, parent: Ino, access: Option<&Access>) -> Result<Draft, FsError> {
    let draft = Draft::create_as(&visit.volume, visit.actor.clone(), parent, &[&source.attr]).await?;
    draft.copy(0, source, 0..source.attr.size).await?;
    properties::copy(&visit.volume, &source.attr, &draft.commit().await?).await?;
    if let Some(access) = access {
        access.give_to(&visit.volume, draft.ino()).await?;
    }
    Ok(draft)
}

pub(crate) async fn copy(visit: &Visit, from: Names, to: Names) -> FsResult<()> {
    let (source, (parent, name)) = (open(visit, &from).await?, visit.place(&to).await?);
    let draft = visit.of(duplicate(visit, &source, parent, visit.replaced_at(&to, NodeKind::File)).await)?;
    if let Some(required) = visit.required_at(&from)
        && visit.find(&from).await.map(|now| (now.ino, now.version) != (required.ino, required.version))?
    {
        return Err(visit.refuse(FsError::refused(ErrorKind::Changed, "copy a file")));
    }
    visit.of(publish(draft, (parent, name), &visit.expected_at_destination()).await)
}
