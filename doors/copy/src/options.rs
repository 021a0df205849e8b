//! The options of a sync, and what they decide for one key.

use crate::{Entry, Kind, Selection};
use std::num::{NonZeroU16, NonZeroU64};

/// When an entry of the destination is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replace {
    #[default]
    IfSizeDiffers,
    /// If the source's time is later, in whole seconds.
    IfNewer,
    /// As `cp` does: `always`, or unless the size, the mode and the time are the same. Directories and links are always made again.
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
    pub links: bool,
    pub delete_dst: bool,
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
            links: false,
            delete_dst: false,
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

fn is_copy(source: &Entry, there: &Entry) -> bool {
    let mode = |entry: &Entry| entry.permissions.map(|it| it.mode & CP_MODE);
    let is_file = source.kind == Kind::File && source.modified == there.modified;
    mode(source) == mode(there) && (is_file || matches!(source.kind, Kind::Special(..)))
}

impl Options {
    pub(crate) fn deletes_sources(&self) -> bool {
        self.delete_src || self.delete_src_after
    }

    pub(crate) fn decide(&self, source: &Entry, there: Option<&Entry>) -> Action {
        let Some(there) = there else { return if self.existing { Action::Skip } else { Action::Copy } };
        let is_alike = (source.kind, source.size) == (there.kind, there.size);
        // A move that is repeated must also delete the sources that it has copied before, and only those.
        let compares = self.check_all || self.delete_src_after || source.kind == Kind::Link;
        match self.replace {
            Replace::Never => Action::Skip,
            Replace::IfAttributesDiffer { always: false } if is_alike && is_copy(source, there) => Action::Accept,
            Replace::IfAttributesDiffer { .. } => Action::Copy,
            _ if is_alike && source.kind == Kind::Directory => Action::Accept,
            Replace::Always => Action::Copy,
            Replace::IfNewer if source.modified.secs > there.modified.secs => Action::Copy,
            Replace::IfNewer if source.modified.secs < there.modified.secs => Action::Skip,
            Replace::IfNewer if !is_alike && !self.check_all => Action::Skip,
            _ if !is_alike => Action::Copy,
            _ if compares => Action::Compare,
            _ => Action::Accept,
        }
    }
}
