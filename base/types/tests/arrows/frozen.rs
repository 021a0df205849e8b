//! Checks that nobody edits the frozen programs in `interface/`. Each stands for the programs that users have written against a release.
//! We cannot edit those, so a change that needs an edit of a frozen program breaks them.

use crate::tree::{self, File};
use crate::{none_of, root};

/// The folders of the frozen programs, with their checksums. A release adds rows, and no row ever changes but for its path.
const FROZEN: [(&str, u64); 4] = [
    ("interface/e34e12a9/c/", 0x7754_86fc_1c29_1451),
    ("interface/e34e12a9/java/", 0x767a_74b9_0f8b_7e86),
    ("interface/e34e12a9/python/", 0x1c85_a78f_7f21_7a99),
    ("interface/e34e12a9/rust/src/", 0x12a2_e1d5_2f86_e192),
];

/// FNV-1a of the names and texts of a folder's files, which must be sorted. It is there to find mistakes, not forgeries.
fn checksum(files: &[File], folder: &str) -> u64 {
    let parts = files.iter().filter_map(|file| Some([file.path.strip_prefix(folder)?, "\0", &file.text, "\0"]));
    parts
        .flatten()
        .flat_map(str::bytes)
        .fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

fn edited(files: &[File], frozen: &[(&str, u64)]) -> Vec<String> {
    let sentence = |(folder, recorded): &(&str, u64)| {
        let found = checksum(files, folder);
        let mend = "restore its files from git, and change the product so that they work as they are";
        (found != *recorded).then(|| format!("{folder}: is frozen, and now has the checksum {found:#018x}: {mend}"))
    };
    frozen.iter().filter_map(sentence).collect()
}

#[test]
fn no_frozen_program_was_edited() {
    none_of(edited(&tree::files(&root()), &FROZEN));
}

#[test]
fn a_planted_edit_of_a_frozen_program_is_found() {
    let files = |all: &[(&str, &str)]| -> Vec<File> {
        all.iter().map(|(path, text)| File { path: (*path).into(), text: (*text).into() }).collect()
    };
    let frozen = [("a/", checksum(&files(&[("a/b", "one"), ("a/c", "two")]), "a/"))];
    let found = |all: &[(&str, &str)]| edited(&files(all), &frozen).len();
    assert_eq!(found(&[("a/b", "one"), ("a/c", "two"), ("d/e", "other")]), 0);
    assert_eq!(found(&[("a/b", "one"), ("a/c", "too")]), 1);
    assert_eq!(found(&[("a/b", "one"), ("a/d", "two")]), 1);
    assert_eq!(found(&[("a/b", "one")]), 1);
    assert_eq!(found(&[("a/b", "one"), ("a/c", "two"), ("a/d", "")]), 1);
}
