//! How open a new file or directory may be, if it does not get the permissions of its source (law 36).

use crate::access::SEARCH_BITS;
use crate::job::acl;
use crate::{Entry, Error, Store};
use farshore_client::internal::copies::{OWNER_BITS, SHARED_BITS};
use farshore_types::SET_GID;
use rustix::fs::Mode;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

/// The process's umask.
pub fn umask() -> u16 {
    static UMASK: LazyLock<u16> = LazyLock::new(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let told = status.lines().find_map(|line| u16::from_str_radix(line.strip_prefix("Umask:")?.trim(), 8).ok());
        // umask(2) tells it only by changing it for all threads. What those create meanwhile is private.
        told.unwrap_or_else(|| {
            let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
            rustix::process::umask(mask);
            mask.bits() as u16
        })
    });
    *UMASK
}

/// What a source allows. The store also applies the umask, unless a default ACL takes its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    mode: u16,
    gid: u32,
}

impl Limit {
    /// That of a source without permissions.
    pub const NONE: Limit = Limit::new(0o777, 0);
    pub(crate) const OWNER: Limit = Limit::new(OWNER_BITS, 0);

    pub(crate) const fn new(mode: u16, gid: u32) -> Limit {
        Limit { mode: mode & 0o777, gid }
    }

    /// The bits that a copy with this group may have. In another group, anybody may be among the source's group or among its others.
    pub(crate) fn with_group(self, gid: u32) -> u16 {
        let both = self.mode & self.mode >> 3 & 0o007;
        if gid == self.gid { self.mode } else { self.mode & OWNER_BITS | both << 3 | both }
    }

    /// The same for a copy that this process makes in a directory with this mode and group.
    pub(crate) fn in_directory(self, mode: u16, gid: u32) -> u16 {
        self.with_group(if mode & SET_GID == 0 { farshore_client::internal::process_owner().1 } else { gid })
    }

    /// What both allow.
    pub(crate) fn and(self, other: Limit) -> Limit {
        Limit { mode: self.mode & other.with_group(self.gid), ..self }
    }

    /// What the entries of a directory with this limit may allow: nothing to those who cannot search it.
    pub(crate) fn of_entries(self) -> Limit {
        Limit { mode: OWNER_BITS | ((self.mode & SEARCH_BITS) * 0o7), ..self }
    }

    /// Whether it can take a bit from a directory that the umask leaves.
    pub(crate) fn exceeds_umask(self) -> bool {
        !(self.with_group(!self.gid) | OWNER_BITS | umask()) & 0o777 != 0
    }
}

/// The mode that allows no more than an entry does, without its ACL.
pub(crate) async fn mode_without_acl(store: &dyn Store, entry: &Entry) -> Result<u16, Error> {
    let mode = entry.permissions.map_or(0, |it| it.mode);
    Ok(if acl(&store.xattrs(entry).await?).is_some() { mode & !SHARED_BITS } else { mode })
}

pub(crate) async fn limit_of(store: &dyn Store, source: &Entry) -> Result<Limit, Error> {
    let Some(permissions) = source.permissions else { return Ok(Limit::NONE) };
    Ok(Limit::new(mode_without_acl(store, source).await?, permissions.gid).and(source.within))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_36_another_group_gets_only_what_everybody_had() {
        for (mode, elsewhere) in [(0o640, 0o600), (0o664, 0o644), (0o705, 0o700), (0o755, 0o755)] {
            let limit = Limit::new(mode | 0o6000, 77_001);
            assert_eq!([limit.in_directory(0o2755, 77_001), limit.in_directory(0o755, 77_001)], [mode, elsewhere]);
        }
    }
}
