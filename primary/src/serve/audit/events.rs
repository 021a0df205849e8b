//! Says what operations do, in the words of the audit log.

use farshore_meta::LastPaths;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::name::text;
use farshore_types::zone::NEEDS_MEETING;
use farshore_types::{AnyOp, ErrorKind, ExtendedOp, Ino, MAX_NAME, NewNode, Op, Outcome, Query, QueryReply, Reply};
use farshore_wire::audit::AuditEvent;

/// A record has only the beginning of a longer path.
pub(super) const PATH_BYTES_MAX: usize = 4096;

/// An inode, or a name in a directory.
struct Subject {
    ino: Ino,
    name: Option<Vec<u8>>,
    /// The inode's path, once it is known.
    path: Option<Vec<u8>>,
}

impl Subject {
    fn find(&mut self, kv: &dyn KvRead, paths: &mut LastPaths) -> Result<(), StorageError> {
        if self.path.is_none() {
            self.path = paths.of(kv, self.ino)?.map(|path| path[..path.len().min(PATH_BYTES_MAX)].to_vec());
        }
        Ok(())
    }

    fn text(self) -> String {
        let base = self.path.map_or_else(|| format!("inode {}", self.ino), |path| text(&path));
        self.name.map_or_else(|| base.clone(), |name| format!("{}/{}", base.trim_end_matches('/'), text(&name)))
    }
}

/// An operation whose outcome is not known yet.
pub struct Intent {
    action: &'static str,
    subject: Subject,
    to: Option<Subject>,
    detail: String,
    residents: [Option<Ino>; 2],
    is_carry: bool,
}

impl Intent {
    /// `None` for an operation that changes nothing which a program can see, or only an access time.
    pub fn of(op: &AnyOp) -> Option<Intent> {
        let residents = op.residents();
        // The cluster cannot check that a repack keeps the files' bytes.
        if let AnyOp::Extended(ExtendedOp::Repack(repack)) = op {
            let (subject, detail) =
                (Subject { ino: Ino::ROOT, name: None, path: None }, format!("repack of slice {}", repack.from.pack.id));
            return Some(Intent { action: "write", subject, to: None, detail, residents, is_carry: false });
        }
        if let Some((ino, detail)) = op.rule() {
            let subject = Subject { ino, name: None, path: None };
            return Some(Intent { action: "setflags", subject, to: None, detail: detail.to_owned(), residents, is_carry: false });
        }
        Some(Intent { is_carry: op.is_carry(), ..Intent::of_effective(&*op.effective()?, residents)? })
    }

    fn of_effective(op: &Op, residents: [Option<Ino>; 2]) -> Option<Intent> {
        let inode = |ino: &Ino| Subject { ino: *ino, name: None, path: None };
        let entry = |parent, name: &[u8]| Subject { name: Some(name[..name.len().min(MAX_NAME + 1)].to_vec()), ..inode(parent) };
        let (action, subject, to, detail) = match op {
            Op::Make { parent, name, node, uid, .. } | Op::MakeAs { parent, name, node, uid, .. } => {
                let action = match node {
                    NewNode::File => "create",
                    NewNode::Directory => "mkdir",
                    NewNode::Symlink(_) => "symlink",
                    _ => "mknod",
                };
                (action, entry(parent, name), None, format!("uid {uid}"))
            }
            Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } | Op::UnlinkVersion { parent, name, .. } => {
                ("unlink", entry(parent, name), None, String::new())
            }
            Op::Rmdir { parent, name } => ("rmdir", entry(parent, name), None, String::new()),
            Op::MakeUnnamed { parent, uid, .. } => ("create", inode(parent), None, format!("a file without a name, uid {uid}")),
            Op::Punch { ino, offset, length, .. } => ("write", inode(ino), None, format!("a hole of {length} bytes at {offset}")),
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                let detail = if matches!(mode, farshore_types::RenameMode::Whiteout { .. }) { "leaves a whiteout" } else { "" };
                ("rename", entry(parent, name), Some(entry(new_parent, new_name)), detail.to_owned())
            }
            Op::Link { ino, new_parent, new_name } => ("link", inode(ino), Some(entry(new_parent, new_name)), String::new()),
            Op::SetAttr { ino, mode, uid, gid, atime, mtime } => {
                let parts = [
                    mode.map(|mode| format!("mode {mode:04o}")),
                    uid.map(|uid| format!("uid {uid}")),
                    gid.map(|gid| format!("gid {gid}")),
                    atime.or(*mtime).map(|_| "times".to_owned()),
                ];
                ("setattr", inode(ino), None, parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
            }
            Op::SetXattr { ino, name, value, .. } => {
                let action = if value.is_some() { "setxattr" } else { "removexattr" };
                // The value is left out, because it may be a secret.
                (action, inode(ino), None, farshore_types::name::text(&name[..name.len().min(MAX_NAME + 1)]))
            }
            Op::SetFlags { ino, flags } => ("setflags", inode(ino), None, flags.letters()),
            Op::Truncate { ino, size } | Op::Extend { ino, size } => ("truncate", inode(ino), None, format!("{size} bytes")),
            Op::CommitSlices { ino, .. } | Op::CommitStaged { ino, .. } | Op::CommitAppend { ino, .. } => {
                ("write", inode(ino), None, String::new())
            }
            Op::AppendSlices { ino, .. } => ("write", inode(ino), None, String::new()),
            Op::ShareSlices { source, ino, .. } => ("write", inode(ino), None, format!("slices of inode {source}")),
            Op::CloneTree(farshore_types::CloneAction::Begin { source, parent, cloner }) => {
                ("clone", inode(source), (parent != source).then(|| inode(parent)), format!("begun by uid {}", cloner.uid))
            }
            Op::CloneTree(farshore_types::CloneAction::Finish { parent, name, .. }) => {
                ("clone", entry(parent, name), None, "complete".to_owned())
            }
            Op::CloneTree(_) => return None,
            // The cluster cannot check that a merge keeps the file's bytes.
            Op::Merge(merge) => ("write", inode(&merge.ino), None, "merge of small writes".to_owned()),
            Op::Salvage(salvage) => ("write", inode(&salvage.ino), None, "salvage from older slices".to_owned()),
            Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::SetAtime { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::Recall { .. }
            | Op::Lock { .. }
            | Op::ReportStaged { .. }
            | Op::Journal { .. }
            | Op::UseBucket { .. } => return None,
        };
        Some(Intent { action, subject, to, detail, residents, is_carry: false })
    }

    /// Resolves the paths that are still unknown. Called before the operation, which may remove them, and after it, for paths that
    /// concurrent operations created.
    pub fn find(&mut self, kv: &dyn KvRead, paths: &mut LastPaths) -> Result<(), StorageError> {
        std::iter::once(&mut self.subject).chain(&mut self.to).try_for_each(|subject| subject.find(kv, paths))
    }

    /// Whether the client repeats the operation in another zone or after a meeting, and it is recorded then.
    pub fn is_sent_on(&self, kv: &dyn KvRead, outcome: &Outcome) -> Result<bool, StorageError> {
        if *outcome == Err(ErrorKind::Stale) {
            for ino in self.residents.into_iter().flatten() {
                if farshore_meta::forward_of(kv, ino)?.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(*outcome == Err(NEEDS_MEETING) || (self.is_carry && *outcome == Err(ErrorKind::Unsupported)))
    }

    pub fn ended(
        mut self,
        kv: &dyn KvRead,
        paths: &mut LastPaths,
        outcome: Result<&Outcome, &str>,
    ) -> Result<AuditEvent, StorageError> {
        self.find(kv, paths)?;
        match (outcome, self.to.as_ref().unwrap_or(&self.subject)) {
            (Ok(Ok(Reply::Attr(attr))), Subject { ino, name: Some(name), .. }) => paths.note(attr.ino, *ino, name),
            // A program may go on writing to the file that it has removed.
            (Ok(Ok(Reply::Removed(attr))), Subject { ino, name: Some(name), .. }) if self.to.is_none() => {
                paths.note(attr.ino, *ino, name)
            }
            (Ok(Ok(_)), Subject { ino, name: Some(name), .. }) if self.to.is_some() => {
                let moved = farshore_meta::query(kv, &Query::Lookup { parent: *ino, name: name.clone() })?;
                if let Ok(QueryReply::Attr(moved)) = moved {
                    paths.note(moved.ino, *ino, name);
                }
            }
            _ => {}
        }
        let error = outcome.map_or_else(|why| Some(why.to_owned()), |outcome| outcome.as_ref().err().map(ToString::to_string));
        let (path, to) = (Some(self.subject.text()), self.to.map(Subject::text));
        Ok(AuditEvent { action: self.action.to_owned(), path, to, detail: self.detail, error })
    }
}
