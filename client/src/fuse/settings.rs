//! What a mount shows and how long it trusts its caches, beyond the kernel's flags.

use super::changes::Stamp;
use super::root::Root;
use super::shared::Shared;
use farshore_types::{Attr, Ino, NodeKind};
use std::time::Duration;

/// When reads change the access time, with the meanings of mount(8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AtimeMode {
    #[default]
    Noatime,
    /// If the access time is not after the last change, or is a day old.
    Relatime,
    Strictatime,
}

/// The settings of a mount, for [`mount_configured`](super::mount_configured). The default keeps all promises of `docs/concepts/SEMANTICS.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MountSettings {
    /// The directory that is the mount's root.
    pub root: Ino,
    /// How long the kernel may use attributes.
    pub attr_cache: Duration,
    /// How long the kernel may use the name of anything but a directory.
    pub entry_cache: Duration,
    /// How long the kernel may use the name of a directory.
    pub dir_entry_cache: Duration,
    /// How long a file may be opened again for reading without a query to the leader. Any time above zero gives up close-to-open
    /// consistency.
    pub open_cache: Duration,
    /// It has no effect for a client that cannot write.
    pub atime: AtimeMode,
    /// The user and the group as which the user 0 acts.
    pub root_squash: Option<(u32, u32)>,
    /// Whether the mount may be bound elsewhere with mapped ids. It needs `allow_other` and Linux 6.12. The kernel then names no callers,
    /// so `root_squash` cannot be set, and the mount must be able to see their processes.
    pub idmap: bool,
    /// Whether the kernel knows inodes by their ids instead of their numbers. An earlier release has then made the mount, and a takeover
    /// cannot change the nodes that the kernel has.
    pub(super) shows_ids: bool,
}

impl Default for MountSettings {
    fn default() -> MountSettings {
        MountSettings {
            root: Ino::ROOT,
            attr_cache: crate::volume::ATTRIBUTE_TTL,
            entry_cache: crate::volume::ATTRIBUTE_TTL,
            dir_entry_cache: crate::volume::ATTRIBUTE_TTL,
            open_cache: Duration::ZERO,
            atime: AtimeMode::default(),
            root_squash: None,
            idmap: false,
            shows_ids: false,
        }
    }
}

impl Shared {
    pub(super) fn root(&self) -> Root {
        Root::of(&self.settings)
    }

    /// How long the kernel may use the attributes that it gets now.
    pub(super) fn attr_ttl(&self) -> Duration {
        self.ttl(self.settings.attr_cache)
    }

    /// Records attributes that were asked for at `since`, and are sent now. Returns their time, or `None` if a change has overtaken them.
    pub(super) fn send_attributes(&self, attr: &Attr, since: Stamp) -> Option<Duration> {
        self.invalidations.receive();
        let is_current = self.kernel.send_attributes(attr, since);
        if is_current {
            self.kernel.summaries.learn(attr);
        }
        let ttl = is_current.then(|| self.attr_ttl());
        // The kernel checks one request even against attributes that it may not keep.
        self.kernel.access.learn(attr, Some(ttl.unwrap_or_default()), (&self.kernel.changes, since));
        ttl
    }

    /// The same for a name and its attributes. Returns the time of the attributes first.
    pub(super) fn send_entry(&self, name: (Ino, &[u8]), attr: &Attr, since: Stamp) -> [Option<Duration>; 2] {
        let (attr_ttl, entry_ttl) = (self.send_attributes(attr, since), self.entry_ttl(attr));
        self.kernel.access.named(attr.ino, name.0, entry_ttl, since);
        [attr_ttl, self.kernel.names.send(name, attr, entry_ttl, (&self.kernel.changes, since)).then_some(entry_ttl)]
    }

    /// How long the kernel may use a name of this inode.
    fn entry_ttl(&self, attr: &Attr) -> Duration {
        if self.retries.holds(attr.ino) {
            return Duration::ZERO;
        }
        self.ttl(if attr.kind == NodeKind::Directory { self.settings.dir_entry_cache } else { self.settings.entry_cache })
    }

    /// The default is shorter while a mirror answers, whose state may already be old.
    fn ttl(&self, configured: Duration) -> Duration {
        if configured == crate::volume::ATTRIBUTE_TTL { self.volume.attribute_ttl() } else { configured }
    }
}
