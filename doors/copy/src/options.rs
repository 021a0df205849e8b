//! The options of a sync, and what they decide for one key.

use crate::{Entry, Kind, Permissions, Selection};
use std::num::{NonZeroU16, NonZeroU64};

/// When an entry of the destination is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replace {
    /// If the sizes differ, or the bytes of a file whose times do not show that it is a copy.
    #[default]
    IfChanged,
    IfSizeDiffers,
    /// If the source's time is later. Within one second, which is all that a bucket tells, as `IfChanged` unless it is earlier.
    IfNewer,
    /// As `cp` does: `always`, or unless the size, the mode, the time and the bytes are the same. Directories and links are always made again.
    IfAttributesDiffer {
        always: bool,
    },
    Always,
    Never,
}

/// Each is a flag of `farshore sync`, which docs/guides/SYNC.md describes.
#[derive(Clone, Debug)]
pub struct Options {
    pub selection: Selection,
    pub replace: Replace,
    pub existing: bool,
    pub dirs: bool,
    pub perms: bool,
    /// The bits that `cp` takes from modes.
    pub umask: u16,
    /// Whether a copy may give privileges: by set-id bits with `perms`, and in `cp` by being a device or by attributes that only root can set.
    pub privileged: bool,
    pub links: bool,
    pub delete_dst: bool,
    pub allow_empty_source: bool,
    pub delete_src: bool,
    pub delete_src_after: bool,
    pub check_all: bool,
    pub check_new: bool,
    pub dry: bool,
    pub limit: Option<u64>,
    pub max_failure: Option<u64>,
    pub threads: NonZeroU16,
    pub bytes_per_second: Option<NonZeroU64>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            selection: Selection::default(),
            replace: Replace::default(),
            existing: false,
            dirs: false,
            perms: false,
            umask: 0,
            privileged: false,
            links: false,
            delete_dst: false,
            allow_empty_source: false,
            delete_src: false,
            delete_src_after: false,
            check_all: false,
            check_new: false,
            dry: false,
            limit: None,
            max_failure: None,
            threads: NonZeroU16::new(10).expect("it is not 0"),
            bytes_per_second: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The destination has no copy, and gets none.
    Skip,
    /// The destination's entry counts as a copy.
    Accept,
    /// Copy it if the contents differ.
    Compare,
    Copy,
}

/// The bits of a mode that `cp` keeps. The copy may have another owner, so it gets no set-id bits.
pub(crate) const CP_MODE: u16 = 0o1777;

/// The bits of the umask do not count, because they depend on the ACL. A copy that is accepted gets the right ones.
fn is_copy(source: &Entry, there: &Entry, umask: u16) -> bool {
    let mode = |entry: &Entry| entry.permissions.map(|it| it.mode & CP_MODE & !umask);
    let is_file = source.kind == Kind::File && source.modified == there.modified;
    mode(source) == mode(there) && (is_file || matches!(source.kind, Kind::Special(..)))
}

impl Options {
    pub(crate) fn deletes_sources(&self) -> bool {
        self.delete_src || self.delete_src_after
    }

    /// The permissions that `perms` gives a copy. The set-group-id bit of a directory is no privilege.
    pub(crate) fn permissions(&self, source: &Entry) -> Option<Permissions> {
        let bits = if self.privileged || source.kind == Kind::Directory { u16::MAX } else { CP_MODE };
        source.permissions.map(|it| Permissions { mode: it.mode & bits, ..it })
    }

    /// Whether the times say that `there` was copied from this version. A file gets the time of its source, and an object that of its
    /// upload. A program can set a file's time back, so the source must also have changed in an earlier second than the copy. That does not
    /// count for `IfNewer`, which is also used in both directions.
    pub(crate) fn is_dated_as_copy(&self, source: &Entry, there: &Entry) -> bool {
        let is_object = there.permissions.is_none();
        let is_timed = if is_object { source.modified.secs < there.modified.secs } else { source.modified == there.modified };
        is_timed && (self.replace != Replace::IfChanged || source.changed.secs < there.changed.secs)
    }

    /// Whether the times decide which files are read.
    pub(crate) fn has_quick_check(&self) -> bool {
        self.replace == Replace::IfChanged && !self.check_all && !self.deletes_sources()
    }

    pub(crate) fn decide(&self, source: &Entry, there: Option<&Entry>) -> Action {
        let Some(there) = there else { return if self.existing { Action::Skip } else { Action::Copy } };
        let is_alike = (source.kind, source.size) == (there.kind, there.size);
        // Only the bytes prove that a source may be deleted.
        let compares = self.check_all
            || self.deletes_sources()
            || source.kind == Kind::Link
            || (self.replace != Replace::IfSizeDiffers && !self.is_dated_as_copy(source, there));
        match self.replace {
            Replace::Never => Action::Skip,
            Replace::IfAttributesDiffer { always: false } if is_alike && is_copy(source, there, self.umask) => {
                if source.kind == Kind::File { Action::Compare } else { Action::Accept }
            }
            Replace::IfAttributesDiffer { .. } => Action::Copy,
            _ if is_alike && source.kind == Kind::Directory => Action::Accept,
            Replace::Always => Action::Copy,
            Replace::IfNewer if source.modified.secs > there.modified.secs => Action::Copy,
            Replace::IfNewer if source.modified < there.modified => Action::Skip,
            _ if !is_alike => Action::Copy,
            _ if compares => Action::Compare,
            _ => Action::Accept,
        }
    }
}
