//! Remembers which lost files were exported, so that a dismissal can name the others.
//!
//! An export lies on one machine, and so does its receipt: in the deployment's directory, with one line for each file. Without a receipt
//! a file counts as not exported, which costs only a question.

use super::export::files;
use super::losses::Losses;
use crate::Deployment;
use farshore_types::loss::LostChunk;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

pub(super) struct Receipts(PathBuf);

/// Names one content of a file: that at the end of one lost tail.
fn line(file: &LostChunk) -> String {
    let (rank, index) = file.end;
    format!("{} {} {index} {}\n", rank.failovers, rank.epoch, file.attr.ino)
}

impl Receipts {
    pub fn of(deployment: &Deployment, losses: &Losses) -> Receipts {
        Receipts(deployment.dir.exported(losses.survey.record.uuid))
    }

    fn read(&self) -> BTreeSet<String> {
        fs::read_to_string(&self.0).unwrap_or_default().split_inclusive('\n').map(str::to_owned).collect()
    }

    /// Records that all files of these losses are exported.
    pub fn add(&self, losses: &Losses) -> io::Result<()> {
        let mut all = self.read();
        all.extend(files(&losses.manifest).map(|chunks| line(&chunks[0])));
        farshore_disk::write_durably(&self.0, String::from_iter(all).as_bytes(), 0o600)
    }

    /// The first chunk of each lost file that has content and no receipt.
    pub fn unexported<'a>(&self, losses: &'a Losses) -> Vec<&'a LostChunk> {
        let known = self.read();
        files(&losses.manifest)
            .map(|chunks| &chunks[0])
            .filter(|file| file.attr.size > 0 && !known.contains(&line(file)))
            .collect()
    }

    pub fn forget(&self) {
        // A receipt that stays matches no later loss.
        drop(fs::remove_file(&self.0));
    }
}
