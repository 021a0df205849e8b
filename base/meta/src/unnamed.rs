//! Files that are created without a name (`O_TMPFILE`). Such a file is an orphan from the start, so it is purged when its last session
//! closes it or ends. Unlike an unlinked file it can be given a name.

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::Window;
use crate::txn::SharedRead;
use farshore_types::{Ino, Sequence, SessionId};
use serde::{Deserialize, Serialize};

/// The request that created a file which has never had a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unnamed {
    pub session: SessionId,
    pub sequence: Sequence,
}

/// Whether the creator of an unnamed file has yet to acknowledge the reply. The leader records the file as open only when it sends that
/// reply, so it must not purge the file until then.
pub fn awaits_its_creator(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    let inode: Option<Inode> = kv.row(&key::inode(ino))?;
    let Some(Unnamed { session, sequence }) = inode.and_then(|inode| inode.unnamed) else { return Ok(false) };
    Ok(kv.row::<Window>(&key::window(session))?.is_some_and(|window| window.acknowledged < sequence))
}
