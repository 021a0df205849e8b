//! Saves the records of a journal in a conflict directory, once the cluster has refused one of them.
//!
//! Only new names and written data are saved. No removal, rename, link or change of attributes is replayed, but a list names them all.
//! An inode that the records do not make appears at the top as `INODE-NAME`: a directory with its new names, and a file with the
//! ranges that were written since its last truncation. Every step can be repeated after a crash.

use super::drain::Stop;
use super::journal::{Conflict, Journal};
use super::rules::Record;
use super::unapplied;
use crate::invalidation::Invalidation;
use crate::session::{Observer, OpError};
use crate::volume::write::buffer::SliceStream;
use crate::volume::write::staging::Segments;
use bytes::Bytes;
use farshore_types::zone::spread;
use farshore_types::{
    CHUNK_SIZE, Change, ErrorKind, Ino, InodeFlags, Locked, MAX_NAME, NewNode, NewSlice, Op, Query, QueryReply, Reply, StagedData,
};
use farshore_wire::boot_us;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The delay between attempts. It is longer than the holder of a recalled directory lease may take.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Files that are saved at once.
const PARALLEL_MAX: usize = 64;
/// Only the client's user may enter the conflict directory, because the permissions of the files' directories are not known.
const PRIVATE_DIRECTORY: u16 = 0o700;
const PRIVATE_FILE: u16 = 0o600;
/// The bits of a mode that a saved file keeps.
const PERMISSIONS: u16 = 0o777;

/// An inode in the conflict directory.
struct Saved<'a> {
    /// The inode that the records mean.
    ino: Ino,
    /// Its directory, likewise, and its name; `None` for an inode that the records do not make.
    place: Option<(Ino, Vec<u8>)>,
    node: NewNode,
    mode: u16,
    owner: (u32, u32),
    writes: Vec<&'a Record>,
}

/// What the conflict directory gets, each directory before its entries.
fn saved_of(records: &[Record], user: (u32, u32)) -> Vec<Saved<'_>> {
    let (mut saved, mut positions, mut taken) = (Vec::<Saved>::new(), BTreeMap::<Ino, usize>::new(), BTreeSet::new());
    for record in records {
        if let Some(ino) = record.truncated() {
            positions.get(&ino).into_iter().for_each(|at| saved[*at].writes.clear());
            continue;
        }
        let (known, node, mode) = match &record.change {
            Change::Make { parent, .. } => (*parent, NewNode::Directory, PRIVATE_DIRECTORY),
            Change::Write { ino, .. } => (*ino, NewNode::File, PRIVATE_FILE),
            _ => continue,
        };
        let at = *positions.entry(known).or_insert_with(|| {
            saved.push(Saved { ino: known, place: None, node, mode, owner: user, writes: Vec::new() });
            saved.len() - 1
        });
        let Change::Make { parent, name, node, mode, uid, gid, ino } = &record.change else {
            saved[at].writes.push(record);
            continue;
        };
        // The name was free again because of a removal, which is not replayed.
        let name = if taken.insert((*parent, name)) { name.clone() } else { numbered(*ino, name) };
        positions.insert(*ino, saved.len());
        let (place, node, mode) = (Some((*parent, name)), node.clone(), mode & PERMISSIONS);
        saved.push(Saved { ino: *ino, place, node, mode, owner: (*uid, *gid), writes: Vec::new() });
    }
    saved
}

fn numbered(ino: Ino, name: &[u8]) -> Vec<u8> {
    format!("{ino}-").bytes().chain(name.iter().copied()).take(MAX_NAME).collect()
}

impl Journal {
    /// Ends the journal, and returns when all its records are saved.
    pub async fn rescue(self: &Arc<Self>, reason: String) {
        let take = |journal: &Journal, _: &mut Segments| {
            Ok(journal.change(|state| {
                state.end();
                state.records().cloned().collect::<Vec<Record>>()
            }))
        };
        let Ok(records) = self.exclusively(false, take).await else { return };
        if records.is_empty() && self.unreadable.get().is_none() {
            return;
        }
        let directory = loop {
            match self.save(&records).await {
                Ok(directory) => break directory,
                Err(Stop::Again(why) | Stop::Disk(why) | Stop::Conflict(why)) => {
                    tracing::warn!(journal = %self.id, "a conflict directory cannot be made yet: {why}");
                    *self.failure.locked() = Some(why);
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
            }
        };
        let first = records.first().map_or(u64::MAX, |record| record.sequence);
        let error = self.conflict.get_or_init(|| Conflict { reason, first, directory }).error();
        tracing::error!(journal = %self.id, changes = records.len(), "{error}");
        for record in &records {
            if let Change::Make { ino, .. } | Change::Write { ino, .. } | Change::SetAttr { ino, .. } = record.change
                && let Some(inode) = self.journals.open_inode(ino)
            {
                inode.writer.lose(error.clone());
            }
        }
        if let Some(last) = records.last().map(|record| record.sequence) {
            self.forget(last, |state| state.applied(last, boot_us()));
        }
        self.journals.caches.invalidated(vec![Invalidation::Reset]);
    }

    /// A root that spreads its subdirectories gets a name that stays in its zone, so that one request makes the directory.
    async fn conflict_name(&self) -> Result<String, Stop> {
        let (session, name) = (&self.journals.session, format!("conflict-{}", &self.id.to_string()[..8]));
        let spreads = |reply| matches!(reply, QueryReply::Attr(root) if root.flags.has_any(InodeFlags::SPREADS));
        if session.zone_count() == 1 || !spreads(session.query(Query::GetAttr { ino: Ino::ROOT }).await?) {
            return Ok(name);
        }
        let stays = |name: &String| spread(name.as_bytes(), session.zone_count()) == session.zone_of(Ino::ROOT.0);
        let numbered = (0..u32::MAX).map(|number| format!("{name}-{number}")).find(stays);
        Ok(numbered.unwrap_or(name))
    }

    /// Returns the path of the conflict directory.
    async fn save(&self, records: &[Record]) -> Result<String, Stop> {
        let user = crate::user::process_owner();
        let (directories, files): (Vec<Saved>, Vec<Saved>) =
            saved_of(records, user).into_iter().partition(|saved| saved.node == NewNode::Directory);
        let name = self.conflict_name().await?;
        let direct = self.journals.leave_root(self.id).await?;
        let top = self.make((Ino::ROOT, name.clone().into_bytes()), NewNode::Directory, PRIVATE_DIRECTORY, user).await?;
        drop(direct);
        let (mut copies, mut unreadable) = (BTreeMap::new(), BTreeSet::new());
        for directory in &directories {
            let (copy, _) = self.save_one(directory, top, &copies).await?;
            copies.insert(directory.ino, copy);
        }
        for files in files.chunks(PARALLEL_MAX) {
            let mut saves = Vec::new();
            for file in files {
                saves.push(self.save_one(file, top, &copies));
            }
            unreadable.extend(futures::future::try_join_all(saves).await?.into_iter().flat_map(|(_, lacking)| lacking));
        }
        let mut list = unapplied::list(&self.journals.session, records, &unreadable).await;
        list.extend(self.unreadable.get().into_iter().flatten().map(|segment| unapplied::unreadable(segment)));
        self.save_list(top, user, list).await?;
        let data = Some(StagedData { conflicts: vec![format!("/{name}")], ..StagedData::default() });
        match self.journals.session.call(Op::ReportStaged { staging: self.id, data }).await {
            Ok(_) | Err(OpError::Refused(_)) => Ok(format!("/{name}")),
            Err(error) => Err(error.into()),
        }
    }

    /// `copies` has the copy of each directory. Returns the new inode, and the sequences of the writes whose data cannot be read.
    async fn save_one(&self, saved: &Saved<'_>, top: Ino, copies: &BTreeMap<Ino, Ino>) -> Result<(Ino, Vec<u64>), Stop> {
        let session = &self.journals.session;
        let place = match &saved.place {
            Some((parent, name)) => (copies.get(parent).copied().unwrap_or(top), name.clone()),
            None => {
                let path = match session.query(Query::PathOf { ino: saved.ino }).await {
                    Ok(QueryReply::Path(Some(path))) => path,
                    _ => "unnamed".to_owned(),
                };
                (top, numbered(saved.ino, path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("root").as_bytes()))
            }
        };
        let ino = self.make(place, saved.node.clone(), saved.mode, saved.owner).await?;
        let mut unreadable = Vec::new();
        for record in &saved.writes {
            match self.upload(session.zone_of(ino.0), record).await {
                Ok((slices, _issued)) => self.commit_saved(ino, slices).await?,
                // The damaged segment stays on the disk.
                Err(Stop::Conflict(_)) => unreadable.push(record.sequence),
                Err(Stop::Disk(_)) => {
                    self.has_lost_disk.store(true, Ordering::Release);
                    unreadable.push(record.sequence);
                }
                Err(again) => return Err(again),
            }
        }
        Ok((ino, unreadable))
    }

    async fn save_list(&self, top: Ino, user: (u32, u32), list: String) -> Result<(), Stop> {
        let (session, block_size, list) = (&self.journals.session, self.journals.block_size as usize, Bytes::from(list));
        let ino = self.make((top, unapplied::NAME.into()), NewNode::File, PRIVATE_FILE, user).await?;
        // An earlier attempt may have written a longer list.
        session.call(Op::Truncate { ino, size: 0 }).await?;
        for (chunk, part) in (0..).zip(list.chunks(CHUNK_SIZE as usize)) {
            let mut stream = SliceStream::new(session.zone_of(ino.0), self.journals.uploads.clone());
            stream.push_all(part.chunks(block_size).map(|block| list.slice_ref(block)).collect()).await?;
            let (issued, checksums) = stream.finish().expect("the slice has a block");
            self.commit_saved(ino, vec![NewSlice { chunk, position: 0, id: issued.id, size: part.len() as u32, checksums }])
                .await?;
        }
        Ok(())
    }

    async fn commit_saved(&self, ino: Ino, slices: Vec<NewSlice>) -> Result<(), Stop> {
        let committed = self.journals.session.call(Op::CommitSlices { ino, slices, clear_set_id: false }).await;
        // There is no further place for the data, so the rescue begins again after any failure.
        if let Err(error) = committed {
            self.journals.uploads.commit_failed(error);
        }
        Ok(committed.map(drop)?)
    }

    /// Makes a name, or finds the one that an earlier attempt has made.
    async fn make(&self, (parent, name): (Ino, Vec<u8>), node: NewNode, mode: u16, (uid, gid): (u32, u32)) -> Result<Ino, Stop> {
        let session = &self.journals.session;
        let found = match session.call(Op::Make { parent, name: name.clone(), node, mode, uid, gid }).await {
            Ok((Reply::Attr(attr), _)) => QueryReply::Attr(attr),
            Ok(_) | Err(OpError::Refused(ErrorKind::Exists)) => session.query(Query::Lookup { parent, name }).await?,
            Err(error @ OpError::Refused(ErrorKind::Leased)) => {
                session.call(Op::Recall { dir: parent, name, take: true }).await?;
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        };
        self.journals.uploads.progress.moved();
        match found {
            QueryReply::Attr(attr) => Ok(attr.ino),
            other => Err(Stop::Again(format!("unexpected answer {other:?}"))),
        }
    }
}
