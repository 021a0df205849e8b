//! Where locks are kept, so that all servers know them (law 26).
//!
//! A lock is the attribute `user.webdav.lock.TOKEN` of a directory in `.farshore-locks`, with a [`LockRecord`] as JSON. The directory's name
//! is the token's last digit, because one inode has room for only 256 attributes. Paths begin at the root of the server's own token.

use crate::guard::Names;
use farshore_client::{FsError, Volume};
use farshore_server::names;
use farshore_types::{Attr, ErrorKind, Ino, XattrMode};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

const TOP: &[u8] = b".farshore-locks";
const PREFIX: &str = "user.webdav.lock.";
const SHARDS: u32 = 16;
/// A record stays so many seconds after its end. The clock of another server may be behind, and that one may just renew it.
const KEPT_SECONDS: u64 = 60;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockRecord {
    pub token: String,
    /// Percent-encoded, as in a URL.
    pub path: String,
    pub user: String,
    /// The element by which the client has described itself.
    pub owner: Option<String>,
    pub is_shared: bool,
    pub is_deep: bool,
    /// In seconds since 1970.
    pub ends: u64,
}

pub(crate) fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

impl LockRecord {
    pub fn names(&self) -> Names {
        dav_server::davpath::DavPath::new(&self.path).map(|path| crate::guard::names_of(&path)).unwrap_or_default()
    }

    pub fn covers(&self, path: &[Vec<u8>]) -> bool {
        let own = self.names();
        own == path || self.is_deep && path.starts_with(&own)
    }

    pub fn conflicts_with(&self, other: &LockRecord) -> bool {
        self.token != other.token
            && !(self.is_shared && other.is_shared)
            && (self.covers(&other.names()) || other.covers(&self.names()))
    }

    async fn shard(&self, volume: &Volume) -> Result<Ino, FsError> {
        let name = &self.token.as_bytes()[self.token.len() - 1..];
        Ok(names::ensure_directory(volume, names::own_directory(volume, TOP).await?, name).await?.ino)
    }

    fn attribute(&self) -> Vec<u8> {
        format!("{PREFIX}{}", self.token).into_bytes()
    }

    pub async fn write(&self, volume: &Volume, mode: XattrMode) -> Result<(), FsError> {
        let json = serde_json::to_vec(self).expect("it has only strings and numbers");
        volume.set_xattr(self.shard(volume).await?, &self.attribute(), &json, mode).await.map(drop)
    }

    pub async fn remove(&self, volume: &Volume) -> Result<(), FsError> {
        match volume.remove_xattr(self.shard(volume).await?, &self.attribute()).await {
            Err(error) if error.is(ErrorKind::NoXattr) => Ok(()),
            removed => removed.map(drop),
        }
    }
}

async fn records(volume: &Volume) -> Result<Vec<LockRecord>, FsError> {
    let Some(Attr { ino, .. }) = names::entry(volume, Ino::ROOT, TOP).await? else { return Ok(Vec::new()) };
    let (shards, _) = volume.readdir(ino, None, SHARDS).await?;
    let all = try_join_all(shards.iter().map(|shard| volume.xattrs(&shard.attr)).collect::<Vec<_>>()).await?;
    let parsed = all.iter().flat_map(|xattrs| xattrs.iter()).filter_map(|xattr| serde_json::from_slice(&xattr.value).ok());
    Ok(parsed.filter(|record: &LockRecord| !record.token.is_empty()).collect())
}

/// The locks that have not ended.
pub(crate) async fn read(volume: &Volume) -> Result<Vec<LockRecord>, FsError> {
    Ok(records(volume).await?.into_iter().filter(|record| record.ends >= now()).collect())
}

pub(crate) async fn remove_ended(volume: &Volume) -> Result<(), FsError> {
    for record in records(volume).await?.iter().filter(|record| record.ends.saturating_add(KEPT_SECONDS) < now()) {
        record.remove(volume).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_record_has_a_golden_form_and_conflicts_along_its_path() {
        let json =
            r#"{"token":"urn:uuid:1","path":"/a/b%20c","user":"u","owner":null,"is_shared":false,"is_deep":true,"ends":7}"#;
        let lock: LockRecord = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&lock).unwrap(), json);
        let other = |path: &str, is_deep| LockRecord { token: "2".into(), path: path.into(), is_deep, ..lock.clone() };
        let others = [other("/a/b%20c/d", false), other("/a", true), other("/a", false), other("/a/b%20cd", true)];
        assert_eq!(others.map(|other| lock.conflicts_with(&other)), [true, true, false, false]);
    }
}
