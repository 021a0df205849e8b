//! A directory tree as the checks see it: names, contents, and who may use them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    pub mode: u32,
    pub owner: u32,
    pub has_acl: bool,
}

impl Access {
    pub fn of_root(mode: u32) -> Access {
        Access { mode, owner: 0, has_acl: false }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub enum Content {
    Directory,
    Bytes(Arc<[u8]>),
    /// A read has failed.
    Unreadable,
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Content::Directory => write!(f, "a directory"),
            Content::Bytes(bytes) => {
                let sum = bytes.iter().fold(0_u16, |sum, byte| sum.wrapping_mul(31).wrapping_add(u16::from(*byte)));
                write!(f, "{} bytes with the sum {sum:04x}", bytes.len())
            }
            Content::Unreadable => write!(f, "unreadable"),
        }
    }
}

#[derive(Clone)]
pub struct Node {
    /// Names with the same number are hard links. The number itself is never compared.
    pub inode: u64,
    pub access: Access,
    pub content: Content,
}

impl Node {
    pub fn bytes(&self) -> Option<&[u8]> {
        if let Content::Bytes(bytes) = &self.content { Some(bytes) } else { None }
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        (self.access, &self.content) == (other.access, &other.content)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Access { mode, owner, has_acl } = self.access;
        write!(f, "{:?}, mode {mode:o}, owner {owner}{}", self.content, if has_acl { ", an ACL" } else { "" })
    }
}

/// The nodes below a directory, by their relative paths.
pub type Tree = BTreeMap<String, Node>;

/// Leaves out the drafts of interrupted copies, whose names begin with a dot, and conflict copies.
pub fn read(root: &Path) -> io::Result<Tree> {
    let (mut tree, mut directories) = (Tree::new(), vec![String::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || name.contains(".conflict-") {
                continue;
            }
            let (path, metadata) = (format!("{directory}{name}"), entry.metadata()?);
            let content = if metadata.is_dir() {
                directories.push(format!("{path}/"));
                Content::Directory
            } else {
                fs::read(entry.path()).map_or(Content::Unreadable, |bytes| Content::Bytes(bytes.into()))
            };
            let access = Access { mode: metadata.mode() & 0o7777, owner: metadata.uid(), has_acl: has_acl(&entry.path()) };
            tree.insert(path, Node { inode: metadata.ino(), access, content });
        }
    }
    Ok(tree)
}

fn has_acl(path: &Path) -> bool {
    let path = CString::new(path.as_os_str().as_bytes()).unwrap();
    // SAFETY: both strings end in a zero, and a length of 0 makes the call write nothing.
    unsafe { libc::getxattr(path.as_ptr(), c"system.posix_acl_access".as_ptr(), std::ptr::null_mut(), 0) > 0 }
}

pub fn unreadable(tree: &Tree) -> BTreeSet<&str> {
    tree.iter().filter(|(_, node)| node.content == Content::Unreadable).map(|(path, _)| path.as_str()).collect()
}

/// A sentence for each path at which the trees differ.
pub fn differences(expected: &Tree, found: &Tree) -> Vec<String> {
    let show = |node: Option<&Node>| node.map_or("nothing".to_owned(), |node| format!("{node:?}"));
    let paths: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    let different = paths.into_iter().filter(|path| expected.get(*path) != found.get(*path));
    different.map(|path| format!("{path} is {} in place of {}", show(found.get(path)), show(expected.get(path)))).collect()
}
