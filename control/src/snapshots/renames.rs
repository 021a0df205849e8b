//! Moves the entries of one directory into another, also those that are immutable or append-only.

use super::aside::Aside;
use farshore_client::internal::Session;
use farshore_client::{FsError, Volume};
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, RenameMode};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;

/// Requests that are under way at once.
pub(super) const AT_ONCE: usize = 256;
/// How often a directory is listed because programs have removed or renamed entries that were about to move. What is left then is new.
const PASSES_MAX: usize = 8;

/// Inodes with the flags that protect them.
pub(super) type Protections = Vec<(Ino, InodeFlags)>;

pub(super) fn protections<'a>(inodes: impl IntoIterator<Item = &'a Attr>) -> Protections {
    inodes.into_iter().map(|attr| (attr.ino, attr.flags.protections())).filter(|(_, flags)| !flags.is_empty()).collect()
}

/// An inode that is gone needs no flags.
pub(super) async fn set_flags(client: &Volume, all: Protections) -> Result<(), FsError> {
    for batch in all.chunks(AT_ONCE) {
        let outcomes = join_all(Vec::from_iter(batch.iter().map(|(ino, flags)| client.set_flags(*ino, *flags)))).await;
        outcomes.into_iter().filter_map(Result::err).find(|error| !error.is_gone()).map_or(Ok(()), Err)?;
    }
    Ok(())
}

pub(super) async fn clear_flags(client: &Volume, all: &Protections) -> Result<(), FsError> {
    set_flags(client, all.iter().map(|(ino, _)| (*ino, InodeFlags::NONE)).collect()).await
}

pub(super) async fn entries(client: &Volume, directory: Ino) -> Result<Vec<DirEntry>, FsError> {
    Volume::entries(client, directory, None).boxed().try_collect().await
}

#[derive(Clone, Copy)]
pub(super) struct Mover<'a> {
    pub client: &'a Volume,
    /// The directories that do not move.
    pub staying: &'a BTreeSet<Ino>,
    /// No protected inode can be renamed, so it is without its flags for one batch of renames. They are recorded here meanwhile. The files of a
    /// snapshot have none.
    pub record: Option<&'a Aside>,
}

impl Mover<'_> {
    pub async fn move_entries(self, from: Ino, to: Ino) -> Result<(), FsError> {
        let directories = [self.client.getattr(from).await?, self.client.getattr(to).await?];
        for _ in 0..PASSES_MAX {
            let (mut all, mut is_complete) = (entries(self.client, from).await?, true);
            all.retain(|entry| !self.staying.contains(&entry.attr.ino));
            for batch in all.chunks(AT_ONCE) {
                let protected = protections(batch.iter().map(|entry| &entry.attr).chain(&directories));
                let record = self.record.filter(|_| !protected.is_empty());
                if let Some(aside) = record {
                    aside.mark(self.client, protected.clone()).await?;
                }
                let moved = async {
                    clear_flags(self.client, &protected).await?;
                    let renames = Vec::from_iter(batch.iter().map(|entry| self.rename(from, to, &entry.name)));
                    join_all(renames).await.into_iter().collect::<Result<Vec<bool>, FsError>>()
                };
                let moved = moved.await;
                set_flags(self.client, protected).await?;
                if let Some(aside) = record {
                    aside.mark(self.client, Protections::new()).await?;
                }
                is_complete &= !moved?.contains(&false);
            }
            if is_complete {
                break;
            }
        }
        Ok(())
    }

    /// Returns `false` if a program has taken the entry away. What a program has made under its name in `to` gets another name.
    async fn rename(self, from: Ino, to: Ino, name: &[u8]) -> Result<bool, FsError> {
        let mut recalls = Session::RECALL_PAUSES.into_iter();
        let mut conflicts = 0..PASSES_MAX;
        loop {
            let Err(error) = self.client.rename(from, name, to, name, RenameMode::NoReplace).await else { return Ok(true) };
            if error.is(ErrorKind::NotFound) && self.client.lookup(from, name).await.is_err_and(|error| error.is_gone()) {
                return Ok(false);
            } else if error.is(ErrorKind::Exists) && conflicts.next().is_some() {
                match self.client.rename(to, name, to, &with_suffix(name, "conflict"), RenameMode::NoReplace).await {
                    Err(error) if !error.is_gone() => return Err(error),
                    _ => {}
                }
            } else if let Some(pause) = recalls.next().filter(|_| error.is(ErrorKind::QuotaExceeded)) {
                // The refusal has recalled the room that mounts with write-back have reserved.
                tokio::time::sleep(pause).await;
            } else {
                return Err(error);
            }
        }
    }
}

/// `NAME.WORD-ID`, with a random id.
pub(super) fn with_suffix(name: &[u8], word: &str) -> Vec<u8> {
    let suffix = format!(".{word}-{:08x}", rand::random::<u32>());
    [&name[..name.len().min(farshore_types::MAX_NAME - suffix.len())], suffix.as_bytes()].concat()
}
