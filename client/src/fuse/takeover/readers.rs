//! Stops and resumes the threads with which fuser reads requests. All that works around fuser is in this file.
//!
//! Two functions in fuser would replace it:
//! - `Session::pause`, which returns when no thread reads, and gives the negotiated terms. Here each thread is parked in the handler of a
//!   statfs, after it has passed that request on. The mount calls statfs on itself until all are parked.
//! - `Session::resume`, which takes a descriptor, those terms and the unanswered requests, and needs no INIT. Here the session begins on a
//!   socket, which sends it an INIT, those requests, and one request that parks each thread. The device then takes the socket's number.
//!
//! All threads use one descriptor, because the kernel takes a reply only from the descriptor that has read the request.

use super::POLL_EVERY;
use super::waiters::Waiter;
use crate::fuse::adapter::Adapter;
use farshore_types::{LockFamily, LockMode, Locked};
use fuser::{Config, Filesystem, INodeNo, InitFlags, KernelConfig, Request, Session};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// Numbers of the kernel's protocol.
const MAJOR: u32 = 7;
const FORGET: u32 = 2;
const INIT: u32 = 26;
const SETLKW: u32 = 33;
const LK_FLOCK: u32 = 1;
const HEADER_BYTES: usize = 40;
/// The offsets in the reply to INIT of the error, the minor version, and the two halves of the flags.
const REPLY_FIELDS: [usize; 4] = [4, 20, 28, 48];
/// The kernel has no such node, so a request to forget it can only come from [`StandIn`].
const NO_NODE: u64 = 0;

/// A minor version of the kernel's protocol, and features of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Protocol {
    pub minor: u32,
    pub flags: u64,
}

#[derive(Default)]
struct Gate {
    is_closed: bool,
    parked: usize,
}

/// The threads that read requests.
#[derive(Clone, Default)]
pub(in crate::fuse) struct Readers(Arc<(Mutex<Gate>, Condvar)>);

/// The threads go on when this is dropped.
pub(super) struct Parked(Readers);

impl Drop for Parked {
    fn drop(&mut self) {
        let (gate, opened) = &*self.0.0;
        gate.locked().is_closed = false;
        opened.notify_all();
    }
}

impl Readers {
    /// Blocks a thread that has passed its request on, as long as the gate is closed.
    pub fn park(&self) {
        let (gate, opened) = &*self.0;
        let mut gate = gate.locked();
        gate.parked += 1;
        gate = opened.wait_while(gate, |gate| gate.is_closed).unwrap_or_else(PoisonError::into_inner);
        gate.parked -= 1;
    }

    pub fn park_after_forget(&self, node: INodeNo) {
        if node.0 == NO_NODE {
            self.park();
        }
    }

    pub(super) fn close(&self) -> Parked {
        self.0.0.locked().is_closed = true;
        Parked(self.clone())
    }

    /// Whether the gate is closed, and fewer than so many threads are parked.
    fn lacks(&self, threads: usize) -> bool {
        let gate = self.0.0.locked();
        gate.is_closed && gate.parked < threads
    }

    pub(super) async fn all_parked(&self, threads: usize) {
        while self.lacks(threads) {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Starts a thread that calls statfs on the mount until all readers are parked. Its last call may wait for the next process.
    pub(super) fn poke(&self, point: &Path, threads: usize) -> io::Result<()> {
        let (readers, point) = (self.clone(), point.to_owned());
        let poke = move || {
            while readers.lacks(threads) {
                let _ = rustix::fs::statfs(&point);
                std::thread::sleep(POLL_EVERY);
            }
        };
        std::thread::Builder::new().name("farshore-poke".into()).spawn(poke).map(drop)
    }
}

/// Makes a session's descriptor refer to another file. No thread may be reading from it.
pub(super) fn replace(descriptor: RawFd, with: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the session's descriptor stays open, and its owner closes it as before.
    let done = unsafe { libc::dup3(with.as_raw_fd(), descriptor, libc::O_CLOEXEC) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Negotiates like a mount, and does nothing at its end.
struct Probe(Adapter);

impl Filesystem for Probe {
    fn init(&mut self, request: &Request, config: &mut KernelConfig) -> io::Result<()> {
        self.0.init(request, config)
    }
}

impl Protocol {
    pub fn maps_ids(&self) -> bool {
        self.flags & InitFlags::FUSE_ALLOW_IDMAP.bits() != 0
    }
}

/// What this program agrees to when the kernel makes this offer.
pub(super) fn agreed(adapter: Adapter, offer: Protocol) -> io::Result<Protocol> {
    // Only a mount for all users can agree to mapped ids.
    let mut config = Config::default();
    config.acl = fuser::SessionACL::All;
    StandIn::start(Probe(adapter), offer, config).map(|(_, _, agreed)| agreed)
}

/// Plays the kernel for a session that has no device yet.
pub(super) struct StandIn(UnixDatagram);

impl StandIn {
    /// Returns a session that does not run yet, and what it has agreed to.
    pub fn start<F: Filesystem>(filesystem: F, offer: Protocol, config: Config) -> io::Result<(StandIn, Session<F>, Protocol)> {
        let (ours, theirs) = UnixDatagram::pair()?;
        let (kernel, extended) = (StandIn(ours), InitFlags::FUSE_INIT_EXT.bits());
        let flags = offer.flags | extended;
        let init = [MAJOR, offer.minor, 0, flags as u32, (flags >> 32) as u32];
        kernel.send(INIT, (0, NO_NODE, 0), &init.map(u32::to_ne_bytes).concat())?;
        let session = Session::from_fd(filesystem, theirs.into(), config.acl, config)?;
        let mut reply = [0; 256];
        kernel.0.recv(&mut reply)?;
        let [error, minor, low, high] = REPLY_FIELDS.map(|at| u32::from_ne_bytes(std::array::from_fn(|byte| reply[at + byte])));
        if error != 0 {
            return Err(io::Error::other("the kernel's terms were refused"));
        }
        let flags = (u64::from(high) << 32 | u64::from(low)) & !extended;
        Ok((kernel, session, Protocol { minor: minor.min(offer.minor), flags }))
    }

    /// Repeats the requests that wait for locks, so that fuser passes their interrupts on. Then sends each thread to the gate, which
    /// must be closed. Blocks while the threads are behind.
    pub fn replay(&self, waiters: &[Waiter], threads: usize) -> io::Result<()> {
        for Waiter { request, thread, handle, lock } in waiters {
            let kind = if lock.mode == LockMode::Shared { libc::F_RDLCK } else { libc::F_WRLCK };
            let flags = if lock.family == LockFamily::Flock { LK_FLOCK } else { 0 };
            let mut body = [*handle, lock.owner, lock.start, lock.end].map(u64::to_ne_bytes).concat();
            body.extend([kind as u32, lock.pid, flags, 0].map(u32::to_ne_bytes).concat());
            self.send(SETLKW, (*request, INodeNo::ROOT.0, thread.0), &body)?;
        }
        (0..threads).try_for_each(|_| self.send(FORGET, (0, NO_NODE, 0), &0_u64.to_ne_bytes()))
    }

    fn send(&self, opcode: u32, (request, node, thread): (u64, u64, u32), body: &[u8]) -> io::Result<()> {
        let (uid, gid) = crate::user::process_owner();
        let mut message = [(HEADER_BYTES + body.len()) as u32, opcode].map(u32::to_ne_bytes).concat();
        message.extend([request, node].map(u64::to_ne_bytes).concat());
        message.extend([uid, gid, thread, 0].map(u32::to_ne_bytes).concat());
        message.extend_from_slice(body);
        self.0.send(&message).map(drop)
    }
}
