//! One request's view of the volume.
//!
//! The library takes any error for a missing file or for an empty directory. So a visit remembers its first failure, does nothing after it,
//! and the client gets that failure as its answer.

use crate::flocks::Flocks;
use crate::guard::{Asked, Names};
use crate::lock_table::LockRecord;
use crate::refusal::Refusal;
use crate::replaced::Replaced;
use dav_server::fs::{FsError as DavError, FsResult};
use farshore_client::{FsError, Volume};
use farshore_server::{Actor, Expected, names};
use farshore_types::{Attr, ErrorKind, Ino, Locked, MAX_NAME, NodeKind};
use http::StatusCode;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::OnceCell;

#[derive(Clone)]
pub(crate) struct Visit(Arc<State>);

pub(crate) struct State {
    pub volume: Arc<Volume>,
    pub actor: Actor,
    pub flocks: Arc<Flocks>,
    pub user: String,
    pub asked: Asked,
    /// The target as it was when the conditions were checked.
    pub seen: OnceLock<Option<Attr>>,
    /// The same for the destination of a COPY or a MOVE.
    seen_destination: OnceLock<Option<Attr>>,
    /// What a collection replaces there.
    pub replaced: OnceCell<Replaced>,
    /// The entry of a listing whose properties are asked for next.
    pub listed: Mutex<Option<(Names, Attr)>>,
    /// The user's top directory as the server knows it, and the locks when they were first needed.
    pub locks: OnceCell<(Names, Vec<LockRecord>)>,
    /// Is set once the zones are known to allow a MOVE.
    pub rehearsed: OnceCell<()>,
    directories: Mutex<HashMap<Names, Ino>>,
    failure: OnceLock<Refusal>,
}

impl std::ops::Deref for Visit {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl std::fmt::Debug for Visit {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.asked.fmt(formatter)
    }
}

impl Visit {
    pub fn new((volume, actor): (Arc<Volume>, Actor), flocks: Arc<Flocks>, user: String, asked: Asked) -> Visit {
        let (seen, seen_destination, replaced, listed, locks, rehearsed, directories, failure) = Default::default();
        Visit(Arc::new(State {
            volume,
            actor,
            flocks,
            user,
            asked,
            seen,
            seen_destination,
            replaced,
            listed,
            locks,
            rehearsed,
            directories,
            failure,
        }))
    }

    pub fn unless_failed(&self) -> Result<(), Refusal> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    pub fn refuse(&self, refusal: impl Into<Refusal>) -> DavError {
        self.failure.get_or_init(|| refusal.into());
        DavError::GeneralFailure
    }

    /// Passes on the errors that the protocol expects, and makes any other the answer.
    pub fn of<T>(&self, result: Result<T, FsError>) -> FsResult<T> {
        result.map_err(|error| match error {
            _ if error.is_missing() => DavError::NotFound,
            _ if error.is(ErrorKind::Exists) || error.is(ErrorKind::NotEmpty) => DavError::Exists,
            _ => self.refuse(error),
        })
    }

    pub async fn directory(&self, path: &[Vec<u8>]) -> FsResult<Ino> {
        self.unless_failed().map_err(|_| DavError::GeneralFailure)?;
        let known = |depth: usize| Some((depth, *self.directories.locked().get(&path[..depth])?));
        let (depth, top) = (1..=path.len()).rev().find_map(known).unwrap_or((0, Ino::ROOT));
        let found = self.of(self.actor.directory(&self.volume, top, &path[depth..]).await)?.ok_or(DavError::NotFound)?;
        self.directories.locked().insert(path.to_vec(), found);
        Ok(found)
    }

    pub fn forget_directory(&self, path: &[Vec<u8>]) {
        self.directories.locked().remove(path);
    }

    /// The directory in which a path ends, and the name there, which a request may give or take.
    pub async fn place<'a>(&self, path: &'a [Vec<u8>]) -> FsResult<(Ino, &'a [u8])> {
        let (name, above) = path.split_last().ok_or(DavError::Exists)?;
        match self.directory(above).await? {
            _ if name.len() > MAX_NAME => {
                Err(self.refuse(Refusal::new(StatusCode::URI_TOO_LONG, format!("a name has at most {MAX_NAME} bytes"))))
            }
            parent if !names::is_public(parent, name) => Err(self.refuse(Refusal::forbidden("Farshore keeps this name"))),
            parent => Ok((parent, name)),
        }
    }

    /// The file or directory at a path.
    pub async fn find(&self, path: &[Vec<u8>]) -> FsResult<Attr> {
        if let Some((_, attr)) = self.listed.locked().as_ref().filter(|(listed, _)| listed == path) {
            return Ok(attr.clone());
        }
        let found = match path.split_last() {
            None => self.of(self.volume.getattr(self.directory(path).await?).await).map(Some),
            Some((name, above)) => match self.directory(above).await {
                Err(DavError::NotFound) => Ok(None),
                parent => self.of(names::find(&self.volume, parent?, name).await),
            },
        }?;
        if path == self.asked.target {
            self.seen.get_or_init(|| found.clone());
        } else if self.asked.destination.as_deref() == Some(path) {
            self.seen_destination.get_or_init(|| found.clone());
        }
        found.ok_or(DavError::NotFound)
    }

    /// The file at this path, if it is the target and the request holds only for it as it was.
    pub fn required_at(&self, path: &[Vec<u8>]) -> Option<&Attr> {
        self.seen.get()?.as_ref().filter(|_| self.asked.is_conditional && self.saw_file() && path == self.asked.target)
    }

    /// What the name must have that a copied or moved entry takes.
    pub fn expected_at_destination(&self) -> Expected {
        match self.seen_destination.get().filter(|_| self.asked.names_etag && self.saw_file()) {
            _ if !self.asked.overwrites => Expected::Nothing,
            Some(Some(old)) if old.kind == NodeKind::File => Expected::Version(old.clone()),
            Some(None) => Expected::Nothing,
            _ => Expected::Anything,
        }
    }

    /// Whether the request's target was a file.
    pub fn saw_file(&self) -> bool {
        matches!(self.seen.get(), Some(Some(Attr { kind: NodeKind::File, .. })))
    }
}
