//! The journal of a restore, `NAME.restore` in its directory. It exists from before the first change until the restore is done, and lets a repeated
//! command go on with the same moment. Its lock keeps a second restore out.
//!
//! The file only grows. Each line has the magic with the version, the CRC-32C of a record, and that record as JSON. A last line
//! without its end was cut off by a crash, and what it announces has not begun.

use crate::{Error, io_error};
use farshore_types::{Ino, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const MAGIC: &str = "farshore-restore-1";

/// What the command was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub volume: String,
    pub path: String,
    /// As it was typed, since `2h` means another moment each time.
    pub at: Option<String>,
}

/// A request, and the state that it was resolved to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub request: Request,
    pub checkpoint_us: u64,
    pub index: u64,
    pub chain: String,
    /// Earlier releases named the history only by the time of its checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failovers: Option<u32>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    Plan(Plan),
    /// The uuid of the volume that was found empty, and gets the files.
    Target(String),
    /// An inode of the backup whose copy lacks blocks.
    Holes(u64),
    /// Whether the volume is being used to make snapshots and the trash, so that its tree is not that of the backup.
    InPast(bool),
}

impl Record {
    fn line(&self) -> String {
        let json = serde_json::to_string(self).expect("plain data always serialises");
        format!("{MAGIC} {:08x} {json}\n", crc32c::crc32c(json.as_bytes()))
    }

    fn parse(line: &[u8]) -> Option<Record> {
        let line = std::str::from_utf8(line).ok()?;
        serde_json::from_str::<Record>(line.splitn(3, ' ').nth(2)?).ok().filter(|record| record.line() == line)
    }
}

/// The records are those of earlier runs.
#[derive(Debug, Default)]
pub struct Journal {
    path: PathBuf,
    /// `None` until it is made, and if it cannot be made.
    file: Option<File>,
    pub plan: Option<Plan>,
    target: Option<String>,
    holes: BTreeSet<u64>,
    pub is_in_past: bool,
}

impl Journal {
    /// Reads the journal at this path, if there is one.
    pub fn open(path: PathBuf) -> Result<Journal, Error> {
        let mut journal = Journal { path, ..Journal::default() };
        let mut file = match OpenOptions::new().read(true).append(true).open(&journal.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(journal),
            opened => journal.locked(opened)?,
        };
        let (mut bytes, mut length) = (vec![], 0);
        file.read_to_end(&mut bytes).map_err(|error| io_error("read", &journal.path, &error))?;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            match Record::parse(line) {
                Some(Record::Plan(plan)) => journal.plan = Some(plan),
                Some(Record::Target(target)) => journal.target = Some(target),
                Some(Record::Holes(ino)) => journal.holes.extend([ino]),
                Some(Record::InPast(is)) => journal.is_in_past = is,
                None if !line.ends_with(b"\n") && line.iter().zip(MAGIC.as_bytes()).all(|(one, other)| one == other) => break,
                None => {
                    let what = format!("{} is damaged, or is not the journal of a restore", journal.path.display());
                    return Err(Error::failed(what, "move it away, or choose another name with --as"));
                }
            }
            length += line.len() as u64;
        }
        file.set_len(length).map_err(|error| io_error("write", &journal.path, &error))?;
        Ok(Journal { file: Some(file), ..journal })
    }

    fn locked(&self, opened: io::Result<File>) -> Result<File, Error> {
        let file = opened.map_err(|error| io_error("open", &self.path, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(Error::failed(format!("another restore is at work on {}", self.path.display()), "wait until it has ended"))
            }
            Err(TryLockError::Error(error)) => Err(io_error("lock", &self.path, &error)),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records the plan, unless an earlier run has. Returns `false` if the directory takes no files; the restore then has no journal.
    pub fn begin(&mut self, plan: Plan) -> Result<bool, Error> {
        if self.file.is_none() {
            self.file = match OpenOptions::new().create_new(true).append(true).mode(0o600).open(&self.path) {
                Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) => {
                    return Ok(false);
                }
                made => Some(self.locked(made)?),
            };
            let directory = self.path.parent().unwrap_or(Path::new("."));
            farshore_disk::sync_directory(directory).map_err(|error| io_error("write", directory, &error))?;
        }
        if self.plan.is_none() {
            self.append(&Record::Plan(plan))?;
        }
        Ok(true)
    }

    fn append(&self, record: &Record) -> Result<(), Error> {
        let Some(mut file) = self.file.as_ref() else { return Ok(()) };
        let written = file.write_all(record.line().as_bytes()).and_then(|()| file.sync_data());
        written.map_err(|error| io_error("write", &self.path, &error))
    }

    /// Whether an earlier run has begun to fill this volume.
    pub fn has_target(&self, volume: Uuid) -> bool {
        self.target == Some(volume.to_string())
    }

    pub fn set_target(&self, volume: Uuid) -> Result<(), Error> {
        self.append(&Record::Target(volume.to_string()))
    }

    pub fn set_in_past(&self, is: bool) -> Result<(), Error> {
        self.append(&Record::InPast(is))
    }

    /// Whether an earlier run has left holes in the copy of this inode.
    pub fn has_holes(&self, ino: Ino) -> bool {
        self.holes.contains(&ino.0)
    }

    pub fn add_holes(&self, ino: Ino) -> Result<(), Error> {
        if self.has_holes(ino) { Ok(()) } else { self.append(&Record::Holes(ino.0)) }
    }

    /// Removes the journal, after which the restore cannot be continued.
    pub fn end(&self) -> Result<(), Error> {
        let removed = self.file.as_ref().map_or(Ok(()), |_| std::fs::remove_file(&self.path));
        removed.map_err(|error| io_error("remove", &self.path, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_about_the_past_counts() {
        let temp = tempfile::tempdir().unwrap();
        let line = |json: &str| format!("farshore-restore-1 {:08x} {json}\n", crc32c::crc32c(json.as_bytes()));
        let (begun, ended) = (line(r#"{"in_past":true}"#), line(r#"{"in_past":false}"#));
        for (name, text, expected) in [("begun", begun.clone(), true), ("ended", begun + &ended, false)] {
            std::fs::write(temp.path().join(name), text).unwrap();
            assert_eq!(Journal::open(temp.path().join(name)).unwrap().is_in_past, expected);
        }
    }

    #[test]
    fn law_26_a_journal_has_golden_lines_and_opens_wherever_a_crash_has_cut_it() {
        let temp = tempfile::tempdir().unwrap();
        let (path, volume) = (temp.path().join("old.restore"), Uuid([1; 16]));
        let request = Request { volume: "demo".into(), path: "/a b".into(), at: Some("2h".into()) };
        let plan = Plan { request, checkpoint_us: 5, index: 7, chain: "ab".into(), failovers: None };
        let with_history = serde_json::to_string(&Plan { failovers: Some(2), ..plan.clone() }).unwrap();
        assert!(with_history.ends_with(r#""chain":"ab","failovers":2}"#), "{with_history}");
        let mut journal = Journal::open(path.clone()).unwrap();
        assert!(journal.begin(plan.clone()).unwrap());
        journal.set_target(volume).and_then(|()| journal.add_holes(Ino(9))).unwrap();
        assert!(Journal::open(path.clone()).unwrap_err().what.contains("another restore is at work"));
        drop(journal);
        let text = std::fs::read_to_string(&path).unwrap();
        let golden = [
            r#"{"plan":{"request":{"volume":"demo","path":"/a b","at":"2h"},"checkpoint_us":5,"index":7,"chain":"ab"}}"#,
            r#"{"target":"01010101010101010101010101010101"}"#,
            r#"{"holes":9}"#,
        ];
        assert_eq!(
            text,
            golden.map(|json| format!("farshore-restore-1 {:08x} {json}\n", crc32c::crc32c(json.as_bytes()))).concat()
        );
        // Each case has its own file, because a process that another test starts may hold a lock for a moment.
        let open = |name: usize, text: &str| {
            let path = temp.path().join(name.to_string());
            std::fs::write(&path, text).unwrap();
            Journal::open(path)
        };
        for length in 0..=text.len() {
            let (journal, lines) = (open(length, &text[..length]).unwrap(), text[..length].matches('\n').count());
            let found = [journal.plan.as_ref() == Some(&plan), journal.has_target(volume), journal.has_holes(Ino(9))];
            assert_eq!(found, [lines > 0, lines > 1, lines > 2], "{length} bytes");
        }
        assert!(open(1000, &text.replace(":7", ":8")).is_err() && open(1001, "notes").is_err());
    }
}
