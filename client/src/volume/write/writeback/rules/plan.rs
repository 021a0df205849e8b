//! Decides whether an operation can be kept back. It can if the journal has the lease on every inode that it changes, and the cluster is
//! certain to accept it. Whatever is rare or wrong is left to the cluster.

use super::tree::{Lease, Node, Tree};
use farshore_types::{
    Change, ErrorKind, Ino, InodeFlags, LogTime, MAX_NAME, MAX_SYMLINK, NewNode, NewSlice, NodeKind, Op, RenameMode, TimeChange,
    Timestamp,
};

const NANOS: u32 = 1_000_000_000;

/// How to carry out an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Write a record of this change to the disk, and pass it to [`super::WriteBackState::keep`].
    Keep(Change),
    /// The operation fails.
    Refuse(ErrorKind),
    /// Get this lease, and plan again. Without it, go on as for `Direct`.
    Lease(Ino),
    /// The same for inode numbers.
    Numbers,
    /// Recall the leases on all inodes that the operation changes. Wait until they are released and all present records are applied.
    /// Then send the operation as a client without write-back does.
    Direct,
}

/// `number` is the next free inode number.
pub(super) fn plan(tree: &Tree, op: &Op, at: LogTime, number: Option<Ino>) -> Plan {
    change(tree, op, at, number).map_or_else(|other| other, Plan::Keep)
}

fn change(tree: &Tree, op: &Op, at: LogTime, number: Option<Ino>) -> Result<Change, Plan> {
    require(op.names().iter().all(|(_, name)| is_name(name)))?;
    Ok(match op.clone() {
        Op::Make { parent, name, node, mode, uid, gid } => {
            if let NewNode::Symlink(target) = &node {
                require((1..=MAX_SYMLINK).contains(&target.len()) && !target.contains(&0))?;
            }
            require_free(tree, parent, &name)?;
            // The new directory may belong to another zone.
            require(node != NewNode::Directory || !held(tree, parent)?.attr.flags.has_any(InodeFlags::SPREADS))?;
            Change::Make { parent, name, node, mode, uid, gid, ino: number.ok_or(Plan::Numbers)? }
        }
        Op::Unlink { parent, name } => {
            require(!is_directory(named(tree, parent, &name)?))?;
            Change::Unlink { parent, name }
        }
        Op::Rmdir { parent, name } => {
            let removed = named(tree, parent, &name)?;
            require(is_directory(removed))?;
            removed.names.is_empty().then_some(()).ok_or(Plan::Refuse(ErrorKind::NotEmpty))?;
            Change::Rmdir { parent, name }
        }
        Op::Rename { parent, name, new_parent, new_name, mode: mode @ (RenameMode::Replace | RenameMode::NoReplace) } => {
            let moved = named(tree, parent, &name)?;
            // Only the cluster knows all ancestors of the new parent, of which the directory must not be one.
            require(parent == new_parent || !is_directory(moved))?;
            if mode.keeps_target() {
                require_free(tree, new_parent, &new_name)?;
            } else if let Some(replaced) = directory(tree, new_parent)?.names.get(&new_name) {
                require(*replaced != moved.attr.ino && !is_directory(moved) && !is_directory(held(tree, *replaced)?))?;
            }
            Change::Rename { parent, name, new_parent, new_name }
        }
        Op::Link { ino, new_parent, new_name } => {
            require(!is_directory(held(tree, ino)?))?;
            require_free(tree, new_parent, &new_name)?;
            Change::Link { ino, new_parent, new_name }
        }
        Op::SetAttr { ino, mode, uid, gid, atime, mtime } => {
            let now = Timestamp::from_log_time(at).not_before(held(tree, ino)?.attr.ctime);
            let resolve = |change: TimeChange| if let TimeChange::At(time) = change { time } else { now };
            let (atime, mtime) = (atime.map(resolve), mtime.map(resolve));
            require([atime, mtime].iter().flatten().all(|time| time.nanos < NANOS))?;
            Change::SetAttr { ino, mode, uid, gid, atime, mtime }
        }
        Op::CommitSlices { ino, slices, clear_set_id } | Op::AppendSlices { ino, slices, clear_set_id } => {
            let (file, is_append) = (&held(tree, ino)?.attr, matches!(op, Op::AppendSlices { .. }));
            // Another client may have appended before the lease was granted. The cluster then moves the data.
            let start = slices.first().map(NewSlice::file_start);
            require(file.kind == NodeKind::File && start.is_some() && (!is_append || start == Some(file.size)))?;
            Change::Write { ino, slices, is_append, clear_set_id }
        }
        Op::Truncate { ino, size: 0 } => {
            let file = &held(tree, ino)?.attr;
            require(file.kind == NodeKind::File && !file.flags.has_any(InodeFlags::IMPORTED))?;
            Change::Write { ino, slices: Vec::new(), is_append: false, clear_set_id: false }
        }
        _ => return Err(Plan::Direct),
    })
}

fn require(holds: bool) -> Result<(), Plan> {
    holds.then_some(()).ok_or(Plan::Direct)
}

/// Requires that the directory lacks the name, and that there is memory for it.
fn require_free(tree: &Tree, parent: Ino, name: &[u8]) -> Result<(), Plan> {
    if directory(tree, parent)?.names.contains_key(name) {
        Err(Plan::Refuse(ErrorKind::Exists))
    } else {
        require(!tree.is_full())
    }
}

fn is_name(name: &[u8]) -> bool {
    name.len() <= MAX_NAME && !matches!(name, b"" | b"." | b"..") && !name.iter().any(|byte| matches!(byte, b'/' | 0))
}

fn is_directory(node: &Node) -> bool {
    node.attr.kind == NodeKind::Directory
}

fn held(tree: &Tree, ino: Ino) -> Result<&Node, Plan> {
    let node = tree.get(ino).ok_or(Plan::Lease(ino))?;
    require(node.lease == Lease::Held && node.attr.nlink > 0).map(|()| node)
}

fn directory(tree: &Tree, ino: Ino) -> Result<&Node, Plan> {
    let node = held(tree, ino)?;
    require(is_directory(node)).map(|()| node)
}

fn named<'a>(tree: &'a Tree, parent: Ino, name: &[u8]) -> Result<&'a Node, Plan> {
    held(tree, *directory(tree, parent)?.names.get(name).ok_or(Plan::Refuse(ErrorKind::NotFound))?)
}
