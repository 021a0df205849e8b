//! Access times, which only mounts that ask for them record.

use crate::error::FsError;
use crate::volume::Volume;
use farshore_types::{Ino, LogTime, Op, Reply};

#[doc(hidden)]
impl Volume {
    /// Records that the inode was read at this time of the cluster's clock.
    pub(crate) async fn set_atime(&self, ino: Ino, at: LogTime) -> Result<(), FsError> {
        self.commit_kept_of(ino).await?;
        let op = Op::SetAtime { ino };
        let answer = self.session.call_at(op, Some(at)).await;
        let (reply, index) = answer.map_err(|error| FsError::of_op(error, format!("set the access time of {ino}")))?;
        if let Reply::Attr(attr) = reply {
            self.cache().accessed(&attr, index);
        }
        Ok(())
    }
}
