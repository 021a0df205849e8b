//! The library deletes the destination of a MOVE before it renames. Zones may refuse that rename, so they are asked before anything is deleted.

use crate::refusal::Refusal;
use crate::visit::Visit;
use dav_server::fs::FsResult;
use farshore_types::{ErrorKind, RenameMode};
use http::StatusCode;

impl Visit {
    /// To be called before each removal, when the library has checked all conditions and locks.
    pub async fn check_move(&self) -> FsResult<()> {
        match self.asked.destination.as_ref().filter(|_| self.asked.method == "MOVE" && self.volume.zone_count() > 1) {
            Some(destination) => self.rehearsed.get_or_try_init(|| self.rehearse_move(destination)).await.copied(),
            None => Ok(()),
        }
    }

    /// A rename that may replace nothing brings both directories into one zone, and passes all rules of zones before it finds the name taken.
    async fn rehearse_move(&self, destination: &[Vec<u8>]) -> FsResult<()> {
        let ((parent, name), (new_parent, new_name)) = (self.place(&self.asked.target).await?, self.place(destination).await?);
        match self.volume.rename(parent, name, new_parent, new_name, RenameMode::NoReplace).await {
            Err(error) if error.is(ErrorKind::Exists) => Ok(()),
            Err(error) => Err(self.refuse(error)),
            // The move is done, and the library must not go on to delete its result.
            Ok(()) => Err(self.refuse(Refusal::new(StatusCode::CREATED, "another client has removed the destination first"))),
        }
    }
}
