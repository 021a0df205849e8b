//! The FUSE mount: translates the kernel's requests into calls of [`crate::Volume`], and answers them.
//!
//! Owns the connection to the kernel, the numbers of open files and directories, and the record of what the kernel may
//! have cached. It relies on the volume for this:
//! - `getattr` and `lookup` show this client's own buffered writes (size, mtime).
//! - `open` revalidates at the leader (law 29), and reads through any handle are at least as new as the newest open.
//! - `subscribe` delivers only invalidations for changes by other clients.
//!
//! Rules:
//! - A thread that reads requests never waits for the network or a disk. It answers what needs only memory. Work that has to wait moves
//!   to tokio with the owned reply (`eager`; `read` has one exception). At most `shared::IN_FLIGHT_MAX` requests run at a time (law 27).
//! - Threads that answer no requests send invalidations to the kernel (law 29); see `invalidations`.
//! - The kernel caches no answer that a change has overtaken (law 29); see `changes`.
//! - The kernel checks permissions (`default_permissions`). The mount keeps it from relying on a directory's former access; see `guard`. It
//!   also clears set-id bits; see `set_id`.
//! - The mount does not accept atomic `O_TRUNC`. So the kernel sends a separate truncation.
//! - The kernel's write-back cache is off, so the size and mtime of a file always come from the volume.
//!
//! | file | contents |
//! |---|---|
//! | `mount`, `kernel`, `flags` | mounting and unmounting |
//! | `settings`, `root`, `open_cache`, `atime`, `squash` | what a user can choose: a subdirectory, cache times, access times, root squash |
//! | `ending`, `connection` | the end: pages of mapped files, and what may be lost |
//! | `adapter`, `shared`, `eager` | dispatch of requests; limits, spawning |
//! | `caller`, `interrupts` | the calling thread, and the signals that end its wait |
//! | `locks` | the locks of flock(2) and fcntl(2) |
//! | `attr`, `set_id` | conversion of attributes; clearing the set-id bits |
//! | `namespace`, `removed` | names: lookup, make, remove, rename, link; inodes that have lost their names |
//! | `file`, `handles`, `read`, `write` | open files; the read paths; writes and their commits |
//! | `xattrs`, `chattr`, `summaries` | extended attributes and ACLs; the flags of chattr(1); which inodes have none of them |
//! | `dir`, `cursor` | open directories |
//! | `kernel_cache`, `kernel_names`, `changes` | what the kernel may have cached, and which answers it may cache |
//! | `access`, `guard` | whom the kernel takes each directory to admit; requests that it has checked against an outdated access |
//! | `invalidations`, `notify` | invalidations after changes by other clients; those for which a request waits |
//! | `profile` | the span of each request; how many of each kind there were, how long they took, and how many failed |
//! | `control` | commands of the mount's owner |
//! | `takeover` | passing a running mount to another process |

mod access;
mod adapter;
mod atime;
mod attr;
mod caller;
mod changes;
mod chattr;
mod connection;
pub(crate) mod control;
mod cursor;
mod dir;
mod eager;
mod ending;
mod file;
mod flags;
mod guard;
mod handles;
mod holes;
mod interrupts;
mod invalidations;
pub(crate) mod kernel;
mod kernel_cache;
mod kernel_names;
mod locks;
mod mount;
mod namespace;
mod notify;
mod open_cache;
mod profile;
mod read;
mod removed;
mod retries;
mod root;
mod set_id;
mod settings;
mod shared;
mod sharing;
mod squash;
mod summaries;
mod takeover;
mod write;
mod xattrs;

pub use ending::EndError;
pub use flags::MountFlags;
pub use mount::{MountError, MountOptions, Mounted, mount, mount_configured};
pub use settings::{AtimeMode, MountSettings};
pub use takeover::{TakeoverError, take_over};

const ROOT_UID: u32 = 0;
