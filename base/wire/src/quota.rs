//! Quotas as operators see them.

use farshore_types::Ino;
use farshore_types::quota::QuotaTarget;
use serde::{Deserialize, Deserializer, Serialize};

/// A quota counts as nearly full from this share of one of its limits on.
pub const NEARLY_FULL: f64 = 0.9;

/// One quota.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotaView {
    /// `volume`, `directory`, `user` or `group`.
    pub kind: String,
    /// The inode number of a directory, or the number of a user or a group; 0 for the volume.
    #[serde(deserialize_with = "number")]
    pub id: u64,
    /// The present path of a directory; `None` for other kinds, and if it was not found.
    pub path: Option<String>,
    pub used_bytes: u64,
    pub used_inodes: u64,
    /// `None`: no limit.
    pub max_bytes: Option<u64>,
    pub max_inodes: Option<u64>,
}

/// A node sends the id of a directory, by which the commands of every release find its quota. Smaller values are their own numbers.
fn number<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Ok(Ino::from_number(u64::deserialize(from)?).number())
}

impl QuotaView {
    /// The `kind` and the `id` of a target, as a node sends them.
    pub fn name_of(target: QuotaTarget) -> (&'static str, u64) {
        match target {
            QuotaTarget::Volume => ("volume", 0),
            QuotaTarget::Directory(ino) => ("directory", ino.0),
            QuotaTarget::User(uid) => ("user", u64::from(uid)),
            QuotaTarget::Group(gid) => ("group", u64::from(gid)),
        }
    }

    pub fn is_of(&self, target: QuotaTarget) -> bool {
        (self.kind.as_str(), Ino::from_number(self.id).0) == QuotaView::name_of(target)
    }

    /// What it limits, for people.
    pub fn subject(&self) -> String {
        match &self.path {
            Some(path) => path.clone(),
            None if self.is_of(QuotaTarget::Volume) => self.kind.clone(),
            None => format!("{} {}", self.kind, self.id),
        }
    }

    /// The used share of the limit that is closer; above 1 if a limit was set below the usage.
    pub fn fullness(&self) -> f64 {
        let share = |used: u64, limit: Option<u64>| limit.map_or(0.0, |limit| used as f64 / limit as f64);
        share(self.used_bytes, self.max_bytes).max(share(self.used_inodes, self.max_inodes))
    }
}

/// The quotas of a volume.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QuotaList {
    pub quotas: Vec<QuotaView>,
    /// Whether usage is still being counted, so that the figures are too low.
    pub is_counting: bool,
    /// The most that clients with write-back have reserved from one quota.
    pub reserved_bytes: u64,
    pub reserved_inodes: u64,
    /// Clients with write-back that were asked to commit what they keep back, and have not finished.
    pub recalled_journals: u64,
}
