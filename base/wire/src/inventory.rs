//! Answers about files: which blocks they have, whether a region has those, and how large a tree is.

use farshore_types::{BlockKey, LogIndex};
use serde::{Deserialize, Serialize};

/// Most blocks in one question about their presence. A page of files has no more.
pub const PAGE_BLOCKS: usize = 4096;

/// Where a tree walk resumes. The walk visits names in byte order, and a directory before what is in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalkCursor {
    /// The path of the last inode that the walk visited, relative to the walk's start.
    pub names: Vec<Vec<u8>>,
    /// If that inode is a file with more blocks: the chunk at which to resume, and how many of its blocks were listed.
    pub within: Option<(u32, usize)>,
}

/// A regular file. One with many blocks is in several pages in a row, and one with several names is listed under each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileBlocks {
    /// From the volume's root.
    pub path: Vec<u8>,
    pub size: u64,
    pub blocks: Vec<BlockKey>,
    /// Whether its bytes are an object of another program, of which no region has a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_imported: bool,
}

/// Some files, as they were at `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePage {
    pub index: LogIndex,
    pub files: Vec<FileBlocks>,
    /// `None` in the last page.
    pub next: Option<WalkCursor>,
}

/// A name in a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeEntry {
    pub name: Vec<u8>,
    pub is_directory: bool,
    /// Sizes and number of the regular files at and below it.
    pub bytes: u64,
    pub files: u64,
    /// Whether the count ended before the tree did.
    pub at_least: bool,
}

/// A page of the names of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeView {
    pub entries: Vec<TreeEntry>,
    pub more: bool,
    /// The whole tree as a quota counts it; `None` unless the volume has a quota and its usage is counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<farshore_types::quota::Amount>,
}
