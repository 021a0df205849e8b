//! The model's holes, unnamed files and whiteouts.

use super::*;

impl Model {
    pub(super) fn punch(&mut self, ino: Ino, range: std::ops::Range<u64>, extend: bool) -> Verdict {
        let (length, bytes) = self.file(ino)?;
        bytes.retain(|at, _| !range.contains(at));
        *length = (*length).max(if extend { range.end } else { 0 });
        Ok(())
    }

    pub(super) fn make_unnamed(&mut self, parent: Ino, made: Option<Ino>) -> Verdict {
        self.names(parent)?;
        let made = made.expect("a make that is done has a number");
        assert!(self.nodes.insert(made, Node::File(0, Bytes::new())).is_none(), "law 7: an inode number is used once");
        self.unnamed.insert(made);
        Ok(())
    }

    /// A rename, and then a whiteout if the old name has become free. `h` has applied the operation, and gives the whiteout its number.
    pub(super) fn whiteout(&mut self, h: &History<Memory>, old: (Ino, &[u8]), new: (Ino, &[u8]), replace: bool) -> Verdict {
        self.rename(old, new, if replace { RenameMode::Replace } else { RenameMode::NoReplace })?;
        if !self.names(old.0)?.contains_key(old.1) {
            let found = h.query(Query::Lookup { parent: old.0, name: old.1.to_vec() });
            let Ok(QueryReply::Attr(made)) = found else { panic!("no whiteout: {found:?}") };
            assert!(self.nodes.insert(made.ino, Node::Other(NodeKind::CharDevice)).is_none());
            self.set(old.0, old.1, Some(made.ino));
        }
        Ok(())
    }
}
