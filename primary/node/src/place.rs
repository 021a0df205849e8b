//! Tells a restart of a node's process from a start that may be that of a clone (law 19).
//!
//! A process that finds its directory as the last one has left it, in the same boot, is that one's only successor. After a reboot or a copy,
//! another machine may run on the same data. So a primary then serves only once no other leader has answered its [claim](crate::owner).

use crate::layout::PLACE;
use farshore_primary::Node;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The boot and the directory in which a group runs.
pub struct Place {
    node: Arc<Node>,
    file: PathBuf,
    name: String,
}

impl Place {
    /// Closes the node's gate if the group last ran in another place.
    pub fn enter(node: Arc<Node>, directory: &Path) -> Place {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let (device, inode) = fs::metadata(directory).map_or((0, 0), |found| (found.dev(), found.ino()));
        let place = Place { node, file: directory.join(PLACE), name: format!("{} {device} {inode}\n", boot.trim()) };
        match fs::read(&place.file) {
            Ok(last) => place.node.observations.handover().gate.may_be_copy = last != place.name.as_bytes(),
            Err(_) => place.record(),
        }
        place
    }

    pub fn is_new(&self) -> bool {
        self.node.observations.handover().gate.may_be_copy
    }

    /// Opens the gate, for later starts in this place too.
    pub fn settle(&self) {
        if std::mem::take(&mut self.node.observations.handover().gate.may_be_copy) {
            self.record();
        }
    }

    fn record(&self) {
        if let Err(error) = farshore_disk::write_durably(&self.file, self.name.as_bytes(), 0o644) {
            tracing::warn!(%error, "{} was not written", self.file.display());
        }
    }
}
