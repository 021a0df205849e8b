//! Clones of files and trees.

use super::{Cause, FileSystem, Result};
use crate::volume::Entry;
use std::path::Path;

impl FileSystem {
    /// Copies a file or a tree as metadata: the copy shares all blocks with `from`, and appears at `to` when it is complete. Does not follow a
    /// symbolic link at the end of `from`. The cluster checks that the caller may read everything in the tree.
    ///
    /// The copies belong to the caller, and get the caller's umask and the present time. With `preserve` they keep modes, times and ACLs,
    /// and if the caller is root also their owners.
    pub async fn clone_tree(&self, from: impl AsRef<Path>, to: impl AsRef<Path>, preserve: bool) -> Result<()> {
        let to = to.as_ref().to_owned();
        let cloned = self.on_path("clone_tree", from.as_ref(), |fs, from| async move {
            let source = fs.find(&from, false).await?;
            let Entry { directory, name } = fs.vacant(&to, source.kind).await?;
            let cloner = fs.caller.cloner(preserve);
            fs.volume.clone_tree(source.ino, (directory.ino, name.as_slice()), cloner, |_| {}).await.map_err(Cause::Volume)?;
            Ok(())
        });
        cloned.await
    }
}
