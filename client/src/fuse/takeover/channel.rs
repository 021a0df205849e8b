//! The socket between the two processes of a takeover. A message is JSON after its length, and a descriptor travels with one byte.
//! Nothing is read ahead, because a plain read of that byte would discard the descriptor.

use super::{STEP_WITHIN, TakeoverError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

/// Longest message in bytes. A mount whose state is longer refuses the takeover.
const MESSAGE_BYTES_MAX: u32 = 1 << 30;
const DESCRIPTOR_BYTES: u32 = size_of::<RawFd>() as u32;

/// The messages that carry no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Pause,
    Ready,
    Done,
}

pub(super) struct Channel(UnixStream);

/// Fails if the other process does not do its part in time.
pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || io::Error::new(io::ErrorKind::TimedOut, format!("the other process was silent for {} s", limit.as_secs()));
    tokio::time::timeout(limit, step).await.unwrap_or_else(|_| Err(late()))
}

impl Channel {
    /// Refuses a process of another user, since the kernel knows the mount's owner.
    pub fn new(stream: UnixStream) -> Result<Channel, TakeoverError> {
        let user = stream.peer_cred()?.uid();
        // SAFETY: geteuid has no preconditions and cannot fail.
        if user == unsafe { libc::geteuid() } { Ok(Channel(stream)) } else { Err(TakeoverError::OtherUser(user)) }
    }

    pub async fn send(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let json = serde_json::to_vec(message)?;
        let length = u32::try_from(json.len()).ok().filter(|length| *length <= MESSAGE_BYTES_MAX).ok_or_else(too_long)?;
        within(STEP_WITHIN, self.0.write_all(&[&length.to_be_bytes()[..], &json].concat())).await
    }

    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let ended = |error: io::Error| io::Error::new(error.kind(), "the other process has ended, or has given up");
        let length = self.0.read_u32().await.map_err(ended)?;
        if length > MESSAGE_BYTES_MAX {
            return Err(too_long());
        }
        let mut json = vec![0; length as usize];
        self.0.read_exact(&mut json).await.map_err(ended)?;
        Ok(serde_json::from_slice(&json)?)
    }

    pub async fn expect(&mut self, step: Step) -> io::Result<()> {
        match self.receive::<Step>().await? {
            received if received == step => Ok(()),
            received => Err(io::Error::other(format!("the other process sent {received:?} instead of {step:?}"))),
        }
    }

    /// Resolves when the other process has closed the socket.
    pub async fn closed(&mut self) {
        while self.0.read_u8().await.is_ok() {}
    }

    pub async fn send_descriptor(&self, descriptor: RawFd) -> io::Result<()> {
        let socket = self.0.as_raw_fd();
        let send = move || {
            // SAFETY: the message has room for one header and one descriptor, and its buffers live until the call returns.
            with_message(|message| unsafe {
                let header = libc::CMSG_FIRSTHDR(message);
                ((*header).cmsg_level, (*header).cmsg_type) = (libc::SOL_SOCKET, libc::SCM_RIGHTS);
                (*header).cmsg_len = libc::CMSG_LEN(DESCRIPTOR_BYTES) as _;
                libc::CMSG_DATA(header).cast::<RawFd>().write_unaligned(descriptor);
                if libc::sendmsg(socket, message, libc::MSG_NOSIGNAL) < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
            })
        };
        within(STEP_WITHIN, self.0.async_io(Interest::WRITABLE, send)).await
    }

    pub async fn receive_descriptor(&self) -> io::Result<OwnedFd> {
        let socket = self.0.as_raw_fd();
        let receive = move || {
            // SAFETY: the buffers live until the call returns. A header of this kind is followed by a descriptor that nobody else owns.
            with_message(|message| unsafe {
                if libc::recvmsg(socket, message, libc::MSG_CMSG_CLOEXEC) < 0 {
                    return Err(io::Error::last_os_error());
                }
                let header = libc::CMSG_FIRSTHDR(message);
                if header.is_null() || ((*header).cmsg_level, (*header).cmsg_type) != (libc::SOL_SOCKET, libc::SCM_RIGHTS) {
                    return Err(io::Error::other("the descriptor of the mount has not arrived"));
                }
                Ok(OwnedFd::from_raw_fd(libc::CMSG_DATA(header).cast::<RawFd>().read_unaligned()))
            })
        };
        within(STEP_WITHIN, self.0.async_io(Interest::READABLE, receive)).await
    }
}

fn too_long() -> io::Error {
    io::Error::other(format!("the mount's state has more than {MESSAGE_BYTES_MAX} bytes; close files or directories"))
}

/// Calls `transfer` with a message of one byte, which has room for one descriptor.
fn with_message<T>(transfer: impl FnOnce(&mut libc::msghdr) -> T) -> T {
    let (mut byte, mut control) = (0_u8, [0_u64; 4]);
    let mut data = libc::iovec { iov_base: (&raw mut byte).cast(), iov_len: 1 };
    // SAFETY: all zeros are a valid `msghdr`, and `CMSG_SPACE` only computes.
    let (mut message, room): (libc::msghdr, _) = unsafe { (std::mem::zeroed(), libc::CMSG_SPACE(DESCRIPTOR_BYTES)) };
    assert!(room as usize <= size_of_val(&control), "a header and a descriptor take at most 24 bytes");
    (message.msg_iov, message.msg_iovlen) = (&raw mut data, 1);
    (message.msg_control, message.msg_controllen) = (control.as_mut_ptr().cast(), room as _);
    transfer(&mut message)
}
