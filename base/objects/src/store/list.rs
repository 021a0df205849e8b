//! Lists objects in byte order of their keys.
//!
//! The walk meets the keys in byte order because it sorts each directory by name, with a slash after the names of subdirectories.
//! It enters only directories that may contain keys after the last one of the previous page. So a page costs only the directories
//! that it crosses, not the whole bucket.

use super::format::ObjectInfo;
use super::path::{self, Part};
use super::write::is_absent;
use super::{Store, StoreError, read};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The parameters of a listing.
#[derive(Clone, Copy, Debug)]
pub struct ListRequest<'a> {
    /// Only keys that start with this.
    pub prefix: &'a str,
    /// Only keys after this one (exclusive).
    pub after: Option<&'a str>,
    /// Fold keys that have a slash after the prefix into one entry that ends at that slash.
    pub fold: bool,
    /// Most entries to return.
    pub limit: usize,
}

/// One entry of a page.
#[derive(Debug)]
pub enum Listed {
    /// An object. If the footer of its file is damaged, `info` is the length of the file in bytes.
    Object { key: String, info: Result<ObjectInfo, u64> },
    /// All keys that start with `prefix`, if the request folds them.
    Folded { prefix: String },
}

/// One page of a listing.
#[derive(Debug)]
pub struct Page {
    pub entries: Vec<Listed>,
    /// Whether more follow.
    pub more: bool,
}

/// Whether the walk goes on.
#[derive(PartialEq, Eq)]
enum Walk {
    On,
    Full,
}

impl Store {
    /// Lists keys in byte order.
    pub fn list(&self, request: &ListRequest<'_>) -> Result<Page, StoreError> {
        let mut page = Page { entries: Vec::new(), more: false };
        if request.limit > 0 {
            page.more = walk(&self.root, "", request, &mut page.entries)? == Walk::Full;
        }
        Ok(page)
    }
}

fn walk(directory: &Path, key: &str, request: &ListRequest<'_>, entries: &mut Vec<Listed>) -> Result<Walk, StoreError> {
    for found in sorted(directory, key, request)? {
        let step = match found {
            WalkEntry::Object { key, path } => visit_object(&path, key, request, entries)?,
            WalkEntry::Directory { key, path } => visit_directory(&path, key, request, entries)?,
        };
        if step == Walk::Full {
            return Ok(Walk::Full);
        }
    }
    Ok(Walk::On)
}

fn visit_directory(path: &Path, key: String, request: &ListRequest<'_>, entries: &mut Vec<Listed>) -> Result<Walk, StoreError> {
    let folds = request.fold && key.len() > request.prefix.len();
    if !folds {
        return walk(path, &key, request, entries);
    }
    if request.after == Some(key.as_str()) || !holds_object(path)? {
        return Ok(Walk::On);
    }
    if entries.len() == request.limit {
        return Ok(Walk::Full);
    }
    entries.push(Listed::Folded { prefix: key });
    Ok(Walk::On)
}

fn visit_object(path: &Path, key: String, request: &ListRequest<'_>, entries: &mut Vec<Listed>) -> Result<Walk, StoreError> {
    if entries.len() == request.limit {
        return Ok(Walk::Full);
    }
    let file = match File::open(path) {
        Ok(file) => file,
        // The object was deleted after the directory was read.
        Err(error) if is_absent(&error) => return Ok(Walk::On),
        Err(error) => return Err(StoreError::io("open", path)(error)),
    };
    let info = match read::read_info(&file, path)? {
        Ok(info) => Ok(info),
        Err(why) => {
            tracing::warn!(key, %why, "an object is damaged");
            Err(file.metadata().map_err(StoreError::io("look at", path))?.len())
        }
    };
    entries.push(Listed::Object { key, info });
    Ok(Walk::On)
}

/// An entry that the walk finds in a directory. The key of a directory ends in a slash; so may an object's.
enum WalkEntry {
    Object { key: String, path: PathBuf },
    Directory { key: String, path: PathBuf },
}

impl WalkEntry {
    fn key(&self) -> &str {
        match self {
            WalkEntry::Object { key, .. } | WalkEntry::Directory { key, .. } => key,
        }
    }
}

/// The entries of a directory that may belong to the page, in the order of their keys.
fn sorted(directory: &Path, key: &str, request: &ListRequest<'_>) -> Result<Vec<WalkEntry>, StoreError> {
    let listing = match fs::read_dir(directory) {
        Ok(listing) => listing,
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        Err(error) => return Err(StoreError::io("read", directory)(error)),
    };
    let mut found = Vec::new();
    for entry in listing {
        let entry = entry.map_err(StoreError::io("read", directory))?;
        match path::part_of(&entry.file_name()) {
            Some(Part::Object(part)) => {
                let key = format!("{key}{part}");
                if wants_object(&key, request) {
                    found.push(WalkEntry::Object { key, path: entry.path() });
                }
            }
            Some(Part::Directory(part)) => {
                let key = format!("{key}{part}/");
                if wants_directory(&key, request) {
                    found.push(WalkEntry::Directory { key, path: entry.path() });
                }
            }
            None => {}
        }
    }
    found.sort_unstable_by(|a, b| a.key().cmp(b.key()));
    Ok(found)
}

fn wants_object(key: &str, request: &ListRequest<'_>) -> bool {
    key.starts_with(request.prefix) && request.after.is_none_or(|after| key > after)
}

/// Whether the page may contain a key that starts with `key`.
fn wants_directory(key: &str, request: &ListRequest<'_>) -> bool {
    let prefix_fits = key.starts_with(request.prefix) || request.prefix.starts_with(key);
    // If `after` is greater than `key` but does not start with it, it is greater than all keys below `key`.
    prefix_fits && request.after.is_none_or(|after| key > after || after.starts_with(key))
}

fn holds_object(directory: &Path) -> Result<bool, StoreError> {
    let everything = ListRequest { prefix: "", after: None, fold: false, limit: 1 };
    let mut entries = Vec::new();
    walk(directory, "", &everything, &mut entries)?;
    Ok(!entries.is_empty())
}
