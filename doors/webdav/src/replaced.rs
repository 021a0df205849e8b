//! What a collection replaces when it is copied or moved onto another. Each new entry gets the access of its namesake (law 36).
//!
//! The library deletes the destination first. So the two trees are compared, and the user's permissions checked, before its first removal.

use crate::content;
use crate::guard::Names;
use crate::refusal::Refusal;
use crate::visit::Visit;
use dav_server::fs::FsResult;
use farshore_client::Volume;
use farshore_client::internal::Use;
use farshore_server::{Access, Expected, Reader, names};
use farshore_types::{Attr, NodeKind};
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;
use std::collections::BTreeMap;

/// Most entries that one request replaces. One that would replace more is refused.
const REPLACED_MAX: usize = 100_000;

/// The entries that have a namesake of their kind in the source, by their paths below the destination. The top has the empty path.
pub(crate) type Replaced = BTreeMap<Names, (NodeKind, Access)>;

impl Visit {
    /// To be called before each removal.
    pub async fn note_replaced(&self) -> FsResult<()> {
        match (&self.asked.destination, self.seen.get()) {
            (Some(destination), Some(Some(source))) if source.kind == NodeKind::Directory => {
                self.replaced.get_or_try_init(|| self.compare(source, destination)).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    async fn compare(&self, source: &Attr, destination: &[Vec<u8>]) -> FsResult<Replaced> {
        let (actor, volume, mut replaced) = (&self.actor, &*self.volume, Replaced::new());
        let ((parent, _), top) = (self.place(destination).await?, self.find(destination).await?);
        let mut pairs = Vec::from_iter((top.kind == source.kind).then(|| (Names::new(), parent, top, source.clone())));
        while let Some((path, parent, old, new)) = pairs.pop() {
            self.of(actor.check_replace(volume, parent, &old).await)?;
            match self.asked.method.as_str() {
                "MOVE" => self.of(actor.check_owner(&new))?,
                _ => self.of(actor.check(volume, &new, Use::Read).await)?,
            }
            replaced.insert(path.clone(), (old.kind, self.of(Access::of(volume, &old).await)?));
            if old.kind != NodeKind::Directory {
                continue;
            }
            self.of(actor.check(volume, &old, Use::List).await)?;
            self.of(actor.check(volume, &new, Use::Search).await)?;
            let mut entries = Volume::entries(self.volume.clone(), old.ino, None).boxed();
            while let Some(entry) = self.of(entries.try_next().await)? {
                let namesake = self.of(names::find(volume, new.ino, &entry.name).await)?;
                if let Some(namesake) = namesake.filter(|it| it.kind == entry.attr.kind) {
                    pairs.push(([&path[..], &[entry.name]].concat(), old.ino, entry.attr, namesake));
                }
                if replaced.len() + pairs.len() > REPLACED_MAX {
                    let why = format!("one request replaces at most {REPLACED_MAX} entries; delete the destination first");
                    return Err(self.refuse(Refusal::new(StatusCode::INSUFFICIENT_STORAGE, why)));
                }
            }
        }
        Ok(replaced)
    }

    /// The access of the entry of this kind that was removed from a path.
    pub fn replaced_at(&self, path: &[Vec<u8>], kind: NodeKind) -> Option<&Access> {
        let (old, access) = self.replaced.get()?.get(path.strip_prefix(&self.asked.destination.as_ref()?[..])?)?;
        (*old == kind).then_some(access)
    }

    /// Whether a collection replaces entries of another too.
    pub fn replaces_entries(&self) -> bool {
        self.replaced.get().is_some_and(|replaced| replaced.len() > 1)
    }

    /// Gives a collection that was moved to `top` the access of what it replaces. It stays closed until all its entries have theirs.
    pub async fn hand_on_access(&self, top: &[Vec<u8>]) -> FsResult<()> {
        for (below, (kind, access)) in self.replaced.get().into_iter().flatten().rev() {
            let path = [top, &below[..]].concat();
            let (parent, name) = self.place(&path).await?;
            let Some(new) = self.of(names::find(&self.volume, parent, name).await)?.filter(|it| it.kind == *kind) else {
                continue;
            };
            self.of(self.actor.check_owner(&new))?;
            if new.kind == NodeKind::Directory || new.nlink == 1 {
                self.of(access.give_to(&self.volume, new.ino).await)?;
                continue;
            }
            // Its other names keep their access.
            let source = self.of(Reader::open(&self.volume, new.ino).await)?;
            let mut draft = self.of(content::duplicate(self, &source, parent, Some(access)).await)?;
            let published = draft.publish(parent, name, &Expected::Version(new)).await;
            draft.close().await;
            self.of(published)?;
        }
        Ok(())
    }
}
