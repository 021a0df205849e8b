//! Tells a client where the inodes are that it has looked for in this zone (law 44).

use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::ZoneId;
use farshore_types::{ErrorKind, Ino, InodeFlags, Query, QueryReply};
use farshore_wire::v1;

pub(super) fn place(ino: Ino, zone: ZoneId) -> v1::Place {
    v1::Place { ino: ino.0, zone: zone.0.into() }
}

fn forwards(kv: &dyn KvRead, inos: impl IntoIterator<Item = Ino>) -> Result<Vec<v1::Place>, StorageError> {
    inos.into_iter().filter_map(|ino| farshore_meta::forward_of(kv, ino).map(|to| Some(place(ino, to?))).transpose()).collect()
}

/// For the result of a query in this state.
pub(super) fn of_answer(
    kv: &dyn KvRead,
    query: &Query,
    result: &Result<QueryReply, ErrorKind>,
) -> Result<Vec<v1::Place>, StorageError> {
    match result {
        Err(ErrorKind::Stale) => forwards(kv, query.subject()),
        Err(_) => Ok(Vec::new()),
        Ok(reply) => forwards(kv, reply.attrs().filter(|attr| attr.flags.has_any(InodeFlags::JUNCTION)).map(|attr| attr.ino)),
    }
}

/// For a request that was refused as stale in an earlier state. One of its inodes may have been away then, and be back by now.
pub(crate) fn of_request(kv: &dyn KvRead, residents: [Option<Ino>; 2], own: ZoneId) -> Result<Vec<v1::Place>, StorageError> {
    let mut places = forwards(kv, residents.into_iter().flatten())?;
    for ino in residents.into_iter().flatten() {
        places.extend(farshore_meta::arrived_at(kv, ino)?.map(|_| place(ino, own)));
    }
    Ok(places)
}
