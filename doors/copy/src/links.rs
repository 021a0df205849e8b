//! Decides whether a symbolic link within a source would bring something out of a private directory (law 36).

use crate::access::SEARCH_BITS;
use crate::entry::directories_above;
use crate::job::acl;
use crate::store::TOP;
use crate::{Error, Permissions, Store};
use farshore_types::Xattr;

/// What decides who can search a directory.
struct Door {
    permissions: Permissions,
    acl: Option<Xattr>,
}

impl Door {
    async fn of(store: &dyn Store, key: &[u8]) -> Result<Option<Door>, Error> {
        let Some(directory) = store.stat(key, true).await? else { return Ok(None) };
        let acl = acl(&store.xattrs(&directory).await?).cloned();
        Ok(directory.permissions.map(|permissions| Door { permissions, acl }))
    }

    fn is_open(&self) -> bool {
        self.permissions.mode & SEARCH_BITS == SEARCH_BITS && self.acl.is_none()
    }

    /// Whether everybody who can search the other directory can search this one.
    fn admits_all_of(&self, other: &Door) -> bool {
        let (own, its) = (self.permissions, other.permissions);
        let is_alike = own.gid == its.gid && self.acl == other.acl && its.mode & SEARCH_BITS & !own.mode == 0;
        own.uid == its.uid && (is_alike || its.mode & SEARCH_BITS == 0)
    }
}

/// Whether everybody who can reach the link with this key can also reach its target, whose key has no links.
pub(crate) async fn opens_nothing(store: &dyn Store, link: &[u8], target: &[u8]) -> Result<bool, Error> {
    'doors: for key in directories_above(target).filter(|directory| !link.starts_with(directory)) {
        let Some(door) = Door::of(store, key).await? else { return Ok(false) };
        if door.is_open() {
            continue;
        }
        for above in [TOP].into_iter().chain(directories_above(link)) {
            if Door::of(store, above).await?.is_some_and(|above| door.admits_all_of(&above)) {
                continue 'doors;
            }
        }
        return Ok(false);
    }
    Ok(true)
}
