//! The list, in a conflict directory, of all changes of a journal that were not applied (law 10).

use super::rules::Record;
use crate::session::Session;
use farshore_types::name::{printable, text};
use farshore_types::{Change, Ino, Query, QueryReply, rfc3339};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The name of the list. Every other entry at the top of a conflict directory begins with a number.
pub(super) const NAME: &[u8] = b"not-applied.txt";

/// The paths of the inodes that were met so far, without a slash at the end.
struct Paths<'a> {
    session: &'a Session,
    known: BTreeMap<Ino, String>,
}

impl Paths<'_> {
    async fn of(&mut self, ino: Ino) -> String {
        if !self.known.contains_key(&ino) {
            let path = match self.session.query(Query::PathOf { ino }).await {
                Ok(QueryReply::Path(Some(path))) => printable(path.trim_end_matches('/')),
                _ => format!("(inode {ino})"),
            };
            self.known.insert(ino, path);
        }
        self.known[&ino].clone()
    }

    async fn of_entry(&mut self, parent: Ino, name: &[u8]) -> String {
        format!("{}/{}", self.of(parent).await, printable(&text(name)))
    }
}

/// One line for each change, with tabs between its time, its kind and its paths. Changes in a row that read alike share a line.
/// `unreadable` has the sequences of the writes whose data is not saved.
pub(super) async fn list(session: &Session, records: &[Record], unreadable: &BTreeSet<u64>) -> String {
    let (mut paths, mut list, mut last) = (Paths { session, known: BTreeMap::new() }, String::new(), String::new());
    for record @ Record { sequence, at, change, .. } in records {
        let line = match change {
            Change::Make { parent, name, ino, .. } => {
                let path = paths.of_entry(*parent, name).await;
                paths.known.insert(*ino, path.clone());
                format!("create\t{path}")
            }
            Change::Unlink { parent, name } | Change::Rmdir { parent, name } => {
                format!("remove\t{}", paths.of_entry(*parent, name).await)
            }
            Change::Rename { parent, name, new_parent, new_name } => {
                format!("rename\t{}\t{}", paths.of_entry(*parent, name).await, paths.of_entry(*new_parent, new_name).await)
            }
            Change::Link { ino, new_parent, new_name } => {
                format!("link\t{}\t{}", paths.of(*ino).await, paths.of_entry(*new_parent, new_name).await)
            }
            Change::SetAttr { ino, .. } => format!("setattr\t{}", paths.of(*ino).await),
            Change::Write { ino, .. } if record.truncated().is_some() => format!("truncate\t{}", paths.of(*ino).await),
            Change::Write { ino, .. } if unreadable.contains(sequence) => format!("lost write\t{}", paths.of(*ino).await),
            Change::Write { ino, .. } => format!("write\t{}", paths.of(*ino).await),
        };
        if line != last {
            list.push_str(&format!("{}\t{line}\n", rfc3339(at.0)));
            last = line;
        }
    }
    list
}

/// The line for the changes in a damaged or missing part of a journal, whose times and paths are not known.
pub(super) fn unreadable(segment: &Path) -> String {
    format!("-\tunreadable\t{}\n", printable(&segment.to_string_lossy()))
}
