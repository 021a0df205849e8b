//! `--subdir`: the directory of a volume that a mount shows as its root. The mount keeps that directory if it is moved.

use crate::error::CliError;
use crate::output::note;
use farshore_client::Volume;
use farshore_client::fs::Caller;
use farshore_client::internal::paths::{self, Links, PathError, Walk};
use farshore_treesync::umask;
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};
use std::sync::Arc;

/// The mode of the directories that a mount makes, before the umask.
const MODE: u16 = 0o755;

pub struct Subdir {
    volume: Arc<Volume>,
    pub ino: Ino,
    /// The path at the time of the mount.
    path: String,
}

fn is_missing(error: &PathError) -> bool {
    matches!(error, PathError::Volume { source, .. } if source.is(ErrorKind::NotFound))
}

impl Subdir {
    /// Resolves the path, which begins at the root of the client's token. Makes missing directories, as JuiceFS does. They belong to the
    /// user who mounts, or to the one as whom that user acts. A takeover makes none.
    pub async fn find(
        volume: &Arc<Volume>,
        path: &str,
        root_squash: Option<(u32, u32)>,
        is_takeover: bool,
    ) -> Result<Subdir, CliError> {
        let path = format!("/{}", path.trim_matches('/'));
        let found = match paths::resolve(volume, path.as_bytes(), true).await {
            Err(error) if is_missing(&error) && !volume.is_read_only() && !is_takeover => {
                let user = Caller::process();
                let owner = root_squash.filter(|_| user.uid() == super::ROOT).unwrap_or((user.uid(), user.gid()));
                make(volume, &path, owner)
                    .await
                    .inspect(|_| note(&format!("note: --subdir {path:?} did not exist, and was made")))
            }
            found => found,
        };
        let mend =
            "name a directory of the volume; a read-only mount or a takeover cannot make it, and a mirror may not have it yet";
        match found {
            Ok(attr) if attr.kind == NodeKind::Directory => Ok(Subdir { volume: volume.clone(), ino: attr.ino, path }),
            Ok(_) => Err(CliError::failed(format!("--subdir: {path:?} is not a directory"), "name a directory of the volume")),
            Err(error) => Err(CliError::failed(format!("--subdir: {error}"), mend)),
        }
    }

    /// The present path of the directory; `None` if it was removed, or the cluster cannot name it.
    pub async fn present_path(&self) -> Option<String> {
        if self.is_at(&self.path).await && !self.path.split('/').any(|name| name == "..") {
            return Some(self.path.clone());
        }
        let path = self.volume.path_of(self.ino).await.ok()??;
        // The cluster answers with text, which leads nowhere if a name on the way is none.
        self.is_at(&path).await.then_some(path)
    }

    async fn is_at(&self, path: &str) -> bool {
        paths::resolve(&self.volume, path.as_bytes(), false).await.is_ok_and(|attr| attr.ino == self.ino)
    }
}

/// Makes the directories of an absolute path that do not exist. Other mounts may make them at the same time.
async fn make(volume: &Volume, path: &str, owner: (u32, u32)) -> Result<Attr, PathError> {
    let how = Walk { links: Links::All, makes: Some((MODE & !umask(), owner)), ..Walk::default() };
    let trail = volume.walk(Ino::ROOT, path.as_bytes(), how).await;
    trail.end().map_err(|source| PathError::Volume { path: path.into(), source })?;
    paths::resolve(volume, path.as_bytes(), true).await
}
