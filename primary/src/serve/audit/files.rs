//! The audit log on a node's disk: files of JSON lines, each named by the time at which it was begun. They are not flushed, so a power cut
//! may take the last lines. A line that is torn is skipped.

use farshore_types::is_far_ahead;
use farshore_types::topology::AuditSpec;
use farshore_wire::audit::{AuditCursor, AuditPage, AuditRecord};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

/// Records are removed by whole files. So a file has at most this share of the time and of the bytes that are kept.
const SHARES: u64 = 16;
/// Most bytes that are read for one page. Paths and texts are cut, so that lines are far shorter.
const PAGE_BYTES: usize = 4 << 20;

pub struct Files {
    directory: PathBuf,
    spec: AuditSpec,
    /// The length of each file, by its name.
    lengths: BTreeMap<u64, u64>,
    /// The last file, if this process has begun it and no write to it has failed.
    open: Option<File>,
    /// The latest timestamp so far. Timestamps never fall below it, so records stay in order when the clock is set back a little.
    newest_us: u64,
}

impl Files {
    pub fn open(directory: &Path, spec: AuditSpec) -> io::Result<Files> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut lengths = BTreeMap::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".jsonl")?.parse().ok()) {
                lengths.insert(name, entry.metadata()?.len());
            }
        }
        Ok(Files { directory: directory.to_owned(), spec, lengths, open: None, newest_us: 0 })
    }

    fn path(&self, name: u64) -> PathBuf {
        self.directory.join(format!("{name:020}.jsonl"))
    }

    fn keep_us(&self) -> u64 {
        self.spec.keep.as_micros() as u64
    }

    /// The time for the next records.
    pub fn stamp(&mut self, now_us: u64) -> u64 {
        self.newest_us = if is_far_ahead(self.newest_us, now_us) { now_us } else { self.newest_us.max(now_us) };
        self.newest_us
    }

    /// Adds whole lines, which have the time of the last [`Files::stamp`].
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let (last, length) = self.lengths.last_key_value().map_or((0, 0), |(name, length)| (*name, *length));
        let has_space = length < self.spec.limit.0 / SHARES && self.newest_us < last + self.keep_us() / SHARES;
        let (name, mut file) = match self.open.take().filter(|_| has_space) {
            Some(file) => (last, file),
            None => {
                let name = self.newest_us.max(last + 1);
                (name, File::create(self.path(name))?)
            }
        };
        *self.lengths.entry(name).or_default() += lines.len() as u64;
        file.write_all(lines)?;
        self.open = Some(file);
        Ok(())
    }

    /// Removes the files whose records are all from before `expired_us`, and those that are too many.
    pub fn prune(&mut self, expired_us: u64) -> io::Result<()> {
        while let Some((&name, _)) = self.lengths.first_key_value() {
            let is_old = name.saturating_add(self.keep_us() / SHARES) < expired_us;
            if !is_old && self.lengths.values().sum::<u64>() <= self.spec.limit.0 {
                break;
            }
            fs::remove_file(self.path(name))
                .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
            self.lengths.remove(&name);
            self.open.take_if(|_| self.lengths.is_empty());
        }
        Ok(())
    }

    /// The next part to read for a reader at `at` that wants no record from before `since_us`; `None` if nothing is left.
    pub fn locate(&self, at: AuditCursor, since_us: u64) -> Option<Unread> {
        let first = self.lengths.range(..since_us).next_back().map_or(0, |(name, _)| *name).max(at.file);
        let begins = |name: u64| if name == at.file { at.offset } else { 0 };
        let (&file, &length) = self.lengths.range(first..).find(|(name, length)| begins(**name) < **length)?;
        Some(Unread { path: self.path(file), at: AuditCursor { file, offset: begins(file) }, length })
    }
}

/// The unread part of a file. It is read without the lock that writers need.
pub struct Unread {
    path: PathBuf,
    at: AuditCursor,
    length: u64,
}

impl Unread {
    pub fn read(&self, is_wanted: impl Fn(&AuditRecord) -> bool) -> io::Result<AuditPage> {
        let mut bytes = vec![0; PAGE_BYTES.min((self.length - self.at.offset) as usize)];
        let read = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            file => file?.read_at(&mut bytes, self.at.offset)?,
        };
        let whole = bytes[..read].iter().rposition(|byte| *byte == b'\n').map(|last| last + 1);
        let lines = bytes[..whole.unwrap_or(0)].split(|byte| *byte == b'\n');
        let records = lines.filter_map(|line| serde_json::from_slice(line).ok()).filter(is_wanted).collect();
        let offset = whole.or((read > 0).then_some(read)).map_or(self.length, |taken| self.at.offset + taken as u64);
        Ok(AuditPage { records, next: AuditCursor { offset, ..self.at }, more: true })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::ByteCount;
    use std::time::Duration;

    const SECOND: u64 = 1_000_000;

    fn add(files: &mut Files, second: u64) {
        let time = files.stamp(second * SECOND);
        files
            .append(format!("{{\"time_us\":{time},\"holder\":\"node\",\"address\":\"::1\",\"action\":\"x\"}}\n").as_bytes())
            .unwrap();
    }

    fn seconds(files: &Files, at: &mut AuditCursor, since: u64) -> Vec<u64> {
        let mut found = vec![];
        while let Some(unread) = files.locate(*at, since * SECOND) {
            let page = unread.read(|record| record.time_us >= since * SECOND).unwrap();
            found.extend(page.records.iter().map(|record| record.time_us / SECOND));
            *at = page.next;
        }
        found
    }

    #[test]
    fn records_outlive_a_restart_and_a_torn_line_and_go_by_age_and_by_size() {
        let directory = std::env::temp_dir().join(format!("farshore-audit-{}", std::process::id()));
        let spec = AuditSpec { keep: Duration::from_secs(160), limit: ByteCount(1 << 20), reads: false };
        let mut files = Files::open(&directory, spec).unwrap();
        [100, 105, 103, 120].into_iter().for_each(|second| add(&mut files, second));
        let mut follower = AuditCursor::default();
        assert_eq!(seconds(&files, &mut follower, 101), [105, 105, 120]);
        files.append(b"{\"time_us\":1").unwrap();
        let mut files = Files::open(&directory, spec).unwrap();
        add(&mut files, 121);
        assert_eq!(seconds(&files, &mut follower, 101), [121]);
        files.prune(105 * SECOND).unwrap();
        assert_eq!(seconds(&files, &mut AuditCursor::default(), 0), [100, 105, 105, 120, 121]);
        files.prune(115 * SECOND).unwrap();
        assert_eq!(seconds(&files, &mut AuditCursor::default(), 0), [120, 121]);
        files.spec.limit = ByteCount(100);
        files.prune(115 * SECOND).unwrap();
        assert_eq!((seconds(&files, &mut AuditCursor::default(), 0), fs::read_dir(&directory).unwrap().count()), (vec![121], 1));
        assert_eq!([9000, 122].map(|second| files.stamp(second * SECOND) / SECOND), [9000, 122], "the clock was wrong");
        fs::remove_dir_all(&directory).unwrap();
    }
}
