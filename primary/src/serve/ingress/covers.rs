//! Tells a client under which promises it may keep an answer (law 29), and adds the slices of the small files in that answer.

use super::reader::QueuedQuery;
use crate::plant::{self, PromiseFault};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::promise::FoundSlices;
use farshore_types::{Attr, ErrorKind, Ino, NodeKind, Query, QueryReply};
use farshore_wire::v1::{self, query_request::Caching};

/// The slices of a file come with its name if it has at most so many bytes and ranges. That bounds the answer (law 27).
const SMALL_BYTES: u64 = 1 << 20;
const RANGES_MAX: usize = 2;
/// The same for the checksums of one slice, which may be much longer than the file.
const CHECKSUMS_MAX: usize = 16;

fn cover(kv: &dyn KvRead, ino: Ino) -> Result<u64, StorageError> {
    let find = if plant::has(PromiseFault::LeasesCovered) {
        farshore_meta::deciding_directory
    } else {
        farshore_meta::covering_directory
    };
    Ok(find(kv, ino)?.map_or(0, |directory| directory.0))
}

/// The cover of an inode that was found in a directory which covers itself.
fn cover_of_entry(kv: &dyn KvRead, directory: Ino, found: &Attr) -> Result<u64, StorageError> {
    match found.kind {
        NodeKind::File if found.nlink > 1 && plant::has(PromiseFault::LinksCovered) => Ok(directory.0),
        NodeKind::Directory if plant::has(PromiseFault::SubdirectoriesCovered) => Ok(directory.0),
        _ if plant::has(PromiseFault::LeasesCovered) => cover(kv, found.ino),
        _ => Ok(farshore_meta::covering_directory_of_entry(kv, directory, found)?.map_or(0, |directory| directory.0)),
    }
}

/// Fills in the `covers` and `slices` of an answer with this result.
pub(super) fn add(
    kv: &dyn KvRead,
    asked: &QueuedQuery,
    result: &Result<QueryReply, ErrorKind>,
    answer: &mut v1::Answer,
) -> Result<(), StorageError> {
    let is_kept = asked.caching != Caching::None && matches!(result, Ok(_) | Err(ErrorKind::NotFound));
    let Some(subject) = asked.query.subject().filter(|_| is_kept) else { return Ok(()) };
    let is_promised = asked.caching != Caching::Wanted;
    let found: Vec<&Attr> = match (&asked.query, result) {
        (Query::Lookup { .. }, Ok(QueryReply::Attr(attr))) => vec![attr],
        (_, Ok(QueryReply::Entries { entries, .. })) if is_promised => entries.iter().map(|entry| &entry.attr).collect(),
        _ => Vec::new(),
    };
    let of_subject = cover(kv, subject)?;
    answer.covers.push(of_subject);
    let mut slices = FoundSlices::new();
    for attr in found {
        let directory = if of_subject == subject.0 { cover_of_entry(kv, subject, attr)? } else { cover(kv, attr.ino)? };
        answer.covers.push(directory);
        let is_small = attr.kind == NodeKind::File && (1..=SMALL_BYTES).contains(&attr.size);
        if (is_promised && is_small && directory != 0)
            && let Ok(QueryReply::Slices(views)) = farshore_meta::query(kv, &Query::Slices { ino: attr.ino, chunk: 0 })?
            && (1..=RANGES_MAX).contains(&views.iter().map(|view| view.ranges.len()).sum())
            && views.iter().all(|view| view.slice.checksums.len() <= CHECKSUMS_MAX)
        {
            slices.push((attr.ino, attr.version, views));
        }
    }
    if !slices.is_empty() {
        answer.slices = farshore_wire::encode(&slices);
    }
    Ok(())
}
