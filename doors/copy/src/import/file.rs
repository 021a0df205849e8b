//! Imports, replaces or removes one file. A file appears whole under its name, and only one that this URL and key have made is ever touched.

use super::{Options, Outcome};
use crate::check::Check;
use crate::entry::broken_rule;
use crate::{Bucket, Entry, Error, ErrorKind, PART_BYTES, Store, VolumeDirectory};
use farshore_client::FsError;
use farshore_client::internal::SetAttr;
use farshore_client::internal::imported::Reference;
use farshore_objects::BucketUrl;
use farshore_server::{Draft, Expected, names};
use farshore_types::xattr::IMPORT_XATTR;
use farshore_types::{Attr, ErrorKind as Refusal, InodeFlags, TimeChange};
use futures::{StreamExt, TryStreamExt, stream};

/// The attribute in which a copy keeps the reference to the version that it was made from. No reader follows it.
const COPIED_XATTR: &[u8] = b"trusted.farshore.copied";
/// Parts of one object that are read at once for a copy.
const PARTS_AT_ONCE: usize = 2;

pub(super) struct Importer {
    pub url: BucketUrl,
    pub source: Bucket,
    pub destination: VolumeDirectory,
    pub options: Options,
}

fn is_imported(attr: &Attr) -> bool {
    attr.flags.has_any(InodeFlags::IMPORTED)
}

impl Importer {
    fn refusal(&self, kind: ErrorKind, key: &[u8], why: &str) -> Error {
        Error::new(kind, format!("{}: {why}", self.destination.shown(key)))
    }

    fn not_created(&self, key: &[u8], error: &FsError) -> Error {
        match self.destination.not_created(key, error) {
            _ if error.is(Refusal::Denied) => {
                self.refusal(ErrorKind::General, key, "this token may not import; use an operator's certificate or token")
            }
            _ if error.is(Refusal::Changed) => {
                self.refusal(ErrorKind::Again, key, "it was changed during the import; repeat the command")
            }
            Error { kind: ErrorKind::InTheWay, .. } => {
                self.refusal(ErrorKind::InTheWay, key, "a file has the name of a directory above it; rename one of the two")
            }
            other => other,
        }
    }

    /// The version that a file shows or was copied from, if that is one of the object with this key.
    async fn origin(&self, attr: &Attr, key: &[u8]) -> Result<Option<Reference>, FsError> {
        let name = if is_imported(attr) { IMPORT_XATTR } else { COPIED_XATTR };
        let reference = self.destination.volume.xattr(attr, name).await?.and_then(|bytes| Reference::parse(&bytes));
        let is_here = |url: &str| BucketUrl::parse(url).is_ok_and(|url| url.has_location_of(&self.url));
        Ok(reference.filter(|reference| reference.key.as_bytes() == key && is_here(&reference.url)))
    }

    fn reference(&self, object: &Entry) -> Result<Reference, Error> {
        let refuse = |why| self.refusal(ErrorKind::Entry, &object.key, why);
        if let Some(rule) = broken_rule(object, true) {
            return Err(refuse(rule));
        }
        let tag = object.tag.as_deref().ok_or_else(|| refuse("the service lists no version of it; use `farshore sync`"))?;
        let (key, tag) = (String::from_utf8_lossy(&object.key).into_owned(), tag.trim_matches('"').to_owned());
        Ok(Reference { url: self.url.to_string(), key, size: object.size, tag, modified: object.modified.secs })
    }

    pub async fn import(&self, object: &Entry) -> Result<Outcome, Error> {
        let (key, volume, reference) = (&object.key[..], &self.destination.volume, self.reference(object)?);
        let failed = |error| self.not_created(key, &error);
        if object.is_archived && !self.options.copy {
            // Only a read tells whether it is restored.
            self.source.open(object, false).await?.read(0..object.size.min(1)).await?;
        }
        let (parent, name) = self.destination.parent(key, true).await.map_err(failed)?;
        let old = names::entry(volume, parent, name).await.map_err(failed)?;
        if let Some(old) = &old
            && self.is_current(old, &reference).await?
        {
            return Ok(Outcome::Unchanged);
        }
        let mut draft = Draft::create(volume, parent).await.map_err(failed)?;
        if self.options.copy {
            self.copy(object, &draft).await?;
        } else {
            volume.truncate(draft.ino(), object.size).await.map_err(failed)?;
        }
        self.describe(&draft, (object, &reference), old.as_ref()).await.map_err(failed)?;
        let (outcome, expected) =
            old.map_or((Outcome::Added, Expected::Nothing), |old| (Outcome::Replaced, Expected::Version(old)));
        let published = draft.publish(parent, name, &expected).await;
        draft.close().await;
        published.map(|()| outcome).map_err(failed)
    }

    /// Whether the file under an object's name stays. Fails if it may not be replaced either.
    async fn is_current(&self, file: &Attr, object: &Reference) -> Result<bool, Error> {
        let key = object.key.as_bytes();
        let Some(origin) = self.origin(file, key).await.map_err(|error| self.not_created(key, &error))? else {
            return Err(self.refusal(ErrorKind::InTheWay, key, "it exists, and is no import of this object; move it away"));
        };
        let is_same = (origin.size, &origin.tag) == (object.size, &object.tag);
        if is_imported(file) {
            return Ok(is_same && !self.options.copy);
        }
        let has_changed = (file.size, file.mtime.secs, file.mtime.nanos) != (origin.size, origin.modified, 0);
        let why = if is_same && !(self.options.copy && self.destination.is_damaged(key).await?) {
            return Ok(true);
        } else if has_changed && is_same {
            "this copy has lost blocks, and was changed in the volume; move it away"
        } else if has_changed {
            "both the object and its copy have changed; move the copy away"
        } else if !self.options.copy {
            "the object of this copy has changed; add --copy, or remove the copy"
        } else {
            return Ok(false);
        };
        Err(self.refusal(ErrorKind::Entry, key, why))
    }

    async fn copy(&self, object: &Entry, draft: &Draft) -> Result<(), Error> {
        let (reader, failed) = (&self.source.open(object, false).await?, |error| self.not_created(&object.key, &error));
        let read =
            async |start: u64| Ok::<_, Error>((start, reader.clone().read(start..object.size.min(start + PART_BYTES)).await?));
        let parts = stream::iter((0..object.size).step_by(PART_BYTES as usize)).map(read).buffered(PARTS_AT_ONCE);
        let mut parts = std::pin::pin!(parts);
        let mut check = Check::begin(reader.clone()).await?;
        while let Some((start, data)) = parts.try_next().await? {
            check.add(start, &data).await?;
            draft.write(start, data).await.map_err(failed)?;
        }
        draft.flush().await.map_err(failed)
    }

    /// Gives a draft its reference and its time, and the permissions of the file that it replaces.
    async fn describe(
        &self,
        draft: &Draft,
        (object, reference): (&Entry, &Reference),
        old: Option<&Attr>,
    ) -> Result<(), FsError> {
        let volume = &self.destination.volume;
        draft.set_xattrs(&[(if self.options.copy { COPIED_XATTR } else { IMPORT_XATTR }, reference.to_bytes())]).await?;
        if let Some(old) = old {
            draft.inherit(old).await?;
        }
        let (mode, mtime) = (old.is_none().then_some(self.options.mode & 0o777), Some(TimeChange::At(object.modified)));
        volume.setattr(draft.ino(), SetAttr { mode, mtime, ..SetAttr::default() }).await.map(drop)
    }

    /// Removes the file of an object that is gone, and the directories that this empties. Any other file stays, and so does a copy.
    pub async fn remove(&self, key: &[u8]) -> Result<Option<Outcome>, Error> {
        let volume = &self.destination.volume;
        let unlink = async {
            let (parent, name) = self.destination.parent(key, false).await?;
            let Some(file) = names::entry(volume, parent, name).await?.filter(is_imported) else { return Ok(Ok(false)) };
            if self.origin(&file, key).await?.is_none() {
                return Ok(Ok(false));
            }
            if let Err(unlisted) = self.source.check_absent(key, true).await {
                return Ok(Err(unlisted));
            }
            volume.unlink_unchanged(parent, name, &file).await.map(|()| Ok(true))
        };
        match unlink.await {
            Ok(Ok(true)) => {}
            Ok(Err(unlisted)) => return Err(unlisted),
            Err(error) if !error.is_missing() && !error.is(Refusal::Changed) => {
                return Err(self.destination.failed(key, &error));
            }
            _ => return Ok(None),
        }
        for end in (0..key.len()).rev().filter(|at| key[*at] == b'/') {
            if self.destination.remove(&key[..=end]).await != Ok(true) {
                break;
            }
        }
        Ok(Some(Outcome::Removed))
    }
}
