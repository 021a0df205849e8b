//! Reports of the clients: the answers that they got, and the expected contents of their directories at the end.

use farshore_types::{Ino, Locked, Outcome, Sequence, SessionId, SliceId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// A file as its only writer knows it from its answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileKnown {
    pub ino: Ino,
    pub size: u64,
    /// The newest slice that must be visible.
    pub slice: Option<SliceId>,
}

/// A directory that one session created and wrote.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    pub name: String,
    pub ino: Option<Ino>,
    pub files: BTreeMap<String, FileKnown>,
    /// Names with an operation that was unanswered when the session ended.
    pub unknown: BTreeSet<String>,
}

/// An answer that a client got.
#[derive(Clone, Debug)]
pub struct Answered {
    pub session: SessionId,
    pub sequence: Sequence,
    pub outcome: Outcome,
}

/// Collects the reports of all clients.
#[derive(Default)]
pub struct ClientReports {
    answers: Mutex<Vec<Answered>>,
    directories: Mutex<BTreeMap<String, Directory>>,
}

impl ClientReports {
    pub fn answered(&self, answer: Answered) {
        self.answers.locked().push(answer);
    }

    /// The answers since the last call.
    pub fn take_answers(&self) -> Vec<Answered> {
        std::mem::take(&mut *self.answers.locked())
    }

    /// Sets the expected contents of a directory.
    pub fn publish(&self, directory: &Directory) {
        self.directories.locked().insert(directory.name.clone(), directory.clone());
    }

    pub fn directories(&self) -> Vec<Directory> {
        self.directories.locked().values().cloned().collect()
    }
}
