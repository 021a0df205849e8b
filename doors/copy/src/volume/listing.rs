//! Gives the entries of a volume's directory, a page at a time.

use super::{VolumeDirectory, entry_of};
use crate::walk::{Child, Identity, PAGE, Tree};
use crate::{Entry, Error, Kind, Store};
use farshore_types::{DirEntry, Ino, NodeKind};

pub(crate) struct Cursor {
    ino: Ino,
    key: Vec<u8>,
    after: Option<Vec<u8>>,
    has_ended: bool,
}

impl Tree for VolumeDirectory {
    type Cursor = Cursor;

    fn store(&self) -> impl Store {
        self.clone()
    }

    async fn top(&self) -> Result<Option<(Cursor, Identity)>, Error> {
        Ok(self.top.get().map(|&ino| (Cursor { ino, key: vec![], after: None, has_ended: false }, (0, ino.0))))
    }

    async fn enter(&self, parent: &Cursor, child: &Child) -> Result<Cursor, Error> {
        Ok(Cursor {
            ino: Ino(child.entry.identity.1),
            key: [&parent.key[..], &child.entry.key, b"/"].concat(),
            after: None,
            has_ended: false,
        })
    }

    async fn page(&self, cursor: &mut Cursor, follows_links: bool) -> Result<Option<Vec<Child>>, Error> {
        if cursor.has_ended {
            return Ok(None);
        }
        let page = self.volume.readdir(cursor.ino, cursor.after.take(), PAGE as u32).await;
        let (entries, more) = page.map_err(|error| self.failed(&cursor.key, &error))?;
        (cursor.after, cursor.has_ended) = (entries.last().map(|last| last.name.clone()), !more);
        let mut children = Vec::with_capacity(entries.len());
        for DirEntry { name, attr } in entries {
            let (is_followed, mut entry) = (follows_links && attr.kind == NodeKind::Symlink, entry_of(name, &attr));
            if is_followed {
                let key = [&cursor.key[..], &entry.key].concat();
                match self.find_inside(&key).await {
                    Ok(Some((found, target))) => entry = Entry { target, ..entry_of(entry.key, &found) },
                    Ok(None) => entry.kind = Kind::UnsafeLink,
                    Err(error) if error.is_missing() => entry.kind = Kind::BrokenLink,
                    Err(error) => return Err(self.failed(&key, &error)),
                }
            }
            children.push(Child { entry, is_followed, changed: attr.ctime });
        }
        Ok(Some(children))
    }

    async fn sweep(&self, parent: &Cursor, name: &[u8]) {
        let _ = self.volume.unlink(parent.ino, name).await;
    }
}
