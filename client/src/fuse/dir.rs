//! Open directories: the kernel's requests on top of [`Cursor`].
//!
//! A program may take any time to go through a page, and the kernel takes the attributes in a listing for those of the present. So an entry
//! that a change has overtaken is listed without them (law 29).

use super::attr::{GENERATION, file_attr, file_type};
use super::caller::Caller;
use super::changes::Stamp;
use super::cursor::{At, Cursor, DOTS, PageRequest};
use super::guard::Visitor;
use super::shared::{Answer, Shared, errno_of_names};
use crate::fs::Need;
use farshore_types::{Attr, DirEntry, Ino, InodeFlags, NodeKind};
use fuser::{Errno, FileAttr, FileHandle, FopenFlags, ReplyDirectory, ReplyDirectoryPlus, ReplyOpen, Request};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// A directory that is open through this mount.
pub(super) struct OpenDirectory {
    pub cursor: Cursor,
    opened: Stamp,
    last_page: Option<Page>,
}

impl OpenDirectory {
    pub fn new(cursor: Cursor, opened: Stamp) -> OpenDirectory {
        OpenDirectory { cursor, opened, last_page: None }
    }
}

/// Where and when entries were read.
pub(super) struct Page {
    directory: Ino,
    /// The name before the first entry.
    after: Option<Vec<u8>>,
    asked: Stamp,
    arrived: Instant,
}

/// A reply that takes entries until it is full.
pub(super) trait Listing: Answer {
    /// Adds an entry; `next` is the position after it. Returns `true` if the entry did not fit.
    fn add(&mut self, shared: &Shared, page: &Page, entry: &DirEntry, next: u64) -> bool;
    /// As [`Listing::add`], for an entry of which only the name, the number and the kind are known.
    fn add_name(&mut self, shared: &Shared, entry: &DirEntry, next: u64) -> bool;
    fn send(self);
}

impl Listing for ReplyDirectory {
    fn add(&mut self, shared: &Shared, _: &Page, entry: &DirEntry, next: u64) -> bool {
        self.add_name(shared, entry, next)
    }

    fn add_name(&mut self, shared: &Shared, entry: &DirEntry, next: u64) -> bool {
        let number = shared.root().number(entry.attr.ino);
        ReplyDirectory::add(self, number, next, file_type(entry.attr.kind), OsStr::from_bytes(&entry.name))
    }

    fn send(self) {
        self.ok();
    }
}

impl Listing for ReplyDirectoryPlus {
    fn add(&mut self, shared: &Shared, page: &Page, entry: &DirEntry, next: u64) -> bool {
        let [Some(attr_ttl), Some(entry_ttl)] = shared.send_entry((page.directory, &entry.name), &entry.attr, page.asked) else {
            return self.add_name(shared, entry, next);
        };
        let (attr, age) = (file_attr(&entry.attr, shared.root()), page.arrived.elapsed());
        let (attr_ttl, entry_ttl) = (attr_ttl.saturating_sub(age), entry_ttl.saturating_sub(age));
        self.add_with_ttls(attr.ino, next, OsStr::from_bytes(&entry.name), &attr_ttl, &entry_ttl, &attr, GENERATION)
    }

    /// FUSE has the node 0 for this, but fuser would send that as `d_ino` too, and programs skip such entries. An impossible size has the
    /// same effect: the kernel lists the name, and discards the attributes (`fuse_invalid_attr`).
    fn add_name(&mut self, shared: &Shared, entry: &DirEntry, next: u64) -> bool {
        let attr = FileAttr { size: u64::MAX, ..file_attr(&entry.attr, shared.root()) };
        ReplyDirectoryPlus::add(self, attr.ino, next, OsStr::from_bytes(&entry.name), &Duration::ZERO, &attr, GENERATION)
    }

    fn send(self) {
        self.ok();
    }
}

/// The entry `.` or `..`. The kernel uses only the number and the kind of these two, so the rest is zero.
fn dot(name: &[u8], ino: Ino) -> DirEntry {
    DirEntry { name: name.to_vec(), attr: Attr::zero(ino, NodeKind::Directory) }
}

impl Shared {
    /// Reads one page for a cursor. It asks no subdirectory's zone, which may be down, and on which the session would then depend.
    async fn read_page(
        &self,
        (visitor, ino): (Visitor, Ino),
        open: &mut OpenDirectory,
        wanted: PageRequest,
    ) -> Result<(), Errno> {
        let asked = self.kernel.changes.stamp();
        let query = self.volume.readdir_for(visitor.thread.0, ino, wanted.after.clone(), wanted.limit, false);
        let query = async { query.await.map_err(errno_of_names) };
        let (entries, more) = self.with_present_access(ino, query, |(page, _)| page.iter().map(|it| &it.attr).collect()).await?;
        self.guard_listing(visitor, ino, open.opened).await?;
        open.cursor.take(&wanted, entries, more);
        open.last_page = Some(Page { directory: ino, after: wanted.after, asked, arrived: Instant::now() });
        Ok(())
    }

    pub(super) fn opendir(self: &Arc<Self>, request: &Request, ino: Ino, reply: ReplyOpen) {
        let (shared, visitor) = (self.clone(), self.visitor(request));
        let work = async move { shared.guard_path(visitor, ino, Need::Open { ino, read: true, write: false }).await };
        let shared = self.clone();
        self.answer(request, reply, work, move |reply, ()| {
            match shared.dirs.insert(Mutex::new(OpenDirectory::new(Cursor::default(), visitor.since))) {
                Ok(number) => reply.opened(FileHandle(number), FopenFlags::empty()),
                Err(_) => reply.fail(Errno::ENFILE),
            }
        });
    }

    pub(super) fn readdir<R: Listing>(self: &Arc<Self>, request: &Request, ino: Ino, handle: FileHandle, offset: u64, reply: R) {
        let (caller, visitor) = (Caller::of(request), self.visitor(request));
        // The listing is checked instead of the open, so that root can send its commands to any directory.
        let permit = self.permit(request, || Need::Open { ino, read: true, write: false });
        self.admit(reply, move |shared, mut reply| async move {
            let fill = async {
                permit.check().await?;
                shared.accessed(ino, None);
                shared.fill((visitor, ino), handle, offset, &mut reply).await
            };
            let filled = shared.wait_for(caller, fill).await;
            match filled {
                Ok(Ok(())) => reply.send(),
                Ok(Err(errno)) | Err(errno) => reply.fail(errno),
            }
        });
    }

    /// Fills a reply from a position on, until it is full, or the next entry would have to be read.
    async fn fill<R: Listing>(
        &self,
        (visitor, ino): (Visitor, Ino),
        handle: FileHandle,
        offset: u64,
        reply: &mut R,
    ) -> Result<(), Errno> {
        let directory = self.dirs.get(handle.0).ok_or(Errno::EBADF)?;
        let mut open = directory.lock().await;
        if offset < DOTS {
            // Requests the first page and the parent at the same time.
            let parent =
                async { if ino == self.settings.root { Ok(ino) } else { self.volume.parent(ino).await.map_err(errno_of_names) } };
            let first = async {
                if offset > 0 {
                    return Ok(());
                }
                open.cursor.rewind();
                self.read_page((visitor, ino), &mut open, PageRequest::first()).await
            };
            let (parent, ()) = tokio::try_join!(parent, first)?;
            if offset == 0 && reply.add_name(self, &dot(b".", ino), 1) {
                return Ok(());
            }
            if reply.add_name(self, &dot(b"..", parent), DOTS) {
                return Ok(());
            }
        }
        let mut position = offset.max(DOTS);
        let mut is_empty = true;
        loop {
            let wanted = match open.cursor.at(position) {
                At::End => return Ok(()),
                At::Entry(entry, next) => {
                    let is_beside = !entry.attr.flags.has_any(InodeFlags::JUNCTION);
                    let is_on = |page: &&Page| page.after.as_ref().is_none_or(|after| entry.name > *after);
                    let is_full = match open.last_page.as_ref().filter(is_on).filter(|_| is_beside) {
                        Some(page) => reply.add(self, page, entry, next),
                        None => reply.add_name(self, entry, next),
                    };
                    if is_full {
                        return Ok(());
                    }
                    (position, is_empty) = (next, false);
                    continue;
                }
                At::Read(_) if !is_empty => return Ok(()),
                At::Read(wanted) => wanted,
            };
            self.read_page((visitor, ino), &mut open, wanted).await?;
        }
    }
}
